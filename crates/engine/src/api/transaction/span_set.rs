//! A set of key ranges, which merges ranges that overlap or touch.
//!
//! Invariant: the ranges of a set are not empty, and a key lies between any two of them.

use std::ops::Bound;

use rpds::RedBlackTreeMapSync;

use crate::format::keyspace::Bounds;
use crate::format::range::KeySpan;
use crate::format::space::Space;

/// The half-open form of bounds. A transaction keeps its keys without the number of their namespace.
pub(super) fn span_of(bounds: Bounds) -> KeySpan {
    KeySpan::new(Space::Keys, bounds)
}

/// A clone takes constant time.
#[derive(Clone, Debug, Default)]
pub(super) struct SpanSet {
    /// The exclusive upper bounds, by the inclusive lower bounds.
    ends: RedBlackTreeMapSync<Vec<u8>, Option<Vec<u8>>>,
}

impl SpanSet {
    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub(super) fn insert(&mut self, mut span: KeySpan) {
        if span.is_empty() {
            return;
        }
        while let Some((lower, upper)) = self.last_up_to(span.upper.as_deref())
            && upper.is_none_or(|upper| *upper >= *span.lower)
        {
            let lower = lower.to_vec();
            span.upper = span.upper.zip(upper).map(|(own, other)| own.max(other.to_vec()));
            self.ends.remove_mut(&lower);
            span.lower = span.lower.min(lower);
        }
        self.ends.insert_mut(span.lower, span.upper);
    }

    /// The bounds of the range that contains `key`.
    pub(super) fn find(&self, key: &[u8]) -> Option<(&[u8], Option<&[u8]>)> {
        self.last_up_to(Some(key)).filter(|(_, upper)| upper.is_none_or(|upper| key < upper))
    }

    /// The last range that does not begin after `key`.
    fn last_up_to(&self, key: Option<&[u8]>) -> Option<(&[u8], Option<&[u8]>)> {
        if self.is_empty() {
            return None;
        }
        let bounds = (Bound::Unbounded, key.map_or(Bound::Unbounded, Bound::Included));
        self.ends.range::<[u8], _>(bounds).next_back().map(|(lower, upper)| (&lower[..], upper.as_deref()))
    }

    /// The ranges in ascending order.
    pub(super) fn iter(&self) -> impl Iterator<Item = Bounds> {
        self.ends.iter().map(|(lower, upper)| {
            (Bound::Included(lower.clone()), upper.clone().map_or(Bound::Unbounded, Bound::Excluded))
        })
    }
}
