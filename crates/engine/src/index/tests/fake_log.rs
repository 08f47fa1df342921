//! An in-memory log that the index reads instead of files.
//!
//! Invariant: the entry at an address never changes until its segment is removed, and no address is reused.
//! Log offsets grow by [`ENTRY_BYTES`] for every entry, and do not identify its segment.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};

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
        (
            self.space,
            &self.key,
            ScannedEntry {
                address,
                sequence,
                ordinal,
                bytes: self.bytes,
                size: crate::index::size_in(self.space, &self.key, 0),
                kind: self.kind,
            },
        )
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
    /// The commit that is being written, and the next number in it.
    last: Rank,
    /// The number of appended entries and removed segments.
    changes: u64,
    /// How often an entry was read.
    reads: AtomicUsize,
}

impl FakeLog {
    /// How often an entry was read.
    pub(super) fn reads(&self) -> usize {
        self.0.read().unwrap().reads.load(Ordering::Relaxed)
    }

    /// Writes an entry of the commit `sequence`.
    pub(super) fn append(&self, sequence: u64, stored: (Space, &[u8], VersionKind, u64)) -> Version {
        let (space, key, kind, bytes) = stored;
        let mut state = self.0.write().unwrap();
        let sequence = Sequence(sequence);
        let ordinal = if state.last.0 == sequence { state.last.1 + 1 } else { 0 };
        assert!(sequence >= state.last.0, "commits come in the order of the log");
        state.last = (sequence, ordinal);
        let has_room =
            |&slot: &usize| state.segments[slot].as_ref().is_some_and(|s| s.len() < SEGMENT_ENTRIES);
        let active = match state.active.filter(has_room) {
            Some(active) => active,
            None => state.begin(),
        };
        state.active = Some(active);
        let commit_position = CommitPosition::Offset(LogOffset(state.tail));
        state.tail += ENTRY_BYTES;
        let stored = Stored { space, key: key.to_vec(), kind, bytes, commit_position, rank: state.last };
        state.push(active, stored)
    }

    /// Where the log ends.
    pub(super) fn tail(&self) -> LogOffset {
        LogOffset(self.0.read().unwrap().tail)
    }

    /// A new segment for compaction to write to.
    pub(super) fn compacted_segment(&self) -> usize {
        let mut state = self.0.write().unwrap();
        let slot = state.begin();
        state.compacted.insert(slot);
        slot
    }

    /// Copies an entry as compaction does: the copy knows its commit.
    pub(super) fn copy(&self, from: Address, to: usize) -> Version {
        let mut state = self.0.write().unwrap();
        let mut stored = Stored::clone(&state.at(from).expect("compaction copies what is there"));
        stored.commit_position = CommitPosition::Sequence(stored.rank.0);
        state.push(to, stored)
    }

    /// Takes a segment away.
    pub(super) fn remove(&self, slot: usize) {
        let mut state = self.0.write().unwrap();
        assert_ne!(Some(slot), state.active, "the segment that is written to stays");
        state.segments[slot] = None;
        state.changes += 1;
    }

    /// The segments that compaction may take as inputs: its own outputs, and the oldest other segments with
    /// commits up to `last`.
    pub(super) fn oldest(&self, others: usize, last: u64) -> BTreeSet<usize> {
        let state = self.0.read().unwrap();
        let there = |slot: &usize| state.segments[*slot].is_some();
        let is_due = |slot: &usize| {
            let newest = state.segments[*slot].as_ref().and_then(|segment| segment.last());
            newest.is_some_and(|newest| newest.rank.0.0 <= last)
        };
        let log = (0..state.segments.len())
            .filter(|slot| !state.compacted.contains(slot) && state.active != Some(*slot));
        let log = log.filter(there).take(others).take_while(is_due);
        log.chain(state.compacted.iter().copied().filter(there)).collect()
    }

    /// All entries, in the order of their segment slots.
    pub(super) fn all(&self) -> Vec<(Address, Arc<Stored>)> {
        let state = self.0.read().unwrap();
        let of = |(slot, segment): (usize, &Option<Vec<Arc<Stored>>>)| {
            let entries = segment.as_deref().unwrap_or_default();
            entries
                .iter()
                .enumerate()
                .map(|(at, stored)| (address(slot, at), Arc::clone(stored)))
                .collect::<Vec<_>>()
        };
        state.segments.iter().enumerate().flat_map(of).collect()
    }

    /// The entry, as long as its segment is there.
    pub(super) fn at(&self, address: Address) -> Option<Arc<Stored>> {
        self.0.read().unwrap().at(address)
    }
}

impl State {
    fn begin(&mut self) -> usize {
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
        Some(Arc::clone(&segment[place_of(address)]))
    }
}

fn address(slot: usize, place: usize) -> Address {
    Address::at(u32::try_from(slot).unwrap(), (u64::try_from(place).unwrap() + 1) * ENTRY_BYTES)
}

fn place_of(address: Address) -> usize {
    usize::try_from(address.offset() / ENTRY_BYTES).unwrap() - 1
}

/// The number of entries that a reader can cache. Beyond it the reader returns `None`, so tests cover both
/// read paths.
const KEPT: usize = 64;

/// A log reader that caches the entries that it has returned.
#[derive(Debug)]
struct FakeReader {
    log: FakeLog,
    kept: [OnceCell<(Address, Arc<Stored>)>; KEPT],
    changes: u64,
}

impl LogReader for FakeReader {
    fn plain(&self, address: Address) -> Option<Entry<'_>> {
        let kept = &self.kept[usize::try_from(address.get() / ENTRY_BYTES).unwrap() % KEPT];
        if kept.get().is_none() {
            let stored = self.log.at(address)?;
            kept.get_or_init(|| (address, stored));
        }
        let (of, stored) = kept.get()?;
        let Stored { space, ref key, kind, bytes, commit_position, .. } = **stored;
        let is_plain = *of == address && matches!(space, Space::Keys | Space::Named);
        is_plain.then_some(Entry {
            space,
            key,
            kind,
            bytes,
            commit_position,
            stored_length: 0,
            revision: None,
            value: None,
            is_damaged: false,
        })
    }

    fn latest_position(&self, address: Address) -> Option<CommitPosition> {
        let state = self.log.0.read().unwrap();
        let segment = state.segments.get(address.segment_slot())?.as_ref()?;
        match segment[place_of(address)].commit_position {
            CommitPosition::Sequence(_) => {
                segment.iter().map(|it| it.rank.0).max().map(CommitPosition::Sequence)
            }
            offset => Some(offset),
        }
    }

    fn reach(&self, _: Address) {}

    fn revision(&self, address: Address) -> Option<KeyRevision> {
        self.log.at(address).map(|stored| KeyRevision::first(stored.rank.0))
    }

    fn fetch(&mut self, _: Address) {}

    fn is_current(&self) -> bool {
        self.log.0.read().unwrap().changes == self.changes
    }

    fn renew(&mut self) {
        *self = self.log.held();
    }
}

impl FakeLog {
    fn held(&self) -> FakeReader {
        let changes = self.0.read().unwrap().changes;
        FakeReader { log: self.clone(), kept: [const { OnceCell::new() }; KEPT], changes }
    }
}

/// `read` runs without a lock, because a key comparison reads one entry while it holds another.
impl Entries for FakeLog {
    fn show<R>(&self, address: Address, read: impl FnOnce(&Entry<'_>) -> R) -> Option<R> {
        let stored = self.at(address)?;
        let Stored { space, ref key, kind, bytes, commit_position, .. } = *stored;
        Some(read(&Entry {
            space,
            key,
            kind,
            bytes,
            commit_position,
            stored_length: 0,
            revision: None,
            value: None,
            is_damaged: false,
        }))
    }

    fn reader(&self) -> impl LogReader {
        self.held()
    }

    fn rank(&self, address: Address) -> Option<Rank> {
        self.at(address).map(|stored| stored.rank)
    }
}
