//! Queries for compaction: the entries of a segment that are still needed, and the order of their keys.
//!
//! Invariant: an entry reported as unneeded stays unneeded, because a replaced and dropped version never
//! returns.

use super::entries::{Entries, Entry, Look};
use super::ordered::{KeyPiece, sort};
use super::state::Index;
use super::version::{Extent, VersionKind};
use crate::format::address::Address;
use crate::format::space::Space;

impl<E: Entries> Index<E> {
    /// Whether the entry at `address` is the newest version of its key. A "no" counts only while nobody changes the index.
    pub(crate) fn is_newest(&self, space: Space, key: &[u8], hash: u64, address: Address) -> bool {
        match self.crowds.read(hash, |crowd| crowd.find(space, key)) {
            Some(newest) => newest == Some(address),
            None => self.slots.find(hash, |found| found == address).is_some(),
        }
    }

    /// Tells for each of these entries, given with the hashes of their keys, whether it is the newest of its key after all or
    /// some view may still see it.
    pub(crate) fn tell_wanted(&self, entries: &[(u64, Address)], mut tell: impl FnMut(bool)) {
        /// Entries that are asked for under one hold of the lock.
        const SLICE: usize = 64;
        for slice in entries.chunks(SLICE) {
            slice.iter().for_each(|(hash, _)| self.slots.fetch(*hash));
            // Nothing is split or crowded meanwhile, so that no entry is missed on its way from one place to another.
            let mut garbage = self.writer();
            for &(hash, address) in slice {
                let is_newest = if self.crowds.has(hash) {
                    let newest = |entry: &Entry<'_>| self.is_newest(entry.space, entry.key, hash, address);
                    self.entries.show(address, newest).unwrap_or(false)
                } else {
                    self.slots.find(hash, |found| found == address).is_some()
                };
                tell(is_newest || garbage.holds(address));
            }
        }
    }

    /// Lists the garbage that waits in the segments in these slots, holding the lock only for moments. The first
    /// question about such a segment would do it under the lock, and commits would wait for the whole history.
    pub(crate) fn expect_moves(&self, slots: impl Iterator<Item = u32>) {
        /// Versions that are looked at under one hold of the lock.
        const SLICE: usize = 4096;
        let slots = slots.map(|slot| usize::try_from(slot).expect("20 bits")).collect();
        let Some(mut directory) = self.writer().new_directory(slots, self.entries.scratch()) else { return };
        while self.writer().list(&mut directory, SLICE) {}
        directory.sort();
        self.writer().adopt(directory);
    }

    /// Keeps the coming relocations within the limit of memory. Costs a merge, once after an open.
    pub(crate) fn prepare_moves(&self) {
        for space in Space::ALL {
            self.ordered(space).prepare_moves(&self.keys_of(space), &self.drops_of(space));
        }
    }

    /// Fetches these copies and their slots, so that the cache misses of their relocations overlap.
    pub(crate) fn fetch_copies(&self, copies: impl Iterator<Item = Address>) {
        let mut look = self.entries.look();
        let hash = |address| {
            look.fetch(address);
            look.plain(address).map(|entry| entry.hash())
        };
        let hashes: Vec<u64> = copies.filter_map(hash).collect();
        hashes.into_iter().for_each(|hash| self.slots.fetch(hash));
    }

    /// Notes that compaction copied the entry at `from` to `to`; returns the bytes that it takes there, or `None` if nobody
    /// wants it any more. See [`Index::relocate`].
    pub(crate) fn relocate_entry(&self, from: Address, to: Address) -> Option<u64> {
        self.entries
            .show(to, |entry| {
                let moved = self.relocate(entry.space, entry.key, entry.hash(), from, (to, entry.bytes));
                moved.then_some(entry.bytes)
            })
            .flatten()
    }

    /// Notes that compaction copied the tombstone at `from`, which nobody wants for itself, to `to`. The runs may still hold an
    /// older version of its key, which would show again if they lost sight of what hides it.
    pub(crate) fn relocate_hiding(&self, from: Address, to: Address) {
        self.entries.show(to, |entry| {
            let _writer = self.writer();
            self.ordered(entry.space).relocate(entry.key, from, to)
        });
    }

    /// Shows the addresses in about `count` evenly spread ranges of `length` keys. Returns the number of
    /// versions that each range stands for. Reads nothing in the log.
    pub(crate) fn sample_ranges(
        &self,
        count: usize,
        length: usize,
        show: &mut dyn FnMut(&[Address]),
    ) -> usize {
        let spaces = [&self.keys, &self.named];
        let step = (spaces.iter().map(|space| space.present_records()).sum::<usize>() / count).max(length);
        spaces.iter().for_each(|space| space.sample(step, length, show));
        step
    }

    /// Shows the addresses of all versions of a space. Reads nothing in the log.
    pub(crate) fn each_address(&self, space: Space, show: impl FnMut(Address)) {
        self.ordered(space).all().iter().flat_map(|run| run.addresses()).for_each(show);
    }

    /// Shows the entry at `address`; `None` when its segment has gone.
    pub(crate) fn show<R>(&self, address: Address, read: impl FnOnce(&Entry<'_>) -> R) -> Option<R> {
        self.entries.show(address, read)
    }

    /// Sorts entries of one space by key; the pieces are those of [`KeyPiece::of`]. Afterwards [`KeyPiece::is_same_key`] tells
    /// which stand side by side because they have the same key.
    pub(crate) fn sort_by_key<T: Copy>(
        &self,
        space: Space,
        entries: &mut [T],
        address: impl Fn(&T) -> Address,
        piece: impl Fn(&mut T) -> &mut KeyPiece,
    ) {
        sort(entries, &self.keys_of(space), address, piece);
    }

    /// Notes that compaction copied the entry at `from` to `to`, where it takes `bytes`. `false`, and nothing changed, if
    /// that version was dropped meanwhile, or never stood there: then nobody will say that the copy is not needed any more.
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
        // A merge may have left it out before it was dropped; then there is nothing to move.
        self.ordered(space).relocate(key, from, to);
        if is_newest {
            let crowded = self.crowds.change(hash, |crowd| crowd.replace(space, key, to));
            crowded.unwrap_or_else(|| self.slots.replace(hash, from, to));
        }
        true
    }

    /// Says that a compaction has relocated all that it will.
    pub(crate) fn moves_are_done(&self) {
        self.writer().moves_are_done();
    }
}
