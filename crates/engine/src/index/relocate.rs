//! The part of the index that compaction calls: which entries are still needed, and where their copies lie.
//!
//! A version is *needed* if it is the newest of its key, or if it waits in the garbage queue. A compaction
//! takes these steps:
//!
//! 1. [`Index::expect_moves`] makes the garbage queue searchable by address.
//! 2. Compaction copies the needed entries into new segments. [`Index::check_needed`] tells which entries of
//!    a segment those are.
//! 3. [`Index::relocate`] gives the new addresses to the garbage queue and to both indexes.
//! 4. [`Index::moves_are_done`] frees the memory of the first step.
//!
//! Commits continue meanwhile, so a version may be dropped between its copy and its relocation. The writer
//! lock keeps them out of the index during one check or relocation. The lock owns the garbage queue, so its
//! guard is named `garbage` here.
//!
//! Compaction also copies some tombstones that are not needed in this sense (`Move::only_hides`). These get
//! their new addresses only in the ordered index.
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
    /// Whether the copy is a tombstone that only hides older versions. The hash index and the garbage queue
    /// have dropped it already. The runs of the ordered index may still hold an older version of its key,
    /// which would reappear without the tombstone.
    pub(crate) only_hides: bool,
}

/// The facts about a copy that its relocation needs.
struct CopiedEntry {
    /// The position of its [`Move`] in the list of moves.
    move_index: usize,
    space: Space,
    /// The place of its key in the buffer that holds the keys of all copies.
    key_range: Range<usize>,
    hash: u64,
    /// The size of the copy on disk.
    bytes: u64,
    is_tombstone: bool,
    is_readable: bool,
    /// Whether the hash index points to the original. This is found out later, under the writer lock.
    is_newest: bool,
}

impl CopiedEntry {
    #[inline]
    fn key<'k>(&self, key_buffer: &'k [u8]) -> &'k [u8] {
        &key_buffer[self.key_range.clone()]
    }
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

    /// Calls `report` once for each entry, in order, with `true` if the entry is needed. An entry is given by
    /// the hash of its key and its address.
    pub(crate) fn check_needed(&self, entries: &[(u64, Address)], mut report: impl FnMut(bool)) {
        /// The number of entries that are checked under one hold of the lock.
        const CHECKED_TOGETHER: usize = 64;
        for slice in entries.chunks(CHECKED_TOGETHER) {
            for (hash, _) in slice {
                self.slots.fetch(*hash);
            }
            // The lock prevents page splits and new collision buckets, during which a lookup could miss an
            // entry.
            let mut garbage = self.writer();
            for &(hash, address) in slice {
                // Only a collision bucket is searched by key, so only then must the entry be read.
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

    /// Builds an index by address over the queued garbage of these segments, unless one exists. It holds the
    /// writer lock only for short steps. Otherwise the first query would build that index under the lock, and
    /// commits would wait for a pass over the whole queue.
    pub(crate) fn expect_moves(&self, segment_slots: impl Iterator<Item = u32>) {
        /// The number of versions that are listed under one hold of the lock.
        const LISTED_TOGETHER: usize = 4096;
        let segment_slots = segment_slots.map(|slot| usize::try_from(slot).expect("20 bits")).collect();
        let Some(mut address_index) = self.writer().new_address_index(segment_slots, self.entries.scratch())
        else {
            return;
        };
        let mut has_more = true;
        while has_more {
            has_more = self.writer().list(&mut address_index, LISTED_TOGETHER);
        }
        address_index.sort();
        self.writer().adopt(address_index);
    }

    /// Keeps the coming relocations within the memory limit. A relocation in a run that is mapped from a
    /// checkpoint copies a page into memory. If too little memory is left for those copies, this rewrites the
    /// runs, which costs one merge after an open.
    pub(crate) fn prepare_moves(&self) {
        for space in Space::ALL {
            self.ordered(space).prepare_moves(&self.keys_of(space), &self.merge_filter_of(space));
        }
    }

    /// Calls `show` with the addresses in about `count` evenly spread ranges of `length` keys. Compaction
    /// learns from them how scattered neighbouring keys are on disk. Returns the number of versions that each
    /// range represents. Does not read the log.
    pub(crate) fn sample_ranges(
        &self,
        count: usize,
        length: usize,
        show: &mut dyn FnMut(&[Address]),
    ) -> usize {
        let spaces = [&self.keys, &self.named];
        let records: usize = spaces.iter().map(|space| space.current_records()).sum();
        let step = (records / count).max(length);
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

    /// Records a few moves under one hold of the writer lock. It is fastest if they are in key order.
    ///
    /// Calls `count_live` for each move whose version is still needed, with its position in `moves` and the
    /// size of its copy. The caller must not count the other copies as live, because the index will never
    /// report them as dropped.
    pub(crate) fn relocate(&self, moves: &[Move], mut count_live: impl FnMut(usize, u64)) {
        let mut key_buffer = Vec::new();
        let mut copies = self.read_copies(moves, &mut key_buffer);
        for copy in &copies {
            self.slots.fetch(copy.hash);
        }
        let mut garbage = self.writer();
        // Update the garbage queue, and keep only the copies that the index needs.
        copies.retain_mut(|copy| {
            let Move { from, to, only_hides } = moves[copy.move_index];
            if only_hides {
                // Only the ordered index can still have this tombstone.
                return true;
            }
            copy.is_newest =
                copy.is_readable && self.is_newest(copy.space, copy.key(&key_buffer), copy.hash, from);
            let is_needed = copy.is_newest || garbage.holds(from);
            if !is_needed {
                // The dropped version may keep its old address in the ordered index until a merge removes it.
                return false;
            }
            // A tombstone waits in the queue even while it is the newest version of its key.
            let is_queued = !copy.is_newest || copy.is_tombstone;
            if is_queued {
                garbage.relocate(from, Extent { address: to, bytes: copy.bytes });
            }
            count_live(copy.move_index, copy.bytes);
            true
        });
        // As in a commit, the ordered index changes before the hash index.
        self.relocate_in_ordered_index(&copies, moves, &key_buffer);
        self.relocate_in_hash_index(&copies, moves, &key_buffer);
    }

    /// Changes the addresses of the copies in the runs. The caller holds the writer lock.
    fn relocate_in_ordered_index(&self, copies: &[CopiedEntry], moves: &[Move], key_buffer: &[u8]) {
        for same_space in copies.chunk_by(|copy, next| copy.space == next.space) {
            let space = same_space[0].space;
            let records = same_space.iter().map(|copy| {
                let Move { from, to, .. } = moves[copy.move_index];
                (copy.key(key_buffer), from, to)
            });
            self.ordered(space).relocate(records, &self.keys_of(space));
        }
    }

    /// Changes the addresses of the newest versions among the copies. The caller holds the writer lock.
    fn relocate_in_hash_index(&self, copies: &[CopiedEntry], moves: &[Move], key_buffer: &[u8]) {
        for copy in copies.iter().filter(|copy| copy.is_newest) {
            let Move { from, to, .. } = moves[copy.move_index];
            let in_bucket =
                self.buckets.change(copy.hash, |bucket| bucket.replace(copy.space, copy.key(key_buffer), to));
            if in_bucket.is_none() {
                self.slots.replace(copy.hash, from, to);
            }
        }
    }

    /// Reads the copies from the log, and appends their keys to `key_buffer`.
    fn read_copies(&self, moves: &[Move], key_buffer: &mut Vec<u8>) -> Vec<CopiedEntry> {
        let mut reader = self.entries.reader();
        let mut copies = Vec::with_capacity(moves.len());
        for moved in moves {
            reader.fetch(moved.to);
        }
        for (move_index, moved) in moves.iter().enumerate() {
            let mut add = |entry: &Entry<'_>| {
                let key_start = key_buffer.len();
                key_buffer.extend_from_slice(entry.key);
                copies.push(CopiedEntry {
                    move_index,
                    space: entry.space,
                    key_range: key_start..key_buffer.len(),
                    hash: entry.hash(),
                    bytes: entry.bytes,
                    is_tombstone: entry.kind == VersionKind::Tombstone,
                    is_readable: !entry.is_damaged,
                    is_newest: false,
                });
            };
            // The reader is faster, but returns only ordinary entries.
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
