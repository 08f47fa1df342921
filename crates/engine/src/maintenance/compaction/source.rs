//! Reads the input segments of a compaction, and finds the commit that wrote each entry.
//!
//! An entry in the log does not record its commit; only the header of its frame does. A compaction moves the
//! entry into another frame, so the copy must record the commit itself. This module supplies that provenance:
//!
//! 1. `Source::read` walks one input, verifies the headers and keys of its frames, and builds a table of its
//!    entries and commits. `Sources` collects all inputs.
//! 2. The compaction then copies the entries in key order, and calls [`Source::provenance_of`] for each.
//!
//! The table has three lists. In this example, two commits have written five entries:
//!
//! ```text
//! starts    [24, 40, 56, 80, 96]        the offset of each entry, in units of 8 bytes
//! commits   [first: 0, first: 3]        each commit, with the position of its first entry in `starts`
//! buckets   [(0, 0), (3, 1), (5, 2)]    the entries and commits that begin before unit 0, 64 and 128
//! ```
//!
//! A lookup of the entry at unit 96 takes the second and the third bucket, so it searches only
//! `starts[3..5]`. It finds position 4, and the last commit that begins at or before that position is the
//! second.
//!
//! Invariant: the reader skips nothing. It reports unreadable bytes as damage of their segment.

use std::collections::BTreeSet;
use std::hint::black_box;
use std::sync::Arc;

use crate::env::StoreMap;
use crate::error::{Error, ErrorKind, Result};
use crate::format::address::Address;
use crate::format::entry::{EntryHeader, KeyRevision, Layout, Moved, Subject};
use crate::format::frame::{FrameHeader, FrameKind, rank_in};
use crate::format::{UNIT, segment_header};
use crate::log::frame_reader::{FrameReader, FrameStatus, MapSource};
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};
use crate::state::log_entries::any_header;
use crate::state::store_state::StoreState;

/// A walk through an input asks the disk for this many bytes at a time.
pub(super) const FETCH_BYTES: u64 = 1 << 20;
/// A walk prefetches the memory this far ahead of the current entry, because the processor does not prefetch
/// across pages by itself.
pub(super) const PREFETCH_BYTES: u64 = 2 << 10;
/// The number of cache lines that a walk prefetches for each entry.
pub(super) const PREFETCH_LINES: usize = 3;
/// About this many entries share a [`Bucket`]. Their starts fill a cache line.
const BUCKET_ENTRIES: u64 = 16;

/// Adds a segment to `damaged`, if the error reports damage.
pub(super) fn note_damage(error: &Error, segment: SegmentId, damaged: &mut BTreeSet<SegmentId>) {
    if error.kind() == ErrorKind::Damaged {
        damaged.insert(segment);
    }
}

/// Verifies the entry headers and keys of the frame at `offset`, and returns its header. Calls `note_start`
/// with the offset of each entry. These offsets can be trusted only if the call succeeds.
pub(super) fn verified_header(
    frames: &mut FrameReader<MapSource<'_>>,
    segment: &Segment,
    offset: u64,
    note_start: impl FnMut(u64),
) -> Result<FrameHeader> {
    // Check the frame even if it was valid at open, because the copy gets a new checksum.
    let status = frames.verify_keys(offset, note_start).map_err(|e| Error::io("read", &segment.path, &e))?;
    let problem = match status {
        // The values are verified later, when they are copied.
        FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _) => return Ok(header),
        FrameStatus::NoFrame => "the header of a frame cannot be read any more",
        FrameStatus::BadBody(_) => "the keys of a frame cannot be read any more",
    };
    Err(Error::damaged(&segment.path, offset, problem))
}

/// A reader of all published frames of a segment.
pub(super) fn frames_of<'a>(
    state: &StoreState,
    segment: &Segment,
    map: &'a StoreMap,
) -> FrameReader<MapSource<'a>> {
    FrameReader::up_to(segment, map, state.log.identity.alignment.bytes(), segment.end())
}

/// An observer that sees the entries of an input while compaction reads it.
pub(super) trait Visitor {
    fn entry(&mut self, entry_header: &EntryHeader<'_>, layout: &Layout);
}

/// The inputs of a compaction.
#[derive(Debug, Default)]
pub(super) struct Sources {
    /// The slots of the inputs in the segment table, ascending. A search in a tree would mispredict a branch
    /// for each entry.
    slots: Vec<usize>,
    /// The inputs, in the order of `slots`.
    sources: Vec<Source>,
}

impl Sources {
    pub(super) fn insert(&mut self, source: Source) {
        let slot = usize::try_from(source.segment.slot()).expect("20 bits");
        let position = self.slots.partition_point(|listed_slot| *listed_slot < slot);
        self.slots.insert(position, slot);
        self.sources.insert(position, source);
    }

    pub(super) fn segments(&self) -> impl Iterator<Item = &Segment> {
        self.sources.iter().map(|source| &*source.segment)
    }

    /// The input that holds an address.
    #[inline]
    pub(super) fn of(&self, address: Address) -> Option<&Source> {
        let position = self.slots.binary_search(&address.segment_slot()).ok()?;
        self.sources.get(position)
    }

    /// Brings the parts of the tables that [`Source::provenance_of`] needs for these entries into the
    /// processor's cache. This changes only the speed. Each step is a short loop of its own, so that its
    /// cache misses overlap.
    pub(super) fn load_provenance(&self, addresses: impl Iterator<Item = Address>) {
        // Compute where the buckets of each entry are.
        let mut buckets = Vec::with_capacity(addresses.size_hint().0);
        buckets.extend(addresses.filter_map(|address| {
            let source = self.of(address)?;
            Some((source, source.buckets_around(address.offset())?))
        }));

        // Read the buckets, which lead to the starts to search and to the last commit before them. If there
        // is no such commit, the index wraps around and `get` returns `None`.
        let searched = Vec::from_iter(buckets.iter().map(|(source, [from, to])| {
            let starts = &source.starts[from.starts..to.starts];
            let previous_commit = source.commits.get(from.commits.wrapping_sub(1));
            (starts, previous_commit)
        }));

        // Read both ends of the starts, and the commit. `black_box` keeps the compiler from removing the
        // reads.
        for (starts, commit) in searched {
            black_box((
                starts.first().copied(),
                starts.last().copied(),
                commit.map(|commit| (commit.first, commit.number)),
            ));
        }
    }
}

/// An input segment, with a table from each entry to its commit.
///
/// An entry that an earlier compaction has moved records its commit itself, so the table omits it.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) segment: Arc<Segment>,
    /// The alignment of values in this store.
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

/// The facts from the header of a frame with entries.
#[derive(Debug)]
struct Commit {
    /// The position of its first entry in `starts`.
    first: u32,
    number: FrameNumber,
    sequence: Sequence,
    time: Timestamp,
    /// Whether the entries of the frame record key revisions. If so, a value without one is the first version
    /// of its key.
    records_revisions: bool,
}

/// The commit and the key revision of an entry, which compaction preserves.
#[derive(Clone, Copy, Debug)]
pub(super) struct Provenance {
    /// The commit, and the number of the entry within it.
    pub(super) moved: Moved,
    /// The commit that created the key, and the number of its versions since.
    pub(super) revision: KeyRevision,
}

/// Builds `count` buckets, each with a length of 2 to the power of `bucket_log2` units.
fn count_before_buckets(starts: &[u32], commits: &[Commit], count: u64, bucket_log2: u32) -> Vec<Bucket> {
    // The counts grow from one bucket to the next, so each list is walked once.
    let mut counts = Bucket { starts: 0, commits: 0 };
    let next_bucket = |number: u64| {
        let bucket_start = number << bucket_log2;
        while starts.get(counts.starts).is_some_and(|start| u64::from(*start) < bucket_start) {
            counts.starts += 1;
        }
        while commits.get(counts.commits).is_some_and(|commit| (commit.first as usize) < counts.starts) {
            counts.commits += 1;
        }
        counts
    };
    (0..count).map(next_bucket).collect()
}

impl Source {
    /// Reads and verifies the frames of a segment, builds its table, and passes each entry to `visitor`.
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
        let mut fetched_end = 0;
        while offset < segment.end() {
            if offset >= fetched_end {
                map.fetch(offset, FETCH_BYTES);
                fetched_end = offset + FETCH_BYTES;
            }
            let entries_before = starts.len();
            let first = u32::try_from(entries_before).map_err(too_many)?;
            let header = verified_header(&mut frames, segment, offset, |start| {
                map.prefetch::<PREFETCH_LINES>(start + PREFETCH_BYTES);
                // The offset fits into 32 bits, because an address has 28 bits for it.
                starts.extend(u32::try_from(start / UNIT));
            })?;
            if let Some(visitor) = &mut visitor {
                frames
                    .entries(offset, &header, &mut |entry_header, layout| visitor.entry(entry_header, layout))
                    .map_err(io)?;
            }
            if header.kind == FrameKind::Moved {
                // These entries record their commits themselves.
                starts.truncate(entries_before);
            } else if starts.len() > entries_before {
                let FrameHeader { number, sequence, time, records_revisions, .. } = header;
                commits.push(Commit { first, number, sequence, time, records_revisions });
            }
            limiter.step(header.frame_length())?;
            offset += header.frame_length();
        }

        // A bucket is about as long as `BUCKET_ENTRIES` average entries, rounded down to a power of two.
        let units = segment.end() / UNIT;
        let bucket_units = BUCKET_ENTRIES * units / (starts.len() as u64 + 1);
        let bucket_log2 = bucket_units.max(1).ilog2();
        // Besides the whole buckets, there is the one in which the segment ends, and one after that.
        let bucket_count = (units >> bucket_log2) + 2;
        let buckets = count_before_buckets(&starts, &commits, bucket_count, bucket_log2);
        let alignment = state.log.identity.alignment.bytes();
        Ok(Self { segment: Arc::clone(segment), alignment, starts, commits, buckets, bucket_log2 })
    }

    /// The bucket that contains `offset`, and the next one.
    fn buckets_around(&self, offset: u64) -> Option<&[Bucket; 2]> {
        let number = usize::try_from((offset / UNIT) >> self.bucket_log2).ok()?;
        self.buckets.get(number..)?.first_chunk()
    }

    /// The header of the entry at `address`; `None` if it is damaged.
    pub(super) fn header_at(&self, address: Address) -> Option<(EntryHeader<'_>, Layout)> {
        any_header(&self.segment, address, self.alignment)
            .filter(|(_, layout)| layout.end <= self.segment.end())
    }

    /// The commit and the key revision of the entry at `offset`; `None` if no entry starts there.
    pub(super) fn provenance_of(&self, offset: u64, entry_header: &EntryHeader<'_>) -> Option<Provenance> {
        if let Some(moved) = entry_header.moved {
            return Some(Provenance {
                moved,
                revision: entry_header.revision.unwrap_or(KeyRevision::UNKNOWN),
            });
        }

        // Find the position of the entry in `starts`.
        let start = u32::try_from(offset / UNIT).ok()?;
        let [from, to] = self.buckets_around(offset)?;
        let position_in_bucket = self.starts[from.starts..to.starts].binary_search(&start).ok()?;
        let position = u32::try_from(from.starts + position_in_bucket).ok()?;

        // Find the last commit that begins at or before that position. It may begin in an earlier bucket.
        let bucket_commits = &self.commits[from.commits..to.commits];
        let begun_commits = from.commits + bucket_commits.partition_point(|commit| commit.first <= position);
        let commit = self.commits.get(begun_commits.checked_sub(1)?)?;

        // A system entry takes the number of its frame as its sequence, because that frame may have none.
        let sequence = rank_in(commit.number, commit.sequence, entry_header.subject);
        let moved = Moved { sequence, time: Some(commit.time), ordinal: position - commit.first };
        let is_user_value =
            !entry_header.is_tombstone() && !matches!(entry_header.subject, Subject::System(_));
        let implied = if commit.records_revisions && is_user_value {
            KeyRevision::first(commit.sequence)
        } else {
            KeyRevision::UNKNOWN
        };
        Some(Provenance { moved, revision: entry_header.revision.unwrap_or(implied) })
    }
}
