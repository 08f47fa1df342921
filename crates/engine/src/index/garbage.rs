//! The queue of versions that no view will see any more once the horizon has passed the commit that replaced them.
//!
//! Invariant: a version is queued once: when a newer version replaces it or, for a tombstone, when it
//! arrives. So the horizon alone determines which versions are free. The queue follows versions that
//! compaction moves. A collection takes every version that its horizon frees; no version blocks another.
//! Older sequences stay readable, so many versions may wait here for long. Each takes 24 bytes.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, VecDeque};

use super::deadlines::Deadline;
use super::memory::{bytes_of, shrink_heap, table_bytes};
use super::version::{Born, Extent, View};
use crate::address::Address;
use crate::numbers::{LogOffset, Sequence};

/// An item of garbage that the horizon has passed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Waste {
    /// A version below a newer one: nothing points to it but the ordered index.
    Older(Extent),
    /// A version that was the newest of a key with this hash when it came, a tombstone.
    Tombstone { hash: u64, extent: Extent },
    /// The newest versions of keys with this hash that have this deadline, which has passed.
    Expired(Deadline),
}

/// Versions by the commit that they wait for, ascending.
#[derive(Debug, Default)]
pub(super) struct Garbage {
    older: Line<()>,
    /// With the hashes of their keys.
    tombstones: Line<u64>,
    /// Expired keys, which come in the order of their deadlines: by their version's place in the log, or by its commit where
    /// compaction has moved it.
    expired_at: BinaryHeap<Reverse<Lapse>>,
    expired_in: BinaryHeap<Reverse<Lapse>>,
    /// The places of versions in the two lines, including some that have left. Compaction brings it up to date
    /// when it asks, so that commits do not pay for it, and drops it when it is done.
    standing: HashMap<Address, Spot>,
    /// The sizes of all that waits in the two lines.
    bytes: u64,
}

/// A log offset or sequence, and the deadline of a key.
type Lapse = (u64, Deadline);

/// A place in one of the lines, counted from the first that ever stood in it.
#[derive(Clone, Copy, Debug)]
enum Spot {
    Older(u64),
    Tombstone(u64),
}

/// The versions that waited at one moment, so that they can be listed without a lock.
#[derive(Debug)]
pub(super) struct Unlisted {
    older: (u64, Vec<Address>),
    tombstones: (u64, Vec<Address>),
}

/// The places of these versions, and the end of each line at that moment.
#[derive(Debug)]
pub(super) struct Listed {
    standing: HashMap<Address, Spot>,
    ends: (u64, u64),
}

impl Unlisted {
    pub(super) fn list(self) -> Listed {
        let ((first_older, older), (first_tombstone, tombstones)) = (self.older, self.tombstones);
        let ends = (first_older + older.len() as u64, first_tombstone + tombstones.len() as u64);
        // With room for later versions, because the table would grow under the lock.
        let mut standing = HashMap::with_capacity((older.len() + tombstones.len()) * 5 / 4);
        standing.extend(older.into_iter().zip((first_older..).map(Spot::Older)));
        standing.extend(tombstones.into_iter().zip((first_tombstone..).map(Spot::Tombstone)));
        Listed { standing, ends }
    }
}

#[derive(Debug)]
struct Line<T> {
    waiting: VecDeque<(Sequence, Extent, T)>,
    /// How many have left it.
    left: u64,
    /// The places below this one have entered `Garbage::standing`.
    listed: u64,
}

impl<T> Default for Line<T> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), left: 0, listed: 0 }
    }
}

impl<T> Line<T> {
    fn push(&mut self, due: Sequence, extent: Extent, more: T) {
        debug_assert!(self.waiting.back().is_none_or(|(last, ..)| *last <= due), "commits come in order");
        self.waiting.push_back((due, extent, more));
    }

    /// Takes the next ones whose commit the horizon includes.
    fn take(&mut self, horizon: Sequence, limit: usize) -> impl Iterator<Item = (Extent, T)> {
        let due = self.waiting.iter().take(limit).take_while(|(due, ..)| *due <= horizon).count();
        self.left += due as u64;
        self.waiting.drain(..due).map(|(_, extent, more)| (extent, more))
    }

    fn shrink(&mut self) {
        const SMALL: usize = 1024;
        if self.waiting.capacity() > SMALL && self.waiting.len() < self.waiting.capacity() / 4 {
            self.waiting.shrink_to(self.waiting.len() * 2);
        }
    }

    fn at(&mut self, place: u64) -> Option<&mut Extent> {
        let place = usize::try_from(place.checked_sub(self.left)?).ok()?;
        self.waiting.get_mut(place).map(|(_, extent, _)| extent)
    }

    /// The waiting versions that no earlier call has returned, with their places.
    fn unlisted(&mut self) -> impl Iterator<Item = (Address, u64)> {
        let first = self.listed.max(self.left);
        self.listed = self.left + self.waiting.len() as u64;
        let skipped = usize::try_from(first - self.left).expect("a place in the line");
        self.waiting.range(skipped..).map(|(_, extent, _)| extent.address).zip(first..)
    }

    /// The place of the first waiting version, and the addresses of all.
    fn addresses(&self) -> (u64, Vec<Address>) {
        (self.left, self.waiting.iter().map(|(_, extent, _)| extent.address).collect())
    }

    fn memory_bytes(&self) -> u64 {
        bytes_of(self.waiting.capacity(), size_of::<(Sequence, Extent, T)>())
    }
}

impl Garbage {
    /// Queues a version until every view in use includes the commit that replaced it; called in the order of commits.
    pub(super) fn push_older(&mut self, due: Sequence, extent: Extent) {
        self.older.push(due, extent, ());
        self.bytes += extent.bytes;
    }

    /// Queues a tombstone until every view in use includes its commit.
    pub(super) fn push_tombstone(&mut self, due: Sequence, hash: u64, extent: Extent) {
        self.tombstones.push(due, extent, hash);
        self.bytes += extent.bytes;
    }

    /// Queues a key whose newest version, born then, has expired, until every view in use includes that version.
    pub(super) fn push_expired(&mut self, born: Born, deadline: Deadline) {
        match born {
            Born::At(offset) => self.expired_at.push(Reverse((offset.0, deadline))),
            Born::In(sequence) => self.expired_in.push(Reverse((sequence.0, deadline))),
        }
    }

    /// Summarizes the queue for a checkpoint, in time linear in its length. Returns, for each slot of the
    /// segment table, the bytes that die when no view is left. Also returns the tombstones that stay in the
    /// slot table until then, with their hashes.
    pub(super) fn image(&self) -> (HashMap<usize, u64>, Vec<(u64, Address)>) {
        let mut bytes = HashMap::new();
        let older = self.older.waiting.iter().map(|(_, extent, ())| extent);
        for extent in older.chain(self.tombstones.waiting.iter().map(|(_, extent, _)| extent)) {
            *bytes.entry(extent.address.slot()).or_insert(0) += extent.bytes;
        }
        let tombstones = self.tombstones.waiting.iter().map(|(_, extent, hash)| (*hash, extent.address));
        (bytes, tombstones.collect())
    }

    /// The deadlines of expired keys that wait.
    pub(super) fn expired(&self) -> impl Iterator<Item = Deadline> {
        self.expired_at.iter().chain(&self.expired_in).map(|Reverse((_, deadline))| *deadline)
    }

    /// All waiting versions, if none is listed yet. Copying them takes a small part of the time of listing them.
    pub(super) fn unlisted(&self) -> Option<Unlisted> {
        let all = || Unlisted { older: self.older.addresses(), tombstones: self.tombstones.addresses() };
        self.is_unlisted().then(all)
    }

    /// Takes the places that were listed without the lock, unless a relocation has come first.
    pub(super) fn adopt(&mut self, listed: Listed) {
        if self.is_unlisted() {
            (self.standing, (self.older.listed, self.tombstones.listed)) = (listed.standing, listed.ends);
        }
    }

    fn is_unlisted(&self) -> bool {
        (self.older.listed, self.tombstones.listed) == (0, 0)
    }

    /// Whether a version is queued that stands here.
    pub(super) fn holds(&mut self, address: Address) -> bool {
        self.standing().get(&address).copied().is_some_and(|spot| self.at(spot).is_some())
    }

    /// Notes that a version which is queued stands elsewhere now.
    pub(super) fn relocate(&mut self, from: Address, to: Extent) {
        let Some(spot) = self.standing().remove(&from) else { return };
        let Some(before) = self.at(spot).map(|extent| std::mem::replace(extent, to)) else { return };
        self.bytes = self.bytes - before.bytes + to.bytes;
        self.standing.insert(to.address, spot);
    }

    /// The version at a place, unless it has left.
    fn at(&mut self, spot: Spot) -> Option<&mut Extent> {
        match spot {
            Spot::Older(place) => self.older.at(place),
            Spot::Tombstone(place) => self.tombstones.at(place),
        }
    }

    fn standing(&mut self) -> &mut HashMap<Address, Spot> {
        let Self { standing, older, tombstones, .. } = self;
        if standing.len() > 2 * (older.waiting.len() + tombstones.waiting.len()) {
            // Most of the listed versions have left.
            (*standing, older.listed, tombstones.listed) = (HashMap::new(), 0, 0);
        }
        standing.extend(older.unlisted().map(|(address, place)| (address, Spot::Older(place))));
        standing.extend(tombstones.unlisted().map(|(address, place)| (address, Spot::Tombstone(place))));
        standing
    }

    /// Gives the memory back that it takes to tell where something waits.
    pub(super) fn moves_are_done(&mut self) {
        self.standing = HashMap::new();
        (self.older.listed, self.tombstones.listed) = (0, 0);
    }

    /// The next versions, `limit` of each sort at most, that wait for what every view at or above `horizon` includes.
    pub(super) fn take(&mut self, horizon: View, limit: usize) -> Vec<Waste> {
        let mut taken: Vec<Waste> =
            self.older.take(horizon.sequence, limit).map(|(extent, ())| Waste::Older(extent)).collect();
        let tombstones = self.tombstones.take(horizon.sequence, limit);
        taken.extend(tombstones.map(|(extent, hash)| Waste::Tombstone { hash, extent }));
        self.older.shrink();
        self.tombstones.shrink();
        for extent in taken.iter().filter_map(Waste::extent) {
            self.bytes -= extent.bytes;
        }
        let by_offset = |born: u64| horizon.includes(Born::At(LogOffset(born)));
        let by_sequence = |born: u64| horizon.includes(Born::In(Sequence(born)));
        take_lapsed(&mut self.expired_at, limit, by_offset, &mut taken);
        take_lapsed(&mut self.expired_in, limit, by_sequence, &mut taken);
        taken
    }

    /// The sizes of all versions that wait for a commit to be seen by all.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The sizes of those that a horizon of this sequence would free.
    pub(super) fn bytes_until(&self, horizon: Sequence) -> u64 {
        fn sum<T>(line: &Line<T>, horizon: Sequence) -> u64 {
            let due = line.waiting.iter().take_while(|(due, ..)| *due <= horizon);
            due.map(|(_, extent, _)| extent.bytes).sum()
        }
        sum(&self.older, horizon) + sum(&self.tombstones, horizon)
    }

    /// The oldest commit that every view has to include before so many bytes of replaced versions are free; `None` when they
    /// are not that many.
    pub(super) fn due_for(&self, bytes: u64) -> Option<Sequence> {
        let mut free = 0;
        let enough = self.older.waiting.iter().find(|(_, extent, ())| {
            free += extent.bytes;
            free >= bytes
        });
        enough.map(|(due, ..)| *due)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.older.memory_bytes()
            + self.tombstones.memory_bytes()
            + bytes_of(self.expired_at.capacity() + self.expired_in.capacity(), size_of::<Lapse>())
            + table_bytes(self.standing.capacity(), size_of::<(Address, Spot)>())
    }
}

impl Waste {
    /// Where the version stands, if it waited in a line.
    fn extent(&self) -> Option<&Extent> {
        match self {
            Self::Older(extent) | Self::Tombstone { extent, .. } => Some(extent),
            Self::Expired(_) => None,
        }
    }
}

/// Takes the keys whose versions are included.
fn take_lapsed(
    lapsed: &mut BinaryHeap<Reverse<Lapse>>,
    limit: usize,
    is_included: impl Fn(u64) -> bool,
    taken: &mut Vec<Waste>,
) {
    for _ in 0..limit {
        if !lapsed.peek().is_some_and(|Reverse((born, ..))| is_included(*born)) {
            break;
        }
        taken.extend(lapsed.pop().map(|Reverse((_, deadline))| Waste::Expired(deadline)));
    }
    shrink_heap(lapsed);
}
