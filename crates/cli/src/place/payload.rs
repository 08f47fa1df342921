//! Copies values of any length into and out of a store: short ones through memory, long ones piece by piece.
//!
//! [`stage`] prepares a value for a put. It uploads a long value. [`copy_out`] writes a stored value to a
//! stream.

use std::io::{self, Read, Write};

use pentad_keyspace::{Blocking, Bytes, Content, Items, Keyspace};

use crate::error::{Failure, Result};
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;

/// A value with more bytes is uploaded piece by piece.
pub(crate) const STREAM_BYTES_MIN: u64 = 8 << 20;
/// The length of each piece of an upload, after the first.
const BLOCK_BYTES: u64 = 1 << 20;

/// The outcome of [`stage`]. An error of the source is kept apart from the failures of the store, because
/// only the caller knows how to name the source.
pub(crate) enum Staged {
    /// The value, ready for a put.
    Value(Content),
    /// The source could not be read.
    Unreadable(io::Error),
}

impl Staged {
    /// The value, or the failure that `unreadable` makes of the source's error.
    pub(crate) fn or_fail(self, unreadable: impl FnOnce(io::Error) -> Failure) -> Result<Content> {
        match self {
            Self::Value(value) => Ok(value),
            Self::Unreadable(error) => Err(unreadable(error)),
        }
    }
}

/// Reads `source` to its end. A value of up to [`STREAM_BYTES_MIN`] bytes stays in memory. A longer value is
/// uploaded to `into`.
///
/// # Errors
///
/// An error of the store, or [`Failure::Interrupted`].
pub(crate) fn stage(into: &dyn Keyspace, source: &mut dyn Read, progress: &Progress) -> Result<Staged> {
    // The one extra byte shows whether the value is too long for memory.
    let mut block = match read_block(source, STREAM_BYTES_MIN + 1, progress) {
        Ok(block) => block,
        Err(error) => return Ok(Staged::Unreadable(error)),
    };
    if block.len() as u64 <= STREAM_BYTES_MIN {
        return Ok(Staged::Value(block.into()));
    }

    let mut upload = into.upload()?;
    while !block.is_empty() {
        upload.write(&block)?;
        // Only one block is in memory at a time.
        drop(block);
        interrupt::check()?;
        block = match read_block(source, BLOCK_BYTES, progress) {
            Ok(block) => block,
            Err(error) => return Ok(Staged::Unreadable(error)),
        };
    }
    Ok(Staged::Value(upload.finish()?.into()))
}

/// The next `length` bytes of `source`, or fewer at its end.
fn read_block(source: &mut dyn Read, length: u64, progress: &Progress) -> io::Result<Vec<u8>> {
    let mut block = Vec::new();
    source.take(length).read_to_end(&mut block)?;
    progress.add(block.len() as u64);
    Ok(block)
}

/// Writes the pieces of `value` to `target`, and returns the number of bytes. `key` names the value if it
/// cannot be read, and `write_failure` converts an error of the target.
pub(crate) fn copy_out(
    key: &[u8],
    value: Items<Bytes>,
    target: &mut dyn Write,
    write_failure: &dyn Fn(io::Error) -> Failure,
) -> Result<u64> {
    let mut length = 0;
    for piece in Blocking(value) {
        interrupt::check()?;
        let piece = piece.map_err(|error| Failure::value(&pentad_keyspace::escape_key(key), error.into()))?;
        target.write_all(&piece).map_err(write_failure)?;
        length += piece.len() as u64;
    }
    Ok(length)
}
