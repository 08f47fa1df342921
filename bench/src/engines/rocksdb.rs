//! RocksDB, a log-structured merge tree in C++, by way of its Rust bindings.
//!
//! As its tuning guide advises for data that fits into memory: as many background threads as processors, a block cache
//! that holds all rows, and Bloom filters of ten bits. No compression, because the values cannot be compressed; large
//! values go to blob files. Writes go through its log and reach the operating system.
//!
//! [`Engine`] uses a plain database, with index and filter blocks of format 5 and dynamic level sizes. Transactions are
//! the optimistic ones, whose database keeps old memtables to find conflicts.
//! A pop continues at the previous one. A new seek would pass all earlier tombstones, in quadratic time.

use std::path::Path;

use rocksdb::{
    BlockBasedOptions, Cache, DB, DBAccess, DBCompressionType, DBRawIteratorWithThreadMode,
    OptimisticTransactionDB, OptimisticTransactionOptions, Options, PrefixRange, ReadOptions,
    SnapshotWithThreadMode, WriteBatch, WriteOptions,
};

use super::{
    CACHE_BYTES, Direction, Durability, Engine, NO_ROW, Place, Reader, Setup, Snapshot, StoreResult,
    Transaction, Transactional,
};
use crate::data::Sum;

/// Values of this size and more go to blob files.
const LARGE_BYTES: usize = 4096;

pub(crate) struct RocksDb<D = DB> {
    database: D,
    writes: WriteOptions,
}

impl RocksDb<OptimisticTransactionDB> {
    pub(super) fn create(directory: &Path, setup: Setup) -> StoreResult<Self> {
        let mut options = options(&block_options(CACHE_BYTES)?)?;
        options.set_enable_blob_files(setup == Setup::LargeValues);
        let database = OptimisticTransactionDB::open(&options, directory)?;
        Ok(Self { database, writes: write_options(setup.durability()) })
    }
}

fn block_options(cache_bytes: u64) -> StoreResult<BlockBasedOptions> {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(&Cache::new_lru_cache(cache_bytes.try_into()?));
    blocks.set_bloom_filter(10.0, false);
    Ok(blocks)
}

fn options(blocks: &BlockBasedOptions) -> StoreResult<Options> {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.increase_parallelism(std::thread::available_parallelism()?.get().try_into()?);
    options.set_compression_type(DBCompressionType::None);
    options.set_block_based_table_factory(blocks);
    Ok(options)
}

fn write_options(durability: Durability) -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(durability == Durability::Durable);
    options
}

fn within(prefix: &[u8]) -> ReadOptions {
    let mut options = ReadOptions::default();
    options.set_iterate_range(PrefixRange(prefix));
    options
}

/// Adds at most `rows_max` rows, beginning with `from` or the outermost, and returns their number.
fn add_rows<D: DBAccess>(
    mut rows: DBRawIteratorWithThreadMode<'_, D>,
    from: Option<&[u8]>,
    direction: Direction,
    rows_max: usize,
    sum: &mut Sum,
) -> StoreResult<u64> {
    match (from, direction) {
        (Some(key), Direction::Forward) => rows.seek(key),
        (Some(key), Direction::Backward) => rows.seek_for_prev(key),
        (None, Direction::Forward) => rows.seek_to_first(),
        (None, Direction::Backward) => rows.seek_to_last(),
    }
    let mut count = 0;
    while count < rows_max {
        let Some((key, value)) = rows.item() else { break };
        sum.add_row(key, value);
        count += 1;
        match direction {
            Direction::Forward => rows.next(),
            Direction::Backward => rows.prev(),
        }
    }
    rows.status()?;
    Ok(count as u64)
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

impl Engine for RocksDb {
    const SETTINGS: &'static str = "block cache of twice the data, 64 MiB at least; Bloom filters of 10 bits; no compression; \
                                    blob files for values from 4 KiB on; two background jobs a processor; synced writes where \
                                    they have to be durable, else one sync of its log at the end";
    const COMPRESSES: bool = true;

    type Reader<'a> = &'a DB;

    fn open(place: &Place) -> StoreResult<Self> {
        let mut blocks = block_options(place.data.cache_bytes())?;
        blocks.set_format_version(5);
        let mut options = options(&blocks)?;
        options.set_level_compaction_dynamic_level_bytes(true);
        if place.compressed {
            options.set_compression_type(DBCompressionType::Lz4);
        }
        if place.data.value_bytes() >= LARGE_BYTES {
            options.set_enable_blob_files(true);
            options.set_enable_blob_gc(true);
        }
        if let Some(bytes) = place.data.buffer_bytes() {
            options.set_write_buffer_size(bytes.try_into()?);
            options.set_target_file_size_base(bytes);
            options.set_max_bytes_for_level_base(4 * bytes);
        }
        let family = [("default", options.clone())];
        let database = DB::open_cf_with_opts(&options, &place.directory, family)?;
        Ok(Self { database, writes: write_options(place.durability) })
    }

    fn close(self) -> StoreResult {
        self.sync()
    }

    fn reader(&self) -> StoreResult<Self::Reader<'_>> {
        Ok(&self.database)
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> StoreResult {
        let mut batch = WriteBatch::default();
        for (key, value) in rows {
            batch.put(key, value);
        }
        Ok(self.database.write_opt(batch, &self.writes)?)
    }

    fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
        Ok(self.database.put_opt(key, value, &self.writes)?)
    }

    fn sync(&self) -> StoreResult {
        Ok(self.database.flush_wal(true)?)
    }

    fn compact(&mut self) -> StoreResult {
        self.database.flush()?;
        self.database.compact_range::<&[u8], &[u8]>(None, None);
        Ok(())
    }
}

impl Reader for &DB {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult<bool> {
        Ok(self.get_pinned(key)?.map(|value| sum.add(&value)).is_some())
    }

    fn scan(
        &self,
        from: Option<&[u8]>,
        direction: Direction,
        rows_max: usize,
        sum: &mut Sum,
    ) -> StoreResult<u64> {
        add_rows(self.raw_iterator(), from, direction, rows_max, sum)
    }
}

impl Transactional for RocksDb<OptimisticTransactionDB> {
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
        add_rows(
            self.database.raw_iterator_opt(within(prefix)),
            Some(prefix),
            Direction::Forward,
            rows_max,
            sum,
        )
        .map(drop)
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
        add_rows(self.raw_iterator(), Some(from), Direction::Forward, rows_max, sum).map(drop)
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
