//! `Rest`: the bounds of a range, and how far its ends have moved.

use std::ops::Bound;

use crate::format::keyspace::Bounds;
use crate::index::Direction;

pub(super) type BorrowedBounds<'b> = (Bound<&'b [u8]>, Bound<&'b [u8]>);

/// The full keys that a range has not returned yet.
#[derive(Debug)]
pub(super) struct Rest {
    whole: Bounds,
    /// These replace the bounds of `whole`, once their ends have moved.
    lower: Option<Bound<Vec<u8>>>,
    upper: Option<Bound<Vec<u8>>>,
}

#[inline]
pub(super) fn borrowed(bound: &Bound<Vec<u8>>) -> Bound<&[u8]> {
    bound.as_ref().map(Vec::as_slice)
}

impl Rest {
    #[inline]
    pub(super) fn new(whole: Bounds) -> Self {
        Self { whole, lower: None, upper: None }
    }

    /// The bounds before any end has moved.
    pub(super) fn whole(&self) -> BorrowedBounds<'_> {
        (borrowed(&self.whole.0), borrowed(&self.whole.1))
    }

    #[inline]
    pub(super) fn bounds(&self) -> BorrowedBounds<'_> {
        let lower = self.lower.as_ref().unwrap_or(&self.whole.0);
        let upper = self.upper.as_ref().unwrap_or(&self.whole.1);
        (borrowed(lower), borrowed(upper))
    }

    #[inline]
    pub(super) fn has_moved(&self) -> bool {
        self.lower.is_some() || self.upper.is_some()
    }

    #[cfg_attr(optimized, inline(always))]
    fn end(&mut self, direction: Direction) -> &mut Option<Bound<Vec<u8>>> {
        if direction == Direction::Forward { &mut self.lower } else { &mut self.upper }
    }

    /// Moves the end that reads in this direction.
    pub(super) fn set(&mut self, bound: Bound<Vec<u8>>, direction: Direction) {
        *self.end(direction) = Some(bound);
    }

    /// Moves one end past a key.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn pass(&mut self, key: &[u8], direction: Direction) {
        if let Some(Bound::Excluded(passed)) = self.end(direction) {
            passed.clear();
            passed.extend_from_slice(key);
        } else {
            std::hint::cold_path();
            self.set(Bound::Excluded(key.to_vec()), direction);
        }
    }
}
