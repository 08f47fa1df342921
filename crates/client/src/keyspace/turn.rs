//! Asks the leader for a turn, and releases it.

use std::time::Duration;

use pentad_keyspace::{KeyRange, Result, Turn};
use tokio::runtime::Handle;

use crate::CompleteCaller;
use crate::wire::complete::{FailureKind, TurnRequest, call, reply};

/// The pause without a turn is a random number of up to 255 of these steps.
const PAUSE_STEP: Duration = Duration::from_micros(80);

/// [`Keyspace::turn`](pentad_keyspace::Keyspace::turn) in the namespace `name`. The release runs on `runtime`.
pub async fn turn<C: CompleteCaller + Clone + 'static>(
    caller: &C,
    runtime: &Handle,
    name: &str,
    ranges: &[KeyRange],
) -> Result<Option<Turn>> {
    let ranges = ranges.iter().cloned().map(Into::into).collect();
    let request = TurnRequest { namespace: name.to_owned(), ranges, release: None };
    match caller.call_complete(call::Kind::Turn(request)).await {
        Ok(reply::Kind::Turn(turn)) if turn.id.is_some() => {
            let release = Release { caller: caller.clone(), runtime: runtime.clone(), id: turn.id };
            return Ok(turn.id.map(|id| Turn { id, guard: Box::new(release) }));
        }
        Err(failure) if !matches!(failure.kind(), FailureKind::Unsupported | FailureKind::InvalidInput) => {
            return Err(failure.into());
        }
        // A node is too old, the leader has changed or is busy, or the ranges fit into no call.
        Ok(_) | Err(_) => {}
    }
    // The pause separates the rivals. Without randomness or a runtime they only meet more often.
    let pause = PAUSE_STEP * (getrandom::u32().unwrap_or(0) % 256);
    drop(tokio::task::unconstrained(runtime.spawn(async move { tokio::time::sleep(pause).await })).await);
    Ok(None)
}

/// Releases a turn when it is dropped. The leader ignores the release of a turn that a commit has ended.
struct Release<C: CompleteCaller + Clone + 'static> {
    caller: C,
    runtime: Handle,
    id: Option<u64>,
}

impl<C: CompleteCaller + Clone + 'static> Drop for Release<C> {
    fn drop(&mut self) {
        let (caller, request) =
            (self.caller.clone(), TurnRequest { release: self.id, ..TurnRequest::default() });
        // If the release fails, the turn runs out.
        self.runtime.spawn(async move { drop(caller.call_complete(call::Kind::Turn(request)).await) });
    }
}
