//! Loads the range tombstones from the system entries at open.
//!
//! Invariant: no read starts before the index has every live range tombstone. If one may be lost, the open is
//! refused, because deleted keys would return.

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

/// Loads the range tombstones during an open.
#[derive(Debug, Default)]
pub(super) struct RangeLoader {
    /// Whether the store can have range tombstones.
    is_supported: bool,
    /// Whether to ignore lost range tombstones, as the open of a damaged store does.
    skips: bool,
    /// The range tombstones that the checkpoint covers.
    covered: BTreeSet<RangeId>,
    /// The covered tombstones that still hide entries in the index of the checkpoint.
    live_ranges: Vec<RangeKey>,
}

impl RangeLoader {
    /// Reads the range tombstones from the index of a checkpoint. `live_ranges` still hide entries in it.
    pub(super) fn of_checkpoint(
        dir: &Path,
        identity: &Identity,
        checkpoint_index: Option<&Index<LogEntries>>,
        live_ranges: &[RangeId],
        skips: bool,
    ) -> Result<Self> {
        let is_supported =
            identity.version >= FormatVersion::RANGE_TOMBSTONES && !planted(NewerBug::RangeForgotten);
        let mut ranges = Self { is_supported, skips, ..Self::default() };
        if let Some(index) = checkpoint_index {
            let keys = ranges.read_keys(dir, index)?;
            ranges.covered = keys.iter().map(|range| range.id).collect();
            let live_ranges = BTreeSet::from_iter(live_ranges);
            ranges.live_ranges = keys.into_iter().filter(|range| live_ranges.contains(&range.id)).collect();
        }
        Ok(ranges)
    }

    fn read_keys(&self, dir: &Path, index: &Index<LogEntries>) -> Result<Vec<RangeKey>> {
        if !self.is_supported {
            return Ok(Vec::new());
        }
        let (keys, is_lost) = read_range_tombstones(index);
        if is_lost && !self.skips { Err(lost_range(dir)) } else { Ok(keys) }
    }

    /// Restores the live tombstones in the index of a checkpoint, before anything is applied to it.
    pub(super) fn restore(&mut self, index: &Index<LogEntries>, segments: &SegmentTable) -> Result<()> {
        let live_ranges = std::mem::take(&mut self.live_ranges).into_iter();
        let tombstones = live_ranges.map(|range| self.locate(range, segments)).collect::<Result<_>>()?;
        index.restore_ranges(tombstones);
        Ok(())
    }

    /// Makes the finished index hide the ranges that were deleted after the checkpoint, or all deleted
    /// ranges if there is none. Returns all range tombstones in the log, whose last commit is `newest`.
    pub(super) fn finish(
        &self,
        dir: &Path,
        index: &Index<LogEntries>,
        segments: &SegmentTable,
        newest: Sequence,
    ) -> Result<LiveRangeTombstones> {
        let keys = self.read_keys(dir, index)?;
        for range in keys.iter().filter(|range| !self.covered.contains(&range.id)) {
            index.recall_range(self.locate(range.clone(), segments)?);
        }
        Ok(live_tombstones(keys, index, newest))
    }

    /// Determines the view right before the commit of a tombstone.
    fn locate(&self, range: RangeKey, segments: &SegmentTable) -> Result<RangeTombstone> {
        let (sequence, _) = range.id;
        let search = CommitSearch::new(segments.held());
        let first = match search.first_not(|commit| commit.header.sequence < sequence) {
            Err(_) if self.skips => None,
            first => first?,
        };
        // If there is no such commit, the log has nothing older, and all older entries were moved by
        // compaction.
        let tail = first.map_or(LogOffset(0), |commit| commit.log_offset);
        let before = View { sequence: Sequence(sequence.0.saturating_sub(1)), tail, time: Timestamp(0) };
        Ok(RangeTombstone { id: range.id, span: range.span, before, bytes: 0, is_swept: false })
    }
}

/// The error for a store in which a range tombstone may be lost.
fn lost_range(dir: &std::path::Path) -> Error {
    let text =
        "an entry that may be a range tombstone cannot be read any more, so deleted keys could come back";
    Error::damaged(dir, 0, text)
}

/// The range tombstones `keys` of a log whose last commit is `newest`.
pub(super) fn live_tombstones(
    keys: Vec<RangeKey>,
    index: &Index<LogEntries>,
    newest: Sequence,
) -> LiveRangeTombstones {
    let live_ranges: BTreeSet<RangeId> = index.range_ids().into_iter().collect();
    let tombstones = keys.into_iter().map(|range| {
        let covered = if live_ranges.contains(&range.id) {
            CoveredEntries::InIndex
        } else {
            CoveredEntries::InGarbageQueue(newest)
        };
        LiveRangeTombstone { id: range.id, key: range.encode(), covered }
    });
    LiveRangeTombstones::new(tombstones.collect())
}
