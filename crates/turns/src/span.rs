//! Ranges of keys whose ends can be compared, so that they are easy to sort and to merge.

use std::ops::{Bound, Range, RangeBounds};

use bytes::Bytes;

/// An ordinary empty slice points to unmapped memory. With AVX-512, glibc's `memcmp` then takes twenty times as long.
const EMPTY_KEY: &[u8] = b"\0".split_at(0).0;

/// A position between two keys. Cuts sort as these positions do: before `a`, after `a`, before `b`, and so on up to
/// [`Cut::END`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cut {
    is_end: bool,
    key: Bytes,
    is_after: bool,
}

/// The keys between two cuts.
pub type Span = Range<Cut>;

impl Cut {
    /// Before all keys.
    pub const START: Self = Self::before(Bytes::from_static(EMPTY_KEY));
    /// After all keys.
    pub const END: Self = Self { is_end: true, key: Bytes::from_static(EMPTY_KEY), is_after: false };

    /// Right before `key`.
    pub const fn before(key: Bytes) -> Self {
        Self { is_end: false, key, is_after: false }
    }

    /// Right after `key`.
    pub const fn after(key: Bytes) -> Self {
        Self { is_end: false, key, is_after: true }
    }

    /// The span of one key.
    pub fn around(key: Bytes) -> Span {
        Self::before(key.clone())..Self::after(key)
    }

    /// The span of `bounds`. It has copies of their keys.
    pub fn span<K: AsRef<[u8]>>(bounds: &impl RangeBounds<K>) -> Span {
        let copy = |key: &K| Bytes::copy_from_slice(key.as_ref());
        let start = match bounds.start_bound() {
            Bound::Included(key) => Self::before(copy(key)),
            Bound::Excluded(key) => Self::after(copy(key)),
            Bound::Unbounded => Self::START,
        };
        let end = match bounds.end_bound() {
            Bound::Included(key) => Self::after(copy(key)),
            Bound::Excluded(key) => Self::before(copy(key)),
            Bound::Unbounded => Self::END,
        };
        start..end
    }

    /// The bounds of a span that is not empty.
    pub fn bounds(span: Span) -> (Bound<Bytes>, Bound<Bytes>) {
        let (start, end) = Self::borrowed_bounds(&span);
        // Keep only the kind of each bound, so that the keys can move out of the span.
        let start = start.map(drop);
        let end = end.map(drop);
        (start.map(|()| span.start.key), end.map(|()| span.end.key))
    }

    /// For the other crates of Pentad: [`Cut::bounds`] with borrowed keys.
    #[doc(hidden)]
    pub fn borrowed_bounds(Span { start, end }: &Span) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let bound = |is_open, is_included, key| match (is_open, is_included) {
            (true, _) => Bound::Unbounded,
            (false, true) => Bound::Included(key),
            (false, false) => Bound::Excluded(key),
        };
        (
            bound(*start == Self::START, !start.is_after, start.key()),
            bound(end.is_end, end.is_after, end.key()),
        )
    }

    /// For the other crates of Pentad: whether `key` follows this cut.
    #[doc(hidden)]
    #[inline]
    pub fn is_before(&self, key: &[u8]) -> bool {
        !self.is_end && (&self.key[..], self.is_after) <= (key, false)
    }

    /// Whether the key of this cut is the only one before `end`.
    pub(crate) fn has_one_key_until(&self, end: &Self) -> bool {
        !end.is_end && self.key == end.key
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.key
    }
}

/// Sorts spans, drops the empty ones, and joins those that touch.
pub fn merge(spans: &mut Vec<Span>) {
    spans.retain(|span| !span.is_empty());
    spans.sort_by(|a, b| a.start.cmp(&b.start));
    join(spans, |end, start| start <= end);
}

/// Joins each sorted span with the next one, if `is_near` holds for the two cuts between them.
pub(crate) fn join(spans: &mut Vec<Span>, is_near: impl Fn(&Cut, &Cut) -> bool) {
    spans.dedup_by(|next, last| {
        let is_joined = is_near(&last.end, &next.start);
        if is_joined && next.end > last.end {
            std::mem::swap(&mut next.end, &mut last.end);
        }
        is_joined
    });
}
