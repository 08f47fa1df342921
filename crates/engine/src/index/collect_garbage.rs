//! Garbage collection: drops the versions that no view can see, and reports how much space old views hold.
//!
//! Commits and maintenance call [`Index::collect`] with the oldest snapshot. It first reaps the keys that
//! have expired for that view. Then it repeats three steps on slices of items, and releases the writer lock
//! between slices:
//!
//! 1. Reaped keys enter the garbage queue, where commits have already put replaced versions and tombstones.
//! 2. The queue gives up the *due* items, whose commits the oldest snapshot includes.
//! 3. Due tombstones and expired versions leave the hash index. Each due version is reported as dropped.
//!
//! Invariant: the oldest snapshot is raised before a version is dropped, so a reader with an unregistered
//! view can detect that it must retry.

use super::entries::Entries;
use super::gc::GarbageItem;
use super::state::{Index, SLICE};
use super::version::{Extent, View};
use crate::format::address::Address;
use crate::numbers::Sequence;

/// The slot of a tombstone in the hash index is prefetched this many items before its turn.
const PREFETCH_AHEAD: usize = 16;

impl<E: Entries> Index<E> {
    /// Drops the versions that no view at or after `oldest_snapshot` can see, and calls `dropped` for each.
    /// The cost depends on their number, not on the number of keys.
    pub(crate) fn collect(&self, oldest_snapshot: View, dropped: &mut dyn FnMut(&Extent)) {
        let oldest_snapshot = self.raise_oldest_snapshot(oldest_snapshot);
        self.reap(oldest_snapshot.time);
        loop {
            // Lock first, so that a checkpoint finds each expired key among the live keys or in the queue.
            let mut garbage = self.writer();
            let expired = self.live_keys().take_expired(oldest_snapshot.time, SLICE);
            self.prefetch_expired(&expired);
            for &deadline in &expired {
                for version in self.newest_with_deadline(deadline) {
                    garbage.push_expired(version.commit_position, deadline);
                }
            }

            let older_count = garbage.drop_older(oldest_snapshot.sequence, SLICE, dropped);
            let due = garbage.take(oldest_snapshot, SLICE);
            if older_count == 0 && expired.is_empty() && due.is_empty() {
                break;
            }
            for (at, item) in due.iter().enumerate() {
                if let Some(GarbageItem::Tombstone { hash, .. }) = due.get(at + PREFETCH_AHEAD) {
                    self.slots.fetch(*hash);
                }
                self.drop_garbage(item, oldest_snapshot, dropped);
            }
        }
    }

    /// Drops the versions of one due item of the garbage queue. The caller holds the writer lock.
    #[inline]
    fn drop_garbage(&self, item: &GarbageItem, oldest_snapshot: View, dropped: &mut dyn FnMut(&Extent)) {
        match item {
            GarbageItem::Tombstone { hash, extent } => {
                self.forget(*hash, extent.address);
                dropped(extent);
            }
            GarbageItem::Expired(deadline) => {
                // The item has no address, so look the version up again. If a commit has replaced it
                // meanwhile, that commit has queued it. Another key with the same hash and deadline may be
                // too new to drop; it has its own item in the queue.
                for version in self.newest_with_deadline(*deadline) {
                    if oldest_snapshot.includes(version.commit_position) {
                        self.forget(deadline.hash, version.address);
                        dropped(&version.extent());
                    }
                }
            }
        }
    }

    /// Removes the version at `address` from the hash index, or from the collision bucket of its hash if
    /// there is one. Returns whether the version was there.
    pub(super) fn forget(&self, hash: u64, address: Address) -> bool {
        let bucket_result = self.buckets.change(hash, |bucket| {
            let by_key = self.entries.show(address, |entry| bucket.remove(entry.space, entry.key, address));
            // If the segment is gone, the key is unknown, and only a scan of the bucket finds the address.
            by_key.unwrap_or_else(|| bucket.search_and_remove(address))
        });
        match bucket_result {
            Some(was_removed) => was_removed,
            None => self.slots.remove(hash, address),
        }
    }

    /// The total size of the replaced, deleted and expired versions that are kept only for older views.
    pub(crate) fn held_bytes(&self) -> u64 {
        let replaced = self.writer().bytes();
        let expired = self.live_keys().expired_bytes();
        replaced + expired + self.range_deleted_bytes()
    }

    /// The total size of the replaced and deleted versions that an oldest snapshot at this commit would free.
    pub(crate) fn held_bytes_until(&self, oldest_snapshot: Sequence) -> u64 {
        self.writer().bytes_until(oldest_snapshot)
    }

    /// The first commit that the oldest snapshot must include to free `bytes` of replaced versions. Returns
    /// `None` if there are not that many bytes.
    pub(crate) fn due_for(&self, bytes: u64) -> Option<Sequence> {
        let garbage = self.writer();
        let tombstones = self.range_tombstones();
        // The set lists the tombstones by key, but they free their bytes in the order of their commits.
        let mut ranges = Vec::from_iter(tombstones.iter());
        ranges.sort_unstable_by_key(|range| range.id);

        // The first range delete at which the deleted ranges and the queue together reach `bytes`.
        let mut range_bytes = 0;
        let mut due_with_ranges = None;
        for range in ranges {
            let (sequence, _) = range.id;
            range_bytes += range.bytes;
            if range_bytes + garbage.bytes_until(sequence) >= bytes {
                due_with_ranges = Some(sequence);
                break;
            }
        }

        // The queue alone may reach `bytes` earlier.
        let due_without_ranges = garbage.due_for(bytes);
        due_without_ranges.into_iter().chain(due_with_ranges).min()
    }
}
