//! Applies commits: adds their versions to the ordered index, the hash index and the count of live keys.
//!
//! Invariants: a version enters the ordered index before the hash index. A replaced version enters the
//! garbage queue. No change is visible before the caller publishes it.

use super::entries::Entries;
use super::expiry::Deltas;
use super::hash::{Bucket, Set};
use super::key::Change;
use super::state::Index;
use super::version::{Extent, Version};
use crate::format::space::Space;
use crate::numbers::Sequence;
use crate::planted::{Bug, planted};

/// In a large group, the slots of this many changes are prefetched together.
const PREFETCHED_CHANGES: usize = 64;
/// Up to this many changes, the slots are still in the cache from [`Index::resolve`].
const CACHED_CHANGES_MAX: usize = 256;

impl<E: Entries> Index<E> {
    /// Adds the versions of one or more commits, in log order. No view includes them until the caller
    /// publishes them.
    ///
    /// If two changes have the same key, the later one wins. `dropped` is called for each version that no
    /// view can see any more, now or in a later [`Index::collect`]. For a tombstone this only means that the
    /// index no longer needs it. Its entry must stay in the log while a segment may hold an older version of
    /// its key.
    pub(crate) fn apply(&self, changes: &[Change<'_>], dropped: &mut dyn FnMut(&Extent)) {
        match changes {
            // The compiler removes the loops from this call.
            [only] => self.apply_all(std::slice::from_ref(only), dropped),
            _ => self.apply_all(changes, dropped),
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn apply_all(&self, changes: &[Change<'_>], dropped: &mut dyn FnMut(&Extent)) {
        // Count the range deletes first: a write of these commits into a deleted range replaces no version.
        let ranges = self.range_tombstones();
        let mut deltas = if ranges.is_empty() { Deltas::default() } else { self.take_range_deltas() };
        let mut garbage = self.writer();
        self.append_records(changes);
        let mut last = Sequence(0);
        for (at, change) in changes.iter().enumerate() {
            if changes.len() > CACHED_CHANGES_MAX && at.is_multiple_of(PREFETCHED_CHANGES) {
                for next in &changes[at..changes.len().min(at + PREFETCHED_CHANGES)] {
                    self.slots.fetch(next.hash);
                }
            }
            if change.is_hidden {
                dropped(&change.version.extent());
                continue;
            }
            let before = self.place(change);
            if !change.space.is_versioned() {
                // No view reads older versions in this space, so they are dropped at once.
                if let Some(before) = before {
                    dropped(&before.extent());
                }
                if change.version.is_tombstone() {
                    self.forget(change.hash, change.version.address);
                    dropped(&change.version.extent());
                }
                continue;
            }
            let (sequence, _) = change.rank;
            last = sequence;
            if let Some(before) = before {
                garbage.push_older(sequence, before.extent());
            }
            if change.version.is_tombstone() {
                if planted(Bug::TombstoneForgottenEarly) {
                    self.forget(change.hash, change.version.address);
                }
                garbage.push_tombstone(sequence, change.hash, change.version.extent());
            }
            // An expired key counts until it is reaped. A key in a deleted range has already left the count.
            let counted = before.filter(|before| !ranges.hides_from_any(change.space, change.key, before));
            deltas.replace(change.space.keyspace(change.key), change.hash, counted, Some(change.version));
        }
        // Update the count under the lock, so that it agrees with the versions for every holder of the lock.
        self.apply_deltas(last, deltas);
    }

    /// Gives the changes to the ordered indexes of their spaces.
    #[cfg_attr(optimized, inline(always))]
    fn append_records(&self, changes: &[Change<'_>]) {
        // One bit for each space that has a change.
        let mut spaces = changes.iter().fold(0_u8, |spaces, change| spaces | 1 << change.space as u8);
        while spaces != 0 {
            let space = Space::ALL[spaces.trailing_zeros() as usize];
            spaces &= spaces - 1;
            self.note_records_in(space);
            let visible = changes.iter().filter(|change| change.space == space && !change.is_hidden);
            let records = visible.map(|change| (change.key, change.version.address, change.version.kind));
            let is_flush_due =
                self.ordered(space).append(records, &self.keys_of(space), &self.merge_filter(space));
            if is_flush_due {
                self.flush_is_due.fire();
            }
        }
    }

    /// Makes the version of `change` the newest of its key. Returns the previous version, unless it is a
    /// tombstone.
    #[cfg_attr(optimized, inline(always))]
    fn place(&self, change: &Change<'_>) -> Option<Version> {
        let Change { space, key, hash, version, before, slot, .. } = *change;
        if before.is_none()
            && !self.buckets.may_have(hash)
            && self.slots.insert_if_unmatched(hash, version.address)
        {
            return None;
        }
        // If the hash index still holds the resolved address, that slot belongs to this key, and the hash has
        // no collision bucket.
        let before = match before {
            Some(known) if self.slots.replace_at(slot, hash, known.address, version.address) => before,
            _ => self.place_by_lookup(change, space, key, hash),
        };
        before.filter(|before| !before.is_tombstone())
    }

    /// The slow path of [`Self::place`], which looks the key up. The key is new, or its resolved version is stale: an
    /// earlier commit of the group replaced it, compaction moved it, or garbage collection removed it.
    #[inline(never)]
    fn place_by_lookup(&self, change: &Change<'_>, space: Space, key: &[u8], hash: u64) -> Option<Version> {
        let address = change.version.address;
        let rank = change.rank;
        let in_bucket = self.buckets.change(hash, |bucket| bucket.set(space, key, address, rank));
        if let Some(before) = in_bucket {
            return before.and_then(|before| self.version_at(before));
        }
        let mut before = None;
        let is_match = |address| {
            let is_same_key = self.entries.show(address, |entry| {
                let is_same_key = entry.is(space, key);
                if is_same_key {
                    before = Some(Version::of(address, entry));
                }
                is_same_key
            });
            is_same_key.unwrap_or(false)
        };
        match self.slots.set(hash, address, is_match, |address| self.hash_at(address)) {
            Set::Replaced(_) => before,
            Set::Inserted => None,
            Set::Overflow => {
                self.move_to_bucket(change);
                None
            }
        }
    }

    /// Moves all keys with the hash of `change` from the hash index into a new collision bucket, and adds the
    /// key of `change`.
    pub(super) fn move_to_bucket(&self, change: &Change<'_>) {
        let Change { space, key, hash, version, rank, .. } = *change;
        let mut colliding = Vec::new();
        self.slots.candidates(hash, |address| colliding.push(address));
        colliding.sort_unstable();
        colliding.dedup();
        colliding.retain(|address| self.hash_at(*address) == Some(hash));
        let mut bucket = Bucket::default();
        for &address in &colliding {
            let rank = self.entries.rank(address).unwrap_or_default();
            self.entries.show(address, |entry| bucket.set(entry.space, entry.key, address, rank));
        }
        bucket.set(space, key, version.address, rank);
        self.buckets.list(hash, bucket);
        for address in colliding {
            self.slots.remove(hash, address);
        }
    }
}
