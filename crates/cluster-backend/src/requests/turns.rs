//! Turns: the leader lets a transaction that has lost a conflict commit next on its keys.
//!
//! Invariant: a write that relies on a lock enters the log in the term of that lock, or not at all. For any other
//! write, a turn only delays proposals.

use std::pin::pin;
use std::time::Duration;

use futures_util::TryFutureExt as _;
use pentad_protocol::wire::complete::{LeaderHint, Nothing, TurnRequest, TurnResponse, call, command, reply};
use pentad_server::backend::TIMEOUT_MAX;
use pentad_server::writes::{Protection, Timers};
use tokio::time::Instant;

use super::propose::propose;
use super::write::{Change, Writes};
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::Group;

/// The timers of [`env`](mod@env).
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
    /// Asks the leader for a turn, or releases one.
    pub(crate) async fn turn(&self, request: TurnRequest, deadline: Instant) -> Result<reply::Kind> {
        let group = self.node.group()?;
        let Some(leader) = remote_leader(&group) else {
            return self.turn_as_leader(request, deadline).await;
        };
        let forwarded = pin!(self.forward(leader, call::Kind::Turn(request), deadline));
        match group.while_leader_stays(deadline, forwarded).await {
            Some(Ok(answer)) => Ok(answer),
            // The leader is too old, or gone. The transaction continues without a turn.
            Some(Err(_)) | None => Ok(reply::Kind::Turn(TurnResponse::default())),
        }
    }

    /// Grants a turn when all earlier writes to its keys are applied, or releases one.
    pub(super) async fn turn_as_leader(
        &self,
        request: TurnRequest,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let group = self.node.group()?;
        if !group.is_leader() && request.release.is_none() {
            return Ok(reply::Kind::Turn(TurnResponse::default()));
        }
        let wants_lock = request.lock;
        let barrier = |_| async {
            if !wants_lock {
                return Protection::default();
            }
            // A write whose caller gave up may still be in the log. It is applied before this entry.
            let applied = propose(&group, command::Kind::Clock(Nothing {}).into()).await;
            Protection { store_turn: None, is_lock: applied.is_ok() }
        };
        Ok(reply::Kind::Turn(self.turns.answer(request, group.term(), deadline, barrier).await?))
    }

    /// Proposes a change after the turns on its keys.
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
        let (ticket, term) = self.turns.enter(write, change.turn, || group.term());
        if let Some(term) = term {
            return Box::pin(in_term(group, term, self.propose_within_bound(group, change))).await;
        }
        if !ticket.is_ready() {
            let term = group.term();
            Box::pin(in_term(group, term, self.turns.wait(&ticket, change.can_wait, deadline).err_into()))
                .await?;
        }
        self.propose_within_bound(group, change).await
    }

    /// A write takes its space only after the turns, whose holders may need it.
    async fn propose_within_bound(&self, group: &Group, change: Box<Change>) -> Result<reply::Kind> {
        let size_bound = group.view().store().size_bound();
        let _admitted = match (size_bound, &change.kind) {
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

/// Polls `work` only while the term lasts.
async fn in_term<T>(group: &Group, term: u64, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        _ = group.wait_for(2 * TIMEOUT_MAX, |state| state.term != term) => {
            Err(Error::new(ErrorKind::Unavailable, "the leader changed during the write").with_unknown_outcome())
        }
        result = work => result,
    }
}
