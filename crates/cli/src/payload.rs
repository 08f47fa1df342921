//! Copies values of any length into and out of a store: short ones through memory, long ones as streams.

use std::io::{ErrorKind, Read, Write};

use crate::error::{Failure, Result};
use crate::interrupt;
use crate::place::Content;

/// Longer values are written as streams, in bytes.
pub(crate) const STREAM_BYTES_MIN: u64 = 8 << 20;
const BLOCK_BYTES: usize = 1 << 20;

/// A value that is ready to be committed.
#[derive(Debug)]
pub(crate) struct Staged {
    /// The value for the commit.
    pub(crate) content: Content,
    /// Its length in bytes.
    pub(crate) length: u64,
    /// How many of these bytes stay in memory until the commit.
    pub(crate) held_bytes: u64,
}

/// Reads `source` to its end. Holds at most [`STREAM_BYTES_MIN`] bytes in memory; a longer value goes to the
/// stream of `open` at once and becomes visible with the commit. Calls `advance` for every piece.
///
/// # Errors
///
/// Errors of the source, converted by `broken`; errors of the store; and [`Failure::Interrupted`].
pub(crate) fn stage<W: Write>(
    open: impl FnOnce() -> Result<W>,
    finish: impl FnOnce(W) -> Result<Content>,
    source: &mut dyn Read,
    broken: &dyn Fn(std::io::Error) -> Failure,
    advance: &dyn Fn(u64),
) -> Result<Staged> {
    let mut start = Vec::new();
    (&mut *source).take(STREAM_BYTES_MIN + 1).read_to_end(&mut start).map_err(broken)?;
    let mut length = start.len() as u64;
    advance(length);
    if length <= STREAM_BYTES_MIN {
        return Ok(Staged { content: Content::Bytes(start.into()), length, held_bytes: length });
    }
    let mut stream = open()?;
    let refused = |error| Failure::Io { doing: "cannot write to the store".to_owned(), error };
    stream.write_all(&start).map_err(refused)?;
    let mut block = start;
    block.truncate(BLOCK_BYTES);
    block.shrink_to_fit();
    loop {
        interrupt::check()?;
        let read = match source.read(&mut block) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(broken(error)),
        };
        stream.write_all(&block[..read]).map_err(refused)?;
        length += read as u64;
        advance(read as u64);
    }
    Ok(Staged { content: finish(stream)?, length, held_bytes: 0 })
}

/// Copies a stored value to `target`, block by block, and returns the number of bytes. `broken` converts
/// errors of the value, `refused` errors of the target.
pub(crate) fn copy_out(
    value: &mut dyn Read,
    target: &mut dyn Write,
    broken: &dyn Fn(std::io::Error) -> Failure,
    refused: &dyn Fn(std::io::Error) -> Failure,
) -> Result<u64> {
    let mut block = vec![0; BLOCK_BYTES];
    let mut length = 0;
    loop {
        interrupt::check()?;
        let read = match value.read(&mut block) {
            Ok(0) => return Ok(length),
            Ok(read) => read,
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            Err(error) => return Err(broken(error)),
        };
        target.write_all(&block[..read]).map_err(refused)?;
        length += read as u64;
    }
}
