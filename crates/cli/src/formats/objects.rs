//! Splits a JSON text into objects: one per line, spread over several lines, or in an array. It can also
//! split one object into its members.
//!
//! Invariant: only one object is in memory at a time, however long the text is. If a string or an object is
//! cut off, later objects are not taken for a part of it, because a string ends at the end of its line.

use std::io::BufRead;

use crate::formats::RowError;
use crate::formats::rows::{ROW_BYTES_MAX, reserve, shown, too_long, undecodable};

/// Messages show at most this much of a row.
const EXCERPT_BYTES: usize = 256;

/// Finds the objects of an input.
#[derive(Debug)]
pub(crate) struct Objects<R> {
    input: R,
    object: Vec<u8>,
    line: u64,
    position: Position,
}

/// The position of the reader in the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// Before the first object or array.
    Start,
    /// Between objects outside an array.
    Rows,
    /// In the array around all objects.
    Array,
    /// Before the object whose members are wanted.
    BeforeMembers,
    /// In the object whose members are wanted.
    Members,
    /// After the array of all objects, or after the object whose members are wanted.
    End,
}

/// Tracks the nesting and the strings of an object, byte by byte.
#[derive(Clone, Copy, Debug, Default)]
struct Scanner {
    depth: u32,
    in_string: bool,
    is_escaped: bool,
}

impl Scanner {
    /// Whether the byte that was just processed is between two members of the outermost object.
    fn separates(self, byte: u8) -> bool {
        byte == b',' && self.depth == 1 && !self.in_string
    }

    /// Processes the next byte. Returns whether the object ends with it.
    fn advance(&mut self, byte: u8) -> bool {
        if self.in_string {
            if self.is_escaped {
                self.is_escaped = false;
            } else {
                self.is_escaped = byte == b'\\';
                self.in_string = byte != b'"';
            }
            // A string cannot contain a newline, so a newline means that the string was cut off.
            return byte == b'\n';
        }
        match byte {
            b'"' => self.in_string = true,
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        self.depth == 0
    }
}

impl<R: BufRead> Objects<R> {
    /// Finds the objects of `input`.
    pub(crate) fn new(input: R) -> Self {
        Self { input, object: Vec::new(), line: 1, position: Position::Start }
    }

    /// Finds the members of the one object in `input`, and returns each as an object of its own.
    pub(crate) fn of_members(input: R) -> Self {
        Self { position: Position::BeforeMembers, ..Self::new(input) }
    }

    /// Whether the array or object around all rows has ended.
    pub(crate) fn is_closed(&self) -> bool {
        self.position == Position::End
    }

    /// The text of the next object and the line on which it begins; `None` after the last one.
    pub(crate) fn next_object(&mut self) -> Result<Option<(u64, &[u8])>, RowError> {
        if !self.skip_to_object()? {
            return Ok(None);
        }
        let begun = self.line;
        self.object.clear();
        let is_member = self.position == Position::Members;
        let mut scanner = Scanner { depth: u32::from(is_member), ..Scanner::default() };
        if is_member {
            self.object.push(b'{');
        }
        loop {
            let chunk = self.input.fill_buf().map_err(|error| undecodable(error, begun))?;
            if chunk.is_empty() {
                // The object is incomplete. The parser reports the error.
                return Ok(Some((begun, &self.object)));
            }
            let end =
                chunk.iter().position(|&byte| scanner.advance(byte) || is_member && scanner.separates(byte));
            let used = end.map_or(chunk.len(), |end| end + 1);
            self.line += newlines(&chunk[..used]);
            reserve(&mut self.object, used, begun)?;
            self.object.extend_from_slice(&chunk[..used]);
            self.input.consume(used);
            if end.is_some() {
                match self.object.last_mut() {
                    // The comma after a member becomes the closing brace of its own object.
                    Some(last @ b',') => *last = b'}',
                    _ if is_member && scanner.depth == 0 => self.position = Position::End,
                    _ => {}
                }
                return Ok(Some((begun, &self.object)));
            }
            if self.object.len() as u64 > ROW_BYTES_MAX {
                return Err(RowError::Malformed { line: begun, what: too_long() });
            }
        }
    }

    /// The beginning of the remaining input, for a message. Does not depend on how the input is buffered.
    fn excerpt(&mut self) -> String {
        let mut next = Vec::new();
        // An unreadable remainder is not shown; the message is about the text before it.
        while next.len() < EXCERPT_BYTES
            && let Ok(chunk) = self.input.fill_buf()
            && !chunk.is_empty()
        {
            let used = chunk.len().min(EXCERPT_BYTES - next.len());
            next.extend_from_slice(&chunk[..used]);
            self.input.consume(used);
        }
        shown(&next)
    }

    /// Skips everything between objects. Returns false at the end.
    fn skip_to_object(&mut self) -> Result<bool, RowError> {
        loop {
            let line = self.line;
            let malformed = |what: String| Err(RowError::Malformed { line, what });
            let chunk = self.input.fill_buf().map_err(|error| undecodable(error, line))?;
            let Some(&byte) = chunk.first() else {
                let open = match self.position {
                    Position::Array => "array",
                    Position::Members => "object",
                    _ => return Ok(false),
                };
                return malformed(format!("the {open} is never closed; the input may be truncated"));
            };
            match (self.position, byte) {
                (_, b' ' | b'\t' | b'\r' | b'\n') | (Position::Array | Position::Rows, b',') => {}
                (Position::Start, b'[') => self.position = Position::Array,
                (Position::BeforeMembers, b'{') => self.position = Position::Members,
                (Position::Array, b']') | (Position::Members, b'}') => self.position = Position::End,
                (Position::Members, _) => return Ok(true),
                (Position::Start | Position::Rows | Position::Array, b'{') => {
                    if self.position == Position::Start {
                        self.position = Position::Rows;
                    }
                    return Ok(true);
                }
                (Position::End, _) => {
                    return malformed(format!(
                        "unexpected data after the end of the JSON text: {}",
                        self.excerpt()
                    ));
                }
                _ => {
                    let what = "an entry is an object with \"key\" and \"value\"; this is not an object";
                    return malformed(format!("{what}: {}", self.excerpt()));
                }
            }
            self.line += u64::from(byte == b'\n');
            self.input.consume(1);
        }
    }
}

/// A JSON text without the white space between its tokens. Numbers and the order of members stay as written.
pub(crate) fn compact(text: &[u8]) -> Vec<u8> {
    let mut scanner = Scanner::default();
    let mut compacted = Vec::new();
    for &byte in text {
        scanner.advance(byte);
        if scanner.in_string || !byte.is_ascii_whitespace() {
            compacted.push(byte);
        }
    }
    compacted
}

/// The number of commas between the members of an object.
pub(crate) fn commas(object: &[u8]) -> usize {
    let mut scanner = Scanner::default();
    let mut count = 0;
    for &byte in object {
        let is_end = scanner.advance(byte);
        if !is_end && scanner.separates(byte) {
            count += 1;
        }
    }
    count
}

fn newlines(bytes: &[u8]) -> u64 {
    bytes.iter().filter(|byte| **byte == b'\n').count() as u64
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;

    /// The objects of a text with their lines, or the line of the error.
    fn objects(text: &str) -> Result<Vec<(u64, String)>, u64> {
        let mut objects = Objects::new(BufReader::with_capacity(2, text.as_bytes()));
        let mut found = Vec::new();
        loop {
            match objects.next_object() {
                Ok(Some((line, text))) => found.push((line, String::from_utf8(text.to_vec()).unwrap())),
                Ok(None) => return Ok(found),
                Err(RowError::Malformed { line, .. }) => return Err(line),
                Err(other) => panic!("{other:?}"),
            }
        }
    }

    #[test]
    fn objects_stand_on_lines_in_arrays_and_over_several_lines() {
        let expected = Ok(vec![(1, "{\"a\":\"}\\\"{\"}".to_owned()), (2, "{\"b\":[{}]}".to_owned())]);
        for text in [
            "{\"a\":\"}\\\"{\"}\n{\"b\":[{}]}",
            "[{\"a\":\"}\\\"{\"},\r\n {\"b\":[{}]}\n]\n\n",
            "{\"a\":\"}\\\"{\"},\n{\"b\":[{}]},\n",
        ] {
            assert_eq!(objects(text), expected, "{text}");
        }
        assert_eq!(
            objects("\n{\n\"a\"\n:1}{}").unwrap(),
            [(2, "{\n\"a\"\n:1}".to_owned()), (4, "{}".to_owned())]
        );
        assert_eq!(objects("[]").unwrap(), []);
    }

    #[test]
    fn a_string_that_is_cut_off_takes_no_later_object_in() {
        let found = objects("{\"a\":\"x\n{\"b\":1}\n").unwrap();
        assert_eq!(found, [(1, "{\"a\":\"x\n".to_owned()), (2, "{\"b\":1}".to_owned())]);
    }

    #[test]
    fn a_non_object_is_refused_with_its_position() {
        for (text, line) in [("[1]", 1), ("// note\n{}", 1), ("[{}\n", 2), ("[{}]\n{}", 2), ("{}\n```\n", 2)]
        {
            assert_eq!(objects(text), Err(line), "{text}");
        }
    }
}
