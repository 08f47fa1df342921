//! `tables`, and the option `--table` of the other verbs.

mod rows;

use std::ffi::OsStr;

use pentad_any::{TableInfo, recorded_key_type, tables_in};
use pentad_keyspace::{Bytes, KeyRange, Scan, wait};
use serde_json::json;

pub(crate) use self::rows::TableRows;
use crate::args::{Global, key_range};
use crate::error::{Failure, Result};
use crate::output::{Output, warn};
use crate::place::Place;
use crate::session::{self, Access};
use crate::text::escape::escape;
use crate::text::table_keys::KeyFormat;

/// The first byte of a raw value; see `docs/format.md`.
const RAW: u8 = 0xf6;

/// Lists the tables of the namespace.
pub(crate) fn run(global: &Global) -> Result<()> {
    session::open(global, Access::Read, |place| {
        let view = place.held()?;
        let mut output = Output::new();
        for TableInfo { name, key_type, .. } in wait(tables_in(view, place.name(), &KeyRange::ALL))? {
            let rows = wait(view.count(KeyRange::prefix(start_of(&name))))?;
            if global.json {
                output.json(&json!({ "table": name, "key_type": key_type, "rows": rows }))?;
            } else {
                output.line(&format!(
                    "{}\t{}\t{rows}",
                    escape(name.as_bytes()),
                    escape(key_type.as_bytes())
                ))?;
            }
        }
        output.finish()
    })
}

fn start_of(table: &str) -> Bytes {
    format!("{table}\0").into()
}

/// The number of bytes before the contents of a table's value.
pub(super) fn marker_length(value: &[u8]) -> usize {
    usize::from(value.first() == Some(&RAW))
}

/// The table of `--table`.
pub(crate) struct Table {
    /// The common prefix of its keys.
    pub(super) start: Bytes,
    /// `None` if it is not recorded.
    key_type: Option<String>,
    format: KeyFormat,
}

impl Table {
    pub(crate) fn open(place: &Place, name: &str) -> Result<Self> {
        let start = start_of(name);
        let key_type = wait(recorded_key_type(place.held()?, place.name(), name))?;
        if key_type.is_none() {
            let mut rows = place.rows(Scan { limit: 1, ..Scan::keys(KeyRange::prefix(&start)) })?;
            rows.next().ok_or_else(|| place.not_found("table", name.as_bytes()))??;
            warn("the table has no recorded key type until a program writes it, so its keys are plain bytes");
        }
        Ok(Self { start, format: KeyFormat::new(key_type.as_deref().unwrap_or("bytes")), key_type })
    }

    /// The stored keys that begin with `prefix`, and lie between `from` and `to`.
    pub(crate) fn range(
        &self,
        prefix: Option<&OsStr>,
        from: Option<&OsStr>,
        to: Option<&OsStr>,
    ) -> Result<KeyRange> {
        let key = |what, text: Option<&OsStr>, is_whole| {
            text.map(|text| self.key(what, text, is_whole)).transpose()
        };
        let prefix = key("prefix", prefix, false)?.unwrap_or_else(|| self.start.clone());
        Ok(key_range(Some(prefix), key("--from", from, false)?, key("--to", to, true)?))
    }

    /// The stored key for the argument `what`. It may lack its last parts, unless it `is_whole`.
    pub(super) fn key(&self, what: &str, argument: &OsStr, is_whole: bool) -> Result<Bytes> {
        let key = self.format.parse(argument.as_encoded_bytes(), is_whole);
        let key = key.map_err(|problem| Failure::Usage(format!("{what} {argument:?}: {problem}")))?;
        Ok([&self.start[..], &key].concat().into())
    }

    /// The text of a stored key. A key of another type keeps its bytes and the name of its table.
    pub(super) fn show(&self, key: &[u8]) -> String {
        self.format.show(&key[self.start.len()..]).unwrap_or_else(|| escape(key))
    }
}
