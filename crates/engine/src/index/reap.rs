//! Counts the live keys, and takes expired ones out of that count.
//!
//! Invariant: expiries are handled in slices, so their memory does not depend on how many keys expire at once.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::entries::{Entries, Look};
use super::expiry::{Accounts, Deadline, Expiry, Forgotten, Multiset};
use super::state::{Index, SLICE, WHOLE};
use super::version::Version;
use crate::env::lock::Mutex;
use crate::format::address::Address;
use crate::format::bytes::length_u64;
use crate::format::space::Space;
use crate::numbers::Timestamp;

impl<E: Entries> Index<E> {
    /// How many keys of the store's own keyspace are live at `now`, hash-only ones included. Exact: every commit applied so far counts as a
    /// whole, and what has expired does not count, whether or not anyone touched it. Costs what has expired since
    /// the last call. Waits while the deadlines of a commit are entered.
    pub(crate) fn len(&self, now: Timestamp) -> u64 {
        loop {
            self.reap(now);
            let accounts = self.accounts();
            // A commit may have come since.
            if !accounts.is_due(now) {
                return accounts.live();
            }
        }
    }

    /// How many keys all namespaces have together, some of which may have expired.
    pub(crate) fn named_len(&self) -> u64 {
        self.named_accounts().live()
    }

    /// Takes what has expired at `now` out of the count, and says how many keys that were. Costs what has expired.
    pub(crate) fn reap(&self, now: Timestamp) -> u64 {
        if !self.accounts().is_due(now) && !self.named_accounts().is_due(now) {
            return 0;
        }
        // Held so that expiries are told in order, and before anything is put again under their keys.
        let _writer = self.writer();
        let mut count = 0;
        for accounts in [&self.accounts, &self.named_accounts] {
            while let reaped @ 1.. = self.reap_slice(accounts, now) {
                count += length_u64(reaped);
            }
        }
        count
    }

    /// Reaps some keys of these accounts. Returns their number.
    fn reap_slice(&self, accounts: &Mutex<Accounts>, now: Timestamp) -> usize {
        let reaped = accounts.lock().expect(WHOLE).reap(now, SLICE);
        self.fetch_expired(&reaped);
        let tells = self.accounts().expiry_log.is_on();
        let (mut told, mut sized) = (Vec::new(), Vec::with_capacity(reaped.len()));
        for same in reaped.chunk_by(|one, next| one == next) {
            let newest = self.newest_until(same[0]);
            let bytes = newest.iter().map(|version| version.bytes).max().unwrap_or(0);
            sized.extend(same.iter().map(|deadline| (*deadline, bytes)));
            for version in newest.iter().filter(|_| tells) {
                let key = self.entries.show(version.address, |entry| {
                    let is_told = matches!(entry.space, Space::Keys | Space::Named);
                    is_told.then(|| (entry.space, Bytes::copy_from_slice(entry.key)))
                });
                told.extend(key.flatten().map(|key| (key, same[0])));
            }
        }
        let mut lapsing = accounts.lock().expect(WHOLE);
        sized.into_iter().for_each(|(deadline, bytes)| lapsing.lapse(deadline, bytes));
        drop(lapsing);
        let mut own = self.accounts();
        told.into_iter().for_each(|(key, deadline)| own.tell(key, deadline));
        self.told.store(own.expiry_log.end(), Ordering::Release);
        reaped.len()
    }

    /// Merges long runs of deadlines, once. Returns whether there were any.
    pub(super) fn merge_deadlines(&self) -> bool {
        let mut is_merged = false;
        for accounts in [&self.accounts, &self.named_accounts] {
            is_merged |= self.merge_set(accounts, |accounts| &mut accounts.deadlines);
            is_merged |= self.merge_set(accounts, |accounts| &mut accounts.expired);
        }
        is_merged
    }

    /// Merges long runs in one set of the accounts, without a lock. Returns whether there were any.
    fn merge_set<const N: usize>(
        &self,
        accounts: &Mutex<Accounts>,
        set: fn(&mut Accounts) -> &mut Multiset<N>,
    ) -> bool {
        let Some(inputs) = set(&mut accounts.lock().expect(WHOLE)).plan_merge() else { return false };
        let mut merge = inputs.merge(self.entries.scratch());
        // Commits wait for the last step, so most removals are repeated before it.
        let later = set(&mut accounts.lock().expect(WHOLE)).snapshot();
        merge.follow(&later);
        set(&mut accounts.lock().expect(WHOLE)).finish_merge(merge);
        true
    }

    /// The first deadline after `now` in any keyspace. Costs what has expired.
    pub(crate) fn next_deadline(&self, now: Timestamp) -> Option<Timestamp> {
        self.reap(now);
        let own = self.accounts().next_deadline();
        own.into_iter().chain(self.named_accounts().next_deadline()).min()
    }

    /// Whether to remember from now on which keys expire.
    pub(crate) fn tell_expiries(&self, on: bool) {
        self.accounts().expiry_log.turn(on);
    }

    /// How many expiries were ever told.
    pub(crate) fn expiries_told(&self) -> u64 {
        self.told.load(Ordering::Acquire)
    }

    /// An expiry by its number.
    pub(crate) fn told_expiry(&self, number: u64) -> Result<Option<Expiry>, Forgotten> {
        self.accounts().expiry_log.get(number)
    }

    /// Asks for the slots and entries of these keys, so that the waits for memory and disk overlap.
    pub(super) fn fetch_expired(&self, deadlines: &[Deadline]) {
        if deadlines.len() > 1 {
            deadlines.iter().for_each(|deadline| self.slots.fetch(deadline.hash));
            let mut addresses = Vec::with_capacity(deadlines.len());
            for deadline in deadlines {
                self.slots.candidates(deadline.hash, |address| addresses.push(address));
            }
            // Keys that expire together were mostly written together. In this order the log is read ahead.
            addresses.sort_unstable();
            let mut look = self.entries.look();
            addresses.into_iter().for_each(|address| look.fetch(address));
        }
    }

    /// The newest versions of the keys with a hash that have this deadline, mostly one or none.
    pub(super) fn newest_until(&self, deadline: Deadline) -> Vec<Version> {
        let Deadline { at, hash } = deadline;
        let mut held = Vec::new();
        let crowded =
            self.crowds.read(hash, |crowd| held.extend(crowd.by_rank().map(|(_, address)| address)));
        if crowded.is_none() {
            self.slots.candidates(hash, |address| held.push(address));
        }
        let newest = |address: Address| {
            let shown = self.entries.show(address, |entry| {
                let is_it = !entry.is_damaged && entry.hash() == hash;
                is_it.then(|| Version::of(address, entry))
            });
            shown.flatten().filter(|version| version.deadline() == Some(at))
        };
        held.into_iter().filter_map(newest).collect()
    }
}
