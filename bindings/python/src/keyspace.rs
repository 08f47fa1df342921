//! The operations on keys that a store on this machine and a cluster have in common.
//!
//! Invariant: the methods may wait, so they are called by threads that are not attached to the interpreter. Those of a
//! cluster look for signals while they wait.

use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use pyo3::PyResult;

use crate::arguments::{Bounds, Key, Value};
use crate::batch_contents::{Contents, Outcome};
use crate::buffer::Data;
use crate::chunk::{Rows, Selection};
use crate::info::{BackupInfo, EntryInfo};

/// Reads of the present state, or of a snapshot.
pub(crate) trait Reading: Send + Sync {
    fn get(&self, key: &[u8]) -> PyResult<Option<Data>>;
    /// The values in the order of the keys, all from one view.
    fn get_many(&self, keys: &[Key]) -> PyResult<Vec<Option<Data>>>;
    fn contains(&self, key: &[u8]) -> PyResult<bool>;
    fn info(&self, key: &[u8]) -> PyResult<Option<EntryInfo>>;
    /// The number of keys in a range.
    fn count(&self, bounds: &Bounds) -> PyResult<u64>;
    /// The number of keys.
    fn length(&self) -> PyResult<u64>;
    fn rows(&self, bounds: Bounds, selection: Selection) -> PyResult<Box<dyn Rows>>;
    /// The last commit that the reads see.
    fn sequence(&self) -> PyResult<u64>;
    /// Ends the reads.
    fn close(&self) -> PyResult<()>;
    /// Whether the reads have ended.
    fn is_closed(&self) -> bool;
}

/// Reads and writes.
pub(crate) trait Writing: Reading {
    /// An empty batch for [`Writing::commit`].
    fn batch(&self) -> Contents;
    fn commit(&self, batch: Contents) -> PyResult<Outcome>;
    /// Directs the following operations of a batch to this keyspace.
    fn enter(&self, batch: &mut Contents) -> PyResult<()>;
    /// The state as of a commit, or the present one.
    fn view(&self, sequence: Option<u64>) -> PyResult<Arc<dyn Reading>>;
    fn transaction(&self) -> PyResult<Box<dyn Transacting>>;
    fn watch(&self, request: WatchRequest) -> PyResult<Box<dyn Watching>>;
    /// A namespace, which is created if it does not exist.
    fn namespace(&self, name: &str) -> PyResult<Arc<dyn Writing>>;
    fn namespaces(&self) -> PyResult<Vec<String>>;
    fn drop_namespace(&self, name: &str) -> PyResult<bool>;
    /// Takes a backup into a directory. `tell` gets the bytes done and in total, and can stop the work.
    fn backup(&self, to: &Path, tell: &mut Tell<'_>) -> PyResult<BackupInfo>;
    /// The directory, or the addresses of the nodes.
    fn place(&self) -> String;
    /// The store itself, if it is on this machine.
    fn local(&self) -> PyResult<&pentad_engine::Store>;
}

/// Gets the bytes done and in total.
pub(crate) type Tell<'a> = dyn FnMut(u64, u64) -> ControlFlow<()> + Send + 'a;

/// A transaction: reads that have to hold until its writes are committed.
pub(crate) trait Transacting: Send + Sync {
    fn get(&mut self, key: &[u8]) -> PyResult<Option<Data>>;
    fn put(&mut self, key: &[u8], value: Value, ttl: Option<Duration>) -> PyResult<()>;
    fn delete(&mut self, key: &[u8]) -> PyResult<()>;
    fn rows(&mut self, bounds: &Bounds) -> PyResult<Box<dyn Rows>>;
    /// Commits; returns the sequence if anything was written.
    fn commit(self: Box<Self>) -> PyResult<Option<u64>>;
}

/// The keys of a watch, and where it begins.
#[derive(Clone, Debug)]
pub(crate) struct WatchRequest {
    pub(crate) filter: WatchedKeys,
    /// The first commit to report; `None` for new ones only.
    pub(crate) start: Option<u64>,
    pub(crate) with_previous: bool,
}

/// Which keys a watch reports.
#[derive(Clone, Debug)]
pub(crate) enum WatchedKeys {
    All,
    Key(Vec<u8>),
    Prefix(Vec<u8>),
}

/// A stream of changes.
pub(crate) trait Watching: Send {
    /// Waits for the next event, but no longer than `time`.
    fn next(&mut self, time: Duration) -> PyResult<Option<WatchedEvent>>;
    /// Whether there will be no further event.
    fn is_over(&self) -> bool;
    /// The commit at which a later watch continues.
    fn resume_at(&self) -> Option<u64>;
}

/// A commit, or the expiry of a key.
#[derive(Debug)]
pub(crate) struct WatchedEvent {
    pub(crate) sequence: u64,
    /// Nanoseconds since 1970-01-01 UTC.
    pub(crate) time_ns: u64,
    pub(crate) changes: Vec<WatchedChange>,
}

impl WatchedEvent {
    /// The expiry of a key, which follows the commit `sequence`.
    pub(crate) fn expired(key: Vec<u8>, deadline_ns: u64, sequence: u64) -> Self {
        let (value, previous, deadline) = (None, None, Some(deadline_ns));
        let change = WatchedChange { kind: ChangeKind::Expire, key, value, previous, deadline_ns: deadline };
        Self { sequence, time_ns: deadline_ns, changes: vec![change] }
    }
}

/// A change of one key.
#[derive(Debug)]
pub(crate) struct WatchedChange {
    pub(crate) kind: ChangeKind,
    pub(crate) key: Vec<u8>,
    pub(crate) value: Option<Data>,
    pub(crate) previous: Option<Data>,
    pub(crate) deadline_ns: Option<u64>,
}

/// The kind of change to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeKind {
    Put,
    Delete,
    Expire,
}
