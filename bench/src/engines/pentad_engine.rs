//! Pentad through its own engine interface.
//!
//! Defaults, with these exceptions. Workloads that say "nothing durable until the end" commit at durability `Os` and end
//! with one `sync`; durable puts use the default, `Disk`. Where a workload overwrites, retention is off
//! (`Retention::Commits(0)`), because the other stores keep no change log either.

use std::ops::ControlFlow;

use pentad_engine::{Batch, Compression, Durability, Options, Retention, Store};

use super::{Direction, Engine, Place, Reader};
use crate::data::Sum;
use crate::error::{During, Result};

const NAME: &str = "engine";

/// An open store.
#[derive(Debug)]
pub(crate) struct PentadEngine {
    store: Store,
}

/// Reads the present; a store needs no transaction for it.
#[derive(Debug)]
pub(crate) struct PentadReader<'a> {
    store: &'a Store,
}

pub(super) fn options(place: &Place) -> Options {
    let durability = if place.durable { Durability::Disk } else { Durability::Os };
    let mut options = Options::new().durability(durability);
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

impl Engine for PentadEngine {
    const SETTINGS: &'static str = "defaults; durability Os with one sync at the end where nothing has to be durable \
                                    before, else Disk; retention off in `large` and where rows are overwritten";
    const COMPRESSES: bool = true;

    type Reader<'a> = PentadReader<'a>;

    fn open(place: &Place) -> Result<Self> {
        let store = options(place).open(&place.directory).during(NAME, "opening")?;
        Ok(Self { store })
    }

    fn close(self) -> Result<()> {
        self.store.close().during(NAME, "closing")
    }

    fn reader(&self) -> Result<Self::Reader<'_>> {
        Ok(PentadReader { store: &self.store })
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> Result<()> {
        let mut batch = Batch::new();
        batch.put_all(rows);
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
        self.store.compact().map(drop).during(NAME, "compacting")
    }
}

impl Reader for PentadReader<'_> {
    fn get(&mut self, key: &[u8], sum: &mut Sum) -> Result<bool> {
        let found = self.store.with_value(key, |value| sum.add(value)).during(NAME, "getting")?;
        Ok(found.is_some())
    }

    fn scan(
        &mut self,
        from: Option<&[u8]>,
        direction: Direction,
        rows_max: usize,
        sum: &mut Sum,
    ) -> Result<u64> {
        let range = match (from, direction) {
            (None, _) => self.store.range::<&[u8]>(..),
            (Some(key), Direction::Forward) => self.store.range(key..),
            (Some(key), Direction::Backward) => self.store.range(..=key),
        };
        let mut rows = 0;
        let add = |key: &[u8], value: &[u8]| {
            sum.add(key);
            sum.add(value);
            rows += 1;
            if rows == rows_max { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        if rows_max > 0 {
            match direction {
                Direction::Forward => range.visit(add),
                Direction::Backward => range.visit_back(add),
            }
            .during(NAME, "reading a range")?;
        }
        let rows = rows as u64;
        Ok(rows)
    }
}
