//! Converts the rows of a JSON text to entries. These are the rows that `export` writes:
//!
//! ```text
//! {"key":"tea","value":"3"}
//! {"key_base64":"/w==","value_base64":"/g=="}      bytes that are not UTF-8
//! {"namespace":"shop","key":"tea","value":"3","expires_ns":7}
//! {"namespace":"empty"}                            a namespace without entries
//! ```
//!
//! Names may have any letter case. Other members are refused, unless the user has chosen the key or the value;
//! `namespace` is then an ordinary member too. The reader also takes one *object of entries*, such as
//! `{"tea": 3}`, a data frame, and the rows of Consul and etcd, which have base64 under the plain names.
//!
//! Invariant: a string becomes its text. Any other value keeps its JSON as written, without white space, so
//! that no number loses a digit.

use std::collections::BTreeMap;
use std::io::BufRead;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use pentad_keyspace::Expiry;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::formats::columns::{HOW_TO_CHOOSE, list_columns};
use crate::formats::json_stream::{self, Shape};
use crate::formats::rows::Visit;
use crate::formats::table::is_number_of_row;
use crate::formats::{Dialect, Format, Item, Row, RowError, shown};

/// The members of a row.
const NAMES: [&str; 6] = ["key", "key_base64", "value", "value_base64", "expires_ns", "namespace"];
/// The members of Consul and etcd that describe the history of a row in its old store.
const HISTORY: [&str; 6] =
    ["create_revision", "mod_revision", "version", "CreateIndex", "ModifyIndex", "LockIndex"];
/// The longest name of a namespace that a store accepts, in bytes.
const NAMESPACE_BYTES_MAX: usize = 255;

/// The unparsed values of an object, by name. Each step takes its member out, so the unused ones remain.
struct Members<'t>(BTreeMap<String, &'t RawValue>);

pub(super) fn read(
    format: Format,
    dialect: &Dialect,
    input: &mut dyn BufRead,
    visit: Visit<'_>,
) -> Result<(), RowError> {
    let shape = match format {
        Format::Etcd => Shape::Etcd,
        _ if dialect.members => Shape::Members,
        Format::Jsonl => Shape::Lines,
        _ => Shape::Sequence,
    };
    json_stream::split(input, shape, &mut |line, name, json| {
        let malformed = |what| RowError::Malformed { line, what };
        if let Some(name) = name {
            return visit(entry_of_member(name, json, dialect, line).map_err(malformed)?);
        }
        let members = Members::of(json.get()).map_err(malformed)?;
        if matches!(format, Format::Consul | Format::Etcd) {
            return visit(foreign_item(members, format, dialect, line).map_err(malformed)?);
        }
        if !members.is_frame() || members.0.contains_key("header") {
            return visit(item(members, json.get(), dialect, line).map_err(malformed)?);
        }
        rows_of_frame(&members, dialect).map_err(malformed)?.iter().try_for_each(|text| {
            visit(
                Members::of(text)
                    .and_then(|members| item(members, text, dialect, line))
                    .map_err(malformed)?,
            )
        })
    })
}

/// Whether a JSON text that begins with `start` is one object of entries. `{"a": 1, "b": 2}` is such an object,
/// whereas `{"key": "a", "value": 1}` is a row, with or without further members.
pub(crate) fn is_object_of_entries(start: &[u8]) -> bool {
    let (members, result) = json_stream::members(start);
    let names = Vec::from_iter(members.iter().map(|(name, _)| name.trim().to_ascii_lowercase()));
    let has = |wanted: &str| names.iter().any(|name| name.trim_suffix("_base64") == wanted);
    let is_of_etcd =
        members.iter().any(|(name, json)| name == "header" && json.get().contains("\"revision\""));
    let is_row = is_of_etcd || (has("key") && has("value"));
    let has_other_name = names.iter().any(|name| !NAMES.contains(&&**name));
    // `start` may end anywhere. Any other error may mean that further rows follow.
    match result {
        Ok(()) => !is_row,
        Err(error) => error.is_eof() && has_other_name && !is_row,
    }
}

fn entry_of_member(name: String, json: &RawValue, dialect: &Dialect, line: u64) -> Result<Item, String> {
    let value = value_of(json, dialect)?;
    if !dialect.exact && json.get().starts_with('[') && value.to_ascii_lowercase().starts_with(b"[{\"key\":")
    {
        let name = shown(name.as_bytes());
        return Err(format!(
            "{name} may hold the rows; import only that array, or store it as one value with --exact"
        ));
    }
    if !dialect.exact && json.get().starts_with('{') && value.starts_with(b"{\"0\":") {
        let name = shown(name.as_bytes());
        return Err(format!(
            "{name} may be a column of a data frame; {HOW_TO_CHOOSE}; --exact stores it as one value"
        ));
    }
    Ok(Item::Entry(Row::new(name.into_bytes(), value, line)))
}

/// The item of an object with this `text`.
fn item(mut members: Members<'_>, text: &str, dialect: &Dialect, line: u64) -> Result<Item, String> {
    let choice = &dialect.choice;
    let namespace = if choice.is_made() { None } else { members.take_namespace()? };
    if members.0.is_empty()
        && let Some(name) = namespace
    {
        return Ok(Item::Namespace { name, line });
    }
    let key_name = choice.key.as_deref().unwrap_or("key");
    let value_name = choice.value.as_deref().unwrap_or("value");
    let key = members.take_bytes(key_name, |json| match json.get().as_bytes()[0] {
        b'{' | b'[' | b'n' => Err(format!("{key_name:?} must be a string or a number")),
        _ => bytes_of(json),
    })?;
    let value = if choice.row_as_json {
        compact(text)
    } else if key_name == value_name {
        key.clone()
    } else {
        members.take_bytes(value_name, |json| value_of(json, dialect))?
    };
    let expiry = members.take_expiry()?;
    if !choice.is_made()
        && let Some(name) = members.0.keys().next()
    {
        return Err(format!("the field {} would be lost; {}", shown(name.as_bytes()), members.advice()));
    }
    Ok(Item::Entry(Row { key, value, expiry, line, namespace }))
}

/// The item of a row of Consul or etcd. Both omit a field that is empty, or make it `null`.
fn foreign_item(
    mut members: Members<'_>,
    format: Format,
    dialect: &Dialect,
    line: u64,
) -> Result<Item, String> {
    let key = members.take("key").ok_or("there is no \"key\"")?;
    let is_empty = |json: &RawValue| ["0", "\"0\"", "\"\"", "null"].contains(&json.get());
    members.0.retain(|name, json| !HISTORY.contains(&&**name) && !is_empty(json));
    let key = if format == Format::Etcd { from_base64("key", key)? } else { bytes_of(key)? };
    if members.take("lease").or(members.take("session")).is_some() {
        return Ok(Item::Leased(key));
    }
    let value = members.take("value").map(|json| from_base64("value", json)).transpose()?.unwrap_or_default();
    if dialect.choice.value.as_deref() != Some("value")
        && let Some(name) = members.0.keys().next()
    {
        return Err(format!("the field {} would be lost; --value value drops it", shown(name.as_bytes())));
    }
    Ok(Item::Entry(Row::new(key, value, line)))
}

impl<'t> Members<'t> {
    fn of(text: &'t str) -> Result<Self, String> {
        let (list, result) = json_stream::members(text.as_bytes());
        if result.is_err() {
            let text = shown(text.as_bytes());
            return Err(format!(
                "an entry is an object with \"key\" and \"value\"; this is not an object: {text}"
            ));
        }
        let mut members = BTreeMap::new();
        for (name, json) in list {
            if members.contains_key(&name) {
                return Err(format!("the field {} occurs twice; remove one", shown(name.as_bytes())));
            }
            members.insert(name, json);
        }
        Ok(Self(members))
    }

    /// Whether every member is an object, as pandas writes the columns of a data frame. No key is an object.
    fn is_frame(&self) -> bool {
        !self.0.is_empty() && self.0.values().all(|column| column.get().starts_with('{'))
    }

    /// Takes the member `name`. Without an exact match, letter case and spaces around the name are ignored.
    fn take(&mut self, name: &str) -> Option<&'t RawValue> {
        if let Some(json) = self.0.remove(name) {
            return Some(json);
        }
        let similar_name =
            self.0.keys().find(|candidate| candidate.trim().eq_ignore_ascii_case(name))?.clone();
        self.0.remove(&similar_name)
    }

    /// Takes `name`, which `convert` turns into bytes, or `name_base64`.
    fn take_bytes(
        &mut self,
        name: &str,
        convert: impl Fn(&RawValue) -> Result<Vec<u8>, String>,
    ) -> Result<Vec<u8>, String> {
        let encoded_name = format!("{name}_base64");
        match (self.take(name), self.take(&encoded_name)) {
            (Some(json), None) => convert(json),
            (None, Some(json)) => from_base64(&encoded_name, json),
            (Some(_), Some(_)) => Err(format!("there are both {name:?} and {encoded_name:?}")),
            (None, None) => {
                let present = list_columns(self.0.keys().map(|member| shown(member.as_bytes())));
                Err(format!(
                    "there is neither {name:?} nor {encoded_name:?}, but {present}; {}",
                    self.advice()
                ))
            }
        }
    }

    fn take_namespace(&mut self) -> Result<Option<String>, String> {
        let Some(json) = self.take("namespace") else { return Ok(None) };
        match serde_json::from_str::<String>(json.get()) {
            Ok(name) if (1..=NAMESPACE_BYTES_MAX).contains(&name.len()) => Ok(Some(name)),
            _ => Err(format!("\"namespace\" must be a string of 1 to {NAMESPACE_BYTES_MAX} bytes")),
        }
    }

    fn take_expiry(&mut self) -> Result<Expiry, String> {
        match self.take("expires_ns").map(RawValue::get) {
            None | Some("null") => Ok(Expiry::Never),
            Some(time) => time
                .parse()
                .map(Expiry::At)
                .map_err(|_| "\"expires_ns\" must be a whole number of nanoseconds since 1970".to_owned()),
        }
    }

    /// The options that read an object with these further members.
    fn advice(&self) -> String {
        let has = |wanted: &str| self.0.keys().any(|name| name.eq_ignore_ascii_case(wanted));
        if has("header") || has("mod_revision") {
            "--format etcd reads the whole output of etcdctl, and decodes its base64".to_owned()
        } else if has("flags") {
            format!(
                "--format consul reads an export of Consul, and decodes its base64; for other rows, {HOW_TO_CHOOSE}"
            )
        } else {
            HOW_TO_CHOOSE.to_owned()
        }
    }
}

/// Converts a data frame to an object for each row: `{"a": {"0": 1}, "b": {"0": 3}}` becomes `{"a":1,"b":3}`.
fn rows_of_frame(columns: &Members<'_>, dialect: &Dialect) -> Result<Vec<String>, String> {
    // With the length in front, row numbers sort by their value.
    let mut rows = BTreeMap::<(usize, String), Vec<String>>::new();
    for (name, column) in &columns.0 {
        for (label, json) in Members::of(column.get())?.0 {
            rows.entry((label.len(), label))
                .or_default()
                .push(format!("{}:{json}", Value::from(name.as_str())));
        }
    }
    let mut labels = rows.keys().zip(0..).filter(|_| !dialect.choice.is_made());
    if let Some(((_, label), _)) =
        labels.find(|((_, label), index)| !is_number_of_row(label.as_bytes(), *index))
    {
        return Err(format!("the label {} of a row would be lost; {HOW_TO_CHOOSE}", shown(label.as_bytes())));
    }
    Ok(rows.into_values().map(|members| format!("{{{}}}", members.join(","))).collect())
}

/// The bytes to store as the value of an entry.
fn value_of(json: &RawValue, dialect: &Dialect) -> Result<Vec<u8>, String> {
    match (json.get(), &dialect.null) {
        ("null", Some(text)) => Ok(text.clone().into_bytes()),
        ("null", None) => {
            Err("the value is null; --null TEXT stores that text instead, as in --null ''".to_owned())
        }
        _ => bytes_of(json),
    }
}

fn bytes_of(json: &RawValue) -> Result<Vec<u8>, String> {
    let text = json.get();
    if !text.starts_with('"') {
        return Ok(compact(text));
    }
    let refused = |error| format!("it is not JSON: {error} of {}", shown(text.as_bytes()));
    serde_json::from_str(text).map(String::into_bytes).map_err(refused)
}

fn from_base64(name: &str, json: &RawValue) -> Result<Vec<u8>, String> {
    if !json.get().starts_with('"') {
        return Err(format!("{name:?} must be a string"));
    }
    STANDARD.decode(bytes_of(json)?).map_err(|error| format!("{name:?} is not base64: {error}"))
}

/// Valid JSON without the white space between its tokens. `serde_json` would also round numbers and sort members.
fn compact(json: &str) -> Vec<u8> {
    let (mut is_in_string, mut is_escaped) = (false, false);
    let is_kept = |byte: &u8| {
        is_in_string ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_in_string || !byte.is_ascii_whitespace()
    };
    json.bytes().filter(is_kept).collect()
}
