//! `Table`, which serves the option `--table`. The module `listing` has the verb `tables`.
//!
//! The rows of a typed table are ordinary entries. The *stored key* of a row is the name of the table, a zero
//! byte, and the encoded key of the row. An internal namespace records the key type of each table, such as
//! `u64` or a tuple of several parts. With that type, the command converts between a stored key and its text,
//! in which commas separate the parts: `7,ada`.

mod listing;
mod rows;

use std::ffi::OsStr;

use pentad_any::{FloatKeys, recorded_key_type};
use pentad_keyspace::{Bytes, KeyRange, Lookup, Scan, WatchFilter, wait};

pub(crate) use self::listing::run;
pub(crate) use self::rows::TableRows;
use crate::args::key_range;
use crate::error::{Failure, Result};
use crate::place::Place;
use crate::terminal::output::warn;
use crate::text::escape::escape;
use crate::text::table_keys::{KeyFormat, KeyParts};

/// The marker in front of a table's value that is raw bytes, and not JSON; see `docs/format.md`.
const RAW: u8 = 0xf6;

/// The bytes with which all stored keys of a table begin.
fn key_prefix_of(table: &str) -> Bytes {
    format!("{table}\0").into()
}

/// The length of the marker in front of a table's value: 1 for raw bytes, and otherwise 0.
pub(crate) fn marker_length(value: &[u8]) -> usize {
    usize::from(value.first() == Some(&RAW))
}

/// The key argument of a verb about one entry.
pub(super) struct NamedKey {
    pub(super) stored: Vec<u8>,
    /// The key for output and messages: the text of a table's key, or else the stored key.
    pub(super) name: Vec<u8>,
}

impl NamedKey {
    /// Converts `argument` to a key of `table`. Without a table, the key is `plain_key`.
    pub(super) fn new(
        place: &Place,
        table: Option<&str>,
        argument: &OsStr,
        plain_key: Vec<u8>,
    ) -> Result<Self> {
        let Some(table) = table else { return Ok(Self { stored: plain_key.clone(), name: plain_key }) };
        let table = Table::open(place, table)?;
        let stored = table.key("key", argument, KeyParts::All)?.to_vec();
        Ok(Self { name: table.show(&stored).into_bytes(), stored })
    }
}

/// The table of `--table`.
pub(crate) struct Table {
    /// The prefix of all its stored keys: the name and a zero byte.
    pub(crate) start: Bytes,
    /// `None` if the store has no definition of the table. The keys then count as plain bytes.
    key_type: Option<String>,
    /// Converts between the encoded key of a row and its text.
    format: KeyFormat,
    /// For the look-up of old rows. It has a view only if the verb has one anyway.
    place: Place,
}

impl Table {
    /// Opens the table `name`. Fails if it has neither a recorded key type nor a row.
    pub(crate) fn open(place: &Place, name: &str) -> Result<Self> {
        let start = key_prefix_of(name);
        let key_type = wait(recorded_key_type(place.held()?, place.name(), name))?;
        if key_type.is_none() {
            let mut rows = place.rows(Scan { limit: 1, ..Scan::keys(KeyRange::prefix(&start)) })?;
            if rows.next().transpose()?.is_none() {
                return Err(place.not_found("table", name.as_bytes()));
            }
            warn("the table has no recorded key type until a program writes it, so its keys are plain bytes");
        }
        let format = KeyFormat::new(key_type.as_deref().unwrap_or("bytes"));
        Ok(Self { start, key_type, format, place: place.clone() })
    }

    /// Like [`Self::open`], for a verb that runs long. Neither the table nor `place` keeps a view, which would hold back
    /// compaction.
    pub(crate) fn open_without_view(place: &Place, name: &str) -> Result<Self> {
        Ok(Self { place: place.clone(), ..Self::open(&place.clone(), name)? })
    }

    /// The rows that a watch reports: that of `key`, those that begin with `prefix`, or else all.
    pub(crate) fn filter(&self, key: Option<&OsStr>, prefix: Option<&OsStr>) -> Result<WatchFilter> {
        Ok(match (key, prefix) {
            (Some(key), _) => WatchFilter::Key(self.key("--key", key, KeyParts::All)?),
            (None, Some(prefix)) => WatchFilter::prefix(self.floats().unified(self.literal_key(
                "--prefix",
                prefix,
                KeyParts::First,
            )?)),
            (None, None) => WatchFilter::Prefix(self.start.clone()),
        })
    }

    /// The stored keys that begin with `prefix`, and lie between `from` and `to`, both included.
    ///
    /// `prefix` and `from` may lack the last parts of a key, but `to` must be a whole key.
    pub(crate) fn range(
        &self,
        prefix: Option<&OsStr>,
        from: Option<&OsStr>,
        to: Option<&OsStr>,
    ) -> Result<KeyRange> {
        let floats = self.floats();
        let prefix = match prefix {
            Some(text) => self.literal_key("prefix", text, KeyParts::First)?,
            None => self.start.to_vec(),
        };
        if from.is_none() && to.is_none() {
            let (start, end) = floats.prefix(prefix);
            return Ok(KeyRange { start: start.map(Bytes::from), end: end.map(Bytes::from) });
        }
        let from = from.map(|text| self.literal_key("--from", text, KeyParts::First)).transpose()?;
        let to = to.map(|text| self.literal_key("--to", text, KeyParts::All)).transpose()?;
        let from = from.map(|key| floats.lower_bound(key).into());
        let to = to.map(|key| floats.unified(key).into());
        Ok(key_range(Some(floats.unified(prefix).into()), from, to))
    }

    /// Converts the text in `argument` to a stored key. `what` names the argument in an error.
    pub(super) fn key(&self, what: &str, argument: &OsStr, required: KeyParts) -> Result<Bytes> {
        Ok(self.key_of_row(self.literal_key(what, argument, required)?)?.into())
    }

    /// Like [`Self::key`], but a -0.0 keeps its sign.
    fn literal_key(&self, what: &str, argument: &OsStr, required: KeyParts) -> Result<Vec<u8>> {
        let parsed = self.format.parse(argument.as_encoded_bytes(), required);
        let encoded_key =
            parsed.map_err(|problem| Failure::Usage(format!("{what} {argument:?}: {problem}")))?;
        Ok([&self.start[..], &encoded_key].concat())
    }

    fn floats(&self) -> FloatKeys<'_> {
        FloatKeys::of(self.key_type.as_deref().unwrap_or_default())
    }

    /// The stored key for a `literal` one. It has 0.0 for each -0.0, unless a version before 0.2.0 has stored the row with
    /// its sign.
    fn key_of_row(&self, literal: Vec<u8>) -> Result<Vec<u8>> {
        if let Some(old_key) = self.floats().old_key(|| literal.clone()) {
            let place = self.place.clone();
            if wait(place.held()?.info(Lookup::Key(&old_key)))?.is_some() {
                return Ok(old_key);
            }
        }
        Ok(self.floats().unified(literal))
    }

    /// The text of a stored key. A key that does not fit the key type is shown whole, as escaped bytes.
    pub(crate) fn show(&self, key: &[u8]) -> String {
        self.format.show(&key[self.start.len()..]).unwrap_or_else(|| escape(key))
    }
}
