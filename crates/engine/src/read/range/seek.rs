//! Moves the ends of a range, for cursors and transactions.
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
        self.own_bounds(self.rest.whole())
    }

    /// For `pentad-any`: the keys that neither end has returned, if an end has moved.
    #[doc(hidden)]
    #[inline]
    pub fn remaining(&self) -> Option<BorrowedBounds<'_>> {
        self.rest.has_moved().then(|| self.own_bounds(self.rest.bounds()))
    }

    fn own_bounds<'b>(&self, (lower, upper): BorrowedBounds<'b>) -> BorrowedBounds<'b> {
        let keyspace = self.pinned.keyspace;
        let own = |bound: Bound<&'b [u8]>| match bound {
            Bound::Excluded(full) if !keyspace.is_own() && Keyspace::of_full(full) != keyspace => {
                Bound::Unbounded
            }
            bound => bound.map(|full| keyspace.strip(full)),
        };
        (own(lower), own(upper))
    }

    /// For the other crates of Pentad: the range now yields the rows of `bounds`, in the same view. A short step in the
    /// direction of the last row needs no seek.
    #[doc(hidden)]
    pub fn restart(&mut self, bounds: BorrowedBounds<'_>) {
        let keyspace = self.pinned.keyspace;
        let (lower, upper) = keyspace.bounds(bounds_of::<&[u8]>(&bounds));
        if self.step_into((borrowed(&lower), borrowed(&upper))).is_none() {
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

    /// Advances the fast path to the first key of `bounds`, if it has prepared that key.
    fn step_into(&mut self, bounds: BorrowedBounds<'_>) -> Option<()> {
        let fast = self.fast.as_mut()?;
        let rest = self.rest.bounds();
        if rest == bounds {
            return Some(());
        }
        let holds = |key: &[u8]| RangeBounds::<[u8]>::contains(&bounds, key);
        let (new_lower, new_upper) = bounds;
        let is_ahead = match (fast.direction, rest) {
            (Direction::Forward, (Bound::Excluded(last), upper)) => upper == new_upper && !holds(last),
            (Direction::Backward, (lower, Bound::Excluded(last))) => lower == new_lower && !holds(last),
            _ => false,
        };
        if !is_ahead {
            return None;
        }
        let log = &self.pinned.state.log;
        fast.skip_to(holds, &log.segments.now(), log.identity.alignment.bytes())
    }

    /// Moves one end past the half-open range that contains its last key. Costs at most one seek.
    pub(crate) fn skip_gap(&mut self, (lower, upper): (&[u8], Option<&[u8]>), direction: Direction) {
        let keyspace = self.pinned.keyspace;
        let is_skipped = |row: &mut Row| {
            let key = keyspace.strip(&row.key);
            row.is_readable() && lower <= key && upper.is_none_or(|upper| key < upper)
        };
        let (near, far) = match direction {
            Direction::Forward => (&mut self.front, &mut self.back),
            Direction::Backward => (&mut self.back, &mut self.front),
        };
        while let Some(row) = near.pop_front_if(is_skipped) {
            self.rest.pass(&row.key, direction);
        }
        if !near.is_empty() {
            return;
        }
        while far.pop_back_if(is_skipped).is_some() {}
        self.fast = None;
        self.page = PAGE_FIRST;
        match (direction, upper) {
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
