//! The facts about typed tables that batches and servers need. `pentad-any` has the tables themselves.
//!
//! A table lives in a namespace. Its keys begin with its *start*: the name of the table and a NUL byte. The table
//! catalog has one *definition* for each table:
//!
//! ```text
//! key:   namespace, 0xff, name of the table, 0x00
//! value: the name of the table's key type
//! ```
//!
//! The file has three parts:
//!
//! 1. Functions that build and check the definitions of the catalog.
//! 2. `DroppedDefinitions`, which deletes the definitions of a namespace in the commit that drops the namespace.
//! 3. The notes in which a `Batch` remembers the tables that it changes, for `pentad-any` to check at the
//!    commit.
//!
//! The child modules keep plain ranges away from the rows of tables. A `Keyspace` and its views know nothing of
//! that, so copies, backups and the five traits see every key. A front end calls these functions instead:
//!
//! | instead of | a front end uses |
//! | --- | --- |
//! | the scans and counts of a view | `plain_view` |
//! | `Keyspace::scan` | `Keyspace::scan_plain` |
//! | `Keyspace::commit` | `commit_plain` |
//! | the events of a watch | `plain_watch` |
//!
//! A `Transaction` spares the tables by itself.

mod commit;
mod list;
mod view;
mod watch;

use std::borrow::Cow;
use std::collections::BTreeSet;

use bytes::Bytes;
use futures_util::TryStreamExt as _;

pub use self::commit::{commit_plain, commit_plain_blocking};
pub(crate) use self::list::has_plain_bounds;
pub use self::list::{Tables, is_plain};
pub use self::view::{plain_scan, plain_view};
pub use self::watch::plain_watch;
use crate::batch::{Batch, Outcome, Step};
use crate::feeds::FEEDS;
use crate::{Consistency, ErrorKind, KeyRange, Keyspace, Result, Scan, is_registry};

/// The namespace that records the key types of all tables of a store.
pub const CATALOG: &str = "pentad-tables";
/// Stands in a definition in place of the key type while a migration runs. No key has these parts, so versions that
/// know no migrations refuse the table too.
pub const MIGRATING: &str = "u08,str,migrating";
/// The key type of the table that records a finished migration.
pub const MIGRATED: &str = "migrated";
/// Ends the name of a namespace in a key of the catalog. UTF-8 never has this byte.
const SEPARATOR: u8 = 0xff;
/// The longest name of a key type (`docs/format.md`).
const KEY_TYPE_BYTES_MAX: usize = 120;

/// The key in the catalog for the table of `namespace` whose keys begin with `start`.
pub fn catalog_key(namespace: &str, start: &[u8]) -> Vec<u8> {
    // One further byte is for the separator, and one for the NUL after a table's name, which a caller may
    // append.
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

/// Whether an entry has the form of a definition of the catalog. A later version may have more key types, so any
/// short name in printable ASCII passes as the type.
pub fn is_definition(key: &[u8], value: &[u8]) -> bool {
    let Some((_, [table @ .., 0])) = split_catalog_key(key) else { return false };
    let is_table_name = !table.is_empty() && !table.contains(&0) && str::from_utf8(table).is_ok();
    let is_type_name =
        (1..=KEY_TYPE_BYTES_MAX).contains(&value.len()) && value.iter().all(u8::is_ascii_graphic);
    is_table_name && is_type_name
}

/// The definitions of the tables in the namespaces that a batch drops. If the definitions stayed, the catalog would
/// still show the names of those namespaces.
///
/// A caller runs `delete_in` before the commit, and `hide_in` on its outcome. The user then sees the outcome
/// of the batch without the added deletes.
#[derive(Debug, Default)]
pub struct DroppedDefinitions {
    pub keys: BTreeSet<Bytes>,
    /// The records of their feeds, which would keep the log.
    feeds: BTreeSet<Bytes>,
}

impl DroppedDefinitions {
    /// Finds the definitions, and appends their deletes to `batch`. It appends nothing if the outcome could not
    /// tell how many definitions the commit has deleted, or if the batch drops the catalog itself.
    pub async fn delete_in(batch: &mut Batch, keyspace: &dyn Keyspace) -> Result<Self> {
        if !can_count_definitions(batch) {
            return Ok(Self::default());
        }
        let mut dropped = Self::default();
        for step in &batch.steps {
            let Step::DropNamespace(name) = step else { continue };
            if is_registry(name) {
                return Ok(Self::default());
            }
            for (registry, keys) in [(CATALOG, &mut dropped.keys), (FEEDS, &mut dropped.feeds)] {
                match records_of(keyspace, registry, name).await {
                    Ok(records) => keys.extend(records),
                    // The drop must also work for a token that cannot read, and in a damaged store.
                    Err(error)
                        if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Damaged) => {}
                    Err(error) => return Err(error),
                }
            }
        }
        for (registry, keys) in [(CATALOG, &dropped.keys), (FEEDS, &dropped.feeds)] {
            if !keys.is_empty() {
                // Another commit may delete a definition first. The previous values show which ones this commit has
                // deleted.
                batch.in_namespace(registry).with_previous();
            }
            for key in keys {
                batch.delete(key);
            }
        }
        Ok(dropped)
    }

    /// Takes the deletes of the definitions out of the `outcome` of the batch.
    pub fn hide_in(&self, mut outcome: Outcome) -> Outcome {
        // The deletes of the definitions are the last steps, so they have the last previous values. A definition that
        // was already gone has `None`.
        let first_definition = outcome.previous.len().saturating_sub(self.keys.len() + self.feeds.len());
        let definitions = outcome.previous.split_off(first_definition);
        let deleted_definitions = definitions.iter().flatten().count();
        outcome.deleted = outcome.deleted.saturating_sub(deleted_definitions as u64);
        outcome
    }
}

/// Whether the outcome can tell how many definitions the batch has deleted.
///
/// The count needs previous values, which a batch returns for all its writes or for none. The previous values
/// of other writes may be too long for an outcome. So either the caller has asked for them, or the batch must
/// have nothing but drops.
///
/// A batch with a request id never qualifies. Its repeat would get the first outcome, but find no definitions to
/// take out of that outcome.
fn can_count_definitions(batch: &Batch) -> bool {
    let drops = batch.steps.iter().filter(|step| matches!(step, Step::DropNamespace(_))).count();
    let may_return_previous = batch.previous || drops == batch.len();
    batch.request.is_none() && may_return_previous
}

/// The keys of all records that `registry` has for `namespace`.
async fn records_of(keyspace: &dyn Keyspace, registry: &str, namespace: &str) -> Result<Vec<Bytes>> {
    // The main keyspace cannot be dropped.
    if namespace.is_empty() {
        return Ok(Vec::new());
    }
    let Some(catalog) = keyspace.find_namespace(registry, Consistency::Linearizable).await? else {
        return Ok(Vec::new());
    };
    // The scan reads the values too, so that a damaged value fails here, and not in the commit.
    let scan = Scan::new(KeyRange::prefix(catalog_key(namespace, b"")));
    let (_sequence, rows) = catalog.scan(scan, Consistency::Linearizable).await?;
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
        // The spare capacity lets a caller append a short key without another allocation.
        let mut start = Vec::with_capacity(self.name.len() + 32);
        start.extend_from_slice(self.name.as_bytes());
        start.push(0);
        start
    }
}

/// How a write changes a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// It may store a row, and so may have to record the key type.
    Put,
    /// It deletes rows, or changes their deadlines.
    NoPut,
}

/// A table that a commit changes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableWrite {
    /// `None` for the keyspace that commits the batch.
    pub namespace: Option<String>,
    pub table: TableId,
    /// Whether the write may store a row. A delete does not.
    pub is_put: bool,
}

/// The tables that a batch changes.
#[derive(Clone, Debug, Default)]
pub(crate) struct BatchWrites {
    writes: BTreeSet<TableWrite>,
    /// The namespace that is selected after the first `steps_seen` steps; `None` if they select none.
    namespace: Option<String>,
    /// How many steps `note_table_write` has already searched for selections of a namespace.
    steps_seen: usize,
    /// Whether `Batch::drop_namespace` was called.
    pub(crate) drops_namespace: bool,
}

#[doc(hidden)]
impl Batch {
    /// Records that the next step changes a table.
    pub fn note_table_write(&mut self, table: &TableId, kind: WriteKind) {
        let is_put = kind == WriteKind::Put;
        let noted = self.tables.get_or_insert_default();
        // Find the namespace of the next step. Only the steps since the last call need a look.
        if noted.steps_seen > self.steps.len() {
            // The caller has removed steps, so the search starts again.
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

    /// Whether the commit needs [`DroppedDefinitions`].
    #[inline]
    pub fn drops_namespace(&self) -> bool {
        self.tables.as_ref().is_some_and(|noted| noted.drops_namespace)
    }

    /// Removes all notes from the batch, and returns the noted writes; `None` if the batch has no notes.
    pub fn take_table_writes(&mut self) -> Option<BTreeSet<TableWrite>> {
        self.tables.take().map(|noted| noted.writes)
    }
}
