//! Converts the rows of a typed table between their stored form and that of `put`, `import` and `export`.
//!
//! Invariants: an exported row imports as the same bytes. A table that has rows keeps its key type.

use pentad_any::recorded_key_type;
use pentad_keyspace::tables::{CATALOG, catalog_key, is_catalog_record};
use pentad_keyspace::{Batch, Blocking, Bytes, KeyRange, Lookup, Scan, escape_key, wait};
use serde_json::value::RawValue;

use super::{RAW, Table, start_of};
use crate::args::{Codec, TableArgs};
use crate::error::{Failure, Result};
use crate::output::{shell_option, shell_word};
use crate::place::Place;
use crate::text::table_keys::KeyFormat;

/// The first byte of a value in postcard; see `docs/format.md`.
const POSTCARD: u8 = 0xf5;

/// A table, and the form of its values.
pub(crate) struct TableRows {
    table: Table,
    codec: Codec,
    /// Whether the key type must be recorded before the first row.
    is_new: bool,
}

impl TableRows {
    /// The rows of `table`, for an export.
    pub(crate) fn of(place: &Place, table: Table) -> Result<Self> {
        let codec = first_codec(place, &table.start)?.unwrap_or(Codec::Json);
        Ok(Self { table, codec, is_new: false })
    }

    /// The table that the arguments name, for writing.
    pub(crate) fn target(place: &Place, arguments: &TableArgs) -> Result<Option<Self>> {
        let Some(name) = &arguments.name else { return Ok(None) };
        // The copy releases its view at the end, so that a long import holds back no compaction.
        let place = &place.clone();
        let start = start_of(name);
        let found = first_codec(place, &start)?;
        let codec = arguments.codec.or(found).unwrap_or(Codec::Json);
        let Some(key_type) = &arguments.key_type else {
            let table = Table::open(place, name).map_err(|failure| match failure {
                Failure::Absent(text) => Failure::Absent(format!("{text}; --key-type creates it")),
                failure => failure,
            })?;
            return Ok(Some(Self { table, codec, is_new: false }));
        };
        let format = KeyFormat::new(key_type);
        match wait(recorded_key_type(place.held()?, place.name(), name))? {
            Some(recorded) if recorded == *key_type => {}
            Some(recorded) if found.is_some() => {
                let text = format!("the table {name:?} has keys of the type {recorded:?}, not {key_type:?}");
                return Err(Failure::Usage(text));
            }
            _ if format.unknown_part().is_some()
                || !is_catalog_record(&catalog_key("", &start), key_type.as_bytes()) =>
            {
                return Err(Failure::Usage(format!(
                    "{key_type:?} is not a key type; its parts are str, bytes, u8 to u128, i8 to i128, f32, f64, \
                     bool, char, Uuid or [LENGTH], with commas between them"
                )));
            }
            _ => {}
        }
        let table = Table { start, key_type: Some(key_type.clone()), format };
        Ok(Some(Self { table, codec, is_new: found.is_none() }))
    }

    /// Records the key type of a new table. The record binds nobody until the table has a row.
    pub(crate) fn record(&self, place: &Place) -> Result<()> {
        if self.is_new
            && let Some(key_type) = &self.table.key_type
        {
            let mut batch = Batch::new();
            batch.in_namespace(CATALOG).put(catalog_key(place.name(), &self.table.start), key_type.clone());
            wait(place.namespace(CATALOG, true))?;
            place.commit_blocking(batch)?;
        }
        Ok(())
    }

    /// The stored key for its text.
    pub(crate) fn stored_key(&self, text: &[u8]) -> Result<Vec<u8>, String> {
        let key =
            self.table.format.parse_new(text).map_err(|why| format!("key {}: {why}", escape_key(text)))?;
        Ok([&self.table.start[..], &key].concat())
    }

    /// The bytes before each value, if values need no check and so can be streamed.
    pub(crate) fn raw_marker(&self) -> Option<&'static [u8]> {
        (self.codec == Codec::Raw).then_some(&[RAW])
    }

    /// The stored form of a value.
    pub(crate) fn stored_value(&self, mut value: Vec<u8>) -> Result<Vec<u8>, String> {
        if self.codec == Codec::Raw {
            value.insert(0, RAW);
        } else if !matches!(value.first(), Some(&(POSTCARD | RAW)))
            && let Err(error) = serde_json::from_slice::<&RawValue>(&value)
        {
            return Err(format!(
                "the value is not JSON ({error}); text needs double quotes, and a table of raw bytes --codec raw"
            ));
        }
        Ok(value)
    }

    /// The key and the value of a stored row in an export.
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

/// The codec of the first readable row whose key begins with `start`.
fn first_codec(place: &Place, start: &[u8]) -> Result<Option<Codec>> {
    let read = |key: &[u8]| -> Result<Option<Bytes>> {
        Ok(place.pieces(Lookup::Key(key))?.and_then(|pieces| Blocking(pieces).next()).transpose()?)
    };
    for row in place.rows(Scan::keys(KeyRange::prefix(start)))? {
        match row.map_err(Failure::from).and_then(|row| read(&row.key)) {
            Ok(Some(piece)) if piece.first() == Some(&RAW) => return Ok(Some(Codec::Raw)),
            Ok(_) => return Ok(Some(Codec::Json)),
            // A put may replace the damaged row, and an export reports it.
            Err(failure) if failure.is_damage() => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(None)
}
