//! The writes of a transaction as its ranges see them.
//!
//! Invariant: a clone takes constant time, and does not see later changes. So a range keeps the state of its
//! beginning while the transaction writes.

use std::ops::Bound;

use bytes::Bytes;
use pentad_turns::{Cut, Span};
use rpds::RedBlackTreeMapSync;

#[derive(Clone, Debug, Default)]
pub(super) struct Overlay {
    pub(super) puts: RedBlackTreeMapSync<Bytes, Bytes>,
    /// The transaction has deleted all stored rows in these spans. A range joins the spans that have no row between
    /// them, so the next one skips them with one seek.
    pub(super) hidden: Spans,
}

impl Overlay {
    /// Records a put, or a delete for `None`.
    pub(super) fn write(&mut self, key: &Bytes, value: Option<Bytes>) {
        match value {
            Some(value) => self.puts.insert_mut(key.clone(), value),
            None => {
                self.puts.remove_mut(key);
                self.hidden.insert(Cut::around(key.clone()));
            }
        }
    }
}

/// Spans that do not touch, as their ends by their starts.
#[derive(Clone, Debug, Default)]
pub(super) struct Spans(RedBlackTreeMapSync<Cut, Cut>);

impl Spans {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Span> {
        self.0.iter().map(|(start, end)| start.clone()..end.clone())
    }

    fn last_up_to(&self, cut: &Cut) -> Option<Span> {
        let (start, end) = self.0.range((Bound::Unbounded, Bound::Included(cut))).next_back()?;
        Some(start.clone()..end.clone())
    }

    /// The span that has `cut` inside or at an end.
    pub(super) fn at(&self, cut: &Cut) -> Option<Span> {
        self.last_up_to(cut).filter(|span| *cut <= span.end)
    }

    pub(super) fn holding(&self, key: &[u8]) -> Option<Span> {
        let cut = (!self.is_empty()).then(|| Cut::before(Bytes::copy_from_slice(key)))?;
        self.last_up_to(&cut).filter(|span| cut < span.end)
    }

    pub(super) fn insert(&mut self, mut span: Span) {
        if span.is_empty() {
            return;
        }
        while let Some(other) = self.last_up_to(&span.end).filter(|other| span.start <= other.end) {
            self.0.remove_mut(&other.start);
            span = span.start.min(other.start)..span.end.max(other.end);
        }
        self.0.insert_mut(span.start, span.end);
    }
}
