//! Reads at an older sequence: how far back they reach, and the view that they get.
//!
//! Invariants:
//! - The history begins with a commit that the batch log retains, and its beginning never moves back.
//! - Versions that a view within the history sees, and versions that its first commit replaced, are not
//!   dropped: the horizon treats the view before that commit as one in use (`pins.rs`).
//! - The newest commit is always readable. When a history ends, that commit becomes the base of the next one,
//!   and stays readable until retention or the limit on the size passes it.
//! - The beginning of the history is in the catalog before anything older is removed from the disk.

use std::sync::Arc;

use super::batch_log::WATCHED_BYTES;
use super::core::Core;
use super::handle::Store;
use super::snapshot::{PinnedView, Snapshot};
use crate::error::{Error, ErrorKind, Result};
use crate::index::View;
use crate::keyspace::Keyspace;
use crate::numbers::{LogOffset, Sequence};

/// By default, at least this many bytes of replaced entries are kept for older sequences.
const LEAST: u64 = 64 << 20;
/// The beginning of the history may lag behind by this fraction of it, so that not every commit looks into
/// the log.
const LAG: u64 = 64;

impl Store {
    /// The store as it was after the commit `sequence`: a view like that of [`Store::snapshot`], which judges
    /// deadlines at the time of that commit.
    ///
    /// A sequence is readable while the batch log retains its commit and the entries that were replaced since
    /// take no more than [`Options::history_bytes`](crate::Options::history_bytes);
    /// [`Store::oldest_view`] returns the first readable one. An open view stays readable, like any snapshot.
    ///
    /// The newest commit is always readable, even if the store has no history: when it is empty, after an open
    /// from a checkpoint, or after a prune of everything. That commit stays readable while later ones arrive,
    /// within the same limits. Its view judges deadlines at the time of the next commit, or now if there is none.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// let first = store.put("light", "on")?.sequence.expect("a put takes a sequence");
    /// store.put("light", "off")?;
    /// assert_eq!(store.at(first)?.get("light")?.as_deref(), Some(&b"on"[..]));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotRetained`] when the commit is too old or does not exist yet; the message names the
    /// oldest or the newest readable sequence. [`ErrorKind::LimitExceeded`] as [`Store::snapshot`].
    /// [`ErrorKind::Closed`].
    pub fn at(&self, sequence: Sequence) -> Result<Snapshot> {
        let core = self.core();
        core.check_open()?;
        core.check_snapshots()?;
        Ok(Snapshot { pinned: PinnedView::at(core, self.keyspace(), sequence)? })
    }

    /// The first commit of the history; `None` if the history is empty. From this commit on, [`Store::at`] reads
    /// every commit at its own time, and a watch can report previous values.
    pub fn oldest_readable(&self) -> Option<Sequence> {
        self.core().oldest_readable()
    }

    /// The oldest sequence that [`Store::at`] accepts: [`Store::oldest_readable`], or the commit that was the
    /// newest one before the history began. Sequence 0 is the empty store.
    pub fn oldest_view(&self) -> Sequence {
        self.core().oldest_view()
    }

    /// Gives up the older sequences, so that compaction can free the entries that only they see. The newest commit
    /// and later ones are readable as usual. The batch log and open snapshots stay.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// let first = store.put("light", "on")?.sequence.expect("a put takes a sequence");
    /// store.put("light", "off")?;
    /// store.forget_history();
    /// assert!(store.at(first).is_err());
    /// assert_eq!(store.oldest_batch(), Some(first));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn forget_history(&self) {
        self.core().end_history();
    }
}

impl PinnedView {
    /// Pins the view at a commit, unless a version that it sees was dropped.
    pub(crate) fn at(core: &Arc<Core>, keyspace: Keyspace, sequence: Sequence) -> Result<Self> {
        let newest = core.published.sequence();
        if sequence > newest {
            let text = format!("commit {sequence} is not there yet; the newest is {newest}");
            return Err(Error::new(ErrorKind::NotRetained, text));
        }
        let commit = if sequence < core.pins.history_begin() { None } else { core.view_at(sequence)? };
        commit
            .filter(|view| core.pins.pin_within(*view, core.time.now()))
            .or_else(|| core.pins.pin_newest_or_base(sequence, core.batches.oldest_or_next(), || core.view()))
            .map(|view| Self { core: Arc::clone(core), view, keyspace })
            .ok_or_else(|| core.not_readable(sequence))
    }
}

impl Core {
    /// The view after a visible commit; `None` if the commit is not retained.
    pub(crate) fn view_at(&self, sequence: Sequence) -> Result<Option<View>> {
        let place = self.find_commit(sequence, None)?;
        Ok(place.map(|place| {
            let tail = LogOffset(place.log_offset.0 + place.header.frame_length());
            View { sequence, tail, time: place.header.time }
        }))
    }

    /// The view right before a retained commit, at the time of that commit.
    fn view_before(&self, sequence: Sequence) -> Result<Option<View>> {
        let place = self.find_commit(sequence, None)?;
        Ok(place.map(|place| View {
            sequence: Sequence(sequence.0 - 1),
            tail: place.log_offset,
            time: place.header.time,
        }))
    }

    fn not_readable(&self, sequence: Sequence) -> Error {
        let oldest = self.oldest_view();
        let text = format!("the store as of commit {sequence} is not kept: retained from {oldest}");
        // The log may still hold the commit if this open read a checkpoint instead of the log.
        let may_be_found = !self.options.whole_history && self.history_bytes != Some(0);
        let listed = self.batches.oldest(self.published.sequence()).is_some_and(|oldest| sequence >= oldest);
        let text = match may_be_found && listed {
            true => {
                format!("{text}; a store that is opened with `Options::whole_history` reads further back")
            }
            false => text,
        };
        Error::new(ErrorKind::NotRetained, text)
    }

    fn oldest_readable(&self) -> Option<Sequence> {
        let newest = self.published.sequence();
        let oldest = self.batches.oldest(newest)?.max(self.pins.history_begin());
        (oldest <= newest).then_some(oldest)
    }

    fn oldest_view(&self) -> Sequence {
        let base = self.pins.base(self.batches.oldest_or_next());
        base.or_else(|| self.oldest_readable()).unwrap_or_else(|| self.published.sequence())
    }

    /// The oldest commit that an open with the whole history can read; `None` if there is no commit.
    pub(super) fn oldest_on_disk(&self) -> Option<Sequence> {
        let newest = self.published.sequence();
        // A catalog from before the history records none.
        let recorded = Some(self.catalog.current().history).filter(|history| history.0 > 0);
        let oldest = recorded.map_or(newest, |history| history.max(self.batches.oldest_or_next()));
        (newest.0 > 0).then_some(oldest.min(newest))
    }

    /// Ends the history. Only the newest commit stays readable.
    pub(super) fn end_history(&self) {
        self.pins.end_history(self.batches.oldest_or_next(), || Some(self.view()));
    }

    /// The same, unless a commit after `newest` is visible by now. The leader of that commit then decides anew.
    fn end_history_at(&self, newest: Sequence) {
        let now = || Some(self.view()).filter(|view| view.sequence == newest);
        self.pins.end_history(self.batches.oldest_or_next(), now);
    }

    /// Moves the beginning of the history as far as retention and the limit on its size require.
    pub(crate) fn keep_history(&self) -> Result<()> {
        let newest = self.published.sequence();
        let before = self.pins.history_begin();
        let mut begin = self.batches.oldest_or_next().max(before);
        if begin > newest || self.history_limit() == Some(0) {
            self.end_history_at(newest);
            return Ok(());
        }
        let surplus = self.history_surplus();
        if surplus > 0 {
            // If replaced versions do not account for the surplus, expired ones do. They can go only at the
            // time of a later commit.
            begin = begin.max(self.index.due_for(surplus).unwrap_or(newest).next());
        }
        if (begin.0 - before.0) <= (newest.0 - before.0) / LAG
            && surplus == 0
            && self.pins.history().is_some()
        {
            return Ok(());
        }
        // Before the history began, only present views were in use, and entries that expired for them may be
        // gone.
        let expired = self.index.horizon().time;
        let view = self.view_before(begin).inspect_err(|_| {
            // Otherwise the base would hold every replaced version for as long as the frame is unreadable.
            if self.pins.history().is_none() {
                self.end_history_at(newest);
            }
        })?;
        match view.filter(|view| view.time >= expired) {
            Some(view) => self.pins.begin_history(view),
            None => self.end_history_at(newest),
        }
        Ok(())
    }

    /// The first sequence that stays readable on disk if everything after the horizon is removed. Every
    /// commit that was running when the horizon was last raised is visible by now.
    pub(super) fn history_on_disk(&self) -> Sequence {
        match self.pins.history() {
            Some(before) => before.next(),
            None => self.published.sequence().next().max(self.pins.history_begin()),
        }
    }

    /// The limit on the size of the history, if the options set one. While there is a watch, it leaves room
    /// for the previous values that watches report.
    fn history_limit(&self) -> Option<u64> {
        let least = if self.wakeups.are_watched() { WATCHED_BYTES } else { 0 };
        self.history_bytes.map(|limit| limit.max(least))
    }

    /// By how many bytes the versions kept for older views exceed the limit.
    fn history_surplus(&self) -> u64 {
        let held = self.index.held_bytes();
        let limit = match self.history_limit() {
            Some(limit) => limit,
            // The cheap test first: summing up the live bytes takes longer.
            None if held <= LEAST => return 0,
            None => LEAST.max(self.live_bytes().saturating_sub(held) / 4),
        };
        held.saturating_sub(limit)
    }

    /// Bytes of replaced and deleted entries that pinned views need and the history does not.
    pub(super) fn snapshot_bytes(&self) -> u64 {
        let before = self.pins.history().unwrap_or(self.published.sequence());
        match self.pins.oldest() {
            Some((oldest, _)) if oldest < before => self.index.held_bytes_until(before),
            _ => 0,
        }
    }
}
