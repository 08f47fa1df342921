//! Pentad, through the blocking `Store` of `pentad-any` and through the engine.
//!
//! Both use the defaults, with these exceptions. Unsynced commits have the durability `Os`. Where a workload of
//! [`Engine`] overwrites, retention is off (`Retention::Commits(0)`), because the other stores keep no change log either.
//! A [`Reader`] reads the present, because Pentad needs no transaction for that.

use std::ops::ControlFlow;
use std::path::Path;

use pentad_any::LocalOptions;
use pentad_engine::{Compression, Options, Retention};

use super::rows::{add_range, add_rows};
use super::{
    Direction, Durability, Engine, NO_ROW, Place, Reader, Setup, Snapshot, StoreResult, Transaction,
    Transactional,
};
use crate::data::Sum;

const SETTINGS: &str = "defaults; durability Os with one sync at the end where nothing has to be durable before, else \
                        Disk; retention off where rows are overwritten, except in `large`";

pub(crate) struct Adapter<S> {
    store: S,
    /// For [`Transactional::engine`].
    engine: Option<pentad_engine::Store>,
}

pub(crate) type Pentad = Adapter<pentad_any::Store>;
pub(crate) type PentadEngine = Adapter<pentad_engine::Store>;

fn options(durability: Durability) -> Options {
    Options::new().durability(match durability {
        Durability::Unsynced => pentad_engine::Durability::Os,
        Durability::Durable => pentad_engine::Durability::Disk,
    })
}

fn options_at(place: &Place) -> Options {
    let mut options = options(place.durability);
    if place.compressed {
        options = options.compression(Compression::Lz4);
    }
    if place.retention_off {
        options = options.retention(Retention::Commits(0));
    }
    if let Some(bytes) = place.data.buffer_bytes() {
        // The hash index takes more memory than the caches of the others, so the rest of the index gets little.
        options = options.segment_bytes(bytes).index_memory_bytes(bytes);
    }
    options
}

impl Pentad {
    pub(super) fn create(directory: &Path, setup: Setup) -> StoreResult<Self> {
        let backend = LocalOptions::new().engine(options(setup.durability())).open(directory)?;
        Ok(Self { store: pentad_any::Store::new(backend.keyspace()), engine: Some(backend.store().clone()) })
    }
}

impl PentadEngine {
    pub(super) fn create(directory: &Path, setup: Setup) -> StoreResult<Self> {
        let store = options(setup.durability()).open(directory)?;
        Ok(Self { engine: Some(store.clone()), store })
    }
}

impl Engine for Pentad {
    const SETTINGS: &'static str = SETTINGS;
    const COMPRESSES: bool = true;

    type Reader<'a> = &'a pentad_any::Store;

    fn open(place: &Place) -> StoreResult<Self> {
        let options = pentad_any::Options::new().directory(LocalOptions::new().engine(options_at(place)));
        Ok(Self { store: pentad_any::Store::open_with(&place.directory, &options)?, engine: None })
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> StoreResult {
        let mut batch = pentad_any::Batch::new();
        for (key, value) in rows {
            batch.put(key, value);
        }
        self.store.commit(batch)?;
        Ok(())
    }

    fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
        self.store.put(key, value)?;
        Ok(())
    }

    fn reader(&self) -> StoreResult<Self::Reader<'_>> {
        Ok(&self.store)
    }

    fn sync(&self) -> StoreResult {
        Ok(self.store.sync()?)
    }

    fn compact(&mut self) -> StoreResult {
        self.store.compact()?;
        Ok(())
    }

    fn close(self) -> StoreResult {
        Ok(self.store.close()?)
    }
}

impl Engine for PentadEngine {
    const SETTINGS: &'static str = SETTINGS;
    const COMPRESSES: bool = true;

    type Reader<'a> = &'a pentad_engine::Store;

    fn open(place: &Place) -> StoreResult<Self> {
        Ok(Self { store: options_at(place).open(&place.directory)?, engine: None })
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> StoreResult {
        let mut batch = pentad_engine::Batch::new();
        batch.put_all(rows);
        self.store.commit(batch)?;
        Ok(())
    }

    fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
        self.store.put(key, value)?;
        Ok(())
    }

    fn reader(&self) -> StoreResult<Self::Reader<'_>> {
        Ok(&self.store)
    }

    fn sync(&self) -> StoreResult {
        Ok(self.store.sync()?)
    }

    fn compact(&mut self) -> StoreResult {
        self.store.compact()?;
        Ok(())
    }

    fn close(self) -> StoreResult {
        Ok(self.store.close()?)
    }
}

/// Reads owned values and rows.
impl Reader for &pentad_any::Store {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult<bool> {
        Ok(pentad_any::Store::get(self, key)?.map(|value| sum.add(&value)).is_some())
    }

    fn scan(
        &self,
        from: Option<&[u8]>,
        direction: Direction,
        rows_max: usize,
        sum: &mut Sum,
    ) -> StoreResult<u64> {
        let store = *self;
        let range = match (from, direction) {
            (None, _) => store.iter(),
            (Some(key), Direction::Forward) => store.range(key..),
            (Some(key), Direction::Backward) => store.range(..=key),
        };
        add_range(range, direction, rows_max, sum)
    }
}

/// Reads lent values and rows.
impl Reader for &pentad_engine::Store {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult<bool> {
        Ok(self.with_value(key, |value| sum.add(value))?.is_some())
    }

    fn scan(
        &self,
        from: Option<&[u8]>,
        direction: Direction,
        rows_max: usize,
        sum: &mut Sum,
    ) -> StoreResult<u64> {
        let store = *self;
        let range = match (from, direction) {
            (None, _) => store.range::<&[u8]>(..),
            (Some(key), Direction::Forward) => store.range(key..),
            (Some(key), Direction::Backward) => store.range(..=key),
        };
        visit(range, direction, rows_max, sum)
    }
}

/// Adds at most `rows_max` rows from one end of a range, and returns their number.
fn visit(
    range: pentad_engine::Range,
    direction: Direction,
    rows_max: usize,
    sum: &mut Sum,
) -> StoreResult<u64> {
    if rows_max == 0 {
        return Ok(0);
    }
    let mut count = 0;
    let add = |key: &[u8], value: &[u8]| {
        sum.add_row(key, value);
        count += 1;
        if count == rows_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    };
    match direction {
        Direction::Forward => range.visit(add)?,
        Direction::Backward => range.visit_back(add)?,
    };
    Ok(count as u64)
}

fn add_by_visit(range: pentad_engine::Range, rows_max: usize, sum: &mut Sum) -> StoreResult {
    visit(range, Direction::Forward, rows_max, sum).map(drop)
}

fn add_by_cursor(range: pentad_any::Range, rows_max: usize, sum: &mut Sum) -> StoreResult {
    let mut cursor = range.cursor();
    for _ in 0..rows_max {
        let Some((key, value)) = cursor.next()? else { break };
        sum.add_row(key, value);
    }
    Ok(())
}

/// Both crates have calls of the same names, but share no trait.
macro_rules! transactional {
    ($library:ident, $add_lent:ident) => {
        impl Transactional for Adapter<$library::Store> {
            fn read(&self, work: &mut dyn FnMut(&dyn Snapshot) -> StoreResult) -> StoreResult {
                work(&self.store.snapshot()?)
            }

            fn write(&self, work: &mut dyn FnMut(&mut dyn Transaction) -> StoreResult) -> StoreResult {
                self.store.try_transact(|transaction| work(transaction))
            }

            fn list(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
                $add_lent(self.store.prefix(prefix), rows_max, sum)
            }

            fn list_owned(&self, prefix: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
                add_rows(self.store.prefix(prefix).take(rows_max), sum).map(drop)
            }

            fn len(&self) -> StoreResult<u64> {
                Ok(self.store.snapshot()?.count::<&[u8]>(..)?)
            }

            fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
                sum.add(&self.store.get(key)?.ok_or(NO_ROW)?);
                Ok(())
            }

            fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
                Engine::put(self, key, value)
            }

            fn engine(&self) -> Option<&pentad_engine::Store> {
                self.engine.as_ref()
            }
        }

        impl Snapshot for $library::Snapshot {
            fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
                sum.add(&self.get(key)?.ok_or(NO_ROW)?);
                Ok(())
            }

            fn range(&self, from: &[u8], rows_max: usize, sum: &mut Sum) -> StoreResult {
                $add_lent(self.range(from..), rows_max, sum)
            }
        }

        impl Transaction for $library::Transaction {
            fn get(&mut self, key: &[u8], sum: &mut Sum) -> StoreResult {
                if let Some(value) = Self::get(self, key)? {
                    sum.add(&value);
                }
                Ok(())
            }

            fn put(&mut self, key: &[u8], value: &[u8]) -> StoreResult {
                self.put(key, value);
                Ok(())
            }

            fn delete(&mut self, key: &[u8]) -> StoreResult {
                self.delete(key);
                Ok(())
            }

            fn last(&mut self, prefix: &[u8], sum: &mut Sum) -> StoreResult {
                let (key, value) = Self::last(self, prefix)?.ok_or(NO_ROW)?;
                sum.add_row(&key, &value);
                Ok(())
            }

            fn pop(
                &mut self,
                prefix: &[u8],
                direction: Direction,
                _: &mut Option<Vec<u8>>,
                sum: &mut Sum,
            ) -> StoreResult {
                let row = match direction {
                    Direction::Forward => self.pop_first(prefix)?,
                    Direction::Backward => self.pop_last(prefix)?,
                };
                let (key, value) = row.ok_or(NO_ROW)?;
                sum.add_row(&key, &value);
                Ok(())
            }

            fn delete_every_second(&mut self, sum: &mut Sum) -> StoreResult {
                for (at, row) in self.iter().enumerate() {
                    let (key, value) = row?;
                    sum.add_row(&key, &value);
                    if at % 2 == 0 {
                        self.delete(&key);
                    }
                }
                Ok(())
            }
        }
    };
}

transactional!(pentad_any, add_by_cursor);
transactional!(pentad_engine, add_by_visit);
