//! `Writes`: executes the writes of clients, on whichever node they arrive. Prunes of the batch log take the
//! same way.
//!
//! 1. `answer` checks a client's call, and turns it into a `Change`.
//! 2. `apply_with_retries` gives the change a *request id*, unless the client has sent one. The replicas
//!    apply each request id once, so a repetition is safe.
//! 3. `attempt` proposes the change if this node leads. Otherwise it forwards the change to the leader, which
//!    takes it in `answer_as_leader`.
//! 4. If the attempt finds no leader or times out, the node tries again until the deadline of the call.
//!
//! An exclusive transaction may keep its turn for long, so the leader *turns away* the writes behind it with
//! an error. Such a write waits in its client, or else in the waiting room of this node, and then tries
//! again.
//!
//! Exactly one party repeats a write that was turned away: the client if it has set `waits_for_locks`, and
//! otherwise the node that the client called.
//!
//! Invariants: only the leader proposes a write, whichever node receives it. A node repeats a write only
//! under its request id. An error says whether the write may have been applied.
//!
//! `planted` switches on a deliberate bug in a test of the simulation. Read each call as `false`.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use pentad_protocol::keyspace::lock_waiters::is_turned_away;
use pentad_protocol::wire::{self, call, command, reply};
use pentad_server::accounts::off_workers;
use pentad_server::error::{timed_out, write_timed_out};
use pentad_server::peers::{AGAIN as RETRY_DELAY, forward};
use pentad_server::writes::{RequestIds, Seat, Turns, WaitingRoom, check_write, is_long};
use prost::Message as _;
use tokio::time::Instant;

use super::propose::ENTRY_ITEMS_MAX;
use super::size_bound::SizeAdmission;
use super::turns::NodeTimers;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Group, State};
use crate::state::NodeState;
use crate::{env, peers, random};

/// The write path of a node.
pub(crate) struct Writes {
    pub(super) node: Arc<NodeState>,
    /// The queue of turns and writes, which the node uses while it leads.
    pub(super) turns: Turns<NodeTimers>,
    /// Reserves bytes for each write under the size bound of the store.
    pub(super) size: SizeAdmission,
    /// Makes the ids for writes that arrive without one.
    request_ids: RequestIds,
    /// Holds the writes that were turned away, and whose clients would not repeat them.
    waiting_room: WaitingRoom,
}

impl Writes {
    pub(crate) fn new(node: Arc<NodeState>) -> Result<Self> {
        Ok(Self {
            node,
            turns: Turns::new(Some(random::number()?)),
            size: SizeAdmission::default(),
            waiting_room: WaitingRoom::default(),
            request_ids: RequestIds::new(random::id()?.to_vec().into()),
        })
    }

    /// Lets no write wait for a transaction on this node any more. Call it when the node has begun to close.
    pub(crate) fn end_waits(&self) {
        self.turns.close();
        self.waiting_room.close();
    }

    /// Executes a client's write, prune or request for a turn. The call may take as long as `limit`.
    pub(crate) async fn answer(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        self.node.check_not_removed()?;
        let deadline = env::now() + limit;
        match kind {
            call::Kind::Turn(request) => Box::pin(self.turn(request, deadline)).await,
            kind => self.apply_with_retries(Box::new(Change::of(kind, deadline)?), deadline).await,
        }
    }

    /// Executes a write, a prune or the request for a turn that another node has forwarded to this leader.
    pub(crate) async fn answer_as_leader(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        let deadline = env::now() + limit;
        if let call::Kind::Turn(request) = kind {
            return Box::pin(self.turn_as_leader(request, deadline)).await;
        }
        let is_long_write = is_long(&kind);
        let group = self.node.group()?;
        let proposing = pin!(async {
            let change = Box::new(Change::of(kind, deadline)?);
            self.propose_in_order(&group, change, deadline).await
        });
        // A long write keeps this thread busy, so `off_workers` moves the thread's other tasks away.
        group
            .while_leader_stays(deadline, pin!(off_workers(|| is_long_write, proposing)))
            .await
            .ok_or_else(out_of_time)?
    }

    /// Has the cluster apply a change. Repeats the attempt until it succeeds, fails for good or runs out of
    /// time.
    async fn apply_with_retries(&self, mut change: Box<Change>, deadline: Instant) -> Result<reply::Kind> {
        let group = self.node.group()?;
        // The cluster remembers the result of this request while the guard `open_request` lives.
        let open_request = change.request.is_none().then(|| self.request_ids.begin());
        if let Some(open_request) = &open_request {
            change.request = Some(open_request.id.clone());
        }

        let copy = RetryCopy::of(&change);
        // Whether any attempt so far has ended with an unknown outcome.
        let mut may_be_applied = false;
        let mut seat = None;
        loop {
            // The wait ends with an error if the leader changes, and with `None` at the deadline.
            let attempt =
                group.while_leader_stays(deadline, pin!(self.attempt(&group, change, deadline))).await;
            let error = match attempt.ok_or_else(out_of_time)? {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            may_be_applied |= error.is_outcome_unknown();
            // A removed node reports its removal instead, so that the client asks another node.
            let error = self.node.check_not_removed().err().unwrap_or(error);

            if let Some(next_change) = self.wait_for_lock(&error, &copy, &mut seat, deadline).await {
                change = next_change;
                continue;
            }

            let is_retryable =
                matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::TimedOut);
            // During a shutdown, the node repeats only a write that may be applied, to learn its result.
            if !is_retryable || (self.node.host.is_closing() && !may_be_applied) {
                return Err(if may_be_applied { error.with_unknown_outcome() } else { error });
            }
            if env::now() + RETRY_DELAY >= deadline {
                return Err(if may_be_applied { out_of_time() } else { error });
            }
            env::sleep(RETRY_DELAY).await;
            change = Box::new(copy.restore());
        }
    }

    /// Lets a write that was turned away wait in the waiting room. Returns the change for the next attempt.
    ///
    /// Returns `None` if `error` has another cause, if the sender repeats the write itself, or if no room or
    /// no time is left. `seat` keeps the write's place in the room from one attempt to the next.
    async fn wait_for_lock<'w>(
        &'w self,
        error: &Error,
        copy: &RetryCopy,
        seat: &mut Option<Seat<'w>>,
        deadline: Instant,
    ) -> Option<Box<Change>> {
        if copy.change.waits_for_locks || !is_turned_away(&error.to_string()) {
            return None;
        }
        let change = Box::new(copy.restore());
        let command::Kind::Write(write) = &change.kind else { return None };
        let tries_again = self.waiting_room.wait::<NodeTimers>(seat, write, deadline).await;
        tries_again.then_some(change)
    }

    /// Makes one attempt: proposes the change on this node if it leads, or else forwards it to the leader.
    async fn attempt(&self, group: &Group, change: Box<Change>, deadline: Instant) -> Result<reply::Kind> {
        if group.is_leader() {
            return self.propose_in_order(group, change, deadline).await;
        }
        let state = group.state();
        match state.leader_hint() {
            Some(leader) => Box::pin(self.forward(leader, change.into_call(), deadline)).await,
            None => Err(no_leader(&state)),
        }
    }

    /// Forwards a call to the leader.
    pub(crate) async fn forward(
        &self,
        leader: wire::LeaderHint,
        kind: call::Kind,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let client = &mut peers::client(self.node.channel(&leader.address)?);
        let time_left = deadline.saturating_duration_since(env::now());
        let me = &self.node.me;
        // A refusal may tell this node that it was removed from the cluster.
        let note_refusal = |status: &tonic::Status| me.note_refused(status.message());
        let route = (me.now().to_wire(), &leader);
        Ok(forward(route, kind, time_left, |request| client.forward(request).inspect_err(note_refusal))
            .await?)
    }
}

/// The error for a write that has reached its deadline. Its outcome is unknown.
fn out_of_time() -> Error {
    if planted(Bug::TimeoutCalledRefusal) { timed_out().into() } else { write_timed_out().into() }
}

/// A command for the Raft log, with the details of its request.
///
/// Functions pass a change in a box, because the future of each `async fn` would otherwise hold a copy.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) kind: command::Kind,
    pub(crate) request: Option<wire::RequestId>,
    /// The id of the turn that the write ends, if its transaction has one.
    pub(crate) turn: Option<u64>,
    /// Whether the sender has time to repeat a write that a turn holds back for too long. If so, the write
    /// fails as overloaded. If not, the write goes ahead of that turn, unless the turn is exclusive.
    pub(crate) can_wait: bool,
    /// Whether the sender itself repeats a write that an exclusive transaction has turned away.
    pub(crate) waits_for_locks: bool,
    /// The deadline of a client's write. The node's own changes have none.
    pub(crate) deadline: Option<Instant>,
}

impl From<command::Kind> for Change {
    fn from(kind: command::Kind) -> Self {
        Self { kind, request: None, turn: None, can_wait: false, waits_for_locks: false, deadline: None }
    }
}

impl From<command::Kind> for Box<Change> {
    fn from(kind: command::Kind) -> Self {
        Self::new(kind.into())
    }
}

impl Change {
    /// The change that a call asks for. Refuses unknown operations and oversized writes before they enter any
    /// log.
    pub(crate) fn of(kind: call::Kind, deadline: Instant) -> Result<Self> {
        match kind {
            call::Kind::Write(wire::WriteRequest { write, request, turn, can_wait, waits_for_locks }) => {
                let write = write.unwrap_or_default();
                check_write(&write)?;
                Ok(Self {
                    kind: command::Kind::Write(write),
                    request,
                    turn,
                    can_wait,
                    waits_for_locks,
                    deadline: Some(deadline),
                })
            }
            call::Kind::PruneBatches(wire::PruneBatchesRequest { prune, request }) => {
                Ok(Self { request, ..command::Kind::PruneBatches(prune.unwrap_or_default()).into() })
            }
            _ => Err(Error::new(ErrorKind::Unsupported, "only writes are forwarded to the leader")),
        }
    }

    /// The call that forwards this change to the leader.
    fn into_call(self) -> call::Kind {
        let Self { kind, request, turn, can_wait, .. } = self;
        let write = match kind {
            command::Kind::PruneBatches(prune) => {
                return call::Kind::PruneBatches(wire::PruneBatchesRequest { prune: Some(prune), request });
            }
            command::Kind::Write(write)
            | command::Kind::LargeWrite(write)
            | command::Kind::ExtendedWrite(write)
            | command::Kind::MergingWrite(write)
            | command::Kind::Level5Write(write) => write,
            // No client sends these commands, so no node forwards them.
            command::Kind::Clock(_) | command::Kind::Commands(_) => wire::Write::default(),
        };
        // This node waits for locks itself, because a write that waited in the leader would occupy a stream
        // between the two nodes.
        call::Kind::Write(wire::WriteRequest {
            write: Some(write),
            request,
            turn,
            can_wait,
            waits_for_locks: true,
        })
    }
}

/// The copy of a change for further attempts. Each attempt consumes its own change.
struct RetryCopy {
    change: Change,
    /// If set, this is the write, and `change` has an empty one. Many short operations take a sixth of the
    /// memory in encoded form.
    encoded_write: Option<Bytes>,
}

impl RetryCopy {
    /// Copies `change`. Encodes a write with very many operations and conditions, if that saves memory.
    fn of(change: &Change) -> Self {
        if let command::Kind::Write(write) = &change.kind {
            let items = write.operations.len() + write.conditions.len();
            if items > ENTRY_ITEMS_MAX && write.encoded_len() < items * size_of::<wire::Operation>() {
                let kind = command::Kind::Write(wire::Write::default());
                let change = Change { kind, request: change.request.clone(), ..*change };
                return Self { change, encoded_write: Some(write.encode_to_vec().into()) };
            }
        }
        Self { change: change.clone(), encoded_write: None }
    }

    /// A change that equals the original.
    fn restore(&self) -> Change {
        let mut change = self.change.clone();
        if let Some(bytes) = self.encoded_write.clone() {
            change.kind = command::Kind::Write(wire::Write::decode(bytes).expect("this node encoded it"));
        }
        change
    }
}

/// The error for a node that knows no leader. It names the cause if the node's own Raft group has stopped.
fn no_leader(state: &State) -> Error {
    match &state.stopped {
        Some(why) => {
            Error::new(ErrorKind::Stopped, format!("the node no longer takes part in its cluster: {why}"))
        }
        None => Error::new(
            ErrorKind::Unavailable,
            "the cluster has no leader: a majority of its nodes must be running and reach each other",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f35_a_write_of_many_short_rows_waits_encoded_for_its_next_attempt() {
        // The encoding saves memory with values of 1 byte, but not with values of 200 bytes.
        for (value_bytes, is_encoded) in [(1, true), (200, false)] {
            let put = wire::Put { value: vec![0; value_bytes].into(), ..Default::default() };
            let operations = vec![wire::operation::Kind::Put(put).into(); ENTRY_ITEMS_MAX + 1];
            let kind = command::Kind::Write(wire::Write { operations, always: true, ..Default::default() });
            let change = Change { request: Some(Default::default()), turn: Some(7), ..kind.into() };
            let copy = RetryCopy::of(&change);
            assert_eq!(copy.encoded_write.is_some(), is_encoded);
            assert!(copy.restore().into_call() == change.into_call());
        }
    }
}
