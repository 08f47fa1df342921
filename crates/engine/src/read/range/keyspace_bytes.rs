//! Estimates the space of a whole keyspace from its own entries, because namespaces differ in the size of theirs.

use std::ops::{Bound, ControlFlow};

use crate::error::Result;
use crate::index::Direction;
use crate::read::snapshot::Snapshot;

/// A larger keyspace is sampled at this many places, with this many entries at each.
const PLACES: usize = 256;
const ENTRIES_PER_PLACE: u64 = 16;

impl Snapshot {
    /// The bytes of the entries of the keyspace, and of its present streams. `keys` is an estimate of their number.
    pub(super) fn keyspace_bytes(&self, keys: u64) -> Result<u64> {
        let state = &self.pinned.state;
        let keyspace = self.pinned.keyspace;
        let view = self.pinned.view;
        let (lower, upper) = keyspace.bounds((Bound::Unbounded, Bound::Unbounded));
        let lower = lower.as_ref().map(Vec::as_slice);
        let upper = upper.as_ref().map(Vec::as_slice);
        let is_small = keys <= PLACES as u64 * ENTRIES_PER_PLACE;
        let dividers =
            if is_small { Vec::new() } else { state.index.dividers(keyspace.keys(), (lower, upper), PLACES) };
        let entries_max = if is_small { u64::MAX } else { ENTRIES_PER_PLACE };
        let mut entries = 0;
        let mut bytes = 0;
        let starts = [lower].into_iter().chain(dividers.iter().map(|key| Bound::Included(&key[..])));
        // Without these ends, all places in a deleted range would sample the same entries behind it.
        let ends = dividers.iter().map(|key| Bound::Excluded(&key[..])).chain([upper]);
        for part in starts.zip(ends) {
            let last = entries_max.saturating_add(entries);
            state.index.scan(keyspace.keys(), part, view, Direction::Forward, |_, entry| {
                entries += 1;
                bytes += entry.bytes;
                if entries < last { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
        }
        if is_small {
            state.index.scan_hash_only(keyspace, view, |version| bytes += version.bytes);
        } else {
            let all = self.recorded_len().unwrap_or(keys);
            let scaled = u128::from(bytes) * u128::from(all) / u128::from(entries.max(1));
            bytes = u64::try_from(scaled).unwrap_or(u64::MAX);
        }
        bytes += state.stream_bytes(|of| of == keyspace);
        state.lifecycle.check_open().map(|()| bytes)
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use crate::{Batch, Options};

    #[test]
    fn the_entry_behind_a_deleted_range_counts_once() {
        let store = Options::new().range_tombstone_keys(1).open_in_memory().unwrap();
        let mut batch = Batch::new();
        for number in 0..30_000 {
            batch.put(format!("{number:05}"), vec![0; if number == 25_000 { 20_000 } else { 100 }]);
        }
        store.commit(batch).unwrap();
        store.delete_range(.."25000").unwrap();
        let bytes = store.snapshot().unwrap().estimate::<&str>(..).unwrap().bytes;
        assert!((500_000..1_000_000).contains(&bytes), "{bytes}");
    }
}
