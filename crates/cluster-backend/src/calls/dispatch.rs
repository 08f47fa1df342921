//! Receives a call, sets its deadline, and passes it to the code for its kind.
//!
//! Invariant: every call gets one reply with its number, and no call exceeds its deadline.

use std::sync::Arc;
use std::time::Duration;

use pentad_client::wire::complete as wire;
use pentad_client::wire::complete::{Reply, call, reply};
use pentad_client::{Failure, FailureKind};
use tokio::time::Instant;

use super::write::Change;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::state::Shared;
use crate::telemetry::Timer;

/// The maximum duration of a call, whatever its own timeout. It limits how long a call can hold resources.
pub(super) const CALL_MAX: Duration = Duration::from_secs(10);
/// The pause before the next attempt to reach a leader.
pub(crate) const AGAIN: Duration = Duration::from_millis(20);

impl Shared {
    /// Executes a call of a client.
    pub(crate) async fn answer(self: &Arc<Self>, call: wire::Call) -> wire::Reply {
        let deadline = deadline_of(&call);
        let Some(kind) = call.kind else {
            return unknown_kind(call.number);
        };
        let timer = Timer::start(&kind);
        let answered = self.answer_kind(kind, deadline).await;
        let answer = answered.unwrap_or_else(|error| reply::Kind::Failure(error.into()));
        self.telemetry.calls.answered(timer, &answer);
        reply_to(call.number, answer)
    }

    async fn answer_kind(self: &Arc<Self>, kind: call::Kind, deadline: Instant) -> Result<reply::Kind> {
        self.check_not_removed()?;
        if let Some(server) = self.bucket() {
            return Box::pin(self.answer_from_bucket(server, kind, deadline)).await;
        }
        match kind {
            call::Kind::Write(_) | call::Kind::PruneBatches(_) => {
                // Boxed, like every path that only some calls take: the future of each call is as large as
                // its largest path.
                Box::pin(self.command(Change::of(kind)?, deadline)).await
            }
            call::Kind::View(_) => {
                Err(Error::new(ErrorKind::Unsupported, "only the service Keys holds views"))
            }
            call::Kind::Turn(request) => Box::pin(self.turn(request, deadline)).await,
            read => self.read(read, deadline).await,
        }
    }

    /// Executes a write that another node has forwarded to this leader.
    pub(crate) async fn answer_as_leader(self: &Arc<Self>, call: wire::Call) -> wire::Reply {
        let (number, deadline) = (call.number, deadline_of(&call));
        let Some(kind) = call.kind else { return unknown_kind(number) };
        if let Some(server) = self.bucket() {
            let answered = Box::pin(env::timeout_at(
                deadline,
                super::bucket::as_writer(server, &self.turns, kind, deadline),
            ))
            .await;
            let answered = answered.unwrap_or_else(|_| Err(out_of_time(true)));
            return reply_to(number, answered.unwrap_or_else(|error| reply::Kind::Failure(error.into())));
        }
        if let call::Kind::Turn(request) = kind {
            let answered = Box::pin(self.turn_as_leader(request, deadline)).await;
            return reply_to(number, answered.unwrap_or_else(|error| reply::Kind::Failure(error.into())));
        }
        let change = Change::of(kind);
        let answered = match (change, self.group()) {
            (Ok(change), Ok(group)) => {
                match env::timeout_at(deadline, self.propose_in_order(&group, change, deadline)).await {
                    Ok(answered) => answered,
                    Err(_) => Err(out_of_time(true)),
                }
            }
            (Err(error), _) | (_, Err(error)) => Err(error),
        };
        reply_to(number, answered.unwrap_or_else(|error| reply::Kind::Failure(error.into())))
    }
}

/// The deadline of a call that arrives now.
fn deadline_of(call: &wire::Call) -> Instant {
    let limit = match call.timeout_ms {
        0 => CALL_MAX,
        ms => Duration::from_millis(ms.into()).min(CALL_MAX),
    };
    env::now() + limit
}

pub(super) fn out_of_time(is_write: bool) -> Error {
    let error = Error::new(ErrorKind::TimedOut, "the call timed out");
    if is_write && !planted(Bug::TimeoutCalledRefusal) { error.with_unknown_outcome() } else { error }
}

/// A reply with the number of its call.
pub(crate) fn reply_to(number: u64, kind: wire::reply::Kind) -> Reply {
    Reply { number, kind: Some(kind) }
}

/// The refusal of a call of an unknown kind.
pub(crate) fn unknown_kind(number: u64) -> Reply {
    let text = "the call is of a kind that this node does not know; is the client newer?";
    reply_to(number, wire::reply::Kind::Failure(Failure::new(FailureKind::Unsupported, text)))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a client could make the node hold a call for 49 days.
    #[tokio::test]
    async fn f24_no_call_lasts_longer_than_the_node_lets_it() {
        for (timeout_ms, limit) in [(0, CALL_MAX), (150, Duration::from_millis(150)), (u32::MAX, CALL_MAX)] {
            let begun = env::now();
            let end = deadline_of(&wire::Call { timeout_ms, ..Default::default() });
            assert!(end >= begun + limit && end <= env::now() + limit, "{timeout_ms} ms");
        }
    }
}
