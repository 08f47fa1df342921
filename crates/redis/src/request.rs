//! Parses requests incrementally from the bytes of a connection.
//!
//! A request is either an array of bulk strings, such as `*2\r\n$3\r\nGET\r\n$1\r\nk\r\n`, or an inline
//! command: one line of words, such as `GET k\r\n`.
//!
//! A session appends the received bytes to a buffer, and calls `RequestParser::next` until it returns `None`.
//! The parser removes each part that it has parsed from the buffer, and remembers its place in an array:
//!
//! 1. Between requests it expects a line: the `*COUNT` of an array, or a whole inline command.
//! 2. For each word of an array it expects the line `$LENGTH`.
//! 3. It then waits for that many bytes and a line break. The first word is the name of the command.
//!
//! Invariants: the search for the end of a line never starts over, however slowly a request arrives. A
//! request has a limited number of arguments and bytes, and memory is allocated for arguments only when they
//! have arrived.

use bytes::{Buf as _, Bytes, BytesMut};
use hex::FromHex as _;
use pentad_protocol::MESSAGE_BYTES_MAX;

use crate::commands::{Command, find};
use crate::words::Words;

/// The most arguments in a request.
const ARGUMENTS_MAX: usize = 1 << 20;
/// The memory for an argument until its command has committed, beside its bytes.
const ARGUMENT_OVERHEAD_BYTES: usize = 384;
/// The most bytes in the arguments of a request, without framing.
const BYTES_MAX: usize = MESSAGE_BYTES_MAX;
/// The most bytes in a line: a length, or an inline command.
const LINE_BYTES_MAX: usize = 64 << 10;
/// The most arguments in a request of an unauthenticated client.
const UNAUTHENTICATED_ARGUMENTS_MAX: usize = 10;
/// The most bytes in the arguments of a request of an unauthenticated client.
const UNAUTHENTICATED_BYTES_MAX: usize = 16 << 10;

/// Ends each line, and each word of an array.
const LINE_BREAK: &[u8] = b"\r\n";
/// The most characters in a count or a length. Every valid number has fewer.
const DIGITS_MAX: usize = 9;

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
    /// The request has no word, or its first word has not arrived yet.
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

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sender {
    Authenticated,
    /// Its arrays have much lower limits.
    Unauthenticated,
}

/// The request parser. It holds a partly received request.
#[derive(Debug, Default)]
pub(crate) struct RequestParser {
    /// The words of the current array that have arrived.
    request: Request,
    /// How many words of the current array are still to come; 0 between requests.
    missing_words: usize,
    /// The length of the next word, once its `$LENGTH` line has arrived.
    announced_length: Option<usize>,
    /// The sum of the lengths that the current array has announced.
    announced_bytes: usize,
    /// How much of the buffer was searched in vain for the end of a line.
    searched_bytes: usize,
}

impl RequestParser {
    /// The memory of the unfinished request, including the announced argument.
    pub(crate) fn bytes(&self) -> usize {
        if self.missing_words == 0 {
            0
        } else {
            self.announced_bytes + self.request.arguments.len() * ARGUMENT_OVERHEAD_BYTES
        }
    }

    /// The length that the buffer must reach for the announced word and its line break, including the bytes
    /// that it has already. 0 if no word is announced.
    pub(crate) fn wanted_bytes(&self) -> usize {
        self.announced_length.map_or(0, |length| length + LINE_BREAK.len())
    }

    /// Takes the next whole request out of `buffer`; `None` if there is none yet. Empty lines and empty
    /// arrays are skipped. Between calls, the caller must keep the
    /// unparsed bytes at the start of `buffer`.
    ///
    /// # Errors
    ///
    /// The text of a protocol error, after which the connection must be closed.
    pub(crate) fn next(&mut self, buffer: &mut BytesMut, sender: Sender) -> Result<Option<Request>, String> {
        loop {
            if self.missing_words == 0 {
                let Some((line, line_end)) = self.first_line(buffer)? else { return Ok(None) };
                let Some(digits) = line.strip_prefix(b"*") else {
                    let words = inline_words(line)?;
                    buffer.advance(line_end);
                    if words.is_empty() {
                        continue;
                    }
                    return Ok(Some(words.into()));
                };
                let count = array_length(digits, sender)?;
                buffer.advance(line_end);
                self.missing_words = count;
                self.announced_bytes = 0;
                continue;
            }

            let length = match self.announced_length {
                Some(length) => length,
                None => {
                    let Some((line, line_end)) = self.first_line(buffer)? else { return Ok(None) };
                    let length = self.announce_word(line, sender)?;
                    buffer.advance(line_end);
                    length
                }
            };
            if buffer.len() < length + LINE_BREAK.len() {
                return Ok(None);
            }
            self.take_word(buffer, length)?;
            if self.missing_words == 0 {
                return Ok(Some(std::mem::take(&mut self.request)));
            }
        }
    }

    /// Parses the line `$LENGTH`, checks the limits, and returns the length.
    #[inline(always)]
    fn announce_word(&mut self, line: &[u8], sender: Sender) -> Result<usize, String> {
        let Some(digits) = line.strip_prefix(b"$") else {
            let found = line.first().map_or('\r', |byte| char::from(*byte));
            return Err(format!("Protocol error: expected '$', got '{}'", found.escape_default()));
        };
        let length = parse_number(digits).ok_or("Protocol error: invalid bulk length")?;
        self.announced_bytes += length;
        if sender == Sender::Unauthenticated && self.announced_bytes > UNAUTHENTICATED_BYTES_MAX {
            return Err("Protocol error: unauthenticated bulk length".to_owned());
        }
        if self.announced_bytes > BYTES_MAX {
            return Err("Protocol error: invalid bulk length".to_owned());
        }
        self.announced_length = Some(length);
        Ok(length)
    }

    /// Moves the announced word from `buffer` into the request, and removes its line break.
    #[inline(always)]
    fn take_word(&mut self, buffer: &mut BytesMut, length: usize) -> Result<(), String> {
        if matches!(self.request.name, Name::Missing) {
            self.request.name = Name::of(&buffer[..length]);
            buffer.advance(length);
        } else {
            self.request.arguments.push(buffer.split_to(length).freeze());
        }
        if !buffer.starts_with(LINE_BREAK) {
            return Err("Protocol error: an argument is longer than its length says".to_owned());
        }
        buffer.advance(LINE_BREAK.len());
        self.announced_length = None;
        self.missing_words -= 1;
        Ok(())
    }

    /// The first line of `buffer` without its line break, and the position after that break. Returns `None`
    /// if the line is not complete yet. A bare `\n` ends a line too.
    #[inline]
    fn first_line<'b>(&mut self, buffer: &'b [u8]) -> Result<Option<(&'b [u8], usize)>, String> {
        let Some(offset) = buffer[self.searched_bytes..].iter().position(|byte| *byte == b'\n') else {
            self.searched_bytes = buffer.len();
            if buffer.len() > LINE_BYTES_MAX {
                return Err("Protocol error: too big inline request".to_owned());
            }
            return Ok(None);
        };
        let newline_at = self.searched_bytes + offset;
        self.searched_bytes = 0;
        let line = &buffer[..newline_at];
        Ok(Some((line.trim_suffix(b"\r"), newline_at + 1)))
    }
}

/// Parses the count after `*`, and checks the limits.
#[inline(always)]
fn array_length(digits: &[u8], sender: Sender) -> Result<usize, String> {
    // `*-1` is an empty request, which is ignored; clients send it to keep a connection open.
    if digits == b"-1" {
        return Ok(0);
    }
    let count = parse_number(digits).ok_or("Protocol error: invalid multibulk length")?;
    if sender == Sender::Unauthenticated && count > UNAUTHENTICATED_ARGUMENTS_MAX {
        return Err("Protocol error: unauthenticated multibulk length".to_owned());
    }
    if count > ARGUMENTS_MAX {
        return Err("Protocol error: invalid multibulk length".to_owned());
    }
    Ok(count)
}

/// The words of an inline command. Refuses a line of HTTP.
fn inline_words(line: &[u8]) -> Result<Vec<Bytes>, String> {
    if is_http(line) {
        return Err(HTTP_REFUSAL.to_owned());
    }
    split_words(line)
}

/// Whether a line is the first line of an HTTP request, or the `Host:` header that every such request has.
fn is_http(line: &[u8]) -> bool {
    let mut words = line.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    match (words.next(), words.next(), words.next(), words.next()) {
        (Some(first), ..) if first.get(..5).is_some_and(|name| name.eq_ignore_ascii_case(b"host:")) => true,
        (Some(method), ..) if method.eq_ignore_ascii_case(b"post") => true,
        // A line such as `GET /path HTTP/1.1`. GET is a Redis command too, so the method alone says nothing.
        (_, Some(target), Some(version), None) => {
            version.starts_with(b"HTTP/") && (target == b"*" || target.contains(&b'/'))
        }
        _ => false,
    }
}

/// Parses the count after `*`, or the length after `$`.
fn parse_number(digits: &[u8]) -> Option<usize> {
    match digits {
        // Numbers of one or two digits take a fast path.
        [ones @ b'0'..=b'9'] => Some(usize::from(ones - b'0')),
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some(usize::from((tens - b'0') * 10 + (ones - b'0'))),
        digits if digits.len() <= DIGITS_MAX => std::str::from_utf8(digits).ok()?.parse().ok(),
        _ => None,
    }
}

/// Splits an inline command into words, which are separated by spaces or quoted.
fn split_words(line: &[u8]) -> Result<Vec<Bytes>, String> {
    let mut words = Vec::new();
    let mut unread = line;
    loop {
        unread = unread.trim_ascii_start();
        let word = match *unread {
            [] => return Ok(words),
            [quote @ (b'"' | b'\''), ..] => {
                unread = &unread[1..];
                take_quoted(&mut unread, quote).ok_or("Protocol error: unbalanced quotes in request")?
            }
            _ => {
                let end = unread.iter().position(u8::is_ascii_whitespace).unwrap_or(unread.len());
                let word = unread[..end].to_vec();
                unread = &unread[end..];
                word
            }
        };
        words.push(word.into());
    }
}

/// Takes a word up to its closing `quote` from the start of `unread`, and resolves its escapes. Within single
/// quotes, only `\'` is an escape. Returns `None` if the closing quote is missing, or if more text follows it
/// without a space.
fn take_quoted(unread: &mut &[u8], quote: u8) -> Option<Vec<u8>> {
    let mut word = Vec::new();
    loop {
        // The next byte of the word, and the length of its spelling in the line.
        let (byte, length) = match **unread {
            [] => return None,
            [b'\\', b'x', high, low, ..]
                if quote == b'"'
                    && let Ok([byte]) = <[u8; 1]>::from_hex([high, low]) =>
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
        *unread = &unread[length..];
    }
    // Skip the closing quote.
    *unread = &unread[1..];
    unread.first().is_none_or(u8::is_ascii_whitespace).then_some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds `bytes` to a parser in pieces of `step` bytes, and returns the words of each request.
    fn parse_all(bytes: &[u8], step: usize) -> Result<Vec<Vec<String>>, String> {
        let mut parser = RequestParser::default();
        let mut buffer = BytesMut::new();
        let mut found = Vec::new();
        for part in bytes.chunks(step) {
            buffer.extend_from_slice(part);
            while let Some(request) = parser.next(&mut buffer, Sender::Authenticated)? {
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
        // An array, an empty line, two empty arrays, an inline command, and a SET whose key is a line break.
        let bytes =
            b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n\r\n*0\r\n*-1\r\nPING\r\n*3\r\n$3\r\nSET\r\n$2\r\n\r\n\r\n$0\r\n\r\n";
        for step in 1..=bytes.len() {
            let found = parse_all(bytes, step).unwrap();
            assert_eq!(
                found,
                [vec!["GET", "k"], vec!["PING"], vec!["SET", "\r\n", ""]],
                "in steps of {step}"
            );
        }

        // An inline command with both kinds of quotes.
        assert_eq!(
            parse_all(b"SET 'it\\'s' \"a\\x41\\n b\" c\n", 5).unwrap(),
            [["SET", "it's", "aA\n b", "c"]]
        );
    }

    #[test]
    fn a_request_keeps_any_number_of_arguments_and_an_unknown_name() {
        let words = ["nosuch", "get", "b", "c", "d", "e", "f"];
        for count in 1..=words.len() {
            // Each request comes twice, so the second shows that the parser keeps nothing of the first.
            let parts = words[..count].iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
            let bytes = format!("*{count}\r\n{}", String::from_iter(parts)).repeat(2);
            assert_eq!(parse_all(bytes.as_bytes(), 3).unwrap(), [&words[..count]; 2]);
        }
    }

    #[test]
    fn f24_a_request_beyond_a_limit_is_refused_before_it_arrives() {
        // Each input comes with a part of its error. 1048577 is `ARGUMENTS_MAX + 1`, and 67108865 is 64 MiB +
        // 1.
        for (bytes, word) in [
            (&b"*1048577\r\n"[..], "multibulk"),
            (b"*99999999999999999999\r\n", "multibulk"),
            (b"*2\r\n$67108865\r\n", "bulk length"),
            (b"*1\r\n$-5\r\n", "bulk length"),
            (b"*1\r\n$-1\r\n", "bulk length"),
            (b"*1\r\n:5\r\n", "expected '$', got ':'"),
            (b"*1\r\n$1\r\nabc\r\n", "longer than its length"),
            (b"SET \"a\r\n", "unbalanced"),
        ] {
            let error = parse_all(bytes, bytes.len()).unwrap_err();
            assert!(error.contains(word), "{error}");
        }

        // A line that never ends.
        assert!(parse_all(&vec![b'a'; LINE_BYTES_MAX + 2], 1_000).is_err());

        // One word more than an unauthenticated client may send.
        let mut buffer = BytesMut::from(&b"*11\r\n"[..]);
        let error = RequestParser::default().next(&mut buffer, Sender::Unauthenticated).unwrap_err();
        assert!(error.contains("unauthenticated"));
    }
}
