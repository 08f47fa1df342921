//! `BlockCache`: the cache in memory that SlateDB uses for the parts of its tables.
//!
//! SlateDB asks for data blocks, indexes, filters and statistics through separate methods. All four kinds
//! share one LRU list and one capacity.
//!
//! Invariant: the size of the entries does not exceed the capacity, unless the only entry is larger than
//! that.

use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use lru::LruCache;
use slatedb::Error;
use slatedb::db_cache::{CachedEntry, CachedKey, DbCache};

/// Evicts the least recently used block first.
pub(super) struct BlockCache {
    capacity_bytes: usize,
    contents: Mutex<Contents>,
}

struct Contents {
    entries: LruCache<CachedKey, CachedEntry>,
    /// The total size of `entries`. The list itself can limit only their number, so `insert` evicts by this
    /// size.
    bytes: usize,
}

impl BlockCache {
    pub(super) fn new(capacity_bytes: usize) -> Self {
        Self { capacity_bytes, contents: Mutex::new(Contents { entries: LruCache::unbounded(), bytes: 0 }) }
    }

    /// A panic elsewhere cannot leave the contents inconsistent, so a poisoned lock is ignored.
    fn contents(&self) -> MutexGuard<'_, Contents> {
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, key: &CachedKey) -> Option<CachedEntry> {
        self.contents().entries.get(key).cloned()
    }
}

#[async_trait]
impl DbCache for BlockCache {
    async fn get_block(&self, key: &CachedKey) -> Result<Option<CachedEntry>, Error> {
        Ok(self.get(key))
    }

    async fn get_index(&self, key: &CachedKey) -> Result<Option<CachedEntry>, Error> {
        Ok(self.get(key))
    }

    async fn get_filter(&self, key: &CachedKey) -> Result<Option<CachedEntry>, Error> {
        Ok(self.get(key))
    }

    async fn get_stats(&self, key: &CachedKey) -> Result<Option<CachedEntry>, Error> {
        Ok(self.get(key))
    }

    async fn insert(&self, key: CachedKey, value: CachedEntry) {
        let mut contents = self.contents();
        contents.bytes += value.size();
        if let Some(old) = contents.entries.put(key, value) {
            contents.bytes -= old.size();
        }
        while contents.bytes > self.capacity_bytes && contents.entries.len() > 1 {
            let Some((_, oldest)) = contents.entries.pop_lru() else { break };
            contents.bytes -= oldest.size();
        }
    }

    async fn remove(&self, key: &CachedKey) {
        let mut contents = self.contents();
        if let Some(old) = contents.entries.pop(key) {
            contents.bytes -= old.size();
        }
    }

    fn entry_count(&self) -> u64 {
        self.contents().entries.len() as u64
    }
}
