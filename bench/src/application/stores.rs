//! The calls that these workloads need from a store, and an adapter for each store.
//!
//! Invariant: an adapter uses the ordinary calls of its store, and adds every byte that it reads to a sum.

mod fjall;
mod lmdb;
mod pentad;
mod redb;
#[cfg(feature = "rocksdb")]
mod rocksdb;

use std::path::Path;

use crate::data::Sum;
use crate::engines::{Direction, EngineKind};

pub(super) type StoreResult<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// The cache of redb, fjall and RocksDB, as in redb's benchmark.
pub(super) const CACHE_BYTES: u64 = 4 << 30;
pub(super) const NO_ROW: &str = "a row is missing";

/// The writes that a store is set up for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Setup {
    Unsynced,
    /// Each commit is synced.
    Durable,
    /// No commit is synced. fjall and RocksDB keep the values in blob files, as their authors advise.
    LargeValues,
}

/// Creates a store.
pub(super) fn open(kind: EngineKind, directory: &Path, setup: Setup) -> StoreResult<Box<dyn Store>> {
    let is_durable = setup == Setup::Durable;
    Ok(match kind {
        EngineKind::Pentad => Box::new(pentad::open_any(directory, is_durable)?),
        EngineKind::Engine => Box::new(pentad::open_engine(directory, is_durable)?),
        EngineKind::Lmdb => Box::new(lmdb::open(directory, is_durable)?),
        EngineKind::Redb => Box::new(redb::open(directory, is_durable)?),
        EngineKind::Fjall => Box::new(fjall::open(directory, setup)?),
        #[cfg(feature = "rocksdb")]
        EngineKind::RocksDb => Box::new(rocksdb::open(directory, setup)?),
        _ => return Err("this store has no adapter for transactions".into()),
    })
}

pub(super) trait Store: Sync {
    fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult;

    /// Runs `work` in a transaction, and commits it.
    fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult;

    /// Reads the first rows of a prefix. A store lends them if it can.
    fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult;

    /// The same, but Pentad returns owned rows.
    fn list_owned(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        self.list(prefix, rows_max, sum)
    }

    fn len(&self) -> StoreResult<u64>;

    /// Reads a value that must exist.
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
        self.read(&mut |snapshot| snapshot.get(key, sum))
    }

    fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
        self.write(&mut |transaction| transaction.put(key, value))
    }

    /// Writes the commits that are still only in the store's own memory. Most stores have none.
    fn write_out(&self) -> StoreResult {
        Ok(())
    }

    /// Pentad's engine, for the size of its index.
    fn engine(&self) -> Option<&pentad_engine::Store> {
        None
    }
}

pub(super) trait Snapshot {
    /// Reads a value that must exist.
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult;

    fn range(&self, from: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult;
}

pub(super) trait Transaction {
    /// Reads a value if it exists.
    fn get(&mut self, key: &[u8], sum: &mut Sum) -> StoreResult;

    fn put(&mut self, key: &[u8], value: &[u8]) -> StoreResult;

    fn delete(&mut self, key: &[u8]) -> StoreResult;

    /// Reads the last row of a prefix.
    fn last(&mut self, prefix: &[u8], sum: &mut Sum) -> StoreResult;

    /// Reads and deletes the outermost row of a prefix. An adapter may keep its key in `position`, and
    /// continue there in the next call.
    fn pop(
        &mut self,
        prefix: &[u8],
        direction: Direction,
        position: &mut Option<Vec<u8>>,
        sum: &mut Sum,
    ) -> StoreResult;

    /// Reads all rows, and deletes the first, the third and so on.
    fn delete_every_second(&mut self, sum: &mut Sum) -> StoreResult;
}

fn add_rows<K: AsRef<[u8]>, V: AsRef<[u8]>, E: std::error::Error + Send + Sync + 'static>(
    rows: impl Iterator<Item = Result<(K, V), E>>,
    sum: &mut Sum,
) -> StoreResult {
    for row in rows {
        let (key, value) = row?;
        sum.add_row(key.as_ref(), value.as_ref());
    }
    Ok(())
}
