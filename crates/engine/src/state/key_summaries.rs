//! `KeySummaries`: a cache of the sorted keys of past commits. Watches that catch up together share it, so each of
//! them reads only its own commits. `read/watch/dispatcher.rs` builds the summaries.
//!
//! With eight or more watches, those that catch up share *summaries*: the sorted keys of up to 128 past
//! commits. A watch finds its next commit there by binary search. The summaries take about 64 MiB at most.
//! The dispatcher frees them in its first run after 10 s, and so does the end of the last watch.
//!
//! Invariant: a summary has every key that its commits change, or says that it lacks some.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, PoisonError};

use super::watched_keys::WatchedKeys;
use crate::env::lock::{Mutex, MutexGuard};
use crate::numbers::Sequence;

/// The cache stops growing at this size. Each key counts [`KEY_OVERHEAD_BYTES`] more.
const BYTES_MAX: usize = 64 << 20;
pub(crate) const KEY_OVERHEAD_BYTES: usize = 64;
/// The cache is emptied this long after it got its first summary.
const LIFETIME_NS: u64 = 10_000_000_000;

#[derive(Debug)]
pub(crate) struct KeySummary {
    pub(crate) commits: Range<Sequence>,
    /// The number of the keyspace, the key and the commit of each change, in this order.
    pub(crate) changes: Vec<(u32, Box<[u8]>, Sequence)>,
    /// The last commit, if some of its keys are missing.
    pub(crate) incomplete: Option<Sequence>,
    pub(crate) bytes: usize,
}

impl KeySummary {
    /// The first commit from `from` on that may change one of `keys`.
    pub(crate) fn next_change(&self, keys: &WatchedKeys, from: Sequence) -> Sequence {
        let wanted = keys.keyspace.number();
        let first = self.changes.partition_point(|(keyspace, key, _)| {
            *keyspace < wanted || (*keyspace == wanted && keys.begin_after(key))
        });
        let found = self.changes[first..]
            .iter()
            .take_while(|(keyspace, key, _)| *keyspace == wanted && keys.contains(key));
        let commits = found.map(|(.., commit)| *commit).chain(self.incomplete);
        commits.filter(|commit| *commit >= from).min().unwrap_or(self.commits.end)
    }
}

#[derive(Debug, Default)]
pub(crate) struct KeySummaries(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    by_first_commit: BTreeMap<Sequence, Arc<KeySummary>>,
    bytes: usize,
    /// The monotonic time at which the cache is emptied.
    deadline_ns: Option<u64>,
}

impl KeySummaries {
    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last summary that begins at or before `commit`.
    pub(crate) fn find(&self, commit: Sequence) -> Option<Arc<KeySummary>> {
        self.cache().by_first_commit.range(..=commit).next_back().map(|(_, summary)| Arc::clone(summary))
    }

    pub(crate) fn is_full(&self) -> bool {
        self.cache().bytes >= BYTES_MAX
    }

    pub(crate) fn insert(&self, summary: KeySummary, now_ns: u64) {
        let mut cache = self.cache();
        if !cache.by_first_commit.contains_key(&summary.commits.start) {
            cache.bytes += summary.bytes;
            cache.deadline_ns.get_or_insert(now_ns + LIFETIME_NS);
            cache.by_first_commit.insert(summary.commits.start, Arc::new(summary));
        }
    }

    /// Empties the cache if its lifetime is over.
    pub(crate) fn expire(&self, now_ns: impl FnOnce() -> u64) {
        let mut cache = self.cache();
        if cache.deadline_ns.is_some_and(|deadline_ns| deadline_ns <= now_ns()) {
            let _freed_outside_the_lock = std::mem::take(&mut *cache);
            drop(cache);
        }
    }
}
