//! Point lookups and paged reads of the index.
//!
//! Invariant: a read at or after the oldest snapshot returns no version newer than its view, and misses none
//! that its view includes. This holds during concurrent commits, collections and relocations. An expired
//! version is absent and hides older versions. If an address has no entry, compaction has moved the entry,
//! and the read starts again.

use std::borrow::Cow;
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use super::entries::{Entries, Entry, Rank};
use super::gc::RangeTombstoneSet;
use super::hash::Bucket;
use super::lookup_fast_path::{Newest, UserKey};
use super::ordered::Direction;
use super::state::Index;
use super::version::{CommitPosition, Version, View};
use super::visibility::Visibility;
use crate::format::address::Address;
use crate::format::keyspace::{Keyspace, key_hash};
use crate::format::space::Space;
use crate::numbers::LogOffset;
use crate::planted::{Bug, planted};

/// The version of a key that a view sees, with that key.
struct LiveEntry {
    space: Space,
    key: Arc<[u8]>,
    version: Version,
}

impl LiveEntry {
    /// The offset of the entry in the log, unless compaction has moved the entry.
    fn log_offset(&self) -> Option<LogOffset> {
        match self.version.commit_position {
            CommitPosition::Offset(offset) => Some(offset),
            CommitPosition::Sequence(_) => None,
        }
    }
}

impl<E: Entries> Index<E> {
    /// The most recently written live entry of a keyspace with this key hash, with or without a key. In a
    /// collision bucket, the cost depends only on the keys that were written after the view.
    pub(crate) fn newest_with_hash_in(
        &self,
        keyspace: Keyspace,
        key_hash: u64,
        view: View,
    ) -> Option<(Space, Arc<[u8]>, Version)> {
        let hash = keyspace.mixed(key_hash);
        let range_deletes = self.range_tombstones();
        let in_bucket = |bucket: &Bucket| self.newest_in_bucket(bucket, keyspace, view, &range_deletes);
        let unreadable = std::cell::Cell::new(None);
        let in_slots = || {
            self.all_in_slots(keyspace, hash, view, &range_deletes, |address| unreadable.set(Some(address)))
        };
        let mut found = self.among(hash, in_bucket, in_slots);
        // An unreadable entry may be the newest. An error is better than a wrong entry.
        if let Some(version) = unreadable.get().and_then(|address| self.version_at(address)) {
            return Some((keyspace.hashes(), Arc::from(keyspace.hash_key(key_hash)), version));
        }
        if found.iter().all(|entry| entry.log_offset().is_some()) {
            // The log has the order of the writes. A rank would cost a walk through the frame.
            found.sort_by_key(LiveEntry::log_offset);
        } else if found.len() > 1 {
            found.sort_by_cached_key(|entry| self.rank(&entry.version));
        }
        let LiveEntry { space, key, version } = found.pop()?;
        Some((space, key, version))
    }

    /// The candidates for the newest live entry of a keyspace in a collision bucket. The search goes backward through
    /// the writes, and ends at the first live key that was not written after the view.
    fn newest_in_bucket(
        &self,
        bucket: &Bucket,
        keyspace: Keyspace,
        view: View,
        range_deletes: &RangeTombstoneSet,
    ) -> Vec<LiveEntry> {
        let mut live = Vec::new();
        for ((space, key), address) in bucket.by_rank() {
            if space.keyspace(key) != keyspace {
                continue;
            }
            let is_written_later =
                self.version_at(address).is_none_or(|newest| !view.includes(newest.commit_position));
            if let Some(version) = self.visible((*space, key), address, view, range_deletes) {
                live.push(LiveEntry { space: *space, key: Arc::clone(key), version });
                if !is_written_later {
                    break;
                }
            }
        }
        live
    }

    /// All live entries of a keyspace with this key hash, with or without a key, in no particular order.
    pub(crate) fn all_with_hash_in(
        &self,
        keyspace: Keyspace,
        key_hash: u64,
        view: View,
    ) -> Vec<(Space, Arc<[u8]>)> {
        let hash = keyspace.mixed(key_hash);
        let range_deletes = self.range_tombstones();
        let in_bucket = |bucket: &Bucket| {
            let live = |((space, key), address): (&(Space, Arc<[u8]>), Address)| {
                let version = self.visible((*space, key), address, view, &range_deletes)?;
                (space.keyspace(key) == keyspace).then(|| LiveEntry {
                    space: *space,
                    key: Arc::clone(key),
                    version,
                })
            };
            bucket.by_rank().filter_map(live).collect()
        };
        let in_slots = || self.all_in_slots(keyspace, hash, view, &range_deletes, |_| ());
        let found = self.among(hash, in_bucket, in_slots);
        found.into_iter().map(|entry| (entry.space, entry.key)).collect()
    }

    /// The most recently written live entry of a keyspace. Scans all keys.
    pub(crate) fn newest_live_in(
        &self,
        keyspace: Keyspace,
        view: View,
    ) -> Option<(Space, Arc<[u8]>, Version)> {
        let (lower, upper) = keyspace.bounds((Bound::Unbounded, Bound::Unbounded));
        let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
        let range_deletes = self.range_tombstones();
        let mut best: Option<(Rank, Space, Arc<[u8]>, Version)> = None;
        for space in [keyspace.keys(), keyspace.hashes()] {
            self.each(space, Some(&view), bounds, Direction::Forward, &mut |key, addresses| {
                if let Some(version) = self.row((space, key), addresses, view, &range_deletes) {
                    let rank = self.rank(&version);
                    if best.as_ref().is_none_or(|(best, ..)| *best < rank) {
                        best = Some((rank, space, Arc::from(key), version));
                    }
                }
                ControlFlow::Continue(())
            });
        }
        best.map(|(_, space, key, version)| (space, key, version))
    }

    /// Whether a key was not written after `view`, which must be in use.
    pub(crate) fn is_unchanged(&self, space: Space, key: &[u8], hash: u64, view: View) -> bool {
        let range_deletes = self.range_tombstones();
        let is_missed = |newest: &Version| newest.is_tombstone() && planted(Bug::DeleteMissed);
        let newest = self.newest(space, key, hash).filter(|newest| !is_missed(newest));
        newest.is_none_or(|newest| match newest.visibility((space, key), view, &range_deletes) {
            Visibility::TooNew => false,
            Visibility::Live => !range_deletes.since(space, key, newest.commit_position, view),
            // A range delete does not change an absent key.
            Visibility::Dead => true,
        })
    }

    /// Whether `one` was written after `other`; `None` if compaction has moved either since its lookup.
    fn is_newer(&self, one: &Version, other: &Version) -> Option<bool> {
        if let (CommitPosition::Offset(one), CommitPosition::Offset(other)) =
            (one.commit_position, other.commit_position)
        {
            return Some(one > other);
        }
        let is_newer = self.rank(one) > self.rank(other);
        let have_stayed = [one, other].iter().all(|version| self.version_at(version.address).is_some());
        have_stayed.then_some(is_newer)
    }

    /// The live entry of `key` or the hash-only entry under its hash, whichever is newer, with its space.
    pub(crate) fn find_key_or_hash(
        &self,
        keyspace: Keyspace,
        key: &[u8],
        view: View,
    ) -> Option<(Space, Version)> {
        let hash = key_hash(key);
        let find = |space, key: &[u8]| Some((space, self.find(space, key, keyspace.mixed(hash), view)?));
        let mut before = None;
        loop {
            let keyed = find(keyspace.keys(), &keyspace.full(key));
            let hashed = find(keyspace.hashes(), &keyspace.hash_key(hash));
            let (Some((_, of_key)), Some((_, of_hash))) = (keyed, hashed) else { return keyed.or(hashed) };
            // An unreadable entry may be the newer one, and its read reports the damage.
            if !of_key.is_readable() {
                return keyed;
            }
            // If compaction has moved an entry, look both up again, unless the addresses have stayed the same.
            let addresses = Some([of_key.address, of_hash.address]);
            match self.is_newer(&of_hash, &of_key) {
                Some(true) => return hashed,
                None if addresses != before => before = addresses,
                Some(false) | None => return keyed,
            }
        }
    }

    /// The rank of a version, or the lowest rank if its frame is unreadable.
    pub(crate) fn rank(&self, version: &Version) -> Rank {
        self.entries.rank(version.address).unwrap_or_default()
    }

    /// The newest version of a key, regardless of views.
    pub(crate) fn newest(&self, space: Space, key: &[u8], hash: u64) -> Option<Version> {
        let slow_path = || self.see_newest(space, key, hash, Version::of);
        let Some(key) = UserKey::of_full(space, key) else { return slow_path() };
        match self.newest_plain(key, hash, &self.one_shot_reader()) {
            Newest::Plain(address, entry) => Some(Version::of(address, &entry)),
            Newest::Absent => None,
            Newest::Unsure => slow_path(),
        }
    }

    /// Calls `see` with the newest entry of a key, regardless of views, and returns its result. `see` may
    /// receive a damaged entry whose key is unknown.
    pub(crate) fn see_newest<R>(
        &self,
        space: Space,
        key: &[u8],
        hash: u64,
        mut see: impl FnMut(Address, &Entry<'_>) -> R,
    ) -> Option<R> {
        let mut dangling = DanglingAddresses::default();
        loop {
            if let ControlFlow::Break(newest) = self.try_newest(space, key, hash, &mut dangling, &mut see) {
                return newest;
            }
        }
    }

    /// The live version of a key at `view`.
    pub(crate) fn find(&self, space: Space, key: &[u8], hash: u64, view: View) -> Option<Version> {
        let range_deletes = self.range_tombstones();
        let newest = self.newest(space, key, hash)?;
        match newest.visibility((space, key), view, &range_deletes) {
            Visibility::Live => Some(newest),
            Visibility::Dead => None,
            // The oldest snapshot may have passed an unregistered view. Its version may then be gone while an
            // older one remains.
            Visibility::TooNew => {
                let older = self.find_older(space, key, view)?;
                self.is_at_or_after_oldest_snapshot(view).then_some(older)
            }
        }
    }

    fn is_at_or_after_oldest_snapshot(&self, view: View) -> bool {
        view.is_at_or_above(&self.oldest_snapshot())
    }

    /// Searches the collision bucket of a hash if it has one, and otherwise the hash index.
    fn among<R>(&self, hash: u64, in_bucket: impl Fn(&Bucket) -> R, in_slots: impl Fn() -> R) -> R {
        if let Some(found) = self.buckets.read(hash, &in_bucket) {
            return found;
        }
        let found = in_slots();
        // The keys may have moved into a new bucket before the search of the hash index.
        self.buckets.read(hash, &in_bucket).unwrap_or(found)
    }

    /// One attempt of a lookup. Returns `Continue` if it read an address that compaction may have replaced.
    fn try_newest<R>(
        &self,
        space: Space,
        key: &[u8],
        hash: u64,
        dangling: &mut DanglingAddresses,
        see: &mut impl FnMut(Address, &Entry<'_>) -> R,
    ) -> ControlFlow<Option<R>> {
        if let Some(found) = self.buckets.read(hash, |bucket| bucket.find(space, key)) {
            let Some(address) = found else { return ControlFlow::Break(None) };
            let seen = self.entries.show(address, |entry| see(address, entry));
            if seen.is_none() && dangling.is_first_miss(address) {
                return ControlFlow::Continue(());
            }
            return ControlFlow::Break(seen);
        }
        let mut newest = None;
        let mut is_stale = false;
        let mut has_other_entry = false;
        let mut unreadable = None;
        let found = self.slots.find(hash, |address| {
            let shown = self.entries.show(address, |entry| {
                let is_match = entry.is(space, key);
                if entry.is_damaged {
                    unreadable = Some(address);
                }
                if is_match {
                    newest = Some(see(address, entry));
                }
                is_match
            });
            match shown {
                Some(true) => return true,
                Some(false) => has_other_entry = true,
                None => is_stale |= dangling.is_first_miss(address),
            }
            false
        });
        // The key may also have moved into a new collision bucket.
        if found.is_none() && (is_stale || self.buckets.has(hash)) {
            return ControlFlow::Continue(());
        }
        if found.is_none() && has_other_entry {
            // An unreadable entry, or one whose key was corrupted, may be the wanted one. An error is better
            // than "absent". The entry is flagged as damaged, so that no caller takes its contents for the
            // value of this key.
            let hash_of = |address| self.entries.show(address, |entry| entry.hash());
            let suspect = unreadable.or_else(|| self.slots.misplaced(hash, hash_of));
            newest = suspect.and_then(|address| {
                let see =
                    |entry: &Entry<'_>| see(address, &Entry { value: None, is_damaged: true, ..*entry });
                self.entries.show(address, see)
            });
        }
        ControlFlow::Break(newest)
    }

    /// The version of a key that a view sees when the newest version is too new for the view.
    pub(super) fn find_older(&self, space: Space, key: &[u8], view: View) -> Option<Version> {
        let range_deletes = self.range_tombstones();
        let is_too_new = |address| {
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            self.entries
                .show(address, |entry| (!entry.is_damaged).then(|| !view.includes(entry.commit_position)))?
        };
        if let Some(address) = self.ordered(space).search_version(key, &self.keys_of(space), is_too_new) {
            return self.row((space, key), &[address], view, &range_deletes);
        }
        let addresses = self.ordered(space).versions(key, &self.keys_of(space));
        #[cfg(any(test, feature = "sim"))]
        for _ in &addresses {
            crate::env::sim::steps::count();
        }
        self.row((space, key), &addresses, view, &range_deletes)
    }

    /// The version that a view sees among these versions of a key, newest first. The caller must take
    /// `range_deletes` before it looks them up.
    pub(super) fn row(
        &self,
        (space, key): (Space, &[u8]),
        addresses: &[Address],
        view: View,
        range_deletes: &RangeTombstoneSet,
    ) -> Option<Version> {
        self.with_versions(space, key, addresses, |versions: &mut dyn Iterator<Item = Version>| {
            for version in versions {
                match version.visibility((space, key), view, range_deletes) {
                    Visibility::Live => return Some(version),
                    Visibility::Dead => return None,
                    Visibility::TooNew => {}
                }
            }
            None
        })
    }

    /// Calls `select` with the versions of a key that were just found at these addresses. If the segment of a
    /// version is gone, `select` receives no older version. The missing version hid them, and only views below
    /// the oldest snapshot could see them.
    pub(super) fn with_versions<R>(
        &self,
        space: Space,
        key: &[u8],
        addresses: &[Address],
        mut select: impl FnMut(&mut dyn Iterator<Item = Version>) -> R,
    ) -> R {
        let mut addresses = Cow::Borrowed(addresses);
        loop {
            let mut is_stale = false;
            let mut versions = addresses.iter().map_while(|address| {
                let version = self.version_at(*address);
                is_stale |= version.is_none();
                version
            });
            let selected = select(&mut versions);
            if !is_stale {
                return selected;
            }
            let again = self.ordered(space).versions(key, &self.keys_of(space));
            if *addresses == *again {
                // Compaction removed the segment without moving the entry, so no view needs it.
                return selected;
            }
            addresses = Cow::Owned(again);
        }
    }

    /// The version that a view sees of a key whose newest version is at `address`.
    fn visible(
        &self,
        (space, key): (Space, &[u8]),
        address: Address,
        view: View,
        range_deletes: &RangeTombstoneSet,
    ) -> Option<Version> {
        let Some(newest) = self.version_at(address) else { return self.find_older(space, key, view) };
        match newest.visibility((space, key), view, range_deletes) {
            Visibility::Live => Some(newest),
            Visibility::Dead => None,
            Visibility::TooNew => self.find_older(space, key, view),
        }
    }

    /// The live entries of a hash without a collision bucket. Calls `unreadable` with the damaged candidates.
    fn all_in_slots(
        &self,
        keyspace: Keyspace,
        hash: u64,
        view: View,
        range_deletes: &RangeTombstoneSet,
        unreadable: impl Fn(Address),
    ) -> Vec<LiveEntry> {
        let mut dangling = DanglingAddresses::default();
        loop {
            let mut candidates = Vec::new();
            let mut is_stale = false;
            self.slots.candidates(hash, |address| {
                let shown = self.entries.show(address, |entry| {
                    if entry.is_damaged {
                        unreadable(address);
                    } else if entry.space.keyspace(entry.key) == keyspace && entry.hash() == hash {
                        let name: (Space, Arc<[u8]>) = (entry.space, Arc::from(entry.key));
                        if !candidates.iter().any(|(other, _)| *other == name) {
                            candidates.push((name, address));
                        }
                    }
                });
                if shown.is_none() {
                    is_stale |= dangling.is_first_miss(address);
                }
            });
            if !is_stale {
                let visible = |((space, key), address): ((Space, Arc<[u8]>), Address)| {
                    let version = self.visible((space, &key), address, view, range_deletes)?;
                    Some(LiveEntry { space, key, version })
                };
                return candidates.into_iter().filter_map(visible).collect();
            }
        }
    }
}

/// The addresses that led to no entry during one lookup. Compaction updates the index before it removes a
/// segment. So an address that is still dangling on retry is garbage.
#[derive(Debug, Default)]
pub(super) struct DanglingAddresses {
    known: Vec<Address>,
}

impl DanglingAddresses {
    /// Records a dangling address. Returns whether it is new, so that a retry is worthwhile.
    pub(super) fn is_first_miss(&mut self, address: Address) -> bool {
        let is_first_miss = !self.known.contains(&address);
        if is_first_miss {
            self.known.push(address);
        }
        is_first_miss
    }
}
