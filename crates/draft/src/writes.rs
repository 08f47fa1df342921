//! `Writes`: the buffered writes of a transaction in one namespace.
//!
//! A write only appends to a log. A read of a key first adds the new entries to a hash table, and a range also adds
//! them to sorted maps. So a transaction pays only for the reads that it uses.
//!
//! Invariants: the hashed entries have distinct keys, in the order of their first writes. The sorted entries are the
//! first hashed ones. The commit applies the deleted ranges before the log.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use pentad_turns::{Cut, Span};
use rpds::RedBlackTreeMapSync;

use crate::key_index::KeyIndex;
use crate::log::{Change, HeldValue, Log, OwnValue, Write};
use crate::spans::Spans;

/// An entry counts as this many bytes beside its key and its value.
const ENTRY_BYTES: usize = 32;
/// Less garbage is not worth a copy of the log.
const GARBAGE_BYTES_MIN: usize = 64 << 10;

/// How a buffer uses memory.
#[derive(Clone, Copy, Debug)]
pub struct Memory {
    /// After this many bytes of writes, the buffer looks for repeated keys even without a read.
    pub unhashed_bytes_max: usize,
    /// Gets the addresses of each new allocation of the log, and may ask for huge pages.
    pub advise: fn(Range<usize>),
    /// Reads return values at multiples of this power of two.
    pub alignment: usize,
}

/// The writes as ranges see them. A clone takes constant time, and does not see later puts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overlay {
    /// A stream has no value here.
    pub(crate) puts: RedBlackTreeMapSync<Bytes, Option<Bytes>>,
    gaps: Arc<Mutex<Spans>>,
}

impl Overlay {
    /// The transaction has deleted all stored rows in these spans. They only grow.
    pub(crate) fn gaps(&self) -> MutexGuard<'_, Spans> {
        self.gaps.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The first entries of the log in key order.
#[derive(Debug, Default)]
struct SortedIndex {
    entries: usize,
    overlay: Overlay,
    /// The keys that only get a new deadline.
    renewed: BTreeSet<Bytes>,
}

impl SortedIndex {
    fn insert<V: HeldValue, E: Copy>(&mut self, log: &mut Log<V, E>, at: usize, alignment: usize) {
        if matches!(log.entries[at].change, Change::Cancelled) {
            return;
        }
        let key = Bytes::copy_from_slice(log.key(at));
        self.renewed.remove(&key);
        match log.read(at, alignment) {
            Some(OwnValue::Put(value)) => self.overlay.puts.insert_mut(key, value),
            None => {
                self.renewed.insert(key);
            }
            Some(OwnValue::Deleted) => {
                self.overlay.puts.remove_mut(&key);
                self.overlay.gaps().insert(Cut::around(key));
            }
        }
    }
}

/// The keys of the first entries of the log. A count needs the deleted ones too, and no values.
#[derive(Debug, Default)]
struct CountedKeys {
    entries: usize,
    keys: BTreeSet<Bytes>,
}

/// How the writes change the number of rows in a span.
#[derive(Debug, Default)]
pub struct CountChange {
    /// The number of keys that the transaction has put.
    pub puts: u64,
    /// The stored rows of these spans do not count.
    pub deleted_ranges: Vec<Span>,
    /// Keys outside `deleted_ranges` that the transaction has put or deleted. Their stored rows do not count.
    pub replaced_keys: Vec<Bytes>,
}

/// The buffered writes of a transaction in one namespace.
#[derive(Debug)]
pub struct Writes<V, E> {
    log: Log<V, E>,
    index: KeyIndex,
    hashed_entries: usize,
    unhashed_bytes: usize,
    sorted: Option<Box<SortedIndex>>,
    counted: Option<Box<CountedKeys>>,
    deleted_ranges: Spans,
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
            self.last_writes();
        }
    }

    pub(crate) fn delete_range(&mut self, span: Span) {
        if span.is_empty() {
            return;
        }
        let SortedIndex { overlay, renewed, .. } = self.sort();
        let bounds = Cut::bounds(span.clone());
        let mut keys = Vec::from_iter(overlay.puts.range(bounds.clone()).map(|(key, _)| key.clone()));
        for key in &keys {
            overlay.puts.remove_mut(key);
        }
        keys.extend(renewed.extract_if(bounds, |_| true));
        overlay.gaps().insert(span.clone());
        self.deleted_ranges.insert(span);
        for key in keys {
            let at = self.index.find(&key, |at| self.log.key(at)).expect("a sorted entry is hashed");
            self.index.remove(&key, at);
            self.cancel(at);
            if let Some(counted) = &mut self.counted {
                counted.keys.remove(&key);
            }
        }
    }

    /// The last write of `key`.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Option<Write<'_, V, E>> {
        if self.is_empty() {
            return None;
        }
        self.hash();
        match self.index.find(key, |at| self.log.key(at)) {
            Some(at) => self.log.write(at),
            None if self.deleted_ranges.is_empty() => None,
            None => self.deleted_ranges.contains(key).then_some(Write::Delete),
        }
    }

    /// The value of `key`; `None` if the store decides it.
    #[inline]
    pub fn read(&mut self, key: &[u8]) -> Option<OwnValue> {
        if self.is_empty() {
            return None;
        }
        self.hash();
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
        self.hash();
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

    /// Leaves only the last write of each key in the log, in the order of their first writes.
    pub fn last_writes(&mut self) -> &Log<V, E> {
        if !self.log.is_ascending {
            self.hash();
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

    pub(crate) fn take(&mut self) -> Self {
        std::mem::replace(self, Self::new(self.memory))
    }

    /// The writes so far, for a range; `None` if there are none.
    pub(crate) fn overlay(&mut self) -> Option<Overlay> {
        if self.is_empty() { None } else { Some(self.sort().overlay.clone()) }
    }

    /// Hashes the new entries. A repeated key takes the position of its first write.
    ///
    /// For example, the log `a=1, b=2, a=3` becomes `a=3, b=2`.
    fn hash(&mut self) {
        self.index.reserve(self.log.entries.len() - self.hashed_entries);
        for at in self.hashed_entries..self.log.entries.len() {
            let log = &self.log;
            let Some(first) = self.index.find_or_insert(log.key(at), self.hashed_entries, |at| log.key(at))
            else {
                self.log.entries.swap(self.hashed_entries, at);
                self.hashed_entries += 1;
                continue;
            };
            self.cancel(first);
            self.log.entries.swap(first, at);
            if let Some(sorted) = self.sorted.as_mut().filter(|sorted| first < sorted.entries) {
                sorted.insert(&mut self.log, first, self.memory.alignment);
            }
        }
        self.log.entries.truncate(self.hashed_entries);
        self.unhashed_bytes = 0;
        let log_bytes = self.log.bytes.len() + self.hashed_entries * ENTRY_BYTES;
        if self.garbage_bytes > GARBAGE_BYTES_MIN.max(log_bytes / 2) {
            self.compact();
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
            sorted.entries = (0..sorted.entries).filter_map(|at| old.write(at)).count();
        }
        self.counted = None;
        self.index = KeyIndex::default();
        self.hashed_entries = 0;
        self.garbage_bytes = 0;
        self.hash();
    }

    /// Adds the new entries to the sorted maps.
    fn sort(&mut self) -> &mut SortedIndex {
        self.hash();
        let sorted = self.sorted.get_or_insert_default();
        for at in sorted.entries..self.hashed_entries {
            sorted.insert(&mut self.log, at, self.memory.alignment);
        }
        sorted.entries = self.hashed_entries;
        sorted
    }
}
