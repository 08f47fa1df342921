//! Drops old commits from the batch log, as the retention option says.
//!
//! The option defines a *window* at the end of the log: a number of commits, an age, or a number of bytes.
//! `apply_retention` runs after commits, at the open and before a compaction. It finds the first commit that
//! reaches into the window, and moves the retention watermark there.
//!
//! Three things extend the window:
//! - The commits that a feed has not acknowledged stay (`feed_holds.rs`).
//! - While there are watches, the end of the log stays for them (`watch_window.rs`).
//! - For a day after a range delete, a window of bytes grows so that the undo of that delete fits
//!   (`undo.rs`).
//!
//! Two things cut the window of the default retention short:
//! - `limit_short_segments` drops the oldest commits once the log has too many nearly empty segments.
//! - A sort takes the commits of a bulk load (`load.rs`).
//!
//! A log segment may have a linked segment. The bytes of that segment count towards the window too.
//!
//! Invariant: `apply_retention` never moves the watermark past a commit that ends inside the window, however
//! long that commit is. With a window of bytes, the watermark may lag by 1/64 of the window, so that old
//! pages of the log are read only now and then, and not at every commit. It lags by up to a segment where the
//! values lie in linked segments.

pub(crate) mod load;
pub(crate) mod watch_window;

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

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
/// The same for a store in memory.
const MEMORY_AUTOMATIC_BYTES_MIN: u64 = 2 << 20;
/// The retention watermark may lag by the window divided by this, so that not every commit reads the log.
const LAG_DIVISOR: u64 = 64;
/// How many commits to visit one by one before a binary search begins. A short move needs no search.
const LINEAR_STEPS: usize = 16;
/// Commits check the default limits once in this many bytes of the log, which is far less than the limits.
const CHECK_BYTES: u64 = 32 << 10;
/// The default retention keeps this many [short log segments](StoreState::is_short).
const SHORT_SEGMENTS_MAX: usize = 64;
/// The default retention keeps up to this many short log segments while an undo needs their commits.
const SHORT_SEGMENTS_FOR_UNDO: usize = 4000;
/// A segment is short below this fraction of its full length.
pub(crate) const SHORT_DIVISOR: u64 = 64;

impl StoreState {
    pub(super) fn current_retention(&self) -> Retention {
        *self.retention.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Replaces the retention in force.
    pub(crate) fn set_current_retention(&self, retention: Retention) {
        let mut current = self.retention.lock().unwrap_or_else(PoisonError::into_inner);
        *current = retention;
        self.is_retention_automatic.store(retention == Retention::Automatic, Ordering::Relaxed);
    }

    /// The usual length of a segment: that of the options, or less for a small store in memory.
    pub(crate) fn segment_bytes(&self) -> u64 {
        self.options.segment_bytes.min(self.log.reserve.segment_bytes())
    }

    /// Whether a segment is nearly empty. Such segments pile up if the process is killed often, because each
    /// open after a kill seals the active segment, whatever its length.
    pub(crate) fn is_short(&self, segment: &Segment) -> bool {
        segment.disk_bytes() < self.segment_bytes() / SHORT_DIVISOR && segment.streams().is_empty()
    }

    /// Drops the commits in the oldest short segments, which would take months to leave a window of bytes.
    pub(crate) fn limit_short_segments(&self) {
        if !self.has_default_retention() {
            return;
        }
        let table = self.log.segments.held();
        // The watermark that leaves only `count` short segments; `None` if the log has no more than that.
        let watermark_for = |count| {
            let newest_dropped = table.logs().iter().rev().filter(|log| self.is_short(log)).nth(count);
            newest_dropped.map(|log| Sequence(log.last_sequence() + 1))
        };
        // The higher limit applies in any case, even if it ends an undo or a feed.
        if let Some(watermark) = watermark_for(SHORT_SEGMENTS_FOR_UNDO) {
            self.batches.prune(watermark);
        }
        // The lower limit spares the commits of an undo.
        if let Some(mut watermark) = watermark_for(SHORT_SEGMENTS_MAX) {
            if let Some(undo) = self.undo_window() {
                watermark = watermark.min(undo.first);
            }
            self.prune_unheld(self.first_to_retain(watermark));
        }
    }

    /// Drops the commits before `watermark`, except those that a feed holds.
    pub(crate) fn prune_unheld(&self, watermark: Sequence) {
        if watermark > self.batches.oldest_or_next() {
            self.batches.prune(self.feed_hold().map_or(watermark, |hold| hold.min(watermark)));
        }
    }

    /// Whether commits that moved the end of the log from `before` to `tail` must apply the retention.
    ///
    /// A check of the default limits visits all segments, so it runs only once in `CHECK_BYTES` of the log,
    /// and before a compaction. Every commit applies the retention if the retention is not automatic, if the
    /// history has a set limit, if linked segments can grow while the log hardly does, or if a history has
    /// yet to begin.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn is_retention_due(&self, before: LogOffset, tail: LogOffset) -> bool {
        let has_crossed_boundary = before.0 / CHECK_BYTES != tail.0 / CHECK_BYTES;
        has_crossed_boundary
            || self.history_bytes.is_some()
            || self.log.feature_flags.is_enabled(Feature::LinkedSegments)
            || !self.is_retention_automatic.load(Ordering::Relaxed)
            || !self.pins.has_history()
    }

    /// Moves the retention watermark as the retention says, and then the beginning of the history. If a
    /// frame on the way is unreadable, both stay before it, and the statistics report that.
    pub(crate) fn apply_retention(&self, tail: LogOffset) {
        let retention = self.current_retention();
        let dropped = self.drop_outside_window(retention, tail);
        self.background_errors.record("applying the retention of the batch log", dropped);
        // With sequence 0, only the retention and the limit on its size move the history.
        let trimmed = self.trim_history(Sequence(0));
        self.background_errors.record("moving the beginning of the history", trimmed);
    }

    /// When the oldest commit leaves [`Retention::Age`]; `None` if time alone drops no commit.
    pub(crate) fn retention_deadline(&self) -> Option<Timestamp> {
        let Retention::Age(age) = self.current_retention() else { return None };
        // Errors are ignored here, because `apply_retention` reports an unreadable frame.
        let Ok(Some(mut oldest)) = self.locate_oldest(&mut self.batches.oldest_location()) else {
            return None;
        };
        let next_sequence = oldest.header.sequence.next();
        let stays_for_undo = self.first_to_retain(next_sequence) == oldest.header.sequence;
        if stays_for_undo {
            // The undo of the next commit needs the oldest commit, so the two leave together.
            let Ok(Some(next)) = self.find_commit(next_sequence, None) else { return None };
            oldest = next;
        }
        let stays_for_watches = self.wakeups.has_watches()
            && oldest.log_end() > self.window_start(self.published.tail(), self.watched_bytes());
        let stays_for_feeds = self.feed_hold().is_some_and(|hold| hold <= oldest.header.sequence);
        if stays_for_watches || stays_for_feeds {
            return None;
        }
        let age_ns = u64::try_from(age.as_nanos()).ok()?;
        oldest.header.time.0.checked_add(age_ns).map(Timestamp)
    }

    /// The length of the window in bytes, with its extensions for the watches and for an undo; `None` if the
    /// retention does not count bytes.
    pub(crate) fn retention_bytes(&self) -> Option<u64> {
        let window = match self.current_retention() {
            Retention::Bytes(bytes) => bytes.max(self.watched_bytes()),
            Retention::Automatic => self.automatic_bytes(),
            Retention::All | Retention::Commits(_) | Retention::Age(_) => return None,
        };
        Some(window.saturating_add(self.bytes_for_undo()))
    }

    /// Whether the retention is automatic, or is the number of bytes in `Options::default_retention`.
    fn has_default_retention(&self) -> bool {
        let retention = self.current_retention();
        retention == Retention::Automatic
            || (matches!(retention, Retention::Bytes(_)) && retention == self.options.default_retention)
    }

    /// The bytes by which the window grows, so that [an undo](super::undo) fits into it.
    fn bytes_for_undo(&self) -> u64 {
        self.undo_window().map_or(0, |window| window.deleted_bytes)
    }

    /// The window of `Retention::Automatic`: a quarter of the bytes of the current versions, or its minimum.
    fn automatic_bytes(&self) -> u64 {
        let bytes_min = self.automatic_bytes_min();
        let current_bytes = self.live_bytes().saturating_sub(self.index.held_bytes());
        bytes_min.max(current_bytes / 4)
    }

    /// The shortest window of `Retention::Automatic`. A small size bound lowers it, but not below the needs
    /// of the watches.
    fn automatic_bytes_min(&self) -> u64 {
        let bytes =
            if self.log.reserve.is_in_memory() { MEMORY_AUTOMATIC_BYTES_MIN } else { AUTOMATIC_BYTES_MIN };
        self.share_of_bound_bytes().min(bytes).max(self.watched_bytes())
    }

    /// A quarter of the size bound, or `u64::MAX` without a bound. It caps the minimum of the automatic
    /// retention, because the batch log of a small bounded store must not dwarf its entries.
    pub(crate) fn share_of_bound_bytes(&self) -> u64 {
        self.size.bound.map_or(u64::MAX, |bound| bound.bytes() / 4)
    }

    /// The bytes at the end of the log that stay for the watches.
    fn watched_bytes(&self) -> u64 {
        if self.wakeups.has_watches() { self.watch_window.bytes() } else { 0 }
    }

    /// Drops the commits that neither `retention` nor the watches keep. `tail` is the end of the log.
    fn drop_outside_window(&self, retention: Retention, tail: LogOffset) -> Result<()> {
        let watched_bytes = self.watched_bytes();
        let has_watches = watched_bytes > 0;
        // The commits that end after this offset stay for the watches.
        let watched_start = if has_watches { self.window_start(tail, watched_bytes) } else { tail };
        match retention {
            Retention::All => Ok(()),
            Retention::Commits(count) if has_watches => {
                let first_kept = Sequence(self.batches.next().0.saturating_sub(count));
                self.drop_while(|commit| {
                    commit.header.sequence < first_kept && commit.log_end() <= watched_start
                })
            }
            // Without watches the count alone gives the watermark, so no frame is read. Unlike `drop_while`,
            // this keeps no further commit for an undo.
            Retention::Commits(count) => {
                self.prune_unheld(Sequence(self.batches.next().0.saturating_sub(count)));
                Ok(())
            }
            Retention::Bytes(bytes) => self.drop_outside_bytes(tail, |_| bytes.max(watched_bytes)),
            Retention::Automatic => self.drop_outside_bytes(tail, |retained_bytes| {
                // Below the minimum nothing is dropped, so the slower sum of the live bytes is not needed.
                if retained_bytes <= self.automatic_bytes_min() { u64::MAX } else { self.automatic_bytes() }
            }),
            Retention::Age(age) => {
                let age_ns = u64::try_from(age.as_nanos()).unwrap_or(u64::MAX);
                let oldest_kept_time = Timestamp(self.time.now().0.saturating_sub(age_ns));
                self.drop_while(|commit| {
                    commit.header.time < oldest_kept_time
                        && (!has_watches || commit.log_end() <= watched_start)
                })
            }
        }
    }

    /// The bytes of the retained commits before `tail`; `None` if there is none.
    pub(crate) fn retained_bytes(&self, tail: LogOffset) -> Result<Option<u64>> {
        let Some(oldest) = self.locate_oldest(&mut self.batches.oldest_location())? else { return Ok(None) };
        Ok(Some(tail.0.saturating_sub(oldest.log_offset.0) + self.linked_bytes_from(oldest.segment)))
    }

    /// Drops commits until only the window before `tail` is left. `window_for` gets the number of retained
    /// bytes, and returns the length of the window.
    fn drop_outside_bytes(&self, tail: LogOffset, window_for: impl Fn(u64) -> u64) -> Result<()> {
        let Some(retained_bytes) = self.retained_bytes(tail)? else { return Ok(()) };
        let fits = |window: u64| retained_bytes <= window.saturating_add(window / LAG_DIVISOR);
        let mut window = window_for(retained_bytes);
        // The undo entry is looked up only if commits would be dropped without it.
        if !fits(window) {
            window = window.saturating_add(self.bytes_for_undo());
        }
        if fits(window) {
            return Ok(());
        }
        if window == 0 {
            // Everything is dropped, so no position must be found.
            self.prune_unheld(self.batches.next());
            return Ok(());
        }
        let window_start = self.window_start(tail, window);
        self.drop_while(|commit| commit.log_end() <= window_start)
    }

    /// The bytes of the linked segments of the log, from a log segment on.
    pub(super) fn linked_bytes_from(&self, first: SegmentId) -> u64 {
        if !self.log.feature_flags.is_enabled(Feature::LinkedSegments) {
            return 0;
        }
        let table = self.log.segments.now();
        let logs = table.logs().iter().rev().take_while(|log| log.id >= first);
        logs.filter_map(|log| log.linked()).map(|linked| linked.end()).sum()
    }

    /// The offset at which the last `window` bytes of the log begin. Linked segments count too. If the offset
    /// falls into a log segment with a linked segment, the window includes all of that log segment.
    ///
    /// For example, let the newest log segment have 10 bytes, and its linked segment 50. A window of 100
    /// bytes then begins 50 bytes before `tail`, if no other linked segment lies on the way. A window of 30
    /// bytes begins with that log segment.
    fn window_start(&self, tail: LogOffset, window: u64) -> LogOffset {
        // The part of the window that is left for the log itself, after the linked segments so far.
        let mut log_bytes = window;
        if self.log.feature_flags.is_enabled(Feature::LinkedSegments) {
            for log in self.log.segments.now().logs().iter().rev().filter(|log| log.base < tail) {
                let Some(linked) = log.linked() else { continue };
                let bytes_after_segment = tail.0.saturating_sub(log.log_offset(log.end()).0);
                if bytes_after_segment >= log_bytes {
                    break;
                }
                let bytes_with_segment = tail.0 - log.base.0 + linked.end();
                if bytes_with_segment >= log_bytes {
                    return log.base;
                }
                log_bytes -= linked.end();
            }
        }
        LogOffset(tail.0.saturating_sub(log_bytes))
    }

    /// Moves the retention watermark to the first commit for which `is_outside` is false. `is_outside` must
    /// be false for all later commits too. If the undo of that first commit is kept, the commit before it
    /// stays as well, because the undo restores its state.
    fn drop_while(&self, is_outside: impl Fn(&CommitLocation) -> bool) -> Result<()> {
        let hold = self.feed_hold().unwrap_or(Sequence(u64::MAX));
        let is_outside = |commit: &CommitLocation| commit.header.sequence < hold && is_outside(commit);
        let mut cached = self.batches.oldest_location();
        let mut oldest = self.locate_oldest(&mut cached)?;
        let search = CommitSearch::new(self.log.segments.held());
        let mut steps = 0;
        while let Some(commit) = oldest
            && is_outside(&commit)
        {
            oldest = if steps < LINEAR_STEPS {
                search.next_from(commit.segment, commit.end())?
            } else {
                search.first_not(is_outside)?
            };
            steps += 1;
        }
        let retention_watermark = match oldest {
            Some(commit) => commit.header.sequence,
            None => self.batches.next(),
        };
        self.batches.prune(self.first_to_retain(retention_watermark));
        *cached = oldest;
        Ok(())
    }

    /// The position of the oldest retained commit; `None` if there is none. Renews `cached` if that is out of
    /// date.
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

    /// The position of a commit; `None` if it is not retained. `hint` is the segment and the offset at which
    /// the previous commit ends, if known. A correct hint saves the binary search.
    pub(crate) fn find_commit(
        &self,
        sequence: Sequence,
        hint: Option<(SegmentId, u64)>,
    ) -> Result<Option<CommitLocation>> {
        if !self.batches.retains(sequence) {
            return Ok(None);
        }
        match self.find_in_log(sequence, hint) {
            Ok(Some(commit)) => Ok(Some(commit)),
            // The commit was dropped and compacted meanwhile.
            _ if !self.batches.retains(sequence) => Ok(None),
            Ok(None) => {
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

    /// Like [`Self::find_commit`], but also finds a pruned commit that compaction has not removed yet.
    pub(crate) fn find_in_log(
        &self,
        sequence: Sequence,
        hint: Option<(SegmentId, u64)>,
    ) -> Result<Option<CommitLocation>> {
        let search = CommitSearch::new(self.log.segments.held());
        let is_wanted = |commit: &CommitLocation| commit.header.sequence == sequence;
        if let Some((segment, offset)) = hint
            && let Ok(Some(commit)) = search.next_from(segment, offset)
            && is_wanted(&commit)
        {
            return Ok(Some(commit));
        }
        Ok(search.first_not(|commit| commit.header.sequence < sequence)?.filter(is_wanted))
    }
}

#[cfg(test)]
mod tests;
