//! Converts the outcome of a batch to a message.

use pentad_client::wire::complete::{Previous, WriteResult};
use pentad_engine::Outcome;

/// The result of a write. It omits everything that differs between nodes, such as the tail of the log.
pub(crate) fn write_result(outcome: &Outcome) -> WriteResult {
    WriteResult {
        applied: outcome.applied,
        sequence: outcome.sequence.map(u64::from),
        deleted: outcome.deleted,
        counter: outcome.counter,
        renewed: outcome.renewed,
        previous: outcome.previous.iter().map(|value| Previous { value: value.clone() }).collect(),
        ..WriteResult::default()
    }
}
