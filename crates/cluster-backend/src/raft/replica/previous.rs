//! Checks that the previous values which a write requests fit into its response.
//!
//! A client may ask for the value that each put and delete of its write replaces. A response has a maximum
//! length, so the state machine calls `refusal` before it applies such a write. The check walks through the
//! operations and adds up the lengths of the replaced values. An operation may replace a value that the same
//! write has just stored: in "put a, delete a", the delete returns the value of the put.
//!
//! Invariant: the check depends only on the write and the store before it, so all nodes agree. It happens
//! before any change, because an applied write must have a result.

use std::collections::HashMap;

use bytes::Bytes;
use pentad_engine::Store;
use pentad_protocol::wire::{CheckedIncrement, Increment, Write, operation::Kind};
use pentad_server::reads::ANSWER_BYTES_MAX;

use crate::error::{Error, ErrorKind};

/// Maximum framing of a value in a response.
const FRAMING_BYTES: u64 = 12;
/// The longest number that an increment produces.
const COUNTER_BYTES: u64 = 20;

/// The error for a write whose response would be too long; `None` if the response fits. The check assumes the
/// worst case: it counts a value even if a failed condition or an expiry will keep it out of the response.
pub(super) fn refusal(store: &Store, write: &Write) -> pentad_engine::Result<Option<Error>> {
    if !write.previous {
        return Ok(None);
    }
    let limit = u64::try_from(ANSWER_BYTES_MAX).unwrap_or(u64::MAX);
    let bytes = previous_bytes(store, write)?;
    if bytes <= limit {
        return Ok(None);
    }
    let text = format!(
        "the values that the write replaces have {bytes} bytes, and an answer holds {limit}: ask for fewer of them at once"
    );
    Ok(Some(Error::new(ErrorKind::InvalidInput, text)))
}

/// The most bytes that the previous values of `write` take in its response.
fn previous_bytes(store: &Store, write: &Write) -> pentad_engine::Result<u64> {
    // The lengths of values that earlier operations of this write have stored, by namespace.
    let mut stored_lengths: HashMap<&str, HashMap<&Bytes, u64>> = HashMap::new();
    let mut total = 0;
    // The namespace of the next operations, and its keyspace if it exists. The empty name is the store's own.
    let mut name = "";
    let mut keyspace = Some(store.own_keyspace());
    for operation in &write.operations {
        if let Some(Kind::Within(namespace)) = &operation.kind {
            name = &namespace.name;
            keyspace =
                if name.is_empty() { Some(store.own_keyspace()) } else { store.find_namespace(name)? };
            continue;
        }
        let lengths = stored_lengths.entry(name).or_default();
        match &operation.kind {
            Some(Kind::Put(put)) => {
                total += present_length(&put.key, lengths, keyspace.as_ref())? + FRAMING_BYTES;
                lengths.insert(&put.key, u64::try_from(put.value.len()).unwrap_or(u64::MAX));
            }
            Some(Kind::PutStaged(put)) => {
                total += present_length(&put.key, lengths, keyspace.as_ref())? + FRAMING_BYTES;
                lengths.insert(&put.key, put.value.as_ref().map_or(0, |value| value.length));
            }
            Some(Kind::Delete(delete)) => {
                total += present_length(&delete.key, lengths, keyspace.as_ref())? + FRAMING_BYTES;
                lengths.insert(&delete.key, 0);
            }
            // Increments and renames return no previous value, but a later operation may return their value.
            Some(
                Kind::Increment(Increment { key, .. }) | Kind::CheckedIncrement(CheckedIncrement { key, .. }),
            ) => {
                lengths.insert(key, COUNTER_BYTES);
            }
            Some(Kind::Rename(rename)) => {
                let moved = present_length(&rename.from, lengths, keyspace.as_ref())?;
                lengths.insert(&rename.to, moved);
            }
            Some(
                Kind::SetExpiry(_)
                | Kind::PutHashed(_)
                | Kind::DeleteWithHashed(_)
                | Kind::DeleteHashed(_)
                | Kind::Stage(_)
                | Kind::StagedWrite(_)
                | Kind::Tail(_)
                | Kind::DeleteRange(_)
                | Kind::Within(_)
                | Kind::MakeNamespace(_)
                | Kind::DropNamespace(_),
            )
            | None => {}
        }
    }
    Ok(total)
}

/// The length of the value that `key` has at this point of the write; 0 if it has none. `stored_lengths` has
/// the keys that the write has changed so far, and `keyspace` has all others.
fn present_length(
    key: &Bytes,
    stored_lengths: &HashMap<&Bytes, u64>,
    keyspace: Option<&Store>,
) -> pentad_engine::Result<u64> {
    if let Some(length) = stored_lengths.get(key) {
        return Ok(*length);
    }
    let Some(keyspace) = keyspace else { return Ok(0) };
    Ok(keyspace.entry_info(key)?.map_or(0, |info| info.length))
}
