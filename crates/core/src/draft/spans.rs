//! Intervals of keys: `End`, the direction from which a range reads an interval, and `Spans`, a set of
//! intervals.
//!
//! A *listing* walks through a span from one end. The methods of `End` let the same code serve both directions.
//!
//! A transaction keeps its deleted ranges in `Spans`.

use std::ops::Bound;

use crate::limits::clip_key;
use crate::turns::{Cut, Span};
use bytes::Bytes;
use rpds::RedBlackTreeMapSync;

/// The end of a range from which a caller takes rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    /// The keys ascend.
    Front,
    /// The keys descend.
    Back,
}

impl End {
    /// The other end.
    #[inline]
    pub fn opposite(self) -> Self {
        match self {
            Self::Front => Self::Back,
            Self::Back => Self::Front,
        }
    }

    #[inline]
    pub(crate) fn cut(self, span: &Span) -> &Cut {
        match self {
            Self::Front => &span.start,
            Self::Back => &span.end,
        }
    }

    /// Whether a listing from this end meets `cut` before it meets `key`.
    #[inline]
    pub(crate) fn meets_first(self, cut: &Cut, key: &[u8]) -> bool {
        cut.is_before(key) == (self == Self::Front)
    }

    /// Whether `key` lies outside of `span` on the side of this end: below the span for `Front`, above it for
    /// `Back`.
    #[inline]
    pub fn excludes(self, span: &Span, key: &[u8]) -> bool {
        !self.meets_first(self.cut(span), key)
    }

    /// The span that a listing from this end passes between the cuts `from` and `to`.
    pub(crate) fn span_between(self, from: Cut, to: Cut) -> Span {
        match self {
            Self::Front => from..to,
            Self::Back => to..from,
        }
    }

    /// Shrinks `remaining` at this end, so that it begins after the span `passed`.
    pub fn pass(self, remaining: &mut Span, passed: Span) {
        match self {
            Self::Front => remaining.start = passed.end,
            Self::Back => remaining.end = passed.start,
        }
    }
}

/// The keys that start with `prefix`. For example, the prefix `ab` gives the span from `ab` to before `ac`.
pub fn prefix_span(prefix: &[u8]) -> Span {
    if prefix.is_empty() {
        return Cut::START..Cut::END;
    }
    let prefix = clip_key(prefix);
    // The span ends before the prefix with its last byte increased. Bytes of 0xff at the end cannot be
    // increased, and are dropped. If the prefix has no other bytes, all later keys start with it.
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
        return Cut::before(Bytes::copy_from_slice(prefix))..Cut::END;
    };
    // The start key and the end key share one allocation, which is then split.
    let mut start = Bytes::from([prefix, &prefix[..last], &[prefix[last] + 1]].concat());
    let end = start.split_off(prefix.len());
    Cut::before(start)..Cut::before(end)
}

/// The keys that both spans have. The result is empty if the spans do not overlap.
pub fn intersection(mut span: Span, other: &Span) -> Span {
    if span.start < other.start {
        span.start = other.start.clone();
    }
    if span.end > other.end {
        span.end = other.end.clone();
    }
    span
}

/// Whether `inner` lies within `outer`.
pub fn encloses(outer: &Span, inner: &Span) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

/// A set of spans that neither overlap nor touch. It maps the start of each span to its end. The map is
/// persistent, so a clone takes constant time.
#[derive(Clone, Debug, Default)]
pub struct Spans(RedBlackTreeMapSync<Cut, Cut>);

impl Spans {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Span> {
        self.0.iter().map(|(start, end)| start.clone()..end.clone())
    }

    /// The last span whose start does not exceed `limit`.
    fn last_starting_up_to(&self, limit: Bound<&Cut>) -> Option<Span> {
        let (start, end) = self.0.range((Bound::Unbounded, limit)).next_back()?;
        Some(start.clone()..end.clone())
    }

    /// The next span for a listing from `end` that stands at `cut`: the span around `cut`, or else the
    /// nearest one in the listing's direction.
    pub(crate) fn ahead_of(&self, cut: &Cut, end: End) -> Option<Span> {
        let starts_before = self.last_starting_up_to(Bound::Excluded(cut));
        if end == End::Back {
            return starts_before;
        }
        if let Some(span) = starts_before
            && *cut < span.end
        {
            return Some(span);
        }
        let (next_start, next_end) = self.0.range((Bound::Included(cut), Bound::Unbounded)).next()?;
        Some(next_start.clone()..next_end.clone())
    }

    /// The parts of the spans that lie within `outer`, ascending.
    pub(crate) fn within(&self, outer: &Span) -> impl Iterator<Item = Span> {
        let first = self.ahead_of(&outer.start, End::Front);
        let spans = std::iter::successors(first, |span| self.ahead_of(&span.end, End::Front));
        spans.map(|span| intersection(span, outer)).take_while(|span| !span.is_empty())
    }

    /// Adds a span. Returns its parts that the set did not have before, ascending.
    pub fn cover(&mut self, span: Span) -> Vec<Span> {
        let mut new_parts = Vec::new();
        if span.is_empty() {
            return new_parts;
        }
        // The new parts are the holes between the existing spans.
        let mut start = span.start.clone();
        for existing in self.within(&span) {
            new_parts.push(start..existing.start);
            start = existing.end;
        }
        new_parts.push(start..span.end.clone());
        new_parts.retain(|part| !part.is_empty());
        self.insert(span);
        new_parts
    }

    /// Whether one of the spans has `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        let cut = Cut::before(Bytes::copy_from_slice(clip_key(key)));
        self.last_starting_up_to(Bound::Included(&cut)).is_some_and(|span| cut < span.end)
    }

    /// Adds a span, and joins it with the spans that it touches.
    pub(crate) fn insert(&mut self, mut span: Span) {
        // Absorb the touching spans one by one, from the last to the first.
        while let Some(touching) = self.last_starting_up_to(Bound::Included(&span.end))
            && span.start <= touching.end
        {
            self.0.remove_mut(&touching.start);
            span = span.start.min(touching.start)..span.end.max(touching.end);
        }
        self.0.insert_mut(span.start, span.end);
    }
}
