//! `Contents`: the keyspaces and entries that an export to files takes, and its counts.
//!
//! Of Pentad's own namespaces, an export has the definitions of the tables whose rows it has, and the tokens. It
//! leaves out the leases of etcd together with their keys, which would otherwise never expire.

use std::collections::HashSet;

use pentad_any::TableInfo;
use pentad_client::security::TOKENS;
use pentad_etcd::LEASES;
use pentad_keyspace::{Bytes, KeyRange, Lookup, Namespaces, Row, Scan, Values, escape_key, wait};

use crate::args::ExportArgs;
use crate::error::{Failure, Result};
use crate::formats::ROW_VALUE_BYTES_MAX;
use crate::place::{Place, has_entries};
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;
use crate::verbs::copy::{leased_keys_of, selected_tables};

/// The result of an export.
#[derive(Debug, Default)]
pub(super) struct Exported {
    pub(super) entries: u64,
    /// Bytes of keys and values.
    pub(super) bytes: u64,
    /// Entries that were left out because they are damaged.
    pub(super) damaged: u64,
    /// Namespaces that were written in addition to the main keyspace.
    pub(super) namespaces: u64,
}

/// One keyspace of an export.
pub(super) struct Part {
    /// The name in the rows; `None` for the keyspace that the user has opened.
    pub(super) name: Option<String>,
    pub(super) place: Place,
    /// The tables whose rows the export has. Empty with `--table`.
    pub(super) tables: Vec<TableInfo>,
    pub(super) leased: HashSet<Bytes>,
}

pub(super) struct Contents<'c> {
    /// The keyspace that the user has opened comes first.
    pub(super) parts: Vec<Part>,
    pub(super) arguments: &'c ExportArgs,
    pub(super) progress: &'c Progress,
    /// The damaged lists of namespaces, tables or leases.
    pub(super) damaged: u64,
}

impl<'c> Contents<'c> {
    /// The contents of `place`, and of its namespaces if `with_namespaces`.
    pub(super) fn of(
        place: &Place,
        with_namespaces: bool,
        arguments: &'c ExportArgs,
        progress: &'c Progress,
    ) -> Result<Self> {
        let mut contents = Self { parts: Vec::new(), arguments, progress, damaged: 0 };
        contents.add(None, place.clone())?;
        if !with_namespaces {
            return Ok(contents);
        }
        let Namespaces { names, fault } = place.all_namespaces()?.of_users();
        contents.or_skip(fault.map_or(Ok(()), |fault| Err(Failure::Damage(fault))))?;
        for name in names.into_iter().filter(|name| name != LEASES) {
            let part = place.part(&name)?;
            if name != TOKENS || (place.range == KeyRange::ALL && has_entries(part.held()?, KeyRange::ALL)?) {
                contents.add(Some(name), part)?;
            }
        }
        Ok(contents)
    }

    fn add(&mut self, name: Option<String>, place: Place) -> Result<()> {
        let view = place.held()?;
        let tables = match self.arguments.table {
            Some(_) => Vec::new(),
            None => self.or_skip(selected_tables(&place, place.name()))?,
        };
        let leased = self.or_skip(leased_keys_of(&place, view, usize::MAX))?;
        self.parts.push(Part { name, place, tables, leased });
        Ok(())
    }

    fn or_skip<T: Default>(&mut self, result: Result<T>) -> Result<T> {
        result.or_else(|failure| {
            self.leave_out(failure)?;
            self.damaged += 1;
            Ok(T::default())
        })
    }

    /// Names a damaged item if the user wants to skip those; otherwise returns the failure.
    pub(super) fn leave_out(&self, failure: Failure) -> Result<()> {
        if !failure.is_damage() {
            return Err(failure);
        }
        if !self.arguments.skip_damaged {
            return Err(failure.after("--skip-damaged skips damaged entries and continues".to_owned()));
        }
        self.progress.note(&format!("left out: {failure}"));
        Ok(())
    }

    /// The rows that the export takes from `part`. An error stands for a damaged row, and further rows may follow it.
    /// With `Values::Short`, each row has its whole value.
    pub(super) fn rows<'p>(
        &self,
        part: &'p Part,
        values: Values,
    ) -> Result<impl Iterator<Item = Result<Row>> + use<'p>> {
        let skips_expiring = self.arguments.skip_expiring;
        let is_taken =
            move |row: &Row| !(part.leased.contains(&row.key) || (skips_expiring && row.deadline.is_some()));
        let rows =
            part.place.rows(Scan { values, deadlines: true, ..Scan::new(part.place.range.clone()) })?;
        Ok(rows.filter_map(move |row| match interrupt::check().and_then(|()| Ok(row?)) {
            Ok(row) if !is_taken(&row) => None,
            Ok(row) if values == Values::Short && row.value.is_none() => {
                Some(with_long_value(&part.place, row))
            }
            row => Some(row),
        }))
    }
}

/// Reads the value that the scan has left out. A value that is too long for a row is refused before it is read.
fn with_long_value(place: &Place, row: Row) -> Result<Row> {
    let (view, lookup, key) = (place.held()?, Lookup::Key(&row.key), escape_key(&row.key));
    let length = wait(view.info(lookup))?.map_or(0, |info| info.length);
    if length > ROW_VALUE_BYTES_MAX {
        return Err(Failure::Refused(format!(
            "the value of {key} has {length} bytes, and the limit for rows is {ROW_VALUE_BYTES_MAX}; use dir"
        )));
    }
    let value = wait(view.get(lookup))?
        .ok_or_else(|| Failure::Damage(format!("key {key} is listed, but has no value")))?;
    Ok(Row { value: Some(value), ..row })
}
