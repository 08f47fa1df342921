//! Expires keys, and answers how many keys are live.
//!
//! A key expires without a commit: reads treat it as absent from its deadline on. The index catches up later,
//! when it reaps the key. Counts, garbage collection and background tasks call [`Index::reap`], which takes
//! these steps for each slice of expired keys:
//!
//! 1. The keys leave the count of live keys. The index knows only the deadline, hash and keyspace of each.
//! 2. Their newest versions are looked up by hash, and read from the log.
//! 3. Their sizes leave the totals that a size bound limits, and they are set aside for garbage collection.
//! 4. If a watch is open, the keys enter the *expiry log*, a list of recent expiries in memory.
//!
//! Reaping takes two locks. It holds the writer lock (`writer`) throughout, so no commit changes the index
//! meanwhile. It holds the lock of the live keys (`live_keys`) only briefly, and not while it reads the log.
//!
//! This file also has the other calls on the live keys: it assigns the counts to each published commit, and
//! merges the sets of deadlines in the background.
//!
//! Invariant: expiries are handled in slices, so their memory does not depend on how many keys expire at
//! once.

use std::ops::RangeInclusive;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::entries::{Entries, LogReader};
use super::expiry::{Deadline, Expiry, Forgotten, LiveKeys, Multiset, Sizes};
use super::state::{Index, SLICE};
use super::version::{Version, View};
use crate::format::address::Address;
use crate::format::bytes::length_u64;
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;
use crate::numbers::{Sequence, Timestamp};

/// The sizes of a slice of reaped keys, as read from the log.
struct ReapedVersions {
    /// The size with which each version counted towards a size bound.
    sizes: Vec<(Deadline, u64)>,
    /// The bytes that each version takes on disk.
    disk_bytes: Vec<(Deadline, u64)>,
    /// The keys for the expiry log. Empty while that log is off.
    keys: Vec<((Space, Bytes), Deadline)>,
}

impl<E: Entries> Index<E> {
    /// The number of live keys of a keyspace at `now`, including hash-only keys.
    ///
    /// The count is exact: it includes only whole commits, and no expired key. The cost is proportional to
    /// the keys that expired since the last call. Waits while a commit adds its deadlines.
    pub(crate) fn len_in(&self, keyspace: Keyspace, now: Timestamp) -> u64 {
        loop {
            self.reap(now);
            let live_keys = self.live_keys();
            // A commit may have added expired keys in between.
            if !live_keys.is_due(now) {
                return live_keys.counts.live(keyspace);
            }
        }
    }

    /// [`Self::len_in`] for the default keyspace.
    #[cfg(all(test, not(loom)))]
    pub(super) fn len(&self, now: Timestamp) -> u64 {
        self.len_in(Keyspace::OWN, now)
    }

    /// The number of keys that a view sees in a keyspace, if it is known without a scan.
    pub(crate) fn recorded_len(&self, keyspace: Keyspace, view: View) -> Option<u64> {
        self.live_keys().live_at(keyspace, view)
    }

    /// The number of keys in all keyspaces. It may include expired keys and keys of dropped namespaces.
    pub(crate) fn total_len(&self) -> u64 {
        self.live_keys().counts.total()
    }

    /// The number of keys in all keyspaces that were not dropped. It may include expired keys.
    pub(crate) fn total_len_without_dropped(&self) -> u64 {
        self.live_keys().counts.total_without_dropped()
    }

    /// Takes a dropped namespace out of the totals. Its entries stay in the index until maintenance sweeps
    /// them.
    pub(crate) fn mark_dropped(&self, keyspace: Keyspace) {
        let mut live_keys = self.live_keys();
        live_keys.counts.mark_dropped(keyspace);
        live_keys.sizes.mark_dropped(keyspace);
    }

    /// Reads the sizes of the live entries. They include expired keys until they are reaped.
    pub(crate) fn with_sizes<T>(&self, read: impl FnOnce(&Sizes) -> T) -> T {
        // Another thread may be in the middle of reaping.
        let _writer = self.writer();
        read(&self.live_keys().sizes)
    }

    /// Assigns the current counts to the commit `sequence`, before it is published. `is_pinned` says whether
    /// a view in use reads at any commit in the given range.
    ///
    /// This also discards older data that no such view needs: saved counts and empty spans.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn publish_counts(
        &self,
        sequence: Sequence,
        is_pinned: impl Fn(&RangeInclusive<Sequence>) -> bool,
    ) {
        for ordered in [&self.keys, &self.named] {
            ordered.sweep_empty_spans(|commit| is_pinned(&(commit..=commit)));
        }
        self.live_keys().counts.publish(sequence, is_pinned);
    }

    /// Removes the keys that have expired at `now` from the count, and returns their number. The cost is
    /// proportional to that number.
    pub(crate) fn reap(&self, now: Timestamp) -> u64 {
        let is_due = {
            let mut live_keys = self.live_keys();
            live_keys.expiry_log.advance(now);
            live_keys.is_due(now)
        };
        if !is_due {
            return 0;
        }
        // The lock keeps the expiries in order, and before any later write to their keys.
        let _writer = self.writer();
        let mut count = 0;
        loop {
            let reaped = self.reap_slice(now);
            if reaped == 0 {
                break;
            }
            count += length_u64(reaped);
        }
        // This comes last, because the sizes ignore all changes to entries that expire up to this time.
        let sizes = &mut self.live_keys().sizes;
        sizes.expired_until = sizes.expired_until.max(now);
        count
    }

    /// Whether a key of the keyspace may have expired after `since` and up to `now`. Only `false` is certain.
    pub(crate) fn may_have_expired(&self, keyspace: Keyspace, since: Timestamp, now: Timestamp) -> bool {
        let live_keys = self.live_keys();
        live_keys.counts.has_reaped_after(keyspace, since) || live_keys.is_due(now)
    }

    /// Reaps one slice of keys. Returns their number.
    fn reap_slice(&self, now: Timestamp) -> usize {
        let reaped = self.live_keys().reap(now, SLICE);
        self.prefetch_expired(&reaped);
        let versions = self.read_reaped(&reaped);

        let mut live_keys = self.live_keys();
        for (deadline, size) in versions.sizes {
            let change = size.cast_signed().wrapping_neg();
            live_keys.sizes.add_expiring(deadline.keyspace, deadline.at, change);
        }
        for (deadline, bytes) in versions.disk_bytes {
            live_keys.hold_expired(deadline, bytes);
        }
        for (key, deadline) in versions.keys {
            live_keys.log_expiry(key, deadline);
        }
        self.logged_expiries.store(live_keys.expiry_log.end(), Ordering::Release);
        reaped.len()
    }

    /// Reads the newest versions of reaped keys from the log. `reaped` is sorted.
    fn read_reaped(&self, reaped: &[Deadline]) -> ReapedVersions {
        let is_logging = self.live_keys().expiry_log.is_on();
        let mut versions = ReapedVersions {
            sizes: Vec::with_capacity(reaped.len()),
            disk_bytes: Vec::with_capacity(reaped.len()),
            keys: Vec::new(),
        };
        // Keys with the same deadline, hash and keyspace cannot be told apart, so one lookup serves them all.
        for alike in reaped.chunk_by(|one, next| one == next) {
            let deadline = alike[0];
            let newest = self.newest_with_deadline(deadline);
            for version in newest.iter().take(alike.len()) {
                versions.sizes.push((deadline, version.size));
            }
            // Every reaped key must be held for garbage collection, even if its version was not found. The
            // keys cannot be told apart, so each is held with the bytes of the largest version, or with 0.
            let largest_bytes = newest.iter().map(|version| version.bytes).max().unwrap_or(0);
            versions.disk_bytes.extend(std::iter::repeat_n((deadline, largest_bytes), alike.len()));
            if is_logging {
                let keys = newest.iter().filter_map(|version| self.key_for_expiry_log(version.address));
                versions.keys.extend(keys.map(|key| (key, deadline)));
            }
        }
        versions
    }

    /// The space and the key of an entry. Returns `None` if the entry has no user's key, or its segment is
    /// gone.
    fn key_for_expiry_log(&self, address: Address) -> Option<(Space, Bytes)> {
        self.entries.show(address, |entry| {
            let is_logged = matches!(entry.space, Space::Keys | Space::Named);
            is_logged.then(|| (entry.space, Bytes::copy_from_slice(entry.key)))
        })?
    }

    /// Runs one round of background merges in the two sets of deadlines: of live keys, and of reaped keys.
    /// Returns whether it merged any.
    pub(super) fn merge_deadlines(&self) -> bool {
        let merged_deadlines = self.merge_set(|live_keys| &mut live_keys.deadlines);
        let merged_expired = self.merge_set(|live_keys| &mut live_keys.expired);
        merged_deadlines || merged_expired
    }

    /// Merges long runs of the multiset that `set` selects. Returns whether it merged any. Each call of
    /// `live_keys` holds the lock for one statement, so the merge itself runs without the lock.
    fn merge_set<const N: usize>(&self, set: fn(&mut LiveKeys) -> &mut Multiset<N>) -> bool {
        let Some(inputs) = set(&mut self.live_keys()).plan_merge() else { return false };
        let mut merge = inputs.merge(self.entries.scratch());
        // Items have left the inputs meanwhile, and must leave the output too. `finish_merge` would do that
        // under the lock while commits wait, so catch up with most removals first.
        let later = set(&mut self.live_keys()).snapshot();
        merge.follow(&later);
        set(&mut self.live_keys()).finish_merge(merge);
        true
    }

    /// The first deadline after `now` in any keyspace. Reaps the expired keys first.
    pub(crate) fn next_deadline(&self, now: Timestamp) -> Option<Timestamp> {
        self.reap(now);
        self.live_keys().next_deadline()
    }

    pub(crate) fn start_expiry_log(&self) {
        self.live_keys().expiry_log.start();
    }

    /// Turns the expiry log off, and clears it.
    pub(crate) fn stop_expiry_log(&self) {
        self.live_keys().expiry_log.stop();
    }

    /// The number of expiries that were ever logged, which is also the number of the next one. Takes no lock.
    pub(crate) fn expiry_log_end(&self) -> u64 {
        self.logged_expiries.load(Ordering::Acquire)
    }

    /// The expiry with this number; `None` if it has not happened yet, and an error if the log has dropped
    /// it.
    pub(crate) fn logged_expiry(&self, number: u64) -> Result<Option<Expiry>, Forgotten> {
        self.live_keys().expiry_log.get(number)
    }

    /// Prefetches the slots and entries of these keys, so that the waits for memory and disk overlap.
    pub(super) fn prefetch_expired(&self, deadlines: &[Deadline]) {
        if deadlines.len() <= 1 {
            return;
        }
        for deadline in deadlines {
            self.slots.fetch(deadline.hash);
        }
        let mut addresses = Vec::with_capacity(deadlines.len());
        for deadline in deadlines {
            self.slots.candidates(deadline.hash, |address| addresses.push(address));
        }
        // Keys that expire together were usually written together. In address order, readahead works.
        addresses.sort_unstable();
        let mut reader = self.entries.reader();
        for address in addresses {
            reader.fetch(address);
        }
    }

    /// The newest versions that have this hash, keyspace and deadline. Usually there is at most one.
    pub(super) fn newest_with_deadline(&self, deadline: Deadline) -> Vec<Version> {
        let Deadline { at, hash, keyspace } = deadline;
        let version_if_matching = |address: Address| {
            let with_hash = self.entries.show(address, |entry| {
                if entry.is_damaged {
                    return None;
                }
                let is_match = entry.hash() == hash && entry.space.keyspace(entry.key) == keyspace;
                is_match.then(|| Version::of(address, entry))
            });
            with_hash.flatten().filter(|version| version.deadline() == Some(at))
        };
        self.candidates_for(hash).into_iter().filter_map(version_if_matching).collect()
    }

    /// The addresses of the newest versions that may have this hash: from its collision bucket if it has one,
    /// and otherwise from the hash index.
    fn candidates_for(&self, hash: u64) -> Vec<Address> {
        let in_bucket: Option<Vec<Address>> =
            self.buckets.read(hash, |bucket| bucket.by_rank().map(|(_, address)| address).collect());
        if let Some(addresses) = in_bucket {
            return addresses;
        }
        let mut addresses = Vec::new();
        self.slots.candidates(hash, |address| addresses.push(address));
        addresses
    }
}
