//! `Catalog`: compares the key type of a table with its definition, and remembers the answers for a short time.
//!
//! An *access* is a read or a write of a table with some key type. Before each access, the caller asks
//! `has_accepted`, which looks for a cached *answer*, the result of an earlier check, in this order:
//!
//! 1. the thread's copy that it has found last, which needs no hash;
//! 2. the thread's other copies, which need no lock;
//! 3. the map that all clones of the handle share, under a lock.
//!
//! Without an answer, the caller runs `check`, which reads the definition and usually caches its answer. A copy
//! is valid while the catalog still has the *generation*, a version number, at which the copy was made.
//!
//! The drop of a namespace deletes its definitions, and other handles do not see that. So the first put after
//! each open of a namespace reads its definition again (`forget_puts`).
//!
//! An answer serves an access only if all of these hold: it has the same key type, it has not expired, its
//! range of commits includes the caller's view, and for a put it `covers_puts`.
//!
//! Invariants: a definition is written in the commit of a row, so it needs no commit of its own. A definition
//! restricts the key type only while its table has rows, so a delete of rows need not update it. A refusal is
//! never cached. An answer for later commits expires `TRUSTED` after its view was taken; migrations rely on that.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use hashbrown::HashTable;
#[cfg(feature = "directory")]
use pentad_engine::env::coarse_uptime_ns;
use pentad_keyspace::tables::{CATALOG, MIGRATING, TableId, catalog_key};
use pentad_keyspace::{Bytes, Error, ErrorKind, Expect, Lookup, Result, View, key_hash};

use super::key_types::{agree, fits};

/// How long a handle trusts an answer. Another handle may change a definition, and this handle notices that after
/// this time. Other processes wait for it before they migrate a table, so no later version may trust longer.
pub(super) const TRUSTED: Duration = Duration::from_nanos(TRUSTED_NS);
const TRUSTED_NS: u64 = 1_000_000_000;
/// At this number of tables, the catalog forgets all answers.
const TABLES_MAX: usize = 16_384;

/// The uptime at which a view has shown the present. The default is now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment(u64);

impl Default for Moment {
    #[inline]
    fn default() -> Self {
        Self(coarse_uptime_ns())
    }
}

impl Moment {
    /// Whether a view of this moment may still stand for the present.
    pub(super) fn is_recent(self) -> bool {
        coarse_uptime_ns() < self.0 + TRUSTED_NS
    }

    /// Whether a migration still waits for a write that has passed its check since this moment.
    pub(super) fn is_very_recent(self) -> bool {
        coarse_uptime_ns() < self.0 + TRUSTED_NS / 2
    }
}

/// The cached answers of a store's handle and its clones.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    /// The answers by the keys of their definitions.
    tables: RwLock<BTreeMap<Vec<u8>, Vec<Answer>>>,
    /// A sequence that is at least that of the last commit in which this handle has changed a definition. An
    /// answer from an older view may be out of date, so it must not serve later commits.
    changed_at: AtomicU64,
    /// Changes when `tables` loses a valid answer. Generations are unique in the process, so a generation
    /// also identifies its catalog. The exception is 0, which every catalog has before its first answer.
    generation: AtomicU64,
}

/// A thread's copy of an answer, which it finds without a lock.
struct LocalCopy {
    /// The result of `Access::hash`, kept for the growth of the hash table.
    hash: u64,
    /// The catalog that has the answer. The pointer is only compared, to find that catalog's outdated copies.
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
            && is_same_name(&self.table.name, &access.table.name)
            && is_same_name(&self.namespace, access.namespace)
            && self.answer.covers(access, sequence)
    }

    /// Whether this thread has a copy that covers an access. If so, it notes the copy's bucket in
    /// `LAST_FOUND`.
    #[inline(never)]
    fn find(generation: u64, access: Access<'_>, sequence: u64) -> bool {
        let covers = |copy: &Self| copy.covers(generation, access, sequence);
        let found =
            COPIES.try_with(|copies| copies.borrow().find_bucket_index(access.hash(generation), covers));
        let Ok(Some(bucket)) = found else { return false };
        LAST_FOUND.set(bucket);
        true
    }

    /// Inserts this copy into the thread's `copies`, and removes outdated copies on the way.
    fn add_to(self, copies: &mut HashTable<Self>) {
        let now_ns = coarse_uptime_ns();
        let is_outdated = |other: &Self| {
            let has_expired = other.answer.until_ns <= now_ns;
            let is_of_old_generation = other.catalog == self.catalog && other.generation != self.generation;
            has_expired || is_of_old_generation
        };
        // An expired copy of the same answer has the same hash.
        if let Ok(predecessor) = copies.find_entry(self.hash, is_outdated) {
            predecessor.remove();
        }
        if copies.len() == copies.capacity() {
            // Sweep the full hash table before it grows.
            copies.retain(|other| !is_outdated(other));
            // Leave room for as many copies again, so that this many inserts share the cost of the next
            // sweep.
            copies.reserve(copies.len(), |other| other.hash);
        }
        copies.insert_unique(self.hash, self, |other| other.hash);
    }
}

/// Compares two names, with shortcuts. The names of tables and types are usually the same constants, and the
/// name of the namespace is usually empty.
#[inline]
fn is_same_name(one: &str, other: &str) -> bool {
    one.len() == other.len() && (one.is_empty() || std::ptr::eq(one, other) || one == other)
}

/// The result of a check that has accepted a key type for a table.
#[derive(Clone, Debug)]
struct Answer {
    key_type: &'static str,
    /// Whether the answer also holds for puts. It does not if a put must first read or write the definition.
    covers_puts: bool,
    /// The commits for whose views the answer holds. An end of `u64::MAX` includes all future commits.
    commits: RangeInclusive<u64>,
    /// The uptime at which the answer expires.
    until_ns: u64,
}

impl Answer {
    #[inline(always)]
    fn covers(&self, access: Access<'_>, sequence: u64) -> bool {
        is_same_name(self.key_type, access.table.key_type)
            && (self.covers_puts || !access.is_put)
            && self.commits.contains(&sequence)
            && coarse_uptime_ns() < self.until_ns
    }

    /// Whether the answer also holds for all later commits.
    fn is_current(&self) -> bool {
        *self.commits.end() == u64::MAX
    }
}

/// A read or a write of a table, with the key type that `table` names. Deletes count as reads here, because
/// only a put records a type.
#[derive(Clone, Copy, Debug)]
pub(super) struct Access<'a> {
    pub(super) namespace: &'a str,
    pub(super) table: &'a TableId,
    pub(super) is_put: bool,
}

impl Access<'_> {
    #[inline]
    fn hash(self, generation: u64) -> u64 {
        let table_hash = key_hash(self.table.name.as_bytes());
        let namespace_hash = if self.namespace.is_empty() { 0 } else { key_hash(self.namespace.as_bytes()) };
        // The rotation keeps a table and a namespace of the same name from cancelling each other.
        let names_hash = table_hash ^ namespace_hash.rotate_left(1);
        // The factor keeps the copies of consecutive generations apart. It is odd, so it loses no bits.
        names_hash.wrapping_mul(2 * generation + 1)
    }

    /// The key of the table's definition: the namespace, a separator, the table's name, and a zero byte.
    pub(super) fn catalog_key(self) -> Vec<u8> {
        let mut key = catalog_key(self.namespace, self.table.name.as_bytes());
        key.push(0);
        key
    }
}

pub(super) fn wrong_type(table: &TableId, recorded: &str) -> Error {
    let TableId { name, key_type } = table;
    if recorded == MIGRATING {
        let text = format!(
            "the table {name:?} is being migrated; if that migration was interrupted, call `migrate_table` or \
             `rename_table` again to finish it"
        );
        return Error::new(ErrorKind::WrongType, text);
    }
    let text =
        format!("the table {name:?} has keys of the type ({recorded}), but was opened with ({key_type})");
    Error::new(ErrorKind::WrongType, text)
}

/// The key type in the definition `key`, and the commit that has written the definition.
pub(super) async fn read_definition(view: &dyn View, key: &[u8]) -> Result<Option<(String, u64)>> {
    let Some(catalog) = view.namespace(CATALOG).await? else { return Ok(None) };
    let definition = catalog.entry(Lookup::Key(key)).await?;
    Ok(definition.map(|(key_type, info)| (String::from_utf8_lossy(&key_type).into_owned(), info.sequence)))
}

/// The outcome of a check that has not refused its access.
enum Verdict {
    /// The access passes, and the catalog caches that for views from the commit `since` on.
    Cache { covers_puts: bool, since: u64 },
    /// The access passes, but the next access needs a new check.
    PassOnce,
    /// The put must record its key type. The value is the present state of the definition.
    Define(Expect),
}

/// Reads the definition of a table, and decides on `access`. It awaits `old_key`, the key of a stored row, only
/// if the definition alone does not decide.
///
/// | definition | stored row | a read | a put |
/// | --- | --- | --- | --- |
/// | none | none, or one that fits the type | cached | records its type |
/// | none | one that does not fit | cached | cached, records nothing |
/// | the same type | any | cached | cached |
/// | another type | none | passes once | replaces the definition |
/// | another type that agrees | some | cached | cached |
/// | another type that does not agree | some | refused | refused |
/// | the mark of a migration | any | refused | refused |
async fn judge(
    access: Access<'_>,
    view: &dyn View,
    old_key: impl Future<Output = Result<Option<Bytes>>>,
) -> Result<Verdict> {
    let Access { table, is_put, .. } = access;
    let definition = read_definition(view, &access.catalog_key()).await?;
    let Some((recorded, since)) = definition else {
        if !is_put {
            return Ok(Verdict::Cache { covers_puts: false, since: 0 });
        }
        // A stored key begins with the table's name and a zero byte.
        let prefix_length = table.name.len() + 1;
        return Ok(match old_key.await? {
            // The rows have another type. A definition of this type would lock out the program that wrote them.
            Some(key) if !fits(table.key_type, &key[prefix_length..]) => {
                Verdict::Cache { covers_puts: true, since: 0 }
            }
            _ => Verdict::Define(Expect::Absent),
        });
    };
    if recorded == MIGRATING {
        return Err(wrong_type(table, &recorded));
    }
    if recorded != table.key_type {
        let has_rows = old_key.await?.is_some();
        if !has_rows {
            // Without rows, the definition restricts nothing. A put replaces it.
            return Ok(if is_put {
                Verdict::Define(Expect::Value(recorded.into()))
            } else {
                Verdict::PassOnce
            });
        }
        if !agree(&recorded, table.key_type) {
            return Err(wrong_type(table, &recorded));
        }
    }
    Ok(Verdict::Cache { covers_puts: true, since })
}

impl Catalog {
    /// Whether a recent check covers `access` in a view of the commit `sequence`. `u64::MAX` stands for the
    /// present, which only an answer without an end covers. False is no refusal: the caller must run `check`.
    #[inline]
    pub(super) fn has_accepted(&self, access: Access<'_>, sequence: u64) -> bool {
        let generation = self.generation.load(SeqCst);
        let last_found_covers = |copies: &RefCell<HashTable<LocalCopy>>| {
            copies
                .borrow()
                .get_bucket(LAST_FOUND.get())
                .is_some_and(|last| last.covers(generation, access, sequence))
        };
        if COPIES.try_with(last_found_covers) == Ok(true) {
            return true;
        }
        if LocalCopy::find(generation, access, sequence) {
            return true;
        }
        self.look_up(access, sequence)
    }

    /// Looks for an answer in the shared map, and gives this thread a copy of it.
    #[cold]
    fn look_up(&self, access: Access<'_>, sequence: u64) -> bool {
        let tables = self.tables.read().unwrap_or_else(PoisonError::into_inner);
        let mut answers = tables.get(&access.catalog_key()).into_iter().flatten();
        let Some(answer) = answers.find(|answer| answer.covers(access, sequence)).cloned() else {
            return false;
        };
        // The generation changes only under the write lock, so it belongs to this answer.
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

    /// Compares the key type of `access` with the table's definition in `view`, and refuses a wrong type.
    ///
    /// `old_key` finds the key of a stored row that the caller neither deletes nor overwrites. `taken` says when
    /// `view` was the present, if it ever was. The answer from a recent view also serves later commits.
    ///
    /// Returns `Some` if the commit must record the key type. The value is the present state of the definition,
    /// for a condition in that commit.
    pub(super) async fn check(
        &self,
        access: Access<'_>,
        view: &dyn View,
        taken: Option<Moment>,
        old_key: impl Future<Output = Result<Option<Bytes>>>,
    ) -> Result<Option<Expect>> {
        let verdict = match judge(access, view, old_key).await {
            Ok(verdict) => verdict,
            Err(error) => match error.kind() {
                // No check is possible: the token cannot read the definition, or all rows.
                ErrorKind::PermissionDenied => Verdict::Cache { covers_puts: true, since: 0 },
                // A damaged definition must not block an intact table. `verify` reports it.
                ErrorKind::Damaged => Verdict::PassOnce,
                _ => return Err(error),
            },
        };
        match verdict {
            Verdict::Cache { covers_puts, since } => {
                let recent = taken.filter(|taken| taken.is_recent());
                let until_ns = recent.unwrap_or_default().0 + TRUSTED_NS;
                let commits = since..=view.sequence();
                let answer = Answer { key_type: access.table.key_type, covers_puts, commits, until_ns };
                self.remember(access, answer, recent.is_some());
                Ok(None)
            }
            Verdict::PassOnce => Ok(None),
            Verdict::Define(present) => Ok(Some(present)),
        }
    }

    /// Adds `new` to the shared map. If its view is the present, the answer is extended to all later commits,
    /// unless this handle has changed a definition after that view.
    fn remember(&self, access: Access<'_>, mut new: Answer, is_of_present: bool) {
        let mut tables = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        // Read `changed_at` under the lock. A concurrent `forget` has then either raised it already, or will
        // remove this answer.
        if is_of_present && *new.commits.end() >= self.changed_at.load(SeqCst) {
            new.commits = *new.commits.start()..=u64::MAX;
        }
        if tables.len() >= TABLES_MAX {
            tables.clear();
        }
        // The catalog needs a new generation after the clear, and instead of 0 before its first answer.
        if tables.is_empty() {
            self.invalidate_copies();
        }
        let answers = tables.entry(access.catalog_key()).or_default();
        // Each key type keeps one answer for the present, and one for an old view.
        let is_replaced =
            |old: &mut Answer| old.key_type == new.key_type && old.is_current() == new.is_current();
        for old in answers.extract_if(.., is_replaced) {
            // The copies of an expired answer have expired too.
            if coarse_uptime_ns() < old.until_ns {
                self.invalidate_copies();
            }
        }
        answers.push(new);
    }

    /// Makes the next put to each table of `namespace` read its definition. Reads need no definition, so their
    /// answers stay.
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

    /// Forgets the answers for the definition `key`, which has changed no later than the commit `sequence`.
    pub(super) fn forget(&self, key: &[u8], sequence: u64) {
        self.changed_at.fetch_max(sequence, SeqCst);
        let mut tables = self.tables.write().unwrap_or_else(PoisonError::into_inner);
        self.invalidate_copies();
        tables.remove(key);
    }
}

/// A monotonic time. Only the reads of a directory are short enough to need the engine's cheaper clock.
#[cfg(not(feature = "directory"))]
fn coarse_uptime_ns() -> u64 {
    use std::sync::LazyLock;
    use std::time::Instant;

    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    u64::try_from(START.elapsed().as_nanos()).unwrap_or(u64::MAX)
}
