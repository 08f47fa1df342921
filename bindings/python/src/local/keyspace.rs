//! Reads and writes of a store, or of one of its namespaces.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;

use pentad_engine::{Progress, Sequence, Store, Timestamp};
use pyo3::PyResult;

use super::rows::LocalRows;
use super::snapshot::LocalSnapshot;
use super::transaction::LocalTransaction;
use super::watch::LocalWatch;
use crate::arguments::{Bounds, Key};
use crate::batch_contents::{Contents, Outcome, foreign};
use crate::buffer::Data;
use crate::chunk::{Rows, Selection};
use crate::errors::of_engine;
use crate::fork::OfProcess;
use crate::info::{BackupInfo, EntryInfo, time_of};
use crate::keyspace::{Reading, Tell, Transacting, WatchRequest, Watching, Writing};

/// A handle of a store.
pub(crate) struct LocalKeyspace {
    store: OfProcess<Store>,
}

impl LocalKeyspace {
    pub(crate) fn new(store: Store) -> Self {
        Self { store: OfProcess::new(store) }
    }

    /// Whether this process has opened the store.
    pub(crate) fn is_of_this_process(&self) -> bool {
        self.store.is_here()
    }
}

pub(super) fn info_of(
    info: pentad_engine::EntryInfo,
    to_wall_time: impl FnOnce(Timestamp) -> Timestamp,
) -> EntryInfo {
    EntryInfo {
        size: info.length,
        sequence: info.sequence.0,
        created: info.created.map(|created| created.0),
        versions: info.versions,
        deadline: info.deadline.map(|deadline| time_of(to_wall_time(deadline).0)),
    }
}

impl Reading for LocalKeyspace {
    fn get(&self, key: &[u8]) -> PyResult<Option<Data>> {
        let value = self.store.get()?.get(key).map_err(of_engine)?.map(Data::Stored);
        Ok(value.inspect(Data::touch))
    }

    fn get_many(&self, keys: &[Key]) -> PyResult<Vec<Option<Data>>> {
        let values = self.store.get()?.get_many(keys).map_err(of_engine)?;
        Ok(values.into_iter().map(|value| value.map(Data::Stored).inspect(Data::touch)).collect())
    }

    fn contains(&self, key: &[u8]) -> PyResult<bool> {
        self.store.get()?.contains_key(key).map_err(of_engine)
    }

    fn info(&self, key: &[u8]) -> PyResult<Option<EntryInfo>> {
        let store = self.store.get()?;
        Ok(store.entry_info(key).map_err(of_engine)?.map(|info| info_of(info, |at| store.to_wall_time(at))))
    }

    fn count(&self, bounds: &Bounds) -> PyResult<u64> {
        let snapshot = self.store.get()?.snapshot().map_err(of_engine)?;
        snapshot.count::<&[u8]>(bounds.of_engine()).map_err(of_engine)
    }

    fn length(&self) -> PyResult<u64> {
        let store = self.store.get()?;
        // `len` counts in a closed store too; a user of a closed one has made a mistake.
        store.contains_key(b"").map_err(of_engine)?;
        Ok(store.len())
    }

    fn rows(&self, bounds: Bounds, selection: Selection) -> PyResult<Box<dyn Rows>> {
        let snapshot = self.store.get()?.snapshot().map_err(of_engine)?;
        Ok(Box::new(LocalRows::new(snapshot, bounds, selection)))
    }

    fn sequence(&self) -> PyResult<u64> {
        Ok(self.store.get()?.sequence().0)
    }

    fn close(&self) -> PyResult<()> {
        let store = self.store.get()?;
        // A namespace stays open as long as its store.
        if !store.same_keyspace(&store.own_keyspace()) {
            return Ok(());
        }
        store.close().map_err(of_engine)
    }

    fn is_closed(&self) -> bool {
        self.store.get().is_ok_and(|store| store.contains_key(b"").is_err())
    }
}

impl Writing for LocalKeyspace {
    fn batch(&self) -> Contents {
        Contents::Local(pentad_engine::Batch::new())
    }

    fn commit(&self, batch: Contents) -> PyResult<Outcome> {
        let outcome = self.store.get()?.commit(batch.into_local()?).map_err(of_engine)?;
        Ok(Outcome {
            is_applied: outcome.applied,
            sequence: outcome.sequence.map(|sequence| sequence.0),
            deleted: outcome.deleted,
            counter: outcome.counter,
            renewed: outcome.renewed,
            previous: outcome.previous,
        })
    }

    fn enter(&self, batch: &mut Contents) -> PyResult<()> {
        match batch {
            Contents::Local(batch) => {
                batch.in_namespace(self.store.get()?);
                Ok(())
            }
            Contents::Cluster(_) => Err(foreign()),
        }
    }

    fn view(&self, sequence: Option<u64>) -> PyResult<Arc<dyn Reading>> {
        let store = self.store.get()?;
        let snapshot = match sequence {
            Some(sequence) => store.at(Sequence(sequence)),
            None => store.snapshot(),
        };
        Ok(Arc::new(LocalSnapshot::new(snapshot.map_err(of_engine)?)))
    }

    fn transaction(&self) -> PyResult<Box<dyn Transacting>> {
        let transaction = self.store.get()?.transaction().map_err(of_engine)?;
        Ok(Box::new(LocalTransaction::new(transaction)))
    }

    fn watch(&self, request: WatchRequest) -> PyResult<Box<dyn Watching>> {
        Ok(Box::new(LocalWatch::begin(self.store.get()?, request)?))
    }

    fn namespace(&self, name: &str) -> PyResult<Arc<dyn Writing>> {
        Ok(Arc::new(Self::new(self.store.get()?.namespace(name).map_err(of_engine)?)))
    }

    fn namespaces(&self) -> PyResult<Vec<String>> {
        Ok(self.store.get()?.namespaces())
    }

    fn drop_namespace(&self, name: &str) -> PyResult<bool> {
        self.store.get()?.drop_namespace(name).map_err(of_engine)
    }

    fn backup(&self, to: &Path, tell: &mut Tell<'_>) -> PyResult<BackupInfo> {
        let mut progress = |done: Progress| -> ControlFlow<()> { tell(done.done_bytes, done.total_bytes) };
        let report = self.store.get()?.backup(to, &mut progress).map_err(of_engine)?;
        Ok(report.backup.into())
    }

    fn place(&self) -> String {
        self.store
            .get()
            .map_or_else(|_| "of another process".to_owned(), |store| store.path().display().to_string())
    }

    fn local(&self) -> PyResult<&Store> {
        self.store.get()
    }
}
