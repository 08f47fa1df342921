//! Moves the retention watermark as the retention option says.
//!
//! Invariant: the retention watermark never passes a commit that ends inside the window, however long that commit is.
//! With a window of bytes, it may lag by 1/64 of the window, so that old pages of the log are read only now and then, and
//! not at every commit. It lags by up to a segment where the values lie in linked segments.

pub(crate) mod watch_window;

use std::sync::PoisonError;

use super::store_state::StoreState;
use crate::error::Result;
use crate::log::commit_search::{CommitLocation, CommitSearch};
use crate::log::feature_flags::Feature;
use crate::log::segment::Segment;
use crate::numbers::{LogOffset, SegmentId, Sequence, Timestamp};
use crate::options::Retention;

/// [`Retention::Automatic`] retains this many bytes, or a quarter of the live bytes if that is more. So a
/// small store has a useful batch log too.
const AUTOMATIC_BYTES_MIN: u64 = 64 << 20;
/// The retention watermark may lag by the window divided by this, so that not every commit reads the log.
const LAG_DIVISOR: u64 = 64;
/// How many commits to visit one by one before a binary search begins. A short move needs no search.
const LINEAR_STEPS: usize = 16;
/// Commits check the default limits once in this many bytes of the log, which is far less than the limits.
const CHECK_BYTES: u64 = 32 << 10;
/// The default retention keeps this many [short log segments](StoreState::is_short), and more for an undo.
const SHORT_SEGMENTS_MAX: usize = 64;
const SHORT_SEGMENTS_FOR_UNDO: usize = 4000;
/// A segment is short below this fraction of its full length.
pub(crate) const SHORT_DIVISOR: u64 = 64;

impl StoreState {
    /// Whether a segment is nearly empty. Each open after a kill seals the active one, whatever its length.
    pub(crate) fn is_short(&self, segment: &Segment) -> bool {
        segment.disk_bytes() < self.options.segment_bytes / SHORT_DIVISOR && segment.streams().is_empty()
    }

    /// Drops the commits in the oldest short segments, which would take months to leave a window of bytes.
    pub(crate) fn limit_short_segments(&self) {
        if !self.has_default_retention() {
            return;
        }
        let table = self.log.segments.held();
        let first_after = |count| {
            let dropped = table.logs().iter().rev().filter(|log| self.is_short(log)).nth(count);
            dropped.map(|log| Sequence(log.last_sequence() + 1))
        };
        if let Some(first) = first_after(SHORT_SEGMENTS_FOR_UNDO) {
            self.batches.prune(first);
        }
        if let Some(first) = first_after(SHORT_SEGMENTS_MAX) {
            let first = self.undo_window().map_or(first, |window| first.min(window.first));
            self.batches.prune(self.first_to_retain(first));
        }
    }

    /// Whether commits that moved the end of the log from `before` to `tail` must apply the retention. A check
    /// of the default limits reads all segments. Compaction checks them too.
    pub(crate) fn is_retention_due(&self, before: LogOffset, tail: LogOffset) -> bool {
        before.0 / CHECK_BYTES != tail.0 / CHECK_BYTES
            || self.history_bytes.is_some()
            || self.log.feature_flags.is_enabled(Feature::LinkedSegments)
            || !matches!(*self.retention.lock().unwrap_or_else(PoisonError::into_inner), Retention::Automatic)
            || self.pins.history().is_none()
    }

    /// Moves the retention watermark as the retention says, and then the beginning of the history. If a
    /// frame on the way is unreadable, both stay before it, and the statistics report that.
    pub(crate) fn apply_retention(&self, tail: LogOffset) {
        let retention = *self.retention.lock().unwrap_or_else(PoisonError::into_inner);
        let moved = self.drop_outside_window(retention, tail);
        self.background_errors.record("applying the retention of the batch log", moved);
        self.background_errors.record("moving the beginning of the history", self.trim_history(Sequence(0)));
    }

    /// When the oldest commit leaves [`Retention::Age`]; `None` if time alone drops no commit.
    pub(crate) fn retention_deadline(&self) -> Option<Timestamp> {
        let retention = *self.retention.lock().unwrap_or_else(PoisonError::into_inner);
        let Retention::Age(age) = retention else { return None };
        // `apply_retention` reports an unreadable frame.
        let Ok(Some(mut oldest)) = self.locate_oldest(&mut self.batches.oldest_location()) else {
            return None;
        };
        if self.first_to_retain(oldest.header.sequence.next()) == oldest.header.sequence {
            // The oldest commit stays as long as the next commit, whose undo needs it.
            let Ok(Some(next)) = self.find_commit(oldest.header.sequence.next(), None) else { return None };
            oldest = next;
        }
        let is_watched = self.wakeups.has_watches()
            && oldest.log_end() > self.window_start(self.published.tail(), self.watched_bytes());
        let deadline = oldest.header.time.0.checked_add(u64::try_from(age.as_nanos()).ok()?)?;
        (!is_watched).then_some(Timestamp(deadline))
    }

    /// The length of the window, if the retention counts bytes.
    pub(crate) fn retention_bytes(&self) -> Option<u64> {
        let retention = *self.retention.lock().unwrap_or_else(PoisonError::into_inner);
        let window = match retention {
            Retention::Bytes(bytes) => Some(bytes.max(self.watched_bytes())),
            Retention::Automatic => Some(self.automatic_bytes()),
            Retention::All | Retention::Commits(_) | Retention::Age(_) => None,
        };
        Some(window?.saturating_add(self.bytes_for_undo()))
    }

    /// Whether the store chooses its retention itself.
    fn has_default_retention(&self) -> bool {
        let retention = *self.retention.lock().unwrap_or_else(PoisonError::into_inner);
        retention == Retention::Automatic
            || (matches!(retention, Retention::Bytes(_)) && retention == self.options.default_retention)
    }

    /// The bytes by which the window grows, so that [an undo](super::undo) fits into it.
    fn bytes_for_undo(&self) -> u64 {
        self.undo_window().map_or(0, |window| window.deleted_bytes)
    }

    fn automatic_bytes(&self) -> u64 {
        self.automatic_bytes_min().max(self.live_bytes().saturating_sub(self.index.held_bytes()) / 4)
    }

    fn automatic_bytes_min(&self) -> u64 {
        self.share_of_bound_bytes().min(AUTOMATIC_BYTES_MIN).max(self.watched_bytes())
    }

    /// The limit of the automatic retention. The batch log of a small bounded store must not dwarf its entries.
    pub(crate) fn share_of_bound_bytes(&self) -> u64 {
        self.size.bound.map_or(u64::MAX, |bound| bound.bytes() / 4)
    }

    /// The bytes at the end of the log that stay for the watches.
    fn watched_bytes(&self) -> u64 {
        if self.wakeups.has_watches() { self.watch_window.bytes() } else { 0 }
    }

    fn drop_outside_window(&self, retention: Retention, tail: LogOffset) -> Result<()> {
        let watched_bytes = self.watched_bytes();
        let is_watched = watched_bytes > 0;
        // The commits that end after this offset stay for the watches.
        let watched = if is_watched { self.window_start(tail, watched_bytes) } else { tail };
        match retention {
            Retention::All => Ok(()),
            Retention::Commits(count) if is_watched => {
                let first = Sequence(self.batches.next().0.saturating_sub(count));
                self.drop_while(|commit| commit.header.sequence < first && commit.log_end() <= watched)
            }
            Retention::Commits(count) => {
                self.batches.keep_newest(count);
                Ok(())
            }
            Retention::Bytes(bytes) => self.drop_outside_bytes(tail, |_| bytes.max(watched_bytes)),
            Retention::Automatic => self.drop_outside_bytes(tail, |kept| {
                // The cheap test first: summing up the live bytes takes longer.
                if kept <= self.automatic_bytes_min() { u64::MAX } else { self.automatic_bytes() }
            }),
            Retention::Age(age) => {
                let ns = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
                let since = Timestamp(self.time.now().0.saturating_sub(ns));
                self.drop_while(|commit| {
                    commit.header.time < since && (!is_watched || commit.log_end() <= watched)
                })
            }
        }
    }

    /// The bytes of the retained commits before `tail`; `None` if there is none.
    pub(crate) fn retained_bytes(&self, tail: LogOffset) -> Result<Option<u64>> {
        let Some(oldest) = self.locate_oldest(&mut self.batches.oldest_location())? else { return Ok(None) };
        Ok(Some(tail.0.saturating_sub(oldest.log_offset.0) + self.linked_bytes_from(oldest.segment)))
    }

    /// Drops commits until only the window before `tail` is left. `window_for` gets the number of retained bytes, and
    /// returns the length of the window.
    fn drop_outside_bytes(&self, tail: LogOffset, window_for: impl Fn(u64) -> u64) -> Result<()> {
        let Some(kept) = self.retained_bytes(tail)? else { return Ok(()) };
        let fits = |window: u64| kept <= window.saturating_add(window / LAG_DIVISOR);
        let mut window = window_for(kept);
        if !fits(window) {
            window = window.saturating_add(self.bytes_for_undo());
        }
        if fits(window) {
            return Ok(());
        }
        if window == 0 {
            // Everything is dropped, so no position must be found.
            self.batches.prune(self.batches.next());
            return Ok(());
        }
        let from = self.window_start(tail, window);
        self.drop_while(|commit| commit.log_end() <= from)
    }

    /// The bytes of the linked segments of the log, from a log segment on.
    fn linked_bytes_from(&self, first: SegmentId) -> u64 {
        if !self.log.feature_flags.is_enabled(Feature::LinkedSegments) {
            return 0;
        }
        let table = self.log.segments.now();
        let logs = table.logs().iter().rev().take_while(|log| log.id >= first);
        logs.filter_map(|log| log.linked()).map(|linked| linked.end()).sum()
    }

    /// The beginning of the last `window` bytes of the log, whose linked segments count too. If it falls into
    /// a log segment that has one, the window includes all of that segment.
    fn window_start(&self, tail: LogOffset, mut window: u64) -> LogOffset {
        if self.log.feature_flags.is_enabled(Feature::LinkedSegments) {
            for log in self.log.segments.now().logs().iter().rev().filter(|log| log.base < tail) {
                let Some(linked) = log.linked() else { continue };
                if tail.0.saturating_sub(log.log_offset(log.end()).0) >= window {
                    break;
                }
                if tail.0 - log.base.0 + linked.end() >= window {
                    return log.base;
                }
                window -= linked.end();
            }
        }
        LogOffset(tail.0.saturating_sub(window))
    }

    /// Drops the oldest commits, for which `is_before` is true.
    fn drop_while(&self, is_before: impl Fn(&CommitLocation) -> bool) -> Result<()> {
        let mut cached = self.batches.oldest_location();
        let mut found = self.locate_oldest(&mut cached)?;
        let search = CommitSearch::new(self.log.segments.held());
        let mut steps = 0;
        while let Some(commit) = found.filter(|commit| is_before(commit)) {
            found = if steps < LINEAR_STEPS {
                search.next_from(commit.segment, commit.end())?
            } else {
                search.first_not(&is_before)?
            };
            steps += 1;
        }
        let retention_watermark = found.map_or_else(|| self.batches.next(), |commit| commit.header.sequence);
        self.batches.prune(self.first_to_retain(retention_watermark));
        *cached = found;
        Ok(())
    }

    /// The position of the oldest retained commit; `None` if there is none. Renews `cached` if that is out of date.
    fn locate_oldest(&self, cached: &mut Option<CommitLocation>) -> Result<Option<CommitLocation>> {
        let retention_watermark = self.batches.oldest_or_next();
        if !self.batches.retains(retention_watermark) {
            return Ok(None);
        }
        if cached.is_none_or(|commit| commit.header.sequence != retention_watermark) {
            *cached = self.find_commit(retention_watermark, None)?;
        }
        Ok(*cached)
    }

    /// The position of a commit; `None` if it is not retained, or no longer. `hint` is the end of the
    /// previous commit, if known.
    pub(crate) fn find_commit(
        &self,
        sequence: Sequence,
        hint: Option<(SegmentId, u64)>,
    ) -> Result<Option<CommitLocation>> {
        if !self.batches.retains(sequence) {
            return Ok(None);
        }
        let search = CommitSearch::new(self.log.segments.held());
        let is_wanted = |commit: &CommitLocation| commit.header.sequence == sequence;
        let mut found = match hint {
            Some((segment, offset)) => search.next_from(segment, offset),
            None => Ok(None),
        };
        if !matches!(&found, Ok(Some(commit)) if is_wanted(commit)) {
            found = search.first_not(|commit| commit.header.sequence < sequence);
        }
        match found {
            Ok(Some(commit)) if is_wanted(&commit) => Ok(Some(commit)),
            // The commit was dropped and compacted meanwhile.
            _ if !self.batches.retains(sequence) => Ok(None),
            Ok(_) => {
                let text =
                    format!("commit {sequence} is retained, and no segment of the log holds it any more");
                Err(crate::Error::damaged(&self.dir, 0, text))
            }
            Err(error) => {
                let text = format!("{error}; commit {sequence} was looked for");
                Err(crate::Error::new(error.kind(), text))
            }
        }
    }
}

#[cfg(test)]
mod tests;
