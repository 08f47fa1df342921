//! LMDB through heed, without `WRITE_MAP` and `MDB_APPEND`. A scan deletes through its cursor.

use std::ops::Bound;
use std::path::Path;

use heed::types::Bytes;
use heed::{CommitOrAbort, Database, Env, RoTxn, RwTxn, WithoutTls};

use super::{NO_ROW, Snapshot, Store, StoreResult, Transaction, add_rows};
use crate::data::Sum;
use crate::engines::{Direction, open_lmdb};

const MAP_BYTES: usize = 64 << 30;

type Rows = Database<'static, Bytes, Bytes>;

pub(super) struct Lmdb {
    /// The database borrows it, so it lives as long as the process.
    environment: &'static Env<WithoutTls>,
    rows: Rows,
}

/// The database inside a transaction.
struct Table<T> {
    transaction: T,
    rows: Rows,
}

pub(super) fn open(directory: &Path, is_durable: bool) -> StoreResult<Lmdb> {
    let environment = &*Box::leak(Box::new(open_lmdb(directory, MAP_BYTES, is_durable, true)?));
    let rows = environment.create_databases_and_commit(environment.write_txn()?, |opener, transaction| {
        opener.create_database(transaction, None).map(CommitOrAbort::<_, ()>::Commit)
    })?;
    Ok(Lmdb { environment, rows: rows.unwrap_commit() })
}

impl Store for Lmdb {
    fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult {
        work(&Table { transaction: self.environment.read_txn()?, rows: self.rows })
    }

    fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult {
        let mut table = Table { transaction: self.environment.write_txn()?, rows: self.rows };
        work(&mut table)?;
        Ok(table.transaction.commit()?)
    }

    fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        let transaction = self.environment.read_txn()?;
        // LMDB cannot seek to an empty key.
        match prefix {
            [] => add_rows(self.rows.iter(&transaction)?.take(rows_max), sum),
            _ => add_rows(self.rows.prefix_iter(&transaction, prefix)?.take(rows_max), sum),
        }
    }

    fn len(&self) -> StoreResult<u64> {
        let transaction = self.environment.read_txn()?;
        Ok(self.rows.len(&transaction)?)
    }
}

impl Snapshot for Table<RoTxn<'_, WithoutTls>> {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
        sum.add(self.rows.get(&self.transaction, key)?.ok_or(NO_ROW)?);
        Ok(())
    }

    fn range(&self, from: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        let bounds = (Bound::Included(from), Bound::Unbounded);
        add_rows(self.rows.range(&self.transaction, &bounds)?.take(rows_max), sum)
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
