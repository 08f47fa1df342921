//! `Checker`: converts the rows of an import to their stored form, and refuses those that the store would not keep.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;

use pentad_engine::KEY_BYTES_MAX;
use pentad_keyspace::Expiry;

use super::internal::definition_in;
use super::plan::malformed;
use crate::error::Result;
use crate::formats::{Item, ROW_VALUE_BYTES_MAX, Row, shown};
use crate::verbs::keys::tables::TableRows;

/// Any present time in seconds, milliseconds or microseconds is less than this.
const DEADLINE_MIN_NS: u64 = 100_000_000_000_000_000;

/// What happens to a row that repeats the key of an earlier row.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeats {
    Refuse,
    /// The user allows it, or the input cannot have one.
    Ignore,
}

/// Checks one pass over the input.
pub(super) struct Checker<'c> {
    /// The name of the input in messages.
    name: &'c Path,
    /// The value of `--namespace`.
    target_namespace: Option<&'c str>,
    table: Option<&'c TableRows>,
    /// A hash of each key so far, with its namespace. The hash is random, so no input can be made to collide.
    seen: Option<(RandomState, HashSet<u64>)>,
}

impl<'c> Checker<'c> {
    pub(super) fn new(
        name: &'c Path,
        target_namespace: Option<&'c str>,
        table: Option<&'c TableRows>,
        repeats: Repeats,
    ) -> Self {
        Self { name, target_namespace, table, seen: (repeats == Repeats::Refuse).then(Default::default) }
    }

    /// The stored form of `item`.
    pub(super) fn check(&mut self, mut item: Item) -> Result<Item> {
        let (line, checked) = match &mut item {
            Item::Entry(row) => (row.line, self.check_row(row)),
            Item::Namespace { line, .. } => (*line, self.check_may_name_namespace()),
            Item::Leased(_) => return Ok(item),
        };
        checked.map_err(|what| malformed(self.name, line, &what))?;
        Ok(item)
    }

    fn check_may_name_namespace(&self) -> Result<(), String> {
        let option = match (self.table, self.target_namespace) {
            (Some(_), _) => "--table",
            (None, Some(_)) => "--namespace",
            (None, None) => return Ok(()),
        };
        Err(format!("this row names its own namespace, so it cannot be imported with {option}"))
    }

    fn check_row(&mut self, row: &mut Row) -> Result<(), String> {
        // A table of the exported keyspace follows its rows into any namespace.
        let is_own_table = definition_in(row)?.is_some_and(|table| table.namespace.is_empty());
        if row.namespace.is_some() && (!is_own_table || self.table.is_some()) {
            self.check_may_name_namespace()?;
        }
        let typed_key = self.table.map(|table| table.stored_key(&row.key)).transpose()?;
        if let Some((hasher, hashes)) = &mut self.seen
            && !hashes.insert(hasher.hash_one((&row.namespace, typed_key.as_ref().unwrap_or(&row.key))))
        {
            return Err(format!(
                "the key {} is in an earlier row too; --keep-last keeps the last value of each key, and --key chooses \
                 another column",
                shown(&row.key)
            ));
        }
        if let (Some(table), Some(key)) = (self.table, typed_key) {
            row.key = key;
            row.value = table.stored_value(std::mem::take(&mut row.value))?;
        }
        if matches!(row.expiry, Expiry::At(deadline) if deadline < DEADLINE_MIN_NS) {
            return Err("\"expires_ns\" lies before 1973; it counts nanoseconds, not seconds".to_owned());
        }
        check_key_length(&row.key)?;
        let value_bytes = row.value.len();
        if value_bytes as u64 > ROW_VALUE_BYTES_MAX {
            return Err(format!(
                "the value has {value_bytes} bytes, and the limit for rows is {ROW_VALUE_BYTES_MAX}; use dir"
            ));
        }
        Ok(())
    }
}

pub(super) fn check_key_length(key: &[u8]) -> Result<(), String> {
    if key.len() > KEY_BYTES_MAX {
        return Err(format!("the key has {} bytes, and the limit is {KEY_BYTES_MAX}", key.len()));
    }
    Ok(())
}
