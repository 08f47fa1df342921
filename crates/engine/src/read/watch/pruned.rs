//! Moves watches past pruned commits that change none of their keys, so that a watch of quiet keys misses nothing.
//!
//! A pruned commit stays in the log until compaction removes its segment. So a watch that finds its commit pruned reads the
//! keys there, and compaction does that for all watches before it removes a segment. No writer pays for it.
//!
//! Invariant: a watch stops at the first commit that changes one of its keys, or whose keys are unreadable.

use std::sync::Arc;
use std::task::Waker;

use crate::numbers::Sequence;
use crate::state::idle_watches::{IdleWatches, Position};
use crate::state::open_watches::OpenWatch;
use crate::state::store_state::StoreState;
use crate::state::watched_keys::WatchedKeys;

impl StoreState {
    /// Moves all watches past the commits before `end`, as far as their keys allow.
    pub(crate) fn move_watches_to(&self, end: Sequence) {
        let watches = self.open_watches.all();
        for watch in &watches {
            watch.pass(self.idle_watches.position_of(watch.number).commit);
        }
        self.pass_quiet_commits(&watches, end);
    }

    /// The first commit from `from` on that may change one of `keys`, but at most `end`.
    pub(crate) fn first_change(&self, keys: WatchedKeys, from: Sequence, end: Sequence) -> Sequence {
        let watch = Arc::new(OpenWatch::new(0, Arc::new(keys), from));
        self.pass_quiet_commits(std::slice::from_ref(&watch), end);
        watch.next()
    }

    /// Reads each commit before `end` once for all `watches`, with a dispatcher of its own.
    pub(super) fn pass_quiet_commits(&self, watches: &[Arc<OpenWatch>], end: Sequence) {
        let mut behind = Vec::from_iter(watches.iter().map(|watch| (watch.next(), watch)));
        behind.retain(|(next, _)| *next < end);
        behind.sort_by_key(|(next, _)| *next);
        let at = |commit| Position { commit, ..Position::default() };
        let quiet = IdleWatches::default();
        for (index, (next, watch)) in behind.iter().enumerate() {
            quiet.insert(watch.number, &watch.keys, at(*next), Waker::noop().clone());
            // The next watch joins at its own position.
            let until = behind.get(index + 1).map_or(end, |(next, _)| *next);
            while quiet.step(at(until), |from, to, wakers| self.dispatch(&quiet, from, to, wakers)).is_some()
            {
            }
        }
        for (_, watch) in behind {
            watch.pass(quiet.position_of(watch.number).commit);
        }
    }
}
