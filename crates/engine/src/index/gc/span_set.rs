//! `SpanSet`: a union of ranges in any spaces. It lets work on overlapping ranges visit each key once.

use std::collections::BTreeMap;

use pentad_core::draft::Spans;
use pentad_core::turns::{Cut, Span};

use crate::format::range::KeySpan;
use crate::format::space::Space;

#[derive(Debug, Default)]
pub(crate) struct SpanSet(BTreeMap<Space, Spans>);

impl SpanSet {
    pub(crate) fn holds(&self, space: Space, key: &[u8]) -> bool {
        self.0.get(&space).is_some_and(|spans| spans.contains(key))
    }

    /// Adds a range. Returns its parts that are new, ascending.
    pub(crate) fn insert(&mut self, span: &KeySpan) -> Vec<KeySpan> {
        let key_span = |part: &Span| {
            let (lower, upper) = Cut::borrowed_bounds(part);
            KeySpan::new(span.space, (lower.map(<[u8]>::to_vec), upper.map(<[u8]>::to_vec)))
        };
        let new_parts = self.0.entry(span.space).or_default().cover(Cut::span::<&[u8]>(&span.bounds()));
        new_parts.iter().map(key_span).collect()
    }
}

impl<'s> FromIterator<&'s KeySpan> for SpanSet {
    fn from_iter<I: IntoIterator<Item = &'s KeySpan>>(spans: I) -> Self {
        let mut set = Self::default();
        for span in spans {
            set.insert(span);
        }
        set
    }
}
