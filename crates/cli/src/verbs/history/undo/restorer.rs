//! `Restorer`: writes the entries that a commit has deleted back into one keyspace, for `undo`.
//!
//! The undo passes the deleted keys in chunks. For each chunk, the restorer does this:
//!
//! 1. It leaves out the keys that a later commit has written.
//! 2. It reads the entries of the other keys from the view before the delete. It leaves out an entry that has
//!    expired, that had a lease of etcd, or whose typed table has other types now.
//! 3. It commits the remaining entries, without a sync.
//!
//! Invariant: each put of a key has the condition that the key is absent, so it never replaces a concurrent
//! write.

use std::collections::{HashMap, HashSet};

use pentad_any::TableInfo;
use pentad_keyspace::{
    At, Batch, Blocking, Bytes, Content, Durability, Expect, KeyRange, Lookup, Row, Scan, Values, View,
    key_hash, wait,
};

use super::Undo;
use super::changes::each_commit;
use crate::error::Result;
use crate::place::Place;
use crate::terminal::interrupt;
use crate::terminal::progress::Progress;
use crate::verbs::copy::{content, leased_keys_of, record_table, tables_of};

/// The most keys in one commit.
pub(super) const CHUNK_KEYS: usize = 1000;
/// The entries are committed when they have reached this many bytes.
const CHUNK_BYTES: u64 = 4 << 20;

/// How many deleted entries were restored, and how many were left out for each reason.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) restored: u64,
    /// The keys that a later commit has written.
    pub(super) written_since: u64,
    /// The entries whose deadline has passed.
    pub(super) expired: u64,
    /// The keys that had a lease of etcd.
    pub(super) leased: u64,
    /// The rows of tables that have another key type now, or were migrated.
    pub(super) retyped: u64,
    /// The namespaces that the commit has dropped. With this count, the undo of an empty namespace does not
    /// look like an undo that has found nothing.
    pub(super) namespaces: u64,
}

/// An entry that is ready to be put.
struct Entry {
    key: Bytes,
    value: Content,
    deadline: Option<u64>,
}

/// Restores entries into one keyspace.
pub(super) struct Restorer<'a> {
    /// The keyspace that gets the entries.
    place: &'a Place,
    /// The view of the keyspace just before the delete.
    before: &'a dyn View,
    progress: &'a Progress,
    /// The hashes of the keys that a later commit has deleted, or has put with a deadline. Such a key may be
    /// absent now, although it was written since.
    deleted_or_expiring_since: HashSet<u64>,
    /// The keys that had a lease of etcd. Restored without their leases, they would never expire.
    leased: HashSet<Bytes>,
    /// The typed tables in `before`, sorted by name.
    tables: Vec<TableInfo>,
    /// Caches the results of `Self::restore_key_type`, by the index of the table in `tables`.
    has_old_type: HashMap<usize, bool>,
}

impl<'a> Restorer<'a> {
    /// Creates a restorer. This reads all commits of `place` that follow the commit of the `undo`.
    pub(super) fn new(undo: &'a Undo<'_>, place: &'a Place, before: &'a dyn View) -> Result<Self> {
        let newest_commit = wait(place.view(At::NOW))?.sequence();
        let mut deleted_or_expiring_since = HashSet::new();
        each_commit(place, undo.prefix.as_ref(), undo.commit + 1..=newest_commit, &mut |changes| {
            for change in &changes {
                if change.value.is_none() || change.deadline.is_some() {
                    deleted_or_expiring_since.insert(key_hash(&change.key));
                }
            }
            Ok(())
        })?;
        Ok(Self {
            place,
            before,
            progress: &undo.progress,
            deleted_or_expiring_since,
            has_old_type: HashMap::new(),
            leased: leased_keys_of(place, before, usize::MAX)?,
            tables: tables_of(before, place.name(), &place.range)?,
        })
    }

    /// Restores the entries of `keys`, which must ascend.
    pub(super) fn restore(&mut self, keys: &[Bytes], counts: &mut Counts) -> Result<()> {
        let current_view = wait(self.place.view(At::NOW))?;
        let unwritten_keys = self.keys_not_written_since(&*current_view, keys)?;
        counts.written_since += (keys.len() - unwritten_keys.len()) as u64;

        let mut entries = Vec::new();
        let mut entries_bytes = 0;
        // The scan may leave out long values. `content` then reads them piece by piece.
        each_row(self.before, &unwritten_keys, Values::Short, &mut |Row { key, value, deadline }| {
            if deadline.is_some_and(|deadline| deadline <= current_view.time()) {
                counts.expired += 1;
            } else if self.leased.contains(&key) {
                counts.leased += 1;
            } else if !self.restore_key_type(&key)? {
                counts.retyped += 1;
            } else {
                let value = content(self.before, Lookup::Key(&key), value, self.place, self.progress)?;
                // The batch has each key twice: in its condition and in its put.
                entries_bytes += 2 * key.len() as u64 + value.length();
                entries.push(Entry { key, value, deadline });
            }
            if entries_bytes >= CHUNK_BYTES {
                entries_bytes = 0;
                self.commit(&std::mem::take(&mut entries), counts)?;
            }
            Ok(())
        })?;
        self.commit(&entries, counts)
    }

    /// Selects the `keys` that no commit has written since the delete.
    fn keys_not_written_since(&self, current_view: &dyn View, keys: &[Bytes]) -> Result<Vec<Bytes>> {
        let mut existing_keys = HashSet::new();
        each_row(current_view, keys, Values::None, &mut |row| {
            existing_keys.insert(row.key);
            Ok(())
        })?;
        let mut unwritten_keys = keys.to_vec();
        unwritten_keys.retain(|key| {
            !existing_keys.contains(key) && !self.deleted_or_expiring_since.contains(&key_hash(key))
        });
        Ok(unwritten_keys)
    }

    /// Records the old key type of the table that `key` belongs to, because the store may forget the type of
    /// a table without rows.
    ///
    /// Returns whether `key` may be restored: `false` only if its table has rows of another type now, or was migrated.
    fn restore_key_type(&mut self, key: &[u8]) -> Result<bool> {
        let Some(table_index) = self.table_index_of(key) else { return Ok(true) };
        if let Some(has_old_type) = self.has_old_type.get(&table_index) {
            return Ok(*has_old_type);
        }
        let has_old_type = record_table(self.place, self.before, &self.tables[table_index])?;
        self.has_old_type.insert(table_index, has_old_type);
        Ok(has_old_type)
    }

    /// Finds the table of `key` in `tables`. The key of a row begins with the table's name and a zero byte.
    fn table_index_of(&self, key: &[u8]) -> Option<usize> {
        let name_length = key.iter().position(|byte| *byte == 0)?;
        self.tables.binary_search_by(|table| table.name.as_bytes().cmp(&key[..name_length])).ok()
    }

    /// Puts the entries whose keys are still absent.
    ///
    /// One failed condition rejects the whole batch. So a rejected batch is retried in halves, down to the
    /// single entry whose key another writer has put meanwhile.
    fn commit(&self, entries: &[Entry], counts: &mut Counts) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.durability = Durability::Deferred;
        for Entry { key, value, deadline } in entries {
            batch.when(key, Expect::Absent).put_content(key, value.clone(), *deadline);
        }
        let is_applied = self.place.commit_blocking(batch)?.applied;
        if is_applied {
            counts.restored += entries.len() as u64;
        } else if entries.len() == 1 {
            counts.written_since += 1;
        } else {
            let (first, second) = entries.split_at(entries.len() / 2);
            self.commit(first, counts)?;
            self.commit(second, counts)?;
        }
        Ok(())
    }

    /// Restores the prehashed entries of a dropped namespace.
    ///
    /// A condition cannot name a hash, so a lookup before each put checks that the entry is absent.
    pub(super) fn restore_prehashed(&self, counts: &mut Counts) -> Result<()> {
        // An entry without a key matches no prefix.
        if self.place.range != KeyRange::ALL || !self.before.may_have_prehashed() {
            return Ok(());
        }
        // A scan misses these entries, but the listing by age has them.
        for entry in Blocking(self.before.newest_first(Values::None, usize::MAX)) {
            interrupt::check()?;
            let entry = entry?;
            let lookup = Lookup::Hash(entry.hash);
            if entry.key.is_some() {
                continue;
            }
            if wait(self.place.info(lookup, self.place.consistency()))?.is_some() {
                counts.written_since += 1;
                continue;
            }
            let mut batch = Batch::new();
            batch.durability = Durability::Deferred;
            batch.put_hashed(entry.hash, content(self.before, lookup, None, self.place, self.progress)?);
            self.place.commit_blocking(batch)?;
            counts.restored += 1;
        }
        Ok(())
    }
}

/// Visits the rows that `view` has for the ascending `keys`.
///
/// The keys of a range delete are neighbours, so a few scans find them all. Each scan begins at the first key
/// that is left. Its limit follows the number of keys that the previous scan has found, so scans grow long
/// over neighbouring keys, and stay short over scattered keys.
pub(super) fn each_row(
    view: &dyn View,
    keys: &[Bytes],
    values: Values,
    visit: &mut dyn FnMut(Row) -> Result<()>,
) -> Result<()> {
    const LIMIT_MIN: usize = 4;
    const LIMIT_PER_KEY_FOUND: usize = 8;
    let mut keys_left = keys;
    let mut limit = LIMIT_MIN;
    while let (Some(first), Some(last)) = (keys_left.first(), keys_left.last()) {
        interrupt::check()?;
        let range = KeyRange::new(first.clone()..=last.clone());
        let mut rows_scanned = 0;
        let mut keys_found = 0;
        for row in Blocking(view.scan(Scan { values, limit, deadlines: true, ..Scan::new(range) })) {
            let row = row?;
            rows_scanned += 1;
            // The scan has passed all keys up to this row. Only the last of them can be the key of the row.
            let passed_count = keys_left.partition_point(|key| *key <= row.key);
            let (passed_keys, later_keys) = keys_left.split_at(passed_count);
            keys_left = later_keys;
            if passed_keys.last() == Some(&row.key) {
                keys_found += 1;
                visit(row)?;
            }
        }
        // A scan that ends below its limit has covered the whole range.
        if rows_scanned < limit {
            break;
        }
        limit = LIMIT_MIN.max(LIMIT_PER_KEY_FOUND * keys_found);
    }
    Ok(())
}
