//! The messages on the socket of a shared store. `write/wire.rs` encodes the batches and results in them.
//!
//! A connection begins with a greeting. Then the member sends one request at a time, and waits for its
//! answer.
//!
//! | message | the member calls | the leader answers with | contents |
//! | --- | --- | --- | --- |
//! | greeting | `Connection::greet` | `answer_greeting` | the version, and the slot of the member |
//! | jobs | `send_jobs` | `answer_jobs` | commits, syncs and prunes |
//! | command | `send_command` | `answer_command` | other work, such as a compaction |
//! | claim | `send_claim` | `answer_claim` | a wait in the leader's queue of turns |
//! | renewal | `send_renewal` | `answer_claim` | after a claim: keeps the lock of an exclusive transaction |
//!
//! Each end of a connection buffers its reads and writes.
//!
//! [`versions`] has the greeting, and the rules for a peer with another version of the protocol.
//!
//! Invariant: the leader executes a request only after it has received all of it.

mod versions;

use std::io::{self, BufRead, BufReader, BufWriter, Read, Write};
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use pentad_core::reports::CompactReport;
use pentad_core::turns::{Claim, Cut, KeySet, Lease, Ticket};

pub(super) use self::versions::send_greeting;
use super::follower::Follower;
use super::watchdog::Watchdog;
use crate::env::{Stream, Uninherited, uninterrupted};
use crate::error::Result;
use crate::maintenance::compaction::GarbageLimit;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::Sequence;
use crate::open::open_store::OpenStore;
use crate::options::{Durability, Retention};
use crate::write::batch::{Batch, put_bounds, take_bound};
use crate::write::committer::Committer;
use crate::write::job::{Job, JobResult};
use crate::write::settings::{decode_retention, encode_retention};
use crate::write::wire::{Decode, Encode, malformed};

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
    pub(crate) fn run(&self, store: &OpenStore) -> Result<CompactReport> {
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
    /// The member wants a turn, or the lock of an exclusive transaction.
    Turn,
    /// The member wants to write keys on which another transaction has its turn.
    Write,
    /// The member has this lock from the previous leader, and wants to keep it.
    Resume(Grant),
}

/// The id of a lock, and the epoch of the leader that has granted it. Each new leader has a higher epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Grant {
    pub(super) id: u64,
    pub(super) epoch: u64,
}

#[derive(Debug)]
pub(super) enum Request {
    Jobs {
        id: u128,
        /// Whether the member has sent this request before, so that receipts of it may exist.
        is_repeated: bool,
        /// A job is an error if the leader could not stage one of its streams.
        jobs: Vec<Result<Job>>,
    },
    Command(Command),
    /// A turn or a write. It lasts until the connection ends.
    Claim(Claim, Purpose),
}

impl Request {
    /// Reads one request. `committer` stages the streams that its batches carry.
    pub(super) fn receive(connection: &mut Connection, committer: &Committer) -> io::Result<Self> {
        let input = &mut connection.input;
        let command = match input.number()? {
            request_tag::JOBS => return Self::receive_jobs(input, committer),
            request_tag::CLAIM => return Self::receive_claim(input),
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

    fn receive_jobs(input: &mut BufReader<Socket>, committer: &Committer) -> io::Result<Self> {
        let id = u128::from_le_bytes(input.array()?);
        let is_repeated = input.flag()?;
        let jobs = input.list(|input| match input.number()? {
            job_tag::COMMIT => receive_commit(input, committer),
            job_tag::SYNC => Ok(Ok(Job::Sync)),
            job_tag::PRUNE => Ok(Ok(Job::Prune(Sequence(input.number()?)))),
            _ => Err(malformed()),
        })?;
        Ok(Self::Jobs { id, is_repeated, jobs })
    }

    fn receive_claim(input: &mut BufReader<Socket>) -> io::Result<Self> {
        let mut keys = KeySet::default();
        let namespace_count = input.number()?;
        for _ in 0..namespace_count {
            let namespace = input.text()?;
            let span_count = input.number()?;
            for _ in 0..span_count {
                let start = take_bound(input)?;
                let end = take_bound(input)?;
                keys.add(&namespace, Cut::span(&(start, end)));
            }
        }
        // A turn has a length, and a write has none.
        let length = input.option(Decode::number)?.map(Duration::from_millis);
        let mut purpose = if length.is_some() { Purpose::Turn } else { Purpose::Write };
        // The wire has no field for `is_lock`. The lease, which follows, makes a claim exclusive.
        let claim = Claim::new(keys, length.unwrap_or_default());
        // An impatient claim is refused instead of waiting for a long exclusive transaction.
        let is_impatient = input.flag()?;
        let lease = input.option(Decode::text)?.map(Lease::new);
        let claim = claim.impatient(is_impatient).with_lease(lease);
        let resumes_lock = input.flag()?;
        if resumes_lock {
            purpose = Purpose::Resume(Grant { id: input.number()?, epoch: input.number()? });
        }
        Ok(Self::Claim(claim, purpose))
    }
}

/// Receives a commit. The outer error ends the connection. The inner error fails only this job, whose streams
/// the leader could not stage.
fn receive_commit(input: &mut BufReader<Socket>, committer: &Committer) -> io::Result<Result<Job>> {
    let turn = input.option(Decode::number)?;
    // Whether the member wants the batch back if a turn holds it back, so that the other jobs need not wait.
    let may_return = input.flag()?;
    let client_request = input.option(Decode::blob)?;
    // Whether the member has already waited for the turns. Only an exclusive turn then holds the batch back.
    let has_waited = input.flag()?;
    let merges_hashes = input.flag()?;
    Ok(Batch::decode(input, committer)?.map(|mut batch| {
        batch.merges_hashes = merges_hashes;
        batch.as_request(client_request.map(Into::into));
        batch.in_turn(turn);
        // In the leader, `returned` only marks a batch that may go back to the member.
        batch.admission.returned = (may_return || has_waited).then(Arc::default);
        batch.admission.has_waited = has_waited;
        Job::Commit(Box::new(batch))
    }))
}

/// Sends jobs and waits for their results. `durability` applies to batches without their own. A job has no
/// result if a turn holds it back. `is_repeated` says that the member has sent the request `id` before.
pub(super) fn send_jobs(
    connection: &mut Connection,
    id: u128,
    is_repeated: bool,
    jobs: &[Job],
    durability: Durability,
) -> io::Result<Vec<Option<JobResult>>> {
    // The leader gets a sync in place of a job that it does not know. So the other jobs keep the positions
    // that name their receipts, and the member notices when that leader has ended.
    let refusal = connection.refusal_of_jobs(jobs, is_repeated)?;
    let refusal_of = |job: &Job| refusal.as_ref().filter(|_| versions::is_new(job));
    let Connection { input, output, .. } = connection;
    output.number(request_tag::JOBS)?.array(&id.to_le_bytes())?.flag(is_repeated)?;
    output.list(jobs, |output, job| match job {
        _ if refusal_of(job).is_some() => output.number(job_tag::SYNC),
        Job::Commit(batch) => {
            // `receive_commit` reads these fields, and explains them.
            let admission = &batch.admission;
            let may_return = admission.returned.is_some() && !admission.has_waited;
            output.number(job_tag::COMMIT)?;
            output.option(admission.turn, Encode::number)?;
            output.flag(may_return)?;
            output.option(batch.request(), Encode::blob)?;
            output.flag(admission.has_waited)?;
            output.flag(batch.merges_hashes)?;
            batch.encode(output, durability)
        }
        Job::Sync => output.number(job_tag::SYNC),
        Job::Prune(before) => output.number(job_tag::PRUNE)?.number(before.0),
    })?;
    output.flush()?;

    let result_of = |job| {
        let result = input.option(|input| input.result(Decode::outcome))?;
        Ok(refusal_of(job).cloned().map(Err).or(result))
    };
    jobs.iter().map(result_of).collect()
}

/// Waits in the leader's queue of turns, and returns the id of the turn. `None` if the leader refuses the
/// claim.
pub(super) fn send_claim(
    connection: &mut Connection,
    claim: &Claim,
    purpose: Purpose,
) -> io::Result<Option<u64>> {
    let Connection { input, output, .. } = connection;
    let namespaces = Vec::from_iter(claim.namespaces());
    output.number(request_tag::CLAIM)?.list(&namespaces, |output, (name, spans)| {
        output.blob(name.as_bytes())?.list(spans, |output, span| {
            let (start, end) = Cut::bounds(span.clone());
            put_bounds(output, [&start, &end].map(|bound| bound.as_ref().map(|key| &key[..])))
        })
    })?;
    // The leader recognizes a write by its missing length.
    let length_ms = u64::try_from(claim.length().as_millis()).unwrap_or(u64::MAX);
    output.option((purpose != Purpose::Write).then_some(length_ms), Encode::number)?;
    output.flag(claim.is_impatient())?;
    output.option(claim.lease().map(|lease| lease.holder().as_bytes()), Encode::blob)?;
    // The flag says whether a grant follows.
    match purpose {
        Purpose::Resume(Grant { id, epoch }) => output.flag(true)?.number(id)?.number(epoch)?,
        Purpose::Turn | Purpose::Write => output.flag(false)?,
    };
    output.flush()?;
    input.get_mut().awaits_turn = true;
    let answer = input.option(Decode::number);
    input.get_mut().awaits_turn = false;
    answer
}

/// Tells the leader whether the holder of this connection's lock has been active. Returns whether the lock
/// still holds.
pub(super) fn send_renewal(connection: &mut Connection, is_active: bool) -> io::Result<bool> {
    connection.output.flag(is_active)?.flush()?;
    connection.input.flag()
}

/// Sends a command and waits for its result. The outer error is that of the connection.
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

/// The fields of a report, in their order on the wire.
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

/// One direction of a connection. At a member's end, the stream has a timeout, so that a watchdog can check
/// the leader during a long wait.
#[derive(Clone, Debug)]
struct Socket {
    stream: Arc<Uninherited<Stream>>,
    /// For the watchdog: the member's store, and the inode of the socket file, which changes with the
    /// leader. `None` at the leader's end, which waits without a limit.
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
                // The timeout has passed, or a signal has come.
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
    /// The version of the protocol that the greeting has settled.
    version: u64,
}

impl Connection {
    /// A member passes its store and the inode of the socket file as `follower`. The leader passes `None`.
    pub(super) fn new(
        stream: Arc<Uninherited<Stream>>,
        follower: Option<(Arc<Follower>, Option<u64>)>,
    ) -> Self {
        let socket = Socket { stream, follower, awaits_turn: false };
        Self {
            input: BufReader::new(socket.clone()),
            output: BufWriter::new(socket),
            version: versions::VERSION,
        }
    }

    /// Waits for the first byte of a request, or for the end of the connection.
    pub(super) fn wait_for_request(&mut self) -> io::Result<()> {
        uninterrupted(|| self.input.fill_buf().map(drop))
    }

    /// Sends the result of each job, or `None` for a job that a turn has held back.
    pub(super) fn answer_jobs(&mut self, results: &[Option<JobResult>]) -> io::Result<()> {
        for result in results {
            self.output.option(result.as_ref(), |output, result| output.result(result, Encode::outcome))?;
        }
        self.output.flush()
    }

    /// Answers a claim, and then its renewals. `ticket` is `None` if the claim is refused. This returns only
    /// with an error, usually when the member ends the connection.
    pub(super) fn answer_claim(
        &mut self,
        ticket: Option<&Ticket>,
        lease: Option<&Arc<Lease>>,
    ) -> io::Result<()> {
        self.output.option(ticket.map(Ticket::id), Encode::number)?.flush()?;
        loop {
            let is_active = self.input.flag()?;
            // Only a granted claim with a lease may be renewed.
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
