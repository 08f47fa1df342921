//! Replies, and their encoding in RESP2 and RESP3, the two versions of the Redis protocol.
//!
//! A command returns a `Reply`, and the connection encodes it with an `Encoder`. Each encoded reply
//! begins with a line whose first byte gives its type. A string or a list has its length in that line, and
//! its contents follow. For example, an array of the string `hi` and the integer 7 is
//! `*2\r\n$2\r\nhi\r\n:7\r\n`.
//!
//! Invariant: text that came from a client stays text; it cannot end a line of the protocol.

use std::borrow::Cow;

use bytes::{BufMut as _, Bytes};

/// The length of the text of `i64::MIN`.
pub(crate) const INTEGER_BYTES_MAX: usize = 20;

/// The version of the protocol that a client speaks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Version {
    #[default]
    Resp2,
    Resp3,
}

/// A reply, or a part of one.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reply {
    /// A status of one line, such as `OK`.
    Simple(Cow<'static, str>),
    /// An error of one line. It begins with a code such as `ERR`.
    Error(String),
    Integer(i64),
    /// A double or a big number, with its type byte; RESP2 encodes it as a bulk string.
    #[cfg_attr(not(feature = "scripts"), expect(dead_code, reason = "only scripts return it"))]
    Number(u8, String),
    /// A *bulk string*: any bytes, after their length.
    Bulk(Bytes),
    Null,
    /// The null array of RESP2, which is a plain null in RESP3.
    NullArray,
    Array(Vec<Reply>),
    /// A set; RESP2 encodes it as an array.
    Set(Vec<Reply>),
    /// Text for people; RESP2 encodes it as a bulk string.
    Verbatim(String),
    /// A map; RESP2 encodes it as alternating names and values.
    Map(Vec<(Reply, Reply)>),
    /// A push message; RESP2 encodes it as an array.
    Push(Vec<Reply>),
}

impl Reply {
    pub(crate) const OK: Self = Self::Simple(Cow::Borrowed("OK"));

    /// An error with the code ERR.
    pub(crate) fn error(text: impl AsRef<str>) -> Self {
        Self::Error(format!("ERR {}", text.as_ref()))
    }

    /// A bulk string with this text.
    pub(crate) fn text(text: impl Into<String>) -> Self {
        Self::Bulk(text.into().into())
    }

    /// The approximate memory that the reply holds.
    pub(crate) fn bytes(&self) -> usize {
        let contents = match self {
            Self::Bulk(value) => value.len(),
            Self::Simple(text) => text.len(),
            Self::Error(text) | Self::Verbatim(text) | Self::Number(_, text) => text.len(),
            Self::Array(parts) | Self::Set(parts) | Self::Push(parts) => parts.iter().map(Self::bytes).sum(),
            Self::Map(pairs) => pairs.iter().map(|(name, value)| name.bytes() + value.bytes()).sum(),
            Self::Integer(_) | Self::Null | Self::NullArray => 0,
        };
        size_of::<Self>() + contents
    }

    /// A bulk string, or null.
    pub(crate) fn value(value: Option<Bytes>) -> Self {
        value.map_or(Self::Null, Self::Bulk)
    }

    /// An integer. A count that does not fit becomes `i64::MAX`.
    pub(crate) fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// A boolean as 1 or 0.
    pub(crate) fn yes(is_yes: bool) -> Self {
        Self::Integer(i64::from(is_yes))
    }
}

/// Encodes replies piece by piece, so that a large reply needs no large buffer.
///
/// It walks the nested replies depth first. It keeps its own stack of unwritten parts, so it can stop
/// anywhere, even inside a string, and go on in the next call.
pub(crate) struct Encoder<'r> {
    is_resp3: bool,
    /// The top of the stack. It is kept apart, so that a single flat reply needs no allocation.
    next: Option<Unwritten<'r>>,
    /// The remainder of the stack: the parts that follow `next`, last first.
    later: Vec<Unwritten<'r>>,
}

/// A part that is not encoded yet.
enum Unwritten<'r> {
    Replies(&'r [Reply]),
    Pairs(&'r [(Reply, Reply)]),
    /// The contents of a string, which the closing `\r\n` still has to follow.
    Text(&'r [u8]),
}

impl<'r> Encoder<'r> {
    pub(crate) fn new(replies: &'r [Reply], version: Version) -> Self {
        Self {
            is_resp3: version == Version::Resp3,
            next: Some(Unwritten::Replies(replies)),
            later: Vec::new(),
        }
    }

    /// Adds to `out` until it has about `bytes_max` bytes. Returns false if the replies end before that.
    pub(crate) fn fill(&mut self, out: &mut Vec<u8>, bytes_max: usize) -> bool {
        while out.len() < bytes_max {
            let Some(part) = self.next.take().or_else(|| self.later.pop()) else { return false };
            self.next = match part {
                Unwritten::Replies([]) | Unwritten::Pairs([]) => None,
                Unwritten::Replies([only]) => self.begin(only, out),
                Unwritten::Replies([first, others @ ..]) => {
                    self.later.push(Unwritten::Replies(others));
                    self.begin(first, out)
                }
                Unwritten::Pairs([(name, value), others @ ..]) => {
                    self.later
                        .extend([Unwritten::Pairs(others), Unwritten::Replies(std::slice::from_ref(value))]);
                    self.begin(name, out)
                }
                // The text fills the buffer. Its remainder and the line break wait for the next call.
                Unwritten::Text(text)
                    if let Some((piece, remainder)) = text.split_at_checked(bytes_max - out.len()) =>
                {
                    out.put_slice(piece);
                    Some(Unwritten::Text(remainder))
                }
                Unwritten::Text(text) => {
                    out.put_slice(text);
                    out.put_slice(b"\r\n");
                    None
                }
            };
        }
        true
    }

    /// Writes the first line of a reply. Returns the contents that have to follow, or `None` if that line is
    /// the whole reply.
    fn begin(&self, reply: &'r Reply, out: &mut Vec<u8>) -> Option<Unwritten<'r>> {
        let is_resp3 = self.is_resp3;
        match reply {
            Reply::Simple(text) => write_line(out, b'+', text),
            Reply::Error(text) => write_line(out, b'-', text),
            Reply::Integer(integer) => write_integer(out, b':', *integer),
            Reply::Number(type_byte, text) if is_resp3 => write_line(out, *type_byte, text),
            Reply::Null | Reply::NullArray if is_resp3 => out.put_slice(b"_\r\n"),
            Reply::Null => out.put_slice(b"$-1\r\n"),
            Reply::NullArray => out.put_slice(b"*-1\r\n"),
            Reply::Bulk(bytes) => return Some(begin_string(out, b'$', b"", bytes)),
            Reply::Verbatim(text) if is_resp3 => {
                return Some(begin_string(out, b'=', b"txt:", text.as_bytes()));
            }
            Reply::Verbatim(text) | Reply::Number(_, text) => {
                return Some(begin_string(out, b'$', b"", text.as_bytes()));
            }
            Reply::Set(parts) if is_resp3 => return Some(begin_list(out, b'~', parts)),
            Reply::Push(parts) if is_resp3 => return Some(begin_list(out, b'>', parts)),
            Reply::Array(parts) | Reply::Set(parts) | Reply::Push(parts) => {
                return Some(begin_list(out, b'*', parts));
            }
            Reply::Map(pairs) => {
                if is_resp3 {
                    write_length(out, b'%', pairs.len());
                } else {
                    write_length(out, b'*', pairs.len() * 2);
                }
                return Some(Unwritten::Pairs(pairs));
            }
        }
        None
    }
}

/// Writes a line of text. Line breaks in the text become spaces, so that they cannot start another reply.
fn write_line(out: &mut Vec<u8>, type_byte: u8, text: &str) {
    out.put_u8(type_byte);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.put_slice(b"\r\n");
}

fn write_length(out: &mut Vec<u8>, type_byte: u8, length: usize) {
    write_integer(out, type_byte, i64::try_from(length).unwrap_or(i64::MAX));
}

fn write_integer(out: &mut Vec<u8>, type_byte: u8, integer: i64) {
    out.push(type_byte);
    out.extend_from_slice(decimal(integer, &mut [0; INTEGER_BYTES_MAX]));
    out.extend_from_slice(b"\r\n");
}

/// Writes the decimal text of an integer at the end of `buffer`, and returns it. Nearly every reply has an
/// integer, and `write!` takes several times as long.
pub(crate) fn decimal(integer: i64, buffer: &mut [u8; INTEGER_BYTES_MAX]) -> &[u8] {
    let mut magnitude = integer.unsigned_abs();
    let mut start = buffer.len();
    loop {
        start -= 1;
        buffer[start] = b'0' + (magnitude % 10) as u8;
        magnitude /= 10;
        if magnitude == 0 {
            break;
        }
    }
    if integer < 0 {
        start -= 1;
        buffer[start] = b'-';
    }
    &buffer[start..]
}

/// Writes the length of a string, and the `format` that precedes verbatim text, such as `txt:`. Returns the
/// text itself.
fn begin_string<'r>(out: &mut Vec<u8>, type_byte: u8, format: &[u8], text: &'r [u8]) -> Unwritten<'r> {
    write_length(out, type_byte, format.len() + text.len());
    out.put_slice(format);
    Unwritten::Text(text)
}

/// Writes the length of a list, and returns its elements.
fn begin_list<'r>(out: &mut Vec<u8>, type_byte: u8, parts: &'r [Reply]) -> Unwritten<'r> {
    write_length(out, type_byte, parts.len());
    Unwritten::Replies(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_written_as_each_version_has_them() {
        let reply = Reply::Array(vec![
            Reply::OK,
            Reply::error("bad\r\n+OK"),
            Reply::Integer(i64::MIN),
            Reply::text("a\r\nb"),
            Reply::Null,
            Reply::NullArray,
            Reply::Map(vec![(Reply::text("k"), Reply::Push(vec![]))]),
        ]);
        // Pieces of about three bytes make the encoder stop and resume many times, also inside a string.
        let written = |version| {
            let mut encoder = Encoder::new(std::slice::from_ref(&reply), version);
            let mut piece = Vec::new();
            let mut all = Vec::new();
            while encoder.fill(&mut piece, 3) {
                all.append(&mut piece);
            }
            String::from_utf8([all, piece].concat()).unwrap()
        };

        // The first four elements are alike in both versions.
        let common = "+OK\r\n-ERR bad  +OK\r\n:-9223372036854775808\r\n$4\r\na\r\nb\r\n";
        assert_eq!(written(Version::Resp2), format!("*7\r\n{common}$-1\r\n*-1\r\n*2\r\n$1\r\nk\r\n*0\r\n"));
        assert_eq!(written(Version::Resp3), format!("*7\r\n{common}_\r\n_\r\n%1\r\n$1\r\nk\r\n>0\r\n"));
    }
}
