//! The formats `jsonl`, with one object per line, and `json`, with the same objects in one array. `import`
//! uses the `Reader`, and `export` the `Writer`. These are the only row formats that can hold every entry:
//!
//! ```text
//! {"key":"tea","value":"3"}
//! {"key_base64":"/w==","value_base64":"/g=="}      bytes that are not UTF-8
//! {"namespace":"shop","key":"tea","value":"3","expires_ns":7}
//! {"namespace":"empty"}                            a namespace without entries
//! ```
//!
//! The reader accepts lines and arrays in either format. It takes one object at a time, parses it into its
//! members, whose values stay unparsed, and lets `RowBuilder` convert them to an entry. An object whose
//! members are all objects is a data frame of pandas, `{COLUMN: {ROW: FIELD}}`. The reader turns it into one
//! object for each row, and reads those next.
//!
//! Field names may have any letter case. The reader refuses other fields, because their contents would be
//! lost, unless the user chose the fields with `--key`, `--value` or `--row-as-json`. If a field occurs
//! twice, the last one counts, with a note.
//!
//! Such a *choice* changes the meaning of the other fields:
//!
//! | field | without a choice | `--key` or `--value` | `--row-as-json` |
//! | --- | --- | --- | --- |
//! | `namespace` | names the namespace | left out, with a note | part of the value |
//! | `expires_ns` | the deadline | the deadline | the deadline, and part of the value |
//! | any other | refused | left out, with a note | part of the value |

use std::collections::{BTreeSet, HashMap};
use std::io::{self, BufRead, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pentad_keyspace::Expiry;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::formats::columns::{HOW_TO_CHOOSE, LISTED_MAX, list_columns};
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

/// Reads an entry from each object.
#[derive(Debug)]
pub(crate) struct Reader<R> {
    objects: Objects<R>,
    builder: RowBuilder,
    /// The last object that was read as a data frame. It stays after its last row, so that `notes` can
    /// mention it.
    frame: Option<Frame>,
}

/// An object of columns, converted to one object for each row.
#[derive(Debug)]
struct Frame {
    /// The line on which the object of columns begins.
    line: u64,
    remaining_rows: std::vec::IntoIter<Vec<u8>>,
}

impl Frame {
    /// The next row as the text of an object, with the line of the frame.
    fn next_object(&mut self) -> Option<(u64, Vec<u8>)> {
        let text = self.remaining_rows.next()?;
        Some((self.line, text))
    }
}

/// Converts the members of objects to entries, and collects the facts for the notes of the import.
#[derive(Debug, Default)]
struct RowBuilder {
    /// The fields that the user chose as key and value.
    choice: Choice,
    /// Whether a row may name its namespace. It may not if the import goes into `--namespace`.
    allows_namespaces: bool,
    /// The names of the first fields that the user did not choose.
    left_out: BTreeSet<String>,
    /// Counts the values that were `null`.
    nulls: Nulls,
    /// The first line with two fields of one name.
    repeated_field_line: Option<u64>,
    /// The namespaces that an object has named without an entry.
    empty_namespaces: BTreeSet<String>,
}

impl<R: BufRead> Reader<R> {
    pub(crate) fn new(input: R, dialect: Dialect, choice: Choice) -> Self {
        let builder = RowBuilder { choice, allows_namespaces: dialect.namespaces, ..RowBuilder::default() };
        Self { objects: Objects::new(input), builder, frame: None }
    }
}

impl<R: BufRead> ReadRows for Reader<R> {
    fn next_row(&mut self) -> Result<Option<Row>, RowError> {
        loop {
            // The remaining rows of a data frame come before the next object of the input.
            let frame_row = self.frame.as_mut().and_then(Frame::next_object);
            let (line, text) = match &frame_row {
                Some((line, text)) => (*line, &text[..]),
                None => match self.objects.next_object()? {
                    Some(object) => object,
                    None => return Ok(None),
                },
            };
            check_text(text, line)?;
            let malformed = |what| RowError::Malformed { line, what };
            let members = parse(text, line).map_err(malformed)?;
            // The map keeps one member for each name. So a name was repeated if the text has more commas
            // between members than the map needs.
            let expected_commas = members.len().saturating_sub(1);
            if commas(text) > expected_commas {
                self.builder.repeated_field_line.get_or_insert(line);
            }
            // A row of a frame is never expanded again. A new frame and a bare namespace yield no entry, so
            // the loop goes on.
            if frame_row.is_none() && is_frame(&members) {
                self.frame = Some(Frame { line, remaining_rows: rows_of_frame(&members)?.into_iter() });
            } else if let Some(row) = self.builder.row(members, text, line).map_err(malformed)? {
                return Ok(Some(row));
            }
        }
    }

    fn left_out(&self) -> Option<String> {
        list_columns(self.builder.left_out.iter().cloned())
    }

    fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.frame.is_some() {
            let note = "each field was read as a column of a data frame, and each of its members as a row";
            notes.push(note.to_owned());
        }
        if let Some(line) = self.builder.repeated_field_line {
            notes.push(format!("line {} has a duplicate field; the last one was used", count(line)));
        }
        notes.extend(self.builder.nulls.note());
        notes
    }

    fn empty_namespaces(&self) -> BTreeSet<String> {
        self.builder.empty_namespaces.clone()
    }
}

impl RowBuilder {
    /// The entry of an object, or `None` if the object only names a namespace. `text` is the whole object.
    ///
    /// Each step removes its field from `members`, so the unused fields remain at the end.
    fn row(&mut self, mut members: Members<'_>, text: &[u8], line: u64) -> Result<Option<Row>, String> {
        let namespace = self.take_namespace(&mut members)?;
        if members.is_empty()
            && let Some(name) = namespace
        {
            self.empty_namespaces.insert(name);
            return Ok(None);
        }

        let key_name = self.choice.key.as_deref().unwrap_or("key");
        let value_name = self.choice.value.as_deref().unwrap_or("value");
        let (key, key_json) = take_bytes(&mut members, key_name)?;
        // These characters begin an object, an array and `null`.
        if key_json.get().starts_with(['{', '[', 'n']) {
            return Err(format!("{key_name:?} must be a string or a number"));
        }
        let value = if self.choice.row_as_json {
            compact(text)
        } else if key_name == value_name {
            // One field is both the key and the value, and it has left `members` already.
            key.clone()
        } else {
            let (value, value_json) = take_bytes(&mut members, value_name)?;
            self.nulls.see(value_json, line);
            value
        };
        let expiry = take_expiry(&mut members)?;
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
            // The note lists `LISTED_MAX` names. One more name makes it end with an ellipsis.
            if self.left_out.len() <= LISTED_MAX {
                self.left_out.insert(shown(name.as_bytes()));
            }
        }
        Ok(())
    }

    /// Removes the field `namespace`, and returns the name in it.
    fn take_namespace(&self, members: &mut Members<'_>) -> Result<Option<String>, String> {
        // If the user chose fields, the rows come from another program, and `namespace` is an ordinary
        // column.
        if self.choice.is_made() {
            return Ok(None);
        }
        let Some(json) = take(members, "namespace") else { return Ok(None) };
        if !self.allows_namespaces {
            return Err(
                "this row names its own namespace, so it cannot be imported into --namespace".to_owned()
            );
        }
        match serde_json::from_str::<String>(json.get()) {
            Ok(name) if (1..=NAMESPACE_BYTES_MAX).contains(&name.len()) => Ok(Some(name)),
            _ => Err(format!("\"namespace\" must be a string of 1 to {NAMESPACE_BYTES_MAX} bytes")),
        }
    }
}

/// Removes the field `name`, and returns its JSON. Without an exact match, letter case and spaces around the
/// name are ignored.
fn take<'t>(members: &mut Members<'t>, name: &str) -> Option<&'t RawValue> {
    if let Some(json) = members.remove(name) {
        return Some(json);
    }
    let similar_name = members.keys().find(|candidate| candidate.trim().eq_ignore_ascii_case(name))?.clone();
    members.remove(&similar_name)
}

/// Removes the field `expires_ns`, and returns the deadline in it.
fn take_expiry(members: &mut Members<'_>) -> Result<Expiry, String> {
    match take(members, "expires_ns").map(RawValue::get) {
        None | Some("null") => Ok(Expiry::Never),
        Some(time) => match time.parse() {
            Ok(deadline) => Ok(Expiry::At(deadline)),
            Err(_) => Err("\"expires_ns\" must be a whole number of nanoseconds since 1970".to_owned()),
        },
    }
}

/// Removes the field `name` or `name_base64`; the object must have exactly one of them. Returns the bytes to
/// store, and the JSON of the field.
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
            let present = list_columns(members.keys().map(|member| shown(member.as_bytes())));
            let but_present = present.map(|list| format!(", but {list}")).unwrap_or_default();
            Err(format!("there is neither {name:?} nor {encoded_name:?}{but_present}; {HOW_TO_CHOOSE}"))
        }
    }
}

/// Whether every field is an object, as pandas writes the columns of a data frame. No row is like that,
/// because its key is not an object.
fn is_frame(members: &Members<'_>) -> bool {
    !members.is_empty() && members.values().all(|column| column.get().starts_with('{'))
}

/// Converts a data frame to an object for each row, in the order in which the rows first appear.
///
/// `{"a": {"0": 1, "1": 2}, "b": {"0": 3, "1": 4}}` has the row labels `0` and `1`. It becomes
/// `{"a":1,"b":3}` and `{"a":2,"b":4}`.
fn rows_of_frame(columns: &Members<'_>) -> Result<Vec<Vec<u8>>, RowError> {
    // Each row is a list of members, as texts such as `"a":1`.
    let mut rows: Vec<Vec<String>> = Vec::new();
    let mut row_index_by_label = HashMap::new();
    for (column_name, column) in columns {
        // `cells` returns each member of the column as an object of its own. That keeps the order of the
        // input, which a map of all members would lose.
        let mut cells = Objects::of_members(column.get().as_bytes());
        while let Some((line, cell)) = cells.next_object()? {
            let members = parse(cell, line).map_err(|what| RowError::Malformed { line, what })?;
            for (label, json) in members {
                let row_index = *row_index_by_label.entry(label).or_insert(rows.len());
                if row_index == rows.len() {
                    rows.push(Vec::new());
                }
                rows[row_index].push(format!("{}:{json}", Value::from(column_name.as_str())));
            }
        }
    }
    Ok(rows.into_iter().map(|members| format!("{{{}}}", members.join(",")).into_bytes()).collect())
}

/// Writes an object for each entry.
#[derive(Debug)]
pub(crate) struct Writer {
    /// Whether the objects form an array, as in `json`.
    is_array: bool,
    /// Whether an object has been written, so that the next object of an array needs a comma before it.
    has_objects: bool,
}

impl Writer {
    /// Writes one object per line.
    pub(crate) fn lines() -> Self {
        Self { is_array: false, has_objects: false }
    }

    /// Writes one array, with one object per line.
    pub(crate) fn array() -> Self {
        Self { is_array: true, has_objects: false }
    }

    /// Writes one object. Without an `entry`, it stands for an empty namespace.
    fn write_object(
        &mut self,
        namespace: Option<&str>,
        entry: Option<Entry<'_>>,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        if self.is_array && self.has_objects {
            out.write_all(b",\n")?;
        }
        self.has_objects = true;
        out.write_all(b"{")?;
        if let Some(name) = namespace {
            let comma = if entry.is_some() { "," } else { "" };
            write!(out, "\"namespace\":{}{comma}", Value::from(name))?;
        }
        if let Some(entry) = entry {
            write_fields(out, entry.key, Some(entry.value), entry.deadline)?;
        }
        out.write_all(if self.is_array { b"}" } else { b"}\n" })
    }
}

impl WriteRows for Writer {
    fn begin(&mut self, out: &mut dyn Write) -> io::Result<()> {
        if self.is_array { out.write_all(b"[") } else { Ok(()) }
    }

    fn write_row(&mut self, entry: Entry<'_>, out: &mut dyn Write) -> Result<(), WriteError> {
        Ok(self.write_object(entry.namespace, Some(entry), out)?)
    }

    fn write_namespace(&mut self, name: &str, out: &mut dyn Write) -> io::Result<()> {
        self.write_object(Some(name), None, out)
    }

    fn end(&mut self, out: &mut dyn Write) -> io::Result<()> {
        if self.is_array { out.write_all(b"]\n") } else { Ok(()) }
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
        // The text begins with a line break, so its objects are on lines 2 and 4. `/w==` is the byte 0xff.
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
            // A valid row comes first, so the error must name line 2.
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
