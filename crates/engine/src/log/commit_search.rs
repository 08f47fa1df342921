//! Finds commits in the log by the headers of their frames, without an index of the commits in memory. The
//! batch log and its retention use this to find a commit by sequence, time or position.
//!
//! Commits are in the order of their sequences, and their times and positions never decrease. So any
//! criterion that separates earlier from later commits permits a binary search. [`CommitSearch::first_not`]
//! takes three steps:
//!
//! 1. It searches the log segments.
//! 2. It searches the *frame starts* of one segment. A segment remembers the offset of one frame in about
//!    every 4 KiB.
//! 3. It reads header by header from that frame on.
//!
//! Invariant: every returned position held the valid header of a commit. This module does not know which
//! commits are retained.

use std::sync::Arc;

use super::frame_reader::FrameReader;
use super::segment::Segment;
use super::segment_table::Table;
use crate::error::{Error, Result};
use crate::format::UNIT;
use crate::format::frame::{self, FrameHeader, FrameKind};
use crate::format::segment_header;
use crate::numbers::{LogOffset, SegmentId};

const FIRST_FRAME: u64 = segment_header::LENGTH;

#[derive(Clone, Copy, Debug)]
pub(crate) struct CommitLocation {
    pub(crate) segment: SegmentId,
    /// The offset of its frame in the segment.
    pub(crate) offset: u64,
    /// The offset of its frame in the log.
    pub(crate) log_offset: LogOffset,
    pub(crate) header: FrameHeader,
}

impl CommitLocation {
    /// The end of its frame in the segment, where the next one starts.
    pub(crate) fn end(&self) -> u64 {
        self.offset + self.header.frame_length()
    }

    /// The end of its frame in the log.
    pub(crate) fn log_end(&self) -> LogOffset {
        LogOffset(self.log_offset.0 + self.header.frame_length())
    }

    /// Checks that the keys of the commit are valid, which the header does not prove.
    ///
    /// # Errors
    ///
    /// When they are damaged.
    pub(crate) fn check(&self, segment: &Segment, alignment: u64) -> Result<()> {
        let first_entry = self.offset + frame::LENGTH;
        if self.header.entries == 0 || segment.verify_frame(first_entry, alignment) {
            return Ok(());
        }
        let text = format!("the keys of commit {} cannot be read any more", self.header.sequence);
        Err(Error::damaged(&segment.path, self.offset, text))
    }
}

/// The commits in the log at one moment.
#[derive(Debug)]
pub(crate) struct CommitSearch {
    /// The segments of the store at that moment.
    table: Arc<Table>,
}

impl CommitSearch {
    pub(crate) fn new(table: Arc<Table>) -> Self {
        Self { table }
    }

    /// The first commit at or after the frame at `offset` of a segment. If that segment is gone, the first
    /// commit after it.
    ///
    /// # Errors
    ///
    /// When a header on the way is damaged.
    pub(crate) fn next_from(&self, segment: SegmentId, offset: u64) -> Result<Option<CommitLocation>> {
        let logs = self.table.logs();
        let log_index = logs.partition_point(|log| log.id < segment);
        let start = match logs.get(log_index) {
            Some(log) if log.id == segment => offset,
            _ => FIRST_FRAME,
        };
        self.walk(log_index, start)
    }

    /// The first commit for which `is_before` is false. It must be false for all later ones too.
    ///
    /// # Errors
    ///
    /// When a header in the last part of the search is damaged.
    pub(crate) fn first_not(
        &self,
        is_before: impl Fn(&CommitLocation) -> bool,
    ) -> Result<Option<CommitLocation>> {
        // Whether the next commit from a position is before the wanted commit. The result is `None` if a
        // header on the way is unreadable, and the binary search then skips the position.
        let is_before_at = |log_index, offset| {
            let next_commit = self.walk(log_index, offset).ok()?;
            Some(next_commit.is_some_and(|commit| is_before(&commit)))
        };

        // Find the last segment that begins before the wanted commit.
        let logs = self.table.logs();
        let logs_before = count_before(logs.len(), |log_index| is_before_at(log_index, FIRST_FRAME));
        let Some(log_index) = logs_before.checked_sub(1) else { return self.walk(0, FIRST_FRAME) };

        // In that segment, find the last frame start that is before the wanted commit.
        let starts = logs[log_index].frame_starts();
        let starts_before = count_before(starts.count(), |index| is_before_at(log_index, starts.get(index)?));
        let start = starts_before.checked_sub(1).and_then(|index| starts.get(index));

        // Read header by header from there.
        let mut found = self.walk(log_index, start.unwrap_or(FIRST_FRAME))?;
        while let Some(commit) = found
            && is_before(&commit)
        {
            found = self.next_from(commit.segment, commit.end())?;
        }
        Ok(found)
    }

    /// The first commit at or after `offset` in the log segment with the index `log_index`, or in a later
    /// segment.
    fn walk(&self, log_index: usize, mut offset: u64) -> Result<Option<CommitLocation>> {
        for segment in self.table.logs().get(log_index..).unwrap_or_default() {
            if let Some(found) = next_commit_in(segment, offset)? {
                return Ok(Some(found));
            }
            offset = FIRST_FRAME;
        }
        Ok(None)
    }
}

/// The first commit at or after `offset` in a segment.
fn next_commit_in(segment: &Segment, mut offset: u64) -> Result<Option<CommitLocation>> {
    let end = segment.end();
    let map = segment.borrowed_map()?;
    // Only headers are read, and these do not depend on the alignment of values. So `UNIT` can stand in for
    // the alignment.
    let mut frames = FrameReader::up_to(segment, &map, UNIT, end);
    while offset < end {
        let header = frames.header(offset).map_err(|e| Error::io("read", &segment.path, &e))?;
        let Some((header, _)) = header else {
            let text = "the header of a frame cannot be read any more";
            return Err(Error::damaged(&segment.path, offset, text));
        };
        if header.kind == FrameKind::Commit {
            let log_offset = segment.log_offset(offset);
            return Ok(Some(CommitLocation { segment: segment.id, offset, log_offset, header }));
        }
        offset += header.frame_length();
    }
    Ok(None)
}

/// A binary search for the first of `count` positions at which `is_before` is false. It skips the positions
/// for which `is_before` returns `None`.
fn count_before(count: usize, is_before: impl Fn(usize) -> Option<bool>) -> usize {
    let mut low = 0;
    let mut high = count;
    while low < high {
        let middle = low + (high - low) / 2;
        // If the middle is unreadable, the next readable position decides in its place.
        let first_readable = (middle..high).find_map(|position| Some((position, is_before(position)?)));
        match first_readable {
            Some((position, true)) => low = position + 1,
            Some((_, false)) | None => high = middle,
        }
    }
    low
}

#[cfg(test)]
mod tests;
