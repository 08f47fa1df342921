//! `Writer`: commits the writes of clients to a keyspace, for the server of a directory or of a bucket.
//!
//! A message of the wire protocol arrives at `answer`. A caller in this process passes a ready batch to
//! `LocalWriter::commit_batch` instead. Both kinds of writes take the same steps:
//!
//! 1. Wait for the turns on the keys of the write. If an exclusive transaction turns the write away, the
//!    write waits in the waiting room and begins again.
//! 2. Wait for slots of the *admission*, which bounds the writes in progress.
//! 3. Convert a message to a batch, and commit the batch durably.
//! 4. Report the tail, if the write asks for it.
//!
//! A message passes `execute`, `write` (step 1) and `commit` (steps 2 to 4). A batch passes `write_batch`.
//! Both end in `commit_in_store`. A write that has a turn itself skips step 2. A message can also be one step
//! of an upload; such a step commits nothing.
//!
//! There are two queues of turns. The server's queue is `Writer::turns`, where a waiting write holds no slot.
//! The store's queue also sees the writes of other handles and processes. A client's turn is taken in both
//! queues, and has a different id in each.
//!
//! Invariants: a write is durable when it is answered. The request id of a message goes into its batch, so
//! the store applies a repeated write once, even after a restart or a takeover.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::effects::Effects;
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{Batch, Durability, Error, ErrorKind, Keyspace, Outcome, Result, Turn, async_trait};
use pentad_protocol::keyspace::lock_waiters::is_turned_away;
use pentad_protocol::wire::{self, call, operation::Kind, reply};
use tokio::time::{Instant, sleep, timeout_at};

use super::IfHeldBack;
use super::admission::Admission;
use super::batch::Plan;
use super::check::check_write;
use super::long::SHORT_ITEMS_MAX;
use super::timers::TokioTimers;
use super::turns::{Protection, Turns, WRITER_EPOCH, turned_away};
use super::uploads::Uploads;
use super::waiting_room::WaitingRoom;
use crate::accounts::off_workers;
use crate::backend::{CALL_MAX, LocalWriter};
use crate::error::{Failure, failure_of, timed_out, write_timed_out};
use crate::host::blocking;
use crate::reads::check_answer;

/// The length of the client's part of a request id.
const CLIENT_ID_BYTES: usize = 16;

/// A keyspace, and the state of its clients between two writes.
pub(crate) struct Writer {
    pub(crate) keyspace: Arc<dyn Keyspace>,
    /// The long values and writes that clients are sending in steps.
    uploads: Arc<Uploads>,
    turns: Turns<TokioTimers>,
    admission: Admission,
    waiting_room: WaitingRoom,
    /// The newest tail that a client was given.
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

    /// Lets no write wait for a transaction any more. Call it when the server has begun to close.
    pub(crate) fn end_waits(&self) {
        self.turns.close();
        self.waiting_room.close();
    }

    /// Discards the uploads that their clients have abandoned.
    pub(crate) async fn expire_uploads(&self) {
        let uploads = Arc::clone(&self.uploads);
        // This fails only at a shutdown, which discards all uploads.
        drop(tokio::task::spawn_blocking(move || uploads.expire()).await);
    }

    pub(crate) async fn upload_bytes(&self) -> Result<u64, Failure> {
        let uploads = Arc::clone(&self.uploads);
        blocking(move || Ok(uploads.bytes())).await.map_err(failure_of)
    }

    /// Answers a write, a prune or a request for a turn within `limit`.
    pub(crate) async fn answer(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind, Failure> {
        let deadline = Instant::now() + limit;
        let is_write = kind.is_write();
        let Ok(result) = timeout_at(deadline, self.execute(kind, deadline)).await else {
            return Err(if is_write { write_timed_out() } else { timed_out() });
        };
        result.map_err(failure_of)
    }

    async fn execute(&self, kind: call::Kind, deadline: Instant) -> Result<reply::Kind> {
        Ok(match kind {
            call::Kind::Write(mut request) => {
                check_write(request.write.get_or_insert_default())?;
                // With `waits_for_locks`, the client itself repeats a write that an exclusive transaction has
                // turned away. For other clients the server does that.
                let result = match &request.write {
                    Some(write) if !request.waits_for_locks => {
                        let attempt = || self.write(request.clone(), deadline);
                        Box::pin(self.retry_while_locked(write, deadline, attempt)).await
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
                let response = Box::pin(self.turns.answer(request, WRITER_EPOCH, deadline, protect)).await?;
                reply::Kind::Turn(response)
            }
            _ => return Err(Error::new(ErrorKind::Unsupported, "only writes are forwarded to the writer")),
        })
    }

    /// Repeats `attempt` while an exclusive transaction turns it away. Between the attempts, `write` waits in
    /// the waiting room. Returns the last refusal if that room is full, or the time is up.
    async fn retry_while_locked<T, F: Future<Output = Result<T>>>(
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
            let tries_again = self.waiting_room.wait::<TokioTimers>(&mut seat, write, deadline).await;
            if !tries_again {
                return Err(refusal);
            }
        }
    }

    /// Waits for the turns on the keys of a message, and then commits it.
    async fn write(&self, mut request: wire::WriteRequest, deadline: Instant) -> Result<wire::WriteResult> {
        // The guards `_call`, `ticket` and `store_turn` have to last until the commit has ended. `_call`
        // keeps an exclusive transaction from counting as idle.
        let _call = request.turn.and_then(|id| self.turns.begin_call(id));
        let (ticket, store_turn) =
            self.turns.enter_store(request.write.get_or_insert_default(), request.turn);
        if !ticket.is_ready() {
            Box::pin(self.turns.wait(&ticket, IfHeldBack::from_wire(request.can_wait), deadline)).await?;
        }
        // The client knows the id of its turn in the server's queue. The commit needs that of the turn in the
        // store.
        request.turn = store_turn.as_ref().map(|turn| turn.id);
        self.commit(request, deadline).await
    }

    /// Commits the batch of a caller in this process. If the batch asks for the tail, the second result is
    /// the sequence of the commit before that tail. Otherwise it is 0.
    async fn write_batch(&self, mut batch: Batch, deadline: Instant) -> Result<(Outcome, u64)> {
        // A batch with a turn has that turn in the store. It skips the server's queue and the admission.
        let ticket = if batch.turn.is_none() { Some(self.turns.enter_local(&batch)) } else { None };
        if let Some(ticket) = &ticket
            && !ticket.is_ready()
        {
            // Nobody repeats the batch, so it overtakes the turns before its time is up.
            Box::pin(self.turns.wait(ticket, IfHeldBack::Overtake, deadline)).await?;
        }
        let patience = sleep_half_of_time_left(deadline);
        let _admitted = match batch.turn {
            None => Some(self.admission.admit(&batch, None, patience).await?),
            Some(_) => None,
        };
        batch.durability = Durability::Durable;
        let wants_tail = batch.tail;
        // A long batch would hold up the other tasks of this worker, so another thread takes them over.
        let is_long = batch.steps.len() > SHORT_ITEMS_MAX;
        let outcome = off_workers(|| is_long, self.commit_in_store(batch)).await?;
        let tail = if wants_tail { self.tail_after(outcome.sequence, outcome.tail) } else { Tail::default() };
        Ok((Outcome { tail: tail.offset, ..outcome }, tail.sequence))
    }

    /// Commits a batch as impatient: a long exclusive transaction of a local program makes it fail instead of
    /// wait. The batch holds slots of the admission, which other writes need.
    async fn commit_in_store(&self, mut batch: Batch) -> Result<Outcome> {
        batch.is_impatient = true;
        match self.keyspace.commit(batch).await {
            Err(error) if is_turned_away(&error.to_string()) => Err(turned_away().into()),
            result => result,
        }
    }

    /// Takes a turn in the queue of the store, which also holds back the writes that the server's queue
    /// cannot see. An error of the store is ignored here, because the commit will report it.
    async fn protect(&self, claim: &Claim) -> Protection {
        match self.keyspace.claim(claim).await {
            Ok(Some((turn, is_lock))) => Protection { store_turn: Some(turn), is_lock },
            Ok(None) | Err(_) => Protection::default(),
        }
    }

    /// Admits, converts and commits a message that no turn holds back any more. `request.turn` is by now the
    /// id of the turn in the store.
    async fn commit(&self, request: wire::WriteRequest, deadline: Instant) -> Result<wire::WriteResult> {
        let keyspace = &self.keyspace;
        let write = request.write.unwrap_or_default();
        let uploads = Arc::clone(&self.uploads);
        // A step of an upload commits nothing.
        if let [wire::Operation { kind: Some(Kind::Stage(stage)) }] = &write.operations[..] {
            let keyspace = Arc::clone(keyspace);
            let stage = stage.clone();
            blocking(move || uploads.step(&keyspace, stage)).await?;
            return Ok(wire::WriteResult { applied: true, ..Default::default() });
        }

        let patience = sleep_half_of_time_left(deadline);
        // A write with a turn skips the admission, because other writes wait for it.
        let _admitted = match request.turn {
            None => Some(self.admission.admit(&write, request.request.as_ref(), patience).await?),
            Some(_) => None,
        };

        let request_id = request.request.map(encode_request_id).transpose()?;
        let mut plan = if write.kinds().any(has_upload) {
            // Uploads may block. If the conversion fails, an earlier attempt may have applied the write and
            // consumed its upload. `Plan::refused` then gives a batch that only fetches the outcome of that
            // attempt.
            let uploads = Arc::clone(&uploads);
            blocking(move || Plan::of(write, &uploads)).await.unwrap_or_else(Plan::refused)
        } else {
            Plan::of(write, &uploads)?
        };
        for name in &plan.new_namespaces {
            keyspace.open_namespace(name).await?;
        }

        plan.batch.request = request_id;
        plan.batch.turn = request.turn;
        plan.batch.durability = Durability::Durable;
        // A refused plan does not know whether the write has asked for the tail.
        let wants_tail = plan.batch.tail || plan.refusal.is_some();
        let outcome = self.commit_in_store(plan.batch).await?;
        // A refused plan counts as applied only if an earlier attempt was. Otherwise its error stands.
        if !outcome.applied
            && let Some(refusal) = plan.refusal
        {
            return Err(refusal);
        }
        if outcome.applied && !plan.consumed_uploads.is_empty() {
            tokio::task::spawn_blocking(move || uploads.remove(&plan.consumed_uploads));
        }
        Ok(self.result_of(outcome, wants_tail))
    }

    /// Converts the outcome of a commit to the result for its client.
    fn result_of(&self, outcome: Outcome, wants_tail: bool) -> wire::WriteResult {
        let Outcome { applied, sequence, tail: offset, deleted, renewed, counter, previous } = outcome;
        let previous = previous.into_iter().map(|value| wire::Previous { value }).collect();
        let Tail { sequence: last_sequence, offset: tail } = if wants_tail {
            self.tail_after(sequence, offset)
        } else if sequence.is_none() {
            // A write that has changed nothing has no sequence of its own, and reports the last commit.
            Tail { sequence: self.keyspace.sequence_seen(), offset: 0 }
        } else {
            Tail::default()
        };
        wire::WriteResult { applied, sequence, deleted, counter, renewed, previous, tail, last_sequence }
    }

    /// The tail to report for a write. `commit` is its sequence, or `None` if it has changed nothing, and
    /// `offset` is the end of the log after it.
    ///
    /// A write that changes nothing must not move the tail. But the store logs a receipt for its request id,
    /// which does move the end of the log. So such a write gets the last reported tail again, unless a commit
    /// has happened since.
    fn tail_after(&self, commit: Option<u64>, offset: u64) -> Tail {
        let reached = Tail { sequence: commit.unwrap_or_else(|| self.keyspace.sequence_seen()), offset };
        let mut newest = self.tail.lock().unwrap_or_else(PoisonError::into_inner);
        let answer = match *newest {
            Some(reported) if commit.is_none() && reported.sequence >= reached.sequence => reported,
            _ => reached,
        };
        // Concurrent writes arrive here in any order, so the newer of the two tails stays.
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
        // A turn that is no lock is taken in the store alone.
        if !claim.is_lock() {
            let Protection { store_turn, is_lock } = self.protect(claim).await;
            return Some((store_turn?, is_lock));
        }
        // A lock can last for seconds. It is taken in the server's queue too, so that writes wait for it
        // there, where they hold no slot of the admission. The guard is made as soon as the lock is queued,
        // so that dropping this future also releases the lock.
        let mut guard = None;
        let make_guard = |name| guard = Some(LocalLock { writer: Arc::clone(&self), name });
        let (id, is_lock) = self.turns.take(claim, make_guard, self.protect(claim)).await?;
        Some((Turn { id, guard: Box::new(guard) }, is_lock))
    }

    fn has_locks(&self) -> bool {
        self.turns.has_locks()
    }

    async fn commit_batch(&self, batch: Batch) -> Result<(Outcome, u64)> {
        batch.check_no_request()?;
        let deadline = Instant::now() + CALL_MAX;
        // The caller of an impatient batch wants the refusal of a long lock, and no wait.
        if batch.is_impatient {
            return self.write_batch(batch, deadline).await;
        }
        self.retry_while_locked(&batch, deadline, || self.write_batch(batch.clone(), deadline)).await
    }
}

/// Ends the lock of a caller in this process when it is dropped.
struct LocalLock {
    writer: Arc<Writer>,
    /// The name of the lock in the server's queue.
    name: u64,
}

impl Drop for LocalLock {
    fn drop(&mut self) {
        self.writer.turns.release(self.name);
    }
}

/// Sleeps for as long as a write may wait for its admission. The other half of the time is left for the
/// commit.
async fn sleep_half_of_time_left(deadline: Instant) {
    sleep((deadline - Instant::now()) / 2).await;
}

/// The request id as a store takes it: the client's id, and then the number in big-endian order.
fn encode_request_id(wire::RequestId { client, number, .. }: wire::RequestId) -> Result<Bytes> {
    if client.len() != CLIENT_ID_BYTES || number == 0 {
        return Err(Error::new(
            ErrorKind::InvalidInput,
            "a request id needs a client of 16 bytes, and a number above 0",
        ));
    }
    Ok([&client[..], &number.to_be_bytes()].concat().into())
}

/// Whether an operation takes its value, or a whole write, from an upload.
fn has_upload(kind: &Kind) -> bool {
    matches!(
        kind,
        Kind::PutStaged(_) | Kind::StagedWrite(_) | Kind::PutHashed(wire::PutHashed { staged: Some(_), .. })
    )
}
