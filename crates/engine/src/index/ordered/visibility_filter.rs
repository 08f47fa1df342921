//! The merge filter of the index: decides which versions a merge of runs keeps.
//!
//! A version stops mattering to a view in one of two ways. Either the view includes a newer version of the
//! key, or the version is a tombstone or has expired, and no older version is left to hide. The filter tests
//! this for two views: the oldest snapshot, and the cutoff view, which is a view of the newest commit. Only
//! views before the cutoff read a history run.
//!
//! | the version has stopped mattering | answer | the merge |
//! | --- | --- | --- |
//! | at the oldest snapshot | `SeenBy::Nobody` | may drop it |
//! | only at the cutoff view | `SeenBy::Older` | may move it to a history run |
//! | at neither view | `SeenBy::Current` | keeps it in a current run |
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
    /// The log.
    pub(crate) entries: &'a E,
    /// The kind of key that the merged runs hold.
    pub(crate) space: Space,
    pub(crate) oldest_snapshot: View,
    /// A view of the newest commit, at or after the oldest snapshot. It is the cutoff view.
    pub(crate) current: View,
    /// The range tombstones that every view in use includes. Empty if the merge ignores range deletes.
    pub(crate) range_deletes: RangeTombstoneSet,
    /// Ends the merge when it is set. Relaxed, because it protects no other memory.
    pub(crate) stop: Option<&'a AtomicBool>,
}

impl<E: Entries> VisibilityFilter<'_, E> {
    /// The views that still see a version whose life the entry at `address` ends. That entry is the next
    /// newer version, or the version itself. The life has ended for a view that includes the commit of the
    /// entry and satisfies `is_dead_at`. Returns `None` if the segment of the entry is gone.
    fn seen_by(&self, address: Address, is_dead_at: impl Fn(&View) -> bool) -> Option<SeenBy> {
        // This bound needs no read of the entry. In a log segment it is the exact position. In a compacted
        // segment it is the last commit of that segment.
        let latest = self.entries.one_shot_reader().latest_position(address)?;
        let is_compacted = matches!(latest, CommitPosition::Sequence(_));
        let is_bound_too_coarse = is_compacted && !self.oldest_snapshot.includes(latest);
        let position = if is_bound_too_coarse && is_dead_at(&self.current) {
            self.entries
                .show(address, |entry| if entry.is_damaged { latest } else { entry.commit_position })?
        } else {
            latest
        };
        let has_ended_for = |view: &View| {
            // In a space without versions, every view reads the newest entry.
            let sees_entry = !self.space.is_versioned() || view.includes(position);
            sees_entry && is_dead_at(view)
        };
        Some(if has_ended_for(&self.oldest_snapshot) {
            SeenBy::Nobody
        } else if has_ended_for(&self.current) {
            SeenBy::Older
        } else {
            SeenBy::Current
        })
    }

    /// Whether a range delete hides the version at `address` from every view in use.
    fn is_range_deleted(&self, key: &[u8], address: Address) -> bool {
        // A run has only the beginning of a long key, so `key` may be a prefix of the real key.
        if !self.range_deletes.touches_prefix(self.space, key) {
            return false;
        }
        let hides =
            |key: &[u8], position| self.range_deletes.hides(self.space, key, position, self.oldest_snapshot);
        // Try without a read of the entry: a range delete that hides its latest possible commit hides the
        // entry too.
        let latest = self.entries.one_shot_reader().latest_position(address);
        if latest.is_some_and(|latest| !is_long(key) && hides(key, latest)) {
            return true;
        }
        let is_hidden =
            self.entries.show(address, |entry| !entry.is_damaged && hides(entry.key, entry.commit_position));
        // If the entry cannot be found, compaction may just have moved it. So the merge keeps the record.
        is_hidden.unwrap_or(false)
    }
}

impl<E: Entries> MergeFilter for VisibilityFilter<'_, E> {
    fn superseded(&self, newer: Address, _older: Address) -> SeenBy {
        if planted(Bug::MergeDropsPinned) {
            return SeenBy::Nobody;
        }
        // The newer version hides the older version at any time. If the newer entry cannot be found,
        // compaction may just have moved it, so the merge keeps the older version.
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
