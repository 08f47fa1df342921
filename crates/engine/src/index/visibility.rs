//! The rule of visibility: which version of a key a view sees.
//!
//! A view takes the newest version whose commit it includes. The key exists if that version is a value that
//! has not expired, and no range tombstone in the view covers it. An older version never shows through. So a
//! reader tests the versions of a key newest first, and stops at the first answer other than
//! [`Visibility::TooNew`].
//!
//! A reader must take the set of range tombstones *before* it looks up a version. A background sweep first
//! removes the versions that a tombstone hides, and then the tombstone. In the other order, a reader could
//! find a hidden version and then miss its tombstone.
//!
//! Invariant: gets, scans and repairs all decide with [`View::visibility`].

use super::entries::Entry;
use super::gc::RangeTombstoneSet;
use super::version::{CommitPosition, Version, VersionKind, View};
use crate::format::space::Space;
use crate::numbers::Timestamp;

/// The meaning of one version of a key for a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Visibility {
    /// The view does not include the commit of the version. An older version decides.
    TooNew,
    /// The key has the value of this version.
    Live,
    /// The key is absent: the version is a tombstone, has expired, or lies under a range tombstone.
    Dead,
}

impl View {
    /// Applies the rule to one version. `now` gives the time of the view. It is called only for a version
    /// with a deadline, because a reading of the clock costs as much as a cache miss.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn visibility(
        &self,
        commit_position: CommitPosition,
        kind: VersionKind,
        now: impl FnOnce() -> Timestamp,
        is_range_deleted: impl FnOnce() -> bool,
    ) -> Visibility {
        if !self.includes(commit_position) {
            std::hint::cold_path();
            Visibility::TooNew
        } else if kind.is_live(now) && !is_range_deleted() {
            Visibility::Live
        } else {
            std::hint::cold_path();
            Visibility::Dead
        }
    }
}

impl Entry<'_> {
    /// The meaning of this entry for a view. The caller must take `range_deletes` before it looks up the
    /// entry.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn visibility(&self, view: View, range_deletes: &RangeTombstoneSet) -> Visibility {
        self.visibility_at(view, range_deletes, || view.time)
    }

    /// The meaning of this entry for a view whose time comes from `now`. `now` is called only if the entry
    /// has a deadline.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn visibility_at(
        &self,
        view: View,
        range_deletes: &RangeTombstoneSet,
        now: impl FnOnce() -> Timestamp,
    ) -> Visibility {
        // The key of a damaged entry is unknown, so no range tombstone covers it.
        let mut is_range_deleted = false;
        if !range_deletes.is_empty() && !self.is_damaged {
            std::hint::cold_path();
            is_range_deleted = range_deletes.hides(self.space, self.key, self.commit_position, view);
        }
        view.visibility(self.commit_position, self.kind, now, || is_range_deleted)
    }
}

impl Version {
    /// The meaning of this version of `key` for a view. The caller must take `range_deletes` before it looks
    /// up the version.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn visibility(
        &self,
        (space, key): (Space, &[u8]),
        view: View,
        range_deletes: &RangeTombstoneSet,
    ) -> Visibility {
        view.visibility(
            self.commit_position,
            self.kind,
            || view.time,
            || range_deletes.hides_version(space, key, self, view),
        )
    }
}
