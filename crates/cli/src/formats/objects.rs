//! Splits a JSON text into objects, so that the readers of `jsonl` and `json` can parse one row at a time.
//!
//! [`Objects`] has two modes:
//!
//! ```text
//! constructor   input                                        results
//! new           {"a":1} {"b":2}  or  [{"a":1}, {"b":2}]      {"a":1}  {"b":2}
//! of_members    {"a":1, "b":2}                               {"a":1}  {"b":2}
//! ```
//!
//! An object may span several lines. Each call first skips the punctuation before the next object. It then
//! copies bytes until a `Scanner`, which follows only strings and brackets, finds the end of the object. The
//! caller parses the object, and so notices any other error of syntax.
//!
//! Invariant: only one object is in memory at a time, however long the text is. A string that is not closed
//! ends its object at the end of the line, so it does not swallow the objects on later lines.

use std::io::BufRead;

use crate::formats::RowError;
use crate::formats::rows::{ROW_BYTES_MAX, reserve, shown, too_long, undecodable};

/// Messages show at most this much of a row.
const EXCERPT_BYTES: usize = 256;

#[derive(Debug)]
pub(crate) struct Objects<R> {
    input: R,
    /// The text of the object that is being read, or that was returned last.
    object: Vec<u8>,
    /// The line of the next unread byte, counted from 1.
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
    /// The number of open braces and brackets.
    depth: u32,
    in_string: bool,
    /// Whether the next byte follows a backslash in a string.
    is_escaped: bool,
}

impl Scanner {
    /// Whether `byte`, which `advance` has just processed, is a comma between two members of the outermost
    /// object.
    fn is_member_separator(self, byte: u8) -> bool {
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

    /// The line on which the next object begins, and its text; `None` after the last object.
    pub(crate) fn next_object(&mut self) -> Result<Option<(u64, &[u8])>, RowError> {
        if !self.skip_to_object()? {
            return Ok(None);
        }
        let first_line = self.line;
        self.read_object(first_line)?;
        Ok(Some((first_line, &self.object)))
    }

    /// Copies the object or member that begins with the next byte into `self.object`.
    fn read_object(&mut self, first_line: u64) -> Result<(), RowError> {
        self.object.clear();
        let mut scanner = Scanner::default();
        let is_member = self.position == Position::Members;
        if is_member {
            // A member gets an opening brace, so that it becomes an object of its own.
            self.object.push(b'{');
            scanner.depth = 1;
        }
        loop {
            let chunk = self.input.fill_buf().map_err(|error| undecodable(error, first_line))?;
            if chunk.is_empty() {
                // The object is incomplete. The caller's parser reports the error.
                return Ok(());
            }
            let last_byte_index = chunk.iter().position(|&byte| {
                let ends_object = scanner.advance(byte);
                ends_object || (is_member && scanner.is_member_separator(byte))
            });
            let used = last_byte_index.map_or(chunk.len(), |index| index + 1);
            self.line += newlines(&chunk[..used]);
            reserve(&mut self.object, used, first_line)?;
            self.object.extend_from_slice(&chunk[..used]);
            self.input.consume(used);

            if last_byte_index.is_some() {
                match self.object.last_mut() {
                    // The comma after a member becomes the closing brace of its own object.
                    Some(last @ b',') => *last = b'}',
                    // The last member has taken the closing brace of the enclosing object.
                    _ if is_member && scanner.depth == 0 => self.position = Position::End,
                    _ => {}
                }
                return Ok(());
            }
            if self.object.len() as u64 > ROW_BYTES_MAX {
                return Err(RowError::Malformed { line: first_line, what: too_long() });
            }
        }
    }

    /// The beginning of the remaining input, for a message. Does not depend on how the input is buffered.
    fn excerpt(&mut self) -> String {
        let mut excerpt = Vec::new();
        // An unreadable remainder is not shown; the message is about the text before it.
        while excerpt.len() < EXCERPT_BYTES
            && let Ok(chunk) = self.input.fill_buf()
            && !chunk.is_empty()
        {
            let used = chunk.len().min(EXCERPT_BYTES - excerpt.len());
            excerpt.extend_from_slice(&chunk[..used]);
            self.input.consume(used);
        }
        shown(&excerpt)
    }

    /// Skips white space, commas and the enclosing brackets, up to the first byte of the next object or
    /// member. Returns false at the end of the input.
    fn skip_to_object(&mut self) -> Result<bool, RowError> {
        loop {
            let line = self.line;
            let malformed = |what: String| Err(RowError::Malformed { line, what });
            let chunk = self.input.fill_buf().map_err(|error| undecodable(error, line))?;
            let Some(&byte) = chunk.first() else {
                let unclosed = match self.position {
                    Position::Array => "array",
                    Position::Members => "object",
                    _ => return Ok(false),
                };
                return malformed(format!("the {unclosed} is never closed; the input may be truncated"));
            };
            match (self.position, byte) {
                (_, b' ' | b'\t' | b'\r' | b'\n') | (Position::Array | Position::Rows, b',') => {}
                // The array or object around all rows opens or closes.
                (Position::Start, b'[') => self.position = Position::Array,
                (Position::BeforeMembers, b'{') => self.position = Position::Members,
                (Position::Array, b']') | (Position::Members, b'}') => self.position = Position::End,
                // A member or an object begins. Its first byte stays in the input.
                (Position::Members, _) | (Position::Rows | Position::Array, b'{') => return Ok(true),
                (Position::Start, b'{') => {
                    self.position = Position::Rows;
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
        if !is_end && scanner.is_member_separator(byte) {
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
        // The tiny buffer splits every object into several chunks.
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
        // The first object has braces and an escaped quote in its string, and the second object is nested.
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
