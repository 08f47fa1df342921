//! `Cut` and `Span`: ranges of keys whose ends can be compared, so that they are easy to sort and to merge.
//!
//! A `Bound` has no order of its own: `Excluded("b")` lies after `b` as a start, but before `b` as an end. A cut
//! means the same at either end of a span:
//!
//! | bounds | span |
//! | --- | --- |
//! | `"a".."c"` | from before `a` to before `c` |
//! | `"a"..="c"` | from before `a` to after `c` |
//! | `"a"..` | from before `a` to [`Cut::END`] |

use std::ops::{Bound, Range, RangeBounds};

use bytes::Bytes;

/// An empty slice that points to mapped memory. An ordinary empty slice points to unmapped memory, and with
/// AVX-512, glibc's `memcmp` then takes twenty times as long.
const EMPTY_KEY: &[u8] = b"\0".split_at(0).0;

/// A position between two keys. Cuts sort as these positions do: before `a`, after `a`, before `b`, and so on up to
/// [`Cut::END`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cut {
    // The derived order compares the fields in this order.
    /// Whether this is [`Cut::END`].
    is_end: bool,
    key: Bytes,
    /// Whether the cut lies right after `key`. Otherwise it lies right before `key`.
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
        let copy = |key: &K| Bytes::copy_from_slice(crate::limits::clip_key(key.as_ref()));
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

    /// Converts a span back into bounds. The span must not be empty.
    pub fn bounds(span: Span) -> (Bound<Bytes>, Bound<Bytes>) {
        let (start, end) = Self::borrowed_bounds(&span);
        // Keep only the kind of each bound, so that the keys can move out of the span.
        let start_kind = start.map(drop);
        let end_kind = end.map(drop);
        (start_kind.map(|()| span.start.key), end_kind.map(|()| span.end.key))
    }

    /// For the other crates of Pentad: [`Cut::bounds`] with borrowed keys.
    #[doc(hidden)]
    pub fn borrowed_bounds(Span { start, end }: &Span) -> (Bound<&[u8]>, Bound<&[u8]>) {
        let start_bound = if *start == Self::START {
            Bound::Unbounded
        } else if start.is_after {
            Bound::Excluded(start.key())
        } else {
            Bound::Included(start.key())
        };
        let end_bound = if end.is_end {
            Bound::Unbounded
        } else if end.is_after {
            Bound::Included(end.key())
        } else {
            Bound::Excluded(end.key())
        };
        (start_bound, end_bound)
    }

    /// For the other crates of Pentad: whether `key` follows this cut.
    #[doc(hidden)]
    #[inline]
    pub fn is_before(&self, key: &[u8]) -> bool {
        // `(key, false)` is the cut right before `key`.
        !self.is_end && (&self.key[..], self.is_after) <= (key, false)
    }

    /// Whether the span from this cut to `end` has a single key. The span must not be empty.
    pub(crate) fn has_one_key_until(&self, end: &Self) -> bool {
        !end.is_end && self.key == end.key
    }

    /// The key next to this cut. It is empty for [`Cut::START`] and [`Cut::END`].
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

/// Joins neighbouring spans wherever `should_join` accepts the end of the first and the start of the second.
/// The spans must be sorted by their starts.
pub(crate) fn join(spans: &mut Vec<Span>, should_join: impl Fn(&Cut, &Cut) -> bool) {
    // `dedup_by` removes `next` if the closure returns `true`.
    spans.dedup_by(|next, previous| {
        let is_joined = should_join(&previous.end, &next.start);
        if is_joined && next.end > previous.end {
            // Extend `previous` to the end of `next`. The swap saves a clone.
            std::mem::swap(&mut next.end, &mut previous.end);
        }
        is_joined
    });
}
