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

/// The newest version of the protocol. Version 2 adds turns, version 3 the request ids of batches, version 4
/// leases, and version 5 batches that merge hashes and the return of a `commit_all`.
/// A connection uses the lower version of its ends.
const VERSION: u64 = 5;
/// The most jobs in a request, and so the most receipts of a slot.
pub(super) const JOBS_MAX: usize = 1024;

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
    /// Only a compaction fills the report.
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
    /// It has this lock from the previous leader.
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
        let Connection { input, has_turns, has_ids, has_leases, is_version_5, .. } = connection;
        Ok(Self::Command(match input.number()? {
            0 => {
                let (id, is_repeated) = (u128::from_le_bytes(input.array()?), input.flag()?);
                let jobs = input.list(|input| match input.number()? {
                    0 => {
                        let (turn, may_return) = if *has_turns {
                            (input.option(Decode::number)?, input.flag()?)
                        } else {
                            (None, false)
                        };
                        let request = if *has_ids { input.option(Decode::blob)? } else { None };
                        let has_waited = if *has_leases { input.flag()? } else { false };
                        let merges_hashes = if *is_version_5 { input.flag()? } else { false };
                        Ok(Batch::decode(input, committer)?.map(|mut batch| {
                            batch.merges_hashes = merges_hashes;
                            batch.as_request(request.map(Into::into));
                            batch.in_turn(turn).admission.returned =
                                (may_return || has_waited).then(Arc::default);
                            batch.admission.has_waited = has_waited;
                            Job::Commit(Box::new(batch))
                        }))
                    }
                    1 => Ok(Ok(Job::Sync)),
                    2 => Ok(Ok(Job::Prune(Sequence(input.number()?)))),
                    _ => Err(malformed()),
                })?;
                return Ok(Self::Jobs { id, is_repeated, jobs });
            }
            1 => Command::CreateNamespace(input.text()?),
            2 => Command::SetRetention(decode_retention([input.number()?, input.number()?])),
            3 => Command::ForgetHistory,
            4 => Command::Compact,
            5 => Command::Checkpoint,
            6 => Command::Maintain,
            7 => Command::SealSegment,
            8 => {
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
                if *has_leases {
                    claim = claim
                        .impatient(input.flag()?)
                        .with_lease(input.option(Decode::text)?.map(Lease::new));
                    if input.flag()? {
                        purpose = Purpose::Resume(Grant { id: input.number()?, epoch: input.number()? });
                    }
                }
                return Ok(Self::Claim(claim, purpose));
            }
            _ => return Err(malformed()),
        }))
    }
}

/// Sends jobs and waits for their results. `durability` applies to batches without their own. A job has no
/// result if a turn holds it back.
pub(super) fn send_jobs(
    connection: &mut Connection,
    (id, is_repeated): (u128, bool),
    jobs: &[Job],
    durability: Durability,
) -> io::Result<Vec<Option<JobResult>>> {
    let Connection { input, output, has_turns, has_ids, has_leases, is_version_5 } = connection;
    let is_refused = |job: &Job| !*has_ids && job.batch().and_then(Batch::request).is_some();
    output.number(0)?.array(&id.to_le_bytes())?.flag(is_repeated)?;
    output.list(jobs, |output, job| match job {
        Job::Commit(batch) if !is_refused(job) => {
            output.number(0)?;
            if *has_turns {
                output
                    .option(batch.admission.turn, Encode::number)?
                    .flag(batch.admission.returned.is_some() && !batch.admission.has_waited)?;
            }
            if *has_ids {
                output.option(batch.request(), Encode::blob)?;
            }
            if *has_leases {
                output.flag(batch.admission.has_waited)?;
            }
            if *is_version_5 {
                output.flag(batch.merges_hashes)?;
            }
            batch.encode(output, durability)
        }
        // A sync takes the place of a refused job, so that the other jobs keep their positions.
        Job::Sync | Job::Commit(_) => output.number(1),
        Job::Prune(before) => output.number(2)?.number(before.0),
    })?;
    output.flush()?;
    jobs.iter()
        .map(|job| {
            let result = (!*has_turns || input.flag()?).then(|| input.result(Decode::outcome)).transpose()?;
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
    let Connection { input, output, has_turns: true, has_leases, .. } = connection else { return Ok(None) };
    if !*has_leases && matches!(purpose, Purpose::Resume(_)) {
        return Ok(None);
    }
    output.number(8)?.list(&Vec::from_iter(claim.namespaces()), |output, (name, spans)| {
        output.blob(name.as_bytes())?.list(spans, |output, span| {
            let (start, end) = Cut::bounds(span.clone());
            put_bounds(output, [&start, &end].map(|bound| bound.as_ref().map(|key| &key[..])))
        })
    })?;
    let length_ms = u64::try_from(claim.length().as_millis()).unwrap_or(u64::MAX);
    output.option((purpose != Purpose::Write).then_some(length_ms), Encode::number)?;
    if *has_leases {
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
        Command::CreateNamespace(name) => output.number(1)?.blob(name.as_bytes()),
        Command::SetRetention(retention) => output.number(2)?.numbers(&encode_retention(*retention)),
        Command::ForgetHistory => output.number(3),
        Command::Compact => output.number(4),
        Command::Checkpoint => output.number(5),
        Command::Maintain => output.number(6),
        Command::SealSegment => output.number(7),
    }?
    .flush()?;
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
        let (stream, mut watchdog) = (self.stream.get()?, None);
        let Some((follower, inode)) = &self.follower else { return call(stream) };
        loop {
            match call(stream) {
                Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {}
                done => return done,
            }
            if let Err(e) = watchdog
                .get_or_insert_with(|| Watchdog::new(follower, *inode))
                .check(stream, self.awaits_turn)
            {
                // Otherwise the drop of the buffered writer would wait again.
                return stream.shutdown(Shutdown::Both).and(Err(e));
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
    /// Whether both ends have version 2.
    pub(super) has_turns: bool,
    /// Whether both ends have version 3.
    has_ids: bool,
    /// Whether both ends have version 4.
    pub(super) has_leases: bool,
    /// Whether both ends have version 5.
    pub(super) is_version_5: bool,
}

impl Connection {
    pub(super) fn new(
        stream: Arc<Uninherited<Stream>>,
        follower: Option<(Arc<Follower>, Option<u64>)>,
    ) -> Self {
        let socket = Socket { stream, follower, awaits_turn: false };
        Self {
            input: BufReader::new(socket.clone()),
            output: BufWriter::new(socket),
            has_turns: false,
            has_ids: false,
            has_leases: false,
            is_version_5: false,
        }
    }

    /// Names the member's slot, and waits until the leader is ready. The inner error is a refusal.
    pub(super) fn greet(
        (stream, inode): (Uninherited<Stream>, Option<u64>),
        slot: Option<u64>,
        follower: &Arc<Follower>,
    ) -> io::Result<Result<Self>> {
        let mut connection = Self::new(Arc::new(stream), Some((Arc::clone(follower), inode)));
        send_greeting(&mut connection.output, slot)?;
        Ok(match connection.input.number()? {
            version @ 1..=VERSION => Ok(Self {
                has_turns: version > 1,
                has_ids: version > 2,
                has_leases: version > 3,
                is_version_5: version > 4,
                ..connection
            }),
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
        self.has_turns = version > 1;
        self.has_ids = version > 2;
        self.has_leases = version > 3;
        self.is_version_5 = version > 4;
        self.input.option(Decode::number)
    }

    /// Waits for the first byte of a request, or for the end of the connection.
    pub(super) fn wait_for_request(&mut self) -> io::Result<()> {
        uninterrupted(|| self.input.fill_buf().map(drop))
    }

    pub(super) fn answer_greeting(&mut self) -> io::Result<()> {
        let additions = [self.has_turns, self.has_ids, self.has_leases, self.is_version_5];
        self.output.number(1 + additions.into_iter().map(u64::from).sum::<u64>())?.flush()
    }

    pub(super) fn answer_jobs(&mut self, results: &[Option<JobResult>]) -> io::Result<()> {
        for result in results {
            if self.has_turns {
                self.output.flag(result.is_some())?;
            }
            result.iter().try_for_each(|result| self.output.result(result, Encode::outcome).map(drop))?;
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
        self.output
            .result(result, |output, &(mut report)| {
                output.numbers(&fields_of(&mut report).map(|field| *field))
            })?
            .flush()
    }
}
