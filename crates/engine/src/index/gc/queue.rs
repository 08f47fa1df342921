//! The garbage queue: versions that wait until no view can see them. Commits push versions, and garbage
//! collection takes the *due* ones: those whose commit the oldest snapshot includes.
//!
//! | item | waits for | kept in |
//! | --- | --- | --- |
//! | a replaced version | the commit that replaced it | a FIFO queue, 24 bytes each |
//! | a tombstone | its own commit | a FIFO queue, 32 bytes each |
//! | an expired key | the commit of its newest version | two heaps |
//!
//! Garbage collection queues an expired key once its deadline has passed for every view. The key must still
//! wait: a view from before its newest version may see an older version, and finds that version only while
//! the hash index has the key.
//!
//! A store may keep older commits readable, so many versions may wait here for long. [`Scratch`] may
//! therefore put the two FIFO queues into files.
//!
//! Compaction asks whether a version is queued, and changes the addresses of those that it moves. An
//! [`AddressIndex`] finds them. A query builds that index if necessary, but commits would wait for the pass
//! over the whole queue. So compaction prepares it in short steps: `new_address_index`, `list` until it is
//! done, `sort`, and `adopt`. At the end, `moves_are_done` frees it.
//!
//! The record of a replaced version stays in the runs until a merge, even after it has left this queue. So a record
//! that points into a removed segment belongs to a dead version.
//!
//! Invariants: a version is queued once, when a newer version replaces it. A tombstone is queued when it is
//! applied. So the oldest snapshot alone determines which versions are free. A collection takes all of them;
//! no version blocks another.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap};

use super::chunked_queue::ChunkedQueue;
use crate::env::{Scratch, SpillVec};
use crate::format::address::Address;
use crate::index::expiry::Deadline;
use crate::index::memory::{bytes_of, shrink_heap, table_bytes};
use crate::index::version::{CommitPosition, Extent, View};
use crate::numbers::{LogOffset, Sequence};

// The words of a queued version: the commit that it waits for, its address, its bytes on disk, and for a
// tombstone the hash of its key.
const DUE: usize = 0;
const ADDRESS: usize = 1;
const BYTES: usize = 2;
const HASH: usize = 3;

/// An item that no view needs any more, and that the hash index may still hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum GarbageItem {
    /// A tombstone that entered the hash index under this hash.
    Tombstone { hash: u64, extent: Extent },
    /// The expired newest versions with this hash and this deadline.
    Expired(Deadline),
}

/// Versions in the order of the commits that they wait for.
#[derive(Debug, Default)]
pub(crate) struct GarbageQueue {
    /// The replaced versions.
    older: ChunkedQueue<3>,
    tombstones: ChunkedQueue<4>,
    /// The expired keys whose versions are still in the log, by their offsets. Expired keys arrive in the
    /// order of their deadlines and not of their commits, so they need a heap.
    expired_by_offset: BinaryHeap<Reverse<ExpiredKey>>,
    /// The expired keys whose versions compaction has moved, by their sequences.
    expired_by_sequence: BinaryHeap<Reverse<ExpiredKey>>,
    /// Compaction builds and updates this on demand, so that commits do not pay for it, and drops it when
    /// done.
    address_index: AddressIndex,
    /// The number of relocations so far. `adopt` uses it to detect a move during the listing.
    moves: u64,
    /// The total size of the versions in `older` and `tombstones`.
    bytes: u64,
}

/// The log offset or the sequence of an expired version, and the deadline, hash and keyspace of its key.
type ExpiredKey = (u64, Deadline);

/// One of the two queues of versions.
#[derive(Clone, Copy)]
enum Queue {
    Older = 0,
    Tombstones = 1,
}

/// Where a version is queued, packed into one word: the queue in the lowest bit, and the position in that
/// queue in the other bits.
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
    /// The pairs of an address and a locator from the initial listing, ascending after `sort`. `None` if a
    /// query has built this index instead; all items are then in `later`.
    sorted: Option<SpillVec<[u64; 2]>>,
    /// The versions that were indexed or moved after the initial listing.
    later: HashMap<Address, Locator>,
    /// The value of [`GarbageQueue::moves`] when the listing began.
    moves: u64,
}

/// The part of the two queues that an [`AddressIndex`] covers.
#[derive(Debug, Default)]
struct Coverage {
    /// The covered segments, by their numbers in an address.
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
    /// Advances over the next `limit` versions of a queue, and calls `visit` with those in the covered
    /// segments.
    fn advance<const N: usize>(
        &mut self,
        queue: Queue,
        versions: &ChunkedQueue<N>,
        limit: usize,
        mut visit: impl FnMut(Address, Locator),
    ) {
        let end = &mut self.ends[queue as usize];
        for (position, words) in versions.since(*end).take(limit) {
            *end = position + 1;
            let address = extent(words).address;
            if self.segment_slots.contains(&address.segment_slot()) {
                visit(address, Locator::new(queue, position));
            }
        }
    }
}

/// The address and the size in the words of a queued version.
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
fn due_versions<const N: usize>(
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
    #[cfg_attr(optimized, inline(always))]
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
            CommitPosition::Offset(offset) => self.expired_by_offset.push(Reverse((offset.0, deadline))),
            CommitPosition::Sequence(sequence) => {
                self.expired_by_sequence.push(Reverse((sequence.0, deadline)))
            }
        }
    }

    /// The replaced versions from those of `commit` on, each with the commit that has replaced it.
    pub(crate) fn replaced_since(&self, commit: Sequence) -> impl Iterator<Item = (Sequence, Address)> {
        let first = self.older.partition_point(|words| words[DUE] < commit.0);
        self.older.since(first).map(|(_, words)| (Sequence(words[DUE]), extent(words).address))
    }

    /// Summarizes the queue for a checkpoint, in linear time. Returns the queued bytes of each segment, by
    /// segment slot. Also returns the hashes and addresses of all queued tombstones, which the hash index may
    /// still hold.
    pub(crate) fn summary(&self) -> (Vec<u64>, Vec<(u64, Address)>) {
        // A vector is faster than a map, and commits wait for this pass over the whole queue.
        let mut bytes_by_slot = Vec::new();
        let older_extents = self.older.iter().map(|words| extent(words));
        let tombstone_extents = self.tombstones.iter().map(|words| extent(words));
        for Extent { address, bytes } in older_extents.chain(tombstone_extents) {
            let slot = address.segment_slot();
            if slot >= bytes_by_slot.len() {
                bytes_by_slot.resize(slot + 1, 0);
            }
            bytes_by_slot[slot] += bytes;
        }
        let tombstones = self.tombstones.iter().map(|words| (words[HASH], extent(words).address));
        (bytes_by_slot, tombstones.collect())
    }

    /// The deadlines of the queued expired keys.
    pub(crate) fn expired(&self) -> impl Iterator<Item = Deadline> {
        self.expired_by_offset.iter().chain(&self.expired_by_sequence).map(|Reverse((_, deadline))| *deadline)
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

    /// Installs a sorted address index. Discards it if a version has moved since its listing began, because
    /// it may lack the new address.
    pub(crate) fn adopt(&mut self, address_index: AddressIndex) {
        if address_index.moves == self.moves {
            self.address_index = address_index;
        }
    }

    /// Whether the version at this address is queued as a replaced version or a tombstone. This brings the
    /// address index up to date first, which may take a pass over both queues.
    pub(crate) fn holds(&mut self, address: Address) -> bool {
        self.find(address).is_some()
    }

    /// Updates the address and the size of the version at `from`. Does nothing if that version is not queued.
    pub(crate) fn relocate(&mut self, from: Address, to: Extent) {
        let Some((locator, words)) = self.find(from) else { return };
        let old_bytes = words[BYTES];
        for (word, value) in [(ADDRESS, to.address.get()), (BYTES, to.bytes)] {
            match locator.queue() {
                Queue::Older => self.older.set(locator.position(), word, value),
                Queue::Tombstones => self.tombstones.set(locator.position(), word, value),
            }
        }
        self.bytes = self.bytes - old_bytes + to.bytes;
        self.moves += 1;
        // The address index must know every queued version in the segments that it covers.
        if self.address_index.coverage.segment_slots.contains(&to.address.segment_slot()) {
            self.address_index.later.insert(to.address, locator);
        }
    }

    /// The place and the words of the queued version at this address. Reads the whole queue if the address
    /// index does not cover its segment.
    fn find(&mut self, address: Address) -> Option<(Locator, &[u64])> {
        self.update_address_index(address.segment_slot());
        let locator = self.address_index.find(address)?;
        // The item of the index may be stale: its version may have been collected, or moved to another
        // address.
        let words: &[u64] = match locator.queue() {
            Queue::Older => self.older.at(locator.position())?,
            Queue::Tombstones => self.tombstones.at(locator.position())?,
        };
        (words[ADDRESS] == address.get()).then_some((locator, words))
    }

    /// Makes the address index cover this segment too, and both queues up to their ends.
    #[inline]
    fn update_address_index(&mut self, segment_slot: usize) {
        let Self { address_index, older, tombstones, .. } = self;

        // Start again if the earlier passes skipped this segment, or if most items are stale.
        let is_mostly_stale = address_index.later.len() > 2 * (older.len() + tombstones.len());
        let is_new_segment = address_index.coverage.segment_slots.insert(segment_slot);
        if is_new_segment || is_mostly_stale {
            let segment_slots = std::mem::take(&mut address_index.coverage.segment_slots);
            *address_index = AddressIndex::of(segment_slots);
        }

        // Add the versions that the index has not seen yet.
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
    }

    pub(crate) fn chunk_count(&self) -> usize {
        self.older.chunks().len().max(self.tombstones.chunks().len())
    }

    /// Verifies one chunk of each queue, if it is in a file. Damage stops the store.
    pub(crate) fn verify_chunk(&self, number: usize) {
        for chunks in [self.older.chunks(), self.tombstones.chunks()] {
            if let Some(chunk) = chunks.get(number) {
                chunk.verify();
            }
        }
    }

    /// Verifies the sorted part of the address index, if it is in a file. Damage stops the store.
    pub(crate) fn verify_address_index(&self) {
        if let Some(sorted) = &self.address_index.sorted {
            sorted.verify();
        }
    }

    /// Frees the address index.
    pub(crate) fn moves_are_done(&mut self) {
        self.address_index = AddressIndex::default();
    }

    /// Removes at most `limit` replaced versions that no view at or after `oldest_snapshot` needs, and passes them to
    /// `dropped`. Returns their number. Only the ordered index refers to them.
    pub(crate) fn drop_older(
        &mut self,
        oldest_snapshot: Sequence,
        limit: usize,
        dropped: &mut dyn FnMut(&Extent),
    ) -> usize {
        let mut count = 0;
        for words in self.older.front().iter().take(limit) {
            if words[DUE] > oldest_snapshot.0 {
                break;
            }
            self.bytes -= words[BYTES];
            dropped(&extent(words));
            count += 1;
        }
        if count > 0 {
            self.older.discard(count);
        }
        count
    }

    /// Removes and returns the tombstones and expired keys that no view at or after `oldest_snapshot` needs, at most
    /// `limit` of each kind.
    pub(crate) fn take(&mut self, oldest_snapshot: View, limit: usize) -> Vec<GarbageItem> {
        // Each commit asks, and most find nothing.
        if !self.may_have_due(oldest_snapshot.sequence) {
            return Vec::new();
        }
        let mut taken = self.take_tombstones(oldest_snapshot.sequence, limit);
        let includes_offset = |commit_position: u64| {
            oldest_snapshot.includes(CommitPosition::Offset(LogOffset(commit_position)))
        };
        let includes_sequence = |commit_position: u64| {
            oldest_snapshot.includes(CommitPosition::Sequence(Sequence(commit_position)))
        };
        take_expired(&mut self.expired_by_offset, limit, includes_offset, &mut taken);
        take_expired(&mut self.expired_by_sequence, limit, includes_sequence, &mut taken);
        taken
    }

    /// Whether a tombstone is due, or any expired key is queued.
    #[inline]
    fn may_have_due(&self, oldest_snapshot: Sequence) -> bool {
        let is_tombstone_due = self.tombstones.first().is_some_and(|words| words[DUE] <= oldest_snapshot.0);
        let has_expired = !self.expired_by_offset.is_empty() || !self.expired_by_sequence.is_empty();
        is_tombstone_due || has_expired
    }

    /// Removes and returns at most `limit` due tombstones.
    #[inline]
    fn take_tombstones(&mut self, oldest_snapshot: Sequence, limit: usize) -> Vec<GarbageItem> {
        let mut taken = Vec::new();
        for words in due_versions(&self.tombstones, oldest_snapshot).take(limit) {
            self.bytes -= words[BYTES];
            taken.push(GarbageItem::Tombstone { hash: words[HASH], extent: extent(words) });
        }
        self.tombstones.discard(taken.len());
        taken
    }

    /// The total size of the queued replaced versions and tombstones.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The part of [`Self::bytes`] that an oldest snapshot at this sequence would free.
    pub(crate) fn bytes_until(&self, oldest_snapshot: Sequence) -> u64 {
        let older = due_versions(&self.older, oldest_snapshot).map(|words| words[BYTES]);
        let tombstones = due_versions(&self.tombstones, oldest_snapshot).map(|words| words[BYTES]);
        older.chain(tombstones).sum()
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
            + bytes_of(
                self.expired_by_offset.capacity() + self.expired_by_sequence.capacity(),
                size_of::<ExpiredKey>(),
            )
            + table_bytes(self.address_index.later.capacity(), size_of::<(Address, Locator)>())
            + bytes_of(self.address_index.sorted.as_ref().map_or(0, SpillVec::memory_bytes), 1)
    }
}

/// Moves at most `limit` expired keys from a heap to `taken`. `is_included` says whether the oldest snapshot
/// includes the version with this log offset or sequence.
fn take_expired(
    expired: &mut BinaryHeap<Reverse<ExpiredKey>>,
    limit: usize,
    is_included: impl Fn(u64) -> bool,
    taken: &mut Vec<GarbageItem>,
) {
    for _ in 0..limit {
        let Some(&Reverse((commit_position, deadline))) = expired.peek() else { break };
        if !is_included(commit_position) {
            break;
        }
        expired.pop();
        taken.push(GarbageItem::Expired(deadline));
    }
    shrink_heap(expired);
}
