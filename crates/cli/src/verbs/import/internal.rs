//! Handles the rows that an export has written from Pentad's own namespaces: the definitions of tables, and tokens.
//!
//! Invariants: a table that has rows keeps its key type. A store that is in use gains no token unasked.

use std::collections::HashSet;

use pentad_client::security::TOKENS;
use pentad_keyspace::tables::{CATALOG, is_definition, split_catalog_key};
use pentad_keyspace::{Consistency, wait};

use crate::args::ImportArgs;
use crate::error::Result;
use crate::formats::Row;
use crate::place::Place;
use crate::terminal::output::warn;
use crate::text::human::counted;
use crate::verbs::copy::{Definition, record_definition};

/// The table that `row` defines; `None` for a row outside the catalog.
pub(super) fn definition_in(row: &Row) -> Result<Option<Definition>, String> {
    if row.namespace.as_deref() != Some(CATALOG) {
        return Ok(None);
    }
    let parts = split_catalog_key(&row.key).filter(|_| is_definition(&row.key, &row.value));
    let (namespace, start) = parts.ok_or("this row of the catalog defines no table")?;
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let name = text(start.strip_suffix(&[0]).unwrap_or(start));
    Ok(Some(Definition { namespace: namespace.to_owned(), name, key_type: text(&row.value) }))
}

pub(super) struct Internal<'i> {
    into: &'i Place,
    takes_tokens: bool,
    tokens_left_out: u64,
    recorded: HashSet<Definition>,
}

impl<'i> Internal<'i> {
    /// Call this before the first write, because it notes whether the store is empty.
    pub(super) fn new(into: &'i Place, arguments: &ImportArgs) -> Result<Self> {
        let takes_tokens = arguments.tokens
            || is_unused(into)
                .or_else(|failure| if failure.is_denied() { Ok(false) } else { Err(failure) })?;
        Ok(Self { into, takes_tokens, tokens_left_out: 0, recorded: HashSet::new() })
    }

    /// Records the key type of a table. Fails if the store has rows of another type in that table.
    pub(super) fn define(&mut self, mut table: Definition) -> Result<()> {
        if table.namespace.is_empty() {
            table.namespace = self.into.name().to_owned();
        }
        if !self.recorded.contains(&table) {
            record_definition(self.into, &table)?;
            self.recorded.insert(table);
        }
        Ok(())
    }

    /// Whether `row` is an entry for the loader. Otherwise this call has dealt with it.
    pub(super) fn admits(&mut self, row: &Row) -> Result<bool> {
        // The checker has refused a bad definition.
        if let Ok(Some(table)) = definition_in(row) {
            self.define(table)?;
            return Ok(false);
        }
        let is_left_out = row.namespace.as_deref() == Some(TOKENS) && !self.takes_tokens;
        self.tokens_left_out += u64::from(is_left_out);
        Ok(!is_left_out)
    }

    pub(super) fn finish(self) {
        if self.tokens_left_out > 0 {
            let tokens = counted(self.tokens_left_out, "token", "tokens");
            warn(&format!(
                "left out {tokens}, because the store is not empty; --tokens makes them valid here"
            ));
        }
    }
}

/// Whether the store has no entry and no namespace. One whose tokens are all revoked still has their namespace.
fn is_unused(place: &Place) -> Result<bool> {
    Ok(place.extent()?.entries == 0 && wait(place.namespaces(Consistency::Linearizable))?.names.is_empty())
}
