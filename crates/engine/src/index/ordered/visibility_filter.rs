//! The merge filter of the index: decides which versions a merge drops, and which it moves to a history run.
//!
//! Invariants: a merge drops a version only if that changes no result at or after the oldest snapshot. So the
//! oldest snapshot must be raised before the merge begins. A version moves to a history run only if that
//! changes no result at or after the cutoff view.

use std::sync::atomic::{AtomicBool, Ordering};

use super::merge::{Keep, Sight};
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::{Entries, Entry};
use crate::index::gc::Hidden;
use crate::index::version::{Born, VersionKind, View};
use crate::planted::{Bug, planted};

/// A merge filter that reads the commit positions and deadlines of versions from the log.
#[derive(Debug)]
pub(crate) struct Drops<'a, E> {
    pub(crate) entries: &'a E,
    /// The oldest view in use.
    pub(crate) horizon: View,
    /// A view of the newest commit, at or after the oldest snapshot. It is the cutoff view.
    pub(crate) present: View,
    /// The range tombstones that every view in use includes. Empty if the merge ignores range deletes.
    pub(crate) hidden: Hidden,
    /// Ends the merge when it is set. Relaxed, because it protects no other memory.
    pub(crate) stop: Option<&'a AtomicBool>,
}

impl<E> Drops<'_, E> {
    /// The views that can see a version. The version is gone for a view that includes `born` and satisfies
    /// `is_over`.
    fn sight(&self, space: Space, born: Born, is_over: impl Fn(&View) -> bool) -> Sight {
        let is_gone = |view: &View| (!space.is_versioned() || view.includes(born)) && is_over(view);
        if is_gone(&self.horizon) {
            Sight::Nobody
        } else if is_gone(&self.present) {
            Sight::Older
        } else {
            Sight::Present
        }
    }
}

impl<E: Entries> Keep for Drops<'_, E> {
    fn superseded(&self, newer: Address, _older: Address) -> Sight {
        // Compaction may just have moved an entry that cannot be found, so it hides nothing.
        self.replaces(newer).unwrap_or(Sight::Present)
    }

    fn replaces(&self, newer: Address) -> Option<Sight> {
        if planted(Bug::MergeDropsPinned) {
            return Some(Sight::Nobody);
        }
        self.entries.show(newer, |entry| self.sight(entry.space, entry.born, |_| true))
    }

    fn ended(&self, address: Address) -> Option<(Sight, bool)> {
        self.entries.show(address, |entry: &Entry<'_>| {
            if entry.is_damaged {
                return (Sight::Present, false);
            }
            let sight = self.sight(entry.space, entry.born, |view| !entry.is_live_at(view.time));
            (sight, entry.kind == VersionKind::Value { deadline: None })
        })
    }

    fn parting(&self) -> View {
        self.present
    }

    fn is_read_below(&self, view: View) -> bool {
        !self.horizon.is_at_or_above(&view)
    }

    fn deleted_ranges(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.hidden.iter().map(|one| (one.span.lower.as_slice(), one.span.upper.as_deref()))
    }

    fn is_deleted(&self, address: Address) -> bool {
        let deleted = self.entries.show(address, |entry| {
            !entry.is_damaged && self.hidden.hides(entry.space, entry.key, entry.born, self.horizon)
        });
        // Compaction may just have moved an entry that cannot be found.
        deleted.unwrap_or(false)
    }

    fn is_stopped(&self) -> bool {
        self.stop.is_some_and(|stop| stop.load(Ordering::Relaxed))
    }
}
