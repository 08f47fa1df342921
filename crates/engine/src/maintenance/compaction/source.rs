//! Reading the inputs of a compaction: their frames, and which commit each entry came from.
//!
//! Invariant: the reader reports unreadable bytes to the caller as damage of their segment, and skips
//! nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::env::{StoreMap, prefetch};
use crate::error::{Error, ErrorKind, Result};
use crate::format::address::Address;
use crate::format::entry::{EntryHead, KeyRevision, Layout, Moved, Subject};
use crate::format::frame::{FrameHeader, rank_in};
use crate::format::{UNIT, segment_header};
use crate::log::frame_reader::{FrameReader, FrameStatus, MapSource, VerifyDepth};
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};
use crate::state::log_entries::any_head;
use crate::state::store_state::StoreState;

/// Bytes of an input that the system is asked for at a time.
const FETCH_BYTES: u64 = 1 << 20;
/// About so many entries share a [`Bucket`]. Their starts fill a cache line.
const BUCKET_ENTRIES: u64 = 16;

/// Notes that a segment has to be left alone, if that is what an error says.
pub(super) fn note_damage(error: &Error, segment: SegmentId, damaged: &mut BTreeSet<SegmentId>) {
    if error.kind() == ErrorKind::Damaged {
        damaged.insert(segment);
    }
}

/// The header of a frame whose entry heads and keys hold.
pub(super) fn header_at(
    frames: &mut FrameReader<MapSource<'_>>,
    segment: &Segment,
    offset: u64,
) -> Result<FrameHeader> {
    // Check the frame even if it was whole at open, because the copy gets a new checksum.
    let what =
        match frames.verify(offset, VerifyDepth::Keys).map_err(|e| Error::io("read", &segment.path, &e))? {
            FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _) => return Ok(header),
            FrameStatus::NoFrame => "the header of a frame cannot be read any more",
            FrameStatus::BadBody(_) => "the keys of a frame cannot be read any more",
        };
    Err(Error::damaged(&segment.path, offset, what))
}

pub(super) fn frames_of<'a>(
    state: &StoreState,
    segment: &Segment,
    map: &'a StoreMap,
) -> FrameReader<MapSource<'a>> {
    FrameReader::up_to(segment, map, state.log.identity.alignment.bytes(), segment.end())
}

/// An observer that sees the entries of an input while compaction reads it.
pub(super) trait Visitor {
    fn entry(&mut self, head: &EntryHead<'_>, layout: &Layout);
}

/// Nobody else looks.
pub(super) struct NoVisitor;

impl Visitor for NoVisitor {
    fn entry(&mut self, _head: &EntryHead<'_>, _layout: &Layout) {}
}

/// The inputs of a compaction, by their slots in the segment table, which addresses of entries name.
pub(super) type Sources = BTreeMap<usize, Source>;

/// Where the entries of an input came from. An entry that was moved before says so itself; of the others the
/// starts are kept, four bytes for each.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) segment: Arc<Segment>,
    alignment: u64,
    /// Starts of entries in units of [`UNIT`], ascending.
    starts: Vec<u32>,
    /// The frames that those lie in.
    commits: Vec<Commit>,
    /// The segment in equal parts, and one more behind its end. Entries are copied in key order, so a search
    /// among all starts would miss the cache at most steps.
    buckets: Vec<Bucket>,
    /// The base-2 logarithm of the length of a part, in units of [`UNIT`].
    bucket_log2: u32,
}

/// How many entries and commits begin before a part of the segment.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    starts: usize,
    commits: usize,
}

#[derive(Debug)]
struct Commit {
    /// How many starts come before those of its entries.
    first: u32,
    number: FrameNumber,
    sequence: Sequence,
    time: Timestamp,
    records_revisions: bool,
}

/// The origin of an entry, which it keeps when compaction moves it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Provenance {
    pub(super) moved: Moved,
    pub(super) revision: KeyRevision,
}

impl Source {
    /// Reads a segment, and shows its entries to `visitor`.
    pub(super) fn read(
        state: &StoreState,
        segment: &Arc<Segment>,
        limiter: &RateLimiter<'_>,
        visitor: &mut dyn Visitor,
    ) -> Result<Self> {
        let map = segment.map()?;
        let mut frames = frames_of(state, segment, &map);
        let io = |e| Error::io("read", &segment.path, &e);
        let too_many = |_| Error::damaged(&segment.path, 0, "it is longer than a segment can be");
        let (mut starts, mut commits): (Vec<u32>, Vec<Commit>) = (Vec::new(), Vec::new());
        let (mut offset, mut fetched) = (segment_header::LENGTH, 0);
        while offset < segment.end() {
            if offset >= fetched {
                map.fetch(offset, FETCH_BYTES);
                fetched = offset + FETCH_BYTES;
            }
            let header = header_at(&mut frames, segment, offset)?;
            let first = u32::try_from(starts.len()).map_err(too_many)?;
            frames
                .entries(offset, &header, &mut |head, layout| {
                    // Offsets in a segment have a place in 32 bits: an address has 28 for them.
                    if let (None, Ok(start)) = (head.moved, u32::try_from(layout.start / UNIT)) {
                        starts.push(start);
                    }
                    visitor.entry(head, layout);
                })
                .map_err(io)?;
            if starts.len() > usize::try_from(first).map_err(|_| state.lifecycle.closed_error())? {
                let FrameHeader { number, sequence, time, records_revisions, .. } = header;
                commits.push(Commit { first, number, sequence, time, records_revisions });
            }
            limiter.step(header.frame_length())?;
            offset += header.frame_length();
        }
        let alignment = state.log.identity.alignment.bytes();
        let units = segment.end() / UNIT;
        let bucket_log2 = (BUCKET_ENTRIES * units / (starts.len() as u64 + 1)).max(1).ilog2();
        let mut before = Bucket { starts: 0, commits: 0 };
        let bucket = |number: u64| {
            let is_before = |start: &u32| u64::from(*start) < number << bucket_log2;
            before.starts += starts[before.starts..].iter().take_while(|start| is_before(start)).count();
            let has_begun = |commit: &&Commit| (commit.first as usize) < before.starts;
            before.commits += commits[before.commits..].iter().take_while(has_begun).count();
            before
        };
        let buckets = (0..(units >> bucket_log2) + 2).map(bucket).collect();
        Ok(Self { segment: Arc::clone(segment), alignment, starts, commits, buckets, bucket_log2 })
    }

    /// The part around `offset`, and the next one.
    fn bucket_at(&self, offset: u64) -> Option<&[Bucket; 2]> {
        self.buckets.get(usize::try_from((offset / UNIT) >> self.bucket_log2).ok()?..)?.first_chunk()
    }

    /// Prefetches the memory that [`Self::provenance_of`] searches.
    pub(super) fn prefetch(&self, offset: u64) {
        let Some([from, to]) = self.bucket_at(offset) else { return };
        let starts = &self.starts[from.starts..to.starts];
        starts.first().into_iter().chain(starts.last()).for_each(prefetch);
    }

    /// The head of the entry at `address`; `None` if it is damaged.
    pub(super) fn head_at(&self, address: Address) -> Option<(EntryHead<'_>, Layout)> {
        any_head(&self.segment, address, self.alignment)
            .filter(|(_, layout)| layout.end <= self.segment.end())
    }

    /// The commit of the entry at `offset`.
    pub(super) fn provenance_of(&self, offset: u64, head: &EntryHead<'_>) -> Option<Provenance> {
        let recorded_or = |or: KeyRevision| head.revision.unwrap_or(or);
        if let Some(moved) = head.moved {
            return Some(Provenance { moved, revision: recorded_or(KeyRevision::UNKNOWN) });
        }
        let start = u32::try_from(offset / UNIT).ok()?;
        let [from, to] = self.bucket_at(offset)?;
        let at = from.starts + self.starts[from.starts..to.starts].binary_search(&start).ok()?;
        let at = u32::try_from(at).ok()?;
        let near = &self.commits[from.commits..to.commits];
        let after = from.commits + near.partition_point(|commit| commit.first <= at);
        let commit = self.commits.get(after.checked_sub(1)?)?;
        let sequence = rank_in(commit.number, commit.sequence, head.subject);
        let moved = Moved { sequence, time: Some(commit.time), ordinal: at - commit.first };
        let is_value = !head.is_tombstone() && !matches!(head.subject, Subject::System(_));
        let is_first = commit.records_revisions && is_value;
        let implied = if is_first { KeyRevision::first(commit.sequence) } else { KeyRevision::UNKNOWN };
        Some(Provenance { moved, revision: recorded_or(implied) })
    }
}
