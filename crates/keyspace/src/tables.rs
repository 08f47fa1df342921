//! The facts about typed tables that batches and servers need. `pentad-any` has the tables themselves.

use std::borrow::Cow;
use std::collections::BTreeSet;

use crate::batch::{Batch, Step};

/// The namespace that records the key types of all tables of a store.
pub const CATALOG: &str = "pentad-tables";
/// Ends the name of a namespace in a key of the catalog. UTF-8 never has this byte.
const SEPARATOR: u8 = 0xff;
/// The longest name of a key type (`docs/format.md`).
const KEY_TYPE_BYTES_MAX: usize = 120;

/// The key in the catalog for the table of `namespace` whose keys begin with `start`.
pub fn catalog_key(namespace: &str, start: &[u8]) -> Vec<u8> {
    // A caller may append the NUL of a table's name.
    let mut key = Vec::with_capacity(namespace.len() + start.len() + 2);
    key.extend(namespace.bytes().chain([SEPARATOR]));
    key.extend_from_slice(start);
    key
}

/// The reverse of [`catalog_key`].
pub fn split_catalog_key(key: &[u8]) -> Option<(&str, &[u8])> {
    let at = key.iter().position(|byte| *byte == SEPARATOR)?;
    Some((str::from_utf8(&key[..at]).ok()?, &key[at + 1..]))
}

/// Whether an entry has the form of a record of the catalog. A later version may have more types, so any name passes.
pub fn is_catalog_record(key: &[u8], value: &[u8]) -> bool {
    let Some((_, [table @ .., 0])) = split_catalog_key(key) else { return false };
    let is_table = !table.is_empty() && !table.contains(&0) && str::from_utf8(table).is_ok();
    is_table && (1..=KEY_TYPE_BYTES_MAX).contains(&value.len()) && value.iter().all(u8::is_ascii_graphic)
}

/// A table, as a program has opened it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableId {
    pub name: Cow<'static, str>,
    pub key_type: &'static str,
}

impl TableId {
    /// The common prefix of all keys of the table.
    pub fn start(&self) -> Vec<u8> {
        let mut start = Vec::with_capacity(self.name.len() + 32);
        start.extend_from_slice(self.name.as_bytes());
        start.push(0);
        start
    }
}

/// A table that a commit changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableWrite {
    /// `None` for the keyspace that commits the batch.
    pub namespace: Option<String>,
    pub table: TableId,
    pub is_put: bool,
}

/// The tables that a batch changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct BatchWrites {
    writes: BTreeSet<TableWrite>,
    /// The namespace after the first `steps_seen` steps.
    namespace: Option<String>,
    steps_seen: usize,
}

#[doc(hidden)]
impl Batch {
    /// Records that the next step changes a table.
    pub fn note_table_write(&mut self, table: &TableId, is_put: bool) {
        let noted = self.tables.get_or_insert_default();
        if noted.steps_seen > self.steps.len() {
            // The caller has removed steps.
            (noted.namespace, noted.steps_seen) = (None, 0);
        }
        for step in &self.steps[noted.steps_seen..] {
            if let Step::InNamespace(name) = step {
                noted.namespace = Some(name.clone());
            }
        }
        noted.steps_seen = self.steps.len();
        noted.writes.insert(TableWrite { namespace: noted.namespace.clone(), table: table.clone(), is_put });
    }

    pub fn take_table_writes(&mut self) -> Option<BTreeSet<TableWrite>> {
        self.tables.take().map(|noted| noted.writes)
    }
}
