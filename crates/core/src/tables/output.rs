//! `Output`: the buffer into which a codec encodes the value of a row.
//!
//! The length of an encoded value is known only at its end. So the buffer refuses the first piece that would
//! take it past the limit, and never allocates more than the limit.

use std::convert::Infallible;
use std::io;

use postcard::BufferFull;
use postcard::ser_flavors::Flavor;

/// A buffer with a limit on its length.
pub(super) struct Output {
    bytes: Vec<u8>,
    bytes_max: usize,
    /// The length that the buffer would have had with a piece that it has refused.
    refused_length: Option<usize>,
}

impl Output {
    /// Appends to `bytes`, whose capacity must not exceed `bytes_max`.
    #[inline]
    pub(super) fn new(bytes: Vec<u8>, bytes_max: usize) -> Self {
        Self { bytes, bytes_max, refused_length: None }
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.bytes.clear();
    }

    /// Appends `piece`, or returns `None` if it does not fit.
    #[inline]
    fn append(&mut self, piece: &[u8]) -> Option<()> {
        if self.bytes.capacity() - self.bytes.len() < piece.len() {
            self.grow(piece.len())?;
        }
        self.bytes.extend_from_slice(piece);
        Some(())
    }

    #[cold]
    fn grow(&mut self, more_bytes: usize) -> Option<()> {
        let length = self.bytes.len() + more_bytes;
        if length > self.bytes_max {
            self.refused_length = Some(length);
            return None;
        }
        let capacity = (2 * self.bytes.capacity()).clamp(length, self.bytes_max);
        self.bytes.reserve_exact(capacity - self.bytes.len());
        Some(())
    }

    /// The encoded value. An error is the end of a sentence that begins with "the value for this row".
    #[inline]
    pub(super) fn finish(self) -> Result<Vec<u8>, String> {
        match self.refused_length {
            None => Ok(self.bytes),
            Some(length) => Err(too_long(length, self.bytes_max)),
        }
    }
}

/// The end of the sentence that refuses a value of at least `length` bytes.
#[cold]
pub(super) fn too_long(length: usize, bytes_max: usize) -> String {
    format!("is too long: its length in bytes is {length} or more, and the limit is {bytes_max}")
}

impl io::Write for Output {
    #[inline]
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        self.write_all(piece)?;
        Ok(piece.len())
    }

    #[inline]
    fn write_all(&mut self, piece: &[u8]) -> io::Result<()> {
        self.append(piece).ok_or_else(|| io::ErrorKind::WriteZero.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Flavor for Output {
    type Output = ();
    type PushError = BufferFull;
    type FinalizeError = Infallible;

    #[inline]
    fn try_push(&mut self, byte: u8) -> Result<(), BufferFull> {
        self.try_extend(&[byte])
    }

    #[inline]
    fn try_extend(&mut self, piece: &[u8]) -> Result<(), BufferFull> {
        self.append(piece).ok_or(BufferFull)
    }

    #[inline]
    fn finalize(self) -> Result<(), Infallible> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::json;
    use super::Output;

    /// A value that a codec writes in small pieces was encoded whole, however far it was past the limit.
    #[test]
    fn f14_an_encoder_stops_at_the_limit() {
        let mut output = Output::new(Vec::new(), 100);
        json::write(&vec![7_u8; 1_000], &mut output).unwrap_err();
        assert_eq!(output.bytes.capacity(), 100);
        assert!(output.finish().unwrap_err().ends_with("is 101 or more, and the limit is 100"));

        // In postcard, the length takes one byte.
        for (items, fits) in [(99, true), (100, false)] {
            let mut output = Output::new(Vec::new(), 100);
            assert_eq!(postcard::serialize_with_flavor(&vec![7_u8; items], &mut output).is_ok(), fits);
            assert_eq!(output.finish().is_ok(), fits);
        }
    }
}
