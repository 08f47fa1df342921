//! Recognises gzip by its name or its content, and unpacks it for `import`.
//!
//! A gzip file is a sequence of *members*, each compressed on its own; `cat a.gz b.gz` makes a file of two.
//! [`Decoder`] unpacks one member after the other. It also accepts *padding* after the last member: the zeros
//! with which tapes and `dd` fill their last block.
//!
//! Invariant: a truncated or damaged stream ends with an error, never like a complete input.

use std::io::{self, BufRead as _, BufReader, Cursor, ErrorKind, Read};
use std::path::Path;

use flate2::bufread::GzDecoder;

/// The first bytes of every gzip member.
pub(crate) const MAGIC: &[u8] = b"\x1f\x8b";
const BUFFER_BYTES: usize = 32 << 10;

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
    /// A reader of the contents of `source`. With `Unpack`, this call blocks until the first bytes arrive.
    pub(crate) fn reader<'r>(self, mut source: impl Read + 'r) -> io::Result<Box<dyn Read + 'r>> {
        if self == Self::Keep {
            return Ok(Box::new(source));
        }
        let mut start = Vec::new();
        source.by_ref().take(MAGIC.len() as u64).read_to_end(&mut start)?;
        // Each reader below puts the consumed bytes back in front.
        if start == MAGIC {
            return Ok(Box::new(Decoder::new(MAGIC.chain(source))));
        }
        if start.len() < MAGIC.len() {
            // The input has ended. A terminal reports its end only once, so another read would block.
            return Ok(Box::new(Cursor::new(start)));
        }
        Ok(Box::new(Cursor::new(start).chain(source)))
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

/// Unpacks all members of a stream. An error about the gzip data holds a [`Broken`].
pub(crate) struct Decoder<R> {
    /// The decoder of the current member; `None` after the last member.
    member: Option<GzDecoder<BufReader<R>>>,
}

impl<R: Read> Decoder<R> {
    pub(crate) fn new(source: R) -> Self {
        Self { member: Some(GzDecoder::new(BufReader::with_capacity(BUFFER_BYTES, source))) }
    }

    fn unpack(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while let Some(member) = &mut self.member {
            let length = member.read(buffer)?;
            if length > 0 || buffer.is_empty() {
                return Ok(length);
            }
            // The member has ended.
            let has_next_member = skip_to_next_member(member.get_mut())?;
            if has_next_member {
                self.member = self.member.take().map(|ended| GzDecoder::new(ended.into_inner()));
            } else {
                self.member = None;
            }
        }
        Ok(0)
    }
}

/// Returns true if the next byte may begin another member. Otherwise skips any padding, which must reach to
/// the end of the input, and returns false.
fn skip_to_next_member(source: &mut BufReader<impl Read>) -> io::Result<bool> {
    if let [first, ..] = source.fill_buf()?
        && *first != 0
    {
        return Ok(true);
    }
    while !source.buffer().is_empty() {
        crate::terminal::interrupt::check().map_err(|_| io::Error::other("interrupted"))?;
        // Zeros in the middle of the input are damage: they may have overwritten a member.
        if source.buffer().iter().any(|byte| *byte != 0) {
            return Err(io::Error::other("data follows its padding"));
        }
        source.consume(source.buffer().len());
        source.fill_buf()?;
    }
    Ok(false)
}

impl<R: Read> Read for Decoder<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        crate::terminal::interrupt::check().map_err(|_| io::Error::other("interrupted"))?;
        self.unpack(buffer).map_err(|error| match error.kind() {
            // An error of the operating system says nothing about the gzip data.
            _ if error.raw_os_error().is_some() => error,
            ErrorKind::UnexpectedEof => io::Error::other(Broken::Truncated),
            _ => io::Error::other(Broken::Damaged(error)),
        })
    }
}
