//! `KeySummaries`: a cache that lets watches skip the past commits that do not change their keys.
//!
//! A *summary* has the sorted keys of up to 128 consecutive commits. A watch that catches up searches the
//! summary for its keys, and reads only the commits that it finds there. `read/watch/dispatcher.rs` builds
//! the summaries, but only while the store has eight or more watches to share them.
//!
//! The summaries take about 64 MiB at most. The cache is emptied when the dispatcher runs 10 s or more after
//! the first summary was added, and when the last watch ends.
//!
//! Invariant: a summary has every key that its commits change, or says that it lacks some.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, PoisonError};

use super::watched_keys::WatchedKeys;
use crate::env::lock::{Mutex, MutexGuard};
use crate::numbers::Sequence;

/// The cache stops growing at this size.
const BYTES_MAX: usize = 64 << 20;
/// The memory that each key of a summary counts beyond its length.
pub(crate) const KEY_OVERHEAD_BYTES: usize = 64;
/// The cache is emptied this long after it got its first summary.
const LIFETIME_NS: u64 = 10_000_000_000;

/// The keys that some consecutive commits change.
#[derive(Debug)]
pub(crate) struct KeySummary {
    pub(crate) commits: Range<Sequence>,
    /// The number of the keyspace, the key and the commit of each change, sorted.
    pub(crate) changes: Vec<(u32, Box<[u8]>, Sequence)>,
    /// The last commit, if some of its keys are missing.
    pub(crate) incomplete: Option<Sequence>,
    /// An estimate of the memory of the summary.
    pub(crate) bytes: usize,
}

impl KeySummary {
    /// The first commit from `from` on that may change one of `keys`. If the summary has none, returns the
    /// commit after the summary.
    pub(crate) fn next_change(&self, keys: &WatchedKeys, from: Sequence) -> Sequence {
        // The changes are sorted, so those of the watched keys are adjacent.
        let watched_keyspace = keys.keyspace.number();
        let first_watched = self.changes.partition_point(|(keyspace, key, _)| {
            *keyspace < watched_keyspace || (*keyspace == watched_keyspace && keys.begin_after(key))
        });
        let watched_changes = self.changes[first_watched..]
            .iter()
            .take_while(|(keyspace, key, _)| *keyspace == watched_keyspace && keys.contains(key));
        // An incomplete commit may change any key.
        let commits = watched_changes.map(|(.., commit)| *commit).chain(self.incomplete);
        commits.filter(|commit| *commit >= from).min().unwrap_or(self.commits.end)
    }
}

#[derive(Debug, Default)]
pub(crate) struct KeySummaries(Mutex<Cache>);

#[derive(Debug, Default)]
struct Cache {
    by_first_commit: BTreeMap<Sequence, Arc<KeySummary>>,
    /// The memory of all summaries.
    bytes: usize,
    /// The monotonic time at which the cache is emptied.
    deadline_ns: Option<u64>,
}

impl KeySummaries {
    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The last summary that begins at or before `commit`. It may also end before `commit`.
    pub(crate) fn find(&self, commit: Sequence) -> Option<Arc<KeySummary>> {
        self.cache().by_first_commit.range(..=commit).next_back().map(|(_, summary)| Arc::clone(summary))
    }

    pub(crate) fn is_full(&self) -> bool {
        self.cache().bytes >= BYTES_MAX
    }

    /// Adds a summary, unless the cache has one that begins with the same commit. `now_ns` is the monotonic
    /// time.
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
