//! An in-memory log that the index reads instead of files.
//!
//! A test appends the entries of its commits. They fill *log segments* of eight entries each. To imitate
//! compaction, a test begins a *compacted segment*, copies entries into it, and removes their old segments.
//! A segment is named by its segment slot, its position in the list of all segments.
//!
//! Invariant: the entry at an address never changes until its segment is removed, and no address is reused.
//! Log offsets grow by [`ENTRY_BYTES`] for every entry, and do not identify its segment.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, RwLock};

use crate::format::address::Address;
use crate::format::entry::KeyRevision;
use crate::format::space::Space;
use crate::index::{CommitPosition, Entries, Entry, LogReader, Rank, ScannedEntry, Version, VersionKind};
use crate::numbers::{LogOffset, Sequence};

/// The log space of every entry, regardless of its declared size.
pub(super) const ENTRY_BYTES: u64 = 64;
/// Entries in a segment of the log, before the next one begins.
const SEGMENT_ENTRIES: usize = 8;

/// An entry as it was written.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) space: Space,
    pub(super) key: Vec<u8>,
    pub(super) kind: VersionKind,
    /// Its declared size. Tests give each entry a different size, which identifies it after a move.
    pub(super) bytes: u64,
    pub(super) commit_position: CommitPosition,
    pub(super) rank: Rank,
}

impl Stored {
    /// The entry as the scan of an open finds it.
    pub(super) fn scanned(&self, address: Address) -> (Space, &[u8], ScannedEntry) {
        let (sequence, ordinal) = self.rank;
        let size = crate::index::size_in(self.space, &self.key, 0);
        let scanned = ScannedEntry { address, sequence, ordinal, bytes: self.bytes, size, kind: self.kind };
        (self.space, &self.key, scanned)
    }

    /// The entry as the index reads it. It has no value, and is never damaged.
    pub(super) fn entry(&self) -> Entry<'_> {
        Entry {
            space: self.space,
            key: &self.key,
            kind: self.kind,
            bytes: self.bytes,
            commit_position: self.commit_position,
            stored_length: 0,
            revision: None,
            value: None,
            is_damaged: false,
        }
    }

    /// The commit that wrote the entry.
    fn commit(&self) -> Sequence {
        let (commit, _) = self.rank;
        commit
    }
}

/// Clones share one log.
#[derive(Clone, Debug, Default)]
pub(super) struct FakeLog(Arc<RwLock<State>>);

#[derive(Debug, Default)]
struct State {
    /// By segment slot; `None` for a removed segment.
    segments: Vec<Option<Vec<Arc<Stored>>>>,
    /// The segments that compaction wrote.
    compacted: BTreeSet<usize>,
    /// The segment that commits are written to.
    active: Option<usize>,
    /// The end of the log.
    tail: u64,
    /// The commit of the last appended entry, and the number of that entry within the commit.
    last_rank: Rank,
    /// The number of appended entries and removed segments.
    changes: u64,
    /// How often an entry was read.
    reads: AtomicUsize,
    before_next_show: Mutex<Option<Interruption>>,
}

/// Work that a test runs in the middle of a lookup, as another thread could.
struct Interruption(Box<dyn FnOnce() + Send>);

impl fmt::Debug for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Interruption")
    }
}

impl FakeLog {
    /// How often an entry was read.
    pub(super) fn reads(&self) -> usize {
        self.0.read().unwrap().reads.load(Ordering::Relaxed)
    }

    /// Writes an entry of the commit `sequence`. `stored` is its space, its key, its kind and its declared
    /// size.
    pub(super) fn append(&self, sequence: u64, stored: (Space, &[u8], VersionKind, u64)) -> Version {
        let (space, key, kind, bytes) = stored;
        let mut state = self.0.write().unwrap();
        let sequence = Sequence(sequence);
        let (last_commit, last_ordinal) = state.last_rank;
        assert!(sequence >= last_commit, "commits come in the order of the log");
        let ordinal = if sequence == last_commit { last_ordinal + 1 } else { 0 };
        state.last_rank = (sequence, ordinal);

        let active = match state.active {
            Some(active) if state.has_room(active) => active,
            _ => state.begin_segment(),
        };
        state.active = Some(active);
        let commit_position = CommitPosition::Offset(LogOffset(state.tail));
        state.tail += ENTRY_BYTES;
        let stored = Stored { space, key: key.to_vec(), kind, bytes, commit_position, rank: state.last_rank };
        state.push(active, stored)
    }

    /// Runs `work` once, just before the index next looks at an entry through `Entries::show`.
    pub(super) fn before_next_show(&self, work: impl FnOnce() + Send + 'static) {
        *self.0.read().unwrap().before_next_show.lock().unwrap() = Some(Interruption(Box::new(work)));
    }

    /// Where the log ends.
    pub(super) fn tail(&self) -> LogOffset {
        LogOffset(self.0.read().unwrap().tail)
    }

    /// A new segment for compaction to write to.
    pub(super) fn compacted_segment(&self) -> usize {
        let mut state = self.0.write().unwrap();
        let slot = state.begin_segment();
        state.compacted.insert(slot);
        slot
    }

    /// Copies an entry into the segment with the slot `to`. As in compaction, the copy carries the sequence
    /// of its commit in place of a log offset.
    pub(super) fn copy(&self, from: Address, to: usize) -> Version {
        let mut state = self.0.write().unwrap();
        let mut stored = Stored::clone(&state.at(from).expect("compaction copies what is there"));
        stored.commit_position = CommitPosition::Sequence(stored.commit());
        state.push(to, stored)
    }

    /// Takes a segment away.
    pub(super) fn remove(&self, slot: usize) {
        let mut state = self.0.write().unwrap();
        assert_ne!(Some(slot), state.active, "the segment that is written to stays");
        state.segments[slot] = None;
        state.changes += 1;
    }

    /// The slots of the segments that a compaction takes as inputs: all compacted segments, and up to
    /// `log_segments` of the oldest log segments. Those must not be active, and must end by `last_commit`.
    pub(super) fn compaction_inputs(&self, log_segments: usize, last_commit: u64) -> BTreeSet<usize> {
        let state = self.0.read().unwrap();
        let exists = |slot: &usize| state.segments[*slot].is_some();
        let is_full_log_segment =
            |slot: &usize| !state.compacted.contains(slot) && state.active != Some(*slot);
        let ends_early_enough = |slot: &usize| {
            let newest = state.segments[*slot].as_ref().and_then(|segment| segment.last());
            newest.is_some_and(|newest| newest.commit() <= Sequence(last_commit))
        };
        let log = (0..state.segments.len()).filter(is_full_log_segment).filter(exists);
        let oldest = log.take(log_segments).take_while(ends_early_enough);
        let compacted = state.compacted.iter().copied().filter(exists);
        oldest.chain(compacted).collect()
    }

    /// All entries, in the order of their segment slots.
    pub(super) fn all(&self) -> Vec<(Address, Arc<Stored>)> {
        let state = self.0.read().unwrap();
        let mut all = Vec::new();
        for (slot, segment) in state.segments.iter().enumerate() {
            let Some(entries) = segment else { continue };
            for (position, stored) in entries.iter().enumerate() {
                all.push((address(slot, position), Arc::clone(stored)));
            }
        }
        all
    }

    /// The entry, as long as its segment is there.
    pub(super) fn at(&self, address: Address) -> Option<Arc<Stored>> {
        self.0.read().unwrap().at(address)
    }
}

impl State {
    fn has_room(&self, slot: usize) -> bool {
        self.segments[slot].as_ref().is_some_and(|entries| entries.len() < SEGMENT_ENTRIES)
    }

    /// Adds an empty segment, and returns its slot.
    fn begin_segment(&mut self) -> usize {
        self.segments.push(Some(Vec::new()));
        self.segments.len() - 1
    }

    fn push(&mut self, slot: usize, stored: Stored) -> Version {
        let segment = self.segments[slot].as_mut().expect("written to a segment that is there");
        let address = address(slot, segment.len());
        let version = Version {
            address,
            bytes: stored.bytes,
            size: crate::index::size_in(stored.space, &stored.key, 0),
            kind: stored.kind,
            commit_position: stored.commit_position,
        };
        segment.push(Arc::new(stored));
        self.changes += 1;
        version
    }

    fn at(&self, address: Address) -> Option<Arc<Stored>> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        let segment = self.segments.get(address.segment_slot())?.as_ref()?;
        Some(Arc::clone(&segment[position_of(address)]))
    }
}

/// The address of the entry at `position` in a segment. As in a real segment, no entry lies at the offset 0.
fn address(slot: usize, position: usize) -> Address {
    Address::at(u32::try_from(slot).unwrap(), (u64::try_from(position).unwrap() + 1) * ENTRY_BYTES)
}

/// The position of an entry in its segment; the inverse of [`address`].
fn position_of(address: Address) -> usize {
    usize::try_from(address.offset() / ENTRY_BYTES).unwrap() - 1
}

/// The number of entries that a reader can cache. If the slot of an entry is taken, the reader returns
/// `None`. So tests cover both the fast and the slow way of reading an entry.
const CACHE_SLOTS: usize = 64;

/// A log reader. It must lend out its entries, so it keeps each returned entry in a cache.
#[derive(Debug)]
struct FakeReader {
    log: FakeLog,
    /// The address of an entry chooses its slot. A slot never changes once it is filled.
    cache: [OnceCell<(Address, Arc<Stored>)>; CACHE_SLOTS],
    /// The changes of the log at the creation of this reader.
    changes: u64,
}

impl LogReader for FakeReader {
    fn plain(&self, address: Address) -> Option<Entry<'_>> {
        let slot = &self.cache[usize::try_from(address.get() / ENTRY_BYTES).unwrap() % CACHE_SLOTS];
        if slot.get().is_none() {
            let stored = self.log.at(address)?;
            slot.get_or_init(|| (address, stored));
        }
        let (cached_address, stored) = slot.get()?;
        let is_user_key = matches!(stored.space, Space::Keys | Space::Named);
        if *cached_address == address && is_user_key { Some(stored.entry()) } else { None }
    }

    fn latest_position(&self, address: Address) -> Option<CommitPosition> {
        let state = self.log.0.read().unwrap();
        let segment = state.segments.get(address.segment_slot())?.as_ref()?;
        match segment[position_of(address)].commit_position {
            // For a compacted segment, the answer is the last commit of the whole segment.
            CommitPosition::Sequence(_) => {
                segment.iter().map(|stored| stored.commit()).max().map(CommitPosition::Sequence)
            }
            offset => Some(offset),
        }
    }

    fn reach(&self, _: Address) {}

    fn revision(&self, address: Address) -> Option<KeyRevision> {
        self.log.at(address).map(|stored| KeyRevision::first(stored.commit()))
    }

    fn fetch(&mut self, _: Address) {}

    fn is_current(&self) -> bool {
        self.log.0.read().unwrap().changes == self.changes
    }

    fn renew(&mut self) {
        *self = self.log.new_reader();
    }
}

impl FakeLog {
    fn new_reader(&self) -> FakeReader {
        let changes = self.0.read().unwrap().changes;
        FakeReader { log: self.clone(), cache: [const { OnceCell::new() }; CACHE_SLOTS], changes }
    }
}

/// `read` runs without a lock, because a key comparison reads one entry while it holds another.
impl Entries for FakeLog {
    fn show<R>(&self, address: Address, read: impl FnOnce(&Entry<'_>) -> R) -> Option<R> {
        let interruption = self.0.read().unwrap().before_next_show.lock().unwrap().take();
        if let Some(Interruption(work)) = interruption {
            work();
        }
        let stored = self.at(address)?;
        Some(read(&stored.entry()))
    }

    fn reader(&self) -> impl LogReader {
        self.new_reader()
    }

    fn rank(&self, address: Address) -> Option<Rank> {
        self.at(address).map(|stored| stored.rank)
    }
}
