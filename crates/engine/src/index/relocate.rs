//! The interface for compaction: which entries are still needed, and the relocation of the copied ones.
//!
//! Invariant: an entry reported as unneeded stays unneeded, because a replaced and dropped version never
//! returns.

use super::entries::{Entries, Entry, LogReader};
use super::ordered::{KeyWord, sort};
use super::state::Index;
use super::version::{Extent, VersionKind};
use crate::format::address::Address;
use crate::format::space::Space;

impl<E: Entries> Index<E> {
    /// Whether the entry at `address` is the newest version of its key. `false` is reliable only while no
    /// thread changes the index.
    pub(crate) fn is_newest(&self, space: Space, key: &[u8], hash: u64, address: Address) -> bool {
        match self.buckets.read(hash, |bucket| bucket.find(space, key)) {
            Some(newest) => newest == Some(address),
            None => self.slots.find(hash, |found| found == address).is_some(),
        }
    }

    /// Calls `report` for each pair of a hash and an address. The argument says whether the entry is the newest
    /// version of its key, or may still be visible to a view.
    pub(crate) fn check_needed(&self, entries: &[(u64, Address)], mut report: impl FnMut(bool)) {
        /// The number of entries that are checked under one hold of the lock.
        const SLICE: usize = 64;
        for slice in entries.chunks(SLICE) {
            slice.iter().for_each(|(hash, _)| self.slots.fetch(*hash));
            // The lock prevents page splits and new collision buckets, during which a lookup could miss an
            // entry.
            let mut garbage = self.writer();
            for &(hash, address) in slice {
                let is_newest = if self.buckets.has(hash) {
                    let newest = |entry: &Entry<'_>| self.is_newest(entry.space, entry.key, hash, address);
                    self.entries.show(address, newest).unwrap_or(false)
                } else {
                    self.slots.find(hash, |found| found == address).is_some()
                };
                report(is_newest || garbage.holds(address));
            }
        }
    }

    /// Indexes the queued garbage of these segments by address, holding the lock only briefly. Otherwise the
    /// first query would do it under the lock, and commits would wait for a pass over the whole history.
    pub(crate) fn expect_moves(&self, segment_slots: impl Iterator<Item = u32>) {
        /// The number of versions that are listed under one hold of the lock.
        const SLICE: usize = 4096;
        let segment_slots = segment_slots.map(|slot| usize::try_from(slot).expect("20 bits")).collect();
        let Some(mut address_index) = self.writer().new_address_index(segment_slots, self.entries.scratch())
        else {
            return;
        };
        while self.writer().list(&mut address_index, SLICE) {}
        address_index.sort();
        self.writer().adopt(address_index);
    }

    /// Keeps the coming relocations within the memory limit. Costs one merge after an open.
    pub(crate) fn prepare_moves(&self) {
        for space in Space::ALL {
            self.ordered(space).prepare_moves(&self.keys_of(space), &self.merge_filter_of(space));
        }
    }

    /// Prefetches these copies and their slots, so that the cache misses of their relocations overlap.
    pub(crate) fn fetch_copies(&self, copies: impl Iterator<Item = Address>) {
        let mut reader = self.entries.reader();
        let hash = |address| {
            reader.fetch(address);
            reader.plain(address).map(|entry| entry.hash())
        };
        let hashes: Vec<u64> = copies.filter_map(hash).collect();
        hashes.into_iter().for_each(|hash| self.slots.fetch(hash));
    }

    /// Records that compaction copied the entry at `from` to `to`. Returns the size of the copy, or `None` if
    /// no view needs the entry any more. See [`Index::relocate`].
    pub(crate) fn relocate_entry(&self, from: Address, to: Address) -> Option<u64> {
        self.entries
            .show(to, |entry| {
                let moved = self.relocate(entry.space, entry.key, entry.hash(), from, (to, entry.bytes));
                moved.then_some(entry.bytes)
            })
            .flatten()
    }

    /// Records that compaction copied an already dropped tombstone from `from` to `to`. The runs may still
    /// hold an older version of its key, which would reappear without the tombstone.
    pub(crate) fn relocate_hiding(&self, from: Address, to: Address) {
        self.entries.show(to, |entry| {
            let _writer = self.writer();
            self.ordered(entry.space).relocate(entry.key, from, to)
        });
    }

    /// Calls `show` with the addresses in about `count` evenly spread ranges of `length` keys. Returns the
    /// number of versions that each range represents. Does not read the log.
    pub(crate) fn sample_ranges(
        &self,
        count: usize,
        length: usize,
        show: &mut dyn FnMut(&[Address]),
    ) -> usize {
        let spaces = [&self.keys, &self.named];
        let step = (spaces.iter().map(|space| space.current_records()).sum::<usize>() / count).max(length);
        spaces.iter().for_each(|space| space.sample(step, length, show));
        step
    }

    /// Calls `show` with the address of every version of a space. Does not read the log.
    pub(crate) fn each_address(&self, space: Space, show: impl FnMut(Address)) {
        self.ordered(space).all().iter().flat_map(|run| run.addresses()).for_each(show);
    }

    /// Calls `read` with the entry at `address`. Returns `None` if its segment was removed.
    pub(crate) fn show<R>(&self, address: Address, read: impl FnOnce(&Entry<'_>) -> R) -> Option<R> {
        self.entries.show(address, read)
    }

    /// Sorts entries of one space by key. Each entry must start with [`KeyWord::of`] its key. Afterwards
    /// [`KeyWord::is_same_key`] identifies adjacent entries with equal keys.
    pub(crate) fn sort_by_key<T: Copy>(
        &self,
        space: Space,
        entries: &mut [T],
        address: impl Fn(&T) -> Address,
        key_word: impl Fn(&mut T) -> &mut KeyWord,
    ) {
        sort(entries, &self.keys_of(space), address, key_word);
    }

    /// Records that compaction copied the entry at `from` to `to`, where it takes `bytes`.
    ///
    /// Returns `false` and changes nothing if the index has no version at `from`. The index will then never
    /// report the copy as dropped.
    pub(crate) fn relocate(
        &self,
        space: Space,
        key: &[u8],
        hash: u64,
        from: Address,
        (to, bytes): (Address, u64),
    ) -> bool {
        let mut garbage = self.writer();
        let is_newest = self.is_newest(space, key, hash, from);
        let is_newest = is_newest && self.entries.show(to, |entry| entry.is(space, key)).unwrap_or(false);
        let is_tombstone = || self.entries.show(to, |entry| entry.kind == VersionKind::Tombstone);
        if !is_newest {
            // A dropped version may stay in the ordered index until a merge removes it.
            if !garbage.holds(from) {
                return false;
            }
            garbage.relocate(from, Extent { address: to, bytes });
        } else if is_tombstone().unwrap_or(false) {
            garbage.relocate(from, Extent { address: to, bytes });
        }
        // A merge may have removed the record already. Then there is nothing to update.
        self.ordered(space).relocate(key, from, to);
        if is_newest {
            let in_bucket = self.buckets.change(hash, |bucket| bucket.replace(space, key, to));
            in_bucket.unwrap_or_else(|| self.slots.replace(hash, from, to));
        }
        true
    }

    /// Ends the relocations of a compaction, and frees the memory that they needed.
    pub(crate) fn moves_are_done(&self) {
        self.writer().moves_are_done();
    }
}
