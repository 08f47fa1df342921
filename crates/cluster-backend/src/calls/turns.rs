//! Turns: the leader lets a transaction that has lost a conflict commit next on its keys.
//!
//! Invariant: a turn only delays proposals. Conditions are judged in the log as ever, so a turn that is lost, late or
//! never granted costs one more attempt and nothing else.

use std::sync::Arc;
use std::time::Duration;

use pentad_client::wire::complete::{TurnRequest, TurnResponse, call, command, reply};
use tokio::time::Instant;

use super::write::{Change, propose};
use crate::error::Result;
use crate::raft::Group;
use crate::state::{KeySet, Shared};
use crate::{env, random};

/// How long a granted turn lasts without its commit.
const TURN_MAX: Duration = Duration::from_millis(500);
/// How long a write waits for turns, however many are queued.
const HOLD_MAX: Duration = Duration::from_secs(2);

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
            Ok(Err(_)) | Err(_) => Ok(response(None)),
        }
    }

    /// Grants a turn when all earlier writes to its keys are applied, or releases one.
    pub(super) async fn turn_as_leader(
        self: &Arc<Self>,
        request: TurnRequest,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        if let Some(id) = request.release {
            drop(self.turns.take(id));
            return Ok(response(None));
        }
        let (group, keys) = (self.group()?, KeySet::of_turn(&request)?);
        let Some(place) = group.is_leader().then(|| self.turns.enter_turn(keys)).flatten() else {
            return Ok(response(None));
        };
        if env::timeout(half_of(deadline), place.reached()).await.is_err() || !group.is_leader() {
            return Ok(response(None));
        }
        // Nobody can guess the id, and it means nothing to the next leader.
        let id = random::number()?;
        let (left, shared) = (self.turns.grant(id, place), Arc::clone(self));
        env::spawn(async move {
            tokio::select! {
                biased;
                () = left => {}
                _ = group.wait_for(TURN_MAX, |state| !state.is_leader()) => drop(shared.turns.take(id)),
            }
        });
        Ok(response(Some(id)))
    }

    /// Proposes a change after the turns that were asked for its keys before.
    pub(super) async fn propose_in_order(
        &self,
        group: &Group,
        change: Change,
        deadline: Instant,
    ) -> Result<reply::Kind> {
        let command::Kind::Write(write) = &change.kind else { return propose(group, change).await };
        let place = match change.turn.and_then(|id| self.turns.take(id)) {
            Some(place) => place,
            None => self.turns.enter_write(|| KeySet::of_write(write)),
        };
        if place.has_earlier() {
            // After that time the write goes first, and the turns may fail.
            drop(Box::pin(env::timeout(half_of(deadline).min(HOLD_MAX), place.reached())).await);
        }
        propose(group, change).await
    }
}

fn response(id: Option<u64>) -> reply::Kind {
    reply::Kind::Turn(TurnResponse { id })
}

/// Half of the time that a call has left.
fn half_of(deadline: Instant) -> Duration {
    deadline.saturating_duration_since(env::now()) / 2
}
