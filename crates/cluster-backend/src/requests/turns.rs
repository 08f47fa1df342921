//! Grants turns on the leader, and proposes each write in the order that the turns demand. `Writes`, which
//! executes the writes of a node, calls these methods.
//!
//! A transaction asks for a turn after it has lost a conflict, so that it does not starve.
//!
//! 1. Any node takes the request for a turn, and forwards it to the leader (`turn`).
//! 2. The leader grants the turn when all earlier turns and writes on those keys have ended
//!    (`turn_as_leader`).
//! 3. The leader holds back later writes to those keys until the turn ends (`propose_in_order`).
//!
//! The fence of a commit under a lock is always false. The leader removes it if the lock is intact. Otherwise
//! the fence stays, and the commit fails as a conflict.
//!
//! When the stream of a client ends, a follower forwards the release of its turns. If the follower itself
//! dies, the leader skips its waiting turns, and its running turns run out.
//!
//! A write whose call has timed out may still be in the Raft log. So the leader commits an empty entry before it grants
//! a lock.
//!
//! Invariant: a write that relies on a lock enters the log in the term of that lock, or not at all. For any
//! other write, a turn only delays the proposal, or fails the write before it is proposed.
//!
//! `planted` switches on a deliberate bug in a test of the simulation. Read each call as `false`.

use std::pin::pin;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use pentad_protocol::wire::{LeaderHint, Nothing, TurnRequest, TurnResponse, call, command, reply};
use pentad_server::backend::TIMEOUT_MAX;
use pentad_server::writes::{Protection, Timers};
use tokio::time::Instant;

use super::propose::propose;
use super::write::{Change, Writes};
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::Group;
use pentad_server::writes::IfHeldBack;

/// Gives the queue of turns the timers of [`env`](mod@env), which the simulation can replace.
pub(super) struct NodeTimers;

impl Timers for NodeTimers {
    fn now() -> Instant {
        env::now()
    }

    fn sleep(time: Duration) -> impl Future<Output = ()> + Send {
        env::sleep(time)
    }

    fn spawn(task: impl Future<Output = ()> + Send + 'static) {
        env::spawn(task);
    }
}

impl Writes {
    /// Answers a client that asks for a turn, renews one or releases one. A follower forwards the request.
    ///
    /// The default `TurnResponse` has no id, and grants nothing. That is no error, because a transaction
    /// without a turn is still correct: it commits on its conditions.
    pub(crate) async fn turn(&self, request: TurnRequest, deadline: Instant) -> Result<reply::Kind> {
        let group = self.node.group()?;
        let Some(leader) = remote_leader(&group) else {
            return self.turn_as_leader(request, deadline).await;
        };
        let forwarded = pin!(self.forward(leader, call::Kind::Turn(request), deadline));
        match group.while_leader_stays(deadline, forwarded).await {
            Some(Ok(answer)) => Ok(answer),
            // The leader has failed the request, or is gone. The transaction continues without a turn.
            Some(Err(_)) | None => Ok(reply::Kind::Turn(TurnResponse::default())),
        }
    }

    /// Grants a turn when all earlier writes to its keys are applied. Also renews and releases turns.
    pub(super) async fn turn_as_leader(
        &self,
        request: TurnRequest,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let group = self.node.group()?;
        // A node that does not lead grants nothing. It may still release a turn from its time as the leader.
        if !group.is_leader() && request.release.is_none() {
            return Ok(reply::Kind::Turn(TurnResponse::default()));
        }
        let wants_lock = request.lock;
        // The queue runs this barrier when the turn is due, and the result decides whether the turn is a
        // lock.
        let barrier = |_| async {
            if !wants_lock {
                // The turn is no lock. Its commit keeps its conditions, so it needs no barrier.
                return Protection::default();
            }
            // The queue has forgotten a write whose caller gave up, but that write may still be in the log.
            // Once this clock entry is applied, all such writes are applied too.
            let applied = propose(&group, command::Kind::Clock(Nothing {}).into()).await;
            Protection { store_turn: None, is_lock: applied.is_ok() }
        };
        Ok(reply::Kind::Turn(self.turns.answer(request, group.term(), deadline, barrier).await?))
    }

    /// Proposes a change. A write first waits for the earlier turns on its keys.
    pub(super) async fn propose_in_order(
        &self,
        group: &Group,
        mut change: Box<Change>,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let command::Kind::Write(write) = &mut change.kind else { return propose(group, change).await };
        if planted(Bug::FenceAlwaysLifted) {
            write.take_fences();
        }
        // The ticket is the write's place in the queue. If the write ends an intact lock, `enter` removes its
        // fences and returns the term of that lock. The write keeps its place until `ticket` is dropped, at
        // the end of this call.
        let (ticket, lock_term) = self.turns.enter(write, change.turn, || group.term());
        if let Some(lock_term) = lock_term {
            // In a later term, another leader may have written the locked keys.
            return Box::pin(in_term(group, lock_term, self.propose_within_bound(group, change))).await;
        }
        if !ticket.is_ready() {
            let term = group.term();
            Box::pin(in_term(
                group,
                term,
                self.turns.wait(&ticket, IfHeldBack::from_wire(change.can_wait), deadline).err_into(),
            ))
            .await?;
        }
        self.propose_within_bound(group, change).await
    }

    /// Proposes a change. If the store has a size bound, a write first reserves its bytes under that bound.
    ///
    /// The reservation comes after the wait for turns, because the holders of those turns may need the space.
    async fn propose_within_bound(&self, group: &Group, change: Box<Change>) -> Result<reply::Kind> {
        let size_bound = group.replica().store().size_bound();
        let _reservation = match (size_bound, &change.kind) {
            (Some(bound), command::Kind::Write(write)) => {
                Some(Box::pin(self.size.admit(group, bound, write)).await?)
            }
            _ => None,
        };
        propose(group, change).await
    }
}

/// The leader, if it is known and is another node.
fn remote_leader(group: &Group) -> Option<LeaderHint> {
    let leader = group.state().leader_hint()?;
    if group.is_leader() { None } else { Some(leader) }
}

/// Polls `work` only while this node is in `term`. Fails with an unknown outcome when the term changes. The
/// select is `biased`, so that each poll checks the term before `work` can go on.
async fn in_term<T>(group: &Group, term: u64, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        // The wait needs a time limit. This limit is longer than any call, so the call ends first.
        _ = group.wait_for(2 * TIMEOUT_MAX, |state| state.term != term) => {
            Err(Error::new(ErrorKind::Unavailable, "the leader changed during the write").with_unknown_outcome())
        }
        result = work => result,
    }
}
