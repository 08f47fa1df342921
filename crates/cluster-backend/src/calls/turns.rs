//! Turns: the leader lets a transaction that has lost a conflict commit next on its keys.
//!
//! Invariant: a write that relies on a lock enters the log in the term of that lock, or not at all. For any other
//! write, a turn only delays proposals.

use std::sync::Arc;

use pentad_client::wire::complete::{Nothing, TurnRequest, TurnResponse, call, command, reply};
use tokio::time::Instant;

use super::dispatch::CALL_MAX;
use super::write::{Change, propose};
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::raft::Group;
use crate::state::{Shared, Turns};

impl Shared {
    /// Asks the leader for a turn, or releases one.
    pub(crate) async fn turn(
        self: &Arc<Self>,
        request: TurnRequest,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let group = self.group()?;
        let Some(leader) = group.state().leader_hint().filter(|_| !group.is_leader()) else {
            return self.turn_as_leader(request, deadline).await;
        };
        match env::timeout_at(deadline, self.forward(leader, call::Kind::Turn(request), deadline)).await {
            Ok(Ok(answer)) => Ok(answer),
            // The leader is too old, or gone. The transaction continues without a turn.
            Ok(Err(_)) | Err(_) => Ok(reply::Kind::Turn(TurnResponse::default())),
        }
    }

    /// Grants a turn when all earlier writes to its keys are applied, or releases one.
    pub(super) async fn turn_as_leader(
        self: &Arc<Self>,
        request: TurnRequest,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let group = self.group()?;
        if !group.is_leader() && request.release.is_none() {
            return Ok(reply::Kind::Turn(TurnResponse::default()));
        }
        let clock =
            Change { kind: command::Kind::Clock(Nothing {}), request: None, turn: None, can_wait: false };
        let barrier = async { propose(&group, clock).await.map(drop) };
        self.turns.answer(request, group.state().term, deadline, barrier).await.map(reply::Kind::Turn)
    }

    /// Proposes a change after the turns on its keys.
    pub(super) async fn propose_in_order(
        &self,
        group: &Group,
        mut change: Change,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let command::Kind::Write(write) = &mut change.kind else { return propose(group, change).await };
        let (ticket, term) = self.turns.enter(write, change.turn, || group.state().term);
        if let Some(term) = term {
            return Box::pin(in_term(group, term, propose(group, change))).await;
        }
        if !ticket.is_ready() {
            Box::pin(in_term(group, group.state().term, Turns::wait(&ticket, change.can_wait, deadline)))
                .await?;
        }
        propose(group, change).await
    }
}

/// Polls `work` only while the term lasts.
async fn in_term<T>(group: &Group, term: u64, work: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::select! {
        biased;
        _ = group.wait_for(2 * CALL_MAX, |state| state.term != term) => {
            Err(Error::new(ErrorKind::Unavailable, "the leader changed during the write").with_unknown_outcome())
        }
        result = work => result,
    }
}
