//! The calls that wait in the queue of a record log, their callbacks, and the limits on their arguments.
//!
//! Each public method that changes the log queues a [`Call`]. The thread that writes the call then runs its
//! [`Callback`] with the result.
//!
//! Invariant: a callback runs exactly once. If a panic drops it uncalled, it runs with an error, so no caller
//! waits for ever.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use crate::error::{Error, ErrorKind, Result};
use crate::log::recovery::counter_limits::START_NUMBER_MAX;

/// The longest record, in bytes.
pub const RECORD_BYTES_MAX: u64 = 1 << 30;
/// The longest key of a small record, in bytes.
pub const SMALL_KEY_BYTES_MAX: usize = 255;
/// The longest small record, in bytes.
pub const SMALL_BYTES_MAX: usize = 64 << 10;
/// The most small records in a log. All of them are written again when space is freed.
pub const SMALL_COUNT_MAX: usize = 64;

/// A call of the log that is visible to readers, and waits to be written.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) operation: Operation,
    /// Runs after the sync that covers this call and all earlier ones.
    pub(super) callback: Option<Callback>,
    /// Whether the call needs no sync of its own. It becomes durable with the next call that does.
    pub(super) lazy: bool,
}

#[derive(Debug)]
pub(super) enum Operation {
    /// Appends records, numbered from `first`.
    Append { first: u64, records: Vec<Bytes> },
    /// Removes the records from this number on.
    Truncate { first: u64 },
    /// Drops the records before this number.
    Purge { first_retained: u64 },
    /// Writes a small record under a key.
    Small { key: Bytes, value: Bytes },
}

type BoxedCallback = Box<dyn FnOnce(Result<()>) + Send>;

/// A callback that runs exactly once. The option is `None` once it has run.
pub(super) struct Callback(Option<BoxedCallback>);

impl Callback {
    pub(super) fn new(call: impl FnOnce(Result<()>) + Send + 'static) -> Self {
        Self(Some(Box::new(call)))
    }

    /// Runs the callback. A panic of the callback becomes an error, because the calling thread has other
    /// callbacks to run.
    pub(super) fn call(mut self, result: Result<()>) -> Result<()> {
        let Some(call) = self.0.take() else { return Ok(()) };
        catch_unwind(AssertUnwindSafe(|| call(result)))
            .map_err(|_| Error::new(ErrorKind::Poisoned, "a callback of the record log panicked"))
    }
}

impl Drop for Callback {
    fn drop(&mut self) {
        if let Some(call) = self.0.take() {
            let text = "the record log stopped before this call was written; open it again";
            call(Err(Error::new(ErrorKind::Poisoned, text)));
        }
    }
}

impl fmt::Debug for Callback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Done")
    }
}

/// Refuses a purge through a number so great that the log could not be opened again.
pub(super) fn check_purge(through: u64) -> Result<()> {
    if through < START_NUMBER_MAX { Ok(()) } else { Err(number_too_large(through)) }
}

fn number_too_large(number: u64) -> Error {
    Error::new(
        ErrorKind::LimitExceeded,
        format!("record {number} is beyond the greatest number of a record log"),
    )
}

/// Refuses records that are too long, and numbers with which the log could not be opened again.
pub(super) fn check_records(first: u64, records: &[Bytes]) -> Result<()> {
    let end = first.saturating_add(records.len() as u64);
    if end > START_NUMBER_MAX {
        // An empty append reports `first`.
        let last = end.saturating_sub(1).max(first);
        return Err(number_too_large(last));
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

/// Refuses a small record whose key is empty, or whose key or value is too long.
pub(super) fn check_small(key: &[u8], value: &[u8]) -> Result<()> {
    if key.is_empty() {
        return Err(Error::new(ErrorKind::InvalidInput, "the key of a small record is empty"));
    }
    let too_long = |part: &str, length: usize, length_max: usize| {
        let text = format!("the {part} of a small record has {length} bytes; it has at most {length_max}");
        Err(Error::new(ErrorKind::LimitExceeded, text))
    };
    if key.len() > SMALL_KEY_BYTES_MAX {
        return too_long("key", key.len(), SMALL_KEY_BYTES_MAX);
    }
    if value.len() > SMALL_BYTES_MAX {
        return too_long("value", value.len(), SMALL_BYTES_MAX);
    }
    Ok(())
}
