//! `jsonl`: one object per line. `json`: the same objects in one array. Fields are `key` and `value`, or
//! `key_base64` and `value_base64` for bytes that are not UTF-8, and `expires_ns` for a deadline.
//!
//! These are the only row formats that can hold every entry. The reader accepts both forms in either format,
//! and field names in any letter case. It refuses unknown fields, because their contents would be lost. If a
//! field occurs twice, the last one counts.

use std::collections::BTreeMap;
use std::io::{self, BufRead, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pentad_engine::{Expiry, Timestamp};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::formats::objects::Objects;
use crate::formats::rows::{check_text, shown};
use crate::formats::{Entry, ReadRows, Row, RowError, WriteError, WriteRows};
use crate::json::{write_object, write_row};

/// Reads objects.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    objects: Objects<R>,
}

impl<R: BufRead> Reader<R> {
    /// Reads the rows of `input`.
    pub(crate) fn new(input: R) -> Self {
        Self { objects: Objects::new(input) }
    }
}

impl<R: BufRead> ReadRows for Reader<R> {
    fn next_row(&mut self) -> Result<Option<Row>, RowError> {
        let Some((line, text)) = self.objects.next_object()? else { return Ok(None) };
        check_text(text, line)?;
        parse(text, line).map(Some).map_err(|what| RowError::Malformed { line, what })
    }
}

fn parse(text: &[u8], line: u64) -> Result<Row, String> {
    let mut object = match serde_json::from_slice(text) {
        Ok(Value::Object(object)) => object,
        Ok(_) => return Err("it is JSON, but not an object".to_owned()),
        Err(error) => return Err(not_json(text, line, &error)),
    };
    let key = take_bytes(&mut object, "key", text)?;
    let value = take_bytes(&mut object, "value", text)?;
    let expiry = match take(&mut object, "expires_ns") {
        None | Some(Value::Null) => Expiry::Never,
        Some(time) => Expiry::At(Timestamp(
            time.as_u64()
                .ok_or("\"expires_ns\" must be a whole number of nanoseconds since 1970".to_owned())?,
        )),
    };
    match object.keys().next() {
        None => Ok(Row { key, value, expiry, line }),
        Some(unknown) => Err(format!("the field {unknown:?} has no place in an entry")),
    }
}

/// The parser's message, with line numbers of the input.
fn not_json(text: &[u8], line: u64, error: &serde_json::Error) -> String {
    let what = error.to_string();
    let what = what.split(" at line ").next().unwrap_or_default();
    let place = match error.line() as u64 {
        0 | 1 => format!("column {}", error.column()),
        later => format!("line {}, column {}", line + later - 1, error.column()),
    };
    format!("it is not JSON: {what} ({place} of {})", shown(text))
}

/// Takes the field with this name, in any letter case.
fn take(object: &mut Map<String, Value>, name: &str) -> Option<Value> {
    object.remove(name).or_else(|| {
        let other = object.keys().find(|other| other.trim().eq_ignore_ascii_case(name))?.clone();
        object.remove(&other)
    })
}

/// The bytes of the field `name`, which may be base64. `text` is the source of the object.
fn take_bytes(object: &mut Map<String, Value>, name: &str, text: &[u8]) -> Result<Vec<u8>, String> {
    let encoded_name = format!("{name}_base64");
    match (take(object, name), take(object, &encoded_name)) {
        (Some(Value::String(text)), None) => Ok(text.into_bytes()),
        (Some(Value::Number(_) | Value::Bool(_)), None) => literal(text, name),
        (None, Some(Value::String(text))) => {
            STANDARD.decode(text).map_err(|error| format!("{encoded_name:?} is not base64: {error}"))
        }
        (None, None) => Err(format!("there is neither {name:?} nor {encoded_name:?}")),
        (Some(_), Some(_)) => Err(format!("there are both {name:?} and {encoded_name:?}")),
        (Some(_), None) => Err(format!("{name:?} must be a string or a number")),
        (None, Some(_)) => Err(format!("{encoded_name:?} must be a string")),
    }
}

/// A number as it was written, because a parsed one would lose digits.
fn literal(text: &[u8], name: &str) -> Result<Vec<u8>, String> {
    let fields: BTreeMap<String, Box<RawValue>> =
        serde_json::from_slice(text).map_err(|error| format!("it is not JSON: {error}"))?;
    let found = fields.get(name).or_else(|| {
        fields.iter().find(|(other, _)| other.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value)
    });
    found.map(|value| value.get().into()).ok_or_else(|| format!("there is no {name:?}"))
}

/// Writes objects.
#[derive(Debug)]
pub(crate) struct Writer {
    /// The separator in front of the next object; `None` outside an array.
    before: Option<&'static [u8]>,
}

impl Writer {
    /// Writes one object per line.
    pub(crate) fn lines() -> Self {
        Self { before: None }
    }

    /// Writes one array, with one object per line.
    pub(crate) fn array() -> Self {
        Self { before: Some(b"") }
    }
}

impl WriteRows for Writer {
    fn begin(&mut self, out: &mut dyn Write) -> io::Result<()> {
        if self.before.is_some() { out.write_all(b"[") } else { Ok(()) }
    }

    fn write_row(&mut self, entry: Entry<'_>, out: &mut dyn Write) -> Result<(), WriteError> {
        match &mut self.before {
            None => write_row(out, entry.key, Some(entry.value), entry.deadline)?,
            Some(before) => {
                out.write_all(std::mem::replace(before, b",\n"))?;
                write_object(out, entry.key, Some(entry.value), entry.deadline)?;
            }
        }
        Ok(())
    }

    fn end(&mut self, out: &mut dyn Write) -> io::Result<()> {
        if self.before.is_some() { out.write_all(b"]\n") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::formats::rows::tests::{malformed, read_all, write_all};
    use crate::formats::{Dialect, Format};

    #[test]
    fn strings_base64_and_deadlines_are_read() {
        let text = br#"
            {"value": "\u00e9\n", "key": "k"}

            {"key_base64": "/w==", "value": "", "expires_ns": 7}"#;
        let mut rows = Reader::new(&text[..]);
        let first = rows.next_row().unwrap().unwrap();
        assert_eq!((&first.key[..], &first.value[..], first.line), (&b"k"[..], "é\n".as_bytes(), 2));
        let second = rows.next_row().unwrap().unwrap();
        assert_eq!(
            (&second.key[..], second.expiry, second.line),
            (&b"\xff"[..], Expiry::At(Timestamp(7)), 4)
        );
        assert!(rows.next_row().unwrap().is_none());
    }

    /// The output of `sqlite3 -json`, `jq -s` and similar programs.
    #[test]
    fn arrays_numbers_and_other_letters_are_read() {
        let text = br#"[{"Key":"ada","VALUE":1815.50},
{"value":true,"key":12345678901234567890123}]
"#;
        let rows = read_all(Format::Json, Dialect::EXACT, text);
        let expected = [("ada", "1815.50"), ("12345678901234567890123", "true")];
        assert!(
            rows.iter()
                .map(|(key, value)| (&key[..], &value[..]))
                .eq(expected.map(|(key, value)| (key.as_bytes(), value.as_bytes())))
        );
    }

    #[test]
    fn an_array_is_written_as_one() {
        let written = |pairs: &[(&str, &str)]| write_all(Format::Json, Dialect::EXACT, pairs).unwrap();
        assert_eq!(written(&[]), b"[]\n");
        assert_eq!(
            written(&[("a", "1"), ("b", "2")]),
            b"[{\"key\":\"a\",\"value\":\"1\"},\n{\"key\":\"b\",\"value\":\"2\"}]\n"
        );
    }

    #[test]
    fn what_is_not_an_entry_is_named() {
        for (text, problem) in [
            ("[1]", "not an object"),
            ("{\"key\": \"k\"", "not JSON"),
            ("{\"key\": \"k\"}", "neither \"value\" nor"),
            ("{\"key\": [1], \"value\": \"v\"}", "\"key\" must be a string"),
            ("{\"key\": \"k\", \"value\": \"v\", \"ttl\": 3}", "\"ttl\""),
            ("{\"key\": \"k\", \"key_base64\": \"aw==\", \"value\": \"v\"}", "both"),
            ("{\"key_base64\": \"?\", \"value\": \"v\"}", "not base64"),
            ("{\"key\": \"k\", \"value\": \"v\", \"expires_ns\": -1}", "expires_ns"),
        ] {
            let lines = format!("{{\"key\": \"fine\", \"value\": \"\"}}\n{text}\n");
            let (line, what) = malformed(Format::Jsonl, Dialect::EXACT, lines.as_bytes());
            assert_eq!(line, 2);
            assert!(what.contains(problem), "{text}: {what}");
        }
    }

    proptest! {
        #[test]
        fn rows_of_any_bytes_come_back(rows: Vec<(Vec<u8>, Vec<u8>)>) {
            let text = write_all(Format::Jsonl, Dialect::EXACT, &rows).unwrap();
            prop_assert_eq!(read_all(Format::Jsonl, Dialect::EXACT, &text), rows);
        }

        #[test]
        fn rows_of_text_come_back(rows in prop::collection::vec(any::<(String, String)>(), 0..12)) {
            let text = write_all(Format::Jsonl, Dialect::EXACT, &rows).unwrap();
            let expected: Vec<_> = rows.into_iter().map(|(key, value)| (key.into_bytes(), value.into_bytes())).collect();
            prop_assert_eq!(read_all(Format::Jsonl, Dialect::EXACT, &text), expected);
        }
    }
}
