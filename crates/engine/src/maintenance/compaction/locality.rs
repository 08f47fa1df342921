//! Finds the segments that make range scans slow, because neighboring keys lie far apart in them. A sort then
//! rewrites these segments in key order.
//!
//! The module samples ranges of 256 neighboring keys from the ordered index. It looks only at the addresses
//! of their entries, and reads no segment. A segment counts as *unsorted* in two cases:
//!
//! - In a log segment, the ranges *jump* about: more than a quarter of the entries lie far from the entry
//!   that the range visited there before.
//! - A compacted segment is in key order, but it may be *sparse*: the ranges that visit it find less than a
//!   sixteenth of their keys there. A range then has to read from many segments.
//!
//! A segment with long entries, over half a page on average, is never unsorted. Loads in key order and queues
//! need no sort either.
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
/// A log segment is unsorted if more than one in this many of its sampled entries is a jump.
const JUMP_DIVISOR: u64 = 4;
/// A compacted segment is sparse if it holds less than one in this many keys of the ranges that visit it.
const SPARSE_DIVISOR: u64 = 16;
/// Longer entries are not worth sorting: they cost about one page each in any order.
const ENTRY_BYTES_MAX: u64 = PAGE_BYTES / 2;

/// The visits of the sampled ranges to one segment.
#[derive(Clone, Copy, Debug, Default)]
struct Visits {
    /// The ranges that have at least one entry in the segment.
    ranges: u64,
    /// The sampled entries in the segment.
    entries: u64,
    /// The entries that are the first of their range in the segment, or far from the range's previous one
    /// there.
    jumps: u64,
}

/// The visits to all segments.
#[derive(Debug)]
struct Sample {
    /// By the slot of the segment, which is the number that addresses use for it.
    by_slot: BTreeMap<usize, Visits>,
    /// The number of entries of the store that one sampled range represents.
    entries_per_range: u64,
}

impl Sample {
    fn take(state: &StoreState) -> Self {
        // A step of more than a page is a jump. Segments of less than 64 KiB have a lower limit.
        let near_bytes = PAGE_BYTES.min(state.options.segment_bytes / 16);
        let range_count = RANGES_MIN.max(RANGES_PER_SEGMENT * state.log.segments.now().all().count());
        let mut by_slot: BTreeMap<usize, Visits> = BTreeMap::new();
        // The index calls the closure once for each range, with its addresses in key order.
        let entries_per_range = state.index.sample_ranges(range_count, RANGE_KEYS, &mut |addresses| {
            // The offset of this range's last entry in each segment.
            let mut last_offsets = BTreeMap::new();
            for address in addresses {
                let visits = by_slot.entry(address.segment_slot()).or_default();
                let previous = last_offsets.insert(address.segment_slot(), address.offset());
                let is_jump =
                    previous.is_none_or(|previous| previous.abs_diff(address.offset()) > near_bytes);
                visits.entries += 1;
                visits.ranges += u64::from(previous.is_none());
                visits.jumps += u64::from(is_jump);
            }
        });
        Self { by_slot, entries_per_range: entries_per_range as u64 }
    }

    /// The number of all sampled entries.
    fn entries(&self) -> u64 {
        self.by_slot.values().map(|visits| visits.entries).sum()
    }

    /// The number of sampled entries in a segment if that segment is unsorted, and otherwise 0.
    fn unsorted_entries(&self, segment: &Segment) -> u64 {
        let slot = usize::try_from(segment.slot()).expect("20 bits");
        let Visits { ranges, entries, jumps } = self.by_slot.get(&slot).copied().unwrap_or_default();
        let is_slow = match segment.kind {
            SegmentKind::Log => jumps * JUMP_DIVISOR > entries,
            SegmentKind::Compacted | SegmentKind::Stream | SegmentKind::Linked => {
                entries * SPARSE_DIVISOR < ranges * RANGE_KEYS as u64
            }
        };
        // A range has `RANGE_KEYS` sampled entries, and stands for `entries_per_range` entries of the store.
        // That ratio gives the number of all entries in the segment, and so their average length.
        let estimated_entries = entries * self.entries_per_range / RANGE_KEYS as u64;
        let are_short = segment.live_bytes() / ENTRY_BYTES_MAX <= estimated_entries;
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

    /// Whether at least half of the live bytes of these log segments lie in unsorted ones.
    pub(super) fn are_mostly_unsorted(&self, logs: &[Arc<Segment>]) -> bool {
        let sample = Sample::take(&self.state);
        let unsorted = logs.iter().filter(|log| sample.unsorted_entries(log) > 0);
        let unsorted_bytes: u64 = unsorted.map(|log| log.live_bytes()).sum();
        2 * unsorted_bytes >= self.sizes(logs).live_bytes
    }

    /// The segments that are worth sorting together; often none. `cold` has the segments that a compaction
    /// may take. `count_fitting` gets a list of segments, and returns how many of the first ones a sort can
    /// take.
    pub(super) fn unsorted_segments(
        &self,
        cold: Vec<Arc<Segment>>,
        count_fitting: impl FnOnce(&[Arc<Segment>]) -> usize,
    ) -> Vec<Arc<Segment>> {
        let sample = Sample::take(&self.state);
        let (logs, mut chosen): (Vec<_>, Vec<_>) =
            cold.into_iter().partition(|segment| segment.kind == SegmentKind::Log);
        // Compacted segments are chosen one by one. Log segments can only be taken from the oldest on.
        chosen.retain(|segment| sample.unsorted_entries(segment) > 0);
        chosen.extend_from_slice(mostly_unsorted_prefix(&sample, &logs));
        chosen.truncate(count_fitting(&chosen));

        // The sort must take twice the share of keys below which its output would count as sparse, and at
        // least half a segment of data.
        let unsorted_entries: u64 = chosen.iter().map(|segment| sample.unsorted_entries(segment)).sum();
        let has_enough_keys = unsorted_entries * SPARSE_DIVISOR >= 2 * sample.entries();
        let pays = has_enough_keys && self.sizes(&chosen).live_bytes >= self.state.options.segment_bytes / 2;
        if pays { chosen } else { Vec::new() }
    }
}

/// The longest prefix of the log that ends with an unsorted segment, and that has at least half of its live
/// bytes in unsorted segments.
fn mostly_unsorted_prefix<'l>(sample: &Sample, logs: &'l [Arc<Segment>]) -> &'l [Arc<Segment>] {
    let mut live_bytes = 0;
    let mut unsorted_bytes = 0;
    let mut length = 0;
    for (position, segment) in logs.iter().enumerate() {
        live_bytes += segment.live_bytes();
        if sample.unsorted_entries(segment) > 0 {
            unsorted_bytes += segment.live_bytes();
            if 2 * unsorted_bytes >= live_bytes {
                length = position + 1;
            }
        }
    }
    &logs[..length]
}
