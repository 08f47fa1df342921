//! The calls of the stores that have transactions. Every store is a trait object, so all pay for the same dynamic
//! calls.

use std::path::Path;

use super::{
    Direction, Durability, EngineKind, Fjall, Lmdb, Pentad, PentadEngine, Reader, Redb, StoreResult,
};
use crate::data::Sum;

/// The cache of redb, fjall and RocksDB, as in redb's benchmark.
pub(crate) const CACHE_BYTES: u64 = 4 << 30;
pub(crate) const NO_ROW: &str = "a row is missing";

/// The writes that a store is set up for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Setup {
    Unsynced,
    /// Each commit is synced.
    Durable,
    /// No commit is synced. fjall and RocksDB keep the values in blob files, as their authors advise.
    LargeValues,
}

impl Setup {
    pub(super) fn durability(self) -> Durability {
        match self {
            Self::Durable => Durability::Durable,
            Self::Unsynced | Self::LargeValues => Durability::Unsynced,
        }
    }
}

pub(crate) fn create_transactional(
    kind: EngineKind,
    directory: &Path,
    setup: Setup,
) -> StoreResult<Box<dyn Transactional>> {
    Ok(match kind {
        EngineKind::Pentad => Box::new(Pentad::create(directory, setup)?),
        EngineKind::Engine => Box::new(PentadEngine::create(directory, setup)?),
        EngineKind::Lmdb => Box::new(Lmdb::create(directory, setup)?),
        EngineKind::Redb => Box::new(Redb::create(directory, setup)?),
        EngineKind::Fjall => Box::new(Fjall::create(directory, setup)?),
        #[cfg(feature = "rocksdb")]
        EngineKind::RocksDb => Box::new(super::RocksDb::create(directory, setup)?),
        _ => return Err("this store has no adapter for transactions".into()),
    })
}

pub(crate) trait Transactional: Sync {
    fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult;

    /// Runs `work` in a transaction, and commits it.
    fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult;

    /// Reads the first rows of a prefix. A store lends them if it can.
    fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult;

    /// Reads the first rows of a prefix. Pentad returns owned rows, and the other stores still lend them.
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

pub(crate) trait Snapshot {
    /// Reads a value that must exist.
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult;

    fn range(&self, from: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult;
}

/// The reader of LMDB, redb and fjall is a snapshot.
impl<R: Reader> Snapshot for R {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
        if Reader::get(self, key, sum)? { Ok(()) } else { Err(NO_ROW.into()) }
    }

    fn range(&self, from: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        self.scan(Some(from), Direction::Forward, rows_max, sum).map(drop)
    }
}

pub(crate) trait Transaction {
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
