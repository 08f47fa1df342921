//! Reaps expired keys: removes them from the count of live keys, and reports them to watches.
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

    /// Takes a namespace out of the totals. Its entries stay until its sweep.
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

    /// Assigns the current counts to the commit `sequence`, before it is published. Older counts and gaps stay while
    /// `is_pinned` accepts their commits.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn publish_counts(
        &self,
        sequence: Sequence,
        is_pinned: impl Fn(&RangeInclusive<Sequence>) -> bool,
    ) {
        for ordered in [&self.keys, &self.named] {
            ordered.sweep_gaps(|commit| is_pinned(&(commit..=commit)));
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
        while let reaped @ 1.. = self.reap_slice(now) {
            count += length_u64(reaped);
        }
        let sizes = &mut self.live_keys().sizes;
        sizes.expired_until = sizes.expired_until.max(now);
        count
    }

    /// `false` if no newest version of the keyspace has a deadline after `since` and up to `now`.
    pub(crate) fn may_have_expired(&self, keyspace: Keyspace, since: Timestamp, now: Timestamp) -> bool {
        let live_keys = self.live_keys();
        live_keys.counts.has_reaped_after(keyspace, since) || live_keys.is_due(now)
    }

    /// Reaps one slice of keys. Returns their number.
    fn reap_slice(&self, now: Timestamp) -> usize {
        let reaped = self.live_keys().reap(now, SLICE);
        self.fetch_expired(&reaped);
        let is_logging = self.live_keys().expiry_log.is_on();
        let mut logged_expiries = Vec::new();
        // For each key: the bytes that its version takes in the log, and the size that it had under a bound.
        let mut held = Vec::with_capacity(reaped.len());
        let mut freed = Vec::with_capacity(reaped.len());
        for same in reaped.chunk_by(|one, next| one == next) {
            let newest = self.newest_until(same[0]);
            let bytes = newest.iter().map(|version| version.bytes).max().unwrap_or(0);
            freed.extend(same.iter().zip(&newest).map(|(deadline, version)| (*deadline, version.size)));
            held.extend(same.iter().map(|deadline| (*deadline, bytes)));
            if is_logging {
                for version in &newest {
                    if let Some(key) = self.key_for_expiry_log(version.address) {
                        logged_expiries.push((key, same[0]));
                    }
                }
            }
        }
        let mut live_keys = self.live_keys();
        for (deadline, size) in freed {
            live_keys.sizes.add_expiring(deadline.keyspace, deadline.at, size.cast_signed().wrapping_neg());
        }
        for (deadline, bytes) in held {
            live_keys.hold_expired(deadline, bytes);
        }
        for (key, deadline) in logged_expiries {
            live_keys.log_expiry(key, deadline);
        }
        self.logged_expiries.store(live_keys.expiry_log.end(), Ordering::Release);
        reaped.len()
    }

    /// The space and the key of an entry, if the expiry log records that space.
    fn key_for_expiry_log(&self, address: Address) -> Option<(Space, Bytes)> {
        self.entries.show(address, |entry| {
            let is_logged = matches!(entry.space, Space::Keys | Space::Named);
            is_logged.then(|| (entry.space, Bytes::copy_from_slice(entry.key)))
        })?
    }

    /// Runs one round of merges of long runs of deadlines. Returns whether it merged any.
    pub(super) fn merge_deadlines(&self) -> bool {
        let merged_deadlines = self.merge_set(|live_keys| &mut live_keys.deadlines);
        let merged_expired = self.merge_set(|live_keys| &mut live_keys.expired);
        merged_deadlines || merged_expired
    }

    /// Merges long runs of one multiset, without holding the lock. Returns whether it merged any.
    fn merge_set<const N: usize>(&self, set: fn(&mut LiveKeys) -> &mut Multiset<N>) -> bool {
        let Some(inputs) = set(&mut self.live_keys()).plan_merge() else { return false };
        let mut merge = inputs.merge(self.entries.scratch());
        // Commits wait for the last step, so most removals are repeated before it.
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

    /// Turns the expiry log on or off.
    pub(crate) fn log_expiries(&self, on: bool) {
        self.live_keys().expiry_log.set_enabled(on);
    }

    /// The number of expiries that were ever logged.
    pub(crate) fn expiry_log_end(&self) -> u64 {
        self.logged_expiries.load(Ordering::Acquire)
    }

    /// An expiry by its number.
    pub(crate) fn logged_expiry(&self, number: u64) -> Result<Option<Expiry>, Forgotten> {
        self.live_keys().expiry_log.get(number)
    }

    /// Prefetches the slots and entries of these keys, so that the waits for memory and disk overlap.
    pub(super) fn fetch_expired(&self, deadlines: &[Deadline]) {
        if deadlines.len() > 1 {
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
    }

    /// The newest versions that have this hash, keyspace and deadline. Usually there is at most one.
    pub(super) fn newest_until(&self, deadline: Deadline) -> Vec<Version> {
        let Deadline { at, hash, keyspace } = deadline;
        let mut candidates = Vec::new();
        let in_bucket =
            self.buckets.read(hash, |bucket| candidates.extend(bucket.by_rank().map(|(_, address)| address)));
        if in_bucket.is_none() {
            self.slots.candidates(hash, |address| candidates.push(address));
        }
        let newest = |address: Address| {
            let shown = self.entries.show(address, |entry| {
                let is_match =
                    !entry.is_damaged && entry.hash() == hash && entry.space.keyspace(entry.key) == keyspace;
                is_match.then(|| Version::of(address, entry))
            });
            shown.flatten().filter(|version| version.deadline() == Some(at))
        };
        candidates.into_iter().filter_map(newest).collect()
    }
}
