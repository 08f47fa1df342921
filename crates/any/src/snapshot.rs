//! `Snapshot` and `AsyncSnapshot`: the reads of one view.
//!
//! Every place implements the trait `View`, and most methods here only forward to it. For a directory, gets,
//! readers and ranges call the engine directly, because a call through the trait allocates its future.
//! `with_blocking!` repeats the methods in its block for `Snapshot`, and the others are written twice.

use std::ops::RangeBounds;
use std::sync::Arc;

use pentad_keyspace::tables::plain_view;
use pentad_keyspace::{
    Bytes, Estimate, Info, KeyRange, Keyspace, Lookup, Page, Result, Scan, ValueReader, View, wait,
};

use crate::blocking::with_blocking;
use crate::range::Source;
use crate::store::Shared;
use crate::{AsyncRange, AsyncStore, AsyncValueReader, Range};

/// A store at one sequence and one time. It keeps old versions from being freed, so drop it soon.
///
/// ```
/// let store = pentad_any::Store::in_memory()?;
/// store.put("tea", "green")?;
/// let before = store.snapshot()?;
/// store.delete("tea")?;
/// assert!(before.contains_key("tea")? && !store.contains_key("tea")?);
/// # Ok::<(), pentad_any::Error>(())
/// ```
#[derive(Clone, Debug)]
pub struct Snapshot(pub(crate) AsyncSnapshot);

/// [`Snapshot`] for asynchronous code.
#[derive(Clone, Debug)]
pub struct AsyncSnapshot {
    pub(crate) view: Arc<dyn View>,
    /// Keeps the store open. After `namespace`, it is still the keyspace of the first snapshot.
    keyspace: Arc<dyn Keyspace>,
    /// The state that all handles of the store share.
    pub(crate) shared: Arc<Shared>,
    /// The name of the namespace that `view` reads; empty for the main keyspace.
    pub(crate) namespace: String,
    #[cfg_attr(not(feature = "tables"), expect(dead_code, reason = "only tables ask"))]
    pub(crate) age: ViewAge,
    #[cfg(feature = "tables")]
    pub(crate) taken: crate::table::Moment,
}

/// The engine's snapshot behind `view`, if that is the view of a directory.
#[cfg(feature = "directory")]
#[inline]
pub(crate) fn engine_snapshot(view: &dyn View) -> Option<&pentad_engine::Snapshot> {
    Some(&view.implementation()?.downcast_ref::<pentad_local_backend::DirectoryView>()?.0)
}

/// A new snapshot of the engine, if `keyspace` is a directory. Any failure also gives `None`. The caller then
/// takes its view through the trait, which reports the error.
#[cfg(feature = "directory")]
#[inline]
pub(crate) fn of_directory(keyspace: &dyn Keyspace) -> Option<pentad_engine::Snapshot> {
    crate::store::directory(keyspace)?.present().ok()?.snapshot().ok()
}

pub(crate) fn lookups<K: AsRef<[u8]>>(keys: &[K]) -> Vec<Lookup<'_>> {
    keys.iter().map(|key| Lookup::Key(key.as_ref())).collect()
}

/// A reader of the value of `key` in `view`; `None` if the key does not exist.
pub(crate) async fn reader(view: Arc<dyn View>, key: &[u8]) -> Result<Option<AsyncValueReader>> {
    #[cfg(feature = "directory")]
    if let Some(implementation) = view.implementation()
        && let Some(directory_view) = implementation.downcast_ref::<pentad_local_backend::DirectoryView>()
    {
        return Ok(directory_view.reader(key)?.map(AsyncValueReader::new));
    }
    Ok(ValueReader::open(view, key).await?.map(AsyncValueReader::new))
}

with_blocking!(
    #[blocking(Snapshot, dropped = "no effect")]
    impl AsyncSnapshot {
        /// The value of `key`.
        #[inline]
        pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
            #[cfg(feature = "directory")]
            if let Some(snapshot) = engine_snapshot(&*self.view) {
                return snapshot
                    .get_bytes(key.as_ref(), |result| result.map_err(pentad_local_backend::keyspace_error));
            }
            self.view.get(Lookup::Key(key.as_ref())).await
        }

        /// The values of `keys`, in their order.
        pub async fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
            self.view.get_many(&lookups(keys)).await
        }

        /// Whether `key` exists. Its value is not read.
        pub async fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool> {
            Ok(self.entry_info(key).await?.is_some())
        }

        /// The version, the length and the deadline of `key`.
        pub async fn entry_info(&self, key: impl AsRef<[u8]>) -> Result<Option<Info>> {
            self.view.info(Lookup::Key(key.as_ref())).await
        }

        /// The number of keys in `bounds`. [`KeyRange::ALL`] counts all plain keys.
        pub async fn count<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
            let range = KeyRange::new(bounds);
            self.plain_view(&range).await?.count(range).await
        }

        /// The approximate size of a range. The cost does not depend on that size.
        pub async fn estimate<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<Estimate> {
            let range = KeyRange::new(bounds);
            self.plain_view(&range).await?.estimate(range).await
        }

        /// At most `scan.limit` rows after the page whose token is `token`. A token works in any later
        /// snapshot, in any process, for the same range and direction.
        pub async fn page(&self, scan: Scan, token: Option<&[u8]>) -> Result<Page> {
            pentad_keyspace::page(&*self.plain_view(&scan.range).await?, scan, token).await
        }
    }
);

/// Whether a view counts as the present state of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ViewAge {
    Present,
    /// The caller has chosen the commit, so the view may be long out of date.
    Past,
}

impl AsyncSnapshot {
    pub(crate) fn new(view: Arc<dyn View>, store: &AsyncStore, age: ViewAge) -> Self {
        // A watch that continues this snapshot looks the view up, to report the keys that have expired since.
        store.shared.snapshots.register(&view);
        let keyspace = Arc::clone(store.keyspace());
        Self {
            view,
            namespace: keyspace.name().to_owned(),
            keyspace,
            shared: Arc::clone(&store.shared),
            age,
            #[cfg(feature = "tables")]
            taken: crate::table::Moment::default(),
        }
    }

    /// The last commit that the snapshot sees.
    pub fn sequence(&self) -> u64 {
        self.view.sequence()
    }

    /// A reader of the value of `key`, in bounded memory. Dropping the future has no effect.
    pub async fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<AsyncValueReader>> {
        reader(Arc::clone(&self.view), key.as_ref()).await
    }

    /// The rows with keys in `bounds`.
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> AsyncRange {
        self.rows(KeyRange::new(bounds))
    }

    /// The rows whose keys start with `prefix`.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> AsyncRange {
        self.rows(KeyRange::prefix(prefix))
    }

    /// All rows.
    pub fn iter(&self) -> AsyncRange {
        self.rows(KeyRange::ALL)
    }

    pub(crate) fn rows(&self, range: KeyRange) -> AsyncRange {
        AsyncRange::new(Source::of_snapshot(Arc::clone(&self.view), &self.namespace, range), &self.keyspace)
    }

    /// The view for reading `range`.
    async fn plain_view(&self, range: &KeyRange) -> Result<Arc<dyn View>> {
        plain_view(Arc::clone(&self.view), &self.namespace, range).await
    }

    /// The namespace `name` in this snapshot, if it exists. Dropping the future has no effect.
    pub async fn namespace(&self, name: &str) -> Result<Option<Self>> {
        let Some(view) = self.view.namespace(name).await? else { return Ok(None) };
        self.shared.snapshots.register(&view);
        Ok(Some(Self { view, namespace: name.to_owned(), ..self.clone() }))
    }
}

impl Snapshot {
    /// The asynchronous form, which the methods from `with_blocking!` call.
    #[inline]
    pub(crate) fn inner(&self) -> &AsyncSnapshot {
        &self.0
    }

    /// The last commit that the snapshot sees.
    pub fn sequence(&self) -> u64 {
        self.0.sequence()
    }

    /// A reader of the value of `key`, in bounded memory.
    pub fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<ValueReader>> {
        Ok(wait(self.0.reader(key))?.map(AsyncValueReader::into_blocking))
    }

    /// The rows with keys in `bounds`, from both ends.
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Range {
        #[cfg(feature = "directory")]
        if let Some(snapshot) = engine_snapshot(&*self.0.view)
            && !snapshot.may_have_tables()
        {
            return Range(AsyncRange::new(Source::Engine(snapshot.range(bounds)), &self.0.keyspace));
        }
        self.0.range(bounds).into_blocking()
    }

    /// The rows whose keys start with `prefix`.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Range {
        #[cfg(feature = "directory")]
        if let Some(snapshot) = engine_snapshot(&*self.0.view)
            && !snapshot.may_have_tables()
        {
            return Range(AsyncRange::new(Source::Engine(snapshot.prefix(prefix)), &self.0.keyspace));
        }
        self.0.prefix(prefix).into_blocking()
    }

    /// All rows.
    pub fn iter(&self) -> Range {
        self.0.iter().into_blocking()
    }

    /// The namespace `name` in this snapshot, if it exists. As with `Transaction::in_namespace`, the name is one of the
    /// whole store, whichever namespace the snapshot shows.
    pub fn namespace(&self, name: &str) -> Result<Option<Self>> {
        Ok(wait(self.0.namespace(name))?.map(Self))
    }
}
