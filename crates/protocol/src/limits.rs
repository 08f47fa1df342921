//! Limits on the size of messages, keys and values, and the check of a write against them.
//!
//! Most limits apply to one message. A longer value or write is staged in several messages.
//!
//! Invariant: client and node check the same numbers. The client refuses an oversized write before it is
//! sent, and the node refuses it before it enters any log.

use prost::Message as _;

use crate::wire::{self, Failure, Write, condition, operation};

/// Maximum length of a message with its framing: 64 MiB. It limits writes and responses.
pub const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// Longest value in one message: 63 MiB. Its key and the framing need the rest. A longer value, of up to 1
/// GiB, is staged in pieces.
pub const VALUE_BYTES_MAX: usize = 63 << 20;

/// Maximum bytes of all keys and values in one message: the longest value and the longest key. A longer
/// write, of up to 1 GiB, is staged in parts.
pub const WRITE_BYTES_MAX: usize = VALUE_BYTES_MAX + KEY_BYTES_MAX;

/// Maximum length of an encoded call or write: 256 KiB less than a message. The encoding adds bytes to each
/// operation, so a write of many small operations reaches this limit before [`WRITE_BYTES_MAX`].
pub const CALL_BYTES_MAX: usize = MESSAGE_BYTES_MAX - (256 << 10);

/// Longest staged value, and maximum bytes of all keys and values in a staged write: 1 GiB, as for a store in
/// a local directory.
pub(crate) const STAGED_BYTES_MAX: usize = 1 << 30;

/// Longest key in bytes.
pub const KEY_BYTES_MAX: usize = 65_535;

/// Maximum number of operations in a write.
pub const OPERATIONS_MAX: usize = 1_048_576;

/// Maximum bytes of keys and values in a page with more than one row: 1 MiB.
pub const PAGE_BYTES_MAX: usize = 1 << 20;

/// The version of the protocol that this crate speaks.
pub const PROTOCOL_VERSION: u32 = 1;

/// The limits of `KvBackend`, which returns `InvalidKey`, `ValueTooLarge` and `QuotaExceeded` beyond them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InterfaceLimits {
    /// Longest key in bytes.
    pub key_bytes_max: usize,
    /// Longest value in bytes.
    pub kv_value_bytes_max: usize,
    /// Maximum number of live keys in the store after a write; `None` is no limit.
    pub kv_keys_max: Option<u64>,
}

impl Default for InterfaceLimits {
    fn default() -> Self {
        Self { key_bytes_max: KEY_BYTES_MAX, kv_value_bytes_max: STAGED_BYTES_MAX, kv_keys_max: None }
    }
}

impl Write {
    /// Refuses too many operations. A final `Tail` does not count, because it only asks for the end of the
    /// log.
    pub(crate) fn check_operations(&self) -> Result<(), Failure> {
        let ends_with_tail =
            matches!(self.operations.last(), Some(wire::Operation { kind: Some(operation::Kind::Tail(_)) }));
        let count = self.operations.len() - usize::from(ends_with_tail);
        check("operations", count, OPERATIONS_MAX)
    }

    /// Refuses a write beyond a limit. The failure names the limit and the actual size.
    ///
    /// # Errors
    ///
    /// `INVALID_INPUT`.
    pub fn check_limits(&self) -> Result<(), Failure> {
        self.check_operations()?;
        let mut bytes = 0;
        for condition in &self.conditions {
            bytes += check_condition(condition)?;
        }
        for kind in self.kinds() {
            bytes += check_operation(kind)?;
        }
        check("bytes of keys and values in a write", bytes, WRITE_BYTES_MAX)?;
        check("bytes in a write as a message", self.encoded_len(), CALL_BYTES_MAX)
    }
}

/// Checks the key and the expected value of a condition, and returns their length together.
#[inline]
fn check_condition(condition: &wire::Condition) -> Result<usize, Failure> {
    check_key(&condition.key)?;
    let mut bytes = condition.key.len();
    if let Some(condition::Expect::Value(value)) = &condition.expect {
        check_expected_value(value)?;
        bytes += value.len();
    }
    Ok(bytes)
}

/// Checks the keys and the value of an operation. Returns the bytes that count towards [`WRITE_BYTES_MAX`].
#[inline]
fn check_operation(kind: &operation::Kind) -> Result<usize, Failure> {
    use operation::Kind;
    match kind {
        Kind::Put(put) => {
            check_key(&put.key)?;
            check_value(&put.value)?;
            Ok(put.key.len() + put.value.len())
        }
        Kind::Delete(wire::Delete { key })
        | Kind::DeleteWithHashed(wire::Delete { key })
        | Kind::PutStaged(wire::PutStaged { key, .. })
        | Kind::Increment(wire::Increment { key, .. })
        | Kind::CheckedIncrement(wire::CheckedIncrement { key, .. })
        | Kind::SetExpiry(wire::SetExpiry { key, .. }) => {
            check_key(key)?;
            Ok(key.len())
        }
        Kind::Rename(rename) => {
            check_key(&rename.from)?;
            check_key(&rename.to)?;
            Ok(rename.from.len() + rename.to.len())
        }
        Kind::Within(namespace) | Kind::MakeNamespace(namespace) | Kind::DropNamespace(namespace) => {
            Ok(namespace.name.len())
        }
        Kind::PutHashed(put) => {
            check_value(&put.value)?;
            Ok(put.value.len())
        }
        Kind::DeleteRange(_)
        | Kind::DeleteHashed(_)
        | Kind::Stage(_)
        | Kind::StagedWrite(_)
        | Kind::Tail(_) => Ok(0),
    }
}

fn check_value(value: &[u8]) -> Result<(), Failure> {
    check("bytes in a value", value.len(), VALUE_BYTES_MAX)
}

fn check_expected_value(value: &[u8]) -> Result<(), Failure> {
    check("bytes in the value that is expected", value.len(), VALUE_BYTES_MAX)
}

pub(crate) fn check_key(key: &[u8]) -> Result<(), Failure> {
    check("bytes in a key", key.len(), KEY_BYTES_MAX)
}

/// Fails if `actual` exceeds `limit`. `what` names the counted things in the failure.
fn check(what: &str, actual: usize, limit: usize) -> Result<(), Failure> {
    if actual <= limit {
        return Ok(());
    }
    Err(Failure::invalid(format!("there are {actual} {what}, and {limit} is the limit")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::condition::Expect;

    fn put(key: &[u8], value: &[u8]) -> operation::Kind {
        let key = key.to_vec().into();
        operation::Kind::Put(wire::Put { key, value: value.to_vec().into(), expiry: None })
    }

    fn write_of(kinds: impl IntoIterator<Item = operation::Kind>) -> Write {
        Write { operations: kinds.into_iter().map(Into::into).collect(), ..Write::default() }
    }

    #[test]
    fn f14_what_is_beyond_a_limit_is_refused_with_limit_and_size() {
        let long_key = vec![0; KEY_BYTES_MAX + 1];
        let long_value = vec![0; VALUE_BYTES_MAX + 1];

        // Keys are checked in operations and in conditions.
        let key = bytes::Bytes::from(long_key.clone());
        let condition = wire::Condition { key: key.clone(), expect: Some(Expect::Absent(wire::Nothing {})) };
        for write in [
            write_of([put(&long_key, b"")]),
            write_of([operation::Kind::Delete(wire::Delete { key: key.clone() })]),
            write_of([operation::Kind::Rename(wire::Rename { from: "a".into(), to: key })]),
            Write { conditions: vec![condition], ..Write::default() },
        ] {
            let text = write.check_limits().unwrap_err().message;
            assert!(text.contains("65536") && text.contains("65535"), "{text}");
        }

        // The value has one byte more than 63 MiB.
        let text = write_of([put(b"k", &long_value)]).check_limits().unwrap_err().message;
        assert!(text.contains("66060289") && text.contains("66060288"), "{text}");

        // Two values of 40 MiB and their keys of one byte exceed `WRITE_BYTES_MAX` together.
        let both = write_of([put(b"a", &long_value[..40 << 20]), put(b"b", &long_value[..40 << 20])]);
        let text = both.check_limits().unwrap_err().message;
        assert!(text.contains("83886082") && text.contains("66125823"), "{text}");

        let longest = write_of([put(&long_key[1..], &long_value[1..])]);
        longest.check_limits().expect("the longest key and value fit together");
    }
}
