//! Ends a member's wait for a paused leader, and lets the member wait for a slow one.
//!
//! Each time a call on the socket times out or is interrupted, the member calls [`Watchdog::check`], which
//! takes these steps:
//!
//! 1. If the leader is paused and idle, the watchdog deposes it: it removes the leader's lock file and
//!    socket, so that another process can take over. The member then repeats its request.
//! 2. If the program has received a signal, the wait may end.
//! 3. Once per second, the watchdog reads the state of the leader's process, and sends a *probe*: a greeting
//!    on a second connection. After too many checks in a row without a sign of life, the wait fails.
//!
//! A running leader answers a probe without the commit queue or the disk, except while it
//! opens or closes the store. So a leader that is merely slow keeps answering.
//!
//! The watchdog counts three series of checks without an answer. One check can extend several of them:
//!
//! | series | what else the check finds | the wait fails after |
//! | --- | --- | --- |
//! | stopped | The system reports the leader's process as stopped. | 5 checks |
//! | silent | The leader has the store fully open, so it should answer. | 60 checks |
//! | unanswered | The system does not reveal the leader's process. | 600 checks |
//!
//! A longer `lock_timeout` raises these limits. A leader counts as *paused* if it is stopped, or has been
//! silent for 3 checks. The wait for a visible process that runs and is opening or closing the store has no
//! limit.
//!
//! The leader serves only one connection of a member's commits at a time. So the member's next request cannot
//! overtake a request whose wait has failed.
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
/// The least time between two counted checks: one second.
const CHECK_PERIOD_NS: u64 = 1_000_000_000;
/// A wait fails after this many checks in a row have found the leader stopped by a signal or a debugger.
const STOPPED_CHECKS_MAX: u64 = 5;
/// A wait fails after this many checks in a row without an answer to the probe. The system does not report a
/// frozen container as stopped.
const SILENT_CHECKS_MAX: u64 = 60;
/// While a leader opens or closes the store, a wait fails after this many checks in a row without an answer,
/// if the system does not reveal whether the leader runs.
const UNANSWERED_CHECKS_MAX: u64 = 600;
/// An idle leader is deposed after this many checks without an answer, or as soon as it is found stopped.
const IDLE_SILENT_CHECKS_MAX: u64 = 3;

/// The state of one wait.
pub(super) struct Watchdog<'a> {
    follower: &'a Follower,
    /// The inode of the socket file when the member connected. A new leader creates a new file.
    socket_inode: Option<u64>,
    /// The connection of the probe that awaits its answer.
    probe: Option<Uninherited<Stream>>,
    /// The monotonic time of the last counted check, or of the start of the wait.
    checked_ns: u64,
    /// The checks in a row that found no answer and a stopped process.
    stopped_checks: u64,
    /// The checks in a row that found no answer, although the leader was neither opening nor closing the
    /// store.
    silent_checks: u64,
    /// The checks in a row that found no answer, while the system did not reveal the leader's process.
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

    /// Fails with [`io::ErrorKind::TimedOut`] if the wait on `stream` should end, and with another error if
    /// the member should repeat its request.
    ///
    /// `awaits_turn` says that the request only waits in the leader's queue of transactions, and writes
    /// nothing.
    pub(super) fn check(&mut self, stream: &Stream, awaits_turn: bool) -> io::Result<()> {
        let Follower { clock, dir, options, .. } = self.follower;
        let leader = Peer::of(stream);
        let is_paused = leader.is_stopped() || self.silent_checks >= IDLE_SILENT_CHECKS_MAX;
        if self.depose_if_paused(is_paused)? {
            return Err(io::Error::other(format!("{leader} was deposed")));
        }

        // A signal does not end the wait for a write while the leader seems to run, because the outcome of
        // the write would be unknown.
        let seems_stuck = is_paused || self.unanswered_checks >= IDLE_SILENT_CHECKS_MAX;
        let is_interruptible = awaits_turn || seems_stuck;
        if is_interruptible && (options.is_interrupted)() {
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
        let Some(state) = self.reason_to_give_up() else { return Ok(()) };
        let text = format!("{leader} leads the shared store {} and {state}; resume or end it", dir.display());
        Err(io::Error::new(io::ErrorKind::TimedOut, text))
    }

    /// Deposes a paused leader if it is idle. Returns whether the leader has lost its role, through this call
    /// or to a successor.
    fn depose_if_paused(&self, is_paused: bool) -> io::Result<bool> {
        let Follower { flags, options, .. } = self.follower;
        if has_successor(flags, self.socket_inode)? {
            return Ok(true);
        }
        if !is_paused {
            return Ok(false);
        }
        depose(&*options.environment.disk, flags, self.socket_inode)
    }

    /// The state of the leader for the error message, if a series of checks has reached its limit.
    fn reason_to_give_up(&self) -> Option<&'static str> {
        // A check takes a second, so a longer lock timeout raises each limit.
        let checks_min = self.follower.options.lock_timeout.as_secs();
        if self.stopped_checks >= STOPPED_CHECKS_MAX.max(checks_min) {
            return Some("is paused");
        }
        let is_mute = self.silent_checks >= SILENT_CHECKS_MAX.max(checks_min)
            || self.unanswered_checks >= UNANSWERED_CHECKS_MAX.max(checks_min);
        is_mute.then_some("does not answer")
    }

    /// Probes the leader, and extends or ends each series of checks without a sign of life.
    fn update_counts(&mut self, leader: &Peer) -> io::Result<()> {
        // The probe can fail, for example for lack of descriptors. That does not count as silence.
        let polled = self.poll_probe();
        let has_answered = matches!(polled, Ok(true));
        let is_probe_pending = matches!(polled, Ok(false));
        let is_stopped = !has_answered && leader.is_stopped();
        let is_silent = is_probe_pending && self.should_leader_answer()?;
        self.stopped_checks = if is_stopped { self.stopped_checks + 1 } else { 0 };
        self.silent_checks = if is_silent { self.silent_checks + 1 } else { 0 };
        let is_unanswered = !has_answered && !leader.is_known();
        self.unanswered_checks = if is_unanswered { self.unanswered_checks + 1 } else { 0 };
        Ok(())
    }

    /// Whether the leader has the store fully open, so that nothing keeps it from answering a probe.
    fn should_leader_answer(&self) -> io::Result<bool> {
        let is_publishing = self.follower.flags.directory.is_raised(Flag::Publishing)?;
        Ok(is_publishing && !self.follower.is_writer_starting()?)
    }

    /// Sends a probe unless one is under way. Returns whether the leader has answered or closed the last
    /// probe.
    fn poll_probe(&mut self) -> io::Result<bool> {
        let Some(probe) = self.probe.take() else {
            self.probe = self.send_probe()?;
            return Ok(false);
        };
        // Any byte is a sign of life, and so is the end of the connection.
        match io::Read::read(&mut probe.get()?, &mut [0]) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {
                self.probe = Some(probe);
                Ok(false)
            }
            read => read.map(|_| true),
        }
    }

    /// Connects to the leader and greets it. Returns `None` if the backlog of the leader's socket is full.
    fn send_probe(&self) -> io::Result<Option<Uninherited<Stream>>> {
        let probe = match self.follower.flags.directory.connect(names::SOCKET, SOCKET_TIMEOUT) {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(None),
            // macOS refuses a connection if the backlog is full.
            Ok(None) if !cfg!(target_os = "linux") => return Ok(None),
            connected => connected?.ok_or(io::ErrorKind::NotFound)?,
        };
        probe.get()?.set_nonblocking(true)?;
        // Only a connection that carries commits names a slot.
        let slot = None;
        send_greeting(&mut probe.get()?, slot)?;
        Ok(Some(probe))
    }
}
