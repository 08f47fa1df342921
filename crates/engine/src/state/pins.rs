//! The views that snapshots and ranges use, and the history.
//!
//! Invariant: a view is pinned before its sequence can fall behind the oldest snapshot, because both happen
//! under one lock. The same is true for an older view within the history. `pins/tests.rs` checks this with
//! Loom.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::PoisonError;

use crate::env::Trigger;
use crate::env::sync::{Mutex, MutexGuard};
use crate::index::View;
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::planted::{Bug, planted};

/// A view in the order of commits. The end of the log grows with the sequence.
type ViewKey = (Sequence, LogOffset, Timestamp);

/// The pins of one view.
#[derive(Debug)]
struct PinCount {
    count: usize,
    /// The time of the first pin.
    since: Timestamp,
}

/// The pinned views of a store, and its history.
#[derive(Debug)]
pub(crate) struct Pins {
    held: Mutex<PinState>,
    /// Fires when the oldest pinned view is released, because that may free garbage.
    pub(crate) oldest_released: Trigger,
}

#[derive(Debug)]
struct PinState {
    /// How often each view is pinned, and since when.
    views: BTreeMap<ViewKey, PinCount>,
    /// The pinned views in the order of their times. That order differs from the order of commits, because views of
    /// older commits can be pinned late. The set may be empty while there is only one view.
    by_time: BTreeSet<(Timestamp, Sequence, LogOffset)>,
    /// The total number of pins.
    count: u64,
    /// The first commit of the history, or of the next one. It never moves back.
    begin: Sequence,
    /// The view before the commit `begin`; `None` while there is no history.
    before: Option<View>,
    /// The commit that was the newest one when the last history ended; `None` once the next history has moved
    /// its beginning.
    base: Option<Base>,
}

/// The state on which a history builds. Readers may have learned its sequence while it was the present one.
#[derive(Clone, Copy, Debug)]
struct Base {
    sequence: Sequence,
    tail: LogOffset,
    /// The base is readable until the retention watermark passes this commit.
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

    fn pin(&mut self, view: View, now: Timestamp) {
        self.count += 1;
        let has_others = !self.views.is_empty();
        if has_others && self.by_time.is_empty() {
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
        let held = Mutex::new(PinState {
            views: BTreeMap::new(),
            by_time: BTreeSet::new(),
            count: 0,
            begin,
            before: None,
            base: None,
        });
        Self { held, oldest_released: Trigger::default() }
    }

    fn held(&self) -> MutexGuard<'_, PinState> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Pins the view that `now` returns.
    pub(crate) fn pin(&self, now: impl FnOnce() -> View) -> View {
        let mut held = self.held();
        let view = now();
        held.pin(view, view.time);
        view
    }

    /// Pins the view that `now` returns, unless there are `max` pins already. The error is their number.
    pub(crate) fn pin_below(&self, max: u64, now: impl FnOnce() -> View) -> Result<View, u64> {
        let mut held = self.held();
        if held.count >= max {
            return Err(held.count);
        }
        let view = now();
        held.pin(view, view.time);
        Ok(view)
    }

    /// Pins an older view, unless it is older than the history. `now` is the current time.
    pub(crate) fn pin_in_history(&self, view: View, now: Timestamp) -> bool {
        let mut held = self.held();
        let is_in_history = held.before.is_some_and(|before| {
            before.sequence <= view.sequence && before.tail <= view.tail && before.time <= view.time
        });
        if is_in_history {
            held.pin(view, now);
        }
        is_in_history
    }

    /// Pins the view at `sequence` if that is the newest commit or the base of the history.
    /// `now` returns the present view.
    ///
    /// Entries that expired soon after the commit may be gone. So the view has the time of the next commit,
    /// or the present time while there is no history.
    pub(crate) fn pin_newest_or_base(
        &self,
        sequence: Sequence,
        retention_watermark: Sequence,
        now: impl FnOnce() -> View,
    ) -> Option<View> {
        let mut held = self.held();
        let now = now();
        let view = if sequence == now.sequence {
            now
        } else {
            let base = held.readable_base(retention_watermark).filter(|base| base.sequence == sequence)?;
            held.before.unwrap_or(base.view(now.time))
        };
        held.pin(view, now.time);
        Some(view)
    }

    /// The base of the history, if it is readable with this retention watermark.
    pub(crate) fn base(&self, retention_watermark: Sequence) -> Option<Sequence> {
        self.held().readable_base(retention_watermark).map(|base| base.sequence)
    }

    /// Pins an already pinned view once more.
    pub(crate) fn pin_again(&self, view: View) {
        self.held().pin(view, view.time);
    }

    /// Begins the history with the commit after this view, unless it begins later.
    pub(crate) fn begin_history(&self, before: View) {
        let mut held = self.held();
        let begin = before.sequence.next();
        if begin >= held.begin {
            held.begin = begin;
            held.before = Some(before);
            held.base = held.base.filter(|base| base.sequence == before.sequence);
        }
    }

    /// Ends the history, and makes the present view the base of the next one. Does nothing if `now` returns
    /// no view.
    pub(crate) fn end_history(&self, retention_watermark: Sequence, now: impl FnOnce() -> Option<View>) {
        let mut held = self.held();
        let Some(View { sequence, tail, .. }) = now() else { return };
        held.begin = held.begin.max(sequence.next());
        held.before = None;
        held.base = Some(Base { sequence, tail, retention_watermark_max: retention_watermark.max(sequence) });
    }

    /// The first commit of the history. If there is none, the first commit with which the next one may begin.
    pub(crate) fn history_begin(&self) -> Sequence {
        self.held().begin
    }

    /// Releases a pinned view.
    pub(crate) fn unpin(&self, view: View) {
        let mut held = self.held();
        if !held.unpin(view) {
            return;
        }
        let was_oldest = held.by_time.first().is_none_or(|(time, ..)| *time > view.time)
            || held.views.keys().next().is_none_or(|(_, tail, _)| *tail > view.tail);
        if was_oldest {
            self.oldest_released.fire();
        }
    }

    /// The oldest view in use: a pinned one, the one before the history, or the one that `now` returns.
    /// Sequence, tail and time are each the minimum.
    pub(crate) fn oldest_snapshot(&self, now: impl FnOnce() -> View) -> View {
        let held = self.held();
        let now = now();
        let oldest_commit =
            held.views.keys().next().map(|&(sequence, tail, time)| View { sequence, tail, time });
        let oldest_time = held.by_time.first().map(|&(time, ..)| View { time, ..now });
        // The base keeps replaced versions until the history begins, but no expired ones.
        let before = held.before.or(held.base.map(|base| base.view(now.time)));
        let before = if planted(Bug::HistoryNotHeld) { None } else { before };
        [oldest_commit, oldest_time, before].into_iter().flatten().fold(now, |least, view| View {
            sequence: least.sequence.min(view.sequence),
            tail: least.tail.min(view.tail),
            time: least.time.min(view.time),
        })
    }

    /// Whether a view of one of these commits is pinned.
    pub(crate) fn is_pinned(&self, commits: &RangeInclusive<Sequence>) -> bool {
        let held = self.held();
        let mut later = held.views.range((*commits.start(), LogOffset(0), Timestamp(0))..);
        later.next().is_some_and(|((pinned, ..), _)| commits.contains(pinned))
    }

    /// The number of pins.
    pub(crate) fn count(&self) -> u64 {
        self.held().count
    }

    /// The oldest pinned commit, and since when it has been pinned.
    pub(crate) fn oldest(&self) -> Option<(Sequence, Timestamp)> {
        let held = self.held();
        held.views.first_key_value().map(|((sequence, ..), pins)| (*sequence, pins.since))
    }

    /// The commit before the history, if there is one.
    pub(crate) fn history(&self) -> Option<Sequence> {
        self.held().before.map(|before| before.sequence)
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
        for (released, oldest) in
            [(view(2, 20), view(1, 20)), (view(2, 20), view(1, 30)), (view(3, 30), view(1, 50))]
        {
            pins.unpin(released);
            assert_eq!(pins.oldest_snapshot(|| view(9, 90)), oldest);
        }
    }
}
