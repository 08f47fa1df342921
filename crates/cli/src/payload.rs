//! Copies values of any length into and out of a store: short ones through memory, long ones piece by piece.

use std::io::{self, Read, Write};

use pentad_keyspace::{Blocking, Bytes, Content, Items, Keyspace};

use crate::error::{Failure, Result};
use crate::interrupt;
use crate::progress::Progress;

/// A value with more bytes is uploaded piece by piece.
pub(crate) const STREAM_BYTES_MIN: u64 = 8 << 20;
const BLOCK_BYTES: u64 = 1 << 20;

/// The outcome of [`stage`], unless the store has failed.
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

/// Reads `source` to its end. Holds at most [`STREAM_BYTES_MIN`] bytes in memory; a longer value goes to `into` at
/// once and becomes visible with the commit.
///
/// # Errors
///
/// An error of the store, or [`Failure::Interrupted`].
pub(crate) fn stage(into: &dyn Keyspace, source: &mut dyn Read, progress: &Progress) -> Result<Staged> {
    let mut read = |bytes| {
        let mut block = Vec::new();
        source.take(bytes).read_to_end(&mut block)?;
        progress.add(block.len() as u64);
        Ok(block)
    };
    let mut next = match read(STREAM_BYTES_MIN + 1) {
        Ok(start) if start.len() as u64 > STREAM_BYTES_MIN => Ok(start),
        Ok(whole) => return Ok(Staged::Value(whole.into())),
        Err(error) => return Ok(Staged::Unreadable(error)),
    };
    let mut upload = into.upload()?;
    loop {
        match next {
            Ok(block) if block.is_empty() => return Ok(Staged::Value(upload.finish()?.into())),
            Ok(block) => upload.write(&block)?,
            Err(error) => return Ok(Staged::Unreadable(error)),
        }
        interrupt::check()?;
        next = read(BLOCK_BYTES);
    }
}

/// Copies the value of `key` to `target`, and returns the number of bytes. `refused` converts errors of the target.
pub(crate) fn copy_out(
    key: &[u8],
    value: Items<Bytes>,
    target: &mut dyn Write,
    refused: &dyn Fn(io::Error) -> Failure,
) -> Result<u64> {
    let mut length = 0;
    for piece in Blocking(value) {
        interrupt::check()?;
        let piece = piece.map_err(|error| Failure::value(&pentad_keyspace::escape_key(key), error.into()))?;
        target.write_all(&piece).map_err(refused)?;
        length += piece.len() as u64;
    }
    Ok(length)
}
