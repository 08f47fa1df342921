//! The merge filter of the index: decides which versions a merge drops, and which it moves to a history run.
//!
//! Invariants: a merge drops a version only if that changes no result at or after the oldest snapshot. So the
//! oldest snapshot must be raised before the merge begins. A version moves to a history run only if that
//! changes no result at or after the cutoff view.

use std::sync::atomic::{AtomicBool, Ordering};

use super::merge::{MergeFilter, SeenBy};
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::{Entries, Entry};
use crate::index::gc::RangeTombstoneSet;
use crate::index::version::{CommitPosition, VersionKind, View};
use crate::planted::{Bug, planted};

/// A merge filter that reads the commit positions and deadlines of versions from the log.
#[derive(Debug)]
pub(crate) struct VisibilityFilter<'a, E> {
    pub(crate) entries: &'a E,
    /// The oldest view in use.
    pub(crate) oldest_snapshot: View,
    /// A view of the newest commit, at or after the oldest snapshot. It is the cutoff view.
    pub(crate) current: View,
    /// The range tombstones that every view in use includes. Empty if the merge ignores range deletes.
    pub(crate) range_deletes: RangeTombstoneSet,
    /// Ends the merge when it is set. Relaxed, because it protects no other memory.
    pub(crate) stop: Option<&'a AtomicBool>,
}

impl<E> VisibilityFilter<'_, E> {
    /// The views that can see a version. The version is gone for a view that includes `commit_position` and satisfies
    /// `is_over`.
    fn seen_by(
        &self,
        space: Space,
        commit_position: CommitPosition,
        is_over: impl Fn(&View) -> bool,
    ) -> SeenBy {
        let is_gone =
            |view: &View| (!space.is_versioned() || view.includes(commit_position)) && is_over(view);
        if is_gone(&self.oldest_snapshot) {
            SeenBy::Nobody
        } else if is_gone(&self.current) {
            SeenBy::Older
        } else {
            SeenBy::Current
        }
    }
}

impl<E: Entries> MergeFilter for VisibilityFilter<'_, E> {
    fn superseded(&self, newer: Address, _older: Address) -> SeenBy {
        // Compaction may just have moved an entry that cannot be found, so it hides nothing.
        self.replaces(newer).unwrap_or(SeenBy::Current)
    }

    fn replaces(&self, newer: Address) -> Option<SeenBy> {
        if planted(Bug::MergeDropsPinned) {
            return Some(SeenBy::Nobody);
        }
        self.entries.show(newer, |entry| self.seen_by(entry.space, entry.commit_position, |_| true))
    }

    fn ended(&self, address: Address) -> Option<(SeenBy, bool)> {
        self.entries.show(address, |entry: &Entry<'_>| {
            if entry.is_damaged {
                return (SeenBy::Current, false);
            }
            let seen_by =
                self.seen_by(entry.space, entry.commit_position, |view| !entry.is_live_at(view.time));
            (seen_by, entry.kind == VersionKind::Value { deadline: None })
        })
    }

    fn cutoff(&self) -> View {
        self.current
    }

    fn is_read_below(&self, view: View) -> bool {
        !self.oldest_snapshot.is_at_or_above(&view)
    }

    fn deleted_ranges(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.range_deletes.iter().map(|one| (one.span.lower.as_slice(), one.span.upper.as_deref()))
    }

    fn is_deleted(&self, address: Address) -> bool {
        let deleted = self.entries.show(address, |entry| {
            !entry.is_damaged
                && self.range_deletes.hides(
                    entry.space,
                    entry.key,
                    entry.commit_position,
                    self.oldest_snapshot,
                )
        });
        // Compaction may just have moved an entry that cannot be found.
        deleted.unwrap_or(false)
    }

    fn is_stopped(&self) -> bool {
        self.stop.is_some_and(|stop| stop.load(Ordering::Relaxed))
    }
}
