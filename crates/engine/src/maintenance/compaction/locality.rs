//! Finds the segments that make range scans slow, because neighboring keys lie far apart in them.
//!
//! The module samples ranges of the ordered index, and compares only the addresses of their entries.
//! Loads in key order, queues and long entries never need a sort.
//!
//! The module chooses log segments in which the ranges jump about, and compacted segments that hold few of
//! the keys between their ends.
//!
//! Entries of more than half a page count as long.
//!
//! Invariants: the chosen log segments are a prefix of the log. A sort takes at least an eighth of all keys,
//! and a compacted segment is sparse below a sixteenth. So the output of a sort is sorted again only after
//! the store has doubled.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::format::segment_header::SegmentKind;
use crate::log::segment::Segment;
use crate::log::writer::PAGE_BYTES;
use crate::maintenance::tasks::Maintenance;
use crate::state::store_state::StoreState;

/// Keys in a sampled range.
const RANGE_KEYS: usize = 256;
/// The number of sampled ranges per segment, and the least number in total.
const RANGES_PER_SEGMENT: usize = 4;
const RANGES_MIN: usize = 64;
/// A log segment is unsorted if a range jumps for more than this fraction of its entries there.
const JUMP_DIVISOR: u64 = 4;
/// A compacted segment is sparse if it holds less than this fraction of the keys in its key range.
const SPARSE_DIVISOR: u64 = 16;
/// Longer entries are not worth sorting: they cost about one page each in any order.
const ENTRY_BYTES_MAX: u64 = PAGE_BYTES / 2;

/// The visits of the sampled ranges to one segment.
#[derive(Clone, Copy, Debug, Default)]
struct Visits {
    ranges: u64,
    entries: u64,
    /// Entries that are far from the one before.
    jumps: u64,
}

/// The visits to all segments.
#[derive(Debug)]
struct Sample {
    by_slot: BTreeMap<usize, Visits>,
    /// The number of entries that one sampled range represents.
    step: u64,
}

impl Sample {
    fn take(state: &StoreState) -> Self {
        let near = PAGE_BYTES.min(state.options.segment_bytes / 16);
        let count = RANGES_MIN.max(RANGES_PER_SEGMENT * state.log.segments.now().all().count());
        let mut by_slot: BTreeMap<usize, Visits> = BTreeMap::new();
        let step = state.index.sample_ranges(count, RANGE_KEYS, &mut |addresses| {
            let mut last_offsets = BTreeMap::new();
            for address in addresses {
                let visits = by_slot.entry(address.segment_slot()).or_default();
                let previous = last_offsets.insert(address.segment_slot(), address.offset());
                let is_jump = previous.is_none_or(|previous| previous.abs_diff(address.offset()) > near);
                visits.entries += 1;
                visits.ranges += u64::from(previous.is_none());
                visits.jumps += u64::from(is_jump);
            }
        });
        Self { by_slot, step: step as u64 }
    }

    fn entries(&self) -> u64 {
        self.by_slot.values().map(|visits| visits.entries).sum()
    }

    /// How many sampled entries of a segment would be cheaper to read if it were sorted: all or none.
    fn unsorted_entries(&self, segment: &Segment) -> u64 {
        let slot = usize::try_from(segment.slot()).expect("20 bits");
        let Visits { ranges, entries, jumps } = self.by_slot.get(&slot).copied().unwrap_or_default();
        let is_slow = match segment.kind {
            SegmentKind::Log => jumps * JUMP_DIVISOR > entries,
            SegmentKind::Compacted | SegmentKind::Stream | SegmentKind::Linked => {
                entries * SPARSE_DIVISOR < ranges * RANGE_KEYS as u64
            }
        };
        let are_short = segment.live_bytes() / ENTRY_BYTES_MAX <= entries * self.step / RANGE_KEYS as u64;
        if is_slow && are_short { entries } else { 0 }
    }
}

impl Maintenance {
    /// Whether more than one entry in [`SPARSE_DIVISOR`] lies in an unsorted segment.
    pub(super) fn has_poor_locality(&self) -> bool {
        let sample = Sample::take(&self.state);
        let unsorted_entries: u64 =
            self.state.log.segments.all().iter().map(|segment| sample.unsorted_entries(segment)).sum();
        unsorted_entries * SPARSE_DIVISOR > sample.entries()
    }

    /// The segments among `cold` that are worth sorting together; often none. `fitting` returns how many of
    /// the first ones a sort can take.
    pub(super) fn unsorted_segments(
        &self,
        cold: Vec<Arc<Segment>>,
        fitting: impl FnOnce(&[Arc<Segment>]) -> usize,
    ) -> Vec<Arc<Segment>> {
        let sample = Sample::take(&self.state);
        let (logs, mut chosen): (Vec<_>, Vec<_>) =
            cold.into_iter().partition(|segment| segment.kind == SegmentKind::Log);
        chosen.retain(|segment| sample.unsorted_entries(segment) > 0);
        // The longest prefix of the log that is mostly unsorted.
        let mut live = 0;
        let mut unsorted = 0;
        let mut count = 0;
        for (at, segment) in logs.iter().enumerate() {
            live += segment.live_bytes();
            if sample.unsorted_entries(segment) > 0 {
                unsorted += segment.live_bytes();
                if 2 * unsorted >= live {
                    count = at + 1;
                }
            }
        }
        chosen.extend_from_slice(&logs[..count]);
        chosen.truncate(fitting(&chosen));
        let unsorted_entries: u64 = chosen.iter().map(|segment| sample.unsorted_entries(segment)).sum();
        let pays = unsorted_entries * SPARSE_DIVISOR >= 2 * sample.entries()
            && self.sizes(&chosen).live_bytes >= self.state.options.segment_bytes / 2;
        if pays { chosen } else { Vec::new() }
    }
}
