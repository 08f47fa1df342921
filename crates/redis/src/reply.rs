//! Replies, and their encoding in RESP2 and RESP3.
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
    Simple(Cow<'static, str>),
    Error(String),
    Integer(i64),
    /// A double or a big number, with its type byte; RESP2 encodes it as a bulk string.
    #[cfg_attr(not(feature = "scripts"), expect(dead_code, reason = "only scripts return it"))]
    Number(u8, String),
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

    /// Text as bytes.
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

    /// A count.
    pub(crate) fn count(count: impl TryInto<i64>) -> Self {
        Self::Integer(count.try_into().unwrap_or(i64::MAX))
    }

    /// A boolean as 1 or 0.
    pub(crate) fn yes(is: bool) -> Self {
        Self::Integer(i64::from(is))
    }
}

/// Encodes replies piece by piece.
pub(crate) struct Encoder<'r> {
    is_resp3: bool,
    next: Option<Rest<'r>>,
    /// The parts after `next`, last first.
    later: Vec<Rest<'r>>,
}

/// A part that is not encoded yet.
enum Rest<'r> {
    Replies(&'r [Reply]),
    Pairs(&'r [(Reply, Reply)]),
    /// The contents of a string, without the end of its line.
    Text(&'r [u8]),
}

impl<'r> Encoder<'r> {
    pub(crate) fn new(replies: &'r [Reply], version: Version) -> Self {
        Self { is_resp3: version == Version::Resp3, next: Some(Rest::Replies(replies)), later: Vec::new() }
    }

    /// Adds to `out` until it has about `bytes_max` bytes. Returns false if the replies end before that.
    pub(crate) fn fill(&mut self, out: &mut Vec<u8>, bytes_max: usize) -> bool {
        while out.len() < bytes_max {
            let Some(rest) = self.next.take().or_else(|| self.later.pop()) else { return false };
            self.next = match rest {
                Rest::Replies([]) | Rest::Pairs([]) => None,
                Rest::Replies([only]) => self.begin(only, out),
                Rest::Replies([first, others @ ..]) => {
                    self.later.push(Rest::Replies(others));
                    self.begin(first, out)
                }
                Rest::Pairs([(name, value), others @ ..]) => {
                    self.later.extend([Rest::Pairs(others), Rest::Replies(std::slice::from_ref(value))]);
                    self.begin(name, out)
                }
                Rest::Text(text)
                    if let Some((piece, rest)) = text.split_at_checked(bytes_max - out.len()) =>
                {
                    out.put_slice(piece);
                    Some(Rest::Text(rest))
                }
                Rest::Text(text) => {
                    out.put_slice(text);
                    out.put_slice(b"\r\n");
                    None
                }
            };
        }
        true
    }

    /// Writes the first line of a reply, and returns its contents.
    fn begin(&self, reply: &'r Reply, out: &mut Vec<u8>) -> Option<Rest<'r>> {
        let is_resp3 = self.is_resp3;
        match reply {
            Reply::Simple(text) => line(out, b'+', text),
            Reply::Error(text) => line(out, b'-', text),
            Reply::Integer(integer) => integer_line(out, b':', *integer),
            Reply::Number(mark, text) if is_resp3 => line(out, *mark, text),
            Reply::Null | Reply::NullArray if is_resp3 => out.put_slice(b"_\r\n"),
            Reply::Null => out.put_slice(b"$-1\r\n"),
            Reply::NullArray => out.put_slice(b"*-1\r\n"),
            Reply::Bulk(bytes) => return Some(string(out, b'$', b"", bytes)),
            Reply::Verbatim(text) if is_resp3 => return Some(string(out, b'=', b"txt:", text.as_bytes())),
            Reply::Verbatim(text) | Reply::Number(_, text) => {
                return Some(string(out, b'$', b"", text.as_bytes()));
            }
            Reply::Set(parts) if is_resp3 => return Some(list(out, b'~', parts)),
            Reply::Push(parts) if is_resp3 => return Some(list(out, b'>', parts)),
            Reply::Array(parts) | Reply::Set(parts) | Reply::Push(parts) => {
                return Some(list(out, b'*', parts));
            }
            Reply::Map(pairs) => {
                let (mark, count) = if is_resp3 { (b'%', pairs.len()) } else { (b'*', pairs.len() * 2) };
                number(out, mark, count);
                return Some(Rest::Pairs(pairs));
            }
        }
        None
    }
}

fn line(out: &mut Vec<u8>, mark: u8, text: &str) {
    out.put_u8(mark);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.put_slice(b"\r\n");
}

fn number(out: &mut Vec<u8>, mark: u8, number: usize) {
    integer_line(out, mark, i64::try_from(number).unwrap_or(i64::MAX));
}

fn integer_line(out: &mut Vec<u8>, mark: u8, integer: i64) {
    out.push(mark);
    out.extend_from_slice(decimal(integer, &mut [0; INTEGER_BYTES_MAX]));
    out.extend_from_slice(b"\r\n");
}

/// The text of an integer, at the end of `buffer`. Nearly every reply has one, and `write!` takes several times as long.
pub(crate) fn decimal(integer: i64, buffer: &mut [u8; INTEGER_BYTES_MAX]) -> &[u8] {
    let mut rest = integer.unsigned_abs();
    let mut start = buffer.len();
    loop {
        start -= 1;
        buffer[start] = b'0' + (rest % 10) as u8;
        rest /= 10;
        if rest == 0 {
            break;
        }
    }
    if integer < 0 {
        start -= 1;
        buffer[start] = b'-';
    }
    &buffer[start..]
}

fn string<'r>(out: &mut Vec<u8>, mark: u8, format: &[u8], text: &'r [u8]) -> Rest<'r> {
    number(out, mark, format.len() + text.len());
    out.put_slice(format);
    Rest::Text(text)
}

fn list<'r>(out: &mut Vec<u8>, mark: u8, parts: &'r [Reply]) -> Rest<'r> {
    number(out, mark, parts.len());
    Rest::Replies(parts)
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
        let written = |version| {
            let mut encoder = Encoder::new(std::slice::from_ref(&reply), version);
            let mut piece = Vec::new();
            let mut all = Vec::new();
            while encoder.fill(&mut piece, 3) {
                all.append(&mut piece);
            }
            String::from_utf8([all, piece].concat()).unwrap()
        };
        let same = "+OK\r\n-ERR bad  +OK\r\n:-9223372036854775808\r\n$4\r\na\r\nb\r\n";
        assert_eq!(written(Version::Resp2), format!("*7\r\n{same}$-1\r\n*-1\r\n*2\r\n$1\r\nk\r\n*0\r\n"));
        assert_eq!(written(Version::Resp3), format!("*7\r\n{same}_\r\n_\r\n%1\r\n$1\r\nk\r\n>0\r\n"));
    }
}
