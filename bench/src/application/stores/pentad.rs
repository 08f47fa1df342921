//! Pentad, through `pentad-any` and through the engine. Only the durability differs from the defaults.

use std::ops::ControlFlow;
use std::path::Path;

use pentad_engine::{Durability, Options};

use super::{NO_ROW, Snapshot, Store, StoreResult, Transaction, add_rows};
use crate::data::Sum;
use crate::engines::Direction;

pub(super) struct Pentad<S> {
    store: S,
    engine: pentad_engine::Store,
}

pub(super) fn open_any(directory: &Path, is_durable: bool) -> StoreResult<Pentad<pentad_any::Store>> {
    let backend = pentad_any::LocalOptions::new().engine(options(is_durable)).open(directory)?;
    Ok(Pentad { store: pentad_any::Store::new(backend.keyspace()), engine: backend.store().clone() })
}

pub(super) fn open_engine(directory: &Path, is_durable: bool) -> StoreResult<Pentad<pentad_engine::Store>> {
    let engine = options(is_durable).open(directory)?;
    Ok(Pentad { store: engine.clone(), engine })
}

fn options(is_durable: bool) -> Options {
    Options::new().durability(if is_durable { Durability::Disk } else { Durability::Os })
}

fn add_by_cursor(range: pentad_any::Range, rows_max: usize, sum: &mut Sum) -> StoreResult {
    let mut cursor = range.cursor();
    for _ in 0..rows_max {
        let Some((key, value)) = cursor.next()? else { break };
        sum.add_row(key, value);
    }
    Ok(())
}

fn add_by_visit(range: pentad_engine::Range, mut rows_left: usize, sum: &mut Sum) -> StoreResult {
    range.visit(|key, value| {
        sum.add_row(key, value);
        rows_left -= 1;
        if rows_left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    Ok(())
}

/// Both crates have calls of the same names, but share no trait.
macro_rules! adapter {
    ($library:ident, $add_lent:ident) => {
        impl Store for Pentad<$library::Store> {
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
                add_rows(self.store.prefix(prefix).take(rows_max), sum)
            }

            fn len(&self) -> StoreResult<u64> {
                Ok(self.store.snapshot()?.count::<&[u8]>(..)?)
            }

            fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult {
                sum.add(&self.store.get(key)?.ok_or(NO_ROW)?);
                Ok(())
            }

            fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
                self.store.put(key, value)?;
                Ok(())
            }

            fn engine(&self) -> Option<&pentad_engine::Store> {
                Some(&self.engine)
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

adapter!(pentad_any, add_by_cursor);
adapter!(pentad_engine, add_by_visit);
