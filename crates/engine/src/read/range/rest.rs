//! [`Rest`]: the bounds of the keys that a range has not returned yet.
//!
//! The forward end moves the lower bound, and the backward end moves the upper bound. The current bound of an
//! end is the first of these that exists:
//!
//! 1. the key of the last lent row, excluded, if this end has lent it;
//! 2. the bound that a returned row or a seek has stored in `lower` or `upper`;
//! 3. the bound with which the range was created.
//!
//! The first case saves a copy for each row. A range that *lends* its rows returns slices of the mapped
//! segments, and keeps these maps alive in a [`Loan`]. So it needs to note only the location of the last row.
//!
//! The methods that move an end differ in their cost: `lend` notes a location, `pass` copies the key of a
//! returned row, and `set` takes the bound of a seek.
//!
//! Invariant: the key of the last lent row is copied before an end moves in another way, and before the loan
//! ends.

use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use super::block::{MappedRow, RowLocation, lost_row};
use crate::env::Proven;
use crate::format::keyspace::Bounds;
use crate::index::Direction;
use crate::log::segment_table::{SegmentTable, Table};
use crate::value::Value;

pub(super) type BorrowedBounds<'b> = (Bound<&'b [u8]>, Bound<&'b [u8]>);

/// The keys that a range has not returned yet. In a namespace, each bound begins with the number of the
/// namespace.
#[derive(Debug)]
pub(super) struct Rest {
    /// The bounds with which the range was created.
    whole: Bounds,
    /// `lower` and `upper` replace the bounds of `whole`, once their ends have moved.
    lower: Option<Bound<Vec<u8>>>,
    upper: Option<Bound<Vec<u8>>>,
    /// `None` until the range lends a row.
    loan: Option<Proven<Box<Loan>>>,
}

/// Keeps the last lent row in memory. It holds the maps of all segments.
#[derive(Debug)]
pub(super) struct Loan {
    pub(super) table: Arc<Table>,
    /// The store's count of changes to its segments before `table` was taken. If the count has grown, `table`
    /// is outdated.
    changes: u64,
    /// The last row, if it comes from a block. Its key replaces the bound of the end that reads in this
    /// direction.
    last: Option<(Direction, RowLocation)>,
    /// The last lent row that came by the general path. It owns its bytes, which the caller borrows from
    /// here.
    pub(super) general_row: Option<(Bytes, Value)>,
}

impl Loan {
    #[cfg_attr(optimized, inline(always))]
    fn last_row(&self) -> Option<(Direction, MappedRow<'_>)> {
        let (direction, location) = self.last?;
        Some((direction, location.row_in(&self.table).unwrap_or_else(|| lost_row())))
    }
}

#[inline]
pub(super) fn borrowed(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}

impl Rest {
    #[inline]
    pub(super) fn new(whole: Bounds) -> Self {
        Self { whole, lower: None, upper: None, loan: None }
    }

    /// The bounds before any end has moved.
    pub(super) fn whole(&self) -> BorrowedBounds<'_> {
        let (lower, upper) = &self.whole;
        (borrowed(lower), borrowed(upper))
    }

    #[inline]
    pub(super) fn bounds(&self) -> BorrowedBounds<'_> {
        let (whole_lower, whole_upper) = &self.whole;
        let lower = self.lower.as_ref().unwrap_or(whole_lower);
        let upper = self.upper.as_ref().unwrap_or(whole_upper);
        match self.last_row() {
            None => (borrowed(lower), borrowed(upper)),
            Some((Direction::Forward, row)) => (Bound::Excluded(row.full_key()), borrowed(upper)),
            Some((Direction::Backward, row)) => (borrowed(lower), Bound::Excluded(row.full_key())),
        }
    }

    #[inline]
    pub(super) fn has_moved(&self) -> bool {
        self.lower.is_some() || self.upper.is_some() || self.last_row().is_some()
    }

    /// The last row, if it was lent from a block.
    #[cfg_attr(optimized, inline(always))]
    fn last_row(&self) -> Option<(Direction, MappedRow<'_>)> {
        self.loan.as_ref()?.last_row()
    }

    /// Whether the loan has the segment of a row.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn can_lend(&self, location: RowLocation) -> bool {
        self.loan.as_ref().is_some_and(|loan| location.row_in(&loan.table).is_some())
    }

    /// Moves one end past a row for which [`Self::can_lend`] holds, and returns that row.
    ///
    /// This overwrites the location of the previous row. So if the other end has lent that row, the caller
    /// must call `copy_last_key` first, as `Range::start_fast_path` does.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn lend(&mut self, location: RowLocation, direction: Direction) -> MappedRow<'_> {
        let Some(loan) = &mut self.loan else { lost_row() };
        let loan: &mut Loan = loan;
        let Some(row) = location.row_in(&loan.table) else { lost_row() };
        loan.last = Some((direction, location));
        row
    }

    /// The loan. Begins or renews it, unless it has the current segments.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn loan(&mut self, segments: &SegmentTable) -> &mut Loan {
        let changes = segments.changes();
        if self.loan.as_ref().is_none_or(|loan| loan.changes != changes) {
            std::hint::cold_path();
            self.renew_loan(segments, changes);
        }
        self.loan.as_mut().expect("it was just renewed")
    }

    #[inline(never)]
    fn renew_loan(&mut self, segments: &SegmentTable, changes: u64) {
        self.copy_last_key();
        let loan = Loan { table: segments.held(), changes, last: None, general_row: None };
        self.loan = Some(Proven::new(Box::new(loan)));
    }

    /// Copies the key of the last lent row into the bound of its end, so that the bounds no longer depend on
    /// the loan.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn copy_last_key(&mut self) {
        if let Some(loan) = &mut self.loan
            && let Some((direction, row)) = loan.last_row()
        {
            std::hint::cold_path();
            let end = if direction == Direction::Forward { &mut self.lower } else { &mut self.upper };
            exclude(end, row.full_key());
            loan.last = None;
        }
    }

    /// The stored bound of the end that reads in this direction, ready to be changed.
    #[cfg_attr(optimized, inline(always))]
    fn end(&mut self, direction: Direction) -> &mut Option<Bound<Vec<u8>>> {
        self.copy_last_key();
        if direction == Direction::Forward { &mut self.lower } else { &mut self.upper }
    }

    /// Moves the end that reads in this direction.
    pub(super) fn set(&mut self, bound: Bound<Vec<u8>>, direction: Direction) {
        // The new bound replaces the last key of this end, so that key needs no copy.
        if let Some(loan) = &mut self.loan {
            loan.last.take_if(|(end, _)| *end == direction);
        }
        *self.end(direction) = Some(bound);
    }

    /// Moves one end past a key.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn pass(&mut self, key: &[u8], direction: Direction) {
        exclude(self.end(direction), key);
    }
}

/// Sets the bound of an end to just past `key`. Reuses the buffer of the previous key if there is one.
#[cfg_attr(optimized, inline(always))]
fn exclude(end: &mut Option<Bound<Vec<u8>>>, key: &[u8]) {
    if let Some(Bound::Excluded(passed)) = end {
        overwrite(passed, key);
    } else {
        std::hint::cold_path();
        *end = Some(Bound::Excluded(key.to_vec()));
    }
}

/// Replaces `passed` by `key`. Neighbouring keys often have the same length. A key of 16 to 32 bytes is then
/// copied as two halves of 16 bytes, which may overlap. Copies of a fixed size need no call, which would cost
/// more than the copy.
#[cfg_attr(optimized, inline(always))]
fn overwrite(passed: &mut Vec<u8>, key: &[u8]) {
    const HALF_BYTES: usize = 16;
    if passed.len() == key.len() && (HALF_BYTES..=2 * HALF_BYTES).contains(&key.len()) {
        let passed = passed.as_mut_slice();
        let second_half = key.len() - HALF_BYTES;
        passed[..HALF_BYTES].copy_from_slice(&key[..HALF_BYTES]);
        passed[second_half..].copy_from_slice(&key[second_half..]);
    } else {
        passed.clear();
        passed.extend_from_slice(key);
    }
}

#[cfg(test)]
mod tests {
    use super::overwrite;

    /// The lengths cover both sides of the special case of 16 to 32 bytes.
    #[test]
    fn a_key_of_any_length_replaces_the_last_one_whole() {
        for length in 0..40 {
            let key = Vec::from_iter(0..length);
            for last_length in 0..40 {
                let mut passed = vec![u8::MAX; last_length];
                overwrite(&mut passed, &key);
                assert_eq!(passed, key);
            }
        }
    }
}
