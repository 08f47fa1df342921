//! `IdleWatches`: the asynchronous watches that wait for a change, indexed by their keys.
//!
//! A commit should wake only the watches of its keys. So one dispatcher (`read/watch/dispatcher.rs`) reads
//! each commit and each expiry for all of them:
//!
//! 1. A watch that has read all events calls `insert`, and is idle from then on.
//! 2. The dispatcher calls `step` for each commit and expiry, and `take_affected` for each changed key. That
//!    removes the watches of the key, and the dispatcher wakes them.
//! 3. A watch calls `position_of`, and skips the commits and expiries that the dispatcher passed while the
//!    watch was idle.
//!
//! A changed key finds its watches by hash. For example, with watches of the prefixes "a" and "user:", the
//! key "user:7" looks up its first byte, its first five bytes, and the whole key.
//!
//! Invariant: an idle watch has no event between its own position and the position of the dispatcher.
//!
//! **Locks**, in order: `dispatching` for a whole commit, then `registry` for one key. Watches take only
//! `registry`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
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
    /// The segment and the offset at which to look for the commit first.
    pub(crate) hint: Option<(SegmentId, u64)>,
    /// The number of the expiry, counted from the first one that the index ever reported.
    pub(crate) expiry: u64,
}

/// The key or the prefix that a watch waits for, in a form that each changed key can look up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Interest {
    /// The hash of the key or the prefix, within its keyspace.
    hash: u64,
    /// `None` for a whole key.
    prefix_length: Option<usize>,
}

fn interest_of(keys: &WatchedKeys) -> Interest {
    let prefix_length = if keys.is_single { None } else { Some(keys.prefix.len()) };
    Interest { hash: keys.keyspace.hash(&keys.prefix), prefix_length }
}

/// The bit of [`IdleWatches::first_bytes`] for a key or a prefix. An empty one has all bits.
fn first_byte_bit(bytes: &[u8]) -> u64 {
    bytes.first().map_or(u64::MAX, |first| 1 << (first % 64))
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
    /// A bit for the first byte of each interest, which spares most other keys the lock. A bit stays as long as a length in
    /// `prefix_lengths` does.
    // Relaxed: it changes under the lock `registry`, which each step of the dispatcher takes first.
    first_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct Registry {
    /// The next commit and expiry that the dispatcher has not finished.
    position: Position,
    /// During a step of the dispatcher, the position after that step.
    target: Option<Position>,
    /// The idle watches by their numbers.
    idle: BTreeMap<u64, IdleWatch>,
    /// The numbers of the idle watches, in the order of their interests.
    by_interest: BTreeSet<(Interest, u64)>,
    /// Includes the length of every prefix that an idle watch waits for. A length stays after its watch has
    /// left, until `insert` finds the dispatcher unused. Such a length only costs a needless lookup.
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

    /// Whether all watches are idle, and none was woken since the last call. `watches` is the number of open
    /// watches. The call resets `has_woken`, so only one caller may rely on the answer.
    pub(crate) fn have_stayed_idle(&self, watches: u64) -> bool {
        let mut registry = self.registry();
        let has_woken = std::mem::take(&mut registry.has_woken);
        !has_woken && registry.idle.len() as u64 == watches
    }

    /// Makes the watch with the number `watch` idle at `position`. Does nothing if the watch is behind the
    /// dispatcher, because it then has more to read. So the caller must check for events afterwards.
    pub(crate) fn insert(&self, watch: u64, keys: &Arc<WatchedKeys>, position: Position, waker: Waker) {
        let mut registry = self.registry();
        // A step that is under way may have passed the keys of this watch already.
        let dispatched = registry.target.unwrap_or(registry.position);
        let is_dispatcher_unused = registry.idle.is_empty() && registry.target.is_none();
        if is_dispatcher_unused {
            // No other watch depends on the position of the dispatcher, so it starts over at this watch.
            registry.position = position;
            registry.prefix_lengths.clear();
            self.first_bytes.store(0, Ordering::Relaxed);
        } else if position.commit < dispatched.commit || position.expiry < dispatched.expiry {
            return;
        }
        let interest = interest_of(keys);
        registry.by_interest.insert((interest, watch));
        registry.prefix_lengths.extend(interest.prefix_length);
        self.first_bytes.fetch_or(first_byte_bit(&keys.prefix), Ordering::Relaxed);
        let _replaced = registry.idle.insert(watch, IdleWatch { keys: Arc::clone(keys), waker });
        // The replaced waker is dropped after the lock, because the drop of a waker runs foreign code.
        drop(registry);
    }

    /// The position up to which a watch may skip, because the dispatcher has found no event for it before
    /// that position. If the dispatcher knows nothing of the watch, the result is zero and skips nothing.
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

    /// Moves the dispatcher past one expiry or commit; expiries come first. Returns the wakers of the
    /// affected watches, or `None` if the dispatcher has reached `end` or no watch is idle.
    ///
    /// `read` gets the positions before and after the step, and calls [`Self::take_affected`] for each
    /// changed key. It returns the position after the step, with a hint for the next commit. If it cannot
    /// tell the changed keys, it returns `None`, and all watches are affected.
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
        // `read` takes this lock again for each key.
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

    /// Removes the idle watches that include `key`, and adds their wakers to `wakers`.
    pub(crate) fn take_affected(&self, keyspace: Keyspace, key: &[u8], wakers: &mut Vec<Waker>) {
        if self.first_bytes.load(Ordering::Relaxed) & first_byte_bit(key) == 0 {
            return;
        }
        let mut registry = self.registry();
        let mut affected = Vec::new();
        // Looks up each prefix of the key that has a watched length, and then the whole key.
        for &length in registry.prefix_lengths.range(..=key.len()) {
            let prefix = Interest { hash: keyspace.hash(&key[..length]), prefix_length: Some(length) };
            registry.find_watches(prefix, key, &mut affected);
        }
        let whole_key = Interest { hash: keyspace.hash(key), prefix_length: None };
        registry.find_watches(whole_key, key, &mut affected);
        for watch in affected {
            wakers.extend(registry.take(watch));
        }
    }

    /// Removes all idle watches, and returns their wakers.
    pub(crate) fn take_all(&self) -> Vec<Waker> {
        let mut registry = self.registry();
        let watches = Vec::from_iter(registry.idle.keys().copied());
        watches.into_iter().filter_map(|watch| registry.take(watch)).collect()
    }
}

impl Registry {
    /// Adds to `found` the numbers of the idle watches that have this interest and include `key`.
    fn find_watches(&self, interest: Interest, key: &[u8], found: &mut Vec<u64>) {
        for (_, watch) in self.by_interest.range((interest, 0)..=(interest, u64::MAX)) {
            // Hashes can collide, and a watch may have bounds within its prefix.
            if self.idle[watch].keys.contains(key) {
                found.push(*watch);
            }
        }
    }

    /// Removes an idle watch, records the position at which it is woken, and returns its waker.
    fn take(&mut self, watch: u64) -> Option<Waker> {
        let IdleWatch { keys, waker } = self.idle.remove(&watch)?;
        self.by_interest.remove(&(interest_of(&keys), watch));
        // During a step, `position` is still that before the step. So the watch reads the event itself.
        self.woken.insert(watch, self.position);
        self.has_woken = true;
        Some(waker)
    }
}
