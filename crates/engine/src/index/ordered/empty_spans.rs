//! Empty spans: cached key ranges without a live key. Scans record them, and later scans jump over them.
//!
//! The records of a deleted or expired key stay in the ordered index until a merge removes them. A consumer
//! that repeatedly takes and deletes the first job of a queue would walk over all jobs deleted since the last
//! merge. So a scan records such a range here after walking it once. A bit for each dead record would cost a
//! seek with every delete, and would not cover expired keys.
//!
//! The *position* of a scan lies between keys, and is named by the key just after it. There are two kinds of
//! span.
//!
//! **A shared span** serves the view that found it and all later views. It also covers keys under a range
//! tombstone. Its invariants:
//!
//! - Each key in it was dead at the view that added that key, and was not written after that view.
//! - A write into a span splits the span before the write is published.
//! - A span is recorded under the lock, and only if no record entered its range since the scan read the runs.
//!
//! Spans that touch are joined, so a queue keeps one span in any order of its ids. That span grows all the
//! time, and a transaction is often older than its newest part. So the last 256 *additions* to the shared
//! spans are remembered. An older view uses the span without the later additions, if all of them are still
//! remembered. For example, a scan at commit 10 finds `a..f` dead, and one at commit 20 adds `f..k`. A scan
//! from `a` then jumps to `k` at commit 20, but only to `f` at commit 15, where the keys from `f` on may
//! still be live.
//!
//! **A private span** serves only the view that found it. It also covers keys that were written after that
//! view. No write splits it, because the rows of a view never change. The validation of a transaction looks
//! for those later writes, so it uses no private span.
//!
//! Spans are only a cache, so they may be forgotten at any time. The index keeps the longest 1,024 shared
//! spans, and as many private spans for each open view. Dead keys outside these spans cost a scan one step
//! each.

#[cfg(all(test, loom))]
mod loom_tests;
mod map;
#[cfg(all(test, not(loom)))]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use self::map::SpanMap;
use super::merge::Direction;
use crate::env::sync::atomic::{AtomicBool, Ordering};
use crate::env::sync::{Mutex, MutexGuard};
use crate::index::version::{View, Watermark};
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::planted::{NewerBug, planted};

/// A scan records a long shared span in pieces of this many keys, so that a concurrent write spoils only one
/// piece.
pub(super) const PIECE_KEYS: usize = 256;
/// The number of remembered additions. Tests reach a small limit.
const ADDITIONS_MAX: usize = if cfg!(test) { 32 } else { 256 };
/// A *sweep* forgets the private spans of closed views. A commit sweeps when the number of views with private
/// spans exceeds twice the number after the last sweep, plus this number.
const SWEEP_VIEWS_MIN: usize = 16;
/// The largest number of views with private spans. Without commits, only this limit applies.
const VIEWS_MAX: usize = 1 << 16;

/// The keys that a scan must not miss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sought {
    /// The keys that are live at its view.
    Rows,
    /// The live keys, and also the keys that were written after the scan's view. Such a scan cannot use
    /// private spans.
    Changes,
}

/// The known spans of one ordered index.
#[derive(Debug, Default)]
pub(crate) struct EmptySpans {
    state: Mutex<State>,
    // `has_shared` and `latest_private` let readers skip the lock. A stale value is harmless: the reader only
    // walks over a span.
    has_shared: AtomicBool,
    /// The latest view that has recorded a private span. No later view has private spans.
    latest_private: Watermark,
    is_sweep_due: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    shared: SharedSpans,
    /// The private spans of each view. The key is the three fields of the view.
    private: BTreeMap<(Sequence, LogOffset, Timestamp), SpanMap>,
    /// The number of views that the last sweep has left.
    open_views: usize,
}

#[derive(Debug, Default)]
struct SharedSpans {
    map: SpanMap,
    /// The last ranges that entered the map, oldest first.
    additions: VecDeque<Addition>,
    /// The latest view among the additions that have left `additions`.
    forgotten: View,
}

/// A range of keys that entered the shared spans.
#[derive(Debug)]
struct Addition {
    keys: Range<Vec<u8>>,
    /// The view that found the keys dead.
    since: View,
}

/// The immediate successor of a key, which names the position after it.
pub(super) fn successor(key: &[u8]) -> Vec<u8> {
    [key, b"\0"].concat()
}

impl EmptySpans {
    /// Whether [`Self::skip`] may find a span. Takes no lock.
    #[inline]
    pub(super) fn may_serve(&self, view: &View) -> bool {
        self.has_shared.load(Ordering::Relaxed) || self.latest_private.get().is_at_or_above(view)
    }

    /// If a known span lies directly ahead of a scan at `position`, returns the position at which the scan
    /// continues.
    pub(super) fn skip(
        &self,
        position: &[u8],
        direction: Direction,
        view: &View,
        sought: Sought,
    ) -> Option<Vec<u8>> {
        let mut state = self.state();
        if sought == Sought::Rows
            && let Some(private) = state.private_of(view)
            && let Some((end, _)) = private.ahead(position, direction)
        {
            return Some(end.to_vec());
        }
        state.shared.skip(position, direction, view).map(<[u8]>::to_vec)
    }

    /// Records that all `keys` are dead at `view`, and have no later version. The scan met `dead_keys` keys
    /// there. `is_unchanged` is called under the lock, and must confirm that no record entered the range
    /// since the scan.
    pub(super) fn record_shared(
        &self,
        keys: Range<Vec<u8>>,
        dead_keys: usize,
        view: View,
        is_unchanged: impl FnOnce(&Range<Vec<u8>>) -> bool,
    ) {
        let mut state = self.state();
        let SharedSpans { map, additions, forgotten } = &mut state.shared;
        if !map.accepts(&keys, dead_keys) || !is_unchanged(&keys) {
            return;
        }
        let remember_addition = |added: Range<Vec<u8>>| {
            if additions.len() == ADDITIONS_MAX
                && let Some(oldest) = additions.pop_front()
            {
                *forgotten = forgotten.max(oldest.since);
            }
            additions.push_back(Addition { keys: added, since: view });
        };
        map.insert(keys, dead_keys, view, remember_addition);
        self.has_shared.store(true, Ordering::Relaxed);
    }

    /// Records that `view` has no row among `keys`. The scan met `absent_keys` keys there.
    pub(super) fn record_private(&self, keys: Range<Vec<u8>>, absent_keys: usize, view: View) {
        let mut state = self.state();
        if state.private_of(&view).is_none() {
            self.add_view(&mut state, view);
        }
        if let Some(map) = state.private_of(&view)
            && map.accepts(&keys, absent_keys)
        {
            // No older view uses a private span, so its additions need not be remembered.
            map.insert(keys, absent_keys, view, |_added| ());
        }
    }

    /// Gives a view an empty set of private spans. At the limit, the oldest view loses its spans.
    fn add_view(&self, state: &mut State, view: View) {
        if state.private.len() == VIEWS_MAX {
            state.private.pop_first();
        }
        state.private.insert((view.sequence, view.tail, view.time), SpanMap::default());
        if state.private.len() > SWEEP_VIEWS_MIN + 2 * state.open_views {
            self.is_sweep_due.store(true, Ordering::Relaxed);
        }
        self.latest_private.raise(view);
    }

    /// Splits the shared spans at written keys. Call this after the runs have the keys, and before they are
    /// published.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn cut<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        let map = &mut self.state().shared.map;
        if map.len() == 0 || planted(NewerBug::SpanOutlivesPut) {
            return;
        }
        for key in keys {
            map.cut(key);
        }
        self.has_shared.store(map.len() > 0, Ordering::Relaxed);
    }

    /// Forgets the shared spans, and the private spans of the views before the oldest snapshot.
    pub(crate) fn forget(&self, oldest_snapshot: &View) {
        let mut state = self.state();
        state.shared = SharedSpans::default();
        state.private.retain(|&(sequence, tail, time), _| {
            View { sequence, tail, time }.is_at_or_above(oldest_snapshot)
        });
        self.has_shared.store(false, Ordering::Relaxed);
    }

    /// Forgets the private spans of closed views, if a sweep is due. `is_pinned` says whether an open view
    /// reads at a commit.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn sweep_if_due(&self, is_pinned: impl Fn(Sequence) -> bool) {
        if self.is_sweep_due.load(Ordering::Relaxed) {
            std::hint::cold_path();
            let mut state = self.state();
            state.private.retain(|(sequence, ..), _| is_pinned(*sequence));
            state.open_views = state.private.len();
            self.is_sweep_due.store(false, Ordering::Relaxed);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panicked while changing the spans")
    }
}

impl State {
    fn private_of(&mut self, view: &View) -> Option<&mut SpanMap> {
        self.private.get_mut(&(view.sequence, view.tail, view.time))
    }
}

impl SharedSpans {
    /// The position up to which a scan at `view` may jump, if a span lies directly ahead.
    fn skip(&self, position: &[u8], direction: Direction, view: &View) -> Option<&[u8]> {
        let (mut end, since) = self.map.ahead(position, direction)?;
        if view.is_at_or_above(&since) || planted(NewerBug::SpanHidesOlder) {
            return Some(end);
        }
        // Some part of the span was found after this view. If an addition after the view was forgotten, that
        // part cannot be identified.
        if !view.is_at_or_above(&self.forgotten) {
            return None;
        }
        // For this view, the span ends at the nearest later addition.
        let later_additions = self.additions.iter().filter(|added| !view.is_at_or_above(&added.since));
        for Addition { keys, .. } in later_additions {
            match direction {
                Direction::Forward if *position < *keys.end => end = end.min(&keys.start),
                Direction::Backward if *keys.start < *position => end = end.max(&keys.end),
                // The scan has already passed this addition.
                _ => {}
            }
        }
        let is_end_ahead = direction.order(position.cmp(end)).is_lt();
        is_end_ahead.then_some(end)
    }
}
