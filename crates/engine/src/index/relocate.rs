//! The interface for compaction: which entries are still needed, and the relocation of the copied ones.
//!
//! Invariant: an entry reported as unneeded stays unneeded, because a replaced and dropped version never
//! returns.

use std::ops::Range;

use super::entries::{Entries, Entry, LogReader};
use super::state::Index;
use super::version::{Extent, VersionKind};
use crate::format::address::Address;
use crate::format::space::Space;

/// An entry that compaction has copied.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Move {
    pub(crate) from: Address,
    pub(crate) to: Address,
    /// The copy is a tombstone that the index has dropped already. The runs may still hold an older version of its
    /// key, which would reappear without the tombstone.
    pub(crate) only_hides: bool,
}

/// The facts about a copy that its relocation needs.
struct CopiedEntry {
    /// The position of its [`Move`] in the list of moves.
    number: usize,
    space: Space,
    key: Range<usize>,
    hash: u64,
    bytes: u64,
    is_tombstone: bool,
    is_readable: bool,
    is_newest: bool,
}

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
            for (hash, _) in slice {
                self.slots.fetch(*hash);
            }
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
        for space in spaces {
            space.sample(step, length, show);
        }
        step
    }

    /// Calls `show` with the address of every version of a space. Does not read the log.
    pub(crate) fn each_address(&self, space: Space, mut show: impl FnMut(Address)) {
        for run in self.ordered(space).all().iter() {
            for address in run.addresses() {
                show(address);
            }
        }
    }

    /// Calls `read` with the entry at `address`. Returns `None` if its segment was removed.
    pub(crate) fn show<R>(&self, address: Address, read: impl FnOnce(&Entry<'_>) -> R) -> Option<R> {
        self.entries.show(address, read)
    }

    /// Records a few moves under one hold of the lock. It is fastest if they are in key order.
    ///
    /// Calls `count_live` with the position and the new size of each move whose version the index holds. The index
    /// will never report the other copies as dropped.
    pub(crate) fn relocate(&self, moves: &[Move], mut count_live: impl FnMut(usize, u64)) {
        let mut keys = Vec::new();
        let mut copies = self.read_copies(moves, &mut keys);
        for copy in &copies {
            self.slots.fetch(copy.hash);
        }
        let key = |copy: &CopiedEntry| &keys[copy.key.clone()];
        let mut garbage = self.writer();
        // Update the garbage queue, and keep only the copies that the index needs.
        copies.retain_mut(|copy| {
            let Move { from, to, only_hides } = moves[copy.number];
            if only_hides {
                return true;
            }
            copy.is_newest = copy.is_readable && self.is_newest(copy.space, key(copy), copy.hash, from);
            // A dropped version may stay in the ordered index until a merge removes it.
            if !copy.is_newest && !garbage.holds(from) {
                return false;
            }
            if !copy.is_newest || copy.is_tombstone {
                garbage.relocate(from, Extent { address: to, bytes: copy.bytes });
            }
            count_live(copy.number, copy.bytes);
            true
        });
        // As in a commit, the ordered index changes before the hash index.
        for copies in copies.chunk_by(|copy, next| copy.space == next.space) {
            let records =
                copies.iter().map(|copy| (key(copy), moves[copy.number].from, moves[copy.number].to));
            self.ordered(copies[0].space).relocate(records, &self.keys_of(copies[0].space));
        }
        for copy in copies.iter().filter(|copy| copy.is_newest) {
            let Move { from, to, .. } = moves[copy.number];
            let in_bucket =
                self.buckets.change(copy.hash, |bucket| bucket.replace(copy.space, key(copy), to));
            if in_bucket.is_none() {
                self.slots.replace(copy.hash, from, to);
            }
        }
    }

    /// Reads the copies, and appends their keys to `keys`.
    fn read_copies(&self, moves: &[Move], keys: &mut Vec<u8>) -> Vec<CopiedEntry> {
        let mut reader = self.entries.reader();
        let mut copies = Vec::with_capacity(moves.len());
        for moved in moves {
            reader.fetch(moved.to);
        }
        for (number, moved) in moves.iter().enumerate() {
            let mut add = |entry: &Entry<'_>| {
                keys.extend_from_slice(entry.key);
                copies.push(CopiedEntry {
                    number,
                    space: entry.space,
                    key: keys.len() - entry.key.len()..keys.len(),
                    hash: entry.hash(),
                    bytes: entry.bytes,
                    is_tombstone: entry.kind == VersionKind::Tombstone,
                    is_readable: !entry.is_damaged,
                    is_newest: false,
                });
            };
            if let Some(entry) = reader.plain(moved.to) {
                add(&entry);
            } else {
                self.entries.show(moved.to, add);
            }
        }
        copies
    }

    /// Ends the relocations of a compaction, and frees the memory that they needed.
    pub(crate) fn moves_are_done(&self) {
        self.writer().moves_are_done();
    }
}
