//! Removes a malformed `:authority` from the requests of an HTTP/2 connection.
//!
//! etcd's Go client 3.5.0 sends its list of endpoints in that header, and the crate `h2` resets such a
//! request. So [`AnyAuthority`] wraps each connection, and filters the bytes that the server reads. The first
//! request decides:
//!
//! - If its authority is valid, or the client speaks HTTP/1, all bytes pass unchanged.
//! - Otherwise the filter decodes every header block, and writes it again without `:authority`. All other
//!   frames pass unchanged.
//!
//! A *header block* has the headers of one request. It is compressed with HPACK, and lies in a HEADERS frame
//! and any CONTINUATION frames. A block can refer to a table of earlier headers, so the filter must go on
//! rewriting once it has begun. It writes the blocks without compression. RFC 9113 describes the frames.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, BytesMut};
use http::uri::Authority;
use loona_hpack::{Decoder, encoder::encode_integer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The first bytes that an HTTP/2 client sends.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The header of a frame: three bytes of length, the type, the flags, and four bytes with the id of the
/// stream.
const FRAME_HEADER_BYTES: usize = 9;
const LENGTH_BYTES: usize = 3;
const TYPE_AT: usize = 3;
const FLAGS_AT: usize = 4;
const STREAM_ID_AT: usize = 5;
/// The bytes that the flag `PRIORITY` puts before a header block.
const PRIORITY_BYTES: usize = 5;
/// The server's limit on a frame, and on a header block.
const PAYLOAD_BYTES_MAX: usize = 16_384;
/// The size of HPACK's table of earlier headers; the default of HTTP/2.
const TABLE_BYTES_MAX: usize = 4_096;
/// In HPACK, the first byte of a header that has its name and value in full, and does not enter the table.
const LITERAL_WITHOUT_INDEXING: u8 = 0;
/// In HPACK, the length of a string begins in 7 bits. The eighth bit stays clear: no Huffman coding.
const STRING_LENGTH_BITS: u8 = 7;

// The types of frames.
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;

// The flags of these frames.
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

#[derive(Clone, Copy, PartialEq)]
enum State {
    /// It is not yet known whether the client speaks HTTP/2.
    Preface,
    /// The client speaks HTTP/2. Frames pass one by one, until the first header block.
    FirstRequest,
    /// The first request had a malformed authority, so every header block is rewritten.
    Rewriting,
    /// All further bytes pass unchanged.
    Passing,
}

/// A connection whose requests may have any `:authority`. Writes go straight to `stream`.
pub(super) struct AnyAuthority<S> {
    stream: S,
    state: State,
    decoder: Decoder<'static>,
    /// Bytes from the client that the filter has not looked at, or that do not yet make a complete part.
    input: BytesMut,
    /// Filtered bytes that the server has not read yet.
    output: BytesMut,
}

impl<S> AnyAuthority<S> {
    pub(super) fn new(stream: S) -> Self {
        let mut decoder = Decoder::new();
        decoder.set_max_allowed_table_size(TABLE_BYTES_MAX);
        Self { stream, state: State::Preface, decoder, input: BytesMut::new(), output: BytesMut::new() }
    }

    /// Takes the next complete part of the input, and returns it filtered. A part is the preface, a frame or
    /// a header block. The result is empty if the part needs more bytes.
    fn next_part(&mut self) -> io::Result<BytesMut> {
        let length = match self.state {
            State::Preface if self.input.starts_with(PREFACE) => {
                self.state = State::FirstRequest;
                PREFACE.len()
            }
            // The input may still become the preface.
            State::Preface if PREFACE.starts_with(&self.input) => 0,
            State::Preface | State::Passing => return Ok(self.start_passing()),
            State::FirstRequest | State::Rewriting => match first_frame(&self.input)? {
                Some(frame) if frame[TYPE_AT] == HEADERS => return self.filter_headers(),
                Some(frame) => frame.len(),
                None => 0,
            },
        };
        Ok(self.input.split_to(length))
    }

    /// Stops filtering for good, and returns all buffered input.
    fn start_passing(&mut self) -> BytesMut {
        self.state = State::Passing;
        std::mem::take(&mut self.input)
    }

    /// Takes the header block at the start of the input, and returns one HEADERS frame without `:authority`.
    /// If the first request has a valid authority, this returns the input unchanged instead.
    fn filter_headers(&mut self) -> io::Result<BytesMut> {
        let Some(block) = header_block(&self.input)? else { return Ok(BytesMut::new()) };
        let mut literals = Vec::new();
        let mut has_valid_authority = true;
        let decoded = self.decoder.decode_with_cb(&block.encoded, |name, value| {
            if *name == *b":authority" {
                has_valid_authority &= Authority::try_from(&*value).is_ok();
            } else if literals.len() <= PAYLOAD_BYTES_MAX {
                // A short block can expand greatly, so the literals stop growing once they are too long.
                push_literal(&mut literals, &name, &value);
            }
        });
        if self.state == State::FirstRequest && has_valid_authority {
            return Ok(self.start_passing());
        }
        if decoded.is_err() || literals.len() > PAYLOAD_BYTES_MAX {
            return Err(malformed());
        }

        self.state = State::Rewriting;
        let original = self.input.split_to(block.frames_bytes);
        // The new frame has the whole block, and neither padding nor a priority.
        let flags = (original[FLAGS_AT] & END_STREAM) | END_HEADERS;
        let mut rewritten = BytesMut::new();
        rewritten.put_uint(literals.len() as u64, LENGTH_BYTES);
        rewritten.put_slice(&[HEADERS, flags]);
        rewritten.put_slice(&original[STREAM_ID_AT..FRAME_HEADER_BYTES]);
        rewritten.put_slice(&literals);
        Ok(rewritten)
    }
}

/// Appends a header in HPACK without compression: a marker, then the name and the value, each after its
/// length.
fn push_literal(literals: &mut Vec<u8>, name: &[u8], value: &[u8]) {
    literals.push(LITERAL_WITHOUT_INDEXING);
    for text in [name, value] {
        literals.extend(encode_integer(text.len(), STRING_LENGTH_BITS));
        literals.extend_from_slice(text);
    }
}

/// The first frame in `bytes` with its header; `None` if it is not complete yet.
fn first_frame(bytes: &[u8]) -> io::Result<Option<&[u8]>> {
    let [high, middle, low, ..] = *bytes else { return Ok(None) };
    let payload_bytes = u32::from_be_bytes([0, high, middle, low]) as usize;
    if payload_bytes > PAYLOAD_BYTES_MAX {
        return Err(malformed());
    }
    Ok(bytes.get(..FRAME_HEADER_BYTES + payload_bytes))
}

struct HeaderBlock {
    /// The headers in HPACK, joined from all frames of the block.
    encoded: Vec<u8>,
    /// The length of those frames in the input.
    frames_bytes: usize,
}

/// The block in the HEADERS frame at the start of `bytes` and in its continuations; `None` if it is not
/// complete yet.
fn header_block(bytes: &[u8]) -> io::Result<Option<HeaderBlock>> {
    let mut encoded = Vec::new();
    let mut frames_bytes = 0;
    while let Some(frame) = first_frame(&bytes[frames_bytes..])? {
        let flags = frame[FLAGS_AT];
        let mut payload = &frame[FRAME_HEADER_BYTES..];
        let is_first_frame = frames_bytes == 0;
        if is_first_frame {
            payload = without_padding_and_priority(payload, flags)?;
        } else if frame[TYPE_AT] != CONTINUATION || frames_bytes > 2 * PAYLOAD_BYTES_MAX {
            // No other frame may interrupt a block, and endless continuations must not fill the memory.
            return Err(malformed());
        }
        encoded.extend_from_slice(payload);
        frames_bytes += frame.len();
        if flags & END_HEADERS != 0 {
            return Ok(Some(HeaderBlock { encoded, frames_bytes }));
        }
    }
    Ok(None)
}

/// The part of the block in the payload of a HEADERS frame. The flags say which optional parts surround it:
///
/// ```text
/// [length of the padding: 1 byte] [priority: 5 bytes] part of the block [padding]
/// ```
fn without_padding_and_priority(mut payload: &[u8], flags: u8) -> io::Result<&[u8]> {
    let padding = if flags & PADDED == 0 { 0 } else { *payload.split_off_first().ok_or_else(malformed)? };
    let end = payload.len().checked_sub(padding.into()).ok_or_else(malformed)?;
    let start = if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
    payload.get(start..end).ok_or_else(malformed)
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "an HTTP/2 frame is malformed or too long")
}

impl<S: AsyncRead + Unpin> AsyncRead for AnyAuthority<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        while self.output.is_empty() {
            if self.state == State::Passing {
                return Pin::new(&mut self.stream).poll_read(context, buffer);
            }
            self.output = self.next_part()?;
            if self.output.is_empty() {
                // The caller's buffer serves as scratch space for the next bytes of the input.
                let filled_before = buffer.filled().len();
                ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
                let is_at_end = buffer.filled().len() == filled_before;
                if is_at_end {
                    break;
                }
                self.input.put_slice(&buffer.filled()[filled_before..]);
                buffer.set_filled(filled_before);
            }
        }
        let length = self.output.len().min(buffer.remaining());
        buffer.put_slice(&self.output.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for AnyAuthority<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    /// A frame with a payload of less than 256 bytes.
    fn frame(frame_type: u8, flags: u8, stream_id: u8, payload: &[u8]) -> Vec<u8> {
        let length = u8::try_from(payload.len()).unwrap();
        let mut bytes = vec![0, 0, length, frame_type, flags, 0, 0, 0, stream_id];
        bytes.extend_from_slice(payload);
        bytes
    }

    /// The preface and two requests, each with padding and a continuation. The header block of the second
    /// request refers to the table that the first has filled.
    fn requests(authority: &str) -> Vec<u8> {
        let mut encoder = loona_hpack::Encoder::new();
        let mut bytes = PREFACE.to_vec();
        for stream_id in [1, 3] {
            let block = encoder.encode([(&b":authority"[..], authority.as_bytes()), (b"token", b"t")]);
            // The length of the padding, the first byte of the block, and one byte of padding.
            bytes.extend(frame(HEADERS, PADDED, stream_id, &[1, block[0], 0]));
            bytes.extend(frame(CONTINUATION, END_HEADERS, stream_id, &block[1..]));
        }
        bytes
    }

    /// The output of the filter if `bytes` arrive in two reads, split at `cut`.
    async fn filtered(bytes: &[u8], cut: usize) -> io::Result<Vec<u8>> {
        let mut output = Vec::new();
        AnyAuthority::new(bytes[..cut].chain(&bytes[cut..])).read_to_end(&mut output).await.map(|_| output)
    }

    #[tokio::test]
    async fn only_a_malformed_authority_is_removed_wherever_the_input_is_cut() {
        // A rewritten request has only the literal `token: t`.
        let request = |stream_id| frame(HEADERS, END_HEADERS, stream_id, b"\0\x05token\x01t");
        let http1 = b"POST /v3/kv/put HTTP/1.1\r\n\r\n".to_vec();
        for (input, expected) in [
            (requests("#initially=[a;b]"), [PREFACE, &request(1), &request(3)].concat()),
            (requests("a:1"), requests("a:1")),
            (http1.clone(), http1),
        ] {
            for cut in 0..input.len() {
                assert_eq!(filtered(&input, cut).await.unwrap(), expected);
            }
        }
    }

    #[tokio::test]
    async fn damaged_frames_end_in_an_error_and_never_in_a_panic() {
        let input = requests("#");
        let mut errors = 0;
        // Every byte after the preface takes every value in turn.
        for at in PREFACE.len()..input.len() {
            for byte in 0..=u8::MAX {
                let mut damaged = input.clone();
                damaged[at] = byte;
                errors += usize::from(filtered(&damaged, 0).await.is_err());
            }
        }
        // Many changes are harmless. This bound only shows that the test reaches the checks.
        assert!(errors > 1_000, "{errors}");
    }
}
