//! The fast path of scans: yields the address of the newest version of each key in a range.
//!
//! Invariant: it skips no key. If it cannot determine the next key, it stops, and [`Index::scan`] must
//! continue.

use std::ops::Bound;

use crate::env::BURST;
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::Entries;
use crate::index::ordered::{Cursor, Direction, Filled};
use crate::index::state::Index;
use crate::index::version::View;
use crate::likely::likely_some;

/// The number of addresses taken from the runs at a time. It starts at the expected rows, and grows up to this.
const FILL_MAX: usize = 32;
/// How many keys ahead the log is prefetched: about the time of a cache miss.
const AHEAD: usize = 8;

/// An iterator over the addresses of the newest versions in a range.
#[derive(Debug)]
pub(crate) struct NewestVersions {
    space: Space,
    cursor: Cursor,
    filled: Filled,
    addresses: Vec<Address>,
    /// How many of `addresses` were returned, and how many were prefetched.
    given: usize,
    fetched: usize,
    /// The value of `given` at which the next prefetch is due.
    due: usize,
    /// The keys that were returned before those in `addresses`.
    before: usize,
    expected_rows: usize,
}

impl<E: Entries> Index<E> {
    /// Starts at one end of a range. Returns `None` if the view includes a range tombstone that touches the range.
    pub(crate) fn newest_versions(
        &self,
        space: Space,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        view: View,
        direction: Direction,
        expected_rows: usize,
    ) -> Option<NewestVersions> {
        let tombstones = self.range_tombstones();
        if !tombstones.is_empty()
            && tombstones.seen_by(space, view).iter().any(|one| one.span.touches(bounds))
        {
            return None;
        }
        let cursor = self.ordered(space).live_cursor(&view, bounds, direction, &self.keys_of(space));
        let (filled, addresses) = (Filled::More, Vec::with_capacity(AHEAD + BURST + FILL_MAX));
        Some(NewestVersions {
            space,
            cursor,
            filled,
            addresses,
            given: 0,
            fetched: 0,
            due: 0,
            before: 0,
            expected_rows,
        })
    }
}

impl NewestVersions {
    /// The newest version of the next key. Calls `fetch` with each address some keys earlier.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn next<E: Entries>(&mut self, index: &Index<E>, fetch: impl Fn(Address)) -> Option<Address> {
        if self.given == self.due {
            self.look_ahead(index, fetch);
        }
        let address = *likely_some!(self.addresses.get(self.given));
        self.given += 1;
        Some(address)
    }

    /// The next addresses, as far as their entries were prefetched.
    pub(crate) fn prepared(&self) -> &[Address] {
        &self.addresses[self.given..self.fetched]
    }

    /// Skips the first of [`Self::prepared`].
    pub(crate) fn skip_prepared(&mut self) {
        self.given += 1;
        self.due = self.due.max(self.given);
    }

    /// After `None`: whether the range has ended.
    pub(crate) fn is_complete(&self) -> bool {
        self.filled == Filled::End
    }

    #[inline(never)]
    fn look_ahead<E: Entries>(&mut self, index: &Index<E>, fetch: impl Fn(Address)) {
        if self.filled == Filled::More && self.addresses.len() < self.given + AHEAD + BURST {
            self.addresses.drain(..self.given);
            (self.before, self.fetched, self.given) =
                (self.before + self.given, self.fetched - self.given, 0);
            let (ordered, count) =
                (index.ordered(self.space), self.before.clamp(self.expected_rows, FILL_MAX));
            let rows = self.before..self.before + count;
            self.filled =
                ordered.fill(&mut self.cursor, &index.keys_of(self.space), rows, &mut self.addresses);
            index.wake_merger_if_requested(self.space);
        }
        let end = self.addresses.len().min(self.given + AHEAD + BURST);
        self.addresses[self.fetched..end].iter().for_each(|address| fetch(*address));
        self.fetched = end;
        self.due = end.min(self.given + BURST);
    }
}
