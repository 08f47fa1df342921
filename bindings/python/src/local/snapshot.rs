//! Reads of a snapshot.

use std::sync::{Arc, PoisonError, RwLock};

use pentad_engine::Snapshot;
use pyo3::PyResult;

use super::keyspace::info_of;
use super::rows::LocalRows;
use crate::arguments::{Bounds, Key};
use crate::buffer::Data;
use crate::chunk::{Rows, Selection};
use crate::errors::{ClosedError, of_engine};
use crate::fork::OfProcess;
use crate::info::EntryInfo;
use crate::keyspace::Reading;

/// A snapshot, until it is closed.
pub(super) struct LocalSnapshot {
    snapshot: RwLock<Option<Arc<OfProcess<Snapshot>>>>,
}

impl LocalSnapshot {
    pub(super) fn new(snapshot: Snapshot) -> Self {
        Self { snapshot: RwLock::new(Some(Arc::new(OfProcess::new(snapshot)))) }
    }

    fn read<T>(&self, read: impl FnOnce(&Snapshot) -> pentad_engine::Result<T>) -> PyResult<T> {
        let held = self.snapshot.read().unwrap_or_else(PoisonError::into_inner).clone();
        let held = held.ok_or_else(|| ClosedError::new_err("the snapshot is closed"))?;
        read(held.get()?).map_err(of_engine)
    }
}

impl Reading for LocalSnapshot {
    fn get(&self, key: &[u8]) -> PyResult<Option<Data>> {
        let value = self.read(|snapshot| snapshot.get(key))?.map(Data::Stored);
        Ok(value.inspect(Data::touch))
    }

    fn get_many(&self, keys: &[Key]) -> PyResult<Vec<Option<Data>>> {
        let values = self.read(|snapshot| snapshot.get_many(keys))?;
        Ok(values.into_iter().map(|value| value.map(Data::Stored).inspect(Data::touch)).collect())
    }

    fn contains(&self, key: &[u8]) -> PyResult<bool> {
        Ok(self.read(|snapshot| snapshot.entry_info(key))?.is_some())
    }

    fn info(&self, key: &[u8]) -> PyResult<Option<EntryInfo>> {
        self.read(|snapshot| {
            Ok(snapshot.entry_info(key)?.map(|info| info_of(info, |at| snapshot.to_wall_time(at))))
        })
    }

    fn count(&self, bounds: &Bounds) -> PyResult<u64> {
        self.read(|snapshot| snapshot.count::<&[u8]>(bounds.of_engine()))
    }

    fn length(&self) -> PyResult<u64> {
        self.count(&Bounds::all())
    }

    fn rows(&self, bounds: Bounds, selection: Selection) -> PyResult<Box<dyn Rows>> {
        let snapshot = self.read(|snapshot| Ok(snapshot.clone()))?;
        Ok(Box::new(LocalRows::new(snapshot, bounds, selection)))
    }

    fn sequence(&self) -> PyResult<u64> {
        self.read(|snapshot| Ok(snapshot.sequence().0))
    }

    fn close(&self) -> PyResult<()> {
        drop(self.snapshot.write().unwrap_or_else(PoisonError::into_inner).take());
        Ok(())
    }

    fn is_closed(&self) -> bool {
        self.snapshot.read().unwrap_or_else(PoisonError::into_inner).is_none()
    }
}
