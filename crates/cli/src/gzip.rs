//! Recognises gzip by its name or its content, and unpacks it.
//!
//! Invariant: a truncated or damaged stream ends with an error, never like a complete input.

use std::io::{self, Cursor, ErrorKind, Read};
use std::path::Path;

use flate2::read::MultiGzDecoder;

pub(crate) const MAGIC: &[u8] = b"\x1f\x8b";

/// Whether the name of `path` promises gzip.
pub(crate) fn is_named(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| ["gz", "gzip"].iter().any(|name| extension.eq_ignore_ascii_case(name)))
}

/// The treatment of an input that begins like gzip. Any other input passes unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Gzip {
    Keep,
    Unpack,
}

impl Gzip {
    /// The contents of `source`. It waits for the first bytes.
    pub(crate) fn reader<'r>(self, mut source: impl Read + 'r) -> io::Result<Box<dyn Read + 'r>> {
        if self == Self::Keep {
            return Ok(Box::new(source));
        }
        let mut start = Vec::new();
        source.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start)?;
        Ok(if start == MAGIC {
            Box::new(Decoder::new(MAGIC.chain(source)))
        } else if start.len() < MAGIC.len() {
            // A terminal reports its end only once.
            Box::new(Cursor::new(start))
        } else {
            Box::new(Cursor::new(start).chain(source))
        })
    }
}

/// The input is not valid gzip.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Broken {
    #[error("its gzip data is truncated")]
    Truncated,
    #[error("its gzip data is damaged ({0}), so any row of it may be wrong")]
    Damaged(io::Error),
}

/// Unpacks all members of a stream. Its own errors hold a [`Broken`].
pub(crate) struct Decoder<R>(MultiGzDecoder<R>);

impl<R: Read> Decoder<R> {
    pub(crate) fn new(source: R) -> Self {
        Self(MultiGzDecoder::new(source))
    }
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        crate::interrupt::check().map_err(|_| io::Error::other("interrupted"))?;
        self.0.read(buffer).map_err(|error| match error.kind() {
            _ if error.raw_os_error().is_some() => error,
            ErrorKind::UnexpectedEof => io::Error::other(Broken::Truncated),
            _ => io::Error::other(Broken::Damaged(error)),
        })
    }
}
