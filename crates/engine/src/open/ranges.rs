//! Loads the range tombstones from the system entries at open.
//!
//! The index must know each range tombstone, to hide the older keys of its range until a sweep removes them.
//! The open uses a [`RangeLoader`] in three steps:
//!
//! 1. `of_checkpoint` reads the tombstones that the checkpoint covers.
//! 2. `restore` gives the index of the checkpoint those of them that still hide entries in it.
//! 3. After the log has been applied to the index, `finish` adds the tombstones that came after the
//!    checkpoint. Without a checkpoint, that is all of them.
//!
//! Invariant: no read starts before the index has every live range tombstone. If one may be lost, the open is
//! refused, because deleted keys would return.

use std::collections::BTreeSet;
use std::path::Path;

use super::checkpoint::Replayed;
use crate::error::{Error, Result};
use crate::format::identity::{FormatVersion, Identity};
use crate::format::range::{RangeId, RangeKey};
use crate::index::{Index, RangeTombstone, View};
use crate::log::commit_search::CommitSearch;
use crate::log::recovery::policy::RecoveryPolicy;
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
    /// Whether the format version of the store has range tombstones.
    is_supported: bool,
    /// Whether to ignore lost range tombstones, as the open of a damaged store does.
    skips_damage: bool,
    /// The range tombstones that the checkpoint covers.
    covered: BTreeSet<RangeId>,
    /// The covered tombstones that still hide entries in the index of the checkpoint. `restore` takes them.
    live_ranges: Vec<RangeKey>,
}

impl RangeLoader {
    /// Reads the range tombstones from the index of a checkpoint, if there is one. `live_ids` name the
    /// tombstones that still hide entries in that index.
    pub(super) fn of_checkpoint(
        dir: &Path,
        identity: &Identity,
        replayed: &Replayed,
        policy: &RecoveryPolicy,
    ) -> Result<Self> {
        let is_supported =
            identity.version >= FormatVersion::RANGE_TOMBSTONES && !planted(NewerBug::RangeForgotten);
        let mut loader = Self { is_supported, skips_damage: policy.skips(), ..Self::default() };
        if let Some(index) = &replayed.checkpoint_index {
            let keys = loader.read_keys(dir, index)?;
            loader.covered = keys.iter().map(|range| range.id).collect();
            let live_ids = BTreeSet::from_iter(&replayed.live_ranges);
            loader.live_ranges = keys.into_iter().filter(|range| live_ids.contains(&range.id)).collect();
        }
        Ok(loader)
    }

    /// The range tombstones among the system entries of `index`. Fails if an unreadable entry may be one.
    fn read_keys(&self, dir: &Path, index: &Index<LogEntries>) -> Result<Vec<RangeKey>> {
        if !self.is_supported {
            return Ok(Vec::new());
        }
        let (keys, is_lost) = read_range_tombstones(index);
        if is_lost && !self.skips_damage { Err(lost_range(dir)) } else { Ok(keys) }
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

    /// Builds the index's form of a tombstone. That needs the view right before the commit of the delete, so
    /// this searches the log for the position of that commit.
    fn locate(&self, range: RangeKey, segments: &SegmentTable) -> Result<RangeTombstone> {
        let (sequence, _) = range.id;
        let search = CommitSearch::new(segments.held());
        // The commit of the delete, or else the first later commit that the log still has.
        let commit = match search.first_not(|commit| commit.header.sequence < sequence) {
            Err(_) if self.skips_damage => None,
            found => found?,
        };
        // If there is no such commit, the log has nothing older, and compaction has moved all older entries.
        let tail = commit.map_or(LogOffset(0), |commit| commit.log_offset);
        let before = View { sequence: Sequence(sequence.0.saturating_sub(1)), tail, time: Timestamp(0) };
        Ok(RangeTombstone { id: range.id, span: range.span, before, bytes: 0, is_swept: false })
    }
}

/// The error for a store in which a range tombstone may be lost.
fn lost_range(dir: &Path) -> Error {
    let text =
        "an entry that may be a range tombstone cannot be read any more, so deleted keys could come back";
    Error::damaged(dir, 0, text)
}

/// Builds the writer's list of range tombstones, which tracks when each may leave the log. `keys` are all
/// tombstones in the log, and `newest` is its last commit.
pub(super) fn live_tombstones(
    keys: Vec<RangeKey>,
    index: &Index<LogEntries>,
    newest: Sequence,
) -> LiveRangeTombstones {
    let ids_in_index: BTreeSet<RangeId> = index.range_ids().into_iter().collect();
    let tombstones = keys.into_iter().map(|range| {
        let covered = if ids_in_index.contains(&range.id) {
            CoveredEntries::InIndex
        } else {
            // The range was swept, but replaced versions of its keys may still wait for collection.
            CoveredEntries::InGarbageQueue(newest)
        };
        LiveRangeTombstone { id: range.id, key: range.encode(), covered }
    });
    LiveRangeTombstones::new(tombstones.collect())
}
