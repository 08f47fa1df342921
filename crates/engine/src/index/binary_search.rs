//! A binary search over positions, for items that lie in no slice.

use std::ops::Range;

/// The first index in `range` for which `is_before` is false. It must be true for all earlier indices.
#[inline]
pub(super) fn partition(mut range: Range<usize>, mut is_before: impl FnMut(usize) -> bool) -> usize {
    while !range.is_empty() {
        let middle = range.start.midpoint(range.end);
        if is_before(middle) {
            range.start = middle + 1;
        } else {
            range.end = middle;
        }
    }
    range.start
}
