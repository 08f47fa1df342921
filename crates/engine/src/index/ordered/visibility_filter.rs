//! Decides which versions a merge of the ordered index drops, and which it sets apart for older views.
//!
//! Invariant: a version is left out only if no view at or above the horizon can tell the difference, so the horizon must have
//! been raised before the merge begins; it is set apart only if none at or above the parting view can.

use std::sync::atomic::{AtomicBool, Ordering};

use super::merge::{Keep, Sight};
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::{Entries, Entry};
use crate::index::gc::Hidden;
use crate::index::version::{Born, VersionKind, View};
use crate::planted::{Bug, planted};

/// See the module.
#[derive(Debug)]
pub(crate) struct Drops<'a, E> {
    pub(crate) entries: &'a E,
    /// The oldest view in use.
    pub(crate) horizon: View,
    /// A view of now, at or above the horizon.
    pub(crate) present: View,
    /// The range tombstones that every view in use includes, if these are to be asked.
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
        // One that cannot be looked at may have been moved in this very moment, so it hides nothing.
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
        // One that cannot be looked at may have been moved in this very moment.
        deleted.unwrap_or(false)
    }

    fn is_stopped(&self) -> bool {
        self.stop.is_some_and(|stop| stop.load(Ordering::Relaxed))
    }
}
