//! The history: the recent commits at which a snapshot can still be taken.
//!
//! Two ranges of commits end at the newest one: the batch log, whose frames are retained, and within it the
//! history.
//!
//! ```text
//! commits    1  2  3  4  5  6  7  8  9
//! batch log        [-----------------]
//! history                   [--------]    the index keeps all versions that the view after 5 sees
//! ```
//!
//! `trim_history` moves the beginning of the history, mostly after commits. The beginning follows that of the
//! batch log. It moves further when the replaced versions exceed a limit; the bytes above the limit are the
//! *surplus*. A load replaces no version, so its history costs nothing. Reads of the commits 3 to 5 above
//! may need a replay of the log (`replayed_history.rs`).
//!
//! A history can also end. Expired entries are not kept for the base of the next one. Its view therefore
//! judges deadlines at the time of the next commit, or at the current time if there is none.
//!
//! The functions that name the oldest commit answer different questions:
//!
//! | function | question | in the picture |
//! | --- | --- | --- |
//! | `oldest_readable` | Which is the first commit of the history? | 6 |
//! | `oldest_indexed` | From where can the index serve a snapshot? | 5 if that is the base, else 6 |
//! | `oldest_view` | From where can a snapshot be taken, also by a replay? | 3, until a compaction |
//! | `oldest_on_disk` | From where could an open with `whole_history` read? | 3, until a compaction |
//! | `history_on_disk` | From where can the store be read after a compaction now? | 6 |
//!
//! Garbage collection keeps the versions that the oldest snapshot or a later view sees.
//!
//! Invariants:
//! - The history begins with a commit that the batch log retains, and its beginning never moves back.
//! - Versions that a view within the history sees, and versions that its first commit replaced, are not
//!   dropped: the view before that commit counts as pinned (`pins.rs`).
//! - The newest commit is always readable. A base stays readable until the retention or the limit on the size
//!   passes it.
//! - The beginning of the history is in the catalog before anything older is removed from the disk.

use std::sync::atomic::{AtomicU64, Ordering};

use super::retention::watch_window::WATCHED_BYTES;
use super::store_state::StoreState;
use crate::error::{Error, ErrorKind, Result};
use crate::index::View;
use crate::numbers::{LogOffset, Sequence, Timestamp};

/// By default, the history keeps this many bytes of replaced entries, or a quarter of the live bytes if that
/// is more. So a small store has a useful history too.
const HISTORY_BYTES_MIN: u64 = 64 << 20;
/// The beginning of the history may lag by its length divided by this, so that not every commit reads the
/// log. `tolerates_surplus` uses the same fraction as its margin.
const LAG_DIVISOR: u64 = 64;
/// The default limit gets a margin of itself divided by this.
const MARGIN_DIVISOR: u64 = 16;

/// A lower bound on the time of the group of commits that is being written; zero between groups.
///
/// The history may begin with that group. So while the group is written and synced, garbage collection must
/// not drop an entry that expires after this time.
#[derive(Debug, Default)]
pub(crate) struct CommitTime(AtomicU64);

/// Resets the `CommitTime` to zero when it is dropped.
pub(crate) struct HeldTime<'a>(&'a AtomicU64);

impl CommitTime {
    /// Sets the lower bound until the result is dropped. The group leader calls this before it reads the
    /// clock.
    #[inline]
    pub(crate) fn hold(&self, last_frame_time: Timestamp) -> HeldTime<'_> {
        // At least 1, because 0 means that no group is being written.
        self.0.store(last_frame_time.0.max(1), Ordering::SeqCst);
        HeldTime(&self.0)
    }

    /// The present view, with its time set back to the held time, if there is one.
    pub(super) fn hold_back(&self, present: View) -> View {
        match self.0.load(Ordering::SeqCst) {
            0 => present,
            time => View { time: present.time.min(Timestamp(time)), ..present },
        }
    }
}

impl Drop for HeldTime<'_> {
    #[inline]
    fn drop(&mut self) {
        self.0.store(0, Ordering::Release);
    }
}

impl StoreState {
    /// The view after a visible commit; `None` if the commit is not retained.
    pub(crate) fn view_at(&self, sequence: Sequence) -> Result<Option<View>> {
        let Some(commit) = self.find_commit(sequence, None)? else { return Ok(None) };
        let tail = LogOffset(commit.log_offset.0 + commit.header.frame_length());
        Ok(Some(View { sequence, tail, time: commit.header.time }))
    }

    /// The view right before a retained commit, at the time of that commit.
    pub(crate) fn view_before(&self, sequence: Sequence) -> Result<Option<View>> {
        let Some(commit) = self.find_commit(sequence, None)? else { return Ok(None) };
        Ok(Some(View {
            sequence: Sequence(sequence.0 - 1),
            tail: commit.log_offset,
            time: commit.header.time,
        }))
    }

    /// Whether compaction must wait, because an undo or a feed needs versions from before the history.
    pub(crate) fn waits_for_history(&self) -> bool {
        self.waits_for_undo() || !self.feeds_before_history().is_empty()
    }

    /// The error for a read at a sequence before the history.
    pub(crate) fn not_readable(&self, sequence: Sequence) -> Error {
        let oldest = self.oldest_view();
        let text = format!("the store as of commit {sequence} is not kept: retained from {oldest}");
        Error::new(ErrorKind::NotRetained, text)
    }

    /// The first commit of the history; `None` if the history is empty.
    pub(crate) fn oldest_readable(&self) -> Option<Sequence> {
        let newest = self.published.sequence();
        let oldest = self.batches.oldest(newest)?.max(self.pins.history_begin());
        (oldest <= newest).then_some(oldest)
    }

    /// The oldest sequence at which a snapshot can be taken, with or without a replay of the log.
    pub(crate) fn oldest_view(&self) -> Sequence {
        let oldest = self.oldest_replayable().unwrap_or_else(|| self.oldest_indexed());
        if self.keeps_state_before(oldest) { Sequence(oldest.0 - 1) } else { oldest }
    }

    /// Whether the state before a commit is readable even if the history begins with that commit: for the undo of a
    /// range delete, and at the end of a sorted load.
    pub(crate) fn keeps_state_before(&self, commit: Sequence) -> bool {
        self.keeps_undo_of(commit) || self.follows_load(commit)
    }

    /// The oldest sequence that is readable without a replay: the base, or else the first commit of the
    /// history, or else the newest commit.
    pub(super) fn oldest_indexed(&self) -> Sequence {
        if let Some(base) = self.pins.base(self.batches.oldest_or_next()) {
            return base;
        }
        self.oldest_readable().unwrap_or_else(|| self.published.sequence())
    }

    /// The oldest commit that an open with the option `whole_history` can read; `None` if there is no commit.
    pub(crate) fn oldest_on_disk(&self) -> Option<Sequence> {
        let newest = self.published.sequence();
        // An old catalog does not record the beginning of the history, and has 0 here.
        let recorded = self.log.catalog.summary().history;
        let oldest = if recorded.0 == 0 { newest } else { recorded.max(self.batches.oldest_or_next()) };
        let oldest = if self.follows_load(oldest) { Sequence(oldest.0 - 1) } else { oldest };
        (newest.0 > 0).then_some(oldest.min(newest))
    }

    /// Ends the history. Only the newest commit stays readable.
    pub(crate) fn end_history(&self) {
        self.pins.end_history(self.batches.oldest_or_next(), || Some(self.view()));
        self.replayed.forget_before(self.pins.history_begin());
        self.changed.fire();
    }

    /// Ends the history, unless a commit after `newest` is visible by now. The group leader of that later
    /// commit then decides about the history again.
    fn end_history_at(&self, newest: Sequence) {
        let view_if_still_newest = || {
            let present = self.view();
            if present.sequence == newest { Some(present) } else { None }
        };
        self.pins.end_history(self.batches.oldest_or_next(), view_if_still_newest);
    }

    /// Moves the beginning of the history as far as the retention and the limit on its size require, and at
    /// least to `requested`, which is 0 for no request. Only the retention moves it past a range delete that
    /// [can be undone](super::undo).
    ///
    /// This also begins a history if there is none, and ends the history if no commit would remain in it.
    pub(crate) fn trim_history(&self, requested: Sequence) -> Result<()> {
        let newest = self.published.sequence();
        let old_begin = self.pins.history_begin();
        let first_retained = self.batches.oldest_or_next().max(old_begin);
        let mut surplus = self.history_surplus();

        // Neither the request nor the surplus may move the beginning past the first commit of an undo or of a feed.
        let goes_beyond_retention = requested > first_retained || surplus > 0;
        let undo_window = if goes_beyond_retention { self.undo_window() } else { None };
        let feed_hold = if goes_beyond_retention { self.feed_hold() } else { None };
        let needed = undo_window.map(|window| window.first).into_iter().chain(feed_hold);
        let begin_max = needed.min().unwrap_or(Sequence(u64::MAX));

        // Apply the retention and the request.
        let begin_min = requested.min(begin_max);
        let mut begin = first_retained.max(begin_min);
        // The surplus stays if an undo or a feed forbids a further move, or if the watches need it.
        if begin >= begin_max || self.tolerates_surplus(surplus) {
            surplus = 0;
        }
        // A request applies to replays too, so no replay may bring the earlier commits back.
        if begin_min > old_begin {
            self.replayed.forget_before(begin_min);
        }
        if begin > newest || self.history_limit() == Some(0) {
            self.end_history_at(newest);
            return Ok(());
        }

        // Apply the limit on the size. A limit that the user has set also ends the replays of older commits.
        if surplus > 0 {
            let begin_within_limit = self.begin_without_surplus(surplus, newest);
            begin = begin.max(begin_within_limit.min(begin_max));
            if self.history_bytes.is_some() {
                self.replayed.forget_before(begin);
            }
        }

        // A move reads the log, so a short move that only follows the retention is put off.
        let is_short_move = begin.0 - old_begin.0 <= (newest.0 - old_begin.0) / LAG_DIVISOR;
        let is_only_for_retention = surplus == 0 && begin_min <= old_begin;
        if is_short_move && is_only_for_retention && self.pins.history().is_some() {
            return Ok(());
        }
        self.begin_history_at(begin, newest)
    }

    /// Begins the history with the commit `begin`. If the view before that commit cannot be served, ends the
    /// history at `newest` instead.
    fn begin_history_at(&self, begin: Sequence, newest: Sequence) -> Result<()> {
        // Entries that had expired for the oldest snapshot may be gone, so a view with an earlier time could
        // miss them.
        let expired_until = self.index.oldest_snapshot().time;
        match self.view_before(begin) {
            Ok(Some(view)) if view.time >= expired_until => self.pins.begin_history(view),
            Ok(_) => self.end_history_at(newest),
            Err(error) => {
                // Without a history, ending it again moves the base to `newest`. The old base would keep
                // every replaced version for as long as the frame is unreadable.
                if self.pins.history().is_none() {
                    self.end_history_at(newest);
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// The commit with which the history must begin to lose `surplus` bytes.
    ///
    /// The *crossing* commit is the one whose replaced versions complete these bytes. The history usually
    /// begins after that commit. While there are watches, it begins with that commit, so that the watches get
    /// its previous values however long those are.
    fn begin_without_surplus(&self, surplus: u64, newest: Sequence) -> Sequence {
        match self.index.due_for(surplus) {
            Some(crossing) if self.wakeups.has_watches() => {
                // If the history begins with the crossing commit already, the surplus has to stay.
                let tolerated = if crossing <= self.pins.history_begin() { surplus } else { 0 };
                self.watch_window.tolerated_surplus.store(tolerated, Ordering::Relaxed);
                crossing
            }
            Some(crossing) => crossing.next(),
            // Expired versions account for the surplus. They can go only at the time of a later commit.
            None => newest.next(),
        }
    }

    /// Whether `surplus` is close to the surplus that `begin_without_surplus` last had to leave for the
    /// watches. That function visits all versions of the crossing commit, which is too slow to repeat at
    /// every later commit.
    fn tolerates_surplus(&self, surplus: u64) -> bool {
        if surplus == 0 || !self.wakeups.has_watches() {
            return false;
        }
        let tolerated = self.watch_window.tolerated_surplus.load(Ordering::Relaxed);
        surplus.abs_diff(tolerated) < tolerated / LAG_DIVISOR
    }

    /// The beginning of the history that a compaction records in the catalog. It is the first sequence that
    /// stays readable once the compaction has dropped the versions that no view in use sees.
    ///
    /// Every commit that was running when the oldest snapshot was last raised is visible by now.
    pub(crate) fn history_on_disk(&self) -> Sequence {
        match self.pins.history() {
            Some(before) => before.next(),
            None => self.published.sequence().next().max(self.pins.history_begin()),
        }
    }

    /// The limit in bytes that the user has set for the history, if any. While there is a watch, the result
    /// is at least `WATCHED_BYTES`, for the previous values that watches report.
    fn history_limit(&self) -> Option<u64> {
        let minimum = if self.wakeups.has_watches() { WATCHED_BYTES } else { 0 };
        self.history_bytes.map(|limit| limit.max(minimum))
    }

    /// By how many bytes the versions kept for older views exceed the limit.
    fn history_surplus(&self) -> u64 {
        let old_version_bytes = self.index.held_bytes();
        let has_default_limit = self.history_bytes.is_none();
        // The cheap test first: the default limit sums up the live bytes, which takes longer.
        if has_default_limit && (self.options.whole_history || old_version_bytes <= HISTORY_BYTES_MIN) {
            return 0;
        }
        let mut limit = self.history_bytes_max();
        if has_default_limit {
            // Overwrites alone must not make the history shorter than the batch log. So the limit covers a
            // retention in bytes, with a margin because the batch log may exceed its retention a little.
            limit = limit.max(self.retention_bytes().unwrap_or(0));
            limit = limit.saturating_add(limit / MARGIN_DIVISOR);
        }
        old_version_bytes.saturating_sub(limit)
    }

    /// The limit on the size of the history: the one that the user has set, or else the default. With the
    /// option `whole_history`, the default limits only the replaced and deleted streams.
    pub(crate) fn history_bytes_max(&self) -> u64 {
        if let Some(limit) = self.history_limit() {
            return limit;
        }
        if self.options.whole_history {
            return self.retention_bytes().unwrap_or(u64::MAX);
        }
        // The live bytes include the *held* bytes: the old versions that are kept only for older views.
        let current_bytes = self.live_bytes().saturating_sub(self.index.held_bytes());
        HISTORY_BYTES_MIN.max(current_bytes / 4)
    }

    /// Bytes of replaced and deleted entries that pinned views need and the history does not.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        let before_history = self.pins.history().unwrap_or(self.published.sequence());
        match self.pins.oldest() {
            Some((oldest_pinned, _)) if oldest_pinned < before_history => {
                self.index.held_bytes_until(before_history)
            }
            _ => 0,
        }
    }
}
