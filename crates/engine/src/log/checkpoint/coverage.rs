//! The state of the log at a checkpoint, so that an open reads only newer frames.
//!
//! Invariant: a checkpoint is used only if it matches the catalog. Every covered segment must still exist,
//! with the same nonce and end, and every compacted segment and every older log segment must be covered.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Weak;

use super::page_sums::PageSums;
use super::reader::CheckpointFile;
use crate::format::UNIT;
use crate::format::catalog::{Catalog, SegmentRecord};
use crate::format::checkpoint::{CoveredSegment, SectionKind};
use crate::format::segment_header::{self, SegmentKind};
use crate::log::recovery::LogState;
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};
use crate::planted::{Bug, planted};

/// The part of the log that a checkpoint covers.
#[derive(Debug)]
pub(crate) struct Coverage {
    /// The last covered frame; and the last commit, the greatest time, the retention watermark and the epoch
    /// as of that frame.
    pub(crate) frame: FrameNumber,
    pub(crate) sequence: Sequence,
    pub(crate) time: Timestamp,
    pub(crate) retention_watermark: Sequence,
    pub(crate) epoch: u32,
    /// The segment and offset at which that frame ends.
    pub(crate) end: (SegmentId, u64),
    /// The covered segments.
    pub(crate) segments: BTreeMap<SegmentId, (CoveredSegment, SegmentSections)>,
}

/// The parts of the sections that belong to one segment, which reads them at their first use.
#[derive(Clone, Debug)]
pub(crate) struct SegmentSections {
    /// The index owns the file until the close.
    pub(crate) file: Weak<CheckpointFile>,
    /// The covered end of the segment.
    pub(crate) end: u64,
    /// The positions of its words in the two sections.
    pub(crate) starts: Range<u64>,
    pub(crate) page_sums: Range<u64>,
}

impl SegmentSections {
    /// The frame starts; `None` if they are damaged.
    pub(in crate::log) fn starts(&self) -> Option<Vec<u32>> {
        let starts = self.file.upgrade()?.halves(SectionKind::FrameStarts, &self.starts)?;
        let is_inside = |start: &u32| u64::from(*start) * UNIT < self.end;
        let is_valid = starts.is_sorted() && starts.last().is_none_or(is_inside);
        is_valid.then_some(starts)
    }

    /// The checksums of the pages; `None` if they are damaged, or if an older release has written none.
    pub(in crate::log) fn page_sums(&self) -> Option<PageSums> {
        self.file.upgrade()?.halves(SectionKind::PageSums, &self.page_sums).map(PageSums::of)
    }
}

impl Coverage {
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
        let framed = || catalog.segments.iter().filter(|record| record.kind.has_frames());
        let known = framed().filter(|record| self.segments.contains_key(&record.id)).count();
        known == self.segments.len() && framed().all(|record| self.fits_segment(record))
    }

    /// The state of the log after the covered part, if it was `before` without it.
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

    fn fits_segment(&self, record: &SegmentRecord) -> bool {
        let covered = self.segments.get(&record.id).map(|(covered, _)| covered);
        let is_newer = record.kind == SegmentKind::Log && record.id > self.end_segment();
        let Some(covered) = covered.filter(|covered| covered.nonce == record.nonce) else { return is_newer };
        let is_last = record.kind == SegmentKind::Log && record.id == self.end_segment();
        let ends_there = match record.sealed {
            Some(sealed) if is_last => covered.end <= sealed.length,
            Some(sealed) => covered.end == sealed.length,
            None => is_last,
        };
        let is_at_end = !is_last || covered.end == self.end_offset();
        !is_newer && ends_there && is_at_end && covered.end >= segment_header::LENGTH
    }
}
