//! Recognises gzip by its name or its content, and unpacks it.
//!
//! Invariant: a truncated or damaged stream ends with an error, never like a complete input.

use std::io::{self, BufRead as _, BufReader, Cursor, ErrorKind, Read};
use std::path::Path;

use flate2::bufread::GzDecoder;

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
pub(crate) struct Decoder<R> {
    /// `None` after the last member.
    member: Option<GzDecoder<BufReader<R>>>,
}

impl<R: Read> Decoder<R> {
    pub(crate) fn new(source: R) -> Self {
        Self { member: Some(GzDecoder::new(BufReader::with_capacity(32 << 10, source))) }
    }

    fn unpack(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.member {
            let length = member.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            if is_only_padding(member.get_mut())? {
                self.member = None;
            } else {
                self.member = self.member.take().map(|ended| GzDecoder::new(ended.into_inner()));
            }
        }
        Ok(0)
    }
}

/// Skips the zeros with which tapes and `dd` fill their last block. Returns whether the input ends with them.
fn is_only_padding(source: &mut BufReader<impl Read>) -> io::Result<bool> {
    if let [first, ..] = source.fill_buf()?
        && *first != 0
    {
        return Ok(false);
    }
    while !source.buffer().is_empty() {
        crate::interrupt::check().map_err(|_| io::Error::other("interrupted"))?;
        // Zeros in the middle may have replaced a member.
        if source.buffer().iter().any(|byte| *byte != 0) {
            return Err(io::Error::other("data follows its padding"));
        }
        source.consume(source.buffer().len());
        source.fill_buf()?;
    }
    Ok(true)
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        crate::interrupt::check().map_err(|_| io::Error::other("interrupted"))?;
        self.unpack(buffer).map_err(|error| match error.kind() {
            _ if error.raw_os_error().is_some() => error,
            ErrorKind::UnexpectedEof => io::Error::other(Broken::Truncated),
            _ => io::Error::other(Broken::Damaged(error)),
        })
    }
}
