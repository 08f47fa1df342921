//! Gaps: cached key ranges without a live key. Scans jump over them.
//!
//! Merges remove dead records from the current runs, but not after every delete. A consumer that repeatedly
//! takes and deletes the first job of a queue would walk over all jobs deleted since the last merge. So a
//! scan records such a range here after walking it once. A bit for each dead record would cost a seek with
//! every delete, and would not cover expired keys.
//!
//! A *shared* gap serves the view that found it and all later views. Its invariants:
//! - each key in it was dead at the view that added that key, and was not written after that view;
//! - a write into a gap splits the gap before the write is published;
//! - a gap is recorded under the lock, and only if no record entered its range since the scan read the runs.
//!
//! The gap of a busy queue grows all the time, so a transaction is often older than its newest part. Such a view uses
//! the gap without the later *additions*, as long as all of them are remembered.
//!
//! A *private* gap serves only the view that found it. It also covers keys that were written after that view. No write
//! splits it, because the rows of a view never change.
//!
//! Gaps are only a cache, so they may be forgotten at any time. A *position* lies just before the key that names it.
//!
//! A range joins the dead keys that it passes with the next gap, so a queue keeps one gap in any order of its
//! ids. The index remembers the last 256 such additions. A shared gap also covers keys under a range
//! tombstone. The validation of a transaction uses no private gap.
//!
//! The first range over dead keys still passes them. The index keeps the longest 1,024 shared gaps, and as
//! many private gaps for each open view. So dead keys that are scattered among more rows cost a step each,
//! until a merge or the sweep of their range removes them.

#[cfg(all(test, loom))]
mod loom_tests;
mod map;
#[cfg(all(test, not(loom)))]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use self::map::GapMap;
use super::merge::Direction;
use crate::env::sync::atomic::{AtomicBool, Ordering};
use crate::env::sync::{Mutex, MutexGuard};
use crate::index::version::{View, Watermark};
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::planted::{NewerBug, planted};

/// A scan records a long shared gap in pieces of this many keys, so that a concurrent write spoils only one piece.
pub(super) const PIECE_KEYS: usize = 256;
/// The number of remembered additions. Tests reach a small limit.
const ADDITIONS_MAX: usize = if cfg!(test) { 32 } else { 256 };
/// Beyond this many views with private gaps, a commit forgets the gaps of the closed ones.
const SWEEP_VIEWS_MIN: usize = 16;
/// The largest number of views with private gaps. Without commits, only this limit applies.
const VIEWS_MAX: usize = 1 << 16;

/// The keys that a scan must not miss.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sought {
    /// The keys that are live at its view.
    Rows,
    /// The live keys, and also the keys that were written after the scan's view. Such a scan cannot use private gaps.
    Changes,
}

/// The known gaps of one ordered index.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    state: Mutex<State>,
    // `has_shared` and `latest_private` let readers skip the lock. A stale value is harmless: the reader only walks
    // over a gap.
    has_shared: AtomicBool,
    latest_private: Watermark,
    is_sweep_due: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    shared: SharedGaps,
    private: BTreeMap<(Sequence, LogOffset, Timestamp), GapMap>,
    /// The number of views that the last sweep has left.
    open_views: usize,
}

#[derive(Debug, Default)]
struct SharedGaps {
    map: GapMap,
    /// The last ranges that entered the map, oldest first.
    additions: VecDeque<Addition>,
    /// The latest view of all earlier additions.
    forgotten: View,
}

/// A range of keys that entered the shared gaps.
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

impl Gaps {
    /// Whether [`Self::skip`] may find a gap. Takes no lock.
    #[inline]
    pub(super) fn may_serve(&self, view: &View) -> bool {
        self.has_shared.load(Ordering::Relaxed) || self.latest_private.get().is_at_or_above(view)
    }

    /// If a known gap lies directly ahead of a scan at `position`, returns the position at which the scan continues.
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

    /// Records that all `keys` are dead at `view`, and have no later version. The scan met `dead` keys there.
    /// `is_sound` is called under the lock, and must confirm that no record entered the range since the scan.
    pub(super) fn record_shared(
        &self,
        keys: Range<Vec<u8>>,
        dead: usize,
        view: View,
        is_sound: impl FnOnce(&Range<Vec<u8>>) -> bool,
    ) {
        let SharedGaps { map, additions, forgotten } = &mut self.state().shared;
        if !map.accepts(&keys, dead) || !is_sound(&keys) {
            return;
        }
        map.insert(keys, dead, view, |added| {
            if additions.len() == ADDITIONS_MAX
                && let Some(oldest) = additions.pop_front()
            {
                *forgotten = forgotten.max(oldest.since);
            }
            additions.push_back(Addition { keys: added, since: view });
        });
        self.has_shared.store(true, Ordering::Relaxed);
    }

    /// Records that `view` has no row among `keys`. The scan met `absent` keys there.
    pub(super) fn record_private(&self, keys: Range<Vec<u8>>, absent: usize, view: View) {
        let mut state = self.state();
        if state.private_of(&view).is_none() {
            if state.private.len() == VIEWS_MAX {
                state.private.pop_first();
            }
            state.private.insert((view.sequence, view.tail, view.time), GapMap::default());
            if state.private.len() > SWEEP_VIEWS_MIN + 2 * state.open_views {
                self.is_sweep_due.store(true, Ordering::Relaxed);
            }
            self.latest_private.raise(view);
        }
        if let Some(map) = state.private_of(&view)
            && map.accepts(&keys, absent)
        {
            map.insert(keys, absent, view, drop);
        }
    }

    /// Splits the shared gaps at written keys. Call this after the runs have the keys, and before they are
    /// published.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn cut<'k>(&self, keys: impl Iterator<Item = &'k [u8]>) {
        let map = &mut self.state().shared.map;
        if map.len() == 0 || planted(NewerBug::GapOutlivesPut) {
            return;
        }
        for key in keys {
            map.cut(key);
        }
        self.has_shared.store(map.len() > 0, Ordering::Relaxed);
    }

    /// Forgets the shared gaps, and the private gaps of the views before the oldest snapshot.
    pub(crate) fn forget(&self, oldest_snapshot: &View) {
        let mut state = self.state();
        state.shared = SharedGaps::default();
        state.private.retain(|&(sequence, tail, time), _| {
            View { sequence, tail, time }.is_at_or_above(oldest_snapshot)
        });
        self.has_shared.store(false, Ordering::Relaxed);
    }

    /// Forgets the private gaps of closed views, each time that the number of views has doubled.
    #[inline]
    pub(super) fn sweep_if_due(&self, is_pinned: impl Fn(Sequence) -> bool) {
        if self.is_sweep_due.load(Ordering::Relaxed) {
            let mut state = self.state();
            state.private.retain(|(sequence, ..), _| is_pinned(*sequence));
            state.open_views = state.private.len();
            self.is_sweep_due.store(false, Ordering::Relaxed);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panicked while changing the gaps")
    }
}

impl State {
    /// The private gaps of a view.
    fn private_of(&mut self, view: &View) -> Option<&mut GapMap> {
        self.private.get_mut(&(view.sequence, view.tail, view.time))
    }
}

impl SharedGaps {
    fn skip(&self, position: &[u8], direction: Direction, view: &View) -> Option<&[u8]> {
        let (mut end, since) = self.map.ahead(position, direction)?;
        if view.is_at_or_above(&since) || planted(NewerBug::GapHidesOlder) {
            return Some(end);
        }
        if !view.is_at_or_above(&self.forgotten) {
            return None;
        }
        // For this view, the gap ends at the nearest later addition.
        for Addition { keys, .. } in self.additions.iter().filter(|added| !view.is_at_or_above(&added.since))
        {
            match direction {
                Direction::Forward if *position < *keys.end => end = end.min(&keys.start),
                Direction::Backward if *keys.start < *position => end = end.max(&keys.end),
                _ => {}
            }
        }
        direction.order(position.cmp(end)).is_lt().then_some(end)
    }
}
