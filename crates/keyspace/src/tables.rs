//! The facts about typed tables that batches and servers need. `pentad-any` has the tables themselves.

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::TryStreamExt as _;

use crate::batch::{Batch, Outcome, Step};
use crate::{Consistency, ErrorKind, KeyRange, Keyspace, Result, Scan};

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

/// Splits the result of [`catalog_key`] into the namespace and the start of the table's keys.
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

/// The records of the tables in the namespaces that a batch drops. They would keep the names of those namespaces.
#[derive(Debug, Default)]
pub struct DroppedRecords {
    pub keys: BTreeSet<Bytes>,
}

impl DroppedRecords {
    /// Finds the records, and appends their deletes to `batch`. They stay if the outcome could not tell their number.
    pub async fn delete_in(batch: &mut Batch, keyspace: &dyn Keyspace) -> Result<Self> {
        if !can_count_records(batch) {
            return Ok(Self::default());
        }
        let mut keys = BTreeSet::new();
        for step in &batch.steps {
            let Step::DropNamespace(name) = step else { continue };
            if name == CATALOG {
                return Ok(Self::default());
            }
            match records_of(keyspace, name).await {
                Ok(records) => keys.extend(records),
                // The drop must also work for a token that cannot read, on an older server, and in a damaged store.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::PermissionDenied | ErrorKind::Unsupported | ErrorKind::Damaged
                    ) => {}
                Err(error) => return Err(error),
            }
        }
        if !keys.is_empty() {
            // Another commit may delete a record first. The previous values show which ones this commit has deleted.
            batch.in_namespace(CATALOG).with_previous();
        }
        for key in &keys {
            batch.delete(key);
        }
        Ok(Self { keys })
    }

    /// Takes the deletes of the records out of the `outcome` of the batch.
    pub fn hide_in(&self, mut outcome: Outcome) -> Outcome {
        let first_record = outcome.previous.len().saturating_sub(self.keys.len());
        let records = outcome.previous.split_off(first_record);
        let deleted_records = records.iter().flatten().count();
        outcome.deleted = outcome.deleted.saturating_sub(deleted_records as u64);
        outcome
    }
}

/// Whether the outcome can tell how many records the batch has deleted.
///
/// That needs previous values. Those of other writes may be too long for an outcome, so only the caller may ask for
/// them. The repeat of a request would get the first outcome, but find no records.
fn can_count_records(batch: &Batch) -> bool {
    let drops = batch.steps.iter().filter(|step| matches!(step, Step::DropNamespace(_))).count();
    batch.request.is_none() && (batch.previous || drops == batch.len())
}

async fn records_of(keyspace: &dyn Keyspace, namespace: &str) -> Result<Vec<Bytes>> {
    // The main keyspace cannot be dropped.
    if namespace.is_empty() {
        return Ok(Vec::new());
    }
    let Some(catalog) = keyspace.namespace(CATALOG, false).await? else { return Ok(Vec::new()) };
    // With values, so that a damaged one fails here, and not in the commit.
    let scan = Scan::new(KeyRange::prefix(catalog_key(namespace, b"")));
    let (_, rows) = catalog.scan(scan, Consistency::Linearizable).await?;
    rows.map_ok(|row| row.key).try_collect().await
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
    pub(crate) drops_namespace: bool,
}

#[doc(hidden)]
impl Batch {
    /// Records that the next step changes a table.
    pub fn note_table_write(&mut self, table: &TableId, is_put: bool) {
        let noted = self.tables.get_or_insert_default();
        if noted.steps_seen > self.steps.len() {
            // The caller has removed steps.
            noted.namespace = None;
            noted.steps_seen = 0;
        }
        for step in &self.steps[noted.steps_seen..] {
            if let Step::InNamespace(name) = step {
                noted.namespace = Some(name.clone());
            }
        }
        noted.steps_seen = self.steps.len();
        noted.writes.insert(TableWrite { namespace: noted.namespace.clone(), table: table.clone(), is_put });
    }

    /// Whether the commit needs [`DroppedRecords`].
    #[inline]
    pub fn drops_namespace(&self) -> bool {
        self.tables.as_ref().is_some_and(|noted| noted.drops_namespace)
    }

    pub fn take_table_writes(&mut self) -> Option<BTreeSet<TableWrite>> {
        self.tables.take().map(|noted| noted.writes)
    }
}
