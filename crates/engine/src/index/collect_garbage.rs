//! Garbage collection: drops the versions that no view can see, and reports how much space old views hold.
//!
//! Invariant: the oldest snapshot is raised before a version is dropped, so a reader with an unregistered view
//! can detect that it must retry.

use super::entries::Entries;
use super::gc::GarbageItem;
use super::state::{Index, SLICE};
use super::version::{Extent, View};
use crate::format::address::Address;
use crate::numbers::Sequence;

/// How many tombstones ahead their slots are prefetched.
const PREFETCH_AHEAD: usize = 16;

impl<E: Entries> Index<E> {
    /// Drops the versions that no view at or after `oldest_snapshot` can see, and calls `dropped` for each. The cost
    /// depends on their number, not on the number of keys.
    pub(crate) fn collect(&self, oldest_snapshot: View, dropped: &mut dyn FnMut(&Extent)) {
        let oldest_snapshot = self.raise_oldest_snapshot(oldest_snapshot);
        self.reap(oldest_snapshot.time);
        loop {
            // Lock first, so that a checkpoint finds each expired key among the live keys or in the queue.
            let mut garbage = self.writer();
            let expired = self.live_keys().take_expired(oldest_snapshot.time, SLICE);
            self.fetch_expired(&expired);
            for &deadline in &expired {
                for version in self.newest_until(deadline) {
                    garbage.push_expired(version.commit_position, deadline);
                }
            }
            let due = garbage.take(oldest_snapshot, SLICE);
            if expired.is_empty() && due.is_empty() {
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
            GarbageItem::Older(extent) => dropped(extent),
            GarbageItem::Tombstone { hash, extent } => {
                self.forget(*hash, extent.address);
                dropped(extent);
            }
            GarbageItem::Expired(deadline) => {
                // If the version was replaced meanwhile, its successor has queued it. Keys with the same hash and
                // deadline are queued separately.
                for version in self.newest_until(*deadline) {
                    if oldest_snapshot.includes(version.commit_position) {
                        self.forget(deadline.hash, version.address);
                        dropped(&version.extent());
                    }
                }
            }
        }
    }

    /// Removes the version at `address` from the hash index, or from its collision bucket. Returns whether it was there.
    pub(super) fn forget(&self, hash: u64, address: Address) -> bool {
        let in_bucket = self.buckets.change(hash, |bucket| {
            let shown = self.entries.show(address, |entry| bucket.remove(entry.space, entry.key, address));
            shown.unwrap_or_else(|| bucket.search_and_remove(address))
        });
        in_bucket.unwrap_or_else(|| self.slots.remove(hash, address))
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
        let mut hidden = 0;
        let ranges = self.range_tombstones();
        let mut by_range = None;
        for range in ranges.iter() {
            let (sequence, _) = range.id;
            hidden += range.bytes;
            if hidden + garbage.bytes_until(sequence) >= bytes {
                by_range = Some(sequence);
                break;
            }
        }
        garbage.due_for(bytes).into_iter().chain(by_range).min()
    }
}
