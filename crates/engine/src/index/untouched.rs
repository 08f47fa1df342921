//! Checks whether a range is unchanged since a view. A transaction asks this before it commits.
//!
//! Invariant: a version above the view is never missed, whatever it does to its key.

use std::ops::Bound;

use super::entries::Entries;
use super::facade::Index;
use super::ordered::{Direction, Seen, Visitor};
use super::range_tombstones::Hidden;
use super::runs::Mark;
use super::scan::keep;
use super::version::View;
use crate::format::address::Address;
use crate::format::space::Space;

impl<E: Entries> Index<E> {
    /// Whether nothing was written to any key between the bounds above `view`, which is in use. Looks at every key there, but for
    /// stretches of which is known that they are dead.
    pub(crate) fn is_unchanged_between(
        &self,
        space: Space,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        view: View,
    ) -> bool {
        let (entries, hidden) = (&self.entries, self.hidden());
        let (is_decided, is_unchanged, key) = (false, true, None);
        let mut visitor = Untouched { entries, hidden, view, is_decided, is_unchanged, key };
        self.ordered(space).walk(Some(&view), bounds, Direction::Forward, &self.keys_of(space), &mut visitor);
        visitor.is_unchanged
    }
}

struct Untouched<'a, E> {
    entries: &'a E,
    hidden: Hidden,
    view: View,
    /// Whether the newest version of the current key was seen.
    is_decided: bool,
    is_unchanged: bool,
    /// The last key of which that is so.
    key: Option<Vec<u8>>,
}

impl<E: Entries> Visitor for Untouched<'_, E> {
    fn version(&mut self, address: Address, _mark: Mark, is_new_key: bool) -> Seen {
        if self.is_decided && !is_new_key {
            return Seen::Older;
        }
        let Self { entries, hidden, view, is_decided, is_unchanged, key } = self;
        *is_decided = false;
        let seen = entries.show(address, |entry| {
            if entry.is_damaged {
                // It may be of another key, and then a newer version of this one may follow.
                return Seen::Yes;
            }
            *is_decided = true;
            keep(key, entry.key);
            *is_unchanged =
                view.includes(entry.born) && !hidden.since(entry.space, entry.key, entry.born, *view);
            match (*is_unchanged, entry.is_live_at(view.time)) {
                (false, _) => Seen::Enough,
                (true, true) => Seen::Yes,
                (true, false) => Seen::Dead,
            }
        });
        seen.unwrap_or(Seen::No)
    }

    fn key(&mut self) -> Option<&[u8]> {
        self.key.as_deref()
    }

    fn fetch(&mut self, _address: Address) {}

    fn reached(&mut self) -> Option<&[u8]> {
        self.is_decided = false;
        self.key.as_deref()
    }
}
