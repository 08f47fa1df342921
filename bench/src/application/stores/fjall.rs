//! fjall, with its single-writer transactions and a cache that holds all rows.
//!
//! A pop continues after the previous one. A new seek would pass all earlier tombstones, in quadratic time.

use std::ops::Bound;
use std::path::Path;

use fjall::{
    Guard, KeyspaceCreateOptions, KvSeparationOptions, PersistMode, Readable, SingleWriterTxDatabase,
    SingleWriterTxKeyspace, SingleWriterWriteTx,
};

use super::{CACHE_BYTES, NO_ROW, Setup, Snapshot, Store, StoreResult, Transaction, add_rows};
use crate::data::Sum;
use crate::engines::Direction;

pub(super) struct Fjall {
    database: SingleWriterTxDatabase,
    rows: SingleWriterTxKeyspace,
    mode: PersistMode,
}

/// The keyspace inside a transaction.
struct Table<'t, T> {
    transaction: T,
    rows: &'t SingleWriterTxKeyspace,
}

pub(super) fn open(directory: &Path, setup: Setup) -> StoreResult<Fjall> {
    let database = SingleWriterTxDatabase::builder(directory).cache_size(CACHE_BYTES).open()?;
    let blobs = (setup == Setup::LargeValues).then(KvSeparationOptions::default);
    let rows = database.keyspace("rows", || KeyspaceCreateOptions::default().with_kv_separation(blobs))?;
    let mode = if setup == Setup::Durable { PersistMode::SyncData } else { PersistMode::Buffer };
    Ok(Fjall { database, rows, mode })
}

impl Store for Fjall {
    fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult {
        work(&Table { transaction: self.database.read_tx(), rows: &self.rows })
    }

    fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult {
        let transaction = self.database.write_tx().durability(Some(self.mode));
        let mut table = Table { transaction, rows: &self.rows };
        work(&mut table)?;
        Ok(table.transaction.commit()?)
    }

    fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        add_rows(
            self.database.read_tx().prefix(&self.rows, prefix).take(rows_max).map(Guard::into_inner),
            sum,
        )
    }

    fn len(&self) -> StoreResult<u64> {
        Ok(self.database.read_tx().len(&self.rows)? as u64)
    }

    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
        sum.add(&self.rows.get(key)?.ok_or(NO_ROW)?);
        Ok(())
    }
}

impl Snapshot for Table<'_, fjall::Snapshot> {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
        sum.add(&self.transaction.get(self.rows, key)?.ok_or(NO_ROW)?);
        Ok(())
    }

    fn range(&self, from: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        add_rows(self.transaction.range(self.rows, from..).take(rows_max).map(Guard::into_inner), sum)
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
