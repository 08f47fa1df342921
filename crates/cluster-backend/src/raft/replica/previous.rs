//! Checks that the previous values which a write requests fit into its response.
//!
//! Invariant: the check depends only on the write and the store before it, so all nodes agree. It happens
//! before any change, because an applied write must have a result.

use std::collections::HashMap;

use bytes::Bytes;
use pentad_engine::Store;
use pentad_protocol::wire::complete::{Write, operation::Kind};
use pentad_server::reads::ANSWER_BYTES_MAX;

use crate::error::{Error, ErrorKind};

/// Maximum framing of a value in a response.
const FRAMING_BYTES: u64 = 12;
/// The longest number that an increment produces.
const COUNTER_BYTES: u64 = 20;

/// The reason why the response to `write` would be too long, if it would be. Uses the maximum length of each
/// value, even if a condition or an expiry removes it.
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
    let mut name = "";
    let mut keyspace = Some(store.own_keyspace());
    for operation in &write.operations {
        if let Some(Kind::Within(namespace)) = &operation.kind {
            name = &namespace.name;
            keyspace = match name {
                "" => Some(store.own_keyspace()),
                name => store.find_namespace(name)?,
            };
            continue;
        }
        let length = |key: &Bytes, lengths: &HashMap<&Bytes, u64>| match (lengths.get(key), &keyspace) {
            (Some(length), _) => Ok(*length),
            (None, Some(keyspace)) => Ok(keyspace.entry_info(key)?.map_or(0, |info| info.length)),
            (None, None) => Ok(0),
        };
        let lengths = stored_lengths.entry(name).or_default();
        match &operation.kind {
            Some(Kind::Put(put)) => {
                total += length(&put.key, lengths)? + FRAMING_BYTES;
                lengths.insert(&put.key, u64::try_from(put.value.len()).unwrap_or(u64::MAX));
            }
            Some(Kind::PutStaged(put)) => {
                total += length(&put.key, lengths)? + FRAMING_BYTES;
                lengths.insert(&put.key, put.value.as_ref().map_or(0, |value| value.length));
            }
            Some(Kind::Delete(delete)) => {
                total += length(&delete.key, lengths)? + FRAMING_BYTES;
                lengths.insert(&delete.key, 0);
            }
            Some(Kind::Increment(increment)) => {
                lengths.insert(&increment.key, COUNTER_BYTES);
            }
            Some(Kind::Rename(rename)) => {
                let moved = length(&rename.from, lengths)?;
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
