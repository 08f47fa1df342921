//! The members of JSON objects, and the reader of one object whose members are the entries.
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

/// The members of an object. Of two with one name, the last one counts.
pub(crate) type Members<'t> = BTreeMap<String, &'t RawValue>;

/// Parses an object that begins on `line`.
pub(crate) fn parse(text: &[u8], line: u64) -> Result<Members<'_>, String> {
    serde_json::from_slice(text).map_err(|error| {
        let place = match error.line() as u64 {
            0 | 1 => format!("column {}", error.column()),
            later => format!("line {}, column {}", line + later - 1, error.column()),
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

/// Counts the values that are `null`.
#[derive(Debug, Default)]
pub(crate) struct Nulls {
    count: u64,
    first_line: Option<u64>,
}

impl Nulls {
    pub(crate) fn see(&mut self, value: &RawValue, line: u64) {
        if value.get() == "null" {
            self.count += 1;
            self.first_line.get_or_insert(line);
        }
    }

    pub(crate) fn note(&self) -> Option<String> {
        let values = counted(self.count, "null", "nulls");
        let line = count(self.first_line?);
        Some(format!("{values}, the first on line {line}, became the text \"null\""))
    }
}

/// Whether a JSON text that begins with `start` is one object of keys and values, and not a row.
///
/// `{"a": 1, "b": 2}` is such an object. `{"key": "a", "value": 1}` is a row, with or without further fields.
pub(crate) fn is_object_of_entries(start: &[u8]) -> bool {
    let mut members = Objects::of_members(start);
    let mut has_key = false;
    let mut has_value = false;
    let mut has_other = false;
    let mut is_empty = true;
    let mut is_followed = false;
    loop {
        let text = match members.next_object() {
            Ok(Some((_, text))) => text,
            Ok(None) => break,
            Err(_) => {
                // Further rows may follow the object.
                is_followed = members.is_closed();
                break;
            }
        };
        // `start` may end within the value.
        let Some(Ok(name)) = Deserializer::from_slice(&text[1..]).into_iter::<String>().next() else { break };
        let name = name.trim().to_ascii_lowercase();
        has_key |= matches!(&*name, "key" | "key_base64");
        has_value |= matches!(&*name, "value" | "value_base64");
        has_other |= !FIELDS.contains(&&*name);
        is_empty = false;
    }
    if is_followed {
        return false;
    }
    if is_empty {
        return members.is_closed();
    }
    has_other && !(has_key && has_value)
}

/// Reads the members of one object as entries.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    members: Objects<R>,
    nulls: Nulls,
    /// A note on the first member that seems to hold rows of its own.
    nested: Option<String>,
}

impl<R: BufRead> Reader<R> {
    /// Reads the object in `input`.
    pub(crate) fn new(input: R) -> Self {
        Self { members: Objects::of_members(input), nulls: Nulls::default(), nested: None }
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
            let advice = match &value[..] {
                _ if self.nested.is_some() || json.get().starts_with('"') => None,
                [b'[', b'{', ..] => Some("if its objects are the rows, import only the array"),
                [b'{', b'"', b'0', b'"', ..] => {
                    Some("if it is a column of a data frame, use --key and --value")
                }
                _ => None,
            };
            if let Some(advice) = advice {
                self.nested = Some(format!("{} was imported as one entry; {advice}", shown(name.as_bytes())));
            }
            return Ok(Some(Row::new(name.into_bytes(), value, line)));
        }
        Ok(None)
    }

    fn notes(&self) -> Vec<String> {
        self.nested.clone().into_iter().chain(self.nulls.note()).collect()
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
