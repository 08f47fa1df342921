//! RocksDB, with its optimistic transactions, Bloom filters, no compression, and a cache that holds all rows.
//!
//! A pop continues at the previous one. A new seek would pass all earlier tombstones, in quadratic time.

use std::path::Path;

use rocksdb::{
    BlockBasedOptions, Cache, DBAccess, DBCompressionType, DBRawIteratorWithThreadMode,
    OptimisticTransactionDB, OptimisticTransactionOptions, Options, PrefixRange, ReadOptions,
    SnapshotWithThreadMode, WriteOptions,
};

use super::{CACHE_BYTES, NO_ROW, Setup, Snapshot, Store, StoreResult, Transaction};
use crate::data::Sum;
use crate::engines::Direction;

pub(super) struct RocksDb {
    database: OptimisticTransactionDB,
    writes: WriteOptions,
}

pub(super) fn open(directory: &Path, setup: Setup) -> StoreResult<RocksDb> {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(CACHE_BYTES.try_into()?));
    blocks.set_bloom_filter(10.0, false);
    let mut options = Options::default();
    options.create_if_missing(true);
    options.increase_parallelism(std::thread::available_parallelism()?.get().try_into()?);
    options.set_compression_type(DBCompressionType::None);
    options.set_block_based_table_factory(&blocks);
    options.set_enable_blob_files(setup == Setup::LargeValues);
    let mut writes = WriteOptions::default();
    writes.set_sync(setup == Setup::Durable);
    Ok(RocksDb { database: OptimisticTransactionDB::open(&options, directory)?, writes })
}

fn within(prefix: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_range(PrefixRange(prefix));
    options
}

fn add_rows<D: DBAccess>(
    mut rows: DBRawIteratorWithThreadMode<'_, D>,
    from: &[u8],
    rows_max: usize,
    sum: &mut Sum,
) -> StoreResult {
    rows.seek(from);
    for _ in 0..rows_max {
        let Some((key, value)) = rows.item() else { break };
        sum.add_row(key, value);
        rows.next();
    }
    Ok(rows.status()?)
}

/// Reads the row under the iterator, and returns its key.
fn add_row<'r, D: DBAccess>(
    rows: &'r DBRawIteratorWithThreadMode<'_, D>,
    sum: &mut Sum,
) -> StoreResult<&'r [u8]> {
    rows.status()?;
    let (key, value) = rows.item().ok_or(NO_ROW)?;
    sum.add_row(key, value);
    Ok(key)
}

impl Store for RocksDb {
    fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult {
        work(&self.database.snapshot())
    }

    fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult {
        let mut transaction =
            self.database.transaction_opt(&self.writes, &OptimisticTransactionOptions::new());
        work(&mut transaction)?;
        Ok(transaction.commit()?)
    }

    fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        add_rows(self.database.raw_iterator_opt(within(prefix)), prefix, rows_max, sum)
    }

    fn len(&self) -> StoreResult<u64> {
        let mut rows = self.database.raw_iterator();
        rows.seek_to_first();
        let count = std::iter::from_fn(|| rows.valid().then(|| rows.next())).count();
        rows.status()?;
        Ok(count as u64)
    }

    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
        sum.add(&self.database.get_pinned(key)?.ok_or(NO_ROW)?);
        Ok(())
    }

    fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
        Ok(self.database.put_opt(key, value, &self.writes)?)
    }
}

impl Snapshot for SnapshotWithThreadMode<'_, OptimisticTransactionDB> {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
        sum.add(&self.get_pinned(key)?.ok_or(NO_ROW)?);
        Ok(())
    }

    fn range(&self, from: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        add_rows(self.raw_iterator(), from, rows_max, sum)
    }
}

impl Transaction for rocksdb::Transaction<'_, OptimisticTransactionDB> {
    fn get(&mut self, key: &[u8], sum: &mut Sum) -> StoreResult {
        if let Some(value) = self.get_pinned_for_update(key, true)? {
            sum.add(&value);
        }
        Ok(())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> StoreResult {
        Ok(Self::put(self, key, value)?)
    }

    fn delete(&mut self, key: &[u8]) -> StoreResult {
        Ok(Self::delete(self, key)?)
    }

    fn last(&mut self, prefix: &[u8], sum: &mut Sum) -> StoreResult {
        let mut rows = self.raw_iterator_opt(within(prefix));
        rows.seek_to_last();
        add_row(&rows, sum).map(drop)
    }

    fn pop(
        &mut self,
        prefix: &[u8],
        direction: Direction,
        position: &mut Option<Vec<u8>>,
        sum: &mut Sum,
    ) -> StoreResult {
        let mut rows = self.raw_iterator_opt(within(prefix));
        match (position.as_deref(), direction) {
            (key, Direction::Forward) => rows.seek(key.unwrap_or(prefix)),
            (None, Direction::Backward) => rows.seek_to_last(),
            (Some(key), Direction::Backward) => rows.seek_for_prev(key),
        }
        let key = position.insert(add_row(&rows, sum)?.to_vec());
        drop(rows);
        Ok(Self::delete(self, key)?)
    }

    fn delete_every_second(&mut self, sum: &mut Sum) -> StoreResult {
        let mut rows = self.raw_iterator();
        rows.seek_to_first();
        let mut is_deleted = true;
        while rows.valid() {
            let key = add_row(&rows, sum)?.to_vec();
            // A transaction must not change the key under its iterator.
            rows.next();
            if is_deleted {
                Self::delete(self, key)?;
            }
            is_deleted = !is_deleted;
        }
        Ok(rows.status()?)
    }
}
