//! Reads at an older sequence: how far back they reach, and the view that they get.
//!
//! Expired entries are not kept for the commit that is the base of a history. Its view therefore judges
//! deadlines at the time of the next commit, or at the current time if there is none.
//!
//! Two rules bound the cost of the history. Only versions that were replaced within the window cost anything,
//! so a load costs nothing. When dead entries exceed a limit, the history begins later, while the batch log
//! stays.
//!
//! Invariants:
//! - The history begins with a commit that the batch log retains, and its beginning never moves back.
//! - Versions that a view within the history sees, and versions that its first commit replaced, are not
//!   dropped: the view before that commit counts as pinned (`pins.rs`).
//! - The newest commit is always readable. When a history ends, that commit becomes the base of the next one,
//!   and stays readable until retention or the limit on the size passes it.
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
/// log.
const LAG_DIVISOR: u64 = 64;

/// A time no later than that of the group that is being written; zero between groups.
///
/// The history may begin with that group, so garbage collection must not pass its time during its sync.
#[derive(Debug, Default)]
pub(crate) struct CommitTime(AtomicU64);

/// Holds the time until it is dropped.
pub(crate) struct HeldTime<'a>(&'a AtomicU64);

impl CommitTime {
    /// The group leader calls this with the time of the last frame, before it reads the clock.
    #[inline]
    pub(crate) fn hold(&self, earlier: Timestamp) -> HeldTime<'_> {
        self.0.store(earlier.0.max(1), Ordering::SeqCst);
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

    /// The oldest readable sequence, with or without a replay.
    pub(crate) fn oldest_view(&self) -> Sequence {
        let oldest = self.oldest_replayable().unwrap_or_else(|| self.oldest_indexed());
        if self.keeps_undo_of(oldest) { Sequence(oldest.0 - 1) } else { oldest }
    }

    /// The oldest sequence at which a view of this state can be pinned.
    pub(super) fn oldest_indexed(&self) -> Sequence {
        let base = self.pins.base(self.batches.oldest_or_next());
        base.or_else(|| self.oldest_readable()).unwrap_or_else(|| self.published.sequence())
    }

    /// The oldest commit that an open with the whole history can read; `None` if there is no commit.
    pub(crate) fn oldest_on_disk(&self) -> Option<Sequence> {
        let newest = self.published.sequence();
        // A catalog from before the history records none.
        let recorded = self.log.catalog.summary().history;
        let oldest = if recorded.0 == 0 { newest } else { recorded.max(self.batches.oldest_or_next()) };
        (newest.0 > 0).then_some(oldest.min(newest))
    }

    /// Ends the history. Only the newest commit stays readable.
    pub(crate) fn end_history(&self) {
        self.pins.end_history(self.batches.oldest_or_next(), || Some(self.view()));
        self.replayed.forget_before(self.pins.history_begin());
        self.changed.fire();
    }

    /// Ends the history, unless a commit after `newest` is visible by now. The leader of that commit then decides anew.
    fn end_history_at(&self, newest: Sequence) {
        let now = || Some(self.view()).filter(|view| view.sequence == newest);
        self.pins.end_history(self.batches.oldest_or_next(), now);
    }

    /// Moves the beginning of the history as far as retention and the limit on its size require, and at least to
    /// `first`. Only the retention moves it past the [commits of an undo](super::undo).
    pub(crate) fn trim_history(&self, first: Sequence) -> Result<()> {
        let newest = self.published.sequence();
        let old_begin = self.pins.history_begin();
        let retained = self.batches.oldest_or_next().max(old_begin);
        let mut surplus = self.history_surplus();
        let window = if first > retained || surplus > 0 { self.undo_window() } else { None };
        let begin_max = window.map_or(Sequence(u64::MAX), |window| window.first);
        let first = first.min(begin_max);
        let mut begin = retained.max(first);
        if begin >= begin_max || self.tolerates_surplus(surplus) {
            surplus = 0;
        }
        if first > old_begin {
            self.replayed.forget_before(first);
        }
        if begin > newest || self.history_limit() == Some(0) {
            self.end_history_at(newest);
            return Ok(());
        }
        if surplus > 0 {
            begin = begin.max(self.begin_without(surplus, newest).min(begin_max));
            if self.history_bytes.is_some() {
                self.replayed.forget_before(begin);
            }
        }
        let is_short_move = begin.0 - old_begin.0 <= (newest.0 - old_begin.0) / LAG_DIVISOR;
        let is_only_for_retention = surplus == 0 && first <= old_begin;
        if is_short_move && is_only_for_retention && self.pins.history().is_some() {
            return Ok(());
        }
        self.begin_history_at(begin, newest)
    }

    /// Begins the history with the commit `begin`. If the view before that commit cannot be served, ends the history at
    /// `newest` instead.
    fn begin_history_at(&self, begin: Sequence, newest: Sequence) -> Result<()> {
        // Before the history began, only present views were in use, and entries that expired for them may be
        // gone.
        let expired_until = self.index.oldest_snapshot().time;
        match self.view_before(begin) {
            Ok(Some(view)) if view.time >= expired_until => self.pins.begin_history(view),
            Ok(_) => self.end_history_at(newest),
            Err(error) => {
                // Otherwise the base would hold every replaced version for as long as the frame is unreadable.
                if self.pins.history().is_none() {
                    self.end_history_at(newest);
                }
                return Err(error);
            }
        }
        Ok(())
    }

    /// The commit with which the history must begin to lose `surplus` bytes. Watches keep the commit that crosses the
    /// limit, so they get its previous values however long those are.
    fn begin_without(&self, surplus: u64, newest: Sequence) -> Sequence {
        match self.index.due_for(surplus) {
            Some(crossing) if self.wakeups.has_watches() => {
                let tolerated = if crossing <= self.pins.history_begin() { surplus } else { 0 };
                self.watch_window.tolerated_surplus.store(tolerated, Ordering::Relaxed);
                crossing
            }
            Some(crossing) => crossing.next(),
            // Expired versions account for the surplus. They can go only at the time of a later commit.
            None => newest.next(),
        }
    }

    /// Whether the surplus is still about that of the commit that stays for the watches. The search for that commit
    /// visits all its versions, so not every later commit may repeat it.
    fn tolerates_surplus(&self, surplus: u64) -> bool {
        if surplus == 0 || !self.wakeups.has_watches() {
            return false;
        }
        let tolerated = self.watch_window.tolerated_surplus.load(Ordering::Relaxed);
        surplus.abs_diff(tolerated) < tolerated / LAG_DIVISOR
    }

    /// The first sequence that stays readable on disk if everything after the oldest snapshot is removed.
    /// Every commit that was running when the oldest snapshot was last raised is visible by now.
    pub(crate) fn history_on_disk(&self) -> Sequence {
        match self.pins.history() {
            Some(before) => before.next(),
            None => self.published.sequence().next().max(self.pins.history_begin()),
        }
    }

    /// The limit on the size of the history, if the options set one. While there is a watch, it allows for
    /// the previous values that watches report.
    fn history_limit(&self) -> Option<u64> {
        let minimum = if self.wakeups.has_watches() { WATCHED_BYTES } else { 0 };
        self.history_bytes.map(|limit| limit.max(minimum))
    }

    /// By how many bytes the versions kept for older views exceed the limit.
    fn history_surplus(&self) -> u64 {
        let held = self.index.held_bytes();
        // The cheap test first: summing up the live bytes takes longer.
        if self.history_bytes.is_none() && (self.options.whole_history || held <= HISTORY_BYTES_MIN) {
            return 0;
        }
        let mut limit = self.history_bytes_max();
        if self.history_bytes.is_none() {
            // The batch log may exceed its window a little. Overwrites alone must not shorten the history.
            limit = limit.max(self.retention_bytes().unwrap_or(0));
            limit = limit.saturating_add(limit / 16);
        }
        held.saturating_sub(limit)
    }

    /// The limit on the size of the history. In a whole history, the default limits only old streams.
    pub(crate) fn history_bytes_max(&self) -> u64 {
        self.history_limit().unwrap_or_else(|| {
            if self.options.whole_history {
                return self.retention_bytes().unwrap_or(u64::MAX);
            }
            HISTORY_BYTES_MIN.max(self.live_bytes().saturating_sub(self.index.held_bytes()) / 4)
        })
    }

    /// Bytes of replaced and deleted entries that pinned views need and the history does not.
    pub(crate) fn snapshot_bytes(&self) -> u64 {
        let before = self.pins.history().unwrap_or(self.published.sequence());
        match self.pins.oldest() {
            Some((oldest, _)) if oldest < before => self.index.held_bytes_until(before),
            _ => 0,
        }
    }
}
