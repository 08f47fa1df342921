//! `Reads`: the keys and ranges of one namespace on which a commit depends.
//!
//! Invariant: a range records each row before its caller gets it. Ranges do not borrow their transaction, and may
//! outlive its commit.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use pentad_turns::{Cut, Span, merge};

use crate::key_index::KeyIndex;

/// From this many ranges on, the record merges the closed ones.
const UNMERGED_RANGES_MAX: usize = 64;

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
    &bytes[at.checked_sub(1).map_or(0, |before| ends[before])..ends[at]]
}

impl Keys {
    fn insert(&mut self, key: &[u8]) {
        let Self { bytes, ends, index } = self;
        if index.find_or_insert(key, ends.len(), |at| key_at(bytes, ends, at)).is_none() {
            bytes.extend_from_slice(key);
            ends.push(bytes.len());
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
}

impl RangeRead {
    #[inline]
    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add_parts_to(&self, spans: &mut Vec<Span>) {
        let progress = self.progress();
        if progress.is_finished || progress.dependency == Dependency::WholeRange {
            return spans.push(self.span.clone());
        }
        let [front, back] = progress.last_keys.clone();
        spans.extend(front.map(|key| self.span.start.clone()..Cut::after(key.into())));
        spans.extend(back.map(|key| Cut::before(key.into())..self.span.end.clone()));
    }
}

/// The keys and ranges of one namespace on which a commit depends.
#[derive(Debug, Default)]
pub struct Reads {
    /// The batch of the commit shares them.
    keys: Arc<Keys>,
    ranges: Vec<Arc<RangeRead>>,
    /// The parts that were read of the ranges that have left `ranges`.
    closed_parts: Vec<Span>,
    /// The whole spans of those ranges.
    closed_ranges: Vec<Span>,
    /// As many ranges as the last merge has left share the cost of the next one.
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
        let progress = Mutex::new(Progress { dependency, last_keys: [None, None], is_finished: false });
        let range = Arc::new(RangeRead { span, progress });
        if dependency != Dependency::None {
            self.ranges.push(Arc::clone(&range));
        }
        range
    }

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
        self.keys.ends.is_empty() && self.ranges.is_empty() && self.closed_parts.is_empty()
    }

    /// The single keys.
    pub fn keys(&self) -> &Arc<Keys> {
        &self.keys
    }

    /// The ranges, ascending and merged.
    pub fn ranges(&self) -> Vec<Span> {
        let mut spans = self.closed_parts.clone();
        self.ranges.iter().for_each(|range| range.add_parts_to(&mut spans));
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
