//! Collects the entries after a checkpoint, and applies them to the index of the checkpoint.
//!
//! The replay calls [`Tail::push`] for each entry. The entries wait in arrays that spill into files if memory
//! is short. Then one of two calls applies them:
//!
//! - An open calls [`Tail::apply`], which works in slices that fit into memory. No view exists yet, so
//!   replaced versions are dropped at once.
//! - A reader that follows a writer calls [`Tail::apply_whole`] for each group of new frames. Replaced
//!   versions stay while a view in use sees them.
//!
//! Invariant: entries are applied in log order and in few large batches, so the cost is about one sort.

use std::sync::Arc;

use crate::env::{Scratch, SpillVec};
use crate::format::address::Address;
use crate::format::entry::{EntryHeader, Layout};
use crate::format::space::Space;
use crate::index::{Change, CommitPosition, Extent, Index, IndexKey, Rank, Version, VersionKind, View};
use crate::log::segment::Segment;
use crate::log::segment_table::SegmentTable;
use crate::numbers::{LogOffset, SegmentId, Sequence, Timestamp};
use crate::state::log_entries::{LogEntries, entry_of};

/// The least number of entries to apply at a time, however little memory is left.
const SLICE_MIN: usize = 8;
/// About the memory that an entry takes while its change is applied.
const CHANGE_BYTES: u64 = 288;

/// The entries after a checkpoint.
#[derive(Debug)]
pub(super) struct Tail {
    entries: SpillVec<TailEntry>,
    /// The keys of the entries, concatenated in the same order.
    keys: SpillVec<u8>,
    scratch: Scratch,
}

/// An entry as plain numbers, which a file can hold.
#[derive(Clone, Copy, Debug, bytemuck::Pod, bytemuck::Zeroable)]
#[repr(C)]
struct TailEntry {
    /// The id of the segment, and the offset of the entry in it.
    segment: u64,
    offset: u64,
    /// The offset of the entry in the whole log, which decides which views see it.
    commit_position: u64,
    /// The length of the entry on the disk.
    bytes: u64,
    /// The size with which the entry counts towards a size bound.
    size: u64,
    /// Valid only if `has_deadline` is 1.
    deadline: u64,
    hash: u64,
    /// Orders the versions of a key, together with `ordinal`.
    sequence: u64,
    key_length: u64,
    /// The position of the entry in its frame.
    ordinal: u32,
    /// The position in [`Space::ALL`].
    space: u16,
    /// These two are 0 or 1, because a `bool` is not `Pod`.
    is_tombstone: u8,
    has_deadline: u8,
}

impl TailEntry {
    fn kind(&self) -> VersionKind {
        let deadline = (self.has_deadline == 1).then_some(Timestamp(self.deadline));
        if self.is_tombstone == 1 { VersionKind::Tombstone } else { VersionKind::Value { deadline } }
    }
}

impl Tail {
    pub(super) fn new(scratch: &Scratch) -> Self {
        Self { entries: SpillVec::new(scratch), keys: SpillVec::new(scratch), scratch: scratch.clone() }
    }

    /// Adds an entry. Must be called in the order of the log.
    pub(super) fn push(
        &mut self,
        segment: &Segment,
        header: &EntryHeader<'_>,
        layout: &Layout,
        IndexKey { space, key, hash }: IndexKey<'_>,
        (sequence, ordinal): Rank,
    ) {
        self.keys.extend_from_slice(key);
        self.entries.push(TailEntry {
            segment: segment.id.0,
            offset: layout.start,
            commit_position: segment.log_offset(layout.start).0,
            bytes: header.disk_bytes(layout),
            size: entry_of(segment, (space, key), header, layout).size(),
            deadline: header.deadline.unwrap_or_default().0,
            hash,
            sequence: sequence.0,
            key_length: key.len() as u64,
            ordinal,
            space: space as u16,
            is_tombstone: header.is_tombstone().into(),
            has_deadline: header.deadline.is_some().into(),
        });
    }

    /// Applies all entries to the index, which must have no views yet. Also counts the live bytes of each
    /// segment.
    pub(super) fn apply(&self, index: &Index<LogEntries>, segments: &SegmentTable, now: View) {
        index.expect_changes(self.entries.len());
        let mut slice_length = self.entries.len();
        while slice_length > SLICE_MIN && !self.scratch.has_memory_for(slice_length as u64 * CHANGE_BYTES) {
            slice_length = slice_length.div_ceil(2);
        }
        let mut entries = &self.entries[..];
        let mut keys = &self.keys[..];
        // An empty tail is applied too, because `apply_slice` also collects the garbage of the index.
        loop {
            let (slice, later_entries) = entries.split_at(slice_length.min(entries.len()));
            Self::apply_slice(slice, &mut keys, index, segments, now);
            entries = later_entries;
            if entries.is_empty() {
                return;
            }
        }
    }

    /// Applies all entries as one change, to an index whose views are no older than `oldest_snapshot`.
    pub(super) fn apply_whole(
        &self,
        index: &Index<LogEntries>,
        segments: &SegmentTable,
        oldest_snapshot: View,
    ) {
        let mut keys = &self.keys[..];
        Self::apply_slice(&self.entries, &mut keys, index, segments, oldest_snapshot);
    }

    /// Applies entries as one change, and takes their keys from the beginning of `keys`. Then drops the
    /// versions that no view from `oldest_snapshot` on sees.
    fn apply_slice(
        entries: &[TailEntry],
        keys: &mut &[u8],
        index: &Index<LogEntries>,
        segments: &SegmentTable,
        oldest_snapshot: View,
    ) {
        let mut changes: Vec<Change<'_>> = Vec::with_capacity(entries.len());
        for entry in entries {
            let (key, later_keys) =
                keys.split_at(usize::try_from(entry.key_length).expect("it was in memory"));
            *keys = later_keys;
            // If recovery has replaced the segment, the tail has this entry again, from the new segment.
            let Some(segment): Option<Arc<Segment>> = segments.get(SegmentId(entry.segment)) else {
                continue;
            };
            segment.count_live(entry.bytes.cast_signed());
            let version = Version {
                address: Address::at(segment.slot(), entry.offset),
                bytes: entry.bytes,
                size: entry.size,
                kind: entry.kind(),
                commit_position: CommitPosition::Offset(LogOffset(entry.commit_position)),
            };
            let space = Space::ALL[usize::from(entry.space)];
            let rank = (Sequence(entry.sequence), entry.ordinal);
            changes.push(Change::new(IndexKey { space, key, hash: entry.hash }, version, rank));
        }
        // Looks up the replaced versions of all changes together, so that their reads overlap. `Index::apply`
        // would wait for each read in turn.
        index.resolve(&mut changes);
        let table = segments.now();
        let mut count_dead = |version: &Extent| {
            if let Some(segment) = table.in_slot(version.address.segment_slot()) {
                segment.count_live(-version.bytes.cast_signed());
            }
        };
        if !changes.is_empty() {
            index.raise_oldest_snapshot(oldest_snapshot);
            index.apply(&changes, &mut count_dead);
        }
        index.collect(oldest_snapshot, &mut count_dead);
    }
}
