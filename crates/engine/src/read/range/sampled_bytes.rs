//! Estimates the space of a range from its own entries, because ranges differ in the size of theirs.
//!
//! A long range is divided into parts, and the first entries of each part stand for it. Their weight is the share of
//! the part's index records that lie up to the last of them. So parts of unequal length count by their length, and
//! replaced or deleted versions do not count.

use std::ops::{Bound, ControlFlow, RangeBounds};

use crate::error::Result;
use crate::format::keyspace::{Bounds, borrowed};
use crate::index::Direction;
use crate::read::snapshot::Snapshot;

/// A longer range is sampled at this many places, with this many entries at each.
const PLACES: usize = 256;
const ENTRIES_PER_PLACE: u64 = 16;
/// The weight of an entry that stands only for itself. Weights are fractions in this unit.
const WEIGHT_UNIT: u128 = 1 << 16;

/// The weighted sums of the sampled entries.
#[derive(Default)]
struct Sample {
    entries: u128,
    bytes: u128,
}

impl Snapshot {
    /// The bytes of the entries between the bounds of full keys, and of their present streams. `keys` is an estimate
    /// of their number. Only the whole keyspace includes its hash-only entries.
    pub(super) fn sampled_bytes(&self, full_bounds: &Bounds, keys: u64, is_whole: bool) -> Result<u64> {
        let state = &self.pinned.state;
        let keyspace = self.pinned.keyspace;
        let bounds @ (lower, upper) = borrowed(full_bounds);
        let is_small = keys <= PLACES as u64 * ENTRIES_PER_PLACE;
        let dividers =
            if is_small { Vec::new() } else { state.index.dividers(keyspace.keys(), bounds, PLACES) };
        let entries_max = if is_small { u64::MAX } else { ENTRIES_PER_PLACE };
        let starts = [lower].into_iter().chain(dividers.iter().map(|key| Bound::Included(&key[..])));
        // Without these ends, all places in a deleted range would sample the same entries behind it.
        let ends = dividers.iter().map(|key| Bound::Excluded(&key[..])).chain([upper]);
        let mut sample = Sample::default();
        for part in starts.zip(ends) {
            self.add_part(part, entries_max, &mut sample);
        }

        let mut bytes = sample.bytes / WEIGHT_UNIT;
        if is_whole && is_small {
            state
                .index
                .scan_hash_only(keyspace, self.pinned.view, |version| bytes += u128::from(version.bytes));
        } else if is_whole && let Some(len) = self.recorded_len() {
            bytes = sample.bytes * u128::from(len) / sample.entries.max(1);
        }
        bytes += u128::from(state.stream_bytes(|space, key| {
            let is_in_range =
                is_whole || (space == keyspace.keys() && RangeBounds::<[u8]>::contains(&bounds, key));
            is_in_range && space.keyspace(key) == keyspace
        }));
        state.lifecycle.check_open().map(|()| u64::try_from(bytes).unwrap_or(u64::MAX))
    }

    /// Adds at most `entries_max` entries from the start of `part` to `sample`.
    fn add_part(&self, part: (Bound<&[u8]>, Bound<&[u8]>), entries_max: u64, sample: &mut Sample) {
        let index = &self.pinned.state.index;
        let space = self.pinned.keyspace.keys();
        let mut entries = 0;
        let mut bytes = 0;
        let mut last_key = None;
        index.scan(space, part, self.pinned.view, Direction::Forward, |_, entry| {
            if entry.is_damaged {
                return ControlFlow::Continue(());
            }
            entries += 1;
            bytes += entry.bytes;
            if entries < entries_max {
                return ControlFlow::Continue(());
            }
            last_key = Some(entry.key.to_vec());
            ControlFlow::Break(())
        });
        let weight = last_key.map_or(WEIGHT_UNIT, |last_key| {
            // The runs may lack entries that only an older view sees.
            let passed = index.count_about(space, (part.0, Bound::Included(&last_key))).max(entries);
            let records = index.count_about(space, part).max(passed);
            WEIGHT_UNIT * u128::from(records) / u128::from(passed)
        });
        sample.entries += weight * u128::from(entries);
        sample.bytes += weight * u128::from(bytes);
    }
}
