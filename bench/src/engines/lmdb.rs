//! LMDB by way of heed, safe bindings of its master branch.
//!
//! The map is far larger than the data, as its documentation advises, because growing it later needs all
//! transactions to end. Unsynced commits use `NO_SYNC`. `WRITE_MAP`, which gives up the protection of the map against
//! stray writes, stays off, and so does `MDB_APPEND`. A pass of reads uses one read transaction; a mixed load takes one
//! for each read. Transactions belong to no thread (`NO_TLS`), as heed recommends for programs that move them.
//! A scan deletes through its cursor.

use std::ops::Bound;
use std::path::Path;

use heed::{Env, EnvFlags, RoTxn, RwTxn, WithoutTls};

use super::rows::add_rows;
use super::{
    Ability, Direction, Durability, Engine, NO_ROW, Place, Reader, Setup, Snapshot, StoreResult, Transaction,
    Transactional,
};
use crate::data::Sum;
use crate::lmdb::{self, Rows};

const TRANSACTIONAL_MAP_BYTES: usize = 64 << 30;

/// An open environment with its one, unnamed database.
pub(crate) struct Lmdb {
    /// A database borrows its environment, so this lives as long as the process, of which each run has its own.
    environment: &'static Env<WithoutTls>,
    rows: Rows<'static>,
}

/// The database inside a transaction.
pub(crate) struct Table<T> {
    transaction: T,
    rows: Rows<'static>,
}

impl Lmdb {
    pub(super) fn create(directory: &Path, setup: Setup) -> StoreResult<Self> {
        Self::open_with(directory, TRANSACTIONAL_MAP_BYTES, sync_flags(setup.durability()))
    }

    fn open_with(directory: &Path, map_bytes: usize, flags: EnvFlags) -> StoreResult<Self> {
        let environment = &*Box::leak(Box::new(lmdb::open(directory, map_bytes, flags)?));
        Ok(Self { environment, rows: lmdb::create_rows(environment)? })
    }

    fn transact(&self, work: impl FnOnce(&mut Table<RwTxn<'_>>) -> StoreResult) -> StoreResult {
        let mut table = Table { transaction: self.environment.write_txn()?, rows: self.rows };
        work(&mut table)?;
        Ok(table.transaction.commit()?)
    }
}

fn sync_flags(durability: Durability) -> EnvFlags {
    match durability {
        Durability::Unsynced => EnvFlags::NO_SYNC,
        Durability::Durable => EnvFlags::empty(),
    }
}

impl Engine for Lmdb {
    const SETTINGS: &'static str = "map of 16 times the data and 4 GiB; NO_SYNC and one forced sync at the end where \
                                    nothing has to be durable before; no WRITE_MAP; one read transaction for a pass of \
                                    reads, one for each read of a mixed load";

    type Reader<'a> = Table<RoTxn<'a, WithoutTls>>;

    fn open(place: &Place) -> StoreResult<Self> {
        // A whole number of pages, of whatever size.
        let map_bytes = (place.data.logical_bytes() * 16 + (4 << 30)).next_multiple_of(1 << 20);
        let mut flags = sync_flags(place.durability);
        if place.data.memory_part.is_some() {
            // LMDB recommends this for data larger than memory.
            flags |= EnvFlags::NO_READ_AHEAD;
        }
        Self::open_with(&place.directory, map_bytes.try_into()?, flags)
    }

    fn close(self) -> StoreResult {
        // Its file needs no closing, and the environment outlives this (see its field).
        Ok(())
    }

    fn reader(&self) -> StoreResult<Self::Reader<'_>> {
        Ok(Table { transaction: self.environment.read_txn()?, rows: self.rows })
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> StoreResult {
        self.transact(|table| rows.iter().try_for_each(|(key, value)| table.put(key, value)))
    }

    fn sync(&self) -> StoreResult {
        Ok(self.environment.force_sync()?)
    }

    fn lacks(ability: Ability) -> Option<&'static str> {
        (ability == Ability::Reopen).then_some("its adapter keeps the environment until the process ends")
    }
}

impl Reader for Table<RoTxn<'_, WithoutTls>> {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult<bool> {
        Ok(self.rows.get(&self.transaction, key)?.map(|value| sum.add(value)).is_some())
    }

    fn scan(
        &self,
        from: Option<&[u8]>,
        direction: Direction,
        rows_max: usize,
        sum: &mut Sum,
    ) -> StoreResult<u64> {
        let Self { transaction, rows } = self;
        let from = from.map_or(Bound::Unbounded, Bound::Included);
        match direction {
            Direction::Forward => {
                add_rows(rows.range(transaction, &(from, Bound::Unbounded))?.take(rows_max), sum)
            }
            Direction::Backward => {
                add_rows(rows.rev_range(transaction, &(Bound::Unbounded, from))?.take(rows_max), sum)
            }
        }
    }
}

impl Transactional for Lmdb {
    fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult {
        work(&self.reader()?)
    }

    fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult {
        self.transact(|table| work(table))
    }

    fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        let transaction = self.environment.read_txn()?;
        // LMDB cannot seek to an empty key.
        match prefix {
            [] => add_rows(self.rows.iter(&transaction)?.take(rows_max), sum).map(drop),
            _ => add_rows(self.rows.prefix_iter(&transaction, prefix)?.take(rows_max), sum).map(drop),
        }
    }

    fn len(&self) -> StoreResult<u64> {
        let transaction = self.environment.read_txn()?;
        Ok(self.rows.len(&transaction)?)
    }
}

impl Table<RwTxn<'_>> {
    /// Reads the outermost row of a prefix, and returns its key.
    fn outermost(&self, prefix: &[u8], direction: Direction, sum: &mut Sum) -> StoreResult<&[u8]> {
        let Self { transaction, rows } = self;
        let row = match (prefix, direction) {
            ([], Direction::Forward) => rows.first(transaction)?,
            ([], Direction::Backward) => rows.last(transaction)?,
            (_, Direction::Forward) => rows.prefix_iter(transaction, prefix)?.next().transpose()?,
            (_, Direction::Backward) => rows.rev_prefix_iter(transaction, prefix)?.next().transpose()?,
        };
        let (key, value) = row.ok_or(NO_ROW)?;
        sum.add_row(key, value);
        Ok(key)
    }
}

impl Transaction for Table<RwTxn<'_>> {
    fn get(&mut self, key: &[u8], sum: &mut Sum) -> StoreResult {
        if let Some(value) = self.rows.get(&self.transaction, key)? {
            sum.add(value);
        }
        Ok(())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> StoreResult {
        Ok(self.rows.put(&mut self.transaction, key, value)?)
    }

    fn delete(&mut self, key: &[u8]) -> StoreResult {
        self.rows.delete(&mut self.transaction, key)?;
        Ok(())
    }

    fn last(&mut self, prefix: &[u8], sum: &mut Sum) -> StoreResult {
        self.outermost(prefix, Direction::Backward, sum).map(drop)
    }

    fn pop(
        &mut self,
        prefix: &[u8],
        direction: Direction,
        _: &mut Option<Vec<u8>>,
        sum: &mut Sum,
    ) -> StoreResult {
        let key = self.outermost(prefix, direction, sum)?.to_vec();
        self.delete(&key)
    }

    #[expect(unsafe_code, reason = "heed declares LMDB's fastest delete unsafe")]
    fn delete_every_second(&mut self, sum: &mut Sum) -> StoreResult {
        let mut rows = self.rows.iter_mut(&mut self.transaction)?;
        let mut is_kept = false;
        while let Some((key, value)) = rows.next().transpose()? {
            sum.add_row(key, value);
            if !is_kept {
                // SAFETY: no reference into the database may be used after this call, and `key` and `value` are not.
                unsafe { rows.del_current() }?;
            }
            is_kept = !is_kept;
        }
        Ok(())
    }
}
