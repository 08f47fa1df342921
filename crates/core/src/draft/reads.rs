//! `Reads`: the keys and ranges that a transaction has read in one namespace. Its commit depends on them: it
//! is a conflict if another commit has changed one of them.
//!
//! Single keys go into a set, `Keys`. A range is recorded as spans:
//!
//! 1. `add_range` makes a `RangeRead`, which the range's iterator shares with the transaction.
//! 2. The iterator notes there the last key that each of its two ends has returned.
//! 3. For the commit, `ranges` turns those keys into the *parts* that were read. For example, a range over
//!    `a..z` whose front has come to `c` gives the part from `a` through `c`.
//!
//! A range is *closed* once its iterator is dropped. From time to time the closed ranges are merged, so that
//! many ranges over the same keys take little memory.
//!
//! Invariant: a range records each row before its caller gets it. Ranges do not borrow their transaction, and
//! may outlive its commit.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::limits::clip_key;
use crate::turns::{Cut, RangeExtent, Span, merge};
use bytes::Bytes;

use crate::draft::key_index::KeyIndex;
use crate::draft::spans::End;

/// A merge waits for at least this many new ranges, or new parts of one range.
const UNMERGED_RANGES_MAX: usize = 64;

/// A set with fewer keys compares them one by one, and needs no hash table.
const HASHED_KEYS_MIN: usize = 8;
/// The least capacity of the buffer of a set, so that a few short keys need only one allocation.
const FIRST_BYTES: usize = 128;
/// The estimated memory for a key of a set, beside its bytes.
const KEY_OVERHEAD_BYTES: usize = 32;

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
    /// All keys, one after the other.
    bytes: Vec<u8>,
    /// The offset in `bytes` at which each key ends.
    ends: Vec<usize>,
    /// Maps a key to its index in `ends`. It is empty while the set has fewer than `HASHED_KEYS_MIN` keys.
    index: KeyIndex,
}

/// The key at index `at` of a set. It takes two fields, so that the caller can change the set's index
/// meanwhile.
fn key_at<'k>(bytes: &'k [u8], ends: &[usize], at: usize) -> &'k [u8] {
    let start = if at == 0 { 0 } else { ends[at - 1] };
    &bytes[start..ends[at]]
}

impl Keys {
    /// Adds `key`, unless the set has it.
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
            *bytes = Vec::with_capacity(key.len().max(FIRST_BYTES));
            *ends = Vec::with_capacity(HASHED_KEYS_MIN);
        }
        bytes.extend_from_slice(key);
        ends.push(bytes.len());

        // The set has just become large enough for the hash table, which gets all keys so far.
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
        self.bytes.len() + KEY_OVERHEAD_BYTES * self.ends.len()
    }
}

/// The state that a range shares with its transaction.
#[derive(Debug)]
pub(crate) struct RangeRead {
    /// The whole span for which the range was opened.
    pub(crate) span: Span,
    progress: Mutex<Progress>,
}

/// How far a range has been read.
#[derive(Debug)]
pub(crate) struct Progress {
    pub(crate) dependency: Dependency,
    /// The last key that each end has returned, indexed by `End`.
    pub(crate) last_keys: [Option<Vec<u8>>; 2],
    /// Whether the range has run out of rows. Its whole span then counts as read.
    pub(crate) is_finished: bool,
    restarts: Option<Box<Restarts>>,
}

/// The state of a range that has *restarted*: it has begun again in a part of its span, as for a seek.
#[derive(Debug)]
struct Restarts {
    span: Span,
    /// The parts that were read before the last restart.
    earlier_parts: Vec<Span>,
    /// The length of `earlier_parts` after the last merge.
    merged_parts: usize,
}

impl Progress {
    /// Adds the parts that were read since the last restart to `parts`. `span` is the span that the range has
    /// had since then.
    fn add_parts_of(&self, span: &Span, parts: &mut Vec<Span>) {
        if self.is_finished {
            parts.push(span.clone());
            return;
        }
        if let Some(key) = self.last_key(End::Front) {
            parts.push(span.start.clone()..Cut::after(key));
        }
        if let Some(key) = self.last_key(End::Back) {
            parts.push(Cut::before(key)..span.end.clone());
        }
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

    /// Adds all parts of this range on which the commit depends to `spans`.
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

    /// Keeps the parts that were read so far, and begins again at both ends of `span`.
    pub(crate) fn restart(&self, span: Span) {
        let mut progress = self.progress();
        let mut restarts = progress.restarts.take().unwrap_or_else(|| {
            Box::new(Restarts { span: self.span.clone(), earlier_parts: Vec::new(), merged_parts: 0 })
        });
        progress.add_parts_of(&restarts.span, &mut restarts.earlier_parts);
        // A merge sorts all parts, so the next merge waits until their number has doubled.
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
    /// The open ranges, and those that were closed since the last merge.
    ranges: Vec<Arc<RangeRead>>,
    /// The parts that were read of the closed ranges that a merge has taken out of `ranges`.
    closed_parts: Vec<Span>,
    /// The whole spans of those closed ranges.
    closed_ranges: Vec<Span>,
    /// The next merge is due when `ranges` is longer than this by `UNMERGED_RANGES_MAX`.
    next_merge: usize,
}

impl Reads {
    /// Makes the commit depend on `key`.
    pub fn add_key(&mut self, key: &[u8]) {
        Arc::make_mut(&mut self.keys).insert(clip_key(key));
    }

    /// Begins to track a range. The range's iterator keeps the result, and notes its progress there.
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
        // A range is closed if this list has the only reference to it.
        for range in self.ranges.extract_if(.., |range| Arc::get_mut(range).is_some()) {
            range.add_parts_to(&mut self.closed_parts);
            self.closed_ranges.push(range.span.clone());
        }
        merge(&mut self.closed_parts);
        merge(&mut self.closed_ranges);
        // The next merge waits for as many new ranges as this merge has left over, so that they share its
        // cost.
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

    /// The parts of all ranges on which the commit depends, ascending and merged.
    pub fn ranges(&self) -> Vec<Span> {
        let mut spans = self.closed_parts.clone();
        for range in &self.ranges {
            range.add_parts_to(&mut spans);
        }
        merge(&mut spans);
        spans
    }

    /// A span for each single key, followed by the spans of the ranges.
    pub fn spans(&self, extent: RangeExtent) -> impl Iterator<Item = Span> {
        let ranges = if extent == RangeExtent::Whole {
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

        // Read the same three keys again and again. Without merges, each restart would leave a part behind.
        for number in (0..3).cycle().take(10_000) {
            range.restart(span(number));
            range.progress().is_finished = true;
        }

        assert!(range.progress().restarts.as_ref().unwrap().earlier_parts.capacity() < 200);
        assert_eq!(reads.ranges(), [0, 1, 2].map(span));
    }
}
