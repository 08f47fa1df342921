//! Removes a malformed `:authority` from the requests of an HTTP/2 connection.
//!
//! etcd's Go client 3.5.0 sends its list of endpoints there, and `h2` resets such a request. The first request
//! decides: if its authority is valid, or the client speaks HTTP/1, all bytes pass unchanged. Otherwise every
//! header block is decoded and written again without compression. RFC 9113 describes the frames.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, BytesMut};
use http::uri::Authority;
use loona_hpack::{Decoder, encoder::encode_integer};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The head of a frame: three bytes of length, the type, the flags, and four bytes with the id of the stream.
const HEAD_BYTES: usize = 9;
const TYPE_AT: usize = 3;
const FLAGS_AT: usize = 4;
const STREAM_ID_AT: usize = 5;
/// The bytes that the flag `PRIORITY` puts before a header block.
const PRIORITY_BYTES: usize = 5;
/// The server's limit on a frame, and on a header block.
const PAYLOAD_BYTES_MAX: usize = 16_384;
const TABLE_BYTES_MAX: usize = 4_096;
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
const PADDED: u8 = 0x08;
const PRIORITY: u8 = 0x20;

#[derive(Clone, Copy, PartialEq)]
enum State {
    Preface,
    FirstRequest,
    Rewriting,
    Passing,
}

pub(super) struct AnyAuthority<S> {
    stream: S,
    state: State,
    decoder: Decoder<'static>,
    input: BytesMut,
    output: BytesMut,
}

impl<S> AnyAuthority<S> {
    pub(super) fn new(stream: S) -> Self {
        let mut decoder = Decoder::new();
        decoder.set_max_allowed_table_size(TABLE_BYTES_MAX);
        Self { stream, state: State::Preface, decoder, input: BytesMut::new(), output: BytesMut::new() }
    }

    /// Takes the next complete part of the input. Returns nothing if it needs more bytes.
    fn next_part(&mut self) -> io::Result<BytesMut> {
        let length = match self.state {
            State::Preface if self.input.starts_with(PREFACE) => {
                self.state = State::FirstRequest;
                PREFACE.len()
            }
            State::Preface if PREFACE.starts_with(&self.input) => 0,
            State::Preface | State::Passing => return Ok(self.pass()),
            State::FirstRequest | State::Rewriting => match frame(&self.input)? {
                Some(frame) if frame[TYPE_AT] == HEADERS => return self.headers(),
                frame => frame.map_or(0, <[u8]>::len),
            },
        };
        Ok(self.input.split_to(length))
    }

    fn pass(&mut self) -> BytesMut {
        self.state = State::Passing;
        std::mem::take(&mut self.input)
    }

    /// Takes the header block at the start of the input, and returns one HEADERS frame without `:authority`. If the
    /// first request has a valid authority, this returns the input unchanged instead.
    fn headers(&mut self) -> io::Result<BytesMut> {
        let Some((block, length)) = header_block(&self.input)? else { return Ok(BytesMut::new()) };
        let mut literals = Vec::new();
        let mut is_valid = true;
        let decoded = self.decoder.decode_with_cb(&block, |name, value| {
            if *name == *b":authority" {
                is_valid &= Authority::try_from(&*value).is_ok();
            } else if literals.len() <= PAYLOAD_BYTES_MAX {
                // HPACK's literal without indexing: a zero byte, then the name and the value, each after its length.
                literals.push(0);
                for text in [name, value] {
                    literals.extend(encode_integer(text.len(), 7).iter().chain(&*text));
                }
            }
        });
        if self.state == State::FirstRequest && is_valid {
            return Ok(self.pass());
        }
        if decoded.is_err() || literals.len() > PAYLOAD_BYTES_MAX {
            return Err(malformed());
        }
        self.state = State::Rewriting;
        let original = self.input.split_to(length);
        let flags = (original[FLAGS_AT] & END_STREAM) | END_HEADERS;
        let mut rewritten = BytesMut::new();
        rewritten.put_uint(literals.len() as u64, 3);
        rewritten.put_slice(&[HEADERS, flags]);
        rewritten.put_slice(&original[STREAM_ID_AT..HEAD_BYTES]);
        rewritten.put_slice(&literals);
        Ok(rewritten)
    }
}

/// The first frame, if it is complete.
fn frame(bytes: &[u8]) -> io::Result<Option<&[u8]>> {
    let [a, b, c, ..] = *bytes else { return Ok(None) };
    let length = u32::from_be_bytes([0, a, b, c]) as usize;
    if length > PAYLOAD_BYTES_MAX { Err(malformed()) } else { Ok(bytes.get(..HEAD_BYTES + length)) }
}

/// The block in a HEADERS frame and its continuations, and the length of those frames.
fn header_block(bytes: &[u8]) -> io::Result<Option<(Vec<u8>, usize)>> {
    let mut block = Vec::new();
    let mut length = 0;
    while let Some(frame) = frame(&bytes[length..])? {
        let flags = frame[FLAGS_AT];
        let mut payload = &frame[HEAD_BYTES..];
        if length == 0 {
            let padding =
                if flags & PADDED == 0 { 0 } else { *payload.split_off_first().ok_or_else(malformed)? };
            let end = payload.len().checked_sub(padding.into()).ok_or_else(malformed)?;
            let start = if flags & PRIORITY == 0 { 0 } else { PRIORITY_BYTES };
            payload = payload.get(start..end).ok_or_else(malformed)?;
        } else if frame[TYPE_AT] != CONTINUATION || length > 2 * PAYLOAD_BYTES_MAX {
            return Err(malformed());
        }
        block.extend_from_slice(payload);
        length += frame.len();
        if flags & END_HEADERS != 0 {
            return Ok(Some((block, length)));
        }
    }
    Ok(None)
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
                let before = buffer.filled().len();
                ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
                if buffer.filled().len() == before {
                    break;
                }
                self.input.put_slice(&buffer.filled()[before..]);
                buffer.set_filled(before);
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

    /// Two requests, each with padding and a continuation. The second refers to the table of the first.
    fn requests(authority: &str) -> Vec<u8> {
        let mut encoder = loona_hpack::Encoder::new();
        let mut bytes = PREFACE.to_vec();
        for stream in [1, 3] {
            let block = encoder.encode([(&b":authority"[..], authority.as_bytes()), (b"token", b"t")]);
            bytes.extend([0, 0, 3, HEADERS, PADDED, 0, 0, 0, stream, 1, block[0], 0]);
            bytes.extend([
                0,
                0,
                u8::try_from(block.len() - 1).unwrap(),
                CONTINUATION,
                END_HEADERS,
                0,
                0,
                0,
                stream,
            ]);
            bytes.extend(&block[1..]);
        }
        bytes
    }

    async fn filtered(bytes: &[u8], cut: usize) -> io::Result<Vec<u8>> {
        let mut output = Vec::new();
        AnyAuthority::new(bytes[..cut].chain(&bytes[cut..])).read_to_end(&mut output).await.map(|_| output)
    }

    #[tokio::test]
    async fn only_a_malformed_authority_is_removed_wherever_the_input_is_cut() {
        let request =
            |stream| [&[0, 0, 9, HEADERS, END_HEADERS, 0, 0, 0, stream][..], b"\0\x05token\x01t"].concat();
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
        for (at, byte) in (PREFACE.len()..input.len()).flat_map(|at| (0..=255).map(move |byte| (at, byte))) {
            let mut damaged = input.clone();
            damaged[at] = byte;
            errors += usize::from(filtered(&damaged, 0).await.is_err());
        }
        assert!(errors > 1_000, "{errors}");
    }
}
