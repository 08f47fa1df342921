//! `Catalog`: compares the key type of a table with its record, and remembers the answers for a short time.
//!
//! Invariants: a record is written in the commit of a row, so it takes no sequence. It binds only while its table has
//! rows, so no delete of rows needs to know of it. A refusal always comes from the store, and never from memory.
//!
//! The answers are cached at two levels. Each handle has a map under a lock, and each thread has copies of the answers
//! that it uses. A copy is valid while the catalog has the generation at which the copy was made.
//!
//! The drop of a namespace deletes its records, and other handles do not see that. So the first put after each open of a
//! namespace reads its record again.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{PoisonError, RwLock};

use hashbrown::HashTable;
use pentad_engine::env::coarse_uptime_ns;
use pentad_keyspace::tables::{CATALOG, TableId, catalog_key};
use pentad_keyspace::{Bytes, Error, ErrorKind, Expect, Lookup, Result, View, key_hash};

use super::key_types::{agree, fits};

/// Another handle may give an emptied table a new type. This handle notices that after this time.
const TRUSTED_NS: u64 = 60_000_000_000;
/// How long a handle trusts that a table has no record.
const UNRECORDED_NS: u64 = 1_000_000_000;
/// At this number of tables, the catalog forgets all answers.
const TABLES_MAX: usize = 16_384;

#[derive(Debug, Default)]
pub(crate) struct Catalog {
    /// The answers by the keys of their records.
    tables: RwLock<BTreeMap<Vec<u8>, Vec<Answer>>>,
    /// No earlier than the last record that this handle has written. An older view does not stand for the present.
    changed_at: AtomicU64,
    /// Changes when `tables` loses a valid answer. No other catalog has had the same number, except for 0 before its
    /// first answer.
    generation: AtomicU64,
}

/// A thread's copy of an answer, which it finds without a lock.
struct LocalCopy {
    hash: u64,
    /// Only compared, to find the outdated copies of a catalog.
    catalog: *const Catalog,
    generation: u64,
    namespace: String,
    table: TableId,
    answer: Answer,
}

thread_local! {
    static COPIES: RefCell<HashTable<LocalCopy>> = const { RefCell::new(HashTable::new()) };
    /// The bucket of the last copy that was found. Most calls use the same table again, and need no hash.
    static LAST_FOUND: Cell<usize> = const { Cell::new(0) };
}

impl LocalCopy {
    #[inline(always)]
    fn covers(&self, generation: u64, access: Access<'_>, sequence: u64) -> bool {
        self.generation == generation
            && is_same(&self.table.name, &access.table.name)
            && is_same(&self.namespace, access.namespace)
            && self.answer.covers(access, sequence)
    }

    /// Whether this thread has a copy that covers an access.
    #[inline(never)]
    fn find(generation: u64, access: Access<'_>, sequence: u64) -> bool {
        let covers = |copy: &Self| copy.covers(generation, access, sequence);
        let found =
            COPIES.try_with(|copies| copies.borrow().find_bucket_index(access.hash(generation), covers));
        let Ok(Some(bucket)) = found else { return false };
        LAST_FOUND.set(bucket);
        true
    }

    /// Inserts this copy. If the table is full, it first removes the outdated copies.
    fn add_to(self, copies: &mut HashTable<Self>) {
        let now_ns = coarse_uptime_ns();
        let is_outdated = |other: &Self| {
            other.answer.until_ns <= now_ns
                || (other.catalog == self.catalog && other.generation != self.generation)
        };
        if let Ok(predecessor) = copies.find_entry(self.hash, is_outdated) {
            predecessor.remove();
        }
        if copies.len() == copies.capacity() {
            copies.retain(|other| !is_outdated(other));
            // As many calls as there are copies share the cost of the next sweep.
            copies.reserve(copies.len(), |other| other.hash);
        }
        copies.insert_unique(self.hash, self, |other| other.hash);
    }
}

/// Compares two names, with shortcuts. The names of tables and types are usually the same constants, and the name of
/// the namespace is usually empty.
#[inline]
fn is_same(one: &str, other: &str) -> bool {
    one.len() == other.len() && (one.is_empty() || std::ptr::eq(one, other) || one == other)
}

/// The result of a check that has accepted a key type for a table.
#[derive(Clone, Debug)]
struct Answer {
    key_type: &'static str,
    /// Whether a put needs no new record.
    covers_puts: bool,
    /// The commits that have this record, as far as the catalog knows.
    commits: RangeInclusive<u64>,
    /// The uptime at which the answer expires.
    until_ns: u64,
}

impl Answer {
    #[inline]
    fn covers(&self, access: Access<'_>, sequence: u64) -> bool {
        is_same(self.key_type, access.table.key_type)
            && (self.covers_puts || !access.is_put)
            && self.commits.contains(&sequence)
            && coarse_uptime_ns() < self.until_ns
    }

    /// Whether the answer also holds for all later commits.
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
    #[inline]
    fn hash(self, generation: u64) -> u64 {
        let of_namespace = if self.namespace.is_empty() { 0 } else { key_hash(self.namespace.as_bytes()) };
        // The factor keeps the copies of consecutive generations apart.
        (key_hash(self.table.name.as_bytes()) ^ of_namespace.rotate_left(1)).wrapping_mul(2 * generation + 1)
    }

    /// The key of the table's record in the catalog.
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

/// The key type in the record `key`, and the commit that has written the record.
pub(super) async fn read_record(view: &dyn View, key: &[u8]) -> Result<Option<(String, u64)>> {
    let Some(catalog) = view.namespace(CATALOG).await? else { return Ok(None) };
    let record = catalog.entry(Lookup::Key(key)).await?;
    Ok(record.map(|(key_type, info)| (String::from_utf8_lossy(&key_type).into_owned(), info.sequence)))
}

impl Catalog {
    /// Whether a recent check covers `access` in a view of the commit `sequence`.
    #[inline]
    pub(super) fn has_accepted(&self, access: Access<'_>, sequence: u64) -> bool {
        let generation = self.generation.load(SeqCst);
        let is_last = |copies: &RefCell<HashTable<LocalCopy>>| {
            copies
                .borrow()
                .get_bucket(LAST_FOUND.get())
                .is_some_and(|last| last.covers(generation, access, sequence))
        };
        COPIES.try_with(is_last) == Ok(true)
            || LocalCopy::find(generation, access, sequence)
            || self.look_up(access, sequence)
    }

    /// Looks for an answer in the shared map, and gives this thread a copy of it.
    #[cold]
    fn look_up(&self, access: Access<'_>, sequence: u64) -> bool {
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner);
        let mut answers = tables.get(&access.catalog_key()).into_iter().flatten();
        let Some(answer) = answers.find(|answer| answer.covers(access, sequence)).cloned() else {
            return false;
        };
        let generation = self.generation.load(SeqCst);
        let copy = LocalCopy {
            hash: access.hash(generation),
            catalog: self,
            generation,
            namespace: access.namespace.to_owned(),
            table: access.table.clone(),
            answer,
        };
        // A thread that is ending keeps no copies.
        COPIES.try_with(|copies| copy.add_to(&mut copies.borrow_mut())).ok();
        true
    }

    /// Outdates the copies of all threads. The caller must hold the write lock of `tables`.
    fn invalidate_copies(&self) {
        static GENERATIONS: AtomicU64 = AtomicU64::new(1);
        self.generation.store(GENERATIONS.fetch_add(1, SeqCst), SeqCst);
    }

    /// Compares the key type of `access` with the table's record in `view`, and refuses a wrong type.
    ///
    /// Returns `Some` if the commit must record the key type; the value is the present state of the record.
    /// `old_key` finds a stored row that the caller neither deletes nor overwrites. If the view `is_current`, its
    /// answer also serves later commits.
    pub(super) async fn check(
        &self,
        access: Access<'_>,
        view: &dyn View,
        is_current: bool,
        old_key: impl Future<Output = Result<Option<Bytes>>>,
    ) -> Result<Option<Expect>> {
        let Access { table, is_put, .. } = access;
        let accept = |covers_puts, since, trusted_ns| {
            let until_ns = coarse_uptime_ns() + trusted_ns;
            let commits = since..=view.sequence();
            let answer = Answer { key_type: table.key_type, covers_puts, commits, until_ns };
            self.remember(access, answer, is_current);
            Ok(None)
        };
        let verdict = async {
            match read_record(view, &access.catalog_key()).await? {
                None if !is_put => accept(false, 0, UNRECORDED_NS),
                None => match old_key.await? {
                    // A record of this type would lock out the program that has written these rows.
                    Some(key) if !fits(table.key_type, &key[table.name.len() + 1..]) => {
                        accept(true, 0, UNRECORDED_NS)
                    }
                    _ => Ok(Some(Expect::Absent)),
                },
                Some((recorded, since)) if recorded == table.key_type => accept(true, since, TRUSTED_NS),
                Some((recorded, since)) => match old_key.await? {
                    // A record without rows does not bind, so a put replaces it.
                    None => Ok(is_put.then(|| Expect::Value(recorded.into()))),
                    Some(_) if agree(&recorded, table.key_type) => accept(true, since, TRUSTED_NS),
                    Some(_) => Err(wrong_type(table, &recorded)),
                },
            }
        };
        verdict.await.or_else(|error| match error.kind() {
            // The token cannot read the whole table, or an older server keeps it from the catalog.
            ErrorKind::PermissionDenied | ErrorKind::Unsupported => accept(true, 0, TRUSTED_NS),
            // A damaged record must not block an intact table. `verify` reports it.
            ErrorKind::Damaged => Ok(None),
            _ => Err(error),
        })
    }

    fn remember(&self, access: Access<'_>, mut new: Answer, is_current: bool) {
        let mut tables = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        // Under the lock, so that `forget` either is seen here, or removes this answer.
        if is_current && *new.commits.end() >= self.changed_at.load(SeqCst) {
            new.commits = *new.commits.start()..=u64::MAX;
        }
        if tables.len() >= TABLES_MAX {
            tables.clear();
        }
        if tables.is_empty() {
            self.invalidate_copies();
        }
        let answers = tables.entry(access.catalog_key()).or_default();
        // Each key type keeps one answer for the present, and one for an old view.
        let is_replaced =
            |old: &mut Answer| old.key_type == new.key_type && old.is_current() == new.is_current();
        for old in answers.extract_if(.., is_replaced) {
            if coarse_uptime_ns() < old.until_ns {
                self.invalidate_copies();
            }
        }
        answers.push(new);
    }

    /// Makes the next put to each table of `namespace` read its record. Reads need no record, so their answers stay.
    pub(crate) fn forget_puts(&self, namespace: &str) {
        let prefix = catalog_key(namespace, b"");
        let mut tables = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        let of_namespace = tables.range_mut(prefix.clone()..).take_while(|(key, _)| key.starts_with(&prefix));
        for answer in of_namespace.flat_map(|(_, answers)| answers) {
            if answer.covers_puts {
                answer.covers_puts = false;
                self.invalidate_copies();
            }
        }
    }

    /// Forgets the answers for the record `key`, which has changed no later than the commit `sequence`.
    pub(super) fn forget(&self, key: &[u8], sequence: u64) {
        self.changed_at.fetch_max(sequence, SeqCst);
        let mut tables = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        self.invalidate_copies();
        tables.remove(key);
    }
}
