//! `IdleWatches`: the asynchronous watches that wait for a change, by their keys. The dispatcher
//! (`read/watch/dispatcher.rs`) passes it the keys of each commit.
//!
//! Invariant: an idle watch has no event between its own position and the position of the dispatcher.
//!
//! **Locks**, in order: `dispatching` for a whole commit, then `registry` for one key. Watches take only the second.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, PoisonError};
use std::task::Waker;

use super::watched_keys::WatchedKeys;
use crate::env::lock::{Mutex, MutexGuard};
use crate::format::keyspace::Keyspace;
use crate::numbers::{SegmentId, Sequence};

/// The next commit and the next expiry that a watch or the dispatcher reads.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    pub(crate) commit: Sequence,
    /// The place in the log at which to look for the commit first.
    pub(crate) hint: Option<(SegmentId, u64)>,
    /// Counted from the first expiry that the index ever reported.
    pub(crate) expiry: u64,
}

/// The key or the prefix that a watch waits for, in a form that each changed key can look up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Interest {
    hash: u64,
    /// `None` for a whole key.
    prefix_length: Option<usize>,
}

fn interest_of(keys: &WatchedKeys) -> Interest {
    let prefix_length = if keys.is_single { None } else { Some(keys.prefix.len()) };
    Interest { hash: keys.keyspace.hash(&keys.prefix), prefix_length }
}

#[derive(Debug)]
struct IdleWatch {
    keys: Arc<WatchedKeys>,
    waker: Waker,
}

#[derive(Debug, Default)]
pub(crate) struct IdleWatches {
    dispatching: Mutex<()>,
    registry: Mutex<Registry>,
}

#[derive(Debug, Default)]
struct Registry {
    position: Position,
    /// The position after the commit or the expiry that the dispatcher is reading.
    target: Option<Position>,
    /// The idle watches by their numbers.
    idle: BTreeMap<u64, IdleWatch>,
    /// The numbers of the idle watches, in the order of their interests.
    by_interest: BTreeSet<(Interest, u64)>,
    /// Includes the length of every prefix that an idle watch waits for.
    prefix_lengths: BTreeSet<usize>,
    /// The position of the dispatcher when it last woke each watch.
    woken: BTreeMap<u64, Position>,
    /// Whether the dispatcher has woken a watch since the last [`IdleWatches::have_stayed_idle`].
    has_woken: bool,
}

impl IdleWatches {
    fn registry(&self) -> MutexGuard<'_, Registry> {
        self.registry.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.registry().idle.is_empty()
    }

    /// Whether all `watches` of the store are idle, and none was woken since the last call.
    pub(crate) fn have_stayed_idle(&self, watches: u64) -> bool {
        let mut registry = self.registry();
        let has_woken = std::mem::take(&mut registry.has_woken);
        !has_woken && registry.idle.len() as u64 == watches
    }

    /// Stores the waker of a watch, unless the watch has more to read. The caller must then check for that.
    pub(crate) fn insert(&self, watch: u64, keys: &Arc<WatchedKeys>, position: Position, waker: Waker) {
        let mut registry = self.registry();
        let passed = registry.target.unwrap_or(registry.position);
        if registry.idle.is_empty() && registry.target.is_none() {
            registry.position = position;
            registry.prefix_lengths.clear();
        } else if position.commit < passed.commit || position.expiry < passed.expiry {
            return;
        }
        let interest = interest_of(keys);
        registry.by_interest.insert((interest, watch));
        registry.prefix_lengths.extend(interest.prefix_length);
        let _replaced = registry.idle.insert(watch, IdleWatch { keys: Arc::clone(keys), waker });
        // The drop of a waker must not run under the lock.
        drop(registry);
    }

    /// The position up to which a watch may skip.
    pub(crate) fn position_of(&self, watch: u64) -> Position {
        let registry = self.registry();
        if registry.idle.contains_key(&watch) {
            registry.position
        } else {
            registry.woken.get(&watch).copied().unwrap_or_default()
        }
    }

    /// Forgets a watch. Returns its waker, because the drop of a waker must not run under the lock.
    pub(crate) fn remove(&self, watch: u64) -> Option<Waker> {
        let mut registry = self.registry();
        let waker = registry.take(watch);
        registry.woken.remove(&watch);
        waker
    }

    /// Passes the next expiry or commit before `end`, and returns the wakers of its watches. `None` at the end.
    ///
    /// `read` gets the positions before and after the step, and calls [`Self::take_affected`] for each key. It returns
    /// the latter position with its hint, or `None` if all watches must look for themselves.
    pub(crate) fn step(
        &self,
        end: Position,
        read: impl FnOnce(Position, Position, &mut Vec<Waker>) -> Option<Position>,
    ) -> Option<Vec<Waker>> {
        let _dispatching = self.dispatching.lock().unwrap_or_else(PoisonError::into_inner);
        let mut registry = self.registry();
        let from = registry.position;
        if registry.idle.is_empty() {
            return None;
        }
        let target = if from.expiry < end.expiry {
            Position { expiry: from.expiry + 1, ..from }
        } else if from.commit < end.commit {
            Position { commit: from.commit.next(), ..from }
        } else {
            return None;
        };
        registry.target = Some(target);
        drop(registry);
        let mut wakers = Vec::new();
        let reached = read(from, target, &mut wakers);
        if reached.is_none() {
            wakers.extend(self.take_all());
        }
        let mut registry = self.registry();
        registry.position = reached.unwrap_or(target);
        registry.target = None;
        Some(wakers)
    }

    /// Takes the wakers of the watches of a key.
    pub(crate) fn take_affected(&self, keyspace: Keyspace, key: &[u8], wakers: &mut Vec<Waker>) {
        let mut registry = self.registry();
        let mut affected = Vec::new();
        // Looks up each prefix of the key that has a watched length, and then the whole key.
        let prefix_lengths = registry.prefix_lengths.range(..=key.len()).copied();
        for prefix_length in prefix_lengths.map(Some).chain([None]) {
            let hash = keyspace.hash(&key[..prefix_length.unwrap_or(key.len())]);
            let interest = Interest { hash, prefix_length };
            for (_, watch) in registry.by_interest.range((interest, 0)..=(interest, u64::MAX)) {
                if registry.idle[watch].keys.contains(key) {
                    affected.push(*watch);
                }
            }
        }
        wakers.extend(affected.into_iter().filter_map(|watch| registry.take(watch)));
    }

    pub(crate) fn take_all(&self) -> Vec<Waker> {
        let mut registry = self.registry();
        let all = Vec::from_iter(registry.idle.keys().copied());
        all.into_iter().filter_map(|watch| registry.take(watch)).collect()
    }
}

impl Registry {
    fn take(&mut self, watch: u64) -> Option<Waker> {
        let IdleWatch { keys, waker } = self.idle.remove(&watch)?;
        self.by_interest.remove(&(interest_of(&keys), watch));
        self.woken.insert(watch, self.position);
        self.has_woken = true;
        Some(waker)
    }
}
