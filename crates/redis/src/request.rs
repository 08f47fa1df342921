//! Parses requests incrementally from the bytes of a connection.
//!
//! A request is either an array of bulk strings, such as `*2\r\n$3\r\nGET\r\n$1\r\nk\r\n`, or an inline command: one line
//! of words, such as `GET k\r\n`.
//!
//! Invariants: no byte is examined twice, however slowly a request arrives. A request has a limited number of
//! arguments and bytes, and memory is allocated for arguments only when they have arrived.

use bytes::{Buf as _, Bytes, BytesMut};
use pentad_protocol::MESSAGE_BYTES_MAX;

use crate::commands::{Command, find};
use crate::words::Words;

/// The most arguments in a request.
const ARGUMENTS_MAX: usize = 1 << 20;
/// The memory for an argument until its command has committed, beside its bytes.
const ARGUMENT_BYTES: usize = 384;
/// The most bytes in the arguments of a request, without framing.
const BYTES_MAX: usize = MESSAGE_BYTES_MAX;
/// The most bytes in a line: a length, or an inline command.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The most arguments in a request of an unauthenticated client.
const UNAUTHENTICATED_ARGUMENTS_MAX: usize = 10;
/// The most bytes in the arguments of a request of an unauthenticated client.
const UNAUTHENTICATED_BYTES_MAX: usize = 16 << 10;

/// An error quotes at most this many bytes of the name, and of the arguments.
pub(crate) const QUOTED_BYTES_MAX: usize = 128;

/// The protocol error for an HTTP request. Any web page can send one to a local port, with commands in its
/// body.
pub(crate) const HTTP_REFUSAL: &str = "Protocol error: this port takes commands of Redis, not HTTP requests";

/// The name of a command, and its arguments.
#[derive(Debug, Default)]
pub(crate) struct Request {
    pub(crate) name: Name,
    pub(crate) arguments: Words,
}

/// The first word of a request.
#[derive(Debug, Default)]
pub(crate) enum Name {
    #[default]
    Missing,
    Known(&'static Command),
    Unknown(Box<[u8]>),
}

impl Name {
    fn of(word: &[u8]) -> Self {
        match find(word) {
            Some(command) => Self::Known(command),
            // An error quotes only the beginning.
            None => Self::Unknown(word[..word.len().min(QUOTED_BYTES_MAX)].into()),
        }
    }
}

impl From<Vec<Bytes>> for Request {
    fn from(words: Vec<Bytes>) -> Self {
        let mut words = words.into_iter();
        let name = words.next().map_or(Name::Missing, |word| Name::of(&word));
        let mut arguments = Words::None;
        for word in words {
            arguments.push(word);
        }
        Self { name, arguments }
    }
}

/// The request parser. It holds a partly received request.
#[derive(Debug, Default)]
pub(crate) struct Requests {
    request: Request,
    /// How many arguments are still to come.
    missing: usize,
    /// Length of the next argument, once it is known.
    length: Option<usize>,
    /// Bytes of the arguments so far.
    bytes: usize,
    /// How much of the buffer was searched for the end of a line.
    searched: usize,
}

impl Requests {
    /// The memory of the unfinished request, including the announced argument.
    pub(crate) fn bytes(&self) -> usize {
        if self.missing == 0 { 0 } else { self.bytes + self.request.arguments.len() * ARGUMENT_BYTES }
    }

    /// The bytes that the buffer needs for the announced argument.
    pub(crate) fn wanted_bytes(&self) -> usize {
        self.length.map_or(0, |length| length + 2)
    }

    /// Takes the next whole request out of `buffer`; `None` if there is none yet.
    ///
    /// # Errors
    ///
    /// The text of a protocol error, after which the connection must be closed.
    pub(crate) fn next(
        &mut self,
        buffer: &mut BytesMut,
        is_unauthenticated: bool,
    ) -> Result<Option<Request>, String> {
        loop {
            if self.missing == 0 {
                let Some((line, end)) = self.line(buffer)? else { return Ok(None) };
                let Some(count) = line.strip_prefix(b"*") else {
                    if is_http(line) {
                        return Err(HTTP_REFUSAL.to_owned());
                    }
                    let arguments = words(line)?;
                    buffer.advance(end);
                    if arguments.is_empty() {
                        continue;
                    }
                    return Ok(Some(arguments.into()));
                };
                let count = number(count).ok_or("Protocol error: invalid multibulk length")?;
                if is_unauthenticated && count > UNAUTHENTICATED_ARGUMENTS_MAX {
                    return Err("Protocol error: unauthenticated multibulk length".to_owned());
                }
                if count > ARGUMENTS_MAX {
                    return Err("Protocol error: invalid multibulk length".to_owned());
                }
                buffer.advance(end);
                self.missing = count;
                self.bytes = 0;
                continue;
            }
            let length = match self.length {
                Some(length) => length,
                None => {
                    let Some((line, end)) = self.line(buffer)? else { return Ok(None) };
                    let Some(length) = line.strip_prefix(b"$") else {
                        let found = line.first().map_or('\r', |byte| char::from(*byte));
                        return Err(format!(
                            "Protocol error: expected '$', got '{}'",
                            found.escape_default()
                        ));
                    };
                    let length = number(length).ok_or("Protocol error: invalid bulk length")?;
                    self.bytes += length;
                    if is_unauthenticated && self.bytes > UNAUTHENTICATED_BYTES_MAX {
                        return Err("Protocol error: unauthenticated bulk length".to_owned());
                    }
                    if self.bytes > BYTES_MAX {
                        return Err("Protocol error: invalid bulk length".to_owned());
                    }
                    buffer.advance(end);
                    *self.length.insert(length)
                }
            };
            if buffer.len() < length + 2 {
                return Ok(None);
            }
            if matches!(self.request.name, Name::Missing) {
                self.request.name = Name::of(&buffer[..length]);
                buffer.advance(length);
            } else {
                self.request.arguments.push(buffer.split_to(length).freeze());
            }
            if !buffer.starts_with(b"\r\n") {
                return Err("Protocol error: an argument is longer than its length says".to_owned());
            }
            buffer.advance(2);
            self.length = None;
            self.missing -= 1;
            if self.missing == 0 {
                return Ok(Some(std::mem::take(&mut self.request)));
            }
        }
    }

    /// The first line of `buffer` without its line break, and the position after that break.
    #[inline]
    fn line<'b>(&mut self, buffer: &'b [u8]) -> Result<Option<(&'b [u8], usize)>, String> {
        let found = buffer[self.searched..].iter().position(|byte| *byte == b'\n');
        let Some(found) = found else {
            self.searched = buffer.len();
            if buffer.len() > LINE_BYTES_MAX {
                return Err("Protocol error: too big inline request".to_owned());
            }
            return Ok(None);
        };
        let line = &buffer[..std::mem::take(&mut self.searched) + found];
        Ok(Some((line.strip_suffix(b"\r").unwrap_or(line), line.len() + 1)))
    }
}

/// Whether a line is the first one of an HTTP request, or the header that every such request has.
fn is_http(line: &[u8]) -> bool {
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    match (words.next(), words.next(), words.next(), words.next()) {
        (Some(first), ..) if first.get(..5).is_some_and(|name| name.eq_ignore_ascii_case(b"host:")) => true,
        (Some(method), ..) if method.eq_ignore_ascii_case(b"post") => true,
        (_, Some(target), Some(version), None) => {
            version.starts_with(b"HTTP/") && (target == b"*" || target.contains(&b'/'))
        }
        _ => false,
    }
}

/// Parses the count after `*`, or the length after `$`.
fn number(digits: &[u8]) -> Option<usize> {
    match digits {
        [ones @ b'0'..=b'9'] => Some(usize::from(ones - b'0')),
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some(usize::from((tens - b'0') * 10 + (ones - b'0'))),
        // An empty request is ignored; clients send it to keep a connection open.
        b"-1" => Some(0),
        digits if digits.len() <= 9 => std::str::from_utf8(digits).ok()?.parse().ok(),
        _ => None,
    }
}

/// Splits an inline command into words, which are separated by spaces or quoted.
fn words(line: &[u8]) -> Result<Vec<Bytes>, String> {
    let mut words = Vec::new();
    let mut rest = line;
    loop {
        rest = rest.trim_ascii_start();
        let word = match *rest {
            [] => return Ok(words),
            [quote @ (b'"' | b'\''), ..] => {
                rest = &rest[1..];
                take_quoted(&mut rest, quote).ok_or("Protocol error: unbalanced quotes in request")?
            }
            _ => {
                let end = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
                let word = rest[..end].to_vec();
                rest = &rest[end..];
                word
            }
        };
        words.push(word.into());
    }
}

/// Takes a word up to its closing `quote` from the start of `rest`, and resolves its escapes. Within single quotes, only
/// `\'` is an escape. Returns `None` if the closing quote is missing, or if more text follows it without a space.
fn take_quoted(rest: &mut &[u8], quote: u8) -> Option<Vec<u8>> {
    let mut word = Vec::new();
    loop {
        let (byte, length) = match **rest {
            [] => return None,
            [b'\\', b'x', high, low, ..]
                if quote == b'"'
                    && let Some(byte) = hex(high, low) =>
            {
                (byte, 4)
            }
            [b'\\', b'n', ..] if quote == b'"' => (b'\n', 2),
            [b'\\', b'r', ..] if quote == b'"' => (b'\r', 2),
            [b'\\', b't', ..] if quote == b'"' => (b'\t', 2),
            [b'\\', escaped, ..] if quote == b'"' || escaped == b'\'' => (escaped, 2),
            [byte, ..] if byte == quote => break,
            [byte, ..] => (byte, 1),
        };
        word.push(byte);
        *rest = &rest[length..];
    }
    *rest = &rest[1..];
    rest.first().is_none_or(u8::is_ascii_whitespace).then_some(word)
}

fn hex(high: u8, low: u8) -> Option<u8> {
    let digit = |byte: u8| char::from(byte).to_digit(16).and_then(|digit| u8::try_from(digit).ok());
    Some(digit(high)? * 16 + digit(low)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(bytes: &[u8], step: usize) -> Result<Vec<Vec<String>>, String> {
        let mut requests = Requests::default();
        let mut buffer = BytesMut::new();
        let mut found = Vec::new();
        for part in bytes.chunks(step) {
            buffer.extend_from_slice(part);
            while let Some(request) = requests.next(&mut buffer, false)? {
                let text = |word: &[u8]| String::from_utf8_lossy(word).into_owned();
                let mut words = vec![match &request.name {
                    Name::Known(command) => command.name.to_uppercase(),
                    Name::Unknown(name) => text(name),
                    Name::Missing => panic!("a request has a name"),
                }];
                words.extend(request.arguments.iter().map(|word| text(word)));
                found.push(words);
            }
        }
        Ok(found)
    }

    #[test]
    fn requests_are_found_however_they_arrive() {
        let bytes =
            b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n\r\n*0\r\nPING\r\n*3\r\n$3\r\nSET\r\n$2\r\n\r\n\r\n$0\r\n\r\n";
        for step in 1..=bytes.len() {
            let found = all(bytes, step).unwrap();
            assert_eq!(
                found,
                [vec!["GET", "k"], vec!["PING"], vec!["SET", "\r\n", ""]],
                "in steps of {step}"
            );
        }
        assert_eq!(all(b"SET 'it\\'s' \"a\\x41\\n b\" c\n", 5).unwrap(), [["SET", "it's", "aA\n b", "c"]]);
    }

    #[test]
    fn a_request_keeps_any_number_of_arguments_and_an_unknown_name() {
        let words = ["nosuch", "get", "b", "c", "d", "e", "f"];
        for count in 1..=words.len() {
            let parts = words[..count].iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
            let bytes = format!("*{count}\r\n{}", String::from_iter(parts)).repeat(2);
            assert_eq!(all(bytes.as_bytes(), 3).unwrap(), [&words[..count]; 2]);
        }
    }

    #[test]
    fn f24_a_request_beyond_a_limit_is_refused_before_it_arrives() {
        for (bytes, word) in [
            (&b"*1048577\r\n"[..], "multibulk"),
            (b"*99999999999999999999\r\n", "multibulk"),
            (b"*2\r\n$67108865\r\n", "bulk length"),
            (b"*1\r\n$-5\r\n", "bulk length"),
            (b"*1\r\n:5\r\n", "expected '$', got ':'"),
            (b"*1\r\n$1\r\nabc\r\n", "longer than its length"),
            (b"SET \"a\r\n", "unbalanced"),
        ] {
            let error = all(bytes, bytes.len()).unwrap_err();
            assert!(error.contains(word), "{error}");
        }
        assert!(all(&vec![b'a'; LINE_BYTES_MAX + 2], 1_000).is_err());
        let mut buffer = BytesMut::from(&b"*11\r\n"[..]);
        assert!(Requests::default().next(&mut buffer, true).unwrap_err().contains("unauthenticated"));
    }
}
