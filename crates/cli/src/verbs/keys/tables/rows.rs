//! Converts the rows of a typed table between their stored form and their form in `put`, `import` and
//! `export`.
//!
//! The stored key is the table's prefix and the key, encoded by the table's key type. Outside the store, the
//! key is text.
//!
//! The stored value is JSON, or a marker byte and then postcard or raw bytes. The *codec* says how values
//! look outside the store:
//!
//! - With `Codec::Json`, a value has its stored form, including any marker.
//! - With `Codec::Raw`, a value is raw bytes. A write adds the marker, and an export removes it.
//!
//! Invariants: an exported row imports as the same bytes, unless an older version has stored -0.0 or NaN in its key.
//! A table that has rows keeps its key type.

use pentad_any::{FloatKeys, recorded_key_type};
use pentad_keyspace::tables::{CATALOG, catalog_key, is_definition};
use pentad_keyspace::{Batch, Blocking, Bytes, KeyRange, Lookup, Scan, escape_key, wait};
use serde_json::value::RawValue;

use super::{RAW, Table, key_prefix_of};
use crate::args::{Codec, TableArgs};
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::terminal::output::{shell_option, shell_word};
use crate::text::table_keys::KeyFormat;

/// The marker in front of a value in postcard; see `docs/format.md`.
const POSTCARD: u8 = 0xf5;

/// A table, and the form of its values.
pub(crate) struct TableRows {
    table: Table,
    codec: Codec,
    /// Whether the key type must be recorded before the first row.
    is_new: bool,
}

impl TableRows {
    /// The rows of `table`, for an export or an increment.
    pub(crate) fn of(place: &Place, table: Table) -> Result<Self> {
        let codec = first_codec(place, &table.start)?.unwrap_or(Codec::Json);
        Ok(Self { table, codec, is_new: false })
    }

    /// The table of `--table`, for writing; `None` without that option. The table must exist, unless
    /// `--key-type` is given. Without `--codec`, the first row of the table decides the codec.
    pub(crate) fn target(place: &Place, arguments: &TableArgs) -> Result<Option<Self>> {
        let Some(name) = &arguments.name else { return Ok(None) };
        // A place keeps its view until it is dropped. These reads use a clone, so that no view holds back
        // compaction during a long import.
        let without_view = place.clone();
        let place = &place.clone();
        let start = key_prefix_of(name);
        let codec_of_rows = first_codec(place, &start)?;
        let has_rows = codec_of_rows.is_some();
        let codec = arguments.codec.or(codec_of_rows).unwrap_or(Codec::Json);
        let Some(key_type) = &arguments.key_type else {
            let table = Table::open_without_view(&without_view, name).map_err(|failure| match failure {
                Failure::Absent(text) => Failure::Absent(format!("{text}; --key-type creates it")),
                failure => failure,
            })?;
            return Ok(Some(Self { table, codec, is_new: false }));
        };

        let format = KeyFormat::new(key_type);
        match wait(recorded_key_type(place.held()?, place.name(), name))? {
            Some(recorded) if recorded == *key_type => {}
            Some(recorded) if has_rows => {
                let text = format!("the table {name:?} has keys of the type {recorded:?}, not {key_type:?}");
                return Err(Failure::Usage(text));
            }
            // The table has no definition yet, or has no rows and may change its key type.
            _ => check_key_type(key_type, &format, &start)?,
        }
        let table = Table { start, key_type: Some(key_type.clone()), format, place: without_view };
        Ok(Some(Self { table, codec, is_new: !has_rows }))
    }

    /// Records the key type of a new table in the catalog. Until the table has a row, another writer may
    /// still replace that definition.
    pub(crate) fn record(&self, place: &Place) -> Result<()> {
        if self.is_new
            && let Some(key_type) = &self.table.key_type
        {
            let mut batch = Batch::new();
            batch.in_namespace(CATALOG).put(catalog_key(place.name(), &self.table.start), key_type.clone());
            wait(place.open_namespace(CATALOG))?;
            place.commit_blocking(batch)?;
        }
        Ok(())
    }

    /// Converts the text of a key to a stored key.
    pub(crate) fn stored_key(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        let refused = |why: &str| format!("key {}: {why}", escape_key(text));
        let key = self.table.format.parse_new(text).map_err(|why| refused(&why))?;
        let literal = [&self.table.start[..], &key].concat();
        if self.table.floats().has_nan(&literal) {
            return Err(refused(FloatKeys::NAN_REFUSAL));
        }
        self.table.key_of_row(literal).map_err(|failure| refused(&failure.to_string()))
    }

    /// Formats a stored key for a message.
    pub(crate) fn describe(&self, key: &[u8]) -> String {
        let text = self.table.format.show(&key[self.table.start.len()..]);
        escape_key(text.as_ref().map_or(key, String::as_bytes))
    }

    /// The marker to put before each value, if the values are raw bytes. Such values need no check, so the
    /// caller can stream them instead of calling `Self::stored_value`.
    pub(crate) fn raw_marker(&self) -> Option<&'static [u8]> {
        (self.codec == Codec::Raw).then_some(&[RAW])
    }

    /// Converts a value to its stored form. Fails if it should be JSON and is not.
    pub(crate) fn stored_value(&self, mut value: Vec<u8>) -> Result<Vec<u8>, String> {
        if self.codec == Codec::Raw {
            value.insert(0, RAW);
            return Ok(value);
        }
        // An export leaves the markers on such values, so they have their stored form already.
        let has_marker = matches!(value.first(), Some(&(POSTCARD | RAW)));
        if !has_marker && let Err(error) = serde_json::from_slice::<&RawValue>(&value) {
            return Err(format!(
                "the value is not JSON ({error}); text needs double quotes, and a table of raw bytes \
                 --codec raw"
            ));
        }
        Ok(value)
    }

    /// Converts a stored row to its key and value in an export. An error says why the row does not fit.
    pub(crate) fn exported(&self, key: &[u8], value: Bytes) -> Result<(Bytes, Bytes), &'static str> {
        let text = self.table.format.show(&key[self.table.start.len()..]);
        let text = text.ok_or("it does not have the key type of its table; export without --table")?;
        match (self.codec, value.first()) {
            (Codec::Json, _) => Ok((text.into(), value)),
            (Codec::Raw, Some(&RAW)) => Ok((text.into(), value.slice(1..))),
            (Codec::Raw, _) => Err("its table mixes raw values with others; export without --table"),
        }
    }

    /// Says how to import an export of the table `name`.
    pub(crate) fn import_note(&self, name: &str) -> String {
        let mut options = shell_option("--table", name.as_ref());
        // `--key-type` cannot create a table with a type that this command does not know.
        let has_unknown_part = self.table.format.unknown_part().is_some();
        let key_type = if has_unknown_part { None } else { self.table.key_type.as_ref() };
        if let Some(key_type) = key_type {
            options += &format!(" --key-type {}", shell_word(key_type));
        }
        options += if self.codec == Codec::Raw { " --codec raw" } else { " --codec json" };
        let target = if key_type.is_some() { "" } else { " into an existing table" };
        format!("import these rows{target} with {options}")
    }
}

/// Refuses a `key_type` that this command does not know, or that the catalog cannot record for the table with
/// the prefix `start`. `format` is the parsed `key_type`.
fn check_key_type(key_type: &str, format: &KeyFormat, start: &[u8]) -> Result<()> {
    let are_parts_known = format.unknown_part().is_none();
    if are_parts_known && is_definition(&catalog_key("", start), key_type.as_bytes()) {
        return Ok(());
    }
    Err(Failure::Usage(format!(
        "{key_type:?} is not a key type; its parts are str, bytes, u8 to u128, i8 to i128, f32, f64, \
         bool, char, Uuid or [LENGTH], with commas between them"
    )))
}

/// The codec of the first readable row whose key begins with `start`. `None` if there is no such row.
fn first_codec(place: &Place, start: &[u8]) -> Result<Option<Codec>> {
    // A value may be huge, and its first piece has the marker.
    let first_piece_of = |key: &[u8]| -> Result<Option<Bytes>> {
        let Some(pieces) = place.pieces(Lookup::Key(key))? else { return Ok(None) };
        Ok(Blocking(pieces).next().transpose()?)
    };
    for row in place.rows(Scan::keys(KeyRange::prefix(start)))? {
        match row.map_err(Failure::from).and_then(|row| first_piece_of(&row.key)) {
            Ok(Some(piece)) if piece.first() == Some(&RAW) => return Ok(Some(Codec::Raw)),
            Ok(_) => return Ok(Some(Codec::Json)),
            // Damage must not fail the verb here: a put may replace the row, and an export reports it later.
            Err(failure) if failure.is_damage() => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(None)
}
