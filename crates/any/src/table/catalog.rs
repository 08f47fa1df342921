//! `Catalog`: compares the key type of a table with its record, and remembers the answers for a short time.
//!
//! Invariants: a record is written in the commit of a row, so it takes no sequence. It binds only while its table has
//! rows, so no delete needs to know of it. A refusal always comes from the store, and never from memory.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{PoisonError, RwLock};
use std::time::{Duration, Instant};

use pentad_keyspace::tables::{CATALOG, TableId, catalog_key};
use pentad_keyspace::{Bytes, Error, ErrorKind, Lookup, Result, View};

use super::key_types::{agree, fits};

/// Another handle may give an emptied table a new type. This handle notices that after this time.
const TRUSTED_TIME: Duration = Duration::from_secs(60);
/// The same for a table without a record.
const UNRECORDED_TIME: Duration = Duration::from_secs(1);
/// At this number of tables, the catalog forgets all answers.
const TABLES_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    /// The answers by the keys of their records.
    tables: RwLock<BTreeMap<Vec<u8>, Vec<Accepted>>>,
    /// No earlier than the last record that this handle has written. An older view does not stand for the present.
    changed_at: AtomicU64,
}

#[derive(Debug)]
struct Accepted {
    key_type: &'static str,
    /// Whether a put needs no new record.
    covers_puts: bool,
    /// The commits that have this record, as far as the catalog knows.
    commits: RangeInclusive<u64>,
    until: Instant,
}

impl Accepted {
    fn is_current(&self) -> bool {
        *self.commits.end() == u64::MAX
    }
}

/// A use of a table.
#[derive(Clone, Copy, Debug)]
pub(super) struct Access<'a> {
    pub(super) namespace: &'a str,
    pub(super) table: &'a TableId,
    pub(super) is_put: bool,
}

impl Access<'_> {
    pub(super) fn catalog_key(self) -> Vec<u8> {
        let mut key = catalog_key(self.namespace, self.table.name.as_bytes());
        key.push(0);
        key
    }
}

pub(super) fn wrong_type(table: &TableId, recorded: &str) -> Error {
    let TableId { name, key_type } = table;
    let text =
        format!("the table {name:?} has keys of the type ({recorded}), but was opened with ({key_type})");
    Error::new(ErrorKind::WrongType, text)
}

/// The recorded key type, and its commit.
pub(super) async fn read_record(view: &dyn View, key: &[u8]) -> Result<Option<(String, u64)>> {
    let Some(catalog) = view.namespace(CATALOG).await? else { return Ok(None) };
    let record = catalog.entry(Lookup::Key(key)).await?;
    Ok(record.map(|(key_type, info)| (String::from_utf8_lossy(&key_type).into_owned(), info.sequence)))
}

impl Catalog {
    /// Whether a recent check covers `access` in a view of the commit `sequence`.
    pub(super) fn has_accepted(&self, access: Access<'_>, sequence: u64) -> bool {
        let key = access.catalog_key();
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner);
        tables.get(&key).into_iter().flatten().any(|accepted| {
            accepted.key_type == access.table.key_type
                && (accepted.covers_puts || !access.is_put)
                && accepted.commits.contains(&sequence)
                && Instant::now() < accepted.until
        })
    }

    /// Refuses another key type, and returns whether the commit must record this one. `old_key` finds a stored row that
    /// the caller neither deletes nor overwrites. The answer of a view that `is_current` also serves later commits.
    pub(super) async fn check(
        &self,
        access: Access<'_>,
        view: &dyn View,
        is_current: bool,
        old_key: impl Future<Output = Result<Option<Bytes>>>,
    ) -> Result<bool> {
        let Access { table, is_put, .. } = access;
        let accept = |covers_puts, since, time| {
            let until = Instant::now() + time;
            let commits = since..=view.sequence();
            let accepted = Accepted { key_type: table.key_type, covers_puts, commits, until };
            self.remember(access, accepted, is_current);
            Ok(false)
        };
        let verdict = async {
            match read_record(view, &access.catalog_key()).await? {
                None if !is_put => accept(false, 0, UNRECORDED_TIME),
                None => match old_key.await? {
                    // A record of this type would lock out the program that has written these rows.
                    Some(key) if !fits(table.key_type, &key[table.name.len() + 1..]) => {
                        accept(true, 0, UNRECORDED_TIME)
                    }
                    _ => Ok(true),
                },
                Some((recorded, since)) if recorded == table.key_type => accept(true, since, TRUSTED_TIME),
                Some((recorded, since)) => match old_key.await? {
                    None => Ok(is_put),
                    Some(_) if agree(&recorded, table.key_type) => accept(true, since, TRUSTED_TIME),
                    Some(_) => Err(wrong_type(table, &recorded)),
                },
            }
        };
        verdict.await.or_else(|error| match error.kind() {
            // The token cannot read the whole table, or an older server keeps it from the catalog.
            ErrorKind::PermissionDenied | ErrorKind::Unsupported => accept(true, 0, TRUSTED_TIME),
            // A damaged record must not block an intact table. `verify` reports it.
            ErrorKind::Damaged => Ok(false),
            _ => Err(error),
        })
    }

    fn remember(&self, access: Access<'_>, mut new: Accepted, is_current: bool) {
        let mut tables = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        // Under the lock, so that `forget` either is seen here, or removes this answer.
        if is_current && *new.commits.end() >= self.changed_at.load(SeqCst) {
            new.commits = *new.commits.start()..=u64::MAX;
        }
        if tables.len() >= TABLES_MAX {
            tables.clear();
        }
        let known = tables.entry(access.catalog_key()).or_default();
        // Each key type keeps one answer for the present, and one for an old view.
        known.retain(|old| old.key_type != new.key_type || old.is_current() != new.is_current());
        known.push(new);
    }

    /// Forgets the answers for the record `key`, which has changed no later than the commit `sequence`.
    pub(super) fn forget(&self, key: &[u8], sequence: u64) {
        self.changed_at.fetch_max(sequence, SeqCst);
        self.tables.write().unwrap_or_else(PoisonError::into_inner).remove(key);
    }
}
