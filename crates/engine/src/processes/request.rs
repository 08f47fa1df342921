//! The messages between a member and its leader. `write/wire.rs` encodes the batches and results in them.
//!
//! A connection begins with a greeting. Then the member sends one request at a time, and waits for its answer.
//!
//! Invariant: the leader executes a request only after it has received all of it.

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use pentad_turns::{Claim, Cut, KeySet, Lease, Ticket};

use super::follower::Follower;
use super::watchdog::Watchdog;
use crate::env::{Stream, Uninherited, uninterrupted};
use crate::error::{Error, ErrorKind, Result};
use crate::maintenance::compaction::{CompactReport, GarbageLimit};
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::Sequence;
use crate::open::open_store::OpenStore;
use crate::options::{Durability, Retention};
use crate::write::batch::{Batch, put_bounds, take_bound};
use crate::write::committer::Committer;
use crate::write::job::{Job, JobResult};
use crate::write::settings::{decode_retention, encode_retention};
use crate::write::wire::{Decode, Encode, malformed};

/// The newest version of the [`Protocol`].
const VERSION: u64 = 5;
/// The most jobs in a request, and so the most receipts of a slot.
pub(super) const JOBS_MAX: usize = 1024;

/// The first number of a request, which names its kind.
mod request_tag {
    pub(super) const JOBS: u64 = 0;
    pub(super) const CREATE_NAMESPACE: u64 = 1;
    pub(super) const SET_RETENTION: u64 = 2;
    pub(super) const FORGET_HISTORY: u64 = 3;
    pub(super) const COMPACT: u64 = 4;
    pub(super) const CHECKPOINT: u64 = 5;
    pub(super) const MAINTAIN: u64 = 6;
    pub(super) const SEAL_SEGMENT: u64 = 7;
    pub(super) const CLAIM: u64 = 8;
}

/// The first number of a job, which names its kind.
mod job_tag {
    pub(super) const COMMIT: u64 = 0;
    pub(super) const SYNC: u64 = 1;
    pub(super) const PRUNE: u64 = 2;
}

/// The version of the protocol on a connection: the lower version of its two ends.
#[derive(Clone, Copy, Debug)]
pub(super) struct Protocol(u64);

impl Protocol {
    /// Whether members can ask for turns.
    pub(super) fn has_turns(self) -> bool {
        self.0 >= 2
    }

    /// Whether batches carry the request ids of clients.
    fn has_ids(self) -> bool {
        self.0 >= 3
    }

    /// Whether claims can have leases.
    pub(super) fn has_leases(self) -> bool {
        self.0 >= 4
    }

    /// Whether batches can merge hashes.
    fn merges_hashes(self) -> bool {
        self.0 >= 5
    }

    /// Whether the leader can return the jobs of a `commit_all` to the member.
    pub(super) fn returns_all_jobs(self) -> bool {
        self.0 >= 5
    }
}

/// Work other than commits that only the process with the lock can do. A repeat of it is harmless.
#[derive(Debug)]
pub(crate) enum Command {
    CreateNamespace(String),
    SetRetention(Retention),
    ForgetHistory,
    Compact,
    Checkpoint,
    Maintain,
    SealSegment,
}

impl Command {
    /// Runs the command. Only a compaction fills the report.
    pub(super) fn run(&self, store: &OpenStore) -> Result<CompactReport> {
        let OpenStore { state, committer, maintenance, .. } = store;
        match self {
            Self::CreateNamespace(name) => committer.create_namespace(name)?,
            Self::SetRetention(retention) => committer.set_retention(*retention)?,
            Self::ForgetHistory => state.end_history(),
            Self::Compact => {
                let mut go_on = |_| std::ops::ControlFlow::Continue(());
                let limiter = RateLimiter::with_progress(state, &mut go_on);
                return state.lifecycle.poison_on_panic("compacting", || maintenance.compact(&limiter));
            }
            Self::Checkpoint => {
                state.lifecycle.poison_on_panic("writing a checkpoint", || maintenance.checkpoint())?
            }
            Self::Maintain => maintenance.maintain(GarbageLimit::Idle)?,
            Self::SealSegment => committer.seal_segment()?,
        }
        Ok(CompactReport::default())
    }
}

/// The reason why a member waits in the queue of turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    Turn,
    Write,
    /// The member has this lock from the previous leader.
    Resume(Grant),
}

/// The id of a lock, and the epoch of the leader that has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) id: u64,
    pub(super) epoch: u64,
}

/// A received request.
#[derive(Debug)]
pub(super) enum Request {
    /// A job is an error if the leader could not stage one of its streams.
    Jobs {
        id: u128,
        is_repeated: bool,
        jobs: Vec<Result<Job>>,
    },
    Command(Command),
    /// A turn or a write. It lasts until the connection ends.
    Claim(Claim, Purpose),
}

impl Request {
    pub(super) fn receive(connection: &mut Connection, committer: &Committer) -> io::Result<Self> {
        let Connection { input, protocol, .. } = connection;
        let command = match input.number()? {
            request_tag::JOBS => return Self::receive_jobs(input, *protocol, committer),
            request_tag::CLAIM => return Self::receive_claim(input, *protocol),
            request_tag::CREATE_NAMESPACE => Command::CreateNamespace(input.text()?),
            request_tag::SET_RETENTION => {
                Command::SetRetention(decode_retention([input.number()?, input.number()?]))
            }
            request_tag::FORGET_HISTORY => Command::ForgetHistory,
            request_tag::COMPACT => Command::Compact,
            request_tag::CHECKPOINT => Command::Checkpoint,
            request_tag::MAINTAIN => Command::Maintain,
            request_tag::SEAL_SEGMENT => Command::SealSegment,
            _ => return Err(malformed()),
        };
        Ok(Self::Command(command))
    }

    fn receive_jobs(
        input: &mut BufReader<Socket>,
        protocol: Protocol,
        committer: &Committer,
    ) -> io::Result<Self> {
        let id = u128::from_le_bytes(input.array()?);
        let is_repeated = input.flag()?;
        let jobs = input.list(|input| match input.number()? {
            job_tag::COMMIT => receive_commit(input, protocol, committer),
            job_tag::SYNC => Ok(Ok(Job::Sync)),
            job_tag::PRUNE => Ok(Ok(Job::Prune(Sequence(input.number()?)))),
            _ => Err(malformed()),
        })?;
        Ok(Self::Jobs { id, is_repeated, jobs })
    }

    fn receive_claim(input: &mut BufReader<Socket>, protocol: Protocol) -> io::Result<Self> {
        let mut keys = KeySet::default();
        for _ in 0..input.number()? {
            let name = input.text()?;
            for _ in 0..input.number()? {
                keys.add(&name, Cut::span(&(take_bound(input)?, take_bound(input)?)));
            }
        }
        let length = input.option(Decode::number)?.map(Duration::from_millis);
        let mut purpose = if length.is_some() { Purpose::Turn } else { Purpose::Write };
        let mut claim = Claim::new(keys, length.unwrap_or_default(), false);
        if protocol.has_leases() {
            let is_impatient = input.flag()?;
            let lease = input.option(Decode::text)?.map(Lease::new);
            claim = claim.impatient(is_impatient).with_lease(lease);
            if input.flag()? {
                purpose = Purpose::Resume(Grant { id: input.number()?, epoch: input.number()? });
            }
        }
        Ok(Self::Claim(claim, purpose))
    }
}

/// Receives a commit. The outer error ends the connection. The inner error fails only this job, whose streams the leader
/// could not stage.
fn receive_commit(
    input: &mut BufReader<Socket>,
    protocol: Protocol,
    committer: &Committer,
) -> io::Result<Result<Job>> {
    let turn = if protocol.has_turns() { input.option(Decode::number)? } else { None };
    let may_return = if protocol.has_turns() { input.flag()? } else { false };
    let request = if protocol.has_ids() { input.option(Decode::blob)? } else { None };
    let has_waited = if protocol.has_leases() { input.flag()? } else { false };
    let merges_hashes = if protocol.merges_hashes() { input.flag()? } else { false };
    Ok(Batch::decode(input, committer)?.map(|mut batch| {
        batch.merges_hashes = merges_hashes;
        batch.as_request(request.map(Into::into));
        batch.in_turn(turn);
        batch.admission.returned = (may_return || has_waited).then(Arc::default);
        batch.admission.has_waited = has_waited;
        Job::Commit(Box::new(batch))
    }))
}

/// Sends jobs and waits for their results. `durability` applies to batches without their own. A job has no
/// result if a turn holds it back.
pub(super) fn send_jobs(
    connection: &mut Connection,
    id: u128,
    is_repeated: bool,
    jobs: &[Job],
    durability: Durability,
) -> io::Result<Vec<Option<JobResult>>> {
    let Connection { input, output, protocol } = connection;
    let is_refused = |job: &Job| !protocol.has_ids() && job.batch().and_then(Batch::request).is_some();
    output.number(request_tag::JOBS)?.array(&id.to_le_bytes())?.flag(is_repeated)?;
    output.list(jobs, |output, job| match job {
        Job::Commit(batch) if !is_refused(job) => {
            output.number(job_tag::COMMIT)?;
            if protocol.has_turns() {
                let may_return = batch.admission.returned.is_some() && !batch.admission.has_waited;
                output.option(batch.admission.turn, Encode::number)?.flag(may_return)?;
            }
            if protocol.has_ids() {
                output.option(batch.request(), Encode::blob)?;
            }
            if protocol.has_leases() {
                output.flag(batch.admission.has_waited)?;
            }
            if protocol.merges_hashes() {
                output.flag(batch.merges_hashes)?;
            }
            batch.encode(output, durability)
        }
        // A sync takes the place of a refused job, so that the other jobs keep their positions.
        Job::Sync | Job::Commit(_) => output.number(job_tag::SYNC),
        Job::Prune(before) => output.number(job_tag::PRUNE)?.number(before.0),
    })?;
    output.flush()?;
    jobs.iter()
        .map(|job| {
            let has_result = if protocol.has_turns() { input.flag()? } else { true };
            let result = if has_result { Some(input.result(Decode::outcome)?) } else { None };
            Ok(if is_refused(job) { Some(Err(older_leader())) } else { result })
        })
        .collect()
}

fn older_leader() -> Error {
    let text = "an older version of Pentad leads the shared store, and cannot apply a client's request only once; \
                restart or upgrade that process";
    Error::new(ErrorKind::Locked, text)
}

/// Waits in the leader's queue of turns, and returns the id of the turn.
pub(super) fn send_claim(
    connection: &mut Connection,
    claim: &Claim,
    purpose: Purpose,
) -> io::Result<Option<u64>> {
    let Connection { input, output, protocol } = connection;
    if !protocol.has_turns() {
        return Ok(None);
    }
    if !protocol.has_leases() && matches!(purpose, Purpose::Resume(_)) {
        return Ok(None);
    }
    let namespaces = Vec::from_iter(claim.namespaces());
    output.number(request_tag::CLAIM)?.list(&namespaces, |output, (name, spans)| {
        output.blob(name.as_bytes())?.list(spans, |output, span| {
            let (start, end) = Cut::bounds(span.clone());
            put_bounds(output, [&start, &end].map(|bound| bound.as_ref().map(|key| &key[..])))
        })
    })?;
    let length_ms = u64::try_from(claim.length().as_millis()).unwrap_or(u64::MAX);
    output.option((purpose != Purpose::Write).then_some(length_ms), Encode::number)?;
    if protocol.has_leases() {
        output.flag(claim.is_impatient())?;
        output.option(claim.lease().map(|lease| lease.holder().as_bytes()), Encode::blob)?;
        match purpose {
            Purpose::Resume(Grant { id, epoch }) => output.flag(true)?.number(id)?.number(epoch)?,
            Purpose::Turn | Purpose::Write => output.flag(false)?,
        };
    }
    output.flush()?;
    input.get_mut().awaits_turn = true;
    let answer = input.option(Decode::number);
    input.get_mut().awaits_turn = false;
    answer
}

/// Returns whether the lock of this connection still holds.
pub(super) fn send_renewal(connection: &mut Connection, is_active: bool) -> io::Result<bool> {
    connection.output.flag(is_active)?.flush()?;
    connection.input.flag()
}

pub(super) fn send_command(
    connection: &mut Connection,
    command: &Command,
) -> io::Result<Result<CompactReport>> {
    let Connection { input, output, .. } = connection;
    match command {
        Command::CreateNamespace(name) => {
            output.number(request_tag::CREATE_NAMESPACE)?.blob(name.as_bytes())?
        }
        Command::SetRetention(retention) => {
            output.number(request_tag::SET_RETENTION)?.numbers(&encode_retention(*retention))?
        }
        Command::ForgetHistory => output.number(request_tag::FORGET_HISTORY)?,
        Command::Compact => output.number(request_tag::COMPACT)?,
        Command::Checkpoint => output.number(request_tag::CHECKPOINT)?,
        Command::Maintain => output.number(request_tag::MAINTAIN)?,
        Command::SealSegment => output.number(request_tag::SEAL_SEGMENT)?,
    };
    output.flush()?;
    input.result(|input| {
        let mut report = CompactReport::default();
        for field in fields_of(&mut report) {
            *field = input.number()?;
        }
        Ok(report)
    })
}

fn fields_of(report: &mut CompactReport) -> [&mut u64; 7] {
    let CompactReport {
        segments_before,
        segments_after,
        bytes_before,
        bytes_after,
        entries,
        damaged_segments,
        held_back_segments,
    } = report;
    [
        segments_before,
        segments_after,
        bytes_before,
        bytes_after,
        entries,
        damaged_segments,
        held_back_segments,
    ]
}

pub(super) fn send_greeting(output: &mut impl Write, slot: Option<u64>) -> io::Result<()> {
    output.number(VERSION)?.option(slot, Encode::number)?.flush()
}

#[derive(Clone, Debug)]
struct Socket {
    stream: Arc<Uninherited<Stream>>,
    /// `None` at the leader's end, which waits without a limit. A member also has the inode of the socket.
    follower: Option<(Arc<Follower>, Option<u64>)>,
    /// Whether the request writes nothing, so that a signal may end the wait for its answer.
    awaits_turn: bool,
}

impl Socket {
    /// Repeats a read or a write until it makes progress, or the watchdog ends the wait.
    fn transfer(&self, mut call: impl FnMut(&Stream) -> io::Result<usize>) -> io::Result<usize> {
        let stream = self.stream.get()?;
        let mut watchdog = None;
        let Some((follower, inode)) = &self.follower else { return call(stream) };
        loop {
            match call(stream) {
                Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                done => return done,
            }
            let watchdog = watchdog.get_or_insert_with(|| Watchdog::new(follower, *inode));
            if let Err(e) = watchdog.check(stream, self.awaits_turn) {
                // Otherwise the drop of the buffered writer would wait again.
                stream.shutdown(Shutdown::Both)?;
                return Err(e);
            }
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.transfer(|mut stream| stream.read(buffer))
    }
}

impl Write for Socket {
    fn write(&mut self, buffer: &[u8]) -> io::Result<usize> {
        self.transfer(|mut stream| stream.write(buffer))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// One end of a connection.
#[derive(Debug)]
pub(super) struct Connection {
    input: BufReader<Socket>,
    output: BufWriter<Socket>,
    /// Version 1 until the greeting.
    pub(super) protocol: Protocol,
}

impl Connection {
    pub(super) fn new(
        stream: Arc<Uninherited<Stream>>,
        follower: Option<(Arc<Follower>, Option<u64>)>,
    ) -> Self {
        let socket = Socket { stream, follower, awaits_turn: false };
        Self { input: BufReader::new(socket.clone()), output: BufWriter::new(socket), protocol: Protocol(1) }
    }

    /// Names the member's slot, and waits until the leader is ready. The inner error is a refusal.
    pub(super) fn greet(
        stream: Uninherited<Stream>,
        inode: Option<u64>,
        slot: Option<u64>,
        follower: &Arc<Follower>,
    ) -> io::Result<Result<Self>> {
        let mut connection = Self::new(Arc::new(stream), Some((Arc::clone(follower), inode)));
        send_greeting(&mut connection.output, slot)?;
        Ok(match connection.input.number()? {
            version @ 1..=VERSION => Ok(Self { protocol: Protocol(version), ..connection }),
            other => {
                let text = format!(
                    "the leader of the store uses protocol {other}, and this program protocol {VERSION}"
                );
                Err(Error::new(ErrorKind::Locked, text))
            }
        })
    }

    /// Returns the slot. The member decides whether the versions match.
    pub(super) fn receive_greeting(&mut self) -> io::Result<Option<u64>> {
        let version = self.input.number()?;
        self.protocol = Protocol(version.clamp(1, VERSION));
        self.input.option(Decode::number)
    }

    /// Waits for the first byte of a request, or for the end of the connection.
    pub(super) fn wait_for_request(&mut self) -> io::Result<()> {
        uninterrupted(|| self.input.fill_buf().map(drop))
    }

    pub(super) fn answer_greeting(&mut self) -> io::Result<()> {
        self.output.number(self.protocol.0)?.flush()
    }

    pub(super) fn answer_jobs(&mut self, results: &[Option<JobResult>]) -> io::Result<()> {
        for result in results {
            if self.protocol.has_turns() {
                self.output.flag(result.is_some())?;
            }
            if let Some(result) = result {
                self.output.result(result, Encode::outcome)?;
            }
        }
        self.output.flush()
    }

    /// Answers a claim, and then its renewals until the member ends the connection.
    pub(super) fn answer_claim(
        &mut self,
        ticket: Option<&Ticket>,
        lease: Option<&Arc<Lease>>,
    ) -> io::Result<()> {
        self.output.option(ticket.map(Ticket::id), Encode::number)?.flush()?;
        loop {
            let is_active = self.input.flag()?;
            let (ticket, lease) = ticket.zip(lease).ok_or_else(malformed)?;
            if is_active {
                lease.touch();
            }
            self.output.flag(ticket.is_intact())?.flush()?;
        }
    }

    pub(super) fn answer_command(&mut self, result: &Result<CompactReport>) -> io::Result<()> {
        self.output.result(result, |output, report| {
            let mut report = *report;
            output.numbers(&fields_of(&mut report).map(|field| *field))
        })?;
        self.output.flush()
    }
}
