//! simd-r-drive, which inspired two of Pentad's interfaces.
//!
//! It has no settings. It never syncs by itself, so the adapter syncs its file where a workload asks for it, through a
//! handle of its own. It finds keys by a 64-bit hash and a 16-bit tag of that same hash and does not keep them, and it has
//! no order. Dead entries stay until a compaction is asked for that nobody else may read during; it is not asked for here.

use std::fs::{File, OpenOptions};

use simd_r_drive::DataStore;
use simd_r_drive::traits::{DataStoreReader, DataStoreWriter};

use super::{Ability, Direction, Engine, Place, Reader, StoreResult};
use crate::data::Sum;
use crate::error::Error;

const NO_ORDER: &str = "keeps neither keys nor an order";

pub(crate) struct SimdRDrive {
    store: DataStore,
    file: File,
}

impl Engine for SimdRDrive {
    const SETTINGS: &'static str = "it has none; it never syncs, so fdatasync on its file is added where a workload asks \
                                    for durability";

    type Reader<'a> = &'a DataStore;

    fn open(place: &Place) -> StoreResult<Self> {
        let path = place.directory.join("store.bin");
        let store = DataStore::open(&path)?;
        let file = OpenOptions::new().append(true).open(&path).map_err(Error::file(&path))?;
        Ok(Self { store, file })
    }

    fn close(self) -> StoreResult {
        drop(self.store);
        Ok(())
    }

    fn reader(&self) -> StoreResult<Self::Reader<'_>> {
        Ok(&self.store)
    }

    fn put_batch(&self, rows: &[(&[u8], &[u8])]) -> StoreResult {
        self.store.batch_write(rows)?;
        Ok(())
    }

    fn put(&self, key: &[u8], value: &[u8]) -> StoreResult {
        self.store.write(key, value)?;
        Ok(())
    }

    fn put_durable(&self, key: &[u8], value: &[u8]) -> StoreResult {
        self.put(key, value)?;
        self.sync()
    }

    fn sync(&self) -> StoreResult {
        Ok(self.file.sync_data()?)
    }

    fn lacks(ability: Ability) -> Option<&'static str> {
        (ability == Ability::Order).then_some(NO_ORDER)
    }
}

impl Reader for &DataStore {
    fn get(&self, key: &[u8], sum: &mut Sum) -> StoreResult<bool> {
        let entry = self.read(key)?;
        Ok(entry.map(|entry| sum.add(&entry)).is_some())
    }

    fn scan(&self, _: Option<&[u8]>, _: Direction, _: usize, _: &mut Sum) -> StoreResult<u64> {
        Err(NO_ORDER.into())
    }
}
