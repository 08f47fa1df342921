//! Finds a bulk load at the beginning of the batch log, so that the default retention can give it up for a sort.
//!
//! Retained commits cannot move. In a store that is loaded once, no later commit pushes the end of the load out of
//! the window, so a quarter of the rows would stay unsorted. The oldest retained commits count as a *load* if all of
//! this holds:
//!
//! - The window is full. So a reader that stopped before the load has lost its place already.
//! - They were written at a MiB per second or more. The log of a store that grows slowly stays.
//! - Nearly all bytes of the store are current.
//!
//! These tests are cheap, and take the average of many commits. The caller examines each commit before it gives one up.
//!
//! The state at the end of a load stays readable, so that the first mistake after it can be taken back. The system
//! entry [`END_KEY`] tells that to later processes, because after a prune the state before the batch log is not readable.
//!
//! Invariant: no load is found with another retention than the automatic one, in a replica, or while a watch, a feed, an undo or
//! another process may need the commits. A continuous backup holds its log segments whatever the retention.

use std::sync::Arc;
use std::time::Duration;

use super::{AUTOMATIC_BYTES_MIN, LAG_DIVISOR};
use crate::error::Result;
use crate::log::commit_search::CommitLocation;
use crate::log::head::Flag;
use crate::log::segment::Segment;
use crate::numbers::Sequence;
use crate::options::Retention;
use crate::state::store_state::StoreState;

/// The key of the system entry with the last commit of the load that was given up, as a little-endian word.
pub(crate) const END_KEY: &[u8] = b"pentad/settings/load-end";
/// A load takes at most this long for each byte, which is a second for each MiB.
pub(crate) const LOAD_NS_PER_BYTE: u64 = 1_000_000_000 >> 20;
/// Beside a load, the bytes that are not current are at most the window divided by this number.
const REPLACED_DIVISOR: u64 = 16;

/// The retained part of a bulk load.
#[derive(Debug)]
pub(crate) struct Load {
    /// The log segments with its commits, oldest first. The last one may be active.
    pub(crate) segments: Vec<Arc<Segment>>,
    pub(crate) first: CommitLocation,
    pub(crate) last_commit: Sequence,
    /// The store time since its last commit.
    pub(crate) age: Duration,
}

impl StoreState {
    /// The load with which the batch log begins, if the retention may give it up.
    pub(crate) fn retained_load(&self) -> Result<Option<Load>> {
        if !self.may_give_up_load() {
            return Ok(None);
        }
        let Some(retained_bytes) = self.retained_bytes(self.published.tail())? else { return Ok(None) };
        let window = self.automatic_bytes();
        let is_full = retained_bytes >= AUTOMATIC_BYTES_MIN.max(window - window / LAG_DIVISOR);
        if !is_full || self.replaced_bytes() > retained_bytes / REPLACED_DIVISOR {
            return Ok(None);
        }
        let Some(first) = self.find_commit(self.batches.oldest_or_next(), None)? else { return Ok(None) };

        let mut segments = Vec::new();
        let mut last = first;
        for segment in self.log.segments.held().logs().iter().filter(|log| log.id >= first.segment) {
            let last_sequence = Sequence(segment.last_sequence()).min(self.published.sequence());
            let Some(commit) = self.find_commit(last_sequence, None)? else { continue };
            let written_bytes = commit.log_end().0 - first.log_offset.0;
            let took_ns = commit.header.time.0.saturating_sub(first.header.time.0);
            if took_ns > written_bytes.saturating_mul(LOAD_NS_PER_BYTE) {
                break;
            }
            segments.push(Arc::clone(segment));
            last = commit;
        }
        if last.log_end().0 - first.log_offset.0 < retained_bytes / 2 {
            return Ok(None);
        }
        let age = Duration::from_nanos(self.time.now().0.saturating_sub(last.header.time.0));
        Ok(Some(Load { segments, first, last_commit: last.header.sequence, age }))
    }

    /// Drops the commits of a load up to `last_commit`, unless they have become needed since it was found.
    pub(crate) fn give_up_load(&self, last_commit: Sequence) -> Result<()> {
        if self.may_give_up_load() {
            self.drop_while(|commit| commit.header.sequence <= last_commit)?;
            self.apply_retention(self.published.tail());
        }
        Ok(())
    }

    /// Whether the batch log begins with `commit` because the load before it was given up, and no compaction has dropped
    /// a version of that load since.
    pub(crate) fn follows_load(&self, commit: Sequence) -> bool {
        let keeps_old_versions = self.history_bytes != Some(0);
        if !keeps_old_versions || commit != self.batches.oldest_or_next() || commit < self.replayed.first() {
            return false;
        }
        // `verify` reports a damaged entry.
        let Ok(Some(end)) = self.verified_system_value(END_KEY) else { return false };
        end[..] == (commit.0 - 1).to_le_bytes()
    }

    fn may_give_up_load(&self) -> bool {
        self.current_retention() == Retention::Automatic
            // A replica has another default. A watch may come to it from any other node.
            && self.options.default_retention == Retention::Automatic
            && !self.wakeups.has_watches()
            && self.undo_window().is_none()
            && !self.has_holding_feed()
            && !self.has_flag(Flag::Reader)
            && !self.has_flag(Flag::Member)
    }

    /// The bytes of the segments that belong to no current version.
    fn replaced_bytes(&self) -> u64 {
        let table = self.log.segments.held();
        let framed = table.all().filter(|segment| segment.kind.has_frames());
        let dead_bytes: u64 =
            framed.map(|segment| segment.input_bytes().saturating_sub(segment.live_bytes())).sum();
        dead_bytes + self.index.held_bytes()
    }
}
