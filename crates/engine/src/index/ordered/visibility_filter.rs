//! The merge filter of the index: decides which versions a merge drops, and which it moves to a history run.
//!
//! Invariants: a merge drops a version only if that changes no result at or after the oldest snapshot. So the
//! oldest snapshot must be raised before the merge begins. A version moves to a history run only if that
//! changes no result at or after the cutoff view.

use std::sync::atomic::{AtomicBool, Ordering};

use super::merge::{MergeFilter, SeenBy};
use super::run::is_long;
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::{Entries, LogReader};
use crate::index::gc::RangeTombstoneSet;
use crate::index::version::{CommitPosition, VersionKind, View};
use crate::planted::{Bug, planted};

/// A merge filter that compares the commits of versions with the views in use.
#[derive(Debug)]
pub(crate) struct VisibilityFilter<'a, E> {
    pub(crate) entries: &'a E,
    pub(crate) space: Space,
    /// The oldest view in use.
    pub(crate) oldest_snapshot: View,
    /// A view of the newest commit, at or after the oldest snapshot. It is the cutoff view.
    pub(crate) current: View,
    /// The range tombstones that every view in use includes. Empty if the merge ignores range deletes.
    pub(crate) range_deletes: RangeTombstoneSet,
    /// Ends the merge when it is set. Relaxed, because it protects no other memory.
    pub(crate) stop: Option<&'a AtomicBool>,
}

impl<E: Entries> VisibilityFilter<'_, E> {
    /// The views that do not include the commit of an entry, or do not satisfy `is_over`. Returns `None` if the
    /// segment is gone. Reads the entry only if a snapshot is older than its compacted segment.
    fn seen_by(&self, address: Address, is_over: impl Fn(&View) -> bool) -> Option<SeenBy> {
        let latest = self.entries.one_shot_reader().latest_position(address)?;
        let position = match latest {
            CommitPosition::Sequence(_)
                if !self.oldest_snapshot.includes(latest) && is_over(&self.current) =>
            {
                self.entries
                    .show(address, |entry| if entry.is_damaged { latest } else { entry.commit_position })?
            }
            _ => latest,
        };
        let is_gone = |view: &View| (!self.space.is_versioned() || view.includes(position)) && is_over(view);
        Some(if is_gone(&self.oldest_snapshot) {
            SeenBy::Nobody
        } else if is_gone(&self.current) {
            SeenBy::Older
        } else {
            SeenBy::Current
        })
    }

    /// Whether a range delete hides the version at `address` from every view in use.
    fn is_range_deleted(&self, key: &[u8], address: Address) -> bool {
        // A run has only the beginning of a long key.
        if !self.range_deletes.touches_prefix(self.space, key) {
            return false;
        }
        let hides =
            |key: &[u8], position| self.range_deletes.hides(self.space, key, position, self.oldest_snapshot);
        let latest = self.entries.one_shot_reader().latest_position(address);
        if latest.is_some_and(|latest| !is_long(key) && hides(key, latest)) {
            return true;
        }
        let is_hidden =
            self.entries.show(address, |entry| !entry.is_damaged && hides(entry.key, entry.commit_position));
        // Compaction may just have moved an entry that cannot be found.
        is_hidden.unwrap_or(false)
    }
}

impl<E: Entries> MergeFilter for VisibilityFilter<'_, E> {
    fn superseded(&self, newer: Address, _older: Address) -> SeenBy {
        if planted(Bug::MergeDropsPinned) {
            return SeenBy::Nobody;
        }
        // Compaction may just have moved an entry that cannot be found, so it hides nothing.
        self.seen_by(newer, |_| true).unwrap_or(SeenBy::Current)
    }

    fn ended(&self, address: Address, kind: VersionKind) -> Option<SeenBy> {
        self.seen_by(address, |view| !kind.is_live_at(view.time))
    }

    fn cutoff(&self) -> View {
        self.current
    }

    fn is_read_below(&self, view: View) -> bool {
        !self.oldest_snapshot.is_at_or_above(&view)
    }

    #[inline]
    fn is_deleted(&self, key: &[u8], address: Address) -> bool {
        !self.range_deletes.is_empty() && self.is_range_deleted(key, address)
    }

    fn is_stopped(&self) -> bool {
        self.stop.is_some_and(|stop| stop.load(Ordering::Relaxed))
    }
}
