//! Replies, and their encoding in RESP2 and RESP3.
//!
//! Invariant: text that came from a client stays text; it cannot end a line of the protocol.

use std::borrow::Cow;
use std::fmt::{Display, Write as _};

use bytes::{BufMut as _, Bytes, BytesMut};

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
    pub(crate) fn bytes(&self) -> u64 {
        let contents = match self {
            Self::Bulk(value) => value.len() as u64,
            Self::Simple(text) => text.len() as u64,
            Self::Error(text) | Self::Verbatim(text) | Self::Number(_, text) => text.len() as u64,
            Self::Array(parts) | Self::Set(parts) | Self::Push(parts) => parts.iter().map(Self::bytes).sum(),
            Self::Map(pairs) => pairs.iter().map(|(name, value)| name.bytes() + value.bytes()).sum(),
            Self::Integer(_) | Self::Null | Self::NullArray => 0,
        };
        size_of::<Self>() as u64 + contents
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

    /// Adds the bytes of the reply to `out`.
    pub(crate) fn write(&self, version: Version, out: &mut BytesMut) {
        let is_new = version == Version::Resp3;
        match self {
            Self::Simple(text) => line(out, b'+', text),
            Self::Error(text) => line(out, b'-', text),
            Self::Integer(integer) => number(out, b':', integer),
            Self::Bulk(bytes) => string(out, b'$', bytes),
            Self::Verbatim(text) if is_new => string(out, b'=', format!("txt:{text}").as_bytes()),
            Self::Number(mark, text) if is_new => line(out, *mark, text),
            Self::Verbatim(text) | Self::Number(_, text) => string(out, b'$', text.as_bytes()),
            Self::Set(parts) => list(out, if is_new { b'~' } else { b'*' }, parts, version),
            Self::Null | Self::NullArray if is_new => out.put_slice(b"_\r\n"),
            Self::Null => out.put_slice(b"$-1\r\n"),
            Self::NullArray => out.put_slice(b"*-1\r\n"),
            Self::Array(parts) => list(out, b'*', parts, version),
            Self::Push(parts) => list(out, if is_new { b'>' } else { b'*' }, parts, version),
            Self::Map(pairs) => {
                let (mark, count) = if is_new { (b'%', pairs.len()) } else { (b'*', pairs.len() * 2) };
                number(out, mark, count);
                for (name, value) in pairs {
                    name.write(version, out);
                    value.write(version, out);
                }
            }
        }
    }
}

fn line(out: &mut BytesMut, mark: u8, text: &str) {
    out.put_u8(mark);
    out.extend(text.bytes().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { byte }));
    out.put_slice(b"\r\n");
}

fn number(out: &mut BytesMut, mark: u8, number: impl Display) {
    out.put_u8(mark);
    write!(out, "{number}\r\n").expect("the buffer grows");
}

fn string(out: &mut BytesMut, mark: u8, bytes: &[u8]) {
    number(out, mark, bytes.len());
    out.put_slice(bytes);
    out.put_slice(b"\r\n");
}

fn list(out: &mut BytesMut, mark: u8, parts: &[Reply], version: Version) {
    number(out, mark, parts.len());
    for part in parts {
        part.write(version, out);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_written_as_each_version_has_them() {
        let reply = Reply::Array(vec![
            Reply::OK,
            Reply::error("bad\r\n+OK"),
            Reply::Integer(-7),
            Reply::text("a\r\nb"),
            Reply::Null,
            Reply::NullArray,
            Reply::Map(vec![(Reply::text("k"), Reply::Push(vec![]))]),
        ]);
        let written = |version| {
            let mut out = BytesMut::new();
            reply.write(version, &mut out);
            String::from_utf8(out.to_vec()).unwrap()
        };
        let same = "+OK\r\n-ERR bad  +OK\r\n:-7\r\n$4\r\na\r\nb\r\n";
        assert_eq!(written(Version::Resp2), format!("*7\r\n{same}$-1\r\n*-1\r\n*2\r\n$1\r\nk\r\n*0\r\n"));
        assert_eq!(written(Version::Resp3), format!("*7\r\n{same}_\r\n_\r\n%1\r\n$1\r\nk\r\n>0\r\n"));
    }
}
