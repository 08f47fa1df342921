//! Freezes the index for a checkpoint while writes continue, and restores it from a checkpoint at open.
//!
//! **Writing.** [`Index::freeze`] captures the small parts, and shares the runs. The hash index is too large
//! to copy, so [`Index::take_group`] encodes it later, one group of pages at a time, as it was at the freeze.
//! [`Index::thaw`] ends the freeze. A delta takes only the changed slots, which the freeze lists.
//!
//! **Reading.** [`Index::of_parts`] leaves the hash index and most runs in the mapped file. They are verified
//! and loaded at their first use, or earlier by these methods, in whose names *slots* means the hash index:
//!
//! | method | effect |
//! | --- | --- |
//! | `copy_all_slots` | copies the whole hash index into memory now |
//! | `expect_changes` | the same, but only if a large batch of changes would need most of it |
//! | `copy_slots_within` | copies nothing, but lets later lookups copy their pages if the table fits |
//! | `preload_slots` | copies the remaining pages in the background, once enough were copied |
//! | `load_runs` | loads the runs of one kind of key |
//! | `verify_checkpoint` | loads all runs, and verifies the hash index |
//!
//! **Mapping.** After a checkpoint is written, `map_runs` can replace runs by their copies in that file. This
//! frees their memory, or the older checkpoint that they were mapped from.
//!
//! No view exists at open. So the versions that only older views saw are omitted, or lead to no entry after
//! loading.
//!
//! Invariant: a frozen index holds no half-applied commit; the caller of [`Index::freeze`] ensures this.

use std::collections::HashMap;
use std::sync::Arc;

use super::entries::Entries;
use super::expiry::{FrozenLiveKeys, LiveKeys};
use super::hash::{Bucket, BucketEntry, Pages, SlotChange, SlotTable, TableHeader};
use super::ordered::{List, OrderedIndex, Run, Runs};
use super::state::Index;
use super::version::Extent;
use crate::env::{Helpers, Slab, Trigger};
use crate::format::address::Address;
use crate::format::range::RangeId;
use crate::format::space::Space;
use crate::numbers::Sequence;

/// A smaller hash index needs no preload task: lookups copy it within milliseconds, also in a reader.
const PRELOADED_BYTES_MIN: u64 = 4 << 20;

/// The state of an index at one moment, without the pages of its hash index. The table preserves those pages
/// until [`Index::thaw`].
#[derive(Debug)]
pub(crate) struct FrozenIndex {
    /// The size of the hash index.
    slots: TableHeader,
    /// The slots that have changed since the open from a checkpoint, unless they are too many.
    pub(crate) slot_changes: Option<Vec<SlotChange>>,
    /// The runs of each space.
    pub(crate) runs: [FrozenRuns; Space::ALL.len()],
    /// The counts, sizes and deadlines of the live keys.
    pub(crate) live_keys: FrozenLiveKeys,
    /// The keys in collision buckets, which the hash index does not hold.
    pub(crate) buckets: Vec<BucketEntry>,
    /// The hashes and addresses of the tombstones in the garbage queue. The pages of the hash index may still
    /// hold them, so an open queues them again.
    pub(crate) tombstones: Vec<(u64, Address)>,
    /// The range tombstones that still hide a version.
    pub(crate) ranges: Vec<RangeId>,
    /// The bytes in the garbage queue, by segment slot. They count as live until the older views end, but an
    /// open does not need them.
    pub(crate) waiting_bytes: Vec<u64>,
}

/// The runs of one space at a freeze.
#[derive(Debug)]
pub(crate) struct FrozenRuns {
    pub(crate) space: Space,
    /// Newest first. Runs that only older views need are left out.
    pub(crate) list: List,
    /// Whether the runs of the checkpoint that the store was opened from follow `list`, because they are not loaded.
    pub(crate) has_deferred: bool,
}

/// The parts of an index, as loaded from a checkpoint.
#[derive(Debug)]
pub(crate) struct IndexParts {
    /// The size of the hash index.
    pub(crate) slots: TableHeader,
    /// The source of the pages of the hash index.
    pub(crate) pages: Arc<dyn Pages>,
    /// The runs of the system entries, newest first.
    pub(crate) system: Vec<Run>,
    /// The source of the runs of all other spaces.
    pub(crate) runs: Arc<dyn Runs>,
    /// The total size of the live entries in each keyspace.
    pub(crate) sizes: super::Sizes,
    /// For each keyspace with keys: its number, its keys, and its keys with a deadline.
    pub(crate) counts: Vec<[u64; 3]>,
    /// Three words for each key with a deadline, ascending: the deadline, the hash and the keyspace.
    pub(crate) deadlines: Slab<u64>,
    /// The keys in collision buckets.
    pub(crate) buckets: Vec<BucketEntry>,
    /// The hashes and addresses of the tombstones that were in the garbage queue.
    pub(crate) tombstones: Vec<(u64, Address)>,
}

impl FrozenIndex {
    fn runs(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.runs.iter().flat_map(|runs| &runs.list)
    }

    /// Whether its runs and deadlines are free of damage. Reads those that are in files.
    pub(crate) fn is_intact(&self) -> bool {
        self.runs().all(|run| run.is_intact()) && self.live_keys.is_intact()
    }

    /// The state word of the hash index, which encodes its number of pages, and its number of entries.
    pub(crate) fn slots(&self) -> (u64, u64) {
        (self.slots.state, self.slots.len)
    }

    /// How many groups of pages the hash index has.
    pub(crate) fn groups(&self) -> u64 {
        self.slots.groups().unwrap_or(0)
    }
}

impl<E: Entries> Index<E> {
    /// Captures the index for a checkpoint, and freezes the hash index until [`Index::thaw`]. No commit,
    /// relocation or other freeze may be in progress. The cost is proportional to the length of the garbage
    /// queue.
    pub(crate) fn freeze(&self) -> FrozenIndex {
        let garbage = self.writer();
        let (waiting_bytes, tombstones) = garbage.summary();
        let live_keys = self.live_keys().freeze(garbage.expired());
        let frozen_runs = |space| {
            let (list, has_deferred) = self.ordered(space).current();
            FrozenRuns { space, list, has_deferred }
        };
        FrozenIndex {
            slots: self.slots.freeze(self.entries.scratch()),
            slot_changes: self.slots.changes(),
            runs: Space::ALL.map(frozen_runs),
            live_keys,
            buckets: self.buckets.all(),
            tombstones,
            ranges: self.range_ids(),
            waiting_bytes,
        }
    }

    /// Stops noting the changed slots, because no delta will follow.
    pub(crate) fn forget_slot_changes(&self) {
        self.slots.forget_changes();
    }

    /// Merges adjacent runs of a space into one, for a delta. No compaction may run. Returns `None` if one is damaged.
    pub(crate) fn merged_copy(&self, space: Space, runs: &[Arc<Run>]) -> Option<Run> {
        OrderedIndex::merged_copy(runs, &self.keys_of(space), &self.merge_filter(space))
    }

    /// Appends the next group of pages of the frozen hash index to `out`. Take each group once, in order.
    pub(crate) fn take_group(&self, group: u64, out: &mut Vec<u8>) {
        let _writer = self.writer();
        self.slots.take_group(group, out);
    }

    /// Ends the freeze.
    pub(crate) fn thaw(&self) {
        let _writer = self.writer();
        self.slots.thaw();
    }

    /// Copies the whole hash index from its checkpoint into memory, if `count` changes would need most of it
    /// anyway.
    pub(crate) fn expect_changes(&self, count: usize) {
        self.slots.expect_changes(count);
    }

    /// Copies the whole hash index from its checkpoint into memory.
    pub(crate) fn copy_all_slots(&self) {
        self.slots.expect_changes(usize::MAX);
    }

    /// Lets lookups copy their pages of the hash index into memory, if the whole table is small or takes at
    /// most `bytes_max`. Returns whether a background task should preload the other pages.
    pub(crate) fn copy_slots_within(&self, bytes_max: u64) -> bool {
        let bytes = self.slots.source_bytes();
        let is_small = bytes < PRELOADED_BYTES_MIN;
        let fits = bytes <= bytes_max;
        if fits || is_small {
            self.slots.copy_on_lookup();
        }
        fits && !is_small
    }

    /// Loads the runs of a space from the checkpoint, unless that has happened.
    #[inline]
    pub(crate) fn load_runs(&self, space: Space) {
        self.ordered(space).load_deferred();
    }

    /// Verifies the parts of the checkpoint that no call has used yet, and loads all runs.
    pub(crate) fn verify_checkpoint(&self) {
        for space in Space::ALL {
            self.load_runs(space);
        }
        self.slots.verify();
    }

    /// Fires when [`Index::preload_slots`] has work.
    pub(crate) fn slots_in_demand(&self) -> &Trigger {
        self.slots.in_demand()
    }

    /// Copies the rest of the hash index into memory, if lookups have needed enough of it. Returns early when
    /// `continues` returns `false`.
    pub(crate) fn preload_slots(&self, continues: &dyn Fn() -> bool) {
        self.slots.preload(continues);
    }

    /// Whether a space has runs for which [`Self::map_runs`] would free much memory, or an older checkpoint.
    pub(crate) fn has_runs_to_map(&self, space: Space) -> bool {
        let (runs, _) = self.ordered(space).current();
        runs.iter().any(|run| run.is_worth_mapping(self.entries.scratch()))
    }

    /// Replaces runs of a space by their `copies`, which are mapped from a checkpoint. A run that has changed
    /// since the checkpoint stays. Compaction must not change addresses meanwhile.
    pub(crate) fn map_runs(&self, space: Space, copies: Vec<Run>) {
        let ordered = self.ordered(space);
        let (mut runs, _) = ordered.current();
        runs.retain(|run| run.is_worth_mapping(self.entries.scratch()));
        for copy in copies {
            if let Some(run) = runs.iter().find(|run| run.has_records_of(&copy))
                && copy.is_intact()
            {
                ordered.exchange(run, copy);
            }
        }
    }

    /// Restores the index from the parts of a checkpoint. Returns `None` if they are inconsistent. Reads only
    /// the keys in collision buckets from the log. The new index has no range tombstones, so the caller must
    /// add those that `FrozenIndex::ranges` has named.
    pub(crate) fn of_parts(secret: u64, entries: E, parts: IndexParts, helpers: Helpers) -> Option<Self> {
        let IndexParts { slots, pages, sizes, counts, deadlines, buckets, .. } = parts;
        let mut index = Self::with_slots(SlotTable::of_checkpoint(secret, slots, pages, helpers)?, entries);

        // The live keys.
        *index.live_keys() = LiveKeys::restore(&counts, deadlines, index.entries.scratch())?;
        index.live_keys().sizes = sizes;

        // The ordered indexes. All but the system space load their runs at their first use.
        index.system = OrderedIndex::of_runs(parts.system);
        for space in Space::ALL.into_iter().filter(|space| *space != Space::System) {
            if parts.runs.lengths(space).iter().any(|records| *records > 0) {
                index.note_records_in(space);
            }
            *index.ordered_mut(space) = OrderedIndex::deferring(Arc::clone(&parts.runs), space);
        }

        index.restore_buckets(buckets)?;
        let mut garbage = index.writer();
        for (hash, address) in parts.tombstones {
            // With sequence 0, the next garbage collection removes the tombstone from the hash index. It
            // frees 0 bytes, because the checkpoint does not count the tombstone as live.
            garbage.push_tombstone(Sequence(0), hash, Extent { address, bytes: 0 });
        }
        drop(garbage);
        Some(index)
    }

    /// Rebuilds the collision buckets of a checkpoint. Returns `None` if one of their keys is unreadable.
    fn restore_buckets(&self, entries: Vec<BucketEntry>) -> Option<()> {
        let mut by_hash: HashMap<u64, Bucket> = HashMap::new();
        for BucketEntry { hash, address, rank } in entries {
            let bucket = by_hash.entry(hash).or_default();
            // A checkpoint stores no keys of buckets, so each key is read from the log.
            let is_readable = self.entries.show(address, |entry| {
                if entry.is_damaged {
                    return false;
                }
                bucket.set(entry.space, entry.key, address, rank);
                true
            })?;
            if !is_readable {
                return None;
            }
        }
        for (hash, bucket) in by_hash {
            self.buckets.list(hash, bucket);
        }
        Some(())
    }
}
