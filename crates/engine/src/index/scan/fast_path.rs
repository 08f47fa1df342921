//! The fast path of scans: yields the address of the newest version of each key in a range. The caller, a
//! range, reads each entry itself and decides whether its view sees it.
//!
//! The iterator takes addresses from the ordered index in batches, and prefetches their entries a few keys
//! before it returns them:
//!
//! ```text
//! addresses:  | returned | prefetched | not prefetched yet |
//!             0        given       fetched                len
//! ```
//!
//! Whenever `given` reaches `due`, the iterator refills `addresses` if they run short, and prefetches a
//! further burst of entries.
//!
//! Invariant: the fast path skips no key. If it cannot determine the next key, it stops, and [`Index::scan`]
//! must continue.

use std::ops::Bound;

use crate::env::BURST;
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::Entries;
use crate::index::ordered::{Cursor, Direction, Filled};
use crate::index::state::Index;
use crate::index::version::View;
use crate::likely::likely_some;

/// The largest number of addresses that one refill takes from the ordered index.
const FILL_MAX: usize = 32;
/// How many keys ahead the log is prefetched: about the time of a cache miss.
const AHEAD: usize = 8;
/// A scan is long after this many keys. It then works in larger steps, because little of its work can be
/// wasted.
const LONG_SCAN_KEYS: usize = 512;
/// A long scan uses this in place of `FILL_MAX`.
const LONG_FILL: usize = 128;
/// The number of entries that a long scan prefetches together, in place of `BURST`. With 16, an AMD EPYC drops
/// prefetches, and the scan takes a tenth longer.
const LONG_BURST: usize = 6;

/// An iterator over the addresses of the newest versions in a range.
#[derive(Debug)]
pub(crate) struct NewestVersions {
    space: Space,
    cursor: Cursor,
    /// The result of the last refill: whether the cursor has more keys, has ended, or cannot continue.
    filled: Filled,
    /// The addresses that were taken from the cursor. A refill drops the returned addresses.
    addresses: Vec<Address>,
    /// How many of `addresses` were returned.
    given: usize,
    /// How many of `addresses` were prefetched, including the returned addresses.
    fetched: usize,
    /// The value of `given` at which the next prefetch is due.
    due: usize,
    /// The number of returned addresses that refills have dropped from `addresses`.
    before: usize,
    /// How many rows the caller expects to take. No later key is read ahead until it has taken them all.
    expected_rows: usize,
}

impl<E: Entries> Index<E> {
    /// Starts the fast path at one end of a range. Returns `None` if the view includes a range tombstone that
    /// touches the range.
    pub(crate) fn newest_versions(
        &self,
        space: Space,
        bounds: (Bound<&[u8]>, Bound<&[u8]>),
        view: View,
        direction: Direction,
        expected_rows: usize,
    ) -> Option<NewestVersions> {
        if self.range_tombstones().touches(space, bounds, view) {
            return None;
        }
        let cursor = self.ordered(space).live_cursor(&view, bounds, direction, &self.keys_of(space));
        Some(NewestVersions {
            space,
            cursor,
            filled: Filled::More,
            addresses: Vec::with_capacity(AHEAD + BURST + FILL_MAX),
            given: 0,
            fetched: 0,
            due: 0,
            before: 0,
            expected_rows,
        })
    }
}

impl NewestVersions {
    /// The address of the newest version of the next key. Calls `fetch` with each address some keys before it
    /// returns that address. After `None`, [`Self::is_complete`] tells whether the range has ended or the
    /// fast path has given up.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn next<E: Entries>(&mut self, index: &Index<E>, fetch: impl Fn(Address)) -> Option<Address> {
        if self.given == self.due {
            self.look_ahead(index, fetch);
        }
        let address = *likely_some!(self.addresses.get(self.given));
        self.given += 1;
        Some(address)
    }

    /// Makes [`Self::next`] repeat the address that it has just returned.
    #[inline]
    pub(crate) fn step_back(&mut self) {
        self.given -= 1;
    }

    /// How many of the expected rows are left, if any.
    #[inline]
    pub(crate) fn expected_rest(&self) -> Option<usize> {
        let returned = self.before + self.given;
        self.expected_rows.checked_sub(returned).filter(|rest| *rest > 0)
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

    /// Whether all keys of the range were returned.
    #[inline]
    pub(crate) fn is_complete(&self) -> bool {
        self.filled == Filled::End && self.given == self.addresses.len()
    }

    /// Prefetches the entries of the next keys, and sets the point at which this is due again.
    #[inline(never)]
    fn look_ahead<E: Entries>(&mut self, index: &Index<E>, fetch: impl Fn(Address)) {
        let burst = if self.before >= LONG_SCAN_KEYS { LONG_BURST } else { BURST };
        // The number of keys that are prefetched and not yet returned when this call ends, if the range has
        // that many.
        let window = (AHEAD + burst).min(self.expected_rest().unwrap_or(usize::MAX));
        if self.filled == Filled::More && self.addresses.len() < self.given + window {
            self.fill(index);
        }
        let end = self.addresses.len().min(self.given + window);
        for address in &self.addresses[self.fetched..end] {
            fetch(*address);
        }
        self.fetched = end;
        self.due = end.min(self.given + burst);
    }

    /// Drops the returned addresses, and takes further ones from the runs.
    fn fill<E: Entries>(&mut self, index: &Index<E>) {
        self.addresses.drain(..self.given);
        self.before += self.given;
        self.fetched -= self.given;
        self.given = 0;
        let wanted = match self.expected_rest() {
            Some(rest) => rest - self.addresses.len(),
            // The caller reads more rows than it expected. The refills then grow with the returned keys.
            None => self.before,
        };
        let count_max = match self.before {
            // The caller may want only the first row, so this takes just the keys that are prefetched at once.
            0 => AHEAD + BURST,
            1..LONG_SCAN_KEYS => FILL_MAX,
            _ => LONG_FILL,
        };
        let count = wanted.min(count_max);
        // The number of the first new key within the whole scan.
        let first = self.before + self.addresses.len();
        let keys = index.keys_of(self.space);
        let ordered = index.ordered(self.space);
        self.filled = ordered.fill(&mut self.cursor, &keys, first..first + count, &mut self.addresses);
        index.wake_merger_if_requested(self.space);
    }
}
