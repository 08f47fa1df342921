//! Decides when a checkpoint is due: in a busy store, in an idle one, and at a close.
//!
//! The history keeps the keys of a deleted range in the index for an undo. If they are many and the store fits into
//! memory, the close sweeps them and writes a checkpoint, so that later processes do not walk over them.
//!
//! Invariant: in a busy store, checkpoints write no more than the log does, unless compactions wait for them.

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::maintenance::compaction::GarbageLimit;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::LogOffset;

/// At close, after a compaction and in an idle store, a checkpoint is written if an open would have to read
/// at least `Options::checkpoint_bytes` divided by this number.
const OPPORTUNE_DIVISOR: u64 = 256;
/// A close that can write no delta replaces a checkpoint only for work of at least its length divided by this number, so
/// that a short run does not rewrite large indexes. A smaller divisor saves writes, but each open then replays more of the log,
/// and reads a page for each replaced entry.
const CLOSE_DIVISOR: u64 = 64;
/// A key under a range tombstone costs an open or a seek about as much as this many bytes of the log.
const HIDDEN_KEY_BYTES: u64 = 32;
/// In an idle store and at close, a checkpoint is also written when the ordered index has shrunk to half, if
/// the last checkpoint had at least this many versions.
const SHRINK_RECORDS_MIN: u64 = 1 << 15;
/// The *interval* is the growth of the log after which a checkpoint is due. A checkpoint is also due when the
/// obsolete segments take this many intervals. The inputs of a busy store's compactions are about half
/// garbage, so both limits are reached at about the same time.
const OBSOLETE_FACTOR: u64 = 2;
/// The value of `Options::checkpoint_bytes` that turns automatic checkpoints off.
pub(super) const NEVER: u64 = u64::MAX;
/// A store must be idle for at least this long before it renews its checkpoint.
const RENEWAL_SECONDS_MIN: u64 = 2;

impl Maintenance {
    /// How many bytes of the log an open would have to read.
    pub(crate) fn uncovered_bytes(&self, tail: LogOffset) -> u64 {
        match self.checkpoints.current() {
            Some((_, covered_tail)) => tail.0.saturating_sub(covered_tail.0),
            None => {
                let segments = self.state.log.segments.all();
                segments.iter().filter(|segment| segment.kind.has_frames()).map(|segment| segment.end()).sum()
            }
        }
    }

    /// Whether to write a checkpoint now.
    ///
    /// The log must have grown by `Options::checkpoint_bytes` and by the length of the last checkpoint, so
    /// that checkpoints write no more than the log does. Obsolete segments count too; see
    /// [`OBSOLETE_FACTOR`]. In an idle store, a checkpoint is also due if there is none, if a compaction is
    /// pending, or if it would be much shorter than the last one.
    pub(in crate::maintenance) fn checkpoint_is_due(&self, limit: GarbageLimit) -> bool {
        let tail = self.state.published.tail();
        let last = self.checkpoints.last_written();
        let checkpoint_bytes = self.state.options.checkpoint_bytes;
        let interval = checkpoint_bytes.max(last.bytes).max(1);
        let is_idle = limit == GarbageLimit::Idle;
        let has_much_obsolete = self.obsolete_bytes.load(Ordering::Relaxed) / OBSOLETE_FACTOR >= interval;
        if has_much_obsolete || (is_idle && self.has_pending()) {
            return true;
        }
        let has_grown = tail.0.saturating_sub(last.tail.0) >= interval;
        let is_missing = self.checkpoints.current().is_none();
        if self.needs_history() {
            // Compaction waits for an undo, and can go on only if the next open replays the whole log. The
            // attempt to write a checkpoint then removes the current one instead, so it is due while one
            // exists.
            return !is_missing;
        }
        if checkpoint_bytes == NEVER {
            return false;
        }
        let needs_newer = has_grown || (is_idle && is_missing);
        if needs_newer && self.checkpoint_pays(tail) {
            return true;
        }
        let may_replace = is_idle && !is_missing;
        may_replace && self.index_has_shrunk()
    }

    /// The idle time after which the store should renew its checkpoint, so that other processes that open the
    /// store replay nothing. `None` if no renewal pays, or if the disk has little free space.
    ///
    /// The store waits a second for each time that the uncovered log fits into the checkpoint, and at least
    /// two. So a large store with rare writes does not keep rewriting its indexes.
    pub(in crate::maintenance) fn renewal_delay(&self) -> Option<Duration> {
        let (file_bytes, _) = self.checkpoints.current()?;
        let tail = self.state.published.tail();
        let seconds = file_bytes.checked_div(self.uncovered_bytes(tail))?.max(RENEWAL_SECONDS_MIN);
        // `may_defer` tests that the disk has ample space, including that for another checkpoint.
        let should_renew = self.checkpoint_pays(tail) && self.may_defer(0);
        should_renew.then(|| Duration::from_secs(seconds))
    }

    /// Whether the next open would read an index that is much larger than necessary.
    pub(super) fn index_has_shrunk(&self) -> bool {
        let saved_records = self.checkpoints.last_written().records;
        saved_records >= SHRINK_RECORDS_MIN && self.state.index.current_records() < saved_records / 2
    }

    /// Whether a checkpoint would shorten the next open enough. See [`OPPORTUNE_DIVISOR`].
    pub(super) fn checkpoint_pays(&self, tail: LogOffset) -> bool {
        let is_automatic = self.state.options.checkpoint_bytes != NEVER;
        is_automatic && self.uncovered_bytes(tail) >= self.opportune_bytes()
    }

    fn opportune_bytes(&self) -> u64 {
        (self.state.options.checkpoint_bytes / OPPORTUNE_DIVISOR).max(1)
    }

    /// The least work, in bytes of the log, for which a close writes a checkpoint. See [`CLOSE_DIVISOR`].
    fn close_bytes_min(&self) -> u64 {
        let file_bytes = self.checkpoints.current().map_or(0, |(bytes, _)| bytes);
        let share_of_file = (file_bytes / CLOSE_DIVISOR).min(self.state.options.checkpoint_bytes);
        share_of_file.max(self.opportune_bytes())
    }

    /// Whether the log has grown enough for a checkpoint at close: since the last checkpoint, or in this run.
    pub(super) fn has_grown_for_close(&self, tail: LogOffset) -> bool {
        let grown_bytes = self.uncovered_bytes(tail).max(self.state.counters.appended(tail));
        self.checkpoint_pays(tail) && grown_bytes >= self.close_bytes_min()
    }

    /// Whether range tombstones hide so many keys in the index that each later process would walk over them for long.
    pub(super) fn hides_many_keys(&self) -> bool {
        HIDDEN_KEY_BYTES * self.state.index.hidden_keys_max() >= self.close_bytes_min()
    }
}
