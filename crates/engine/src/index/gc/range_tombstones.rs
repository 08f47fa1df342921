//! The list of range tombstones: commits that deleted all keys of a range with one entry.
//!
//! The deleted versions stay in the index at first, so every read checks the versions that it finds against
//! this list. When every view includes the commit, maintenance sweeps the hidden versions out of the hash
//! index. Next they leave the sorted runs of the ordered index. Only then does the tombstone leave the list.
//!
//! [`RangeTombstones`] holds the current list, and a change replaces that list as a whole. A reader takes a
//! [`RangeTombstoneSet`], an immutable snapshot, without a lock.
//!
//! The queries of a set differ in the tombstones that they consider:
//!
//! | query | looks for a tombstone that | among |
//! | --- | --- | --- |
//! | `hides`, `hides_version` | deletes a version | those that the view includes |
//! | `since` | deletes a version | those after the view |
//! | `hides_from_any` | deletes a version | all, even unpublished ones |
//! | `touches` | may overlap a range of keys | those that the view includes |
//! | `touches_prefix` | may cover a key with a prefix | all |
//!
//! A range delete also lowers the count of live keys. `DeletedTotals` collects those changes.
//!
//! An empty list costs a read one load.
//!
//! Invariants: a tombstone hides the earlier versions in its range from every view that includes its commit.
//! It hides no write of that commit or a later one. It stays in the list until the index holds no version
//! that it hides. So a reader takes the list first, and looks up versions afterwards. A key whose newest
//! version is hidden does not count as live.

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;

use super::interval_tree::{CommitSummary, IntervalTree, Search};
use crate::env::lock::{Mutex, MutexGuard};
use crate::format::range::{KeySpan, RangeId};
use crate::format::space::Space;
use crate::index::expiry::Deltas;
use crate::index::version::{CommitPosition, Version, View};

/// A delete of a range of keys.
#[derive(Clone, Debug)]
pub(crate) struct RangeTombstone {
    /// The sequence of the commit, and the number of the tombstone in that commit.
    pub(crate) id: RangeId,
    /// The deleted range.
    pub(crate) span: KeySpan,
    /// The view just before the commit. The tombstone deletes exactly the versions that this view includes.
    pub(crate) before: View,
    /// The bytes on disk of the live versions that the tombstone deleted; 0 once it is swept.
    pub(crate) bytes: u64,
    /// Whether the hidden versions have left the hash index. The runs may still hold them.
    pub(crate) is_swept: bool,
}

impl RangeTombstone {
    /// Whether the tombstone deletes a version of this key.
    #[inline]
    pub(crate) fn deletes(&self, space: Space, key: &[u8], commit_position: CommitPosition) -> bool {
        self.before.includes(commit_position) && self.span.holds(space, key)
    }
}

/// The tombstones, in immutable search trees of falling sizes. New tombstones absorb each tree that is no
/// larger than they are together, like a carry in a binary counter (J. Bentley and J. Saxe, 1980). So a new
/// list shares nearly everything with its predecessor.
#[derive(Clone, Debug, Default)]
struct List {
    trees: Vec<IntervalTree>,
    /// The sum of [`RangeTombstone::bytes`].
    bytes: u64,
    /// Whether any tombstone is swept.
    has_swept: bool,
}

impl List {
    fn add(&mut self, tombstones: impl IntoIterator<Item = RangeTombstone>) {
        let mut merged = Vec::new();
        for tombstone in tombstones {
            self.bytes += tombstone.bytes;
            self.has_swept |= tombstone.is_swept;
            merged.push(Arc::new(tombstone));
        }
        while let Some(tree) = self.trees.pop_if(|tree| tree.iter().len() <= merged.len()) {
            merged.extend(tree.iter().cloned());
        }
        if !merged.is_empty() {
            self.trees.push(IntervalTree::new(merged));
        }
    }
}

/// A snapshot of the list of range tombstones, or of a part of it. The default is the empty set.
#[derive(Clone, Debug, Default)]
pub(crate) struct RangeTombstoneSet {
    /// `None` if there are no tombstones.
    list: Option<Arc<List>>,
}

impl RangeTombstoneSet {
    #[inline]
    fn trees(&self) -> &[IntervalTree] {
        self.list.as_ref().map_or(&[], |list| &list.trees)
    }

    /// Whether a tombstone meets all conditions of `search`.
    #[inline]
    fn has_match(&self, search: Search<'_, impl Fn(&[u8]) -> bool, impl Fn(CommitSummary) -> bool>) -> bool {
        self.trees().iter().any(|tree| search.finds_in(tree))
    }

    /// Whether `key` lies in the range of a tombstone that `accepts_commits` accepts. For one tombstone,
    /// `first` and `last` are both its commit. The search also calls `accepts_commits` with the summary of
    /// several tombstones, their `first` and `last` commit and their latest `before`, to skip them all at
    /// once.
    #[inline]
    fn covers(&self, space: Space, key: &[u8], accepts_commits: impl Fn(CommitSummary) -> bool) -> bool {
        self.has_match(Search { space, key, accepts_lower: |lower: &[u8]| lower <= key, accepts_commits })
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_none()
    }

    /// Whether the version of `key` at `commit_position` is hidden from `view`. That takes a tombstone that
    /// the view includes, and that came after the version.
    #[inline]
    pub(crate) fn hides(
        &self,
        space: Space,
        key: &[u8],
        commit_position: CommitPosition,
        view: View,
    ) -> bool {
        self.covers(space, key, |commits| {
            commits.first <= view.sequence && commits.before.includes(commit_position)
        })
    }

    /// Whether a range tombstone hides `version` from a view. An unreadable version is never hidden, because
    /// its key is unknown.
    #[inline]
    pub(crate) fn hides_version(&self, space: Space, key: &[u8], version: &Version, view: View) -> bool {
        !self.is_empty() && version.is_readable() && self.hides(space, key, version.commit_position, view)
    }

    /// Whether any range tombstone, published or not, deletes a version of this key.
    pub(crate) fn hides_from_any(&self, space: Space, key: &[u8], version: &Version) -> bool {
        version.is_readable()
            && self.covers(space, key, |commits| commits.before.includes(version.commit_position))
    }

    /// Whether a range tombstone that is newer than `view` deletes the version of `key` at `commit_position`.
    pub(crate) fn since(
        &self,
        space: Space,
        key: &[u8],
        commit_position: CommitPosition,
        view: View,
    ) -> bool {
        self.covers(space, key, |commits| {
            commits.last > view.sequence && commits.before.includes(commit_position)
        })
    }

    /// Whether a tombstone that `view` includes may overlap the range from `start` to `end`.
    #[inline]
    pub(crate) fn touches(
        &self,
        space: Space,
        (start, end): (Bound<&[u8]>, Bound<&[u8]>),
        view: View,
    ) -> bool {
        // The tombstone must end after the start of the range, and begin before its end.
        let key = match start {
            Bound::Included(key) | Bound::Excluded(key) => key,
            Bound::Unbounded => &[],
        };
        let accepts_lower = |lower: &[u8]| match end {
            Bound::Included(end) => lower <= end,
            Bound::Excluded(end) => lower < end,
            Bound::Unbounded => true,
        };
        let accepts_commits = |commits: CommitSummary| commits.first <= view.sequence;
        self.has_match(Search { space, key, accepts_lower, accepts_commits })
    }

    /// Whether a tombstone may cover a key that begins with `prefix`.
    pub(crate) fn touches_prefix(&self, space: Space, prefix: &[u8]) -> bool {
        let accepts_lower = |lower: &[u8]| lower <= prefix || lower.starts_with(prefix);
        self.has_match(Search { space, key: prefix, accepts_lower, accepts_commits: |_| true })
    }

    /// The set for a scan of `bounds`. It is empty if no tombstone [touches](Self::touches) that range, so
    /// that the scan need not check each row.
    pub(crate) fn for_scan(self, space: Space, bounds: (Bound<&[u8]>, Bound<&[u8]>), view: View) -> Self {
        if self.touches(space, bounds, view) { self } else { Self::default() }
    }

    /// The tombstones that were swept from the hash index.
    pub(crate) fn swept(&self) -> Self {
        let has_swept = self.list.as_ref().is_some_and(|list| list.has_swept);
        if has_swept { self.only(|tombstone| tombstone.is_swept) } else { Self::default() }
    }

    /// Copies the tombstones that `is_wanted` accepts.
    pub(crate) fn only(&self, is_wanted: impl Fn(&RangeTombstone) -> bool) -> Self {
        let mut list = List::default();
        list.add(self.iter().filter(|tombstone| is_wanted(tombstone)).cloned());
        if list.trees.is_empty() { Self::default() } else { Self { list: Some(Arc::new(list)) } }
    }

    /// The sum of [`RangeTombstone::bytes`].
    pub(crate) fn bytes(&self) -> u64 {
        self.list.as_ref().map_or(0, |list| list.bytes)
    }

    /// The tombstones in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &RangeTombstone> {
        self.trees().iter().flat_map(IntervalTree::iter).map(Arc::as_ref)
    }
}

#[derive(Debug, Default)]
pub(crate) struct RangeTombstones {
    /// Whether the list has an item. Most reads see `false`, and need not load the list.
    has_any: AtomicBool,
    list: ArcSwap<List>,
    /// The changes to the count of live keys that new tombstones cause. They wait here until the rest of
    /// their commits is applied.
    deleted: Mutex<Deltas>,
}

impl RangeTombstones {
    /// A snapshot of the current list.
    #[inline]
    pub(crate) fn now(&self) -> RangeTombstoneSet {
        if !self.has_any() {
            return RangeTombstoneSet { list: None };
        }
        std::hint::cold_path();
        RangeTombstoneSet { list: Some(self.list.load_full()) }
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::Acquire)
    }

    /// Adds tombstones. Only one caller at a time may add or change.
    pub(crate) fn add(&self, tombstones: impl IntoIterator<Item = RangeTombstone>) {
        let mut list = List::clone(&self.list.load());
        list.add(tombstones);
        self.replace(list);
    }

    /// Changes the list, at a cost in proportion to its length.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Vec<RangeTombstone>)) {
        let mut tombstones = Vec::from_iter(self.now().iter().cloned());
        change(&mut tombstones);
        let mut list = List::default();
        list.add(tombstones);
        self.replace(list);
    }

    fn replace(&self, list: List) {
        let has_any = !list.trees.is_empty();
        // In this order, the flag is never set while the list is empty.
        if has_any {
            self.list.store(Arc::new(list));
            self.has_any.store(true, Ordering::Release);
        } else {
            self.has_any.store(false, Ordering::Release);
            self.list.store(Arc::new(list));
        }
    }

    /// Locks the pending changes to the count of live keys.
    pub(crate) fn deleted(&self) -> MutexGuard<'_, Deltas> {
        self.deleted.lock().expect("no thread panicked while changing the range tombstones")
    }
}

/// The live keys and bytes that a range tombstone removes.
#[derive(Debug, Default)]
pub(crate) struct DeletedTotals {
    /// The changes to the counts, sizes and deadlines of the live keys.
    pub(crate) deltas: Deltas,
    /// The bytes that the deleted versions take on disk.
    pub(crate) bytes: u64,
    /// The bytes with which the deleted versions counted towards a size bound.
    pub(crate) size: u64,
}

impl DeletedTotals {
    /// Adds the live newest version of a deleted key.
    #[inline]
    pub(crate) fn note(&mut self, space: Space, key: &[u8], version: Version) {
        // A key without a deadline is only counted, so its hash is not needed.
        let hash = if version.deadline().is_some() { space.hash(key) } else { 0 };
        self.deltas.replace(space.keyspace(key), hash, Some(&version), None);
        self.bytes += version.bytes;
        self.size += version.size;
    }
}
