//! Writes deleted entries back into one keyspace.
//!
//! Invariant: each put has the condition that its key is absent, so it never replaces a concurrent write.

use std::collections::{HashMap, HashSet};

use pentad_any::TableInfo;
use pentad_keyspace::{
    At, Batch, Blocking, Bytes, Content, Durability, Expect, KeyRange, Lookup, Row, Scan, Values, View,
    key_hash, wait,
};

use super::Undo;
use super::changes::each_commit;
use crate::error::Result;
use crate::interrupt;
use crate::place::Place;
use crate::progress::Progress;
use crate::verbs::copy::{content, leased_keys_of, record_table, tables_of};

/// The most keys in one commit.
pub(super) const CHUNK_KEYS: usize = 1000;
/// The entries are committed when they have reached this many bytes.
const CHUNK_BYTES: u64 = 4 << 20;

/// The fate of the deleted entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) restored: u64,
    pub(super) written_since: u64,
    pub(super) expired: u64,
    pub(super) leased: u64,
    /// The rows of tables that have another key type now.
    pub(super) retyped: u64,
    /// The namespaces that the commit has dropped.
    pub(super) namespaces: u64,
}

struct Entry {
    key: Bytes,
    value: Content,
    deadline: Option<u64>,
}

pub(super) struct Restorer<'a> {
    place: &'a Place,
    before: &'a dyn View,
    progress: &'a Progress,
    /// The hashes of the keys that were written since, and may be absent again.
    gone_again: HashSet<u64>,
    /// Without their leases, these keys would never expire.
    leased: HashSet<Bytes>,
    tables: Vec<TableInfo>,
    /// Whether a table has its old key type, by its position in `tables`.
    has_old_type: HashMap<usize, bool>,
}

impl<'a> Restorer<'a> {
    pub(super) fn new(undo: &'a Undo<'_>, place: &'a Place, before: &'a dyn View) -> Result<Self> {
        let newest = wait(place.view(At::NOW))?.sequence();
        let mut gone_again = HashSet::new();
        each_commit(place, undo.prefix.as_ref(), undo.commit + 1..=newest, &mut |changes| {
            let ending = changes.iter().filter(|change| change.value.is_none() || change.deadline.is_some());
            gone_again.extend(ending.map(|change| key_hash(&change.key)));
            Ok(())
        })?;
        Ok(Self {
            place,
            before,
            progress: &undo.progress,
            gone_again,
            has_old_type: HashMap::new(),
            leased: leased_keys_of(place, before, usize::MAX)?,
            tables: tables_of(before, place.name(), &place.range)?,
        })
    }

    /// Restores these keys, which must ascend.
    pub(super) fn restore(&mut self, keys: &[Bytes], counts: &mut Counts) -> Result<()> {
        let present = wait(self.place.view(At::NOW))?;
        let mut existing = HashSet::new();
        each_row(&*present, keys, Values::None, &mut |row| {
            existing.insert(row.key);
            Ok(())
        })?;
        let mut wanted = keys.to_vec();
        wanted.retain(|key| !existing.contains(key) && !self.gone_again.contains(&key_hash(key)));
        counts.written_since += (keys.len() - wanted.len()) as u64;
        let mut entries = Vec::new();
        let mut bytes = 0;
        each_row(self.before, &wanted, Values::Short, &mut |Row { key, value, deadline }| {
            if deadline.is_some_and(|deadline| deadline <= present.time()) {
                counts.expired += 1;
            } else if self.leased.contains(&key) {
                counts.leased += 1;
            } else if !self.restore_type_of(&key)? {
                counts.retyped += 1;
            } else {
                let value = content(self.before, Lookup::Key(&key), value, self.place, self.progress)?;
                bytes += 2 * key.len() as u64 + value.length();
                entries.push(Entry { key, value, deadline });
            }
            if bytes >= CHUNK_BYTES {
                bytes = 0;
                self.commit(&std::mem::take(&mut entries), counts)?;
            }
            Ok(())
        })?;
        self.commit(&entries, counts)
    }

    /// Records the key type of the table that `key` belongs to, because the store may forget the type of a table without
    /// rows. Returns `false` if the table has rows of another type now.
    fn restore_type_of(&mut self, key: &[u8]) -> Result<bool> {
        let Some(end) = key.iter().position(|byte| *byte == 0) else { return Ok(true) };
        let Ok(at) = self.tables.binary_search_by(|table| table.name.as_bytes().cmp(&key[..end])) else {
            return Ok(true);
        };
        if let Some(known) = self.has_old_type.get(&at) {
            return Ok(*known);
        }
        let has_old_type = record_table(self.place, &self.tables[at])?;
        self.has_old_type.insert(at, has_old_type);
        Ok(has_old_type)
    }

    /// Puts the entries whose keys are still absent. If a condition fails, it retries each half of the entries.
    fn commit(&self, entries: &[Entry], counts: &mut Counts) -> Result<()> {
        if entries.is_empty() {
            return Ok(());
        }
        let mut batch = Batch::new();
        batch.durability = Durability::Deferred;
        for Entry { key, value, deadline } in entries {
            batch.when(key, Expect::Absent).put_content(key, value.clone(), *deadline);
        }
        if self.place.commit_blocking(batch)?.applied {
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

    /// Restores the entries of a dropped namespace that have only a hash. No condition can name those.
    pub(super) fn restore_prehashed(&self, counts: &mut Counts) -> Result<()> {
        if self.place.range != KeyRange::ALL || !self.before.may_have_prehashed() {
            return Ok(());
        }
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

/// Visits the rows of ascending keys. The keys of a range are neighbours, so a few scans find them all.
pub(super) fn each_row(
    view: &dyn View,
    mut keys: &[Bytes],
    values: Values,
    visit: &mut dyn FnMut(Row) -> Result<()>,
) -> Result<()> {
    const ROWS_MIN: usize = 4;
    let mut limit = ROWS_MIN;
    while let (Some(first), Some(last)) = (keys.first(), keys.last()) {
        interrupt::check()?;
        let range = KeyRange::new(first.clone()..=last.clone());
        let mut rows = 0;
        let mut found = 0;
        for row in Blocking(view.scan(Scan { values, limit, deadlines: true, ..Scan::new(range) })) {
            let row = row?;
            let (passed, rest) = keys.split_at(keys.partition_point(|key| *key <= row.key));
            keys = rest;
            rows += 1;
            if passed.last() == Some(&row.key) {
                found += 1;
                visit(row)?;
            }
        }
        if rows < limit {
            break;
        }
        limit = ROWS_MIN.max(8 * found);
    }
    Ok(())
}
