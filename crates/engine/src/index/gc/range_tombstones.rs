//! The list of range tombstones: commits that deleted all keys of a range with one entry.
//!
//! Invariants: a tombstone hides the earlier versions in its range from every view that includes its commit.
//! It hides no write of that commit or a later one. It stays in the list until the index holds no version
//! that it hides. So a reader takes the list first, and looks up versions afterwards. A key whose newest
//! version is hidden does not count as live.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;

use crate::env::lock::{Mutex, MutexGuard};
use crate::format::range::{KeySpan, RangeId};
use crate::format::space::Space;
use crate::index::expiry::Deltas;
use crate::index::version::{CommitPosition, Version, View};

/// A delete of a range of keys.
#[derive(Clone, Debug)]
pub(crate) struct RangeTombstone {
    pub(crate) id: RangeId,
    pub(crate) span: KeySpan,
    /// The view just before its commit.
    pub(crate) before: View,
    /// The total size of the live versions that it deleted.
    pub(crate) bytes: u64,
    /// Whether the versions that it hides have left the hash index. The runs may still hold them.
    pub(crate) is_swept: bool,
}

impl RangeTombstone {
    /// Whether it deletes a version of this key.
    #[inline]
    pub(crate) fn deletes(&self, space: Space, key: &[u8], commit_position: CommitPosition) -> bool {
        self.before.includes(commit_position) && self.span.holds(space, key)
    }

    /// Whether a view includes its commit.
    #[inline]
    fn is_in(&self, view: View) -> bool {
        self.id.0 <= view.sequence
    }
}

/// A snapshot of the list of range tombstones.
#[derive(Clone, Debug, Default)]
pub(crate) struct RangeTombstoneSet(Option<Arc<Vec<RangeTombstone>>>);

impl RangeTombstoneSet {
    #[inline]
    fn list(&self) -> &[RangeTombstone] {
        self.0.as_ref().map_or(&[], |list| list)
    }

    /// Whether there are no range tombstones.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// Whether a range tombstone hides a version of this key from a view.
    #[inline]
    pub(crate) fn hides(
        &self,
        space: Space,
        key: &[u8],
        commit_position: CommitPosition,
        view: View,
    ) -> bool {
        self.list().iter().any(|one| one.is_in(view) && one.deletes(space, key, commit_position))
    }

    /// Like [`Self::hides`]. An unreadable version is never hidden, because its key is unknown.
    #[inline]
    pub(crate) fn hides_version(&self, space: Space, key: &[u8], version: &Version, view: View) -> bool {
        !self.is_empty() && version.is_readable() && self.hides(space, key, version.commit_position, view)
    }

    /// Whether any range tombstone, published or not, deletes a version of this key.
    pub(crate) fn hides_from_any(&self, space: Space, key: &[u8], version: &Version) -> bool {
        version.is_readable()
            && self.list().iter().any(|one| one.deletes(space, key, version.commit_position))
    }

    /// Whether a range tombstone that `view` does not include deletes a version of this key.
    pub(crate) fn since(
        &self,
        space: Space,
        key: &[u8],
        commit_position: CommitPosition,
        view: View,
    ) -> bool {
        let is_later = |one: &&RangeTombstone| !one.is_in(view);
        self.list().iter().filter(is_later).any(|one| one.deletes(space, key, commit_position))
    }

    /// The tombstones of a space whose commits a view includes.
    pub(crate) fn seen_by(&self, space: Space, view: View) -> Self {
        let is_seen = |one: &&RangeTombstone| one.span.space == space && one.is_in(view);
        let seen: Vec<RangeTombstone> = self.list().iter().filter(is_seen).cloned().collect();
        Self((!seen.is_empty()).then(|| Arc::new(seen)))
    }

    /// The tombstones that were swept from the hash index.
    pub(crate) fn swept(&self) -> Self {
        let swept: Vec<RangeTombstone> = self.list().iter().filter(|one| one.is_swept).cloned().collect();
        Self((!swept.is_empty()).then(|| Arc::new(swept)))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &RangeTombstone> {
        self.list().iter()
    }
}

/// The range tombstones of an index.
#[derive(Debug, Default)]
pub(crate) struct RangeTombstones {
    /// Whether the list has an item. It spares most reads the load of the list.
    has_any: AtomicBool,
    list: ArcSwap<Vec<RangeTombstone>>,
    /// The deltas of the range tombstones in the commits that are being applied.
    deleted: Mutex<Deltas>,
}

impl RangeTombstones {
    #[inline]
    pub(crate) fn now(&self) -> RangeTombstoneSet {
        if !self.has_any.load(Ordering::Acquire) {
            return RangeTombstoneSet(None);
        }
        std::hint::cold_path();
        RangeTombstoneSet(Some(self.list.load_full()))
    }

    /// Changes the list; one caller at a time.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Vec<RangeTombstone>)) {
        let mut list = Vec::clone(&self.list.load());
        change(&mut list);
        let has_any = !list.is_empty();
        if has_any {
            self.list.store(Arc::new(list));
            self.has_any.store(true, Ordering::Release);
        } else {
            self.has_any.store(false, Ordering::Release);
            self.list.store(Arc::new(list));
        }
    }

    pub(crate) fn deleted(&self) -> MutexGuard<'_, Deltas> {
        self.deleted.lock().expect("no thread panicked while changing the range tombstones")
    }
}

/// The live keys and bytes that a range tombstone removes.
#[derive(Debug, Default)]
pub(crate) struct DeletedTotals {
    pub(crate) deltas: Deltas,
    pub(crate) bytes: u64,
    /// The sum of [`Version::size`].
    pub(crate) size: u64,
}

impl DeletedTotals {
    /// Adds the live newest version of a deleted key.
    #[inline]
    pub(crate) fn note(&mut self, space: Space, key: &[u8], version: Version) {
        // A key without a deadline is only counted, so its hash is not needed.
        let hash = if version.deadline().is_some() { space.hash(key) } else { 0 };
        self.deltas.replace(space.keyspace(key), hash, Some(version), None);
        self.bytes += version.bytes;
        self.size += version.size;
    }
}
