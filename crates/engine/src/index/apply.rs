//! Applies commits to the index. The store calls [`Index::apply`] after it has written a group of commits to
//! the log, and before it publishes them. Each [`Change`] gives one key a new version.
//!
//! 1. All versions are appended to the ordered index.
//! 2. Each version becomes the newest of its key in the hash index. If too many keys share the hash, a
//!    collision bucket holds them instead.
//! 3. The replaced version enters the garbage queue. So does a new tombstone. System entries skip the queue,
//!    because no view reads their older versions.
//! 4. The counts, sizes and deadlines of the live keys are updated, once for the whole group.
//!
//! A *hidden* change, whose key the same commit writes again, skips all four steps and is dropped at once. A
//! range delete is no change: `Index::delete_range` has added its tombstone before, and has left the changes
//! to the counts for step 4.
//!
//! Invariants: a version enters the ordered index before the hash index. No change is visible before the
//! caller publishes it.

use super::entries::Entries;
use super::expiry::Deltas;
use super::gc::{GarbageQueue, RangeTombstoneSet};
use super::hash::{Bucket, Set};
use super::key::{Change, IndexKey};
use super::state::Index;
use super::version::{Extent, Version};
use crate::format::space::Space;
use crate::numbers::Sequence;
use crate::planted::{Bug, planted};

/// In a large group, the slots of this many changes are prefetched together.
const PREFETCHED_CHANGES: usize = 32;
/// A group of up to this many changes needs no prefetch. Its slots are still in the cache from
/// [`Index::find_previous`], which looked up the previous versions before the group was written.
const CACHED_CHANGES_MAX: usize = 256;

/// The garbage and the changes of the counts that a group has caused so far.
struct Tally<'a> {
    garbage: &'a mut GarbageQueue,
    deltas: &'a mut Deltas,
    last_commit: Sequence,
}

impl Tally<'_> {
    /// Notes that a change in `space` has become the newest version of its key, in place of the value `replaced`.
    #[cfg_attr(optimized, inline(always))]
    fn replace(
        &mut self,
        change: &Change<'_>,
        space: Space,
        replaced: Option<&Version>,
        ranges: Option<&RangeTombstoneSet>,
    ) {
        let (sequence, _) = change.rank;
        self.last_commit = sequence;
        // A key in a deleted range has already left the count of live keys. An expired version is passed on, because
        // the live keys know whether it still counts.
        let is_hidden =
            |version| ranges.is_some_and(|ranges| ranges.hides_from_any(space, change.key, version));
        let counted = replaced.filter(|version| !is_hidden(version));
        self.deltas.replace(space.keyspace(change.key), change.hash, counted, Some(&change.version));
        if let Some(replaced) = replaced {
            self.garbage.push_older(sequence, replaced.extent());
        }
    }
}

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
            // With a slice of the known length 1, the compiler removes the loops from this inlined call.
            [only] => self.apply_all(std::slice::from_ref(only), dropped),
            _ => self.apply_all(changes, dropped),
        }
    }

    /// The steps of [`Self::apply`].
    #[cfg_attr(optimized, inline(always))]
    fn apply_all(&self, changes: &[Change<'_>], dropped: &mut dyn FnMut(&Extent)) {
        // The deltas begin with the keys that the range deletes of these commits remove. A later write to
        // such a key then counts as a new key; see `Tally::replace`.
        let ranges = self.range_tombstones();
        let has_ranges = !ranges.is_empty();
        let mut deltas = Deltas::default();
        if has_ranges {
            std::hint::cold_path();
            deltas = self.take_range_deltas();
        }
        // The guard of the garbage queue is the writer lock.
        let mut garbage = self.writer();
        self.append_records(changes);
        let mut tally = Tally { garbage: &mut garbage, deltas: &mut deltas, last_commit: Sequence(0) };
        for chunk in changes.chunks(PREFETCHED_CHANGES) {
            if changes.len() > CACHED_CHANGES_MAX {
                chunk.iter().for_each(|change| change.slot.prefetch());
            }
            for change in chunk {
                let is_common = change.space == Space::Keys
                    && change.version.is_lasting()
                    && !change.is_hidden
                    && !has_ranges;
                // All arms take the same steps. In the first two, the compiler omits those that cannot occur.
                match &change.before {
                    Some(before) if is_common && before.is_lasting() && self.make_newest_by_hint(change) => {
                        tally.replace(change, Space::Keys, Some(before), None);
                    }
                    None if is_common && self.make_newest_by_hint(change) => {
                        tally.replace(change, Space::Keys, None, None);
                    }
                    _ => self.apply_any(change, &mut tally, &ranges, dropped),
                }
            }
        }
        // Update the count under the lock, so that it agrees with the versions for every holder of the lock.
        self.live_keys().apply_deltas(tally.last_commit, tally.deltas);
    }

    /// Steps 2 and 3 for a change of any kind.
    #[inline(never)]
    fn apply_any(
        &self,
        change: &Change<'_>,
        tally: &mut Tally<'_>,
        ranges: &RangeTombstoneSet,
        dropped: &mut dyn FnMut(&Extent),
    ) {
        if change.is_hidden {
            // The same commit writes this key again, so no view ever sees this version.
            return dropped(&change.version.extent());
        }
        let previous =
            if self.make_newest_by_hint(change) { change.before } else { self.make_newest_by_lookup(change) };
        // A tombstone is in the garbage queue already.
        let replaced = previous.as_ref().filter(|previous| !previous.is_tombstone());
        if !change.space.is_versioned() {
            return self.drop_unversioned(change, replaced, dropped);
        }
        tally.replace(change, change.space, replaced, Some(ranges));
        if change.version.is_tombstone() {
            if planted(Bug::TombstoneForgottenEarly) {
                self.forget(change.hash, change.version.address);
            }
            let (sequence, _) = change.rank;
            tally.garbage.push_tombstone(sequence, change.hash, change.version.extent());
        }
    }

    /// Drops the version that a system entry has replaced, and the entry itself if it is a tombstone. No view
    /// reads older system entries, so they need not wait in the garbage queue.
    #[cfg_attr(optimized, inline(always))]
    fn drop_unversioned(
        &self,
        change: &Change<'_>,
        replaced: Option<&Version>,
        dropped: &mut dyn FnMut(&Extent),
    ) {
        if let Some(replaced) = replaced {
            dropped(&replaced.extent());
        }
        if change.version.is_tombstone() {
            self.forget(change.hash, change.version.address);
            dropped(&change.version.extent());
        }
    }

    /// Appends each change to the ordered index of its space.
    #[cfg_attr(optimized, inline(always))]
    fn append_records(&self, changes: &[Change<'_>]) {
        // Without an early end, the loop needs no branch for each change.
        let is_plain = |change: &Change<'_>| (change.space == Space::Keys) & !change.is_hidden;
        if changes.iter().fold(true, |are_plain, change| are_plain & is_plain(change)) {
            self.append_to(Space::Keys, changes.iter());
        } else {
            self.append_by_space(changes);
        }
    }

    #[inline(never)]
    fn append_by_space(&self, changes: &[Change<'_>]) {
        // One bit for each space that has a change.
        let mut spaces = changes.iter().fold(0_u8, |spaces, change| spaces | (1 << change.space as u8));
        while spaces != 0 {
            // Take the lowest bit that is set, and clear it.
            let space = Space::ALL[spaces.trailing_zeros() as usize];
            spaces &= spaces - 1;
            self.append_to(space, changes.iter().filter(|change| change.space == space && !change.is_hidden));
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn append_to<'c>(&self, space: Space, changes: impl Iterator<Item = &'c Change<'c>> + Clone) {
        self.note_records_in(space);
        let records = changes.map(|change| (change.key, change.version.address, change.version.kind));
        let is_flush_due =
            self.ordered(space).append(records, &self.keys_of(space), || self.merge_filter(space));
        if is_flush_due {
            self.flush_is_due.fire();
        }
    }

    /// Makes the version of `change` the newest of its key in the hash index, if `change.before` is still the previous
    /// one. Returns whether it did.
    #[cfg_attr(optimized, inline(always))]
    fn make_newest_by_hint(&self, change: &Change<'_>) -> bool {
        let Change { hash, version, before, slot, .. } = change;
        match before {
            // If the hash index still holds this address, its slot belongs to this key, and the hash has no bucket.
            Some(before) => self.slots.replace_at(slot, *hash, before.address, version.address),
            // `None` does not prove that the key is new. It is new if the hash has no bucket and matches no slot.
            None => {
                !self.buckets.may_have(*hash) && self.slots.insert_if_unmatched(slot, *hash, version.address)
            }
        }
    }

    /// The slow path of [`Self::make_newest_by_hint`], which looks the key up and returns its previous version.
    /// Either the key is new, or `change.before` is stale: an earlier commit of the group replaced that
    /// version, compaction moved it, or garbage collection removed it.
    #[cold]
    fn make_newest_by_lookup(&self, change: &Change<'_>) -> Option<Version> {
        let IndexKey { space, key, hash } = change.name();
        let address = change.version.address;
        let rank = change.rank;

        // If the hash has a collision bucket, that bucket holds all its keys. The result is `None` without a
        // bucket, and `Some(None)` if the key is new in the bucket.
        let bucket_result = self.buckets.change(hash, |bucket| bucket.set(space, key, address, rank));
        if let Some(previous_address) = bucket_result {
            return self.version_at(previous_address?);
        }

        // The table stores no keys, so it asks whether each candidate has this key. The read that finds the
        // key also yields its previous version.
        let mut previous = None;
        let is_match = |candidate| {
            let is_same_key = self.entries.show(candidate, |entry| {
                let is_same_key = entry.is(space, key);
                if is_same_key {
                    previous = Some(Version::of(candidate, entry));
                }
                is_same_key
            });
            is_same_key.unwrap_or(false)
        };
        match self.slots.set(hash, address, is_match, |other| self.hash_at(other)) {
            Set::Replaced(_) => previous,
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

        // The candidates may repeat, and may have other hashes, because a slot stores only a few bits of its
        // hash.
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

        // Add the bucket before the slots are cleared, so that each key is in one of the two at all times.
        self.buckets.list(hash, bucket);
        for address in colliding {
            self.slots.remove(hash, address);
        }
    }
}
