//! `Reads`: the keys and ranges of one namespace on which a commit depends.
//!
//! Invariant: a range records each row before its caller gets it. Ranges do not borrow their transaction, and may
//! outlive its commit.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use pentad_turns::{Cut, Span, merge};

use crate::key_index::KeyIndex;
use crate::spans::End;

/// From this many ranges on, the record merges the closed ones.
const UNMERGED_RANGES_MAX: usize = 64;

/// Fewer keys are compared one by one.
const HASHED_KEYS_MIN: usize = 8;

/// The keys of a range on which the commit depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dependency {
    /// No key.
    None,
    /// The keys that either end has passed.
    PartRead,
    /// All keys.
    WholeRange,
}

/// A set of keys in one buffer.
#[derive(Clone, Debug, Default)]
pub struct Keys {
    bytes: Vec<u8>,
    ends: Vec<usize>,
    index: KeyIndex,
}

fn key_at<'k>(bytes: &'k [u8], ends: &[usize], at: usize) -> &'k [u8] {
    let start = if at == 0 { 0 } else { ends[at - 1] };
    &bytes[start..ends[at]]
}

impl Keys {
    fn insert(&mut self, key: &[u8]) {
        let Self { bytes, ends, index } = self;
        let is_new = if ends.len() < HASHED_KEYS_MIN {
            (0..ends.len()).all(|at| key_at(bytes, ends, at) != key)
        } else {
            index.find_or_insert(key, ends.len(), |at| key_at(bytes, ends, at)).is_none()
        };
        if !is_new {
            return;
        }
        if ends.is_empty() {
            *bytes = Vec::with_capacity(key.len().max(128));
            *ends = Vec::with_capacity(HASHED_KEYS_MIN);
        }
        bytes.extend_from_slice(key);
        ends.push(bytes.len());
        if ends.len() == HASHED_KEYS_MIN {
            for at in 0..HASHED_KEYS_MIN {
                index.find_or_insert(key_at(bytes, ends, at), at, |at| key_at(bytes, ends, at));
            }
        }
    }

    /// The keys in the order of their first reads.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        (0..self.ends.len()).map(|at| key_at(&self.bytes, &self.ends, at))
    }

    /// The approximate memory in bytes.
    pub fn bytes(&self) -> usize {
        self.bytes.len() + 32 * self.ends.len()
    }
}

/// The state that a range shares with its transaction.
#[derive(Debug)]
pub(crate) struct RangeRead {
    pub(crate) span: Span,
    progress: Mutex<Progress>,
}

#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) dependency: Dependency,
    /// The last key that each end has returned.
    pub(crate) last_keys: [Option<Vec<u8>>; 2],
    pub(crate) is_finished: bool,
    restarts: Option<Box<Restarts>>,
}

/// The state of a range that has restarted.
#[derive(Debug)]
struct Restarts {
    /// The keys of the last restart.
    span: Span,
    /// The parts that were read before the last restart.
    earlier_parts: Vec<Span>,
    /// The length of `earlier_parts` after the last merge.
    merged_parts: usize,
}

impl Progress {
    /// Adds the parts of `span` that were read since the last restart.
    fn add_parts_of(&self, span: &Span, parts: &mut Vec<Span>) {
        if self.is_finished {
            return parts.push(span.clone());
        }
        parts.extend(self.last_key(End::Front).map(|key| span.start.clone()..Cut::after(key)));
        parts.extend(self.last_key(End::Back).map(|key| Cut::before(key)..span.end.clone()));
    }

    fn last_key(&self, end: End) -> Option<Bytes> {
        self.last_keys[end as usize].as_deref().map(Bytes::copy_from_slice)
    }
}

impl RangeRead {
    #[inline]
    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add_parts_to(&self, spans: &mut Vec<Span>) {
        let progress = self.progress();
        if progress.dependency == Dependency::WholeRange {
            spans.push(self.span.clone());
        } else if let Some(restarts) = &progress.restarts {
            spans.extend_from_slice(&restarts.earlier_parts);
            progress.add_parts_of(&restarts.span, spans);
        } else {
            progress.add_parts_of(&self.span, spans);
        }
    }

    /// Keeps the parts that were read, and moves both ends to those of `span`.
    pub(crate) fn restart(&self, span: Span) {
        let mut progress = self.progress();
        let mut restarts = progress.restarts.take().unwrap_or_else(|| {
            Box::new(Restarts { span: self.span.clone(), earlier_parts: Vec::new(), merged_parts: 0 })
        });
        progress.add_parts_of(&restarts.span, &mut restarts.earlier_parts);
        if restarts.earlier_parts.len() >= 2 * restarts.merged_parts + UNMERGED_RANGES_MAX {
            merge(&mut restarts.earlier_parts);
            restarts.merged_parts = restarts.earlier_parts.len();
        }
        restarts.span = span;
        progress.restarts = Some(restarts);
        progress.last_keys = [None, None];
        progress.is_finished = false;
    }

    /// The keys between the last rows of the two ends.
    pub(crate) fn remaining(&self) -> Span {
        let progress = self.progress();
        let span = progress.restarts.as_ref().map_or(&self.span, |restarts| &restarts.span);
        let start = progress.last_key(End::Front).map_or_else(|| span.start.clone(), Cut::after);
        let end = progress.last_key(End::Back).map_or_else(|| span.end.clone(), Cut::before);
        start..end
    }
}

/// The keys and ranges of one namespace on which a commit depends.
#[derive(Debug, Default)]
pub struct Reads {
    /// The single keys. The batch of the commit shares them.
    keys: Arc<Keys>,
    ranges: Vec<Arc<RangeRead>>,
    /// The parts that were read of the ranges that have left `ranges`.
    closed_parts: Vec<Span>,
    /// The whole spans of the ranges that have left `ranges`.
    closed_ranges: Vec<Span>,
    /// Delays the next merge by as many new ranges as the last merge has left, so that these share its cost.
    next_merge: usize,
}

impl Reads {
    /// Makes the commit depend on `key`.
    pub fn add_key(&mut self, key: &[u8]) {
        Arc::make_mut(&mut self.keys).insert(key);
    }

    pub(crate) fn add_range(&mut self, span: Span, dependency: Dependency) -> Arc<RangeRead> {
        if self.ranges.len() >= self.next_merge + UNMERGED_RANGES_MAX {
            self.merge_closed_ranges();
        }
        let progress =
            Mutex::new(Progress { dependency, last_keys: [None, None], is_finished: false, restarts: None });
        let range = Arc::new(RangeRead { span, progress });
        if dependency != Dependency::None {
            self.ranges.push(Arc::clone(&range));
        }
        range
    }

    /// Replaces the ranges that their callers have dropped by merged spans.
    fn merge_closed_ranges(&mut self) {
        for range in self.ranges.extract_if(.., |range| Arc::get_mut(range).is_some()) {
            range.add_parts_to(&mut self.closed_parts);
            self.closed_ranges.push(range.span.clone());
        }
        merge(&mut self.closed_parts);
        merge(&mut self.closed_ranges);
        self.next_merge = 2 * self.ranges.len() + self.closed_parts.len() + self.closed_ranges.len();
    }

    /// Whether the transaction has read nothing.
    pub fn is_empty(&self) -> bool {
        self.keys.ends.is_empty() && !self.has_ranges()
    }

    /// Whether the transaction has read a range.
    pub fn has_ranges(&self) -> bool {
        !self.ranges.is_empty() || !self.closed_parts.is_empty()
    }

    /// The single keys.
    pub fn keys(&self) -> &Arc<Keys> {
        &self.keys
    }

    /// The ranges, ascending and merged.
    pub fn ranges(&self) -> Vec<Span> {
        let mut spans = self.closed_parts.clone();
        for range in &self.ranges {
            range.add_parts_to(&mut spans);
        }
        merge(&mut spans);
        spans
    }

    /// The keys and the ranges, for a turn. `has_whole_ranges` adds the unread rest of each range.
    pub fn spans(&self, has_whole_ranges: bool) -> impl Iterator<Item = Span> {
        let ranges = if has_whole_ranges {
            self.ranges.iter().map(|range| &range.span).chain(&self.closed_ranges).cloned().collect()
        } else {
            self.ranges()
        };
        self.keys.iter().map(|key| Cut::around(Bytes::copy_from_slice(key))).chain(ranges)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn f24_restarts_at_the_same_keys_take_bounded_memory() {
        let span = |number: u8| Cut::around(vec![number].into());
        let mut reads = Reads::default();
        let range = reads.add_range(Cut::START..Cut::END, Dependency::PartRead);
        for number in (0..3).cycle().take(10_000) {
            range.restart(span(number));
            range.progress().is_finished = true;
        }
        assert!(range.progress().restarts.as_ref().unwrap().earlier_parts.capacity() < 200);
        assert_eq!(reads.ranges(), [0, 1, 2].map(span));
    }
}
