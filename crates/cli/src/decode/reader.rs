//! Decodes an input to UTF-8 piece by piece.
//!
//! Invariant: memory use does not grow with the input. No byte is replaced: a byte that is invalid in the
//! encoding is an error.

use std::io::{self, BufRead, ErrorKind, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

use crate::decode::Coding;

/// How many bytes to decode at a time.
const PIECE_BYTES: usize = 64 << 10;

/// The input has bytes that are invalid in its encoding.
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
    /// Bytes of the byte-order mark still to be skipped.
    mark_bytes: usize,
    decoder: Decoder,
    text: Vec<u8>,
    position: usize,
    is_done: bool,
    /// The bytes after `text` are invalid.
    is_broken: bool,
}

impl<R: BufRead> Decoded<R> {
    /// Decodes `input`, which must be at its first byte.
    pub(crate) fn new(input: R, coding: Coding) -> Self {
        let decoder = coding.encoding.new_decoder_without_bom_handling();
        let mark_bytes = coding.mark_bytes;
        Self {
            input,
            coding,
            mark_bytes,
            decoder,
            text: Vec::new(),
            position: 0,
            is_done: false,
            is_broken: false,
        }
    }

    fn skip_mark(&mut self) -> io::Result<()> {
        while self.mark_bytes > 0 {
            let available = self.input.fill_buf()?.len().min(self.mark_bytes);
            if available == 0 {
                return Ok(());
            }
            self.input.consume(available);
            self.mark_bytes -= available;
        }
        Ok(())
    }

    /// Decodes the next piece into `text`.
    fn decode(&mut self) -> io::Result<()> {
        if self.is_broken {
            return Err(io::Error::new(ErrorKind::InvalidData, Undecodable(self.coding.encoding.name())));
        }
        let chunk = self.input.fill_buf()?;
        let is_last = chunk.is_empty();
        let piece = &chunk[..chunk.len().min(PIECE_BYTES)];
        // Large enough for any piece, so that the decoder never stops because of the output.
        let capacity = self.decoder.max_utf8_buffer_length_without_replacement(piece.len());
        self.text.resize(capacity.unwrap_or(4 * PIECE_BYTES), 0);
        let (result, read, written) = if self.coding.encoding == UTF_8 {
            self.text[..piece.len()].copy_from_slice(piece);
            (DecoderResult::InputEmpty, piece.len(), piece.len())
        } else {
            self.decoder.decode_to_utf8_without_replacement(piece, &mut self.text, is_last)
        };
        self.input.consume(read);
        self.text.truncate(written);
        self.position = 0;
        if self.coding.ends_in_returns {
            for byte in &mut self.text {
                if *byte == b'\r' {
                    *byte = b'\n';
                }
            }
        }
        // Reports the error after the valid text before it was read, so that the caller knows the line of the
        // error.
        self.is_broken = matches!(result, DecoderResult::Malformed(..));
        self.is_done = is_last && !self.is_broken;
        Ok(())
    }
}

impl<R: BufRead> BufRead for Decoded<R> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.skip_mark()?;
        if self.coding.is_plain() {
            return self.input.fill_buf();
        }
        while self.position == self.text.len() && !self.is_done {
            self.decode()?;
        }
        Ok(&self.text[self.position..])
    }

    fn consume(&mut self, amount: usize) {
        if self.coding.is_plain() { self.input.consume(amount) } else { self.position += amount }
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
    use crate::decode::named;

    fn text(bytes: &[u8], encoding: Option<&str>) -> io::Result<String> {
        let coding = Coding::find(bytes, true, encoding.map(|name| named(name).unwrap())).unwrap();
        let mut text = String::new();
        Decoded::new(BufReader::with_capacity(3, bytes), coding).read_to_string(&mut text)?;
        Ok(text)
    }

    #[test]
    fn text_is_the_same_however_it_was_saved() {
        let clean = "tea,3\ncafé,鍵🦀\n";
        let utf16: Vec<u8> = clean.encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(text(&utf16, None).unwrap(), clean);
        assert_eq!(text(&[b"\xff\xfe", &*utf16].concat(), None).unwrap(), clean);
        assert_eq!(text(&[b"\xef\xbb\xbf", clean.as_bytes()].concat(), None).unwrap(), clean);
        assert_eq!(text(clean.replace('\n', "\r").as_bytes(), None).unwrap(), clean);
        assert_eq!(text(b"caf\xe9\n", Some("windows-1252")).unwrap(), "café\n");
    }

    #[test]
    fn invalid_bytes_are_an_error_after_the_valid_text() {
        let bytes = b"a\nb\xff\xff\n";
        let coding = Coding::find(bytes, true, Some(named("shift_jis").unwrap())).unwrap();
        let mut decoded = Decoded::new(&bytes[..], coding);
        let mut line = String::new();
        decoded.read_line(&mut line).unwrap();
        assert_eq!(line, "a\n");
        let error = decoded.read_line(&mut line).unwrap_err();
        assert!(error.to_string().contains("Shift_JIS"), "{error}");
    }
}
