//! Tracks the views that are in use, so that the index keeps the versions that they see.
//!
//! A snapshot or a range pins its view, and unpins it when it is dropped. Garbage collection calls
//! `Pins::oldest_snapshot`, and drops only the versions that no view from there on can see.
//!
//! `history.rs` decides where the history begins, and this module stores that decision in one of two forms:
//!
//! - While there is a history, the view before its first commit counts as pinned.
//! - The base of a history stays readable, and keeps its replaced versions as a pinned view does, but no
//!   expired ones.
//!
//! Right after `Pins::new` there is neither a history nor a base.
//!
//! Invariant: a view is pinned before its sequence can fall behind the oldest snapshot, because both happen
//! under one lock. That is why the methods take the present view as a closure, which they call under that
//! lock. The invariant also holds for an older view within the history. `pins/tests.rs` checks it with Loom.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::env::Trigger;
use crate::env::sync::{Mutex, MutexGuard};
use crate::index::View;
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::planted::{Bug, planted};

/// A view as a tuple that sorts in the order of commits. The end of the log grows with the sequence.
type ViewKey = (Sequence, LogOffset, Timestamp);

#[derive(Debug)]
struct PinCount {
    count: usize,
    /// The time of the first pin.
    since: Timestamp,
}

/// The pinned views of a store, and its history.
#[derive(Debug)]
pub(crate) struct Pins {
    state: Mutex<PinState>,
    /// Whether `state` has a history. Every commit asks, and this copy saves it the lock.
    has_history: AtomicBool,
    /// Fires when the oldest pinned view is released, because that may free garbage.
    pub(crate) oldest_released: Trigger,
}

#[derive(Debug)]
struct PinState {
    /// How often each view is pinned, and since when.
    views: BTreeMap<ViewKey, PinCount>,
    /// The pinned views in the order of their times. That order differs from the order of commits, because
    /// views of older commits can be pinned late. The set is filled only when a second pin arrives, so it may
    /// be empty while there is only one view.
    by_time: BTreeSet<(Timestamp, Sequence, LogOffset)>,
    /// The total number of pins.
    count: u64,
    /// The first commit of the history, or of the next one. It never moves back.
    begin: Sequence,
    /// The view before the commit `begin`; `None` while there is no history.
    before_history: Option<View>,
    /// The commit that was the newest one when the last history ended; `None` once the next history has moved
    /// its beginning.
    base: Option<Base>,
}

/// The commit that was the newest one when a history ended. Readers may have learned its sequence then, so it
/// stays readable.
#[derive(Clone, Copy, Debug)]
struct Base {
    sequence: Sequence,
    tail: LogOffset,
    /// The base is readable until the retention watermark passes this commit. This is the base itself, or the
    /// watermark at the end of the history if that was later. So a base survives a prune of all commits.
    retention_watermark_max: Sequence,
}

impl Base {
    fn view(self, time: Timestamp) -> View {
        View { sequence: self.sequence, tail: self.tail, time }
    }
}

impl PinState {
    fn readable_base(&self, retention_watermark: Sequence) -> Option<Base> {
        self.base.filter(|base| retention_watermark <= base.retention_watermark_max)
    }

    /// Adds one pin of a view. `now` is the current time.
    fn pin(&mut self, view: View, now: Timestamp) {
        self.count += 1;
        let has_others = !self.views.is_empty();
        if has_others && self.by_time.is_empty() {
            // The first view was left out of `by_time` while it was alone.
            self.by_time.extend(self.views.keys().map(|&(sequence, tail, time)| (time, sequence, tail)));
        }
        let pins = match self.views.entry((view.sequence, view.tail, view.time)) {
            Entry::Occupied(pinned) => pinned.into_mut(),
            Entry::Vacant(unpinned) => {
                if has_others {
                    self.by_time.insert((view.time, view.sequence, view.tail));
                }
                unpinned.insert(PinCount { count: 0, since: now })
            }
        };
        pins.count += 1;
    }

    /// Removes one pin of a view, and returns whether that was its last pin.
    fn unpin(&mut self, view: View) -> bool {
        let Entry::Occupied(mut pinned) = self.views.entry((view.sequence, view.tail, view.time)) else {
            return false;
        };
        pinned.get_mut().count -= 1;
        self.count -= 1;
        let was_last = pinned.get().count == 0;
        if was_last {
            pinned.remove();
            self.by_time.remove(&(view.time, view.sequence, view.tail));
        }
        was_last
    }
}

impl Pins {
    /// Begins without pins, and without a history before the commit `begin`.
    pub(crate) fn new(begin: Sequence) -> Self {
        let state = Mutex::new(PinState {
            views: BTreeMap::new(),
            by_time: BTreeSet::new(),
            count: 0,
            begin,
            before_history: None,
            base: None,
        });
        Self { state, has_history: AtomicBool::new(false), oldest_released: Trigger::default() }
    }

    fn lock(&self) -> MutexGuard<'_, PinState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Pins the view that `present_view` returns.
    pub(crate) fn pin(&self, present_view: impl FnOnce() -> View) -> View {
        let mut state = self.lock();
        let view = present_view();
        state.pin(view, view.time);
        view
    }

    /// Pins the view that `present_view` returns, unless there are `max` pins already. The error is their
    /// number.
    pub(crate) fn pin_below(&self, max: u64, present_view: impl FnOnce() -> View) -> Result<View, u64> {
        let mut state = self.lock();
        if state.count >= max {
            return Err(state.count);
        }
        let view = present_view();
        state.pin(view, view.time);
        Ok(view)
    }

    /// Pins an older view, unless it is older than the history. Returns whether it did. `now` is the current
    /// time.
    pub(crate) fn pin_in_history(&self, view: View, now: Timestamp) -> bool {
        let mut state = self.lock();
        let is_in_history = state.before_history.is_some_and(|before| {
            before.sequence <= view.sequence && before.tail <= view.tail && before.time <= view.time
        });
        if is_in_history {
            state.pin(view, now);
        }
        is_in_history
    }

    /// Pins the view at `sequence` if that is the newest commit or the base of the history.
    ///
    /// Entries that expired soon after the base may be gone. So the view of the base has the time of the next
    /// commit, or the present time while there is no history.
    pub(crate) fn pin_newest_or_base(
        &self,
        sequence: Sequence,
        retention_watermark: Sequence,
        present_view: impl FnOnce() -> View,
    ) -> Option<View> {
        let mut state = self.lock();
        let present = present_view();
        let view = if sequence == present.sequence {
            present
        } else {
            let base = state.readable_base(retention_watermark).filter(|base| base.sequence == sequence)?;
            // While there are both a base and a history, the history begins right after the base.
            state.before_history.unwrap_or(base.view(present.time))
        };
        state.pin(view, present.time);
        Some(view)
    }

    /// The base of the history, if it is readable with this retention watermark.
    pub(crate) fn base(&self, retention_watermark: Sequence) -> Option<Sequence> {
        self.lock().readable_base(retention_watermark).map(|base| base.sequence)
    }

    /// Pins an already pinned view once more, or the same commit at a later time. It needs no check, because
    /// the existing pin keeps all versions that such a view sees.
    pub(crate) fn pin_again(&self, view: View) {
        self.lock().pin(view, view.time);
    }

    /// Begins the history with the commit after the view `before`, unless the history begins later already.
    pub(crate) fn begin_history(&self, before: View) {
        let mut state = self.lock();
        let begin = before.sequence.next();
        if begin >= state.begin {
            state.begin = begin;
            state.before_history = Some(before);
            self.has_history.store(true, Ordering::Relaxed);
            // The base stays only if the history begins right after it.
            state.base = state.base.filter(|base| base.sequence == before.sequence);
        }
    }

    /// Ends the history, and makes the present view the base of the next one. Does nothing if `present_view`
    /// returns no view.
    pub(crate) fn end_history(
        &self,
        retention_watermark: Sequence,
        present_view: impl FnOnce() -> Option<View>,
    ) {
        let mut state = self.lock();
        let Some(View { sequence, tail, .. }) = present_view() else { return };
        state.begin = state.begin.max(sequence.next());
        state.before_history = None;
        self.has_history.store(false, Ordering::Relaxed);
        state.base =
            Some(Base { sequence, tail, retention_watermark_max: retention_watermark.max(sequence) });
    }

    /// The first commit of the history. If there is none, the first commit with which the next one may begin.
    pub(crate) fn history_begin(&self) -> Sequence {
        self.lock().begin
    }

    /// Releases a pinned view.
    pub(crate) fn unpin(&self, view: View) {
        let mut state = self.lock();
        let was_last_pin = state.unpin(view);
        if !was_last_pin {
            return;
        }
        // The view has left both sets. It was the oldest if all remaining views are later.
        let had_oldest_time = state.by_time.first().is_none_or(|(time, ..)| *time > view.time);
        let had_oldest_commit = || state.views.keys().next().is_none_or(|(_, tail, _)| *tail > view.tail);
        if had_oldest_time || had_oldest_commit() {
            self.oldest_released.fire();
        }
    }

    /// The oldest view in use, among the pinned views, the view before the history, and the present view.
    /// Sequence, tail and time are each the minimum, so they may come from different views.
    pub(crate) fn oldest_snapshot(&self, present_view: impl FnOnce() -> View) -> View {
        let state = self.lock();
        let present = present_view();
        let oldest_commit =
            state.views.keys().next().map(|&(sequence, tail, time)| View { sequence, tail, time });
        let oldest_time = state.by_time.first().map(|&(time, ..)| View { time, ..present });
        // The base has the present time, so it keeps replaced versions until the history begins, but no
        // expired ones.
        let before = state.before_history.or(state.base.map(|base| base.view(present.time)));
        let before = if planted(Bug::HistoryNotHeld) { None } else { before };

        let mut oldest = present;
        for view in [oldest_commit, oldest_time, before].into_iter().flatten() {
            oldest.sequence = oldest.sequence.min(view.sequence);
            oldest.tail = oldest.tail.min(view.tail);
            oldest.time = oldest.time.min(view.time);
        }
        oldest
    }

    /// Whether a view of one of these commits is pinned.
    pub(crate) fn is_pinned(&self, commits: &RangeInclusive<Sequence>) -> bool {
        let state = self.lock();
        let first_possible = (*commits.start(), LogOffset(0), Timestamp(0));
        let mut views_from_start = state.views.range(first_possible..);
        views_from_start.next().is_some_and(|((pinned, ..), _)| commits.contains(pinned))
    }

    pub(crate) fn count(&self) -> u64 {
        self.lock().count
    }

    /// The oldest pinned commit, and since when it has been pinned.
    pub(crate) fn oldest(&self) -> Option<(Sequence, Timestamp)> {
        let state = self.lock();
        state.views.first_key_value().map(|((sequence, ..), pins)| (*sequence, pins.since))
    }

    /// Whether there is a history. Takes no lock.
    pub(crate) fn has_history(&self) -> bool {
        self.has_history.load(Ordering::Relaxed)
    }

    /// The commit just before the history, which is one less than `history_begin`; `None` while there is no
    /// history.
    pub(crate) fn history(&self) -> Option<Sequence> {
        self.lock().before_history.map(|before| before.sequence)
    }
}

#[cfg(all(test, loom))]
mod tests;

#[cfg(all(test, not(loom)))]
mod order_tests {
    use super::{LogOffset, Pins, Sequence, Timestamp, View};

    #[test]
    fn the_oldest_time_may_belong_to_another_view_than_the_oldest_commit() {
        let view = |commit, time| View {
            sequence: Sequence(commit),
            tail: LogOffset(commit),
            time: Timestamp(time),
        };
        let pins = Pins::new(Sequence(1));
        for view in [view(1, 50), view(2, 20), view(2, 20), view(3, 30)] {
            pins.pin_again(view);
        }
        let oldest_snapshot = || pins.oldest_snapshot(|| view(9, 90));

        // Commit 1 stays the oldest throughout. The time 20 lasts until both of its pins are released.
        pins.unpin(view(2, 20));
        assert_eq!(oldest_snapshot(), view(1, 20));
        pins.unpin(view(2, 20));
        assert_eq!(oldest_snapshot(), view(1, 30));
        pins.unpin(view(3, 30));
        assert_eq!(oldest_snapshot(), view(1, 50));
    }
}
