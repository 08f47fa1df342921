//! `Source`: the state that a reader shows, either the current one or a snapshot.
//!
//! Reads of the current state of a directory go straight to the engine where a view would cost more than the
//! read.
//!
//! Invariant: the methods may wait, so only threads that are not attached to the interpreter call them.

use std::sync::{Arc, PoisonError, RwLock};

use pentad_keyspace::tables::{CATALOG, Tables, plain_view};
use pentad_keyspace::{
    At, Bytes, Consistency::Linearizable, ErrorKind, Info, KeyRange, Lookup, Scan, Values, View,
};
use pentad_local_backend::DirectoryView;
use pyo3::PyResult;

use crate::arguments::Key;
use crate::errors::{ClosedError, of_engine};
use crate::handle::{Handle, Place};
use crate::process::fork::OfProcess;
use crate::process::interrupt::wait;
use crate::rows::Rows;

/// An event loop verifies and copies at most this many bytes in one read.
const QUICK_BYTES_MAX: u64 = 256 << 10;

/// The view of a snapshot; `None` when the snapshot is closed.
type Held = RwLock<Option<Arc<dyn View>>>;

/// The reads of a store or of a snapshot.
pub(crate) struct Source {
    snapshot: Option<OfProcess<Held>>,
    pub(crate) handle: Arc<Handle>,
    /// The namespace that a snapshot reads, if it is not that of `handle`.
    namespace: Option<String>,
}

impl Source {
    pub(crate) fn present(handle: Arc<Handle>) -> Self {
        Self { snapshot: None, handle, namespace: None }
    }

    pub(crate) fn snapshot(handle: Arc<Handle>, at: At) -> PyResult<Self> {
        let view = wait(handle.keyspace()?.view(at))?;
        Ok(Self::of_view(handle, view))
    }

    fn of_view(handle: Arc<Handle>, view: Arc<dyn View>) -> Self {
        handle.snapshots().register(&view);
        Self { snapshot: Some(OfProcess::new(RwLock::new(Some(view)))), handle, namespace: None }
    }

    /// The same state of another namespace, if that exists.
    pub(crate) fn namespace(&self, name: &str) -> PyResult<Option<Self>> {
        let view = wait(self.view()?.namespace(name))?;
        Ok(view.map(|view| Self {
            namespace: Some(name.to_owned()),
            ..Self::of_view(Arc::clone(&self.handle), view)
        }))
    }

    pub(crate) fn view(&self) -> PyResult<Arc<dyn View>> {
        let keyspace = self.handle.keyspace()?;
        let Some(held) = &self.snapshot else { return wait(keyspace.view(At::NOW)) };
        let view = held.get()?.read().unwrap_or_else(PoisonError::into_inner).clone();
        view.ok_or_else(|| ClosedError::new_err("the snapshot is closed"))
    }

    fn name(&self) -> &str {
        self.namespace.as_deref().unwrap_or(self.handle.name())
    }

    /// The view for reading `range`, which leaves out the rows of typed tables.
    pub(crate) fn plain_view(&self, range: &KeyRange) -> PyResult<Arc<dyn View>> {
        wait(plain_view(self.view()?, self.name(), range))
    }

    /// The engine's store, if this is the current state of a directory, and the namespace was not dropped.
    #[inline]
    fn direct(&self) -> PyResult<Option<&pentad_engine::Store>> {
        Ok(match self.handle.place()? {
            Place::Directory(store) => {
                let exists = || self.handle.is_main() || store.namespace_name().is_some();
                (self.snapshot.is_none() && exists()).then_some(store)
            }
            Place::Cluster(_) | Place::Bucket => None,
        })
    }

    /// Whether an event loop may read the values of `keys` on its own thread.
    pub(crate) fn is_quick(&self, keys: &[Key]) -> bool {
        let Some(store) = self.handle.open_directory() else { return false };
        match self.snapshot {
            Some(_) => are_short(keys, |key| Ok(self.info(key)?.map(|info| info.length))),
            None => store.read_cost(keys).is_some_and(|bytes| bytes <= QUICK_BYTES_MAX),
        }
    }

    pub(crate) fn get(&self, key: &[u8]) -> PyResult<Option<Bytes>> {
        let value = match (self.direct()?, &self.snapshot) {
            (Some(store), _) => store.get(key).map_err(of_engine)?.map(Bytes::from),
            (None, Some(_)) => wait(self.view()?.get(Lookup::Key(key)))?,
            (None, None) => wait(self.handle.keyspace()?.get(Lookup::Key(key), Linearizable))?,
        };
        Ok(value.inspect(|value| touch(value)))
    }

    /// The values in the order of the keys, all from one view.
    pub(crate) fn get_many(&self, keys: &[Key]) -> PyResult<Vec<Option<Bytes>>> {
        let lookups = Vec::from_iter(keys.iter().map(|key| Lookup::Key(key.as_ref())));
        let values = match self.snapshot {
            Some(_) => wait(self.view()?.get_many(&lookups))?,
            None => wait(self.handle.keyspace()?.get_many(&lookups, Linearizable))?,
        };
        values.iter().flatten().for_each(|value| touch(value));
        Ok(values)
    }

    pub(crate) fn contains(&self, key: &[u8]) -> PyResult<bool> {
        match self.direct()? {
            Some(store) => store.contains_key(key).map_err(of_engine),
            None => Ok(self.info(key)?.is_some()),
        }
    }

    pub(crate) fn info(&self, key: &[u8]) -> PyResult<Option<Info>> {
        match self.snapshot {
            Some(_) => wait(self.view()?.info(Lookup::Key(key))),
            None => wait(self.handle.keyspace()?.info(Lookup::Key(key), Linearizable)),
        }
    }

    pub(crate) fn count(&self, range: KeyRange) -> PyResult<u64> {
        wait(self.plain_view(&range)?.count(range))
    }

    /// Whether the namespace has typed tables now.
    fn has_tables(&self) -> PyResult<bool> {
        let keyspace = self.handle.keyspace()?;
        if wait(keyspace.find_namespace(CATALOG, Linearizable))?.is_none() {
            return Ok(false);
        }
        let view = self.view()?;
        wait(async {
            match Tables::within(&*view, self.name(), &KeyRange::ALL).await {
                // A token for a prefix cannot list all tables. The status counts the keys with its prefix.
                Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(false),
                listed => listed.map(|tables| !tables.is_empty()),
            }
        })
    }

    pub(crate) fn length(&self) -> PyResult<u64> {
        match (self.direct()?, &self.snapshot) {
            (_, None) if self.has_tables()? => self.count(KeyRange::ALL),
            // `len` counts in a closed or failed store too, so a read checks the store afterwards.
            (Some(store), _) => {
                let length = store.len();
                store.contains_key(b"").map(|_| length).map_err(of_engine)
            }
            (None, Some(_)) => self.count(KeyRange::ALL),
            (None, None) => Ok(wait(self.handle.keyspace()?.status(Linearizable))?.entries),
        }
    }

    /// The last commit that the reads see.
    pub(crate) fn sequence(&self) -> PyResult<u64> {
        match (self.direct()?, &self.snapshot) {
            (Some(store), _) => Ok(store.sequence().0),
            (None, Some(_)) => Ok(self.view()?.sequence()),
            (None, None) => Ok(wait(self.handle.keyspace()?.status(Linearizable))?.sequence),
        }
    }

    pub(crate) fn rows(&self, scan: Scan) -> PyResult<Rows> {
        let has_values = scan.values == Values::All;
        let view = match (self.direct()?.filter(|_| has_values), &self.snapshot) {
            (Some(store), _) => {
                let snapshot = store.snapshot().map_err(of_engine)?;
                if !snapshot.may_have_tables() {
                    return Ok(Rows::InPlace(snapshot, scan));
                }
                self.plain_view(&scan.range)?
            }
            (None, Some(_)) => self.plain_view(&scan.range)?,
            (None, None) => {
                return Ok(Rows::of_stream(wait(self.handle.keyspace()?.scan_plain(scan, Linearizable))?));
            }
        };
        Ok(match view.implementation().and_then(|view| view.downcast_ref::<DirectoryView>()) {
            Some(DirectoryView(snapshot)) if has_values => Rows::InPlace(snapshot.clone(), scan),
            _ => Rows::of_stream(view.scan(scan)),
        })
    }

    pub(crate) fn close(&self) -> PyResult<()> {
        let Some(held) = &self.snapshot else { return self.handle.close() };
        // A forked child leaves the view to its parent.
        if let Ok(held) = held.get() {
            drop(held.write().unwrap_or_else(PoisonError::into_inner).take());
        }
        Ok(())
    }

    pub(crate) fn is_closed(&self) -> bool {
        match &self.snapshot {
            Some(held) => held.is_here() && self.view().is_err(),
            None => self.handle.is_closed(),
        }
    }
}

/// Whether the values of `keys` are together short enough for the thread of an event loop. After an error they are
/// not, and the read itself reports it.
pub(crate) fn are_short(keys: &[Key], length_of: impl Fn(&[u8]) -> PyResult<Option<u64>>) -> bool {
    let lengths = keys.iter().filter_map(|key| length_of(key.as_ref()).transpose());
    lengths.sum::<PyResult<u64>>().is_ok_and(|bytes| bytes <= QUICK_BYTES_MAX)
}

/// Reads a byte of each page, so that the pages of a mapped file are in memory when the interpreter copies the value.
#[inline]
fn touch(value: &[u8]) {
    const PAGE: usize = 4096;
    for page in value.chunks(PAGE) {
        std::hint::black_box(page[0]);
    }
}
