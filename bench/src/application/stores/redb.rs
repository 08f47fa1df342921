//! redb, with a cache that holds all rows.

use std::ops::Bound;
use std::path::Path;

use redb::{
    Database, Durability, Range, ReadOnlyTable, ReadableDatabase, ReadableTable, ReadableTableMetadata,
    Table, TableDefinition,
};

use super::{CACHE_BYTES, NO_ROW, Snapshot, Store, StoreResult, Transaction};
use crate::data::Sum;
use crate::engines::Direction;

type Bytes = &'static [u8];

const TABLE: TableDefinition<'static, Bytes, Bytes> = TableDefinition::new("rows");

pub(super) struct Redb {
    database: Database,
    durability: Durability,
}

pub(super) fn open(directory: &Path, is_durable: bool) -> StoreResult<Redb> {
    let database =
        Database::builder().set_cache_size(CACHE_BYTES.try_into()?).create(directory.join("store.redb"))?;
    Ok(Redb { database, durability: if is_durable { Durability::Immediate } else { Durability::None } })
}

fn rows_of_prefix<'t>(
    table: &'t impl ReadableTable<Bytes, Bytes>,
    prefix: &[u8],
) -> StoreResult<Range<'t, Bytes, Bytes>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
    let end = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
    Ok(table.range((Bound::Included(prefix), end.as_deref().map_or(Bound::Unbounded, Bound::Excluded)))?)
}

fn add_rows(rows: Range<'_, Bytes, Bytes>, rows_max: usize, sum: &mut Sum) -> StoreResult {
    for row in rows.take(rows_max) {
        let (key, value) = row?;
        sum.add_row(key.value(), value.value());
    }
    Ok(())
}

impl Store for Redb {
    fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult {
        work(&self.database.begin_read()?.open_table(TABLE)?)
    }

    fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(self.durability)?;
        work(&mut transaction.open_table(TABLE)?)?;
        Ok(transaction.commit()?)
    }

    fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        let table = self.database.begin_read()?.open_table(TABLE)?;
        add_rows(rows_of_prefix(&table, prefix)?, rows_max, sum)
    }

    /// Commits without durability stay in the cache until a durable one follows.
    fn write_out(&self) -> StoreResult {
        Ok(self.database.begin_write()?.commit()?)
    }

    fn len(&self) -> StoreResult<u64> {
        Ok(self.database.begin_read()?.open_table(TABLE)?.len()?)
    }
}

impl Snapshot for ReadOnlyTable<Bytes, Bytes> {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
        sum.add(ReadableTable::get(self, key)?.ok_or(NO_ROW)?.value());
        Ok(())
    }

    fn range(&self, from: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        add_rows(ReadableTable::range(self, from..)?, rows_max, sum)
    }
}

impl Transaction for Table<'_, Bytes, Bytes> {
    fn get(&mut self, key: &[u8], sum: &mut Sum) -> StoreResult {
        if let Some(value) = ReadableTable::get(self, key)? {
            sum.add(value.value());
        }
        Ok(())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> StoreResult {
        self.insert(key, value)?;
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> StoreResult {
        self.remove(key)?;
        Ok(())
    }

    fn last(&mut self, prefix: &[u8], sum: &mut Sum) -> StoreResult {
        let (key, value) = rows_of_prefix(self, prefix)?.next_back().ok_or(NO_ROW)??;
        sum.add_row(key.value(), value.value());
        Ok(())
    }

    fn pop(
        &mut self,
        prefix: &[u8],
        direction: Direction,
        _: &mut Option<Vec<u8>>,
        sum: &mut Sum,
    ) -> StoreResult {
        let key = {
            let row = match (prefix, direction) {
                ([], Direction::Forward) => self.pop_first()?,
                ([], Direction::Backward) => self.pop_last()?,
                (_, Direction::Forward) => rows_of_prefix(self, prefix)?.next().transpose()?,
                (_, Direction::Backward) => rows_of_prefix(self, prefix)?.next_back().transpose()?,
            };
            let (key, value) = row.ok_or(NO_ROW)?;
            sum.add_row(key.value(), value.value());
            if prefix.is_empty() {
                return Ok(());
            }
            key.value().to_vec()
        };
        self.delete(&key)
    }

    fn delete_every_second(&mut self, sum: &mut Sum) -> StoreResult {
        let mut is_kept = true;
        self.retain(|key, value| {
            sum.add_row(key, value);
            is_kept = !is_kept;
            is_kept
        })?;
        Ok(())
    }
}
