//! The garbage queue: versions that become invisible when the oldest snapshot passes a certain commit.
//!
//! The history keeps older commits readable, so many versions may wait here for long. Each takes 24 bytes, a
//! tombstone 32, in arrays that [`Scratch`] may put into files.
//!
//! Invariants: a version is queued once, when a newer version replaces it. A tombstone is queued when it is
//! applied. So the oldest snapshot alone determines which versions are free. A collection takes all of them;
//! no version blocks another. When compaction moves a queued version, the queue updates its address.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap};

use super::chunked_queue::ChunkedQueue;
use crate::env::{Scratch, SpillVec};
use crate::format::address::Address;
use crate::index::expiry::Deadline;
use crate::index::memory::{bytes_of, shrink_heap, table_bytes};
use crate::index::version::{CommitPosition, Extent, View};
use crate::numbers::{LogOffset, Sequence};

/// The words of a queued version: the commit that it waits for, its address, its size, and for a tombstone
/// the hash of its key.
const DUE: usize = 0;
const ADDRESS: usize = 1;
const BYTES: usize = 2;
const HASH: usize = 3;

/// An item that no view needs any more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GarbageItem {
    /// A replaced version. Only the ordered index refers to it.
    Older(Extent),
    /// A tombstone that entered the hash index under this hash.
    Tombstone { hash: u64, extent: Extent },
    /// The expired newest versions with this hash and this deadline.
    Expired(Deadline),
}

/// Versions in the order of the commits that they wait for.
#[derive(Debug, Default)]
pub(crate) struct GarbageQueue {
    older: ChunkedQueue<3>,
    tombstones: ChunkedQueue<4>,
    /// Expired keys arrive in deadline order, so they wait in heaps: by the log offset of their version, or
    /// by its sequence if compaction has moved it.
    expired_at: BinaryHeap<Reverse<ExpiredKey>>,
    expired_in: BinaryHeap<Reverse<ExpiredKey>>,
    /// Compaction builds and updates this on demand, so that commits do not pay for it, and drops it when
    /// done.
    address_index: AddressIndex,
    /// The number of relocations so far.
    moves: u64,
    /// The total size of the versions in `older` and `tombstones`.
    bytes: u64,
}

/// A log offset or sequence, and the deadline of a key.
type ExpiredKey = (u64, Deadline);

/// One of the two queues of versions.
#[derive(Clone, Copy)]
enum Queue {
    Older = 0,
    Tombstones = 1,
}

/// The queue of a version in the lowest bit, and its position in that queue in the other bits.
#[derive(Clone, Copy, Debug)]
struct Locator(u64);

impl Locator {
    fn new(queue: Queue, position: u64) -> Self {
        Self(2 * position + queue as u64)
    }

    fn queue(self) -> Queue {
        if self.0.is_multiple_of(2) { Queue::Older } else { Queue::Tombstones }
    }

    fn position(self) -> u64 {
        self.0 / 2
    }
}

/// Finds the queued versions of some segments by address. It may have stale items for versions that were
/// collected or moved.
#[derive(Debug, Default)]
pub(crate) struct AddressIndex {
    coverage: Coverage,
    /// The pairs of an address and a locator from the initial listing, ascending.
    sorted: Option<SpillVec<[u64; 2]>>,
    /// The versions that were indexed or moved after the initial listing.
    later: HashMap<Address, Locator>,
    /// The value of [`GarbageQueue::moves`] when the listing began.
    moves: u64,
}

/// The part of the two queues that an [`AddressIndex`] covers.
#[derive(Debug, Default)]
struct Coverage {
    segment_slots: BTreeSet<usize>,
    /// For each [`Queue`], the position up to which it is indexed.
    ends: [u64; 2],
}

impl AddressIndex {
    /// An empty address index for these segments.
    fn of(segment_slots: BTreeSet<usize>) -> Self {
        Self { coverage: Coverage { segment_slots, ends: [0; 2] }, ..Self::default() }
    }

    /// Sorts the initial listing. Call this after the last [`GarbageQueue::list`]. It needs no lock.
    pub(crate) fn sort(&mut self) {
        if let Some(sorted) = &mut self.sorted {
            sorted.sort();
        }
    }

    fn find(&self, address: Address) -> Option<Locator> {
        if let Some(locator) = self.later.get(&address) {
            return Some(*locator);
        }
        let sorted = self.sorted.as_ref()?;
        let at = sorted.binary_search_by_key(&address.get(), |[address, _]| *address).ok()?;
        let [_, locator] = sorted[at];
        Some(Locator(locator))
    }
}

impl Coverage {
    /// Advances over the next `limit` versions of a queue, and calls `show` with those in the covered segments.
    fn advance<const N: usize>(
        &mut self,
        queue: Queue,
        versions: &ChunkedQueue<N>,
        limit: usize,
        mut show: impl FnMut(Address, Locator),
    ) {
        let end = &mut self.ends[queue as usize];
        for (position, words) in versions.since(*end).take(limit) {
            *end = position + 1;
            let address = extent(words).address;
            if self.segment_slots.contains(&address.segment_slot()) {
                show(address, Locator::new(queue, position));
            }
        }
    }
}

fn extent(words: &[u64]) -> Extent {
    Extent { address: Address::new(words[ADDRESS]), bytes: words[BYTES] }
}

fn push<const N: usize>(queue: &mut ChunkedQueue<N>, words: [u64; N]) {
    debug_assert!(
        queue.since(queue.end().saturating_sub(1)).all(|(_, last)| last[DUE] <= words[DUE]),
        "commits come in order"
    );
    queue.push(words);
}

/// The versions at the front of a queue whose commits the oldest snapshot includes.
fn due<const N: usize>(
    queue: &ChunkedQueue<N>,
    oldest_snapshot: Sequence,
) -> impl Iterator<Item = &[u64; N]> {
    queue.iter().take_while(move |words| words[DUE] <= oldest_snapshot.0)
}

impl GarbageQueue {
    pub(crate) fn new(scratch: &Scratch) -> Self {
        Self { older: ChunkedQueue::new(scratch), tombstones: ChunkedQueue::new(scratch), ..Self::default() }
    }

    /// Queues a replaced version until every view includes the commit `due`. Calls must come in commit order.
    pub(crate) fn push_older(&mut self, due: Sequence, extent: Extent) {
        push(&mut self.older, [due.0, extent.address.get(), extent.bytes]);
        self.bytes += extent.bytes;
    }

    /// Queues a tombstone until every view in use includes its commit.
    pub(crate) fn push_tombstone(&mut self, due: Sequence, hash: u64, extent: Extent) {
        push(&mut self.tombstones, [due.0, extent.address.get(), extent.bytes, hash]);
        self.bytes += extent.bytes;
    }

    /// Queues an expired key until every view includes its newest version.
    pub(crate) fn push_expired(&mut self, commit_position: CommitPosition, deadline: Deadline) {
        match commit_position {
            CommitPosition::Offset(offset) => self.expired_at.push(Reverse((offset.0, deadline))),
            CommitPosition::Sequence(sequence) => self.expired_in.push(Reverse((sequence.0, deadline))),
        }
    }

    /// Summarizes the queue for a checkpoint, in linear time. Returns the queued bytes of each segment, by
    /// segment slot. Also returns the hashes and addresses of the tombstones that are still in the hash
    /// index.
    pub(crate) fn summary(&self) -> (Vec<u64>, Vec<(u64, Address)>) {
        // Not a map: commits wait for this pass over the whole history.
        let mut bytes = Vec::new();
        let older = self.older.iter().map(|words| extent(words));
        for extent in older.chain(self.tombstones.iter().map(|words| extent(words))) {
            let slot = extent.address.segment_slot();
            if slot >= bytes.len() {
                bytes.resize(slot + 1, 0);
            }
            bytes[slot] += extent.bytes;
        }
        let tombstones = self.tombstones.iter().map(|words| (words[HASH], extent(words).address));
        (bytes, tombstones.collect())
    }

    /// The deadlines of the queued expired keys.
    pub(crate) fn expired(&self) -> impl Iterator<Item = Deadline> {
        self.expired_at.iter().chain(&self.expired_in).map(|Reverse((_, deadline))| *deadline)
    }

    /// An empty address index for these segments, or `None` if the existing one covers them all.
    pub(crate) fn new_address_index(
        &self,
        segment_slots: BTreeSet<usize>,
        scratch: &Scratch,
    ) -> Option<AddressIndex> {
        if segment_slots.is_subset(&self.address_index.coverage.segment_slots) {
            return None;
        }
        Some(AddressIndex {
            sorted: Some(SpillVec::new(scratch)),
            moves: self.moves,
            ..AddressIndex::of(segment_slots)
        })
    }

    /// Adds the next `limit` versions of each queue to a new address index. Returns whether more remain.
    pub(crate) fn list(&self, address_index: &mut AddressIndex, limit: usize) -> bool {
        let AddressIndex { coverage, sorted: Some(sorted), .. } = address_index else {
            return false;
        };
        let mut enter = |address: Address, locator: Locator| sorted.push([address.get(), locator.0]);
        coverage.advance(Queue::Older, &self.older, limit, &mut enter);
        coverage.advance(Queue::Tombstones, &self.tombstones, limit, &mut enter);
        let [older_end, tombstones_end] = coverage.ends;
        self.older.since(older_end).next().is_some() || self.tombstones.since(tombstones_end).next().is_some()
    }

    /// Installs a sorted address index, unless a relocation happened since its listing began.
    pub(crate) fn adopt(&mut self, address_index: AddressIndex) {
        if address_index.moves == self.moves {
            self.address_index = address_index;
        }
    }

    /// Whether the version at this address is queued.
    pub(crate) fn holds(&mut self, address: Address) -> bool {
        self.find(address).is_some()
    }

    /// Updates the address and the size of a queued version.
    pub(crate) fn relocate(&mut self, from: Address, to: Extent) {
        let Some((locator, words)) = self.find(from) else { return };
        let before = words[BYTES];
        for (word, value) in [(ADDRESS, to.address.get()), (BYTES, to.bytes)] {
            match locator.queue() {
                Queue::Older => self.older.set(locator.position(), word, value),
                Queue::Tombstones => self.tombstones.set(locator.position(), word, value),
            }
        }
        self.bytes = self.bytes - before + to.bytes;
        self.moves += 1;
        if self.address_index.coverage.segment_slots.contains(&to.address.segment_slot()) {
            self.address_index.later.insert(to.address, locator);
        }
    }

    /// The queued version at this address. Reads the whole queue if the address index does not cover its
    /// segment.
    fn find(&mut self, address: Address) -> Option<(Locator, &[u64])> {
        let Self { address_index, older, tombstones, .. } = self;
        let is_stale = address_index.later.len() > 2 * (older.len() + tombstones.len());
        let is_new_segment = address_index.coverage.segment_slots.insert(address.segment_slot());
        if is_new_segment || is_stale {
            *address_index = AddressIndex::of(std::mem::take(&mut address_index.coverage.segment_slots));
        }
        let AddressIndex { coverage, later, .. } = address_index;
        let ends = [older.end(), tombstones.end()];
        if coverage.ends != ends {
            let mut enter = |address, locator| {
                later.insert(address, locator);
            };
            coverage.advance(Queue::Older, older, usize::MAX, &mut enter);
            coverage.advance(Queue::Tombstones, tombstones, usize::MAX, &mut enter);
            coverage.ends = ends;
        }
        let locator = address_index.find(address)?;
        let words: &[u64] = match locator.queue() {
            Queue::Older => older.at(locator.position())?,
            Queue::Tombstones => tombstones.at(locator.position())?,
        };
        (words[ADDRESS] == address.get()).then_some((locator, words))
    }

    /// The number of chunks in the longer queue.
    pub(crate) fn chunk_count(&self) -> usize {
        self.older.chunks().len().max(self.tombstones.chunks().len())
    }

    /// Verifies one chunk of each queue; see [`SpillVec::verify`].
    pub(crate) fn verify_chunk(&self, number: usize) {
        for chunks in [self.older.chunks(), self.tombstones.chunks()] {
            if let Some(chunk) = chunks.get(number) {
                chunk.verify();
            }
        }
    }

    pub(crate) fn verify_address_index(&self) {
        if let Some(sorted) = &self.address_index.sorted {
            sorted.verify();
        }
    }

    /// Frees the address index.
    pub(crate) fn moves_are_done(&mut self) {
        self.address_index = AddressIndex::default();
    }

    /// Removes and returns the items that no view at or after `oldest_snapshot` needs, at most `limit` of each kind.
    pub(crate) fn take(&mut self, oldest_snapshot: View, limit: usize) -> Vec<GarbageItem> {
        // Each commit asks, and most find nothing.
        let firsts = [self.older.first().map(|it| it[DUE]), self.tombstones.first().map(|it| it[DUE])];
        if firsts.into_iter().flatten().all(|due| due > oldest_snapshot.sequence.0)
            && self.expired_at.is_empty()
            && self.expired_in.is_empty()
        {
            return Vec::new();
        }
        let older = due(&self.older, oldest_snapshot.sequence).take(limit);
        let mut taken: Vec<GarbageItem> = older.map(|words| GarbageItem::Older(extent(words))).collect();
        let older = taken.len();
        let tombstones = due(&self.tombstones, oldest_snapshot.sequence).take(limit);
        taken.extend(
            tombstones.map(|words| GarbageItem::Tombstone { hash: words[HASH], extent: extent(words) }),
        );
        self.older.discard(older);
        self.tombstones.discard(taken.len() - older);
        for extent in taken.iter().filter_map(GarbageItem::extent) {
            self.bytes -= extent.bytes;
        }
        let by_offset = |commit_position: u64| {
            oldest_snapshot.includes(CommitPosition::Offset(LogOffset(commit_position)))
        };
        let by_sequence = |commit_position: u64| {
            oldest_snapshot.includes(CommitPosition::Sequence(Sequence(commit_position)))
        };
        take_expired(&mut self.expired_at, limit, by_offset, &mut taken);
        take_expired(&mut self.expired_in, limit, by_sequence, &mut taken);
        taken
    }

    /// The total size of the queued replaced versions and tombstones.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The part of [`Self::bytes`] that an oldest snapshot at this sequence would free.
    pub(crate) fn bytes_until(&self, oldest_snapshot: Sequence) -> u64 {
        let older = due(&self.older, oldest_snapshot).map(|words| words[BYTES]);
        older.chain(due(&self.tombstones, oldest_snapshot).map(|words| words[BYTES])).sum()
    }

    /// The first commit that every view must include to free `bytes` of replaced versions. Returns `None` if
    /// there are not that many bytes.
    pub(crate) fn due_for(&self, bytes: u64) -> Option<Sequence> {
        let mut free = 0;
        for words in self.older.iter() {
            free += words[BYTES];
            if free >= bytes {
                return Some(Sequence(words[DUE]));
            }
        }
        None
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.older.memory_bytes()
            + self.tombstones.memory_bytes()
            + bytes_of(self.expired_at.capacity() + self.expired_in.capacity(), size_of::<ExpiredKey>())
            + table_bytes(self.address_index.later.capacity(), size_of::<(Address, Locator)>())
            + bytes_of(self.address_index.sorted.as_ref().map_or(0, SpillVec::memory_bytes), 1)
    }
}

impl GarbageItem {
    /// The address and size of a replaced version or a tombstone.
    fn extent(&self) -> Option<&Extent> {
        match self {
            Self::Older(extent) | Self::Tombstone { extent, .. } => Some(extent),
            Self::Expired(_) => None,
        }
    }
}

/// Takes at most `limit` expired keys whose versions the oldest snapshot includes.
fn take_expired(
    expired: &mut BinaryHeap<Reverse<ExpiredKey>>,
    limit: usize,
    is_included: impl Fn(u64) -> bool,
    taken: &mut Vec<GarbageItem>,
) {
    for _ in 0..limit {
        if !expired.peek().is_some_and(|Reverse((commit_position, ..))| is_included(*commit_position)) {
            break;
        }
        taken.extend(expired.pop().map(|Reverse((_, deadline))| GarbageItem::Expired(deadline)));
    }
    shrink_heap(expired);
}
