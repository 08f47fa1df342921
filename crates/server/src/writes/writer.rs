//! `Writer`: commits the writes of clients to a keyspace.
//!
//! Invariants: a write is durable when it is answered. Its request id goes into its batch, so the store applies a
//! repeated write once, even after a restart or a takeover.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::effects::Effects;
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{Batch, Durability, Error, ErrorKind, Keyspace, Outcome, Result, Turn, async_trait};
use pentad_protocol::keyspace::lock_waiters::is_turned_away;
use pentad_protocol::wire::complete::{self as wire, call, operation::Kind, reply};
use tokio::time::{Instant, sleep, timeout_at};

use super::admission::Admission;
use super::batch::Plan;
use super::check::check_write;
use super::long::SHORT_ITEMS_MAX;
use super::timers::TokioTimers;
use super::turns::{Protection, Turns, turned_away};
use super::uploads::Uploads;
use super::waiting_room::WaitingRoom;
use crate::accounts::off_workers;
use crate::backend::{CALL_MAX, LocalWriter};
use crate::error::{Failure, failure_of, timed_out};
use crate::host::blocking;
use crate::reads::check_answer;

/// A keyspace, and the state of its clients between two writes.
pub(crate) struct Writer {
    pub(crate) keyspace: Arc<dyn Keyspace>,
    uploads: Arc<Uploads>,
    turns: Turns<TokioTimers>,
    admission: Admission,
    waiting_room: WaitingRoom,
    /// The newest commit whose tail a client has asked for, and that tail.
    tail: Mutex<Option<Tail>>,
}

/// A commit, and the offset in the log behind it. Tails compare by their commit first.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Tail {
    sequence: u64,
    offset: u64,
}

impl Writer {
    pub(crate) fn new(keyspace: Arc<dyn Keyspace>) -> Self {
        Self {
            keyspace,
            uploads: Arc::default(),
            turns: Turns::new(None),
            admission: Admission::default(),
            waiting_room: WaitingRoom::default(),
            tail: Mutex::default(),
        }
    }

    pub(crate) async fn expire_uploads(&self) {
        let uploads = Arc::clone(&self.uploads);
        // This fails only at a shutdown, which discards all uploads.
        drop(tokio::task::spawn_blocking(move || uploads.expire()).await);
    }

    pub(crate) async fn upload_bytes(&self) -> Result<u64, Failure> {
        let uploads = Arc::clone(&self.uploads);
        blocking(move || Ok(uploads.bytes())).await.map_err(failure_of)
    }

    pub(crate) async fn answer(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind, Failure> {
        let deadline = Instant::now() + limit;
        let is_write = kind.is_write();
        timeout_at(deadline, self.execute(kind, deadline))
            .await
            .map_err(|_| timed_out(is_write))?
            .map_err(failure_of)
    }

    async fn execute(&self, kind: call::Kind, deadline: Instant) -> Result<reply::Kind> {
        Ok(match kind {
            call::Kind::Write(mut request) => {
                check_write(request.write.get_or_insert_default())?;
                let result = match &request.write {
                    Some(write) if !request.waits_for_locks => {
                        Box::pin(self.after_locks(write, deadline, || self.write(request.clone(), deadline)))
                            .await
                    }
                    _ => self.write(request, deadline).await,
                };
                let reply = reply::Kind::Write(result?);
                check_answer("the write was committed, but its answer", reply.encoded_len())
                    .map_err(|failure| Failure { outcome_unknown: true, ..failure })?;
                reply
            }
            call::Kind::PruneBatches(request) => {
                let dropped = self.keyspace.prune(request.prune.unwrap_or_default().before).await?;
                reply::Kind::PruneBatches(wire::PruneBatchesResult { dropped })
            }
            call::Kind::Turn(request) => {
                let protect = |claim| async move { self.protect(&claim).await };
                reply::Kind::Turn(Box::pin(self.turns.answer(request, 0, deadline, protect)).await?)
            }
            _ => return Err(Error::new(ErrorKind::Unsupported, "only writes are forwarded to the writer")),
        })
    }

    /// Repeats `attempt` while an exclusive transaction turns it away.
    async fn after_locks<T, F: Future<Output = Result<T>>>(
        &self,
        write: &(dyn Effects + Sync),
        deadline: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T> {
        let mut seat = None;
        loop {
            let refusal = match attempt().await {
                Err(error) if is_turned_away(&error.to_string()) => error,
                result => return result,
            };
            if !self.waiting_room.wait::<TokioTimers>(&mut seat, write, deadline).await {
                return Err(refusal);
            }
        }
    }

    /// Waits for the turns on the keys of a write, and then commits it.
    async fn write(&self, mut request: wire::WriteRequest, deadline: Instant) -> Result<wire::WriteResult> {
        let _call = request.turn.and_then(|id| self.turns.begin_call(id));
        let (ticket, turn) = self.turns.enter_store(request.write.get_or_insert_default(), request.turn);
        if !ticket.is_ready() {
            Box::pin(self.turns.wait(&ticket, request.can_wait, deadline)).await?;
        }
        request.turn = turn.as_ref().map(|turn| turn.id);
        self.commit(request, deadline).await
    }

    /// Commits the batch of a caller in this process. Returns the last commit too, if the batch asks for the tail.
    async fn write_batch(&self, mut batch: Batch, deadline: Instant) -> Result<(Outcome, u64)> {
        let ticket = batch.turn.is_none().then(|| self.turns.enter_local(&batch));
        if let Some(ticket) = ticket.as_ref().filter(|ticket| !ticket.is_ready()) {
            Box::pin(self.turns.wait(ticket, false, deadline)).await?;
        }
        let patience = async { sleep((deadline - Instant::now()) / 2).await };
        let _admitted = match batch.turn {
            None => Some(self.admission.admit(&batch, None, patience).await?),
            Some(_) => None,
        };
        batch.request = None;
        batch.durability = Durability::Durable;
        let wants_tail = batch.tail;
        let is_long = batch.steps.len() > SHORT_ITEMS_MAX;
        let outcome = off_workers(|| is_long, self.commit_in_store(batch)).await?;
        let tail = if wants_tail { self.tail_after(outcome.sequence, outcome.tail) } else { Tail::default() };
        Ok((Outcome { tail: tail.offset, ..outcome }, tail.sequence))
    }

    /// Commits a batch as an impatient one. It holds slots, so it must not wait long for the lock of a local program.
    async fn commit_in_store(&self, mut batch: Batch) -> Result<Outcome> {
        batch.is_impatient = true;
        match self.keyspace.commit(batch).await {
            Err(error) if is_turned_away(&error.to_string()) => Err(turned_away().into()),
            result => result,
        }
    }

    /// Takes a turn in the store. If the store has failed, the commit reports it.
    async fn protect(&self, claim: &Claim) -> Protection {
        match self.keyspace.claim(claim).await {
            Ok(Some((turn, is_lock))) => Protection { store_turn: Some(turn), is_lock },
            Ok(None) | Err(_) => Protection::default(),
        }
    }

    async fn commit(&self, request: wire::WriteRequest, deadline: Instant) -> Result<wire::WriteResult> {
        let keyspace = &self.keyspace;
        let write = request.write.unwrap_or_default();
        let uploads = Arc::clone(&self.uploads);
        if let [wire::Operation { kind: Some(Kind::Stage(stage)) }] = &write.operations[..] {
            let keyspace = Arc::clone(keyspace);
            let stage = stage.clone();
            blocking(move || uploads.step(&keyspace, stage)).await?;
            return Ok(wire::WriteResult { applied: true, ..Default::default() });
        }
        let patience = async { sleep((deadline - Instant::now()) / 2).await };
        // Others wait for the write of a turn, so it passes the backlog.
        let _admitted = match request.turn {
            None => Some(self.admission.admit(&write, request.request.as_ref(), patience).await?),
            Some(_) => None,
        };
        let id = request.request.map(id_of).transpose()?;
        let may_block = write.kinds().any(has_upload);
        let mut plan = match may_block {
            false => Plan::of(write, &uploads)?,
            true => {
                let uploads = Arc::clone(&uploads);
                blocking(move || Plan::of(write, &uploads)).await.unwrap_or_else(Plan::refused)
            }
        };
        for name in &plan.new_namespaces {
            keyspace.namespace(name, true).await?;
        }
        plan.batch.request = id;
        plan.batch.turn = request.turn;
        plan.batch.durability = Durability::Durable;
        let wants_tail = plan.batch.tail || plan.refusal.is_some();
        let Outcome { applied, sequence, tail, deleted, renewed, counter, previous } =
            self.commit_in_store(plan.batch).await?;
        if !applied && let Some(refusal) = plan.refusal {
            return Err(refusal);
        }
        if applied && !plan.used_up.is_empty() {
            tokio::task::spawn_blocking(move || uploads.remove(&plan.used_up));
        }
        let previous = previous.into_iter().map(|value| wire::Previous { value }).collect();
        let Tail { sequence: last_sequence, offset: tail } = match sequence {
            _ if wants_tail => self.tail_after(sequence, tail),
            Some(_) => Tail::default(),
            None => Tail { sequence: self.keyspace.sequence_seen(), offset: 0 },
        };
        Ok(wire::WriteResult { applied, sequence, deleted, counter, renewed, previous, tail, last_sequence })
    }

    /// The last commit and its tail. A write that changes nothing must not move the tail, although its receipt
    /// goes into the log.
    fn tail_after(&self, commit: Option<u64>, offset: u64) -> Tail {
        let reached = Tail { sequence: commit.unwrap_or_else(|| self.keyspace.sequence_seen()), offset };
        let mut newest = self.tail.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = match *newest {
            Some(newest) if commit.is_none() && newest.sequence >= reached.sequence => newest,
            _ => reached,
        };
        *newest = Some(answer).max(*newest);
        answer
    }
}

#[async_trait]
impl LocalWriter for Writer {
    fn keyspace(&self) -> &Arc<dyn Keyspace> {
        &self.keyspace
    }

    async fn claim(self: Arc<Self>, claim: &Claim) -> Option<(Turn, bool)> {
        if !claim.is_lock() {
            let Protection { store_turn, is_lock } = self.protect(claim).await;
            return Some((store_turn?, is_lock));
        }
        // A lock can last for seconds. Writes wait for it in the server's queue, where they hold no slot.
        let mut guard = None;
        let keep = |name| guard = Some(LocalLock { writer: Arc::clone(&self), name });
        let (id, is_lock) = self.turns.take(claim, keep, self.protect(claim)).await?;
        Some((Turn { id, guard: Box::new(guard) }, is_lock))
    }

    fn has_locks(&self) -> bool {
        self.turns.has_locks()
    }

    async fn commit_batch(&self, batch: Batch) -> Result<(Outcome, u64)> {
        let deadline = Instant::now() + CALL_MAX;
        if batch.is_impatient {
            return self.write_batch(batch, deadline).await;
        }
        self.after_locks(&batch, deadline, || self.write_batch(batch.clone(), deadline)).await
    }
}

/// Ends the lock of a caller in this process when it is dropped.
struct LocalLock {
    writer: Arc<Writer>,
    name: u64,
}

impl Drop for LocalLock {
    fn drop(&mut self) {
        self.writer.turns.release(self.name);
    }
}

fn id_of(wire::RequestId { client, number, .. }: wire::RequestId) -> Result<Bytes> {
    if client.len() != 16 || number == 0 {
        return Err(Error::new(
            ErrorKind::InvalidInput,
            "a request id needs a client of 16 bytes, and a number above 0",
        ));
    }
    Ok([&client[..], &number.to_be_bytes()].concat().into())
}

fn has_upload(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::PutStaged(_) | Kind::StagedWrite(_) | Kind::PutHashed(wire::PutHashed { staged: Some(_), .. })
    )
}
