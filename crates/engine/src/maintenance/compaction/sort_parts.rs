//! Divides a long sort into parts after an interruption, so that later runs continue where the last one stopped.
//!
//! A close or a kill discards an unfinished sort. So each long sort first records its [`Attempt`] in a system entry. If the
//! next sort finds the inputs of that attempt still there, it takes only half of the store, and after another interruption
//! a quarter. A finished part stays.
//!
//! The first attempt takes everything, because a range has to read from each part, and each part rewrites the indexes.

use std::sync::Arc;

use super::sort::first_part;
use crate::error::{ErrorKind, Result};
use crate::log::segment::Segment;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::write::batch::Batch;
use crate::write::executor::Executor as _;
use crate::write::job::Job;

/// The key of the system entry with the last attempt: its three fields as little-endian words.
const KEY: &[u8] = b"pentad/settings/sort";
/// A sort of fewer live bytes takes about a second, and is not divided.
const LONG_SORT_BYTES: u64 = 64 << 20;
/// Smaller parts could count as unsorted themselves.
const PARTS_MAX: u64 = 4;
/// A part also takes a rest below the store divided by this number, because such a rest is not worth a sort of its own.
const REST_DIVISOR: u64 = 6;

#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    /// A part has at most the live bytes of the store divided by this number.
    parts: u64,
    /// The first input of the part.
    first: SegmentId,
    /// The last input of all parts.
    last: SegmentId,
}

impl Attempt {
    fn encode(self) -> Vec<u8> {
        [self.parts, self.first.0, self.last.0].map(u64::to_le_bytes).concat()
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (words, _) = bytes.as_chunks();
        let [parts, first, last] = words.first_chunk()?.map(u64::from_le_bytes);
        Some(Self { parts: parts.clamp(1, PARTS_MAX), first: SegmentId(first), last: SegmentId(last) })
    }

    /// The number of parts for the next sort, which wants to take `inputs`.
    fn next_parts(self, inputs: &[Arc<Segment>]) -> u64 {
        let remains = |id| inputs.iter().any(|input| input.id == id);
        if remains(self.first) {
            PARTS_MAX.min(2 * self.parts)
        } else if remains(self.last) {
            self.parts
        } else {
            1
        }
    }
}

impl Maintenance {
    /// Cuts `inputs` down to the part that this run should sort next. Returns the attempt to record, if the sort is long.
    pub(super) fn keep_next_part(&self, inputs: &mut Vec<Arc<Segment>>) -> Option<Attempt> {
        // `verify` reports a damaged entry, and this attempt replaces it.
        let recorded = self.state.verified_system_value(KEY).ok().flatten();
        let previous = recorded.and_then(|value| Attempt::decode(&value));
        let parts = previous.map_or(1, |attempt| attempt.next_parts(inputs));
        let attempt = Attempt { parts, first: inputs.first()?.id, last: inputs.last()?.id };
        if parts == 1 {
            return (self.sizes(inputs).live_bytes >= LONG_SORT_BYTES).then_some(attempt);
        }
        let live_bytes = self.state.live_bytes();
        // A sort writes its entries twice.
        let count = first_part(inputs, 2 * live_bytes / parts).max(1);
        if self.sizes(&inputs[count..]).live_bytes >= live_bytes / REST_DIVISOR {
            inputs.truncate(count);
        }
        Some(attempt)
    }

    /// Records that a sort begins. Without the record, the next sort only takes a larger part.
    pub(super) fn record_attempt(&self, attempt: Attempt) -> Result<()> {
        self.record_for_sort(KEY, &attempt.encode()).map(drop)
    }

    /// Commits a system entry for a sort. Returns `false` if the store cannot do that now, which must not stop a compaction.
    pub(super) fn record_for_sort(&self, key: &[u8], value: &[u8]) -> Result<bool> {
        if self.may_writes_wait_for_compaction() {
            return Ok(false);
        }
        let mut batch = Batch::new();
        batch.contents.put_system(key, value.into());
        match self.committer.run(Job::Commit(Box::new(batch))) {
            Err(error) if error.kind() == ErrorKind::DiskFull => Ok(false),
            committed => committed.map(|_| true),
        }
    }

    /// If so, a commit under the compaction lock could queue up behind such a write, and each would wait for the other.
    pub(super) fn may_writes_wait_for_compaction(&self) -> bool {
        self.state.waits_for_space() || self.state.log.reserve.is_in_memory()
    }
}
