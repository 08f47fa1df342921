//! Copies values of any length into and out of a store: short ones through memory, long ones piece by piece.

use std::io::{self, Read, Write};

use pentad_keyspace::{Blocking, Bytes, Content, Items, Keyspace};

use crate::error::{Failure, Result};
use crate::interrupt;
use crate::progress::Progress;

/// Longer values are uploaded, in bytes.
pub(crate) const STREAM_BYTES_MIN: u64 = 8 << 20;
const BLOCK_BYTES: u64 = 1 << 20;

/// Reads `source` to its end. Holds at most [`STREAM_BYTES_MIN`] bytes in memory; a longer value goes to `into` at
/// once and becomes visible with the commit.
///
/// # Errors
///
/// The outer error is that of the store, or [`Failure::Interrupted`]. The inner error is that of the source.
pub(crate) fn stage(
    into: &dyn Keyspace,
    source: &mut dyn Read,
    progress: &Progress,
) -> Result<io::Result<Content>> {
    let mut read = |bytes| {
        let mut block = Vec::new();
        source.take(bytes).read_to_end(&mut block)?;
        progress.add(block.len() as u64);
        Ok(block)
    };
    let mut next = match read(STREAM_BYTES_MIN + 1) {
        Ok(start) if start.len() as u64 > STREAM_BYTES_MIN => Ok(start),
        whole => return Ok(whole.map(Content::from)),
    };
    let mut upload = into.upload()?;
    loop {
        match next {
            Ok(block) if block.is_empty() => return Ok(Ok(upload.finish()?.into())),
            Ok(block) => upload.write(&block)?,
            Err(error) => return Ok(Err(error)),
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
    Blocking(value).try_fold(0, |length, piece| {
        interrupt::check()?;
        let piece = piece.map_err(|error| Failure::value(&pentad_keyspace::escape_key(key), error.into()))?;
        target.write_all(&piece).map_err(refused)?;
        Ok(length + piece.len() as u64)
    })
}
