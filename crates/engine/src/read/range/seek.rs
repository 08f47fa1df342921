//! Reports and moves the bounds of a range, for cursors and transactions.
//!
//! Each end of a range reads either by the *fast path*, which prepares a few rows ahead, or from a queue of
//! rows that the general path has fetched. A new search in the index is expensive, so a move keeps these rows
//! where it can:
//!
//! - [`Range::restart`] sets new bounds. It keeps the fast path if the new first key is among the prepared
//!   rows.
//! - `skip_span` moves one end past an interval. It keeps the fetched rows beyond that interval.
//!
//! Invariant: a range keeps its view, wherever its ends move.

use std::ops::{Bound, RangeBounds};

use super::rest::{BorrowedBounds, borrowed};
use super::{PAGE_FIRST, Range, Row};
use crate::format::keyspace::{Keyspace, bounds_of};
use crate::index::Direction;

/// The rows that are prepared after a seek. The next seek may find its key among them.
const ROWS_AFTER_SEEK: usize = 4;

impl Range {
    /// For `pentad-any`: the bounds with which the range was created.
    #[doc(hidden)]
    pub fn whole(&self) -> BorrowedBounds<'_> {
        self.without_namespace(self.rest.whole())
    }

    /// For `pentad-any`: the keys that neither end has returned, if an end has moved.
    #[doc(hidden)]
    #[inline]
    pub fn remaining(&self) -> Option<BorrowedBounds<'_>> {
        self.rest.has_moved().then(|| self.without_namespace(self.rest.bounds()))
    }

    /// Converts bounds of the index to bounds of the caller, whose keys lack the number of the namespace.
    fn without_namespace<'b>(&self, (lower, upper): BorrowedBounds<'b>) -> BorrowedBounds<'b> {
        let keyspace = self.pinned.keyspace;
        let convert = |bound: Bound<&'b [u8]>| match bound {
            // In a namespace, an open upper bound is stored as the start of the next namespace.
            Bound::Excluded(full) if !keyspace.is_own() && Keyspace::of_full(full) != keyspace => {
                Bound::Unbounded
            }
            bound => bound.map(|full| keyspace.strip(full)),
        };
        (convert(lower), convert(upper))
    }

    /// For the other crates of Pentad: the range now yields the rows of `bounds`, in the same view. A short
    /// step in the direction of the last row needs no seek.
    #[doc(hidden)]
    pub fn restart(&mut self, bounds: BorrowedBounds<'_>) {
        let keyspace = self.pinned.keyspace;
        let (lower, upper) = keyspace.bounds(bounds_of::<&[u8]>(&bounds));
        let keeps_fast_path = self.step_into((borrowed(&lower), borrowed(&upper))).is_some();
        if !keeps_fast_path {
            // Everything that was read ahead is discarded, and the next row costs a search.
            self.fast = None;
            self.front.clear();
            self.back.clear();
            self.page = PAGE_FIRST;
            self.expected_rows = ROWS_AFTER_SEEK;
            self.exhausted = !self.pinned.state.namespaces.is_visible(keyspace, self.pinned.view);
            self.failure = None;
        }
        self.rest.set(lower, Direction::Forward);
        self.rest.set(upper, Direction::Backward);
    }

    /// Advances the fast path to the first key of `bounds`, if it has prepared that key. After `None`, the
    /// caller must discard the fast path.
    fn step_into(&mut self, bounds: BorrowedBounds<'_>) -> Option<()> {
        let fast = self.fast.as_mut()?;
        let old_bounds = self.rest.bounds();
        if old_bounds == bounds {
            return Some(());
        }
        let is_inside = |key: &[u8]| RangeBounds::<[u8]>::contains(&bounds, key);
        let (new_lower, new_upper) = bounds;
        // The fast path cannot go back, and cannot change its far bound. So the far bound must stay, and the
        // new bounds must leave out the last returned key.
        let is_ahead = match (fast.direction, old_bounds) {
            (Direction::Forward, (Bound::Excluded(last), upper)) => upper == new_upper && !is_inside(last),
            (Direction::Backward, (lower, Bound::Excluded(last))) => lower == new_lower && !is_inside(last),
            _ => false,
        };
        if !is_ahead {
            return None;
        }
        let log = &self.pinned.state.log;
        fast.skip_to(is_inside, &log.segments.now(), log.identity.alignment.bytes())
    }

    /// Moves one end past the span `lower..upper`, which that end has reached. An `upper` of `None` means no
    /// limit. Costs at most one seek.
    pub(crate) fn skip_span(&mut self, (lower, upper): (&[u8], Option<&[u8]>), direction: Direction) {
        let keyspace = self.pinned.keyspace;
        let is_skipped = |row: &mut Row| {
            let key = keyspace.strip(&row.key);
            row.is_readable() && lower <= key && upper.is_none_or(|upper| key < upper)
        };
        let (own_rows, opposite_rows) = match direction {
            Direction::Forward => (&mut self.front, &mut self.back),
            Direction::Backward => (&mut self.back, &mut self.front),
        };
        while let Some(row) = own_rows.pop_front_if(is_skipped) {
            self.rest.pass(&row.key, direction);
        }
        // If a fetched row remains, the end continues with that row and needs no seek.
        if !own_rows.is_empty() {
            return;
        }
        // The span may reach into the rows that the other end has fetched.
        while opposite_rows.pop_back_if(is_skipped).is_some() {}
        self.fast = None;
        self.page = PAGE_FIRST;
        match (direction, upper) {
            // A span without an upper limit leaves no rows ahead.
            (Direction::Forward, None) => self.exhausted = true,
            (Direction::Forward, Some(upper)) => {
                self.rest.set(Bound::Included(keyspace.full(upper).into()), direction)
            }
            (Direction::Backward, _) => {
                self.rest.set(Bound::Excluded(keyspace.full(lower).into()), direction)
            }
        }
    }
}
