//! The waiting calls, in order, each with its callback.

use bytes::Bytes;

use super::done::Done;
use crate::error::{Error, ErrorKind, Result};
use crate::log::recovery::end_numbers::LAST_TO_GO_ON_FROM;

/// The longest record, in bytes.
pub const RECORD_BYTES_MAX: u64 = 1 << 30;
/// The longest key of a small record, in bytes.
pub const SMALL_KEY_BYTES_MAX: usize = 255;
/// The longest small record, in bytes.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// The most small records in a log. All of them are written again when space is freed.
pub const SMALL_COUNT_MAX: usize = 64;

/// A call.
#[derive(Debug)]
pub(super) struct Op {
    pub(super) what: What,
    /// Runs after the sync that covers this call and all earlier ones.
    pub(super) done: Option<Done>,
    /// Whether the call can wait for the next one, or for the next tick.
    pub(super) lazy: bool,
}

/// The operation of a call.
#[derive(Debug)]
pub(super) enum What {
    /// Appends records, numbered from `first`.
    Append { first: u64, records: Vec<Bytes> },
    /// Removes the records from this number on.
    Truncate { first: u64 },
    /// Drops the records before this number.
    Purge { floor: u64 },
    /// Writes a small record under a key.
    Small { key: Bytes, value: Bytes },
}

/// Refuses a purge that would leave too few numbers.
pub(super) fn check_purge(through: u64) -> Result<()> {
    if through < LAST_TO_GO_ON_FROM { Ok(()) } else { Err(beyond(through)) }
}

fn beyond(number: u64) -> Error {
    Error::new(ErrorKind::LimitExceeded, format!("a record log does not reach record {number}"))
}

/// Refuses records that are too long, and numbers with which the log could not be opened again.
pub(super) fn check_records(first: u64, records: &[Bytes]) -> Result<()> {
    let end = first.saturating_add(records.len() as u64);
    if end > LAST_TO_GO_ON_FROM {
        return Err(beyond(end.saturating_sub(1).max(first)));
    }
    for (number, record) in (first..).zip(records) {
        let length = record.len() as u64;
        if length > RECORD_BYTES_MAX {
            let text = format!("record {number} has {length} bytes; a record has at most {RECORD_BYTES_MAX}");
            return Err(Error::new(ErrorKind::LimitExceeded, text));
        }
    }
    Ok(())
}

/// Refuses a small record that is too long.
pub(super) fn check_small(key: &[u8], value: &[u8]) -> Result<()> {
    if key.is_empty() {
        return Err(Error::new(ErrorKind::InvalidInput, "the key of a small record is empty"));
    }
    let over = |what: &str, length: usize, most: usize| {
        let text = format!("the {what} of a small record has {length} bytes; it has at most {most}");
        Err(Error::new(ErrorKind::LimitExceeded, text))
    };
    if key.len() > SMALL_KEY_BYTES_MAX {
        return over("key", key.len(), SMALL_KEY_BYTES_MAX);
    }
    if value.len() > SMALL_BYTES_MAX {
        return over("value", value.len(), SMALL_BYTES_MAX);
    }
    Ok(())
}
