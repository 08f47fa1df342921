//! A bounded set of empty spans.
//!
//! A span includes its start and excludes its end. Scans insert spans, and writes cut them:
//!
//! ```text
//! insert b..d, insert f..h    b..d  f..h
//! insert c..f                 b..h            spans that overlap or touch are joined
//! cut e                       b..e  e\0..h    "e\0" is the first key after "e"
//! ```
//!
//! If there are too many spans, the map forgets those with the fewest dead keys, because they save the least.
//!
//! Invariant: no two spans overlap or touch.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};

use super::{PIECE_KEYS, successor};
use crate::index::ordered::merge::Direction;
use crate::index::version::View;

/// The largest number of spans. Beyond it, the spans with few dead keys are forgotten.
pub(super) const SPANS_MAX: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct SpanMap {
    /// The spans, by their first key.
    spans: BTreeMap<Vec<u8>, Span>,
    /// The smallest number of dead keys for a new span. It is set whenever the map has to forget spans.
    dead_min: usize,
}

#[derive(Clone, Debug)]
struct Span {
    /// The exclusive upper bound.
    end: Vec<u8>,
    /// About how many dead keys scans have met in the span.
    dead: usize,
    /// The latest view at which a part of the span was found.
    since: View,
}

impl SpanMap {
    pub(super) fn len(&self) -> usize {
        self.spans.len()
    }

    /// If a span lies directly ahead of a scan at `position`, returns the far end of the span and its `since`
    /// view. A position lies just before the key that names it.
    pub(super) fn ahead(&self, position: &[u8], direction: Direction) -> Option<(&[u8], View)> {
        match direction {
            Direction::Forward => {
                let (_, span) = self.last_span_starting_by(Bound::Included(position))?;
                (*position < *span.end).then_some((&span.end[..], span.since))
            }
            Direction::Backward => {
                let (start, span) = self.last_span_starting_by(Bound::Excluded(position))?;
                (*position <= *span.end).then_some((&start[..], span.since))
            }
        }
    }

    /// Whether [`Self::insert`] is worthwhile: the keys extend a span, or enough of them are dead.
    pub(super) fn accepts(&self, keys: &Range<Vec<u8>>, dead: usize) -> bool {
        if keys.is_empty() {
            return false;
        }
        if let Some((start, span)) = self.last_span_starting_by(Bound::Included(&keys.end))
            && span.end >= keys.start
        {
            // The keys overlap or touch this span. They add something only if they reach beyond it.
            return keys.start < *start || span.end < keys.end;
        }
        dead >= self.dead_min
    }

    /// Adds a span, and joins it with the spans that it overlaps or touches. Calls `on_added` with each part
    /// of `keys` that no span covered before.
    pub(super) fn insert(
        &mut self,
        keys: Range<Vec<u8>>,
        dead: usize,
        since: View,
        mut on_added: impl FnMut(Range<Vec<u8>>),
    ) {
        let mut joined = Span { end: keys.end.clone(), dead, since };
        // Absorb the old spans from right to left. `remaining` is the part of the keys to the left of the
        // last absorbed span.
        let mut remaining = keys;
        while let Some((old_start, old)) = self.last_span_starting_by(Bound::Included(&remaining.end))
            && old.end >= remaining.start
        {
            let old_start = old_start.clone();
            let old = self.spans.remove(&old_start).expect("it was just found");
            joined.dead += old.dead;
            joined.since = joined.since.max(old.since);
            if old.end < remaining.end {
                on_added(old.end..remaining.end);
            } else {
                joined.end = joined.end.max(old.end);
            }
            remaining.end = old_start;
        }
        if !remaining.is_empty() {
            on_added(remaining.clone());
        }
        // If the last absorbed span began before the keys, `remaining.end` is its start, and the smaller
        // bound.
        let start = remaining.start.min(remaining.end);
        self.spans.insert(start, joined);
        self.forget_short_spans();
    }

    /// Takes a key out of its span, which leaves up to two spans.
    pub(super) fn cut(&mut self, key: &[u8]) {
        let Some((start, span)) = self.last_span_starting_by(Bound::Included(key)) else { return };
        if *span.end <= *key {
            return;
        }
        let start = start.clone();
        let mut span = self.spans.remove(&start).expect("it was just found");
        // The positions of the dead keys are unknown, so each part is credited with half of them.
        span.dead /= 2;
        if *start < *key {
            self.spans.insert(start, Span { end: key.to_vec(), ..span });
        }
        let after = successor(key);
        if after < span.end {
            self.spans.insert(after, span);
        }
        self.forget_short_spans();
    }

    /// The last span whose start lies within an upper bound, with that start.
    fn last_span_starting_by(&self, upper: Bound<&[u8]>) -> Option<(&Vec<u8>, &Span)> {
        self.spans.range::<[u8], _>((Bound::Unbounded, upper)).next_back()
    }

    /// If there are too many spans, forgets the spans with the fewest dead keys.
    fn forget_short_spans(&mut self) {
        if self.spans.len() <= SPANS_MAX {
            return;
        }
        // Raise the threshold until a quarter of the map is free, so that these passes stay rare.
        let mut dead_min = 1;
        while self.spans.len() > SPANS_MAX * 3 / 4 {
            dead_min *= 2;
            self.spans.retain(|_, span| span.dead >= dead_min);
        }
        // A scan records a long span in pieces of `PIECE_KEYS` keys, and the first piece must still get in.
        self.dead_min = dead_min.min(PIECE_KEYS);
    }
}
