//! fjall, a log-structured merge tree.
//!
//! Its documentation asks for a block cache that holds the data set where that fits into memory. Large values go to blob
//! files (key-value separation, with its defaults), as it advises for values of that size. Everything else is its
//! default, including compression with LZ4. An unsynced batch may stay in the buffer of the journal; every other commit
//! reaches the operating system.
//!
//! Transactions are its single-writer ones. [`Engine`] bypasses them, and calls the plain database inside.
//! A pop continues after the previous one. A new seek would pass all earlier tombstones, in quadratic time.

use std::ops::Bound;
use std::path::Path;

use fjall::config::CompressionPolicy;
use fjall::{
    CompressionType, Guard, KeyspaceCreateOptions, KvSeparationOptions, PersistMode, Readable,
    SingleWriterTxDatabase, SingleWriterTxKeyspace, SingleWriterWriteTx,
};

use super::rows::{add_range, add_rows};
use super::{
    CACHE_BYTES, Direction, Durability, Engine, NO_ROW, Place, Reader, Setup, Snapshot, StoreResult,
    Transaction, Transactional,
};
use crate::data::Sum;

/// Values of this size and more are separated.
const LARGE_BYTES: usize = 4096;

/// An open database with its one keyspace.
pub(crate) struct Fjall {
    database: SingleWriterTxDatabase,
    rows: SingleWriterTxKeyspace,
    /// The mode of durable commits, if the commits are durable.
    sync_mode: Option<PersistMode>,
}

/// The keyspace inside a snapshot or a transaction.
pub(crate) struct Table<'t, T> {
    transaction: T,
    rows: &'t SingleWriterTxKeyspace,
}

impl Fjall {
    pub(super) fn create(directory: &Path, setup: Setup) -> StoreResult<Self> {
        let blobs = (setup == Setup::LargeValues).then(KvSeparationOptions::default);
        let options = KeyspaceCreateOptions::default().with_kv_separation(blobs);
        Self::open_with(directory, CACHE_BYTES, options, setup.durability())
    }

    fn open_with(
        directory: &Path,
        cache_bytes: u64,
        options: KeyspaceCreateOptions,
        durability: Durability,
    ) -> StoreResult<Self> {
        let database = SingleWriterTxDatabase::builder(directory).cache_size(cache_bytes).open()?;
        let rows = database.keyspace("rows", || options)?;
        let sync_mode = (durability == Durability::Durable).then_some(PersistMode::SyncData);
        Ok(Self { database, rows, sync_mode })
    }
}

impl Engine for Fjall {
    const SETTINGS: &'static str = "block cache of twice the data, 64 MiB at least; key-value separation for values from \
                                    4 KiB on; else defaults; a commit is persisted with SyncData where it has to be durable, \
                                    else one persist at the end";
    const COMPRESSES: bool = true;

    type Reader<'a> = Table<'a, fjall::Snapshot>;

    fn open(place: &Place) -> StoreResult<Self> {
        let blobs = (place.data.value_bytes() >= LARGE_BYTES).then(KvSeparationOptions::default);
        let mut options = KeyspaceCreateOptions::default().with_kv_separation(blobs);
        if place.compressed {
            // By default the first levels are not compressed.
            options = options.data_block_compression_policy(CompressionPolicy::all(CompressionType::Lz4));
        }
        if let Some(bytes) = place.data.buffer_bytes() {
            options = options.max_memtable_size(bytes);
        }
        Self::open_with(&place.directory, place.data.cache_bytes(), options, place.durability)
    }

    fn close(self) -> StoreResult {
        self.sync()
    }

    fn reader(&self) -> StoreResult<Self::Reader<'_>> {
        Ok(Table { transaction: self.database.read_tx(), rows: &self.rows })
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> StoreResult {
        let mut batch = self.database.inner().batch().durability(self.sync_mode);
        for (key, value) in rows {
            batch.insert(self.rows.inner(), *key, *value);
        }
        Ok(batch.commit()?)
    }

    fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
        Ok(self.rows.inner().insert(key, value)?)
    }

    fn put_durable(&self, key: &[u8], value: &[u8]) -> StoreResult {
        Engine::put(self, key, value)?;
        Ok(self.database.persist(PersistMode::SyncData)?)
    }

    fn sync(&self) -> StoreResult {
        Ok(self.database.persist(PersistMode::SyncAll)?)
    }

    fn compact(&mut self) -> StoreResult {
        self.rows.inner().rotate_memtable_and_wait()?;
        Ok(self.rows.inner().major_compact()?)
    }
}

impl Reader for Table<'_, fjall::Snapshot> {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult<bool> {
        Ok(self.transaction.get(self.rows, key)?.map(|value| sum.add(&value)).is_some())
    }

    fn scan(
        &self,
        from: Option<&[u8]>,
        direction: Direction,
        rows_max: usize,
        sum: &mut Sum,
    ) -> StoreResult<u64> {
        let range = match (from, direction) {
            (None, _) => self.transaction.iter(self.rows),
            (Some(key), Direction::Forward) => self.transaction.range(self.rows, key..),
            (Some(key), Direction::Backward) => self.transaction.range(self.rows, ..=key),
        };
        add_range(range.map(Guard::into_inner), direction, rows_max, sum)
    }
}

impl Transactional for Fjall {
    fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult {
        work(&self.reader()?)
    }

    fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult {
        let mode = self.sync_mode.unwrap_or(PersistMode::Buffer);
        let transaction = self.database.write_tx().durability(Some(mode));
        let mut table = Table { transaction, rows: &self.rows };
        work(&mut table)?;
        Ok(table.transaction.commit()?)
    }

    fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        let snapshot = self.database.read_tx();
        add_rows(snapshot.prefix(&self.rows, prefix).take(rows_max).map(Guard::into_inner), sum).map(drop)
    }

    fn len(&self) -> StoreResult<u64> {
        Ok(self.database.read_tx().len(&self.rows)? as u64)
    }

    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
        sum.add(&self.rows.get(key)?.ok_or(NO_ROW)?);
        Ok(())
    }
}

impl Transaction for Table<'_, SingleWriterWriteTx<'_>> {
    fn get(&mut self, key: &[u8], sum: &mut Sum) -> StoreResult {
        if let Some(value) = self.transaction.get(self.rows, key)? {
            sum.add(&value);
        }
        Ok(())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> StoreResult {
        self.transaction.insert(self.rows, key, value);
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> StoreResult {
        self.transaction.remove(self.rows, key);
        Ok(())
    }

    fn last(&mut self, prefix: &[u8], sum: &mut Sum) -> StoreResult {
        let (key, value) =
            self.transaction.prefix(self.rows, prefix).next_back().ok_or(NO_ROW)?.into_inner()?;
        sum.add_row(&key, &value);
        Ok(())
    }

    fn pop(
        &mut self,
        prefix: &[u8],
        direction: Direction,
        position: &mut Option<Vec<u8>>,
        sum: &mut Sum,
    ) -> StoreResult {
        let row = match (position.as_deref(), direction) {
            (None, Direction::Forward) => self.transaction.prefix(self.rows, prefix).next(),
            (None, Direction::Backward) => self.transaction.prefix(self.rows, prefix).next_back(),
            (Some(key), Direction::Forward) => {
                self.transaction.range::<&[u8], _>(self.rows, (Bound::Excluded(key), Bound::Unbounded)).next()
            }
            (Some(key), Direction::Backward) => self.transaction.range(self.rows, ..key).next_back(),
        };
        let (key, value) = row.ok_or(NO_ROW)?.into_inner()?;
        sum.add_row(&key, &value);
        *position = Some(key.to_vec());
        self.delete(&key)
    }

    fn delete_every_second(&mut self, sum: &mut Sum) -> StoreResult {
        for (at, row) in self.transaction.iter(self.rows).enumerate() {
            let (key, value) = row.into_inner()?;
            sum.add_row(&key, &value);
            if at % 2 == 0 {
                self.transaction.remove(self.rows, key);
            }
        }
        Ok(())
    }
}
