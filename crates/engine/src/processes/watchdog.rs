//! Ends a member's wait for a paused leader, and lets it wait for a slow one. It deposes a paused
//! leader that is idle.
//!
//! While a request waits, the member sends a *probe*: a greeting on a second connection. A running leader of any
//! version answers it without the commit queue or the disk, except while it opens or closes the store.
//!
//! A waiting member checks the leader once per second. It reads the state of the process, and sends a probe.
//! An abandoned request keeps its slot busy in the leader, so the member's next request cannot overtake it.
//!
//! Invariant: the watchdog counts its checks and not the time, so a stall of the whole machine counts once.

use std::io;
use std::time::Duration;

use super::follower::Follower;
use super::request::send_greeting;
use crate::env::{Clock, Peer, Stream, Uninherited};
use crate::format::names;
use crate::log::head::Flag;
use crate::log::leadership::{depose, has_successor};

/// The time limit of a member's system calls on its socket.
pub(super) const SOCKET_TIMEOUT: Duration = Duration::from_millis(250);
const CHECK_PERIOD_NS: u64 = 1_000_000_000;
/// A wait fails after this many checks in a row have found the leader stopped by a signal or a debugger.
const STOPPED_CHECKS_MAX: u64 = 5;
/// A wait fails after this many checks in a row without an answer to the probe. The system does not report a frozen
/// container as stopped.
const SILENT_CHECKS_MAX: u64 = 60;
/// While a leader opens or closes the store, a wait fails after this many checks in a row without an answer, if the
/// system does not reveal whether the leader runs.
const UNANSWERED_CHECKS_MAX: u64 = 600;
/// An idle leader is deposed after this many checks without an answer, or as soon as it is found stopped.
const IDLE_SILENT_CHECKS_MAX: u64 = 3;

/// The state of one wait.
pub(super) struct Watchdog<'a> {
    follower: &'a Follower,
    socket_inode: Option<u64>,
    probe: Option<Uninherited<Stream>>,
    checked_ns: u64,
    stopped_checks: u64,
    silent_checks: u64,
    unanswered_checks: u64,
}

impl<'a> Watchdog<'a> {
    pub(super) fn new(follower: &'a Follower, socket_inode: Option<u64>) -> Self {
        let checked_ns = follower.clock.monotonic_ns();
        Self {
            follower,
            socket_inode,
            probe: None,
            checked_ns,
            stopped_checks: 0,
            silent_checks: 0,
            unanswered_checks: 0,
        }
    }

    /// Fails with [`io::ErrorKind::TimedOut`] if the wait on `stream` should end, and with another error if the
    /// member should repeat its request.
    pub(super) fn check(&mut self, stream: &Stream, awaits_turn: bool) -> io::Result<()> {
        let Follower { clock, dir, flags, options, .. } = self.follower;
        let leader = Peer::of(stream);
        let is_paused = leader.is_stopped() || self.silent_checks >= IDLE_SILENT_CHECKS_MAX;
        if has_successor(flags, self.socket_inode)?
            || (is_paused && depose(&*options.environment.disk, flags, self.socket_inode)?)
        {
            return Err(io::Error::other(format!("{leader} was deposed")));
        }
        if (awaits_turn || is_paused || self.unanswered_checks >= IDLE_SILENT_CHECKS_MAX)
            && (options.is_interrupted)()
        {
            let text = format!(
                "a signal ended the wait for {leader}, which leads the shared store {}",
                dir.display()
            );
            return Err(io::Error::new(io::ErrorKind::TimedOut, text));
        }
        if clock.monotonic_ns() - self.checked_ns < CHECK_PERIOD_NS {
            return Ok(());
        }
        self.checked_ns = clock.monotonic_ns();
        self.update_counts(&leader)?;
        let checks_min = options.lock_timeout.as_secs();
        let state = if self.stopped_checks >= STOPPED_CHECKS_MAX.max(checks_min) {
            "is paused"
        } else if self.silent_checks >= SILENT_CHECKS_MAX.max(checks_min)
            || self.unanswered_checks >= UNANSWERED_CHECKS_MAX.max(checks_min)
        {
            "does not answer"
        } else {
            return Ok(());
        };
        let text = format!("{leader} leads the shared store {} and {state}; resume or end it", dir.display());
        Err(io::Error::new(io::ErrorKind::TimedOut, text))
    }

    /// Probes the leader, and extends or ends each series of checks without a sign of life.
    fn update_counts(&mut self, leader: &Peer) -> io::Result<()> {
        // Without a probe, for example for lack of descriptors, only the state of the process counts.
        let has_answered = self.poll_probe().ok();
        let is_stopped = has_answered != Some(true) && leader.is_stopped();
        let is_silent = has_answered == Some(false)
            && self.follower.flags.directory.is_raised(Flag::Publishing)?
            && !self.follower.is_writer_starting()?;
        self.stopped_checks = if is_stopped { self.stopped_checks + 1 } else { 0 };
        self.silent_checks = if is_silent { self.silent_checks + 1 } else { 0 };
        let is_unanswered = has_answered != Some(true) && !leader.is_known();
        self.unanswered_checks = if is_unanswered { self.unanswered_checks + 1 } else { 0 };
        Ok(())
    }

    /// Sends a probe unless one is under way. Returns whether the leader has answered or closed it.
    fn poll_probe(&mut self) -> io::Result<bool> {
        let Some(probe) = self.probe.take() else {
            let probe = match self.follower.flags.directory.connect(names::SOCKET, SOCKET_TIMEOUT) {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                // macOS refuses a connection if the backlog is full.
                Ok(None) if !cfg!(target_os = "linux") => return Ok(false),
                probe => probe?.ok_or(io::ErrorKind::NotFound)?,
            };
            probe.get()?.set_nonblocking(true)?;
            send_greeting(&mut probe.get()?, None)?;
            self.probe = Some(probe);
            return Ok(false);
        };
        match io::Read::read(&mut probe.get()?, &mut [0]) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                self.probe = Some(probe);
                Ok(false)
            }
            read => read.map(|_| true),
        }
    }
}
