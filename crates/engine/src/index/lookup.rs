//! Point lookups on the general path: by key, and by the hash of a key. Reads use them for the cases that the
//! fast path leaves open, and commits use them to evaluate conditions.
//!
//! [`Index::find`] looks up a key at a view:
//!
//! 1. It finds the newest entry of the key. The hash index gives candidates for the hash, and the lookup
//!    compares their keys in the log. If too many keys share the hash, a collision bucket holds them all
//!    instead.
//! 2. If the view includes that entry, the entry decides: the key is live, or else deleted or expired.
//! 3. If the entry is too new for the view, the ordered index supplies the older versions.
//!
//! A lookup by hash runs steps 2 and 3 for each key with that hash. It also finds hash-only entries.
//!
//! | lookup | result |
//! | --- | --- |
//! | `newest`, `see_newest` | step 1 alone: the newest entry of a key, live or not |
//! | `find` | the live version of a key |
//! | `find_key_or_hash` | the same, or the live hash-only entry of its hash if that is newer |
//! | `all_with_hash_in` | all live keys with a hash |
//! | `newest_with_hash_in` | the most recently written of those |
//! | `newest_live_in` | the most recently written live entry of any hash |
//!
//! A keyspace has one space for its keys, and one for its hash-only entries. `key_hash` is the hash of a key
//! alone. `hash` is what the index uses: `key_hash` mixed with the keyspace.
//!
//! If an address has no entry, compaction has moved the entry, and the lookup starts again.
//!
//! Invariant: a read at or after the oldest snapshot returns no version newer than its view, and misses none
//! that its view includes. This holds during concurrent commits, garbage collections and relocations. An
//! expired version is absent and hides older versions.

use std::borrow::Cow;
use std::cell::Cell;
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

/// A key with the sought hash, and the address of its newest entry.
struct Candidate {
    space: Space,
    key: Arc<[u8]>,
    address: Address,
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
        let unreadable = Cell::new(None);
        let note_unreadable = |address: Address| unreadable.set(Some(address));
        let in_slots = || self.all_in_slots(keyspace, hash, view, &range_deletes, note_unreadable);
        let mut found = self.search_bucket_or_slots(hash, in_bucket, in_slots);
        // An unreadable entry may be the newest. Return it, so that its read fails: an error is better than a
        // wrong entry.
        if let Some(version) = unreadable.get().and_then(|address| self.version_at(address)) {
            return Some((keyspace.hashes(), Arc::from(keyspace.hash_key(key_hash)), version));
        }
        self.sort_by_write_order(&mut found);
        let LiveEntry { space, key, version } = found.pop()?;
        Some((space, key, version))
    }

    /// Sorts entries so that the most recently written entry comes last.
    fn sort_by_write_order(&self, entries: &mut [LiveEntry]) {
        if entries.iter().all(|entry| entry.log_offset().is_some()) {
            // The log is in the order of the writes. A rank would cost a walk through the frame of the
            // commit.
            entries.sort_by_key(LiveEntry::log_offset);
        } else if entries.len() > 1 {
            entries.sort_by_cached_key(|entry| self.rank(&entry.version));
        }
    }

    /// The live entries of a collision bucket that may be the newest in their keyspace. The search visits the
    /// keys from the most recent write backward. For a key that was written after the view, the view sees an
    /// older version of unknown age, so the search continues. It ends at the first other live key.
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
    /// Outside a collision bucket, it omits unreadable entries.
    pub(crate) fn all_with_hash_in(
        &self,
        keyspace: Keyspace,
        key_hash: u64,
        view: View,
    ) -> Vec<(Space, Arc<[u8]>)> {
        let hash = keyspace.mixed(key_hash);
        let range_deletes = self.range_tombstones();
        let in_bucket = |bucket: &Bucket| self.all_in_bucket(bucket, keyspace, view, &range_deletes);
        let ignore_unreadable = |_: Address| ();
        let in_slots = || self.all_in_slots(keyspace, hash, view, &range_deletes, ignore_unreadable);
        let found = self.search_bucket_or_slots(hash, in_bucket, in_slots);
        found.into_iter().map(|entry| (entry.space, entry.key)).collect()
    }

    /// All live entries of a keyspace in a collision bucket.
    fn all_in_bucket(
        &self,
        bucket: &Bucket,
        keyspace: Keyspace,
        view: View,
        range_deletes: &RangeTombstoneSet,
    ) -> Vec<LiveEntry> {
        let mut live = Vec::new();
        for ((space, key), address) in bucket.by_rank() {
            if let Some(version) = self.visible((*space, key), address, view, range_deletes)
                && space.keyspace(key) == keyspace
            {
                live.push(LiveEntry { space: *space, key: Arc::clone(key), version });
            }
        }
        live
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
        let mut newest: Option<(Rank, LiveEntry)> = None;
        for space in [keyspace.keys(), keyspace.hashes()] {
            self.each(space, Some(&view), bounds, Direction::Forward, &mut |key, addresses| {
                if let Some(version) = self.row((space, key), addresses, view, &range_deletes) {
                    let rank = self.rank(&version);
                    if newest.as_ref().is_none_or(|(newest_rank, _)| *newest_rank < rank) {
                        newest = Some((rank, LiveEntry { space, key: Arc::from(key), version }));
                    }
                }
                ControlFlow::Continue(())
            });
        }
        let (_, LiveEntry { space, key, version }) = newest?;
        Some((space, key, version))
    }

    /// Whether a key was not written after `view`, which must be in use.
    pub(crate) fn is_unchanged(&self, space: Space, key: &[u8], hash: u64, view: View) -> bool {
        let range_deletes = self.range_tombstones();
        // The view is in use, so the index still has every later tombstone. A key without an entry was
        // therefore not written since. `is_missed` is true only in a test that plants this bug.
        let is_missed = |newest: &Version| newest.is_tombstone() && planted(Bug::DeleteMissed);
        let Some(newest) = self.newest(space, key, hash).filter(|newest| !is_missed(newest)) else {
            return true;
        };
        match newest.visibility((space, key), view, &range_deletes) {
            Visibility::TooNew => false,
            Visibility::Live => {
                let is_range_deleted_later = range_deletes.since(space, key, newest.commit_position, view);
                !is_range_deleted_later
            }
            // A range delete does not change an absent key.
            Visibility::Dead => true,
        }
    }

    /// Whether `one` was written after `other`; `None` if compaction has moved either since its lookup.
    fn is_newer(&self, one: &Version, other: &Version) -> Option<bool> {
        if let (CommitPosition::Offset(one), CommitPosition::Offset(other)) =
            (one.commit_position, other.commit_position)
        {
            return Some(one > other);
        }
        let is_newer = self.rank(one) > self.rank(other);
        // The rank of a moved entry is unknown at its old address, so the comparison may be wrong.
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
        let mut previous_addresses = None;
        loop {
            let keyed = find(keyspace.keys(), &keyspace.full(key));
            let hash_only = find(keyspace.hashes(), &keyspace.hash_key(hash));
            let (Some((_, keyed_version)), Some((_, hash_only_version))) = (keyed, hash_only) else {
                return keyed.or(hash_only);
            };
            // An unreadable entry may be the newer one, and its read reports the damage.
            if !keyed_version.is_readable() {
                return keyed;
            }
            let addresses = Some([keyed_version.address, hash_only_version.address]);
            match self.is_newer(&hash_only_version, &keyed_version) {
                Some(true) => return hash_only,
                Some(false) => return keyed,
                // The retry has found the same addresses, so another retry would not help.
                None if addresses == previous_addresses => return keyed,
                // Compaction has moved an entry. Look both up again.
                None => previous_addresses = addresses,
            }
        }
    }

    /// The position of a version in the order of all writes, or the lowest rank if its frame is unreadable.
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
            // A reader need not register its view, so the oldest snapshot may have passed `view`. A merge may
            // then have dropped the right version and kept an older one, which must not be returned.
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
    fn search_bucket_or_slots<R>(
        &self,
        hash: u64,
        in_bucket: impl Fn(&Bucket) -> R,
        in_slots: impl Fn() -> R,
    ) -> R {
        if let Some(found) = self.buckets.read(hash, &in_bucket) {
            return found;
        }
        let found = in_slots();
        // The keys may have moved into a new bucket since the first check, so check again.
        self.buckets.read(hash, &in_bucket).unwrap_or(found)
    }

    /// One attempt of [`Self::see_newest`]. Returns `Break` with the result, or `Continue` if the lookup must
    /// start again because the entry may have moved.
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
            let is_match = self.entries.show(address, |entry| {
                let is_match = entry.is(space, key);
                if entry.is_damaged {
                    unreadable = Some(address);
                }
                if is_match {
                    newest = Some(see(address, entry));
                }
                is_match
            });
            match is_match {
                Some(true) => return true,
                Some(false) => has_other_entry = true,
                // The segment of the candidate is gone.
                None => is_stale |= dangling.is_first_miss(address),
            }
            false
        });
        if found.is_some() {
            return ControlFlow::Break(newest);
        }
        // Compaction may have moved the entry, or the key may have moved into a new collision bucket.
        if is_stale || self.buckets.has(hash) {
            return ControlFlow::Continue(());
        }
        if has_other_entry {
            newest = self.see_damaged_candidate(hash, unreadable, see);
        }
        ControlFlow::Break(newest)
    }

    /// Checks a miss for damage. An unreadable candidate, or a candidate whose key was corrupted, may be the
    /// entry of the sought key, and an error is better than "absent". `see` gets that entry flagged as
    /// damaged, so that no caller takes its contents for the value of the key. Returns `None` if there is no
    /// such entry.
    fn see_damaged_candidate<R>(
        &self,
        hash: u64,
        unreadable: Option<Address>,
        see: &mut impl FnMut(Address, &Entry<'_>) -> R,
    ) -> Option<R> {
        let hash_of = |address| self.entries.show(address, |entry| entry.hash());
        let address = unreadable.or_else(|| self.slots.misplaced(hash, hash_of))?;
        self.entries.show(address, |entry| see(address, &Entry { value: None, is_damaged: true, ..*entry }))
    }

    /// The version of a key that a view sees when the newest version is too new for the view.
    pub(super) fn find_older(&self, space: Space, key: &[u8], view: View) -> Option<Version> {
        let range_deletes = self.range_tombstones();
        // The answer is `None` if the entry is gone or damaged.
        let is_too_new = |address| {
            #[cfg(any(test, feature = "sim"))]
            crate::env::sim::steps::count();
            let answer = self.entries.show(address, |entry| {
                if entry.is_damaged { None } else { Some(!view.includes(entry.commit_position)) }
            });
            answer.flatten()
        };
        if let Some(address) = self.ordered(space).search_version(key, &self.keys_of(space), is_too_new) {
            return self.row((space, key), &[address], view, &range_deletes);
        }
        // The binary search found no version, or met an entry that it could not read. Try all versions in
        // turn.
        let addresses = self.ordered(space).versions(key, &self.keys_of(space));
        #[cfg(any(test, feature = "sim"))]
        for _ in &addresses {
            crate::env::sim::steps::count();
        }
        self.row((space, key), &addresses, view, &range_deletes)
    }

    /// The live version that a view sees among these versions of a key, which come newest first. The caller
    /// must take `range_deletes` before it looks up `addresses`.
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

    /// Reads the versions of a key at `addresses`, newest first, and returns the result of `select` for them.
    ///
    /// The versions end early at an address whose segment is gone. If compaction has moved that entry,
    /// `select` runs again with the new addresses. Otherwise the first result stands: the missing version hid
    /// the older ones, and only views below the oldest snapshot could see them.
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
            let latest_addresses = self.ordered(space).versions(key, &self.keys_of(space));
            if *addresses == *latest_addresses {
                // Compaction removed the segment without moving the entry, so no view needs it.
                return selected;
            }
            addresses = Cow::Owned(latest_addresses);
        }
    }

    /// Steps 2 and 3 for a key whose newest version is at `address`: returns its live version at `view`. If
    /// compaction has moved that entry, the ordered index supplies its new address.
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

    /// The live entries of a hash without a collision bucket. Calls `on_unreadable` with each damaged
    /// candidate.
    fn all_in_slots(
        &self,
        keyspace: Keyspace,
        hash: u64,
        view: View,
        range_deletes: &RangeTombstoneSet,
        on_unreadable: impl Fn(Address),
    ) -> Vec<LiveEntry> {
        let live_entry = |Candidate { space, key, address }: Candidate| {
            let version = self.visible((space, &key), address, view, range_deletes)?;
            Some(LiveEntry { space, key, version })
        };
        self.keys_in_slots(keyspace, hash, on_unreadable).into_iter().filter_map(live_entry).collect()
    }

    /// The keys of a keyspace that the hash index holds under `hash`, each once, whether live or not.
    fn keys_in_slots(
        &self,
        keyspace: Keyspace,
        hash: u64,
        on_unreadable: impl Fn(Address),
    ) -> Vec<Candidate> {
        let mut dangling = DanglingAddresses::default();
        loop {
            let mut candidates: Vec<Candidate> = Vec::new();
            let mut is_stale = false;
            self.slots.candidates(hash, |address| {
                let shown = self.entries.show(address, |entry| {
                    if entry.is_damaged {
                        on_unreadable(address);
                    } else if entry.space.keyspace(entry.key) == keyspace && entry.hash() == hash {
                        // The hash index may report a key twice while the writer moves its slot.
                        let is_repeat = candidates
                            .iter()
                            .any(|seen| seen.space == entry.space && *seen.key == *entry.key);
                        if !is_repeat {
                            candidates.push(Candidate {
                                space: entry.space,
                                key: Arc::from(entry.key),
                                address,
                            });
                        }
                    }
                });
                if shown.is_none() {
                    is_stale |= dangling.is_first_miss(address);
                }
            });
            if !is_stale {
                return candidates;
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
