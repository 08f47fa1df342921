//! Pentad through the blocking `Store` of `pentad-any`, with the settings of [the engine](super::pentad_engine).

use pentad_any::{Batch, Bytes, LocalOptions, Options, Store};

use super::pentad_engine::options;
use super::{Direction, Engine, PentadEngine, Place, Reader};
use crate::data::Sum;
use crate::error::{During, Result};

const NAME: &str = "pentad";

/// An open store.
pub(crate) struct Pentad {
    store: Store,
}

impl Engine for Pentad {
    const SETTINGS: &'static str = PentadEngine::SETTINGS;
    const COMPRESSES: bool = true;

    type Reader<'a> = &'a Store;

    fn open(place: &Place) -> Result<Self> {
        let options = Options::new().directory(LocalOptions::new().engine(options(place)));
        let store = Store::open_with(place.directory.as_path(), &options).during(NAME, "opening")?;
        Ok(Self { store })
    }

    fn close(self) -> Result<()> {
        self.store.close().during(NAME, "closing")
    }

    fn reader(&self) -> Result<Self::Reader<'_>> {
        Ok(&self.store)
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> Result<()> {
        let mut batch = Batch::new();
        for (key, value) in rows {
            batch.put(key, value);
        }
        self.store.commit(batch).map(drop).during(NAME, "committing")
    }

    fn put(&self, key: &[u8], value: &[u8]) -> Result<()> {
        self.store.put(key, value).map(drop).during(NAME, "putting")
    }

    fn put_durable(&self, key: &[u8], value: &[u8]) -> Result<()> {
        self.put(key, value)
    }

    fn sync(&self) -> Result<()> {
        self.store.sync().during(NAME, "syncing")
    }

    fn compact(&mut self) -> Result<()> {
        self.store.compact().during(NAME, "compacting")
    }
}

impl Reader for &Store {
    fn get(&mut self, key: &[u8], sum: &mut Sum) -> Result<bool> {
        Ok(Store::get(self, key).during(NAME, "getting")?.map(|value| sum.add(&value)).is_some())
    }

    fn scan(
        &mut self,
        from: Option<&[u8]>,
        direction: Direction,
        rows_max: usize,
        sum: &mut Sum,
    ) -> Result<u64> {
        let range = match (from, direction) {
            (None, _) => self.iter(),
            (Some(key), Direction::Forward) => self.range(key..),
            (Some(key), Direction::Backward) => self.range(..=key),
        };
        let add = |rows, row: pentad_any::Result<(Bytes, Bytes)>| {
            let (key, value) = row.during(NAME, "reading a range")?;
            sum.add_row(&key, &value);
            Ok(rows + 1)
        };
        match direction {
            Direction::Forward => range.take(rows_max).try_fold(0, add),
            Direction::Backward => range.rev().take(rows_max).try_fold(0, add),
        }
    }
}
