//! `Writes`: the buffered writes of a transaction in one namespace, and the indexes that let it read them.
//!
//! A write only appends an entry to a `Log` in memory. Three indexes each cover the first entries of that
//! log, and catch up when a read needs them. So a transaction pays only for the kinds of reads that it uses.
//!
//! 1. The read of a key *hashes* the new entries: it adds them to a hash table. A repeated key then replaces
//!    its earlier entry, whose bytes stay in the log's buffer as garbage until a compaction.
//! 2. A range also *sorts* the new entries into an `Overlay`, which it merges with the stored rows.
//! 3. A count also adds the new keys to a sorted set.
//!
//! The delete of a range has no entry. It cancels the earlier entries in its span, and is kept in a set of spans.
//!
//! So an entry is *cancelled* in two ways. An entry that a repeated key replaces leaves the list of entries
//! during the hashing. An entry that a deleted range cancels keeps its position until a compaction, so that
//! the other positions stay valid, and only leaves the indexes.
//!
//! Invariants: the hashed entries that are not cancelled have distinct keys, in the order of their first
//! writes. The sorted entries are the first hashed ones. The commit applies the deleted ranges before the
//! log.

use std::collections::BTreeSet;
use std::ops::Range;

use crate::turns::{Cut, Span};
use bytes::Bytes;

use crate::draft::key_index::KeyIndex;
use crate::draft::log::{Change, HeldValue, Log, OwnValue, Write};
use crate::draft::overlay::{DeletedSpans, Overlay, Puts};
use crate::draft::spans::Spans;

/// An entry counts as this many bytes beside its key and its value.
const ENTRY_BYTES: usize = 32;
/// Less garbage is not worth a copy of the log.
const GARBAGE_BYTES_MIN: usize = 64 << 10;

/// How a buffer uses memory.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// After this many bytes of writes, the buffer looks for repeated keys even without a read. That bounds
    /// the memory of a transaction that overwrites its own keys.
    pub unhashed_bytes_max: usize,
    /// Gets the addresses of each new allocation of the log, and may ask for huge pages.
    pub advise: fn(Range<usize>),
    /// Reads return values at multiples of this power of two.
    pub alignment: usize,
}

/// The first entries of the log in key order.
#[derive(Debug, Default)]
struct SortedIndex {
    /// How many entries of the log this index covers.
    entries: usize,
    puts: Puts,
    deleted: DeletedSpans,
    /// The keys that only get a new deadline.
    renewed: BTreeSet<Bytes>,
}

impl SortedIndex {
    /// Adds the entry at index `at`, which replaces any earlier write of its key.
    fn insert<V: HeldValue, E: Copy>(&mut self, log: &mut Log<V, E>, at: usize, alignment: usize) {
        if matches!(log.entries[at].change, Change::Cancelled) {
            return;
        }
        let key = Bytes::copy_from_slice(log.key(at));
        self.renewed.remove(&key);
        match log.read(at, alignment) {
            Some(OwnValue::Put(value)) => self.puts.insert_mut(key, value),
            // The entry only sets a deadline.
            None => {
                self.renewed.insert(key);
            }
            Some(OwnValue::Deleted) => {
                self.puts.remove_mut(&key);
                self.deleted.insert(Cut::around(key));
            }
        }
    }
}

/// The keys of the first entries of the log, for counts. Unlike a range, a count needs each deleted key, and
/// no values.
#[derive(Debug, Default)]
struct CountedKeys {
    /// How many entries of the log this set covers.
    entries: usize,
    keys: BTreeSet<Bytes>,
}

/// How the writes change the number of rows in a span. The new number is that of the stored rows, less the
/// stored rows in `deleted_ranges` and `replaced_keys`, plus `puts`.
#[derive(Debug, Default)]
pub struct CountChange {
    /// The number of keys that the transaction has put.
    pub puts: u64,
    /// The stored rows of these spans do not count.
    pub deleted_ranges: Vec<Span>,
    /// Keys outside `deleted_ranges` that the transaction has put or deleted. Their stored rows do not count.
    pub replaced_keys: Vec<Bytes>,
}

/// The buffered writes of a transaction in one namespace. `V` is a value that the log holds outside its
/// buffer, and `E` is the expiry of a put. The reads take `&mut self`, because they let the indexes catch up.
#[derive(Debug)]
pub struct Writes<V, E> {
    log: Log<V, E>,
    /// Maps a key to the index of its entry in the log.
    index: KeyIndex,
    /// How many entries of the log `index` covers.
    hashed_entries: usize,
    /// The bytes of the later entries.
    unhashed_bytes: usize,
    /// Made by the first range, or the first delete of a range.
    sorted: Option<Box<SortedIndex>>,
    /// Made by the first count.
    counted: Option<Box<CountedKeys>>,
    /// The ranges that the commit deletes. The spans of `sorted` also have the deletes of single keys, and
    /// serve only the reads of ranges.
    deleted_ranges: Spans,
    /// The bytes of the values of all entries that are not cancelled.
    value_bytes: usize,
    /// The bytes of the log that belong to replaced writes.
    garbage_bytes: usize,
    memory: Memory,
}

impl<V: HeldValue, E: Copy> Writes<V, E> {
    pub(crate) fn new(memory: Memory) -> Self {
        Self {
            log: Log::new(),
            index: KeyIndex::default(),
            hashed_entries: 0,
            unhashed_bytes: 0,
            sorted: None,
            counted: None,
            deleted_ranges: Spans::default(),
            value_bytes: 0,
            garbage_bytes: 0,
            memory,
        }
    }

    /// Whether the commit has nothing to write.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.log.entries.is_empty() && self.deleted_ranges.is_empty()
    }

    #[inline]
    pub(crate) fn push(&mut self, key: &[u8], write: Write<'_, V, E>) {
        let value_bytes = write.value_bytes();
        self.value_bytes += value_bytes;
        self.unhashed_bytes += ENTRY_BYTES + key.len() + value_bytes;
        self.log.push(key, write, self.memory.advise);
        if self.unhashed_bytes > self.memory.unhashed_bytes_max {
            // The call drops the replaced writes. While the keys ascend there are none, and it returns at
            // once.
            self.last_writes();
        }
    }

    /// Deletes the keys in `span`: the stored rows, and the earlier writes.
    pub(crate) fn delete_range(&mut self, span: Span) {
        if span.is_empty() {
            return;
        }

        // Take the puts and the new deadlines in the span out of the sorted index. Deletes of single keys may
        // stay, because they do nothing after the delete of the range.
        let SortedIndex { puts, deleted, renewed, .. } = self.sort_new_entries();
        let bounds = Cut::bounds(span.clone());
        let mut cancelled_keys = Vec::from_iter(puts.range(bounds.clone()).map(|(key, _)| key.clone()));
        for key in &cancelled_keys {
            puts.remove_mut(key);
        }
        cancelled_keys.extend(renewed.extract_if(bounds, |_| true));

        deleted.insert(span.clone());
        self.deleted_ranges.insert(span);

        // Cancel their entries, because the commit applies the log after the deleted ranges.
        for key in cancelled_keys {
            let at = self.index.find(&key, |at| self.log.key(at)).expect("a sorted entry is hashed");
            self.index.remove(&key, at);
            self.cancel(at);
            if let Some(counted) = &mut self.counted {
                counted.keys.remove(&key);
            }
        }
    }

    /// The last write of `key`. A key in a deleted range without a later write counts as deleted. Unlike
    /// `read`, this also returns a write that only sets a deadline.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Option<Write<'_, V, E>> {
        if self.is_empty() {
            return None;
        }
        self.hash_new_entries();
        match self.index.find(key, |at| self.log.key(at)) {
            Some(at) => self.log.write(at),
            None if self.deleted_ranges.is_empty() => None,
            None => self.deleted_ranges.contains(key).then_some(Write::Delete),
        }
    }

    /// The value of `key` after the writes. `None` if the transaction has neither put nor deleted the key, so
    /// that the caller must read the store.
    #[inline]
    pub fn read(&mut self, key: &[u8]) -> Option<OwnValue> {
        if self.is_empty() {
            return None;
        }
        self.hash_new_entries();
        match self.index.find(key, |at| self.log.key(at)) {
            Some(at) => self.log.read(at, self.memory.alignment),
            None if self.deleted_ranges.is_empty() => None,
            None => self.deleted_ranges.contains(key).then_some(OwnValue::Deleted),
        }
    }

    /// How the writes change the number of rows in `span`. Visits only the writes in `span`, and the writes since the
    /// last call.
    pub(crate) fn count_change(&mut self, span: &Span) -> CountChange {
        let mut change = CountChange::default();
        if span.is_empty() || self.is_empty() {
            return change;
        }
        self.hash_new_entries();

        // Add the keys of the new entries to the sorted set. A cancelled entry has no write.
        let log = &self.log;
        let counted = self.counted.get_or_insert_default();
        let new_entries = (counted.entries..self.hashed_entries).filter(|at| log.write(*at).is_some());
        counted.keys.extend(new_entries.map(|at| Bytes::copy_from_slice(log.key(at))));
        counted.entries = self.hashed_entries;

        change.deleted_ranges.extend(self.deleted_ranges.within(span));
        for key in counted.keys.range::<[u8], _>(Cut::borrowed_bounds(span)) {
            match self.index.find(key, |at| log.key(at)).and_then(|at| log.write(at)) {
                Some(Write::Put(..)) => change.puts += 1,
                Some(Write::Delete) => {}
                Some(Write::SetExpiry(_)) | None => continue,
            }
            // A deleted range already removes its stored rows from the count.
            if change.deleted_ranges.is_empty() || !self.deleted_ranges.contains(key) {
                change.replaced_keys.push(key.clone());
            }
        }
        change
    }

    /// The bytes of the values that the commit will write.
    pub fn value_bytes(&mut self) -> usize {
        self.last_writes();
        self.value_bytes
    }

    /// The ranges that the commit deletes before its other writes, ascending.
    pub fn deleted_ranges(&self) -> Vec<Span> {
        if self.deleted_ranges.is_empty() { Vec::new() } else { self.deleted_ranges.iter().collect() }
    }

    /// Leaves only the last write of each key in the log, in the order of their first writes. Returns the
    /// log.
    pub fn last_writes(&mut self) -> &Log<V, E> {
        // Ascending keys are distinct, and need no hash table.
        if !self.log.is_ascending {
            self.hash_new_entries();
        }
        &self.log
    }

    /// The keys and ranges that the commit may change.
    pub fn spans(&self) -> impl Iterator<Item = Span> {
        let keys = self.log.iter().map(|(key, _)| Cut::around(Bytes::copy_from_slice(key)));
        keys.chain(self.deleted_ranges())
    }

    /// The log. It may repeat keys, except after [`Writes::last_writes`].
    pub fn into_log(self) -> Log<V, E> {
        self.log
    }

    /// Returns all writes, and leaves an empty buffer.
    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(self.memory))
    }

    /// The writes so far, for a range; `None` if there are none.
    pub(crate) fn overlay(&mut self) -> Option<Overlay> {
        if self.is_empty() {
            return None;
        }
        let sorted = self.sort_new_entries();
        Some(Overlay::new(&sorted.puts, &sorted.deleted))
    }

    /// Hashes the new entries. A repeated key takes the position of its first write.
    ///
    /// For example, the log `a=1, b=2, a=3` becomes `a=3, b=2`. During the loop the entries have three parts:
    /// the hashed ones below `hashed_entries`, then the replaced ones, and from `at` on those still to hash.
    fn hash_new_entries(&mut self) {
        self.index.reserve(self.log.entries.len() - self.hashed_entries);
        for at in self.hashed_entries..self.log.entries.len() {
            let log = &self.log;
            let earlier = self.index.find_or_insert(log.key(at), self.hashed_entries, |at| log.key(at));
            if let Some(first) = earlier {
                self.replace_entry(first, at);
            } else {
                // The key is new, and the table has noted it at `hashed_entries`. So its entry moves there,
                // past any replaced ones.
                self.log.entries.swap(self.hashed_entries, at);
                self.hashed_entries += 1;
            }
        }
        // Only replaced entries remain behind the hashed ones.
        self.log.entries.truncate(self.hashed_entries);
        self.unhashed_bytes = 0;

        // Compact when more than half of the log is garbage.
        let log_bytes = self.log.bytes.len() + self.hashed_entries * ENTRY_BYTES;
        if self.garbage_bytes > GARBAGE_BYTES_MIN.max(log_bytes / 2) {
            self.compact();
        }
    }

    /// Moves the entry at index `newer` to the index `first`, where an earlier write of its key stands. The
    /// earlier write is cancelled, and ends up at `newer`.
    #[inline]
    fn replace_entry(&mut self, first: usize, newer: usize) {
        self.cancel(first);
        self.log.entries.swap(first, newer);
        // The sorted index will not come back to an entry that it has passed.
        if let Some(sorted) = &mut self.sorted
            && first < sorted.entries
        {
            sorted.insert(&mut self.log, first, self.memory.alignment);
        }
    }

    /// Turns an entry into garbage.
    fn cancel(&mut self, at: usize) {
        self.value_bytes -= self.log.write(at).map_or(0, |write| write.value_bytes());
        let entry = &mut self.log.entries[at];
        self.garbage_bytes += ENTRY_BYTES + entry.key.len();
        if let Change::Copied(length, _) = std::mem::replace(&mut entry.change, Change::Cancelled) {
            self.garbage_bytes += usize::from(length);
        }
    }

    /// Copies the log without its garbage. All entries must be hashed.
    #[cold]
    fn compact(&mut self) {
        let old = std::mem::replace(&mut self.log, Log::new());
        for (key, write) in old.iter() {
            self.log.push(key, write, self.memory.advise);
        }
        if let Some(sorted) = &mut self.sorted {
            // The sorted maps hold no positions, so they stay valid. They cover fewer entries without the
            // cancelled ones.
            sorted.entries = (0..sorted.entries).filter_map(|at| old.write(at)).count();
        }
        // The positions have changed, so the hash table is built again. The next count builds its set again
        // too.
        self.counted = None;
        self.index = KeyIndex::default();
        self.hashed_entries = 0;
        self.garbage_bytes = 0;
        self.hash_new_entries();
    }

    /// Adds the new entries to the sorted maps.
    fn sort_new_entries(&mut self) -> &mut SortedIndex {
        self.hash_new_entries();
        let sorted = self.sorted.get_or_insert_default();
        for at in sorted.entries..self.hashed_entries {
            sorted.insert(&mut self.log, at, self.memory.alignment);
        }
        sorted.entries = self.hashed_entries;
        sorted
    }
}
