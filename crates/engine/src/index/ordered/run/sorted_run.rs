//! A sorted run: the coded keys and the entry pointers of its records, in separate arrays. A scan of one run
//! needs only the pointers.
//!
//! Invariants:
//! - The records are in the order of their whole keys. The versions of a key come newest first, and all but the
//!   first have the same-key flag.
//! - Only the addresses in the entry pointers ever change.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use super::fences::Fences;
use super::front_coding::CodedKeys;
use super::pointer::{EntryPointer, versions};
use super::stretches::{RECORDS_MIN, Stretches};
use crate::env::Slab;
use crate::format::address::Address;
use crate::index::version::{VersionKind, View};
use crate::planted::{NewerBug, planted};

/// An immutable array of records in key order.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(super) keys: CodedKeys,
    pub(super) fences: Fences,
    pub(crate) pointers: Slab<AtomicU64>,
    /// The cutoff view of a history run: no view at or after it sees its versions. `None` for a current run.
    pub(crate) cutoff_view: Option<View>,
    /// The versions of keys that have many.
    hot_keys: Stretches,
    /// See [`Run::gone_around`].
    pub(crate) gone_keys: Stretches,
}

impl Run {
    pub(super) fn new(keys: CodedKeys, pointers: Slab<AtomicU64>) -> Self {
        Self {
            fences: Fences::new(&keys, pointers.len()),
            keys,
            pointers,
            cutoff_view: None,
            hot_keys: Stretches::default(),
            gone_keys: Stretches::default(),
        }
    }

    /// Whether this is a history run, which only older views need.
    #[inline]
    pub(crate) fn is_history(&self) -> bool {
        self.cutoff_view.is_some()
    }

    /// Whether a view needs this run. Always true without a view.
    #[inline]
    pub(crate) fn is_seen_at(&self, view: Option<&View>) -> bool {
        match (&self.cutoff_view, view) {
            (Some(from), Some(view)) => !view.is_at_or_above(from) && !planted(NewerBug::PastNotRead),
            _ => true,
        }
    }

    /// The number of records. Each record is one version.
    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.pointers.len()
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn pointer(&self, record: usize) -> EntryPointer {
        // Pairs with the store of a relocation: a thread that sees the new address also sees its segment.
        EntryPointer(self.pointers[record].load(Ordering::Acquire))
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn kind(&self, record: usize) -> VersionKind {
        match self.pointer(record) {
            pointer if pointer.is_tombstone() => VersionKind::Tombstone,
            pointer if pointer.has_deadline() => VersionKind::Value { deadline: self.keys.deadline(record) },
            _ => VersionKind::Value { deadline: None },
        }
    }

    /// The records in `within` that have the key of `record`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn versions(&self, record: usize, within: &Range<usize>) -> Range<usize> {
        let has_newer = record > within.start && self.pointer(record).is_same_key();
        let has_older = record + 1 < within.end && self.pointer(record + 1).is_same_key();
        if !has_newer && !has_older {
            return record..record + 1;
        }
        let all = self.all_versions(record);
        all.start.max(within.start)..all.end.min(within.end)
    }

    /// All records that have the key of `record`.
    pub(super) fn all_versions(&self, record: usize) -> Range<usize> {
        let near = record.saturating_sub(RECORDS_MIN)..self.len().min(record + RECORDS_MIN);
        let found = versions(record, &near, |record| self.pointer(record));
        if found.len() < RECORDS_MIN {
            return found;
        }
        self.hot_keys.around(record).unwrap_or_else(|| {
            let all = versions(record, &(0..self.len()), |record| {
                #[cfg(any(test, feature = "sim"))]
                crate::env::sim::steps::count();
                self.pointer(record)
            });
            self.hot_keys.insert(all.clone());
            all
        })
    }

    /// The addresses of all records.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = Address> {
        (0..self.len()).map(|record| self.pointer(record).address())
    }

    /// The stored parts of the first and the last key.
    #[inline]
    pub(crate) fn outer_keys(&self) -> [&[u8]; 2] {
        [self.keys.first_key(0), &self.fences.last_key]
    }

    /// Calls `read` with the address of a record. If the segment is gone, `read` returns `None`, and gets the new
    /// address after a relocation. In a run of the current list, `None` therefore means that the version is dead.
    pub(crate) fn follow<R>(&self, record: usize, read: impl Fn(Address) -> Option<R>) -> Option<R> {
        loop {
            let pointer = self.pointer(record);
            let answer = read(pointer.address());
            if answer.is_some() || self.pointer(record) == pointer {
                return answer;
            }
        }
    }

    /// See [`Slab::is_intact`].
    pub(crate) fn is_intact(&self) -> bool {
        self.keys.words.is_intact() && self.keys.starts.is_intact() && self.pointers.is_intact()
    }

    /// The length of the coded keys.
    pub(crate) fn key_bytes(&self) -> usize {
        self.keys.bytes().len()
    }

    /// Bytes of memory held, without the parts in files.
    pub(crate) fn bytes(&self) -> usize {
        size_of::<Self>()
            + self.keys.words.heap_bytes()
            + self.keys.starts.heap_bytes()
            + self.pointers.heap_bytes()
            + self.fences.bytes()
    }
}
