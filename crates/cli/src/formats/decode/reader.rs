//! `Decoded`: a reader that converts its input to UTF-8, piece by piece, for `import` and `txn`.
//!
//! A `Coding` gives the encoding and the line ends of the input. The reader first skips the byte-order mark.
//! Plain UTF-8 then passes straight through, unchecked. For any other input, the reader decodes one piece
//! into a buffer, hands that buffer out, and decodes the next piece when the buffer is used up. If lines end
//! in carriage returns alone, it turns them into newlines.
//!
//! Invariant: memory use does not grow with the input. No byte is replaced: a byte that is invalid in the
//! encoding is an error.

use std::io::{self, BufRead, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

use crate::formats::decode::Coding;

/// How many bytes to decode at a time.
const PIECE_BYTES: usize = 64 << 10;

/// The input has bytes that are invalid in its encoding. The field is the name of that encoding.
#[derive(Debug, thiserror::Error)]
#[error(
    "the input is not valid {0}; name another encoding with --encoding, or import the raw bytes with \
     --exact"
)]
pub(crate) struct Undecodable(&'static str);

/// A reader that decodes its input to UTF-8.
pub(crate) struct Decoded<R> {
    input: R,
    coding: Coding,
    /// The bytes of the byte-order mark that are still to be skipped.
    mark_bytes_left: usize,
    decoder: Decoder,
    /// The current piece, in UTF-8.
    decoded: Vec<u8>,
    /// The number of bytes of `decoded` that the caller has consumed.
    consumed: usize,
    /// Whether the whole input has been decoded without an error.
    is_at_end: bool,
    /// Whether invalid bytes follow the current piece in the input.
    has_invalid_bytes: bool,
}

impl<R: BufRead> Decoded<R> {
    /// Decodes `input`, which must be at its first byte.
    pub(crate) fn new(input: R, coding: Coding) -> Self {
        let decoder = coding.encoding.new_decoder_without_bom_handling();
        Self {
            input,
            coding,
            mark_bytes_left: coding.mark_bytes,
            decoder,
            decoded: Vec::new(),
            consumed: 0,
            is_at_end: false,
            has_invalid_bytes: false,
        }
    }

    /// Consumes the byte-order mark, which may arrive in several reads.
    fn skip_mark(&mut self) -> io::Result<()> {
        while self.mark_bytes_left > 0 {
            let available = self.input.fill_buf()?.len().min(self.mark_bytes_left);
            if available == 0 {
                return Ok(());
            }
            self.input.consume(available);
            self.mark_bytes_left -= available;
        }
        Ok(())
    }

    /// Replaces `decoded` with the next piece of the input.
    fn decode_piece(&mut self) -> io::Result<()> {
        if self.has_invalid_bytes {
            return Err(io::Error::new(ErrorKind::InvalidData, Undecodable(self.coding.encoding.name())));
        }
        let chunk = self.input.fill_buf()?;
        let is_last = chunk.is_empty();
        let piece = &chunk[..chunk.len().min(PIECE_BYTES)];
        // The buffer gets room for the longest possible result, so the decoder never stops for lack of room.
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(piece.len());
        self.decoded.resize(capacity.unwrap_or(4 * PIECE_BYTES), 0);
        let (result, bytes_read, bytes_written) = if self.coding.encoding == UTF_8 {
            // UTF-8 gets here only for its line ends, so a copy will do.
            self.decoded[..piece.len()].copy_from_slice(piece);
            (DecoderResult::InputEmpty, piece.len(), piece.len())
        } else {
            self.decoder.decode_to_utf8_without_replacement(piece, &mut self.decoded, is_last)
        };
        self.input.consume(bytes_read);
        self.decoded.truncate(bytes_written);
        self.consumed = 0;
        if self.coding.ends_in_returns {
            for byte in &mut self.decoded {
                if *byte == b'\r' {
                    *byte = b'\n';
                }
            }
        }
        // The next call returns the error. The caller then has read the valid text before the invalid bytes,
        // and so knows their line.
        self.has_invalid_bytes = matches!(result, DecoderResult::Malformed(..));
        self.is_at_end = is_last && !self.has_invalid_bytes;
        Ok(())
    }
}

impl<R: BufRead> BufRead for Decoded<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.skip_mark()?;
        if self.coding.is_plain() {
            return self.input.fill_buf();
        }
        // A piece may decode to nothing, for example if it has only half a character.
        while self.consumed == self.decoded.len() && !self.is_at_end {
            self.decode_piece()?;
        }
        Ok(&self.decoded[self.consumed..])
    }

    fn consume(&mut self, amount: usize) {
        if self.coding.is_plain() { self.input.consume(amount) } else { self.consumed += amount }
    }
}

impl<R: BufRead> Read for Decoded<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let available = self.fill_buf()?;
        let amount = available.len().min(buffer.len());
        buffer[..amount].copy_from_slice(&available[..amount]);
        self.consume(amount);
        Ok(amount)
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;
    use crate::formats::decode::named;

    /// Decodes `bytes` through a buffer of three bytes, which splits characters between reads. `encoding`
    /// stands for the option `--encoding`.
    fn decode_all(bytes: &[u8], encoding: Option<&str>) -> io::Result<String> {
        let coding =
            Coding::find(bytes, crate::formats::Extent::Whole, encoding.map(|name| named(name).unwrap()))
                .unwrap();
        let mut text = String::new();
        Decoded::new(BufReader::with_capacity(3, bytes), coding).read_to_string(&mut text)?;
        Ok(text)
    }

    #[test]
    fn text_is_the_same_however_it_was_saved() {
        let clean = "tea,3\ncafé,鍵🦀\n";
        let utf16: Vec<u8> = clean.encode_utf16().flat_map(u16::to_le_bytes).collect();
        // UTF-16 without and with a byte-order mark, and UTF-8 with one.
        assert_eq!(decode_all(&utf16, Some("utf-16le")).unwrap(), clean);
        assert_eq!(decode_all(&[b"\xff\xfe", &*utf16].concat(), None).unwrap(), clean);
        assert_eq!(decode_all(&[b"\xef\xbb\xbf", clean.as_bytes()].concat(), None).unwrap(), clean);
        // The line ends of old Macs, and a code page.
        assert_eq!(decode_all(clean.replace('\n', "\r").as_bytes(), None).unwrap(), clean);
        assert_eq!(decode_all(b"caf\xe9\n", Some("windows-1252")).unwrap(), "café\n");
    }

    #[test]
    fn invalid_bytes_are_an_error_after_the_valid_text() {
        // The byte 0xff is invalid in Shift JIS.
        let bytes = b"a\nb\xff\xff\n";
        let coding =
            Coding::find(bytes, crate::formats::Extent::Whole, Some(named("shift_jis").unwrap())).unwrap();
        let mut decoded = Decoded::new(&bytes[..], coding);
        let mut line = String::new();
        decoded.read_line(&mut line).unwrap();
        assert_eq!(line, "a\n");
        let error = decoded.read_line(&mut line).unwrap_err();
        assert!(error.to_string().contains("Shift_JIS"), "{error}");
    }
}
