//! `jsonl`: one object per line. `json`: the same objects in one array. Fields are `key` and `value`, or
//! `key_base64` and `value_base64` for bytes that are not UTF-8, `expires_ns` for a deadline, and `namespace`.
//! An object with `namespace` alone stands for an empty namespace.
//!
//! These are the only row formats that can hold every entry. The reader accepts both forms in either format,
//! and field names in any letter case. It refuses other fields, because their contents would be lost, unless
//! the user chose the fields. If a field occurs twice, the last one counts, with a note.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, BufRead, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pentad_keyspace::Expiry;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::formats::columns::{HOW_TO_CHOOSE, LISTED_MAX, listed};
use crate::formats::members::{Members, Nulls, bytes_of, parse};
use crate::formats::objects::{Objects, commas, compact};
use crate::formats::rows::{check_text, shown};
use crate::formats::{Choice, Dialect, Entry, ReadRows, Row, RowError, WriteError, WriteRows};
use crate::text::human::count;
use crate::text::json::write_fields;

/// The fields of an entry.
pub(crate) const FIELDS: [&str; 6] =
    ["key", "key_base64", "value", "value_base64", "expires_ns", "namespace"];

/// The longest name of a namespace that a store accepts, in bytes.
const NAMESPACE_BYTES_MAX: usize = 255;

/// Reads objects.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    objects: Objects<R>,
    fields: Fields,
    /// The last object that was read as a data frame.
    frame: Option<Frame>,
}

/// An object of columns, converted to one object for each row.
#[derive(Debug)]
struct Frame {
    /// The line on which the object of columns begins.
    line: u64,
    remaining_rows: std::vec::IntoIter<Vec<u8>>,
}

/// Converts the fields of objects to entries.
#[derive(Debug, Default)]
struct Fields {
    choice: Choice,
    takes_namespaces: bool,
    /// The names of the first fields that the user did not choose.
    left_out: BTreeSet<String>,
    nulls: Nulls,
    /// The first line with two fields of one name.
    repeated_field: Option<u64>,
    empty_namespaces: BTreeSet<String>,
}

impl<R: BufRead> Reader<R> {
    /// Reads the rows of `input`.
    pub(crate) fn new(input: R, dialect: Dialect, choice: Choice) -> Self {
        let fields = Fields { choice, takes_namespaces: dialect.namespaces, ..Fields::default() };
        Self { objects: Objects::new(input), fields, frame: None }
    }
}

impl<R: BufRead> ReadRows for Reader<R> {
    fn next_row(&mut self) -> Result<Option<Row>, RowError> {
        loop {
            let of_frame =
                self.frame.as_mut().and_then(|frame| Some((frame.line, frame.remaining_rows.next()?)));
            let (line, text) = match &of_frame {
                Some((line, text)) => (*line, &text[..]),
                None => match self.objects.next_object()? {
                    Some(object) => object,
                    None => return Ok(None),
                },
            };
            check_text(text, line)?;
            let malformed = |what| RowError::Malformed { line, what };
            let members = parse(text, line).map_err(malformed)?;
            // The map keeps one member for each name, so more commas than gaps between members reveal a repeated name.
            if commas(text) >= members.len().max(1) {
                self.fields.repeated_field.get_or_insert(line);
            }
            if of_frame.is_none() && is_frame(&members) {
                self.frame = Some(Frame { line, remaining_rows: rows_of_frame(&members)?.into_iter() });
            } else if let Some(row) = self.fields.row(members, text, line).map_err(malformed)? {
                return Ok(Some(row));
            }
        }
    }

    fn left_out(&self) -> Option<String> {
        listed(self.fields.left_out.iter().cloned())
    }

    fn notes(&self) -> Vec<String> {
        let frame = "each field was read as a column of a data frame, and each of its members as a row";
        let repeated = |line| format!("line {} has a duplicate field; the last one was used", count(line));
        let mut notes = Vec::new();
        if self.frame.is_some() {
            notes.push(frame.to_owned());
        }
        notes.extend(self.fields.repeated_field.map(repeated));
        notes.extend(self.fields.nulls.note());
        notes
    }

    fn empty_namespaces(&self) -> BTreeSet<String> {
        self.fields.empty_namespaces.clone()
    }
}

impl Fields {
    /// The entry of the object with these members and this source; `None` for an empty namespace.
    fn row(&mut self, mut members: Members<'_>, text: &[u8], line: u64) -> Result<Option<Row>, String> {
        // In the rows of other programs, a field `namespace` is a column like any other.
        let namespace = if self.choice.is_made() { None } else { take(&mut members, "namespace") };
        let namespace = namespace.map(|name| self.namespace(name)).transpose()?;
        if members.is_empty()
            && let Some(name) = namespace
        {
            self.empty_namespaces.insert(name);
            return Ok(None);
        }
        let key_name = self.choice.key.as_deref().unwrap_or("key");
        let value_name = self.choice.value.as_deref().unwrap_or("value");
        let (key, json) = take_bytes(&mut members, key_name)?;
        if json.get().starts_with(['{', '[', 'n']) {
            return Err(format!("{key_name:?} must be a string or a number"));
        }
        let value = if self.choice.row_as_json {
            compact(text)
        } else {
            let (value, json) = if key_name == value_name {
                (key.clone(), json)
            } else {
                take_bytes(&mut members, value_name)?
            };
            self.nulls.see(json, line);
            value
        };
        let expiry = match take(&mut members, "expires_ns").map(RawValue::get) {
            None | Some("null") => Expiry::Never,
            Some(time) => Expiry::At(
                time.parse()
                    .map_err(|_| "\"expires_ns\" must be a whole number of nanoseconds since 1970")?,
            ),
        };
        if !self.choice.row_as_json {
            self.leave_out(&members)?;
        }
        Ok(Some(Row { key, value, expiry, line, namespace }))
    }

    /// Records the fields that an entry does not use. Refuses them unless the user has chosen the fields.
    fn leave_out(&mut self, unused: &Members<'_>) -> Result<(), String> {
        for name in unused.keys() {
            if !self.choice.is_made() {
                return Err(format!(
                    "the field {} is not allowed in an entry; {HOW_TO_CHOOSE}",
                    shown(name.as_bytes())
                ));
            }
            if self.left_out.len() <= LISTED_MAX {
                self.left_out.insert(shown(name.as_bytes()));
            }
        }
        Ok(())
    }

    fn namespace(&self, name: &RawValue) -> Result<String, String> {
        if !self.takes_namespaces {
            return Err(
                "this row names its own namespace, so it cannot be imported into --namespace".to_owned()
            );
        }
        match serde_json::from_str::<String>(name.get()) {
            Ok(name) if (1..=NAMESPACE_BYTES_MAX).contains(&name.len()) => Ok(name),
            _ => Err(format!("\"namespace\" must be a string of 1 to {NAMESPACE_BYTES_MAX} bytes")),
        }
    }
}

/// Takes the field with this name, in any letter case.
fn take<'t>(members: &mut Members<'t>, name: &str) -> Option<&'t RawValue> {
    members.remove(name).or_else(|| {
        let other = members.keys().find(|other| other.trim().eq_ignore_ascii_case(name))?.clone();
        members.remove(&other)
    })
}

/// Takes the field `name`, which may be base64. Returns its bytes and its JSON.
fn take_bytes<'t>(members: &mut Members<'t>, name: &str) -> Result<(Vec<u8>, &'t RawValue), String> {
    let encoded_name = format!("{name}_base64");
    match (take(members, name), take(members, &encoded_name)) {
        (Some(json), None) => Ok((bytes_of(json)?, json)),
        (None, Some(json)) if json.get().starts_with('"') => {
            let bytes = STANDARD.decode(bytes_of(json)?);
            Ok((bytes.map_err(|error| format!("{encoded_name:?} is not base64: {error}"))?, json))
        }
        (None, Some(_)) => Err(format!("{encoded_name:?} must be a string")),
        (Some(_), Some(_)) => Err(format!("there are both {name:?} and {encoded_name:?}")),
        (None, None) => {
            let others = listed(members.keys().map(|other| shown(other.as_bytes())));
            let others = others.map(|others| format!(", but {others}")).unwrap_or_default();
            Err(format!("there is neither {name:?} nor {encoded_name:?}{others}; {HOW_TO_CHOOSE}"))
        }
    }
}

/// Whether every field is an object, as pandas writes the columns of a data frame. No row is like that,
/// because its key is not an object.
fn is_frame(members: &Members<'_>) -> bool {
    !members.is_empty() && members.values().all(|column| column.get().starts_with('{'))
}

/// Converts `{COLUMN: {ROW: FIELD}}` to an object for each row, in the order of the rows.
fn rows_of_frame(columns: &Members<'_>) -> Result<Vec<Vec<u8>>, RowError> {
    let mut rows: Vec<Vec<String>> = Vec::new();
    let mut positions = HashMap::new();
    for (name, column) in columns {
        let mut fields = Objects::of_members(column.get().as_bytes());
        while let Some((line, field)) = fields.next_object()? {
            for (label, json) in parse(field, line).map_err(|what| RowError::Malformed { line, what })? {
                let position = *positions.entry(label).or_insert(rows.len());
                rows.resize(rows.len().max(position + 1), Vec::new());
                rows[position].push(format!("{}:{json}", Value::from(&**name)));
            }
        }
    }
    Ok(rows.into_iter().map(|fields| format!("{{{}}}", fields.join(",")).into_bytes()).collect())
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

    fn write_object(
        &mut self,
        namespace: Option<&str>,
        entry: Option<Entry<'_>>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        if let Some(before) = &mut self.before {
            out.write_all(std::mem::replace(before, b",\n"))?;
        }
        out.write_all(b"{")?;
        if let Some(name) = namespace {
            write!(out, "\"namespace\":{}{}", Value::from(name), if entry.is_some() { "," } else { "" })?;
        }
        if let Some(entry) = entry {
            write_fields(out, entry.key, Some(entry.value), entry.deadline)?;
        }
        out.write_all(if self.before.is_some() { b"}" } else { b"}\n" })
    }
}

impl WriteRows for Writer {
    fn begin(&mut self, out: &mut dyn Write) -> io::Result<()> {
        if self.before.is_some() { out.write_all(b"[") } else { Ok(()) }
    }

    fn write_row(&mut self, entry: Entry<'_>, out: &mut dyn Write) -> Result<(), WriteError> {
        Ok(self.write_object(entry.namespace, Some(entry), out)?)
    }

    fn write_namespace(&mut self, name: &str, out: &mut dyn Write) -> io::Result<()> {
        self.write_object(Some(name), None, out)
    }

    fn end(&mut self, out: &mut dyn Write) -> io::Result<()> {
        if self.before.is_some() { out.write_all(b"]\n") } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::formats::Format;
    use crate::formats::rows::tests::{malformed, read_all, write_all};

    #[test]
    fn strings_base64_and_deadlines_are_read() {
        let text = br#"
            {"value": "\u00e9\n", "key": "k"}

            {"key_base64": "/w==", "value": "", "expires_ns": 7}"#;
        let mut rows = Reader::new(&text[..], Dialect::EXACT, Choice::default());
        let first = rows.next_row().unwrap().unwrap();
        assert_eq!((&first.key[..], &first.value[..], first.line), (&b"k"[..], "é\n".as_bytes(), 2));
        let second = rows.next_row().unwrap().unwrap();
        assert_eq!((&second.key[..], second.expiry, second.line), (&b"\xff"[..], Expiry::At(7), 4));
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
    fn invalid_entries_are_named() {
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
