//! Reading the inputs of a compaction: their frames, and which commit each entry came from.
//!
//! Invariant: the reader reports unreadable bytes to the caller as damage of their segment, and skips
//! nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::error::{Error, ErrorKind, Result};
use crate::format::UNIT;
use crate::format::entry::{EntryHead, Layout, Lineage, Moved, Subject};
use crate::format::frame::{FrameHeader, rank_in};
use crate::format::segment_header;
use crate::log::scan::{Depth, Frames, Verdict};
use crate::log::segment::Segment;
use crate::log::source::MapSource;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};
use crate::seams::StoreMap;
use crate::store::core::Core;
use crate::store::pace::Pace;

/// Bytes of an input that the system is asked for at a time.
const FETCH_BYTES: u64 = 1 << 20;
const SAMPLED: usize = 32;

/// Notes that a segment has to be left alone, if that is what an error says.
pub(super) fn note_damage(error: &Error, segment: SegmentId, damaged: &mut BTreeSet<SegmentId>) {
    if error.kind() == ErrorKind::Damaged {
        damaged.insert(segment);
    }
}

/// The header of a frame whose entry heads and keys hold.
pub(super) fn header_at(
    frames: &mut Frames<MapSource<'_>>,
    segment: &Segment,
    offset: u64,
) -> Result<FrameHeader> {
    // Check the frame even if it was whole at open, because the copy gets a new checksum.
    let what = match frames.judge(offset, Depth::Keys).map_err(|e| Error::io("read", &segment.path, &e))? {
        Verdict::Whole(header) | Verdict::BadPayloads(header, _) => return Ok(header),
        Verdict::NoFrame => "the header of a frame cannot be read any more",
        Verdict::BadBody(_) => "the keys of a frame cannot be read any more",
    };
    Err(Error::damaged(&segment.path, offset, what))
}

pub(super) fn frames_of<'a>(core: &Core, segment: &Segment, map: &'a StoreMap) -> Frames<MapSource<'a>> {
    Frames::up_to(segment, map, core.identity.alignment.bytes(), segment.end())
}

/// An observer that sees the entries of an input while compaction reads it.
pub(super) trait Visit {
    fn entry(&mut self, head: &EntryHead<'_>, layout: &Layout);
    /// The entries of a frame have been shown.
    fn end_frame(&mut self);
}

/// Nobody else looks.
pub(super) struct Nobody;

impl Visit for Nobody {
    fn entry(&mut self, _head: &EntryHead<'_>, _layout: &Layout) {}
    fn end_frame(&mut self) {}
}

/// The inputs of a compaction, by their slots in the segment table, which addresses of entries name.
pub(super) type Sources = BTreeMap<usize, Source>;

/// Where the entries of an input came from. An entry that was moved before says so itself; of the others the starts are kept,
/// four bytes for each.
#[derive(Debug)]
pub(super) struct Source {
    pub(super) segment: Arc<Segment>,
    alignment: u64,
    /// Starts of entries in units of [`UNIT`], ascending.
    starts: Vec<u32>,
    /// Every [`SAMPLED`]th start. A search among all of them would miss the cache at most steps.
    samples: Vec<u32>,
    /// The frames that those lie in.
    commits: Vec<Commit>,
}

#[derive(Debug)]
struct Commit {
    /// How many starts come before those of its entries.
    first: u32,
    number: FrameNumber,
    sequence: Sequence,
    time: Timestamp,
    keeps_lineages: bool,
}

/// The origin of an entry, which it keeps when compaction moves it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Birth {
    pub(super) moved: Moved,
    pub(super) lineage: Lineage,
}

impl Source {
    /// Reads a segment, and shows its entries to `visit`.
    pub(super) fn read(
        core: &Core,
        segment: &Arc<Segment>,
        pace: &Pace<'_>,
        visit: &mut dyn Visit,
    ) -> Result<Self> {
        let map = segment.map()?;
        let mut frames = frames_of(core, segment, &map);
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
                    visit.entry(head, layout);
                })
                .map_err(io)?;
            if starts.len() > usize::try_from(first).map_err(|_| core.closed_error())? {
                let FrameHeader { number, sequence, time, keeps_lineages, .. } = header;
                commits.push(Commit { first, number, sequence, time, keeps_lineages });
            }
            visit.end_frame();
            pace.step(header.frame_length())?;
            offset += header.frame_length();
        }
        let alignment = core.identity.alignment.bytes();
        let samples = starts.iter().copied().step_by(SAMPLED).collect();
        Ok(Self { segment: Arc::clone(segment), alignment, starts, samples, commits })
    }

    /// The commit of the entry at `offset`.
    pub(super) fn birth_of(&self, offset: u64) -> Option<Birth> {
        let map = self.segment.kept_map()?;
        let (head, _) = self.segment.head_at(map, offset, self.alignment)?;
        let said = |or: Lineage| head.lineage.unwrap_or(or);
        if let Some(moved) = head.moved {
            return Some(Birth { moved, lineage: said(Lineage::UNKNOWN) });
        }
        let start = u32::try_from(offset / UNIT).ok()?;
        let near = self.samples.partition_point(|sample| *sample <= start).checked_sub(1)? * SAMPLED;
        let at = near + self.starts[near..].iter().take(SAMPLED).position(|other| *other == start)?;
        let at = u32::try_from(at).ok()?;
        let behind = self.commits.partition_point(|commit| commit.first <= at);
        let commit = self.commits.get(behind.checked_sub(1)?)?;
        let sequence = rank_in(commit.number, commit.sequence, head.subject);
        let moved = Moved { sequence, time: Some(commit.time), ordinal: at - commit.first };
        let is_value = !head.is_tombstone() && !matches!(head.subject, Subject::System(_));
        let is_first = commit.keeps_lineages && is_value;
        let silent = if is_first { Lineage::first(commit.sequence) } else { Lineage::UNKNOWN };
        Some(Birth { moved, lineage: said(silent) })
    }
}
