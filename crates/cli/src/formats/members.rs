//! Turns the members of JSON objects into keys and values, for `import`.
//!
//! The first part of the file parses an object and converts its values. The reader of `jsonl` uses it too.
//! The second part imports a JSON text that is one *object of entries*: `{"a": 1, "b": "x"}` gives the keys
//! `a` and `b`, with the values `1` and `x`. [`is_object_of_entries`] recognizes such a text, and [`Reader`]
//! reads it.
//!
//! Invariant: a string becomes its text. Any other value keeps its JSON as written, without white space, so
//! that no number loses a digit. The reader holds one member at a time.

use std::collections::BTreeMap;
use std::io::BufRead;

use serde_json::Deserializer;
use serde_json::value::RawValue;

use crate::formats::jsonl::FIELDS;
use crate::formats::objects::{Objects, compact};
use crate::formats::rows::{check_text, shown};
use crate::formats::{ReadRows, Row, RowError};
use crate::text::human::{count, counted};

/// The unparsed values of an object, by name. If a name occurs twice, the later value counts.
pub(crate) type Members<'t> = BTreeMap<String, &'t RawValue>;

/// Parses an object that begins on `line` of the input. The error is a message for the user.
pub(crate) fn parse(text: &[u8], line: u64) -> Result<Members<'_>, String> {
    serde_json::from_slice(text).map_err(|error| {
        // The parser counts lines from the start of the object, and the user from the start of the input.
        let place = match error.line() as u64 {
            0 | 1 => format!("column {}", error.column()),
            line_in_object => format!("line {}, column {}", line + line_in_object - 1, error.column()),
        };
        format!("it is not JSON: {} ({place} of {})", cause(&error), shown(text))
    })
}

/// The bytes to store for a JSON value.
pub(crate) fn bytes_of(value: &RawValue) -> Result<Vec<u8>, String> {
    let text = value.get();
    if !text.starts_with('"') {
        return Ok(compact(text.as_bytes()));
    }
    let refused = |error| format!("it is not JSON: {} (in {})", cause(&error), shown(text.as_bytes()));
    serde_json::from_str(text).map(String::into_bytes).map_err(refused)
}

/// The parser's message without its position.
fn cause(error: &serde_json::Error) -> String {
    error.to_string().split(" at line ").next().unwrap_or_default().to_owned()
}

/// Counts the values that are `null`. An import stores them as the text `null`, and says so in a note.
#[derive(Debug, Default)]
pub(crate) struct Nulls {
    count: u64,
    first_line: Option<u64>,
}

impl Nulls {
    /// Counts `value` if it is `null`.
    pub(crate) fn see(&mut self, value: &RawValue, line: u64) {
        if value.get() == "null" {
            self.count += 1;
            self.first_line.get_or_insert(line);
        }
    }

    /// The note for the user; `None` if no value was `null`.
    pub(crate) fn note(&self) -> Option<String> {
        let values = counted(self.count, "null", "nulls");
        let line = count(self.first_line?);
        Some(format!("{values}, the first on line {line}, became the text \"null\""))
    }
}

/// Whether a JSON text that begins with `start` is one object of entries. `start` may end anywhere.
///
/// `{"a": 1, "b": 2}` is such an object. `{"key": "a", "value": 1}` is a row: it describes one entry, with or
/// without further fields.
pub(crate) fn is_object_of_entries(start: &[u8]) -> bool {
    let mut members = Objects::of_members(start);
    let mut has_members = false;
    let mut has_key = false;
    let mut has_value = false;
    // Whether some name is not among the `FIELDS` of a row.
    let mut has_foreign_name = false;
    loop {
        let member = match members.next_object() {
            Ok(Some((_, member))) => member,
            Ok(None) => break,
            Err(_) => {
                if members.is_closed() {
                    // More text follows the object, so the object may be the first of several rows.
                    return false;
                }
                break;
            }
        };
        let Some(name) = name_of(member) else { break };
        let name = name.trim().to_ascii_lowercase();
        has_members = true;
        has_key |= matches!(&*name, "key" | "key_base64");
        has_value |= matches!(&*name, "value" | "value_base64");
        has_foreign_name |= !FIELDS.contains(&&*name);
    }
    if !has_members {
        // `{}` is an object of no entries. Any other text is no object, or ends within the first name.
        return members.is_closed();
    }
    let is_row = has_key && has_value;
    has_foreign_name && !is_row
}

/// The name in `{"name": value}`. The value is not parsed, because it may be cut off.
fn name_of(member: &[u8]) -> Option<String> {
    let after_brace = &member[1..];
    Deserializer::from_slice(after_brace).into_iter::<String>().next()?.ok()
}

/// Reads the members of one object as entries.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    /// Returns each member as an object of its own: `{"name": value}`.
    members: Objects<R>,
    nulls: Nulls,
    /// A note on the first member that seems to hold rows of its own.
    nested_rows_note: Option<String>,
}

impl<R: BufRead> Reader<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { members: Objects::of_members(input), nulls: Nulls::default(), nested_rows_note: None }
    }
}

impl<R: BufRead> ReadRows for Reader<R> {
    fn next_row(&mut self) -> Result<Option<Row>, RowError> {
        while let Some((line, text)) = self.members.next_object()? {
            check_text(text, line)?;
            let malformed = |what| RowError::Malformed { line, what };
            let Some((name, json)) = parse(text, line).map_err(malformed)?.pop_first() else { continue };
            self.nulls.see(json, line);
            let value = bytes_of(json).map_err(malformed)?;
            let is_string = json.get().starts_with('"');
            if self.nested_rows_note.is_none()
                && !is_string
                && let Some(advice) = advice_on_nested_rows(&value)
            {
                self.nested_rows_note =
                    Some(format!("{} was imported as one entry; {advice}", shown(name.as_bytes())));
            }
            return Ok(Some(Row::new(name.into_bytes(), value, line)));
        }
        Ok(None)
    }

    fn notes(&self) -> Vec<String> {
        self.nested_rows_note.clone().into_iter().chain(self.nulls.note()).collect()
    }
}

/// Advice for the user, if a JSON value without white space seems to hold rows of its own.
fn advice_on_nested_rows(value: &[u8]) -> Option<&'static str> {
    if value.starts_with(b"[{") {
        Some("if its objects are the rows, import only the array")
    } else if value.starts_with(b"{\"0\"") {
        // A column of a data frame is an object whose names are the row numbers, from 0.
        Some("if it is a column of a data frame, use --key and --value")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_of_entries_differs_from_a_row() {
        for text in [r#"{"a":1}"#, " {}\n", r#"{"key":"k","host":"h"}"#, r#"{"a":"cut"#, r#"{"a":1,"#] {
            assert!(is_object_of_entries(text.as_bytes()), "{text}");
        }

        // No object, several objects, a row, and texts that end before they show a name that no row has.
        for text in [
            "",
            r#"[{"a":1}]"#,
            r#"{"a":1}{"a":2}"#,
            r#"{"a":1,"Key":2,"value":3}"#,
            r#"{"value":"cut"#,
            r#"{"ke"#,
        ] {
            assert!(!is_object_of_entries(text.as_bytes()), "{text}");
        }
    }
}
