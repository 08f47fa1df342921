//! Reads and writes of a cluster, of one of its namespaces, or of one of its older states.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use pentad_client::wire::DescribeResponse;
use pentad_client::{Client, Failure, Keys, View, Within};
use pyo3::PyResult;

use super::backup;
use super::connection::Connection;
use super::rows::ClusterRows;
use super::transaction::ClusterTransaction;
use super::watch::ClusterWatch;
use crate::arguments::{Bounds, Key};
use crate::batch_contents::{Contents, Outcome, foreign};
use crate::buffer::Data;
use crate::chunk::{Rows, Selection};
use crate::errors::{ClosedError, UnsupportedError};
use crate::fork::OfProcess;
use crate::info::{BackupInfo, EntryInfo, time_of};
use crate::keyspace::{Reading, Tell, Transacting, WatchRequest, Watching, Writing};

/// A keyspace of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct ClusterKeyspace {
    connection: Arc<OfProcess<Connection>>,
    /// Empty for the default keyspace.
    namespace: String,
    /// The state that is read; `None` for the present one.
    at: Option<View>,
    /// Whether this view of an older state was closed.
    is_closed: Arc<AtomicBool>,
}

/// The keys of a keyspace.
pub(super) type NamespaceKeys<'a> = Keys<Within<'a, &'a Client>>;

impl ClusterKeyspace {
    pub(crate) fn new(connection: Connection) -> Self {
        Self {
            connection: Arc::new(OfProcess::new(connection)),
            namespace: String::new(),
            at: None,
            is_closed: Arc::default(),
        }
    }

    pub(super) fn connection(&self) -> PyResult<&Connection> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(ClosedError::new_err("the snapshot is closed"));
        }
        self.connection.get()
    }

    pub(super) fn shared_connection(&self) -> Arc<OfProcess<Connection>> {
        Arc::clone(&self.connection)
    }

    pub(super) fn namespace_name(&self) -> &str {
        &self.namespace
    }

    /// Makes a call and waits for it.
    pub(super) fn call<'a, T, F>(&'a self, call: impl FnOnce(NamespaceKeys<'a>) -> F) -> PyResult<T>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let connection = self.connection()?;
        let mut keys = connection.client().keys();
        if let Some(view) = self.at {
            keys = keys.in_view(view);
        }
        connection.wait(call(keys.in_namespace(&self.namespace)))
    }

    /// The same keyspace in a fixed state.
    fn in_view(&self, view: View) -> Self {
        Self { at: Some(view), is_closed: Arc::default(), ..self.clone() }
    }

    /// The same keyspace, fixed in its present state.
    fn snapshot(&self) -> PyResult<Self> {
        Ok(self.in_view(self.call(async |keys| keys.view().await)?))
    }
}

pub(super) fn info_of(info: &DescribeResponse) -> EntryInfo {
    EntryInfo {
        size: info.value_bytes,
        sequence: info.modified_sequence,
        created: info.created_sequence,
        versions: info.versions,
        deadline: info.deadline_ns.map(time_of),
    }
}

impl Reading for ClusterKeyspace {
    fn get(&self, key: &[u8]) -> PyResult<Option<Data>> {
        Ok(self.call(async |keys| keys.get(key).await)?.map(Data::Sent))
    }

    fn get_many(&self, keys: &[Key]) -> PyResult<Vec<Option<Data>>> {
        let wanted = keys.iter().map(|key| Bytes::copy_from_slice(key.as_ref())).collect();
        let values = self.call(async |keys| keys.get_many(wanted).await)?;
        Ok(values.into_iter().map(|value| value.map(Data::Sent)).collect())
    }

    fn contains(&self, key: &[u8]) -> PyResult<bool> {
        Ok(self.info(key)?.is_some())
    }

    fn info(&self, key: &[u8]) -> PyResult<Option<EntryInfo>> {
        Ok(self.call(async |keys| keys.describe(key).await)?.as_ref().map(info_of))
    }

    fn count(&self, bounds: &Bounds) -> PyResult<u64> {
        self.call(async |keys| keys.count(bounds.of_cluster()).await)
    }

    fn length(&self) -> PyResult<u64> {
        match self.at {
            Some(_) => self.count(&Bounds::all()),
            None => Ok(self.call(async |keys| keys.extent().await)?.live_keys),
        }
    }

    fn rows(&self, bounds: Bounds, selection: Selection) -> PyResult<Box<dyn Rows>> {
        self.connection()?;
        Ok(Box::new(ClusterRows::new(Arc::new(self.clone()), &bounds, selection)))
    }

    fn sequence(&self) -> PyResult<u64> {
        match self.at {
            Some(view) => Ok(view.sequence()),
            None => Ok(self.call(async |keys| keys.extent().await)?.sequence),
        }
    }

    fn close(&self) -> PyResult<()> {
        match self.at {
            Some(_) => self.is_closed.store(true, Ordering::Relaxed),
            // A namespace stays open as long as its store.
            None if !self.namespace.is_empty() => {}
            None => self.connection.get()?.close(),
        }
        Ok(())
    }

    fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed) || self.connection.get().is_ok_and(Connection::is_closed)
    }
}

impl Writing for ClusterKeyspace {
    fn batch(&self) -> Contents {
        Contents::Cluster(pentad_client::Batch::new())
    }

    fn commit(&self, batch: Contents) -> PyResult<Outcome> {
        let batch = batch.into_cluster()?;
        let result = self.call(async |keys| keys.commit(batch).await)?;
        Ok(Outcome {
            is_applied: result.applied,
            sequence: result.sequence,
            deleted: result.deleted,
            counter: result.counter,
            renewed: result.renewed,
            previous: result.previous.into_iter().map(|previous| previous.value).collect(),
        })
    }

    fn enter(&self, batch: &mut Contents) -> PyResult<()> {
        match batch {
            Contents::Cluster(batch) => {
                batch.in_namespace(&self.namespace);
                Ok(())
            }
            Contents::Local(_) => Err(foreign()),
        }
    }

    fn view(&self, sequence: Option<u64>) -> PyResult<Arc<dyn Reading>> {
        let Some(sequence) = sequence else { return Ok(Arc::new(self.snapshot()?)) };
        let view = self.in_view(View::of_commit(sequence));
        // A commit that is not retained is refused now, and not at the first read.
        view.contains(b"")?;
        Ok(Arc::new(view))
    }

    fn transaction(&self) -> PyResult<Box<dyn Transacting>> {
        Ok(Box::new(ClusterTransaction::new(self.snapshot()?)))
    }

    fn watch(&self, request: WatchRequest) -> PyResult<Box<dyn Watching>> {
        Ok(Box::new(ClusterWatch::begin(self, request)?))
    }

    fn namespace(&self, name: &str) -> PyResult<Arc<dyn Writing>> {
        let connection = self.connection()?;
        connection.wait(connection.client().keys().make_namespace(name))?;
        Ok(Arc::new(Self { namespace: name.to_owned(), ..self.clone() }))
    }

    fn namespaces(&self) -> PyResult<Vec<String>> {
        let connection = self.connection()?;
        Ok(connection.wait(connection.client().keys().namespaces())?.names)
    }

    fn drop_namespace(&self, name: &str) -> PyResult<bool> {
        let connection = self.connection()?;
        connection.wait(connection.client().keys().drop_namespace(name))
    }

    fn backup(&self, to: &Path, tell: &mut Tell<'_>) -> PyResult<BackupInfo> {
        backup::take(self.connection()?, to, tell)
    }

    fn place(&self) -> String {
        self.connection.get().map_or_else(
            |_| "of another process".to_owned(),
            |connection| connection.client().addresses().join(","),
        )
    }

    fn local(&self) -> PyResult<&pentad_engine::Store> {
        Err(UnsupportedError::new_err(
            "this is about the files of a store on this machine; the nodes of a cluster look after their own",
        ))
    }
}
