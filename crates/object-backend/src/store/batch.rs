//! The limits of a batch, and its size in memory.
//!
//! Conditions and streamed values do not count towards the limits of a commit.
//!
//! Invariant: a batch beyond a limit is refused before any of it is sent.

use pentad_keyspace::{Batch, Content, Expect, Step, escape_key};

use crate::error::{Error, ErrorKind, Result};
use crate::options::Limits;

pub(super) const BATCH_OPERATIONS_MAX: usize = 1_048_576;
/// Most bytes of keys and values in a batch, without streams.
const BATCH_BYTES_MAX: u64 = 1 << 30;
/// The approximate memory of a step, without its key and value.
const STEP_OVERHEAD_BYTES: u64 = 64;

/// The key and the value that a step stores; `None` if the step brings no new key or value. A put by hash
/// stores its value without a key, so it has the empty key here. A rename and an increment have no value,
/// because the writer takes it from the store.
pub(super) fn stored_by(step: &Step) -> Option<(&[u8], Option<&Content>)> {
    match step {
        Step::Put { key, value, .. } => Some((key, Some(value))),
        Step::PutHashed { value, .. } => Some((&[], Some(value))),
        Step::Rename { to: key, .. }
        | Step::Increment { key, .. }
        | Step::SaturatingIncrement { key, .. } => Some((key, None)),
        Step::InNamespace(_)
        | Step::When { .. }
        | Step::WhenRange { .. }
        | Step::Delete { .. }
        | Step::DeleteWithHashed { .. }
        | Step::DeleteHashed { .. }
        | Step::DeleteRange { .. }
        | Step::SetExpiry { .. }
        | Step::DropNamespace(_) => None,
    }
}

/// The length of a value that the batch holds in memory. A staged value was streamed beforehand, and counts
/// as 0.
fn bytes_in_memory(value: Option<&Content>) -> u64 {
    match value {
        Some(Content::Bytes(value)) => value.len() as u64,
        Some(Content::Staged(_)) | None => 0,
    }
}

/// Refuses a batch that exceeds a limit. Only the keys that it stores are measured, because the other steps
/// create no key.
pub(super) fn check(batch: &Batch, limits: &Limits) -> Result<()> {
    let operations = batch.len();
    if operations > BATCH_OPERATIONS_MAX {
        return Err(too_large(
            "a batch",
            "number of operations",
            operations as u64,
            BATCH_OPERATIONS_MAX as u64,
        ));
    }
    let mut bytes = 0;
    for (key, value) in batch.steps.iter().filter_map(stored_by) {
        if let Some(Content::Staged(staged)) = value {
            staged.check()?;
        }
        check_length("the key", key, key.len() as u64, limits.key_bytes_max as u64)?;
        check_length("the value of", key, bytes_in_memory(value), limits.value_bytes_max)?;
        bytes += key.len() as u64 + bytes_in_memory(value);
    }
    // A single operation is exempt, so that the longest value still fits beside its key.
    if operations > 1 && bytes > BATCH_BYTES_MAX {
        return Err(too_large("a batch", "length in bytes", bytes, BATCH_BYTES_MAX));
    }
    Ok(())
}

/// The approximate number of bytes of a batch in memory.
pub(super) fn weight(batch: &Batch) -> u64 {
    let payload_bytes: u64 = batch.steps.iter().map(key_and_value_bytes).sum();
    STEP_OVERHEAD_BYTES * batch.steps.len() as u64 + payload_bytes
}

/// The approximate length of the key and the value that a step holds in memory.
fn key_and_value_bytes(step: &Step) -> u64 {
    match step {
        Step::When { key, expect: Expect::Value(value) } => (key.len() + value.len()) as u64,
        Step::When { key, .. }
        | Step::Delete { key }
        | Step::DeleteWithHashed { key }
        | Step::SetExpiry { key, .. } => key.len() as u64,
        step => stored_by(step).map_or(0, |(key, value)| key.len() as u64 + bytes_in_memory(value)),
    }
}

/// Refuses a `length` above `limit`. The message begins with `what` and the key.
fn check_length(what: &str, key: &[u8], length: u64, limit: u64) -> Result<()> {
    if length <= limit {
        return Ok(());
    }
    Err(too_large(&format!("{what} {}", escape_key(key)), "length in bytes", length, limit))
}

/// The error for a batch, a key or a value whose `measure` exceeds its limit.
fn too_large(what: &str, measure: &str, actual: u64, limit: u64) -> Error {
    let text = format!(
        "{what} is too large: its {measure} is {actual}, and the limit is {limit}; nothing was written"
    );
    Error::new(ErrorKind::InvalidInput, text)
}
