//! The part of the log that a checkpoint *covers*: the frames whose entries its indexes hold. An open takes
//! the state of the log from here, and replays only the newer frames.
//!
//! The indexes hold addresses, so a checkpoint is useless once a compaction has replaced one of its segments.
//! The open therefore first compares the coverage with the catalog ([`Coverage::fits`]).
//!
//! Invariant: a checkpoint is used only if it matches the catalog:
//!
//! - Every covered segment still exists, with the same nonce.
//! - Every covered segment ends where it did. Only the log segment with the last covered frame may have
//!   grown.
//! - Every segment with frames is covered, except the log segments after that segment.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Weak};

use super::page_sums::{PAGE, PageSums};
use super::reader::Checkpoint;
use crate::format::UNIT;
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::checkpoint::{CoveredSegment, Header, SectionKind};
use crate::format::segment_header::{self, SegmentKind};
use crate::log::recovery::LogState;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};
use crate::planted::{Bug, planted};

/// The part of the log that a checkpoint covers.
#[derive(Debug)]
pub(crate) struct Coverage {
    /// The last covered frame.
    pub(crate) frame: FrameNumber,
    /// The last commit up to that frame.
    pub(crate) sequence: Sequence,
    /// The greatest store time up to that frame.
    pub(crate) time: Timestamp,
    /// The oldest retained commit, as of that frame.
    pub(crate) retention_watermark: Sequence,
    /// The epoch of the log, as of that frame.
    pub(crate) epoch: u32,
    /// The segment and offset at which that frame ends.
    pub(crate) end: (SegmentId, u64),
    /// The covered segments.
    pub(crate) segments: BTreeMap<SegmentId, (CoveredSegment, SegmentSections)>,
}

/// Where the checkpoint file has the data of one segment. Two sections of that file hold 32-bit words for all
/// segments: some starts of frames, and the checksums of pages. A segment reads its words at their first use.
#[derive(Clone, Debug)]
pub(crate) struct SegmentSections {
    /// A weak reference, because the index owns the file until the store is closed.
    checkpoint: Weak<Checkpoint>,
    /// The id of the layer that has the words.
    layer: SegmentId,
    /// The offset at which the covered part of the segment ends.
    pub(crate) end: u64,
    /// The positions of its words in the section of frame starts.
    starts: Range<u64>,
    /// The positions of its words in the section of page checksums.
    page_sums: Range<u64>,
}

impl SegmentSections {
    /// The offsets at which frames start, divided by [`UNIT`]. Returns `None` if they are damaged or the file
    /// is closed.
    pub(in crate::log) fn starts(&self) -> Option<Vec<u32>> {
        let starts = self.checkpoint.upgrade()?.halves(self.layer, SectionKind::FrameStarts, &self.starts)?;
        let is_inside = |start: &u32| u64::from(*start) * UNIT < self.end;
        let is_valid = starts.is_sorted() && starts.last().is_none_or(is_inside);
        is_valid.then_some(starts)
    }

    /// The checksums of the pages; `None` if they are damaged, or if an older release has written none.
    pub(in crate::log) fn page_sums(&self) -> Option<PageSums> {
        self.checkpoint
            .upgrade()?
            .halves(self.layer, SectionKind::PageSums, &self.page_sums)
            .map(PageSums::of)
    }
}

impl Coverage {
    /// The coverage of a checkpoint; `None` if its numbers overflow.
    pub(crate) fn of(checkpoint: &Arc<Checkpoint>) -> Option<Self> {
        let mut segments: BTreeMap<SegmentId, (CoveredSegment, SegmentSections)> = BTreeMap::new();
        for layer in checkpoint.layers.iter().rev() {
            let mut in_parent = std::mem::take(&mut segments);
            let mut parts = SegmentSections {
                checkpoint: Arc::downgrade(checkpoint),
                layer: layer.header.id,
                end: 0,
                starts: 0..0,
                page_sums: 0..0,
            };
            for covered in &layer.table.segments {
                // A delta has no words for a segment that has not grown since its parent.
                if let Some((_, inherited)) =
                    in_parent.remove(&covered.id).filter(|(old, _)| old.end == covered.end)
                {
                    segments.insert(covered.id, (covered.clone(), inherited));
                    continue;
                }
                // The words of each segment begin where those of the previous segment end.
                parts.end = covered.end;
                parts.starts = parts.starts.end..parts.starts.end + u64::from(covered.starts);
                parts.page_sums = parts.page_sums.end..parts.page_sums.end.checked_add(covered.end / PAGE)?;
                segments.insert(covered.id, (covered.clone(), parts.clone()));
            }
        }
        let Header { frame, sequence, time, retention_watermark, epoch, end, .. } = *checkpoint.header();
        Some(Self { frame, sequence, time, retention_watermark, epoch, end, segments })
    }

    /// The segment in which the last covered frame lies.
    pub(in crate::log) fn end_segment(&self) -> SegmentId {
        self.end.0
    }

    /// The offset in [`Self::end_segment`] at which the last covered frame ends.
    pub(in crate::log) fn end_offset(&self) -> u64 {
        self.end.1
    }

    /// Whether the checkpoint matches the segments of a catalog.
    pub(crate) fn fits(&self, catalog: &Catalog) -> bool {
        if planted(Bug::StaleCheckpointBelieved) {
            return true;
        }
        // The other segments hold only values, and no checkpoint covers them.
        let with_frames = || catalog.segments.iter().filter(|description| description.kind.has_frames());
        let covered_and_listed =
            with_frames().filter(|description| self.segments.contains_key(&description.id)).count();
        let all_covered_exist = covered_and_listed == self.segments.len();
        all_covered_exist && with_frames().all(|description| self.fits_segment(description))
    }

    /// Advances `before`, a state of the log, over the covered frames.
    pub(in crate::log) fn state(&self, before: LogState) -> LogState {
        LogState {
            last_frame: self.frame,
            last_sequence: self.sequence,
            time: before.time.max(self.time),
            retention_watermark: before.retention_watermark.max(self.retention_watermark),
            epoch: before.epoch.max(self.epoch),
            ..before
        }
    }

    /// Whether one segment of the catalog matches the checkpoint.
    fn fits_segment(&self, description: &SegmentDescription) -> bool {
        let is_log = description.kind == SegmentKind::Log;
        let is_after_checkpoint = is_log && description.id > self.end_segment();
        let covered = match self.segments.get(&description.id) {
            Some((covered, _)) if covered.nonce == description.nonce => covered,
            // Only a later log segment may be unknown to the checkpoint.
            _ => return is_after_checkpoint,
        };
        if is_after_checkpoint || covered.end < segment_header::LENGTH {
            return false;
        }
        let has_last_frame = is_log && description.id == self.end_segment();
        if has_last_frame {
            // Commits may have continued in this segment, and it may still be active.
            let is_inside = description.sealed.is_none_or(|sealed| covered.end <= sealed.length);
            is_inside && covered.end == self.end_offset()
        } else {
            // Any other segment must be sealed, and covered to its end.
            description.sealed.is_some_and(|sealed| covered.end == sealed.length)
        }
    }
}
