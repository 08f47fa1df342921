//! Building the index at open, from entries of the log in any order.
//!
//! Invariant: the rebuild keeps exactly the versions that a view at or above the given commit can see. For
//! each key, these are all newer versions, including tombstones, and the newest of the rest. It queues
//! versions that are invisible at the newest commit as if they had just been replaced. No reader runs during
//! a rebuild.

use std::cmp::Reverse;

use super::accounts::Ledgers;
use super::entries::Entries;
use super::facade::Index;
use super::key::{Change, Space};
use super::key_order::{KeyPiece, sort};
use super::ordered::{Ordered, mark};
use super::runs::Entry;
use super::slots::Set;
use super::version::{Extent, Version};
use crate::address::Address;
use crate::numbers::{Sequence, Timestamp};
use crate::seams::{Growing, Scratch};

/// An entry that was met in the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Met {
    pub(crate) address: Address,
    /// Its commit, or of a system entry its frame: see [`Rank`](super::Rank).
    pub(crate) sequence: Sequence,
    pub(crate) hash: u64,
    /// The first bytes of its key.
    pub(crate) piece: KeyPiece,
    pub(crate) ordinal: u32,
    pub(crate) space: Space,
}

/// A [`Met`] as plain numbers, which a file can hold.
#[derive(Clone, Copy, Debug, bytemuck::Pod, bytemuck::Zeroable)]
#[repr(C)]
struct Stored {
    address: u64,
    sequence: u64,
    hash: u64,
    piece: KeyPiece,
    ordinal: u32,
    padding: u32,
}

impl Stored {
    fn met(self, space: Space) -> Met {
        let Self { address, sequence, hash, piece, ordinal, .. } = self;
        Met { address: Address::new(address), sequence: Sequence(sequence), hash, piece, ordinal, space }
    }
}

/// The entries that were met, by space.
#[derive(Debug)]
pub(crate) struct MetEntries([Growing<Stored>; Space::ALL.len()]);

impl MetEntries {
    pub(crate) fn new(scratch: &Scratch) -> Self {
        Self(Space::ALL.map(|_| Growing::new(scratch)))
    }

    pub(crate) fn push(&mut self, met: Met) {
        let Met { address, sequence, hash, piece, ordinal, space } = met;
        let (address, sequence) = (address.get(), sequence.0);
        self.0[space as usize].push(Stored { address, sequence, hash, piece, ordinal, padding: 0 });
    }

    /// Replaces every address, and drops the entries that get none.
    pub(crate) fn readdress(&mut self, new: impl Fn(Address) -> Option<Address>) {
        for entries in &mut self.0 {
            entries.retain_mut(|met| {
                let Some(address) = new(Address::new(met.address)) else { return false };
                met.address = address.get();
                true
            });
        }
    }
}

#[cfg(test)]
impl FromIterator<Met> for MetEntries {
    fn from_iter<I: IntoIterator<Item = Met>>(entries: I) -> Self {
        let mut all = Self::new(Scratch::unbounded());
        entries.into_iter().for_each(|met| all.push(met));
        all
    }
}

impl<E: Entries> Index<E> {
    /// Builds the index over the entries in `met` as of `now`; expired entries are not counted. `secret` is a
    /// random number private to the store; an attacker who knows it can make lookups slow. Views at `oldest`
    /// and later are readable. The index omits versions that no such view sees, except expired entries, which
    /// the next [`Index::collect`] removes. A duplicate entry counts once. Calls `kept` for each version that
    /// the index holds.
    pub(crate) fn rebuild(
        secret: u64,
        entries: E,
        met: MetEntries,
        (oldest, now): (Sequence, Timestamp),
        kept: &mut dyn FnMut(&Extent),
    ) -> Self {
        let mut index = Self::new(secret, entries);
        let mut waste = Vec::new();
        for (space, mut found) in Space::ALL.into_iter().zip(met.0) {
            if found.is_empty() {
                continue;
            }
            sort(&mut found, &index.keys_of(space), |met| Address::new(met.address), |met| &mut met.piece);
            let mut held = Growing::with_capacity(found.len(), index.entries.scratch());
            for versions in found.chunk_by_mut(|_, next| next.piece.is_same_key()) {
                versions.sort_unstable_by_key(|met| Reverse((met.sequence, met.ordinal, met.address)));
                let versions = versions.iter().map(|stored| stored.met(space));
                index.take_in(versions, oldest, &mut held, &mut waste, kept);
            }
            drop(found);
            let loaded = Ordered::load(&held, &index.keys_of(space));
            *index.ordered_mut(space) = loaded.expect("segments do not go while a store is opened");
        }
        index.queue(waste);
        index.reap(now);
        index
    }

    /// Enters the versions of one key that a view at `oldest` or later can see; they come newest first.
    fn take_in(
        &self,
        versions: impl Iterator<Item = Met>,
        oldest: Sequence,
        held: &mut Growing<Entry>,
        waste: &mut Vec<Waiting>,
        kept: &mut dyn FnMut(&Extent),
    ) {
        let mut newer: Option<Sequence> = None;
        for met in versions {
            if newer == Some(met.sequence) {
                // An earlier operation of the same commit, or the same entry once more.
                continue;
            }
            let decides = met.sequence <= oldest || !met.space.is_versioned();
            let Some(version) = self.version_at(met.address) else { continue };
            if version.is_tombstone() {
                if decides {
                    break;
                }
                waste.push(Waiting { due: met.sequence, hash: Some(met.hash), extent: version.extent() });
            } else if let Some(due) = newer {
                waste.push(Waiting { due, hash: None, extent: version.extent() });
            }
            if newer.is_none() {
                self.enter_newest(&met, version);
            }
            held.push(Entry::new(version.address, mark(version.kind)));
            kept(&version.extent());
            newer = Some(met.sequence);
            if decides {
                break;
            }
        }
    }

    /// Queues what waits for views to go, as [`Index::apply`] would have.
    fn queue(&self, mut waste: Vec<Waiting>) {
        waste.sort_by_key(|waiting| waiting.due);
        let mut garbage = self.writer();
        for Waiting { due, hash, extent } in waste {
            match hash {
                Some(hash) => garbage.push_tombstone(due, hash, extent),
                None => garbage.push_older(due, extent),
            }
        }
    }

    /// Enters the newest version of a key everywhere but in the ordered index.
    fn enter_newest(&self, newest: &Met, version: Version) {
        let mut ledgers = Ledgers::default();
        let key = || -> Vec<u8> {
            self.entries.show(newest.address, |entry| entry.key.to_vec()).unwrap_or_default()
        };
        if newest.space.is_versioned() {
            ledgers.replace(newest.space, newest.hash, None, Some(version));
            self.settle(newest.sequence, ledgers);
        }
        // Each key comes once, so nothing is replaced, and no key has to be compared.
        let rank = (newest.sequence, newest.ordinal);
        let crowded = self.crowds.change(newest.hash, |crowd| {
            crowd.set(newest.space, &key(), version.address, rank);
        });
        if crowded.is_none() {
            let placed = self.slots.set(newest.hash, version.address, |_| false, |at| self.hash_at(at));
            if placed == Set::Crowded {
                let key = key();
                let (space, hash) = (newest.space, newest.hash);
                self.crowd(&Change { space, key: &key, hash, version, rank, before: None });
            }
        }
    }
}

/// A version that a newer one has replaced, or, with the hash of its key, a tombstone; it waits for a commit.
#[derive(Debug)]
struct Waiting {
    due: Sequence,
    hash: Option<u64>,
    extent: Extent,
}
