//! Handles the rows of an export that do not simply become entries: the definitions of tables, tokens, and expired rows.
//!
//! Invariants: a table that has rows keeps its key type and its migrations. A store that is in use gains no token unasked.
//! An expired row deletes no live entry.

use std::collections::HashSet;
use std::time::UNIX_EPOCH;

use pentad_client::security::TOKENS;
use pentad_keyspace::tables::{CATALOG, is_definition, split_catalog_key};
use pentad_keyspace::{At, Consistency, Expiry, wait};

use crate::args::ImportArgs;
use crate::error::Result;
use crate::formats::Row;
use crate::place::Place;
use crate::terminal::output::warn;
use crate::text::human::counted;
use crate::verbs::copy::{Definition, record_definitions};

/// The table that `row` defines; `None` for a row outside the catalog.
pub(super) fn definition_in(row: &Row) -> Result<Option<Definition>, String> {
    if row.namespace.as_deref() != Some(CATALOG) {
        return Ok(None);
    }
    let parts = split_catalog_key(&row.key).filter(|_| is_definition(&row.key, &row.value));
    let (namespace, start) = parts.ok_or("this row of the catalog defines no table")?;
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let name = text(start.trim_suffix(&[0]));
    Ok(Some(Definition { namespace: namespace.to_owned(), name, key_type: text(&row.value) }))
}

pub(super) struct Internal<'i> {
    into: &'i Place,
    takes_tokens: bool,
    tokens_left_out: u64,
    /// The time of the store at the start, in nanoseconds since 1970.
    now: u64,
    expired: u64,
    recorded: HashSet<Definition>,
    /// Definitions that wait for the next row, because a table is checked together with the records of its migrations.
    pending: Vec<Definition>,
}

impl<'i> Internal<'i> {
    /// Call this before the first write, because it notes whether the store is empty.
    pub(super) fn new(into: &'i Place, arguments: &ImportArgs) -> Result<Self> {
        let (now, is_unused) = match state_of(into) {
            // A token may write without the right to read.
            Err(failure) if failure.is_denied() => (
                UNIX_EPOCH.elapsed().map_or(0, |time| u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)),
                false,
            ),
            state => state?,
        };
        let takes_tokens = arguments.tokens || is_unused;
        Ok(Self {
            into,
            takes_tokens,
            tokens_left_out: 0,
            now,
            expired: 0,
            recorded: HashSet::new(),
            pending: Vec::new(),
        })
    }

    /// Records the key type of a table before the next row. That fails if the store has other rows in that table.
    pub(super) fn define(&mut self, mut table: Definition) {
        if table.namespace.is_empty() {
            table.namespace = self.into.name().to_owned();
        }
        if !self.recorded.contains(&table) {
            self.pending.push(table);
        }
    }

    pub(super) fn record_pending(&mut self) -> Result<()> {
        if !self.pending.is_empty() {
            record_definitions(self.into, &self.pending)?;
            self.recorded.extend(self.pending.drain(..));
        }
        Ok(())
    }

    /// Whether `row` is an entry for the loader. Otherwise this call has dealt with it.
    pub(super) fn admits(&mut self, row: &Row) -> Result<bool> {
        // The checker has refused a bad definition.
        if let Ok(Some(table)) = definition_in(row) {
            self.define(table);
            return Ok(false);
        }
        self.record_pending()?;
        if matches!(row.expiry, Expiry::At(deadline) if deadline <= self.now) {
            self.expired += 1;
            return Ok(false);
        }
        let is_left_out = row.namespace.as_deref() == Some(TOKENS) && !self.takes_tokens;
        self.tokens_left_out += u64::from(is_left_out);
        Ok(!is_left_out)
    }

    pub(super) fn finish(self) {
        if self.expired > 0 {
            warn(&format!("left out {} whose deadline has passed", counted(self.expired, "row", "rows")));
        }
        if self.tokens_left_out > 0 {
            let tokens = counted(self.tokens_left_out, "token", "tokens");
            warn(&format!(
                "left out {tokens}, because the store is not empty; --tokens makes them valid here"
            ));
        }
    }
}

/// The time of the store, and whether it has no entry and no namespace. A store whose tokens are all revoked still has
/// their namespace.
fn state_of(place: &Place) -> Result<(u64, bool)> {
    let now = wait(place.view(At::NOW))?.time();
    Ok((
        now,
        place.extent()?.entries == 0 && wait(place.namespaces(Consistency::Linearizable))?.names.is_empty(),
    ))
}
