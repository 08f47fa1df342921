//! Reads the frames of a compaction's input, and finds the commit that wrote each entry.
//!
//! Invariant: the reader skips nothing. It reports unreadable bytes as damage of their segment.

use std::collections::BTreeSet;
use std::hint::black_box;
use std::sync::Arc;

use crate::env::StoreMap;
use crate::error::{Error, ErrorKind, Result};
use crate::format::address::Address;
use crate::format::entry::{EntryHead, KeyRevision, Layout, Moved, Subject};
use crate::format::frame::{FrameHeader, FrameKind, rank_in};
use crate::format::{UNIT, segment_header};
use crate::log::frame_reader::{FrameReader, FrameStatus, MapSource};
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};
use crate::state::log_entries::any_head;
use crate::state::store_state::StoreState;

/// The read-ahead in an input.
pub(super) const FETCH_BYTES: u64 = 1 << 20;
/// The processor does not prefetch across pages by itself.
pub(super) const PREFETCH_BYTES: u64 = 2 << 10;
/// About this many entries share a [`Bucket`]. Their starts fill a cache line.
const BUCKET_ENTRIES: u64 = 16;

/// Adds a segment to `damaged`, if the error reports damage.
pub(super) fn note_damage(error: &Error, segment: SegmentId, damaged: &mut BTreeSet<SegmentId>) {
    if error.kind() == ErrorKind::Damaged {
        damaged.insert(segment);
    }
}

/// Verifies the entry heads and keys of a frame, and returns its header. `note_start` gets the offset of each
/// entry, which is valid only after a success.
pub(super) fn header_at(
    frames: &mut FrameReader<MapSource<'_>>,
    segment: &Segment,
    offset: u64,
    note_start: impl FnMut(u64),
) -> Result<FrameHeader> {
    // Check the frame even if it was valid at open, because the copy gets a new checksum.
    let what =
        match frames.verify_keys(offset, note_start).map_err(|e| Error::io("read", &segment.path, &e))? {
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

/// The inputs of a compaction.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The slots of the inputs in the segment table, ascending. A search in a tree would mispredict a branch for
    /// each entry.
    slots: Vec<usize>,
    sources: Vec<Source>,
}

impl Sources {
    pub(super) fn insert(&mut self, source: Source) {
        let slot = usize::try_from(source.segment.slot()).expect("20 bits");
        let at = self.slots.partition_point(|other| *other < slot);
        self.slots.insert(at, slot);
        self.sources.insert(at, source);
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.sources.iter().map(|source| &*source.segment)
    }

    /// The input that holds an address.
    #[inline]
    pub(super) fn of(&self, address: Address) -> Option<&Source> {
        self.sources.get(self.slots.binary_search(&address.segment_slot()).ok()?)
    }

    /// Loads the memory in which [`Source::provenance_of`] finds the commits of these entries. Each step is a short
    /// loop, so that its cache misses overlap.
    pub(super) fn load_provenance(&self, addresses: impl Iterator<Item = Address>) {
        let mut buckets = Vec::with_capacity(addresses.size_hint().0);
        buckets.extend(addresses.filter_map(|address| {
            let source = self.of(address)?;
            Some((source, source.bucket_at(address.offset())?))
        }));
        let searched = Vec::from_iter(buckets.iter().map(|(source, [from, to])| {
            (&source.starts[from.starts..to.starts], source.commits.get(from.commits.wrapping_sub(1)))
        }));
        for (starts, commit) in searched {
            black_box((
                starts.first().copied(),
                starts.last().copied(),
                commit.map(|it| (it.first, it.number)),
            ));
        }
    }
}

/// An input segment, with a table from each entry to its commit.
///
/// A moved entry records its commit itself. The table has four bytes for every other entry.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) segment: Arc<Segment>,
    alignment: u64,
    /// Starts of entries in units of [`UNIT`], ascending.
    starts: Vec<u32>,
    /// The frames that contain the entries of `starts`.
    commits: Vec<Commit>,
    /// Divides the segment into equal buckets, with one more after its end. Entries are copied in key order,
    /// so a binary search among all starts would miss the cache at most steps.
    buckets: Vec<Bucket>,
    /// The base-2 logarithm of the length of a bucket, in units of [`UNIT`].
    bucket_log2: u32,
}

/// How many entries and commits begin before a bucket.
#[derive(Clone, Copy, Debug)]
struct Bucket {
    starts: usize,
    commits: usize,
}

#[derive(Debug)]
struct Commit {
    /// The position of its first entry in `starts`.
    first: u32,
    number: FrameNumber,
    sequence: Sequence,
    time: Timestamp,
    records_revisions: bool,
}

/// The commit and the key revision of an entry, which compaction preserves.
#[derive(Clone, Copy, Debug)]
pub(super) struct Provenance {
    pub(super) moved: Moved,
    pub(super) revision: KeyRevision,
}

/// Builds `count` buckets, each with a length of 2 to the power of `bucket_log2` units.
fn count_before_buckets(starts: &[u32], commits: &[Commit], count: u64, bucket_log2: u32) -> Vec<Bucket> {
    let mut before = Bucket { starts: 0, commits: 0 };
    let bucket = |number: u64| {
        let is_before = |start: &u32| u64::from(*start) < number << bucket_log2;
        before.starts += starts[before.starts..].iter().take_while(|start| is_before(start)).count();
        let has_begun = |commit: &&Commit| (commit.first as usize) < before.starts;
        before.commits += commits[before.commits..].iter().take_while(has_begun).count();
        before
    };
    (0..count).map(bucket).collect()
}

impl Source {
    /// Reads a segment, and passes each entry to `visitor`.
    pub(super) fn read(
        state: &StoreState,
        segment: &Arc<Segment>,
        limiter: &RateLimiter<'_>,
        mut visitor: Option<&mut dyn Visitor>,
    ) -> Result<Self> {
        let map = segment.map()?;
        let mut frames = frames_of(state, segment, &map);
        let io = |e| Error::io("read", &segment.path, &e);
        let too_many = |_| Error::damaged(&segment.path, 0, "it is longer than a segment can be");
        let mut starts: Vec<u32> = Vec::new();
        let mut commits: Vec<Commit> = Vec::new();
        let mut offset = segment_header::LENGTH;
        let mut fetched = 0;
        while offset < segment.end() {
            if offset >= fetched {
                map.fetch(offset, FETCH_BYTES);
                fetched = offset + FETCH_BYTES;
            }
            let before = starts.len();
            let first = u32::try_from(before).map_err(too_many)?;
            let header = header_at(&mut frames, segment, offset, |start| {
                map.prefetch::<3>(start + PREFETCH_BYTES);
                // The offset fits into 32 bits, because an address has 28 bits for it.
                starts.extend(u32::try_from(start / UNIT));
            })?;
            if let Some(visitor) = &mut visitor {
                frames
                    .entries(offset, &header, &mut |head, layout| visitor.entry(head, layout))
                    .map_err(io)?;
            }
            if header.kind == FrameKind::Moved {
                starts.truncate(before);
            } else if starts.len() > before {
                let FrameHeader { number, sequence, time, records_revisions, .. } = header;
                commits.push(Commit { first, number, sequence, time, records_revisions });
            }
            limiter.step(header.frame_length())?;
            offset += header.frame_length();
        }
        let alignment = state.log.identity.alignment.bytes();
        let units = segment.end() / UNIT;
        let bucket_log2 = (BUCKET_ENTRIES * units / (starts.len() as u64 + 1)).max(1).ilog2();
        let buckets = count_before_buckets(&starts, &commits, (units >> bucket_log2) + 2, bucket_log2);
        Ok(Self { segment: Arc::clone(segment), alignment, starts, commits, buckets, bucket_log2 })
    }

    /// The bucket that contains `offset`, and the next one.
    fn bucket_at(&self, offset: u64) -> Option<&[Bucket; 2]> {
        let number = usize::try_from((offset / UNIT) >> self.bucket_log2).ok()?;
        self.buckets.get(number..)?.first_chunk()
    }

    /// The head of the entry at `address`; `None` if it is damaged.
    pub(super) fn head_at(&self, address: Address) -> Option<(EntryHead<'_>, Layout)> {
        any_head(&self.segment, address, self.alignment)
            .filter(|(_, layout)| layout.end <= self.segment.end())
    }

    /// The commit and the key revision of the entry at `offset`.
    pub(super) fn provenance_of(&self, offset: u64, head: &EntryHead<'_>) -> Option<Provenance> {
        if let Some(moved) = head.moved {
            return Some(Provenance { moved, revision: head.revision.unwrap_or(KeyRevision::UNKNOWN) });
        }
        // Finds the position of the entry in `starts`, and then the last commit that begins at or before it.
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
        Some(Provenance { moved, revision: head.revision.unwrap_or(implied) })
    }
}
