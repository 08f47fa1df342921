//! The calls that every compared store has: batches, single rows and ranges. The workloads are generic over
//! [`Engine`], so they make no dynamic call.

use std::path::PathBuf;

use crate::data::{DataSet, Sum};

/// The result of a store's call, with the store's own error.
pub(crate) type StoreResult<T = ()> = Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// When a commit reaches the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Durability {
    /// Not before [`Engine::sync`].
    Unsynced,
    /// Before it returns.
    Durable,
}

/// Where a store lies and what it will be used for.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    /// A directory of its own, which exists.
    pub(crate) directory: PathBuf,
    /// The data set, for stores that size a cache or a map by it.
    pub(crate) data: DataSet,
    pub(crate) durability: Durability,
    /// Whether no change log is kept, where a store could keep one.
    pub(crate) retention_off: bool,
    /// Whether to compress everything with LZ4.
    pub(crate) compressed: bool,
}

/// A capability that some stores lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ability {
    /// Rows in order of their keys.
    Order,
    /// One put that is durable when it returns.
    DurablePut,
    /// A second open in one process.
    Reopen,
}

/// Which way a range goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

/// An open store. Threads share it.
pub(crate) trait Engine: Sized + Send + Sync {
    /// The settings, in one sentence or two, for the report.
    const SETTINGS: &'static str;
    /// Whether it follows [`Place::compressed`].
    const COMPRESSES: bool = false;

    type Reader<'a>: Reader
    where
        Self: 'a;

    /// Opens the store at a place; creates it when the directory is empty.
    fn open(place: &Place) -> StoreResult<Self>;

    fn close(self) -> StoreResult;

    /// A view of what is written by now, cheap enough to take one for each operation of a mixed load.
    fn reader(&self) -> StoreResult<Self::Reader<'_>>;

    /// Writes all rows in one commit.
    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> StoreResult;

    /// Writes one row in a commit of its own.
    fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
        self.put_batch(&[(key, value)])
    }

    /// Writes one row in a commit that is on the disk when this returns. The place must be [`Durability::Durable`].
    fn put_durable(&self, key: &[u8], value: &[u8]) -> StoreResult {
        self.put(key, value)
    }

    /// Makes everything written by now durable.
    fn sync(&self) -> StoreResult;

    /// Makes the files as small as it can. Does nothing in a store without such a call.
    fn compact(&mut self) -> StoreResult {
        Ok(())
    }

    /// Why the store cannot do something; `None` when it can.
    fn lacks(_ability: Ability) -> Option<&'static str> {
        None
    }
}

/// The read handle of one thread.
pub(crate) trait Reader {
    /// Adds the value of `key` to `sum`; false when there is none.
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult<bool>;

    /// Adds keys and values of at most `rows_max` rows to `sum`, beginning with `from` or the outermost; returns
    /// their number.
    fn scan(
        &self,
        from: Option<&[u8]>,
        direction: Direction,
        rows_max: usize,
        sum: &mut Sum,
    ) -> StoreResult<u64>;
}
