//! The two ends of a span, and a set of spans.

use std::ops::Bound;

use bytes::Bytes;
use pentad_turns::{Cut, Span};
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
    /// The end at which a listing begins.
    #[inline]
    pub fn of(is_reverse: bool) -> Self {
        if is_reverse { Self::Back } else { Self::Front }
    }

    /// The other end.
    #[inline]
    pub fn opposite(self) -> Self {
        Self::of(self == Self::Front)
    }

    /// The cut at this end of `span`.
    #[inline]
    pub(crate) fn cut(self, span: &Span) -> &Cut {
        match self {
            Self::Front => &span.start,
            Self::Back => &span.end,
        }
    }

    /// Whether a listing from this end meets `cut` before `key`.
    #[inline]
    pub(crate) fn meets_first(self, cut: &Cut, key: &[u8]) -> bool {
        cut.is_before(key) == (self == Self::Front)
    }

    /// Whether `key` lies outside of `span`, on the side of this end.
    #[inline]
    pub fn excludes(self, span: &Span, key: &[u8]) -> bool {
        !self.meets_first(self.cut(span), key)
    }

    /// Moves this end of `rest` past `passed`.
    pub fn pass(self, rest: &mut Span, passed: Span) {
        match self {
            Self::Front => rest.start = passed.end,
            Self::Back => rest.end = passed.start,
        }
    }
}

/// The keys that start with `prefix`. For example, the prefix `ab` gives the span from `ab` to before `ac`.
pub fn prefix_span(prefix: &[u8]) -> Span {
    if prefix.is_empty() {
        return Cut::START..Cut::END;
    }
    let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
        return Cut::before(Bytes::copy_from_slice(prefix))..Cut::END;
    };
    // Both keys share one allocation.
    let mut start = Bytes::from([prefix, &prefix[..last], &[prefix[last] + 1]].concat());
    let end = start.split_off(prefix.len());
    Cut::before(start)..Cut::before(end)
}

/// The keys that both spans have.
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

/// A set of spans that do not touch. It maps the start of each span to its end. A clone takes constant time.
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

    fn last_up_to(&self, start: Bound<&Cut>) -> Option<Span> {
        let (start, end) = self.0.range((Bound::Unbounded, start)).next_back()?;
        Some(start.clone()..end.clone())
    }

    /// The first span that a listing from `end` has not passed when it stands at `cut`.
    pub(crate) fn ahead_of(&self, cut: &Cut, end: End) -> Option<Span> {
        let before = self.last_up_to(Bound::Excluded(cut));
        match end {
            End::Back => before,
            End::Front => before.filter(|span| *cut < span.end).or_else(|| {
                let (start, end) = self.0.range((Bound::Included(cut), Bound::Unbounded)).next()?;
                Some(start.clone()..end.clone())
            }),
        }
    }

    /// The parts of the spans that lie within `outer`, ascending.
    pub(crate) fn within(&self, outer: &Span) -> impl Iterator<Item = Span> {
        let first = self.ahead_of(&outer.start, End::Front);
        let spans = std::iter::successors(first, |span| self.ahead_of(&span.end, End::Front));
        spans.map(|span| intersection(span, outer)).take_while(|span| !span.is_empty())
    }

    /// Adds a span. Returns its parts that are new, ascending.
    pub fn cover(&mut self, span: Span) -> Vec<Span> {
        let mut new_parts = Vec::new();
        if span.is_empty() {
            return new_parts;
        }
        let mut start = span.start.clone();
        for known in self.within(&span) {
            new_parts.push(start..known.start);
            start = known.end;
        }
        new_parts.push(start..span.end.clone());
        new_parts.retain(|part| !part.is_empty());
        self.insert(span);
        new_parts
    }

    /// Whether one of the spans has `key`.
    pub fn contains(&self, key: &[u8]) -> bool {
        let cut = Cut::before(Bytes::copy_from_slice(key));
        self.last_up_to(Bound::Included(&cut)).is_some_and(|span| cut < span.end)
    }

    /// Adds a span, and joins it with the spans that it touches.
    pub(crate) fn insert(&mut self, mut span: Span) {
        while let Some(other) = self.last_up_to(Bound::Included(&span.end))
            && span.start <= other.end
        {
            self.0.remove_mut(&other.start);
            span = span.start.min(other.start)..span.end.max(other.end);
        }
        self.0.insert_mut(span.start, span.end);
    }
}
