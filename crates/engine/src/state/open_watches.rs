//! The positions of all open watches, so that others can move a watch that nobody polls.
//!
//! A watch reads its commits only when it is polled. Meanwhile the store may prune them, and compaction may remove their
//! frames. `read/watch/pruned.rs` first moves each such watch past the commits that change none of its keys.
//!
//! Invariant: a watch has no event left in a commit before its shared position.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use super::watched_keys::WatchedKeys;
use crate::env::lock::{Mutex, MutexGuard};
use crate::numbers::Sequence;

/// The part of a watch that other threads see.
#[derive(Debug)]
pub(crate) struct OpenWatch {
    /// Identifies the watch among the watches of the store.
    pub(crate) number: u64,
    pub(crate) keys: Arc<WatchedKeys>,
    // Relaxed: the position protects no other memory, and an old one is merely too early.
    next: AtomicU64,
}

impl OpenWatch {
    pub(crate) fn new(number: u64, keys: Arc<WatchedKeys>, next: Sequence) -> Self {
        Self { number, keys, next: AtomicU64::new(next.0) }
    }

    /// The first commit that may have an event for the watch.
    pub(crate) fn next(&self) -> Sequence {
        Sequence(self.next.load(Ordering::Relaxed))
    }

    /// Notes that no commit before `next` has an event left.
    pub(crate) fn pass(&self, next: Sequence) {
        self.next.fetch_max(next.0, Ordering::Relaxed);
    }
}

/// The open watches by their numbers.
#[derive(Debug, Default)]
pub(crate) struct OpenWatches(Mutex<BTreeMap<u64, Arc<OpenWatch>>>);

impl OpenWatches {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Arc<OpenWatch>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a watch, or replaces the one with this number.
    pub(crate) fn insert(&self, number: u64, keys: Arc<WatchedKeys>, next: Sequence) -> Arc<OpenWatch> {
        let watch = Arc::new(OpenWatch::new(number, keys, next));
        self.lock().insert(number, Arc::clone(&watch));
        watch
    }

    pub(crate) fn remove(&self, number: u64) {
        self.lock().remove(&number);
    }

    pub(crate) fn all(&self) -> Vec<Arc<OpenWatch>> {
        self.lock().values().cloned().collect()
    }
}
