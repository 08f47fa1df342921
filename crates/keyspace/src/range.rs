//! `KeyRange`: a range of keys in the order of unsigned bytes. Scans, conditions and range deletes take it.
//!
//! Transactions use another form of a range, the `Span` of `pentad-core`. `KeyRange::of` and `into_span` convert
//! between the two forms.

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use pentad_core::limits::clip_key;
use pentad_core::turns::{Cut, Span};

/// A range of keys. It is empty if its start is after its end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// The lower bound.
    pub start: Bound<Bytes>,
    /// The upper bound.
    pub end: Bound<Bytes>,
}

impl KeyRange {
    /// Every key.
    pub const ALL: Self = Self { start: Bound::Unbounded, end: Bound::Unbounded };

    /// The keys in `bounds`.
    pub fn new<K: AsRef<[u8]>>(bounds: impl RangeBounds<K>) -> Self {
        let owned = |bound: Bound<&K>| bound.map(|key| Bytes::copy_from_slice(clip_key(key.as_ref())));
        Self { start: owned(bounds.start_bound()), end: owned(bounds.end_bound()) }
    }

    /// The keys between two bounds. Unlike a tuple of them, this needs no type annotation.
    pub fn between(start: Bound<&[u8]>, end: Bound<&[u8]>) -> Self {
        Self::new::<&[u8]>((start, end))
    }

    /// The keys of a span that is not empty.
    pub fn of(span: Span) -> Self {
        let (start, end) = Cut::bounds(span);
        Self { start, end }
    }

    /// Converts the range to a span. Unlike [`Cut::span`], this does not copy the keys.
    pub(crate) fn into_span(self) -> Span {
        let start = match self.start {
            Bound::Included(key) => Cut::before(key),
            Bound::Excluded(key) => Cut::after(key),
            Bound::Unbounded => Cut::START,
        };
        let end = match self.end {
            Bound::Included(key) => Cut::after(key),
            Bound::Excluded(key) => Cut::before(key),
            Bound::Unbounded => Cut::END,
        };
        start..end
    }

    /// One key.
    pub fn only(key: Bytes) -> Self {
        Self { start: Bound::Included(key.clone()), end: Bound::Included(key) }
    }

    /// The keys that start with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        let prefix = clip_key(prefix.as_ref());
        // The end is the prefix up to its last byte below 0xff, with that byte increased by one. For example,
        // `ab` ends before `ac`, and `a\xff` ends before `b`. A prefix without such a byte has no end.
        let end = match prefix.iter().rposition(|byte| *byte < u8::MAX) {
            Some(last) => Bound::Excluded([&prefix[..last], &[prefix[last] + 1]].concat().into()),
            None => Bound::Unbounded,
        };
        Self { start: Bound::Included(Bytes::copy_from_slice(prefix)), end }
    }

    /// Whether `key` lies in the range.
    pub fn holds(&self, key: &[u8]) -> bool {
        RangeBounds::<[u8]>::contains(&self.as_slices(), key)
    }

    /// For the front ends: the longest prefix that all keys of the range have.
    #[doc(hidden)]
    pub fn common_prefix(&self) -> &[u8] {
        let (Bound::Included(start) | Bound::Excluded(start)) = &self.start else { return &[] };
        // A prefix of the start covers the range if the end has that prefix too, or if the range ends exactly
        // where the keys with that prefix end.
        let covers = |prefix: &&[u8]| match &self.end {
            Bound::Included(end) | Bound::Excluded(end) if end.starts_with(prefix) => true,
            end => *end == Self::prefix(prefix).end,
        };
        let mut longest_first = (1..=start.len()).rev().map(|length| &start[..length]);
        longest_first.find(covers).unwrap_or_default()
    }

    /// The bounds, borrowed.
    pub fn as_slices(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (self.start.as_ref().map(|key| &key[..]), self.end.as_ref().map(|key| &key[..]))
    }

    /// Shrinks the range to the keys that a listing has not reached after it has returned `key`: those above
    /// `key`, or with `reverse` those below it.
    pub fn pass(&mut self, key: Bytes, reverse: bool) {
        let passed_bound = if reverse { &mut self.end } else { &mut self.start };
        *passed_bound = Bound::Excluded(key);
    }
}

impl RangeBounds<Bytes> for KeyRange {
    fn start_bound(&self) -> Bound<&Bytes> {
        self.start.as_ref()
    }

    fn end_bound(&self) -> Bound<&Bytes> {
        self.end.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f16_a_prefix_of_the_greatest_bytes_has_no_upper_bound() {
        assert_eq!(KeyRange::prefix(b"a\xff\xff").end, Bound::Excluded("b".into()));
        assert_eq!(KeyRange::prefix(b"\xff\xff").end, Bound::Unbounded);
        assert!(KeyRange::prefix("").holds(b""));
        assert_eq!(
            [&b"a"[..], b"ab", b"ab\xff", b"ac"].map(|key| KeyRange::prefix("ab").holds(key)),
            [false, true, true, false]
        );
    }
}
