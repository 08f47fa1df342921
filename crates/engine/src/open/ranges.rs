//! Finds the range tombstones in the system entries at open.
//!
//! Invariant: nobody reads before all range tombstones that hide something are known. If one may be lost, the
//! open is refused, because deleted keys would return.

use std::collections::BTreeSet;
use std::path::Path;

use crate::error::{Error, Result};
use crate::format::identity::{FormatVersion, Identity};
use crate::format::range::{RangeId, RangeKey};
use crate::index::{Index, RangeTombstone, View};
use crate::log::commit_search::CommitSearch;
use crate::log::segment_table::SegmentTable;
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::planted::{NewerBug, planted};
use crate::state::log_entries::LogEntries;
use crate::write::range_tombstones::{
    CoveredEntries, LiveRangeTombstone, LiveRangeTombstones, read_range_tombstones,
};

/// The known range tombstones during an open.
#[derive(Debug, Default)]
pub(super) struct Ranges {
    /// Whether the store can have range tombstones.
    are_possible: bool,
    /// Whether to ignore lost ones.
    skips: bool,
    /// Those that the checkpoint has.
    covered: BTreeSet<RangeId>,
    /// Those among them that hide entries in the index of the checkpoint.
    hiding: Vec<RangeKey>,
}

impl Ranges {
    /// Reads the range tombstones from the index of a checkpoint. `hiding` are those that hide entries in it.
    pub(super) fn of_checkpoint(
        dir: &Path,
        identity: &Identity,
        held: Option<&Index<LogEntries>>,
        hiding: &[RangeId],
        skips: bool,
    ) -> Result<Self> {
        let are_possible =
            identity.version >= FormatVersion::RANGE_TOMBSTONES && !planted(NewerBug::RangeForgotten);
        let mut ranges = Self { are_possible, skips, ..Self::default() };
        if let Some(index) = held {
            let told = ranges.told(dir, index)?;
            ranges.covered = told.iter().map(|range| range.id).collect();
            ranges.hiding = told.into_iter().filter(|range| hiding.contains(&range.id)).collect();
        }
        Ok(ranges)
    }

    fn told(&self, dir: &Path, index: &Index<LogEntries>) -> Result<Vec<RangeKey>> {
        if !self.are_possible {
            return Ok(Vec::new());
        }
        let (told, is_lost) = read_range_tombstones(index);
        if is_lost && !self.skips { Err(lost_range(dir)) } else { Ok(told) }
    }

    /// Restores the hiding tombstones in the index of a checkpoint, before anything is applied to it.
    pub(super) fn restore(&mut self, index: &Index<LogEntries>, segments: &SegmentTable) -> Result<()> {
        let hiding = std::mem::take(&mut self.hiding).into_iter();
        let tombstones = hiding.map(|range| self.place(range, segments)).collect::<Result<_>>()?;
        index.restore_ranges(tombstones);
        Ok(())
    }

    /// Makes the finished index hide the ranges that were deleted after the checkpoint, or all deleted
    /// ranges if there is none. Returns all range tombstones in the log, whose last commit is `newest`.
    pub(super) fn recall(
        &self,
        dir: &Path,
        index: &Index<LogEntries>,
        segments: &SegmentTable,
        newest: Sequence,
    ) -> Result<LiveRangeTombstones> {
        let told = self.told(dir, index)?;
        for range in told.iter().filter(|range| !self.covered.contains(&range.id)) {
            index.recall_range(self.place(range.clone(), segments)?);
        }
        let hiding: BTreeSet<RangeId> = index.range_ids().into_iter().collect();
        let standing = told.into_iter().map(|range| {
            let covered = if hiding.contains(&range.id) {
                CoveredEntries::InIndex
            } else {
                CoveredEntries::InGarbageQueue(newest)
            };
            LiveRangeTombstone { id: range.id, key: range.encode(), covered }
        });
        Ok(LiveRangeTombstones::new(standing.collect()))
    }

    /// Determines the view right before the commit of a tombstone.
    fn place(&self, range: RangeKey, segments: &SegmentTable) -> Result<RangeTombstone> {
        let sequence = range.id.0;
        let search = CommitSearch::new(segments.held());
        let first = match search.first_not(|place| place.header.sequence < sequence) {
            Err(_) if self.skips => None,
            first => first?,
        };
        // If there is no such commit, the log has nothing older, and all older entries were moved by
        // compaction.
        let tail = first.map_or(LogOffset(0), |place| place.log_offset);
        let before = View { sequence: Sequence(sequence.0.saturating_sub(1)), tail, time: Timestamp(0) };
        Ok(RangeTombstone { id: range.id, span: range.span, before, bytes: 0, is_swept: false })
    }
}

/// The error for a store in which a range tombstone may be lost.
fn lost_range(dir: &std::path::Path) -> Error {
    let text = "an entry that may say which range of keys was deleted cannot be read any more, so deleted keys could come back";
    Error::damaged(dir, 0, text)
}
