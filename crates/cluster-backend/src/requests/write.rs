//! Executes writes: proposes them on the leader, or forwards them to it.
//!
//! Invariants: only the leader proposes a write, whichever node receives it. A node repeats a write only
//! under its request id. An error says whether the write may have been applied.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use pentad_protocol::keyspace::lock_waiters::is_turned_away;
use pentad_protocol::wire::complete as wire;
use pentad_protocol::wire::complete::{call, command, reply};
use pentad_server::accounts::off_workers;
use pentad_server::error::timed_out;
use pentad_server::peers::{AGAIN, forward};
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

pub(crate) struct Writes {
    pub(super) node: Arc<NodeState>,
    pub(super) turns: Turns<NodeTimers>,
    pub(super) size: SizeAdmission,
    request_ids: RequestIds,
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

    /// Executes a write, a prune or the request for a turn.
    pub(crate) async fn answer(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        self.node.check_not_removed()?;
        let deadline = env::now() + limit;
        match kind {
            call::Kind::Turn(request) => Box::pin(self.turn(request, deadline)).await,
            kind => self.command(Box::new(Change::of(kind, deadline)?), deadline).await,
        }
    }

    /// Executes a write, a prune or the request for a turn that another node has forwarded to this leader.
    pub(crate) async fn answer_as_leader(&self, kind: call::Kind, limit: Duration) -> Result<reply::Kind> {
        let deadline = env::now() + limit;
        if let call::Kind::Turn(request) = kind {
            return Box::pin(self.turn_as_leader(request, deadline)).await;
        }
        let is_long = is_long(&kind);
        let group = self.node.group()?;
        let proposed = async {
            let mut change = Box::new(Change::of(kind, deadline)?);
            // Only the writes of an older follower wait for locks here.
            let copy = (!change.waits_for_locks).then(|| RetryCopy::of(&change));
            let mut seat = None;
            loop {
                let (error, copy) = match (self.propose_in_order(&group, change, deadline).await, &copy) {
                    (Err(error), Some(copy)) => (error, copy),
                    (result, _) => return result,
                };
                change = self.wait_for_lock(&error, copy, &mut seat, deadline).await.ok_or(error)?;
            }
        };
        let proposed = pin!(proposed);
        group
            .while_leader_stays(deadline, pin!(off_workers(|| is_long, proposed)))
            .await
            .ok_or_else(out_of_time)?
    }

    /// Has a command applied, by this node or by the leader.
    async fn command(&self, mut change: Box<Change>, deadline: Instant) -> Result<reply::Kind> {
        let group = self.node.group()?;
        let open = change.request.is_none().then(|| self.request_ids.begin());
        if let Some(open) = &open {
            change.request = Some(open.id.clone());
        }
        let copy = RetryCopy::of(&change);
        let mut is_unknown = false;
        let mut seat = None;
        loop {
            let attempt =
                group.while_leader_stays(deadline, pin!(self.attempt(&group, change, deadline))).await;
            let error = match attempt.ok_or_else(out_of_time)? {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            is_unknown |= error.is_outcome_unknown();
            let error = self.node.check_not_removed().err().unwrap_or(error);
            if let Some(again) = self.wait_for_lock(&error, &copy, &mut seat, deadline).await {
                change = again;
                continue;
            }
            let is_retryable =
                matches!(error.kind(), ErrorKind::NotLeader | ErrorKind::Unavailable | ErrorKind::TimedOut);
            // During a shutdown, only a write that may be stored needs its result from this node.
            if !is_retryable || (self.node.host.is_closing() && !is_unknown) {
                return Err(if is_unknown { error.with_unknown_outcome() } else { error });
            }
            if env::now() + AGAIN >= deadline {
                return Err(if is_unknown { out_of_time() } else { error });
            }
            env::sleep(AGAIN).await;
            change = Box::new(copy.restore());
        }
    }

    /// Returns the change for the next attempt, if an exclusive transaction has turned it away and it can wait here.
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
        let left = deadline.saturating_duration_since(env::now());
        let me = &self.node.me;
        let note = |status: &tonic::Status| me.note_refused(status.message());
        let route = (me.now().to_wire(), &leader);
        Ok(forward(route, kind, left, |request| client.forward(request).inspect_err(note)).await?)
    }
}

fn out_of_time() -> Error {
    timed_out(!planted(Bug::TimeoutCalledRefusal)).into()
}

/// A change and its request id. It is passed in a box, because the future of each `async fn` would hold a copy.
#[derive(Clone)]
pub(crate) struct Change {
    pub(crate) kind: command::Kind,
    pub(crate) request: Option<wire::RequestId>,
    /// The turn that the write ends.
    pub(crate) turn: Option<u64>,
    /// Whether the caller repeats a write that a turn has held back.
    pub(crate) can_wait: bool,
    /// Whether the caller repeats a write that an exclusive transaction has turned away.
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
    /// Refuses unknown operations and oversized writes before they enter any log.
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

    fn into_call(self) -> call::Kind {
        let Self { kind, request, turn, can_wait, .. } = self;
        let write = match kind {
            command::Kind::PruneBatches(prune) => {
                return call::Kind::PruneBatches(wire::PruneBatchesRequest { prune: Some(prune), request });
            }
            command::Kind::Write(write)
            | command::Kind::LargeWrite(write)
            | command::Kind::ExtendedWrite(write)
            | command::Kind::MergingWrite(write) => write,
            command::Kind::Clock(_) | command::Kind::Commands(_) => wire::Write::default(),
        };
        // A write that waited in the leader would hold a stream between the nodes.
        call::Kind::Write(wire::WriteRequest {
            write: Some(write),
            request,
            turn,
            can_wait,
            waits_for_locks: true,
        })
    }
}

/// The copy of a change for further attempts.
struct RetryCopy {
    change: Change,
    /// Replaces the write of `change`. Many short operations take a sixth of the memory in this form.
    encoded_write: Option<Bytes>,
}

impl RetryCopy {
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

    fn restore(&self) -> Change {
        let mut change = self.change.clone();
        if let Some(bytes) = self.encoded_write.clone() {
            change.kind = command::Kind::Write(wire::Write::decode(bytes).expect("this node encoded it"));
        }
        change
    }
}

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
