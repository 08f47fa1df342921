//! A sorted run. This file has the type and the access to its records by number; its neighbours build and
//! search runs.
//!
//! A record has two parts, which lie in separate arrays, because a scan of one run needs only the second:
//!
//! - The stored part of the key, and the deadline if there is one. The keys are front-coded: each omits the
//!   bytes that it shares with the previous key.
//! - The entry pointer. A relocation changes its address in place.
//!
//! Invariants:
//! - The records are in the order of their whole keys. The versions of a key come newest first, and all but
//!   the first have the same-key flag.
//! - Only the addresses in the entry pointers ever change.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use super::front_coding::CodedKeys;
use super::pointer::{EntryPointer, versions};
use super::separators::Separators;
use super::stretches::{RECORDS_MIN, Stretches};
use super::unverified::Unverified;
use crate::env::Slab;
use crate::format::address::Address;
use crate::index::version::{VersionKind, View};
use crate::numbers::SegmentId;
use crate::planted::{NewerBug, planted};

/// An immutable array of records in key order.
#[derive(Debug, Default)]
pub(crate) struct Run {
    pub(super) keys: CodedKeys,
    /// The search tree over the keys.
    pub(super) separators: Separators,
    /// The entry pointer of each record. It is atomic, because relocations run beside readers.
    pub(crate) pointers: Slab<AtomicU64>,
    /// The cutoff view of a history run: no view at or after it sees its versions. `None` for a current run.
    pub(crate) cutoff_view: Option<View>,
    /// A cache: for each key with many versions that a reader has met, the range of its records.
    pub(super) hot_keys: Stretches,
    /// A cache: the ranges of long keys whose entries compaction has removed. No search can order such keys.
    pub(crate) gone_keys: Stretches,
    /// The id of the checkpoint file from which the run is mapped.
    pub(crate) saved_in: Option<SegmentId>,
    /// Set in place of the separators, if the parts of the run must be verified before their use.
    pub(super) unverified: Option<Box<Unverified>>,
}

impl Run {
    pub(super) fn new(keys: CodedKeys, pointers: Slab<AtomicU64>) -> Self {
        Self { separators: Separators::new(&keys, pointers.len()), keys, pointers, ..Self::default() }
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
            (Some(cutoff), Some(view)) => !view.is_at_or_above(cutoff) && !planted(NewerBug::PastNotRead),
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

    /// Whether a record is a value or a tombstone. Only a deadline needs a pass over the coded keys.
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
        // Most keys have few versions, and a short walk finds them all without the lock of the cache.
        let near = record.saturating_sub(RECORDS_MIN)..self.len().min(record + RECORDS_MIN);
        let found = versions(record, &near, |record| self.pointer(record));
        if found.len() < RECORDS_MIN {
            return found;
        }
        if let Some(cached) = self.hot_keys.around(record) {
            return cached;
        }
        let all = versions(record, &(0..self.len()), |record| {
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            self.pointer(record)
        });
        self.hot_keys.insert(all.clone());
        all
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = Address> {
        (0..self.len()).map(|record| self.pointer(record).address())
    }

    /// The stored parts of the first and the last key.
    #[inline]
    pub(crate) fn outer_keys(&self) -> [&[u8]; 2] {
        [self.keys.first_key(0), &self.separators.last_key]
    }

    /// Calls `read` with the address of a record, and returns its answer. `read` returns `None` if the
    /// segment is gone. If a relocation has changed the address meanwhile, `read` is called again with the
    /// new address.
    ///
    /// Relocations reach every run that is still in the list. For such a run, `None` therefore means that the
    /// version is dead.
    pub(crate) fn follow<R>(&self, record: usize, read: impl Fn(Address) -> Option<R>) -> Option<R> {
        loop {
            let pointer = self.pointer(record);
            let answer = read(pointer.address());
            if answer.is_some() || self.pointer(record) == pointer {
                return answer;
            }
        }
    }

    /// Whether the run is free of damage. This reads all parts of the run that are in files.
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
            + self.separators.bytes()
    }
}
