//! redb, a copy-on-write B+tree in one file.
//!
//! For [`Engine`] its cache keeps the default of 1 GiB, unless memory is limited. Unsynced commits use
//! `Durability::None`, and an empty commit at `Durability::Immediate` makes all of them durable. Until then they keep
//! the pages that they replace, so the file grows in loads and overwrites. Its author's benchmark does the same.

use std::ops::Bound;
use std::path::Path;

use redb::{
    AccessGuard, Builder, CompactionMode, Database, Range, ReadOnlyTable, ReadableDatabase, ReadableTable,
    ReadableTableMetadata, Table, TableDefinition,
};

use super::{
    CACHE_BYTES, Direction, Durability, Engine, NO_ROW, Place, Reader, Setup, Snapshot, StoreResult,
    Transaction, Transactional,
};
use crate::data::Sum;

type Bytes = &'static [u8];
type Row<'t> = (AccessGuard<'t, Bytes>, AccessGuard<'t, Bytes>);

const TABLE: TableDefinition<'static, Bytes, Bytes> = TableDefinition::new("rows");

pub(crate) struct Redb {
    database: Database,
    durability: redb::Durability,
}

impl Redb {
    pub(super) fn create(directory: &Path, setup: Setup) -> StoreResult<Self> {
        Self::open_with(
            directory,
            Database::builder().set_cache_size(CACHE_BYTES.try_into()?),
            setup.durability(),
        )
    }

    fn open_with(directory: &Path, builder: &Builder, durability: Durability) -> StoreResult<Self> {
        let durability = match durability {
            Durability::Unsynced => redb::Durability::None,
            Durability::Durable => redb::Durability::Immediate,
        };
        Ok(Self { database: builder.create(directory.join("store.redb"))?, durability })
    }

    fn transact(&self, work: impl FnOnce(&mut Table<'_, Bytes, Bytes>) -> StoreResult) -> StoreResult {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(self.durability)?;
        work(&mut transaction.open_table(TABLE)?)?;
        Ok(transaction.commit()?)
    }
}

fn rows_of_prefix<'t>(
    table: &'t impl ReadableTable<Bytes, Bytes>,
    prefix: &[u8],
) -> StoreResult<Range<'t, Bytes, Bytes>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX);
    let end = last.map(|last| [&prefix[..last], &[prefix[last] + 1]].concat());
    Ok(table.range((Bound::Included(prefix), end.as_deref().map_or(Bound::Unbounded, Bound::Excluded)))?)
}

/// Adds all rows, and returns their number. The rows of redb are guards, and no slices.
fn add_rows<'t>(rows: impl Iterator<Item = redb::Result<Row<'t>>>, sum: &mut Sum) -> StoreResult<u64> {
    let mut count = 0;
    for row in rows {
        let (key, value) = row?;
        sum.add_row(key.value(), value.value());
        count += 1;
    }
    Ok(count)
}

impl Engine for Redb {
    const SETTINGS: &'static str = "cache of 1 GiB (its default); Durability::None and one Immediate commit at the end where \
                                    nothing has to be durable before, else Immediate; compact() only in `records`";

    type Reader<'a> = ReadOnlyTable<Bytes, Bytes>;

    fn open(place: &Place) -> StoreResult<Self> {
        let mut builder = Database::builder();
        if place.data.memory_part.is_some() {
            builder.set_cache_size(place.data.cache_bytes().try_into()?);
        }
        Self::open_with(&place.directory, &builder, place.durability)
    }

    fn close(self) -> StoreResult {
        drop(self.database);
        Ok(())
    }

    fn reader(&self) -> StoreResult<Self::Reader<'_>> {
        Ok(self.database.begin_read()?.open_table(TABLE)?)
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> StoreResult {
        self.transact(|table| rows.iter().try_for_each(|(key, value)| table.put(key, value)))
    }

    fn sync(&self) -> StoreResult {
        let mut transaction = self.database.begin_write()?;
        transaction.set_durability(redb::Durability::Immediate)?;
        Ok(transaction.commit()?)
    }

    fn compact(&mut self) -> StoreResult {
        self.database.compact(CompactionMode::Maximum)?;
        Ok(())
    }
}

impl Reader for ReadOnlyTable<Bytes, Bytes> {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult<bool> {
        Ok(ReadableTable::get(self, key)?.map(|value| sum.add(value.value())).is_some())
    }

    fn scan(
        &self,
        from: Option<&[u8]>,
        direction: Direction,
        rows_max: usize,
        sum: &mut Sum,
    ) -> StoreResult<u64> {
        let range = match (from, direction) {
            (None, _) => ReadableTable::range(self, ..)?,
            (Some(key), Direction::Forward) => ReadableTable::range(self, key..)?,
            (Some(key), Direction::Backward) => ReadableTable::range(self, ..=key)?,
        };
        match direction {
            Direction::Forward => add_rows(range.take(rows_max), sum),
            Direction::Backward => add_rows(range.rev().take(rows_max), sum),
        }
    }
}

impl Transactional for Redb {
    fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult {
        work(&self.reader()?)
    }

    fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult {
        self.transact(|table| work(table))
    }

    fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
        let table = self.reader()?;
        add_rows(rows_of_prefix(&table, prefix)?.take(rows_max), sum).map(drop)
    }

    /// Unsynced commits stay in the cache until a durable one follows.
    fn write_out(&self) -> StoreResult {
        self.sync()
    }

    fn len(&self) -> StoreResult<u64> {
        Ok(self.reader()?.len()?)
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
