//! The reads of one view.

use std::ops::RangeBounds;
use std::sync::Arc;

use pentad_keyspace::expiries::Snapshots;
use pentad_keyspace::{Bytes, Estimate, Info, KeyRange, Lookup, Page, Result, Scan, ValueReader, View, wait};

use crate::blocking::with_blocking;
use crate::range::Source;
use crate::{AsyncRange, AsyncValueReader, Range};

/// A store at one sequence and one time. It keeps old versions from being freed, so drop it soon.
#[derive(Clone, Debug)]
pub struct Snapshot(pub(crate) AsyncSnapshot);

/// [`Snapshot`] for asynchronous code.
#[derive(Clone, Debug)]
pub struct AsyncSnapshot(pub(crate) Arc<dyn View>, Arc<Snapshots>);

/// The snapshot behind the view of a directory. A call through the trait would allocate its future.
#[cfg(feature = "directory")]
#[inline]
pub(crate) fn of_engine(view: &dyn View) -> Option<&pentad_engine::Snapshot> {
    Some(&view.implementation()?.downcast_ref::<pentad_local_backend::DirectoryView>()?.0)
}

pub(crate) fn lookups<K: AsRef<[u8]>>(keys: &[K]) -> Vec<Lookup<'_>> {
    keys.iter().map(|key| Lookup::Key(key.as_ref())).collect()
}

pub(crate) async fn reader(view: &dyn View, key: &[u8]) -> Result<Option<AsyncValueReader>> {
    let pieces = view.pieces(Lookup::Key(key)).await?;
    Ok(pieces.map(|pieces| AsyncValueReader(ValueReader::new(pieces), Default::default())))
}

with_blocking!(
    #[blocking(Snapshot, dropped = "no effect")]
    impl AsyncSnapshot {
        /// The value of `key`.
        #[inline]
        pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
            #[cfg(feature = "directory")]
            if let Some(snapshot) = of_engine(&*self.0) {
                return Ok(snapshot.get(key).map_err(pentad_local_backend::keyspace_error)?.map(Bytes::from));
            }
            self.0.get(Lookup::Key(key.as_ref())).await
        }

        /// The values of `keys`, in their order.
        pub async fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
            self.0.get_many(&lookups(keys)).await
        }

        /// The version, the length and the deadline of `key`.
        pub async fn entry_info(&self, key: impl AsRef<[u8]>) -> Result<Option<Info>> {
            self.0.info(Lookup::Key(key.as_ref())).await
        }

        /// The number of keys in `bounds`.
        pub async fn count<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
            self.0.count(KeyRange::new(bounds)).await
        }

        /// The approximate size of a range. The cost does not depend on that size.
        pub async fn estimate<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<Estimate> {
            self.0.estimate(KeyRange::new(bounds)).await
        }

        /// At most `scan.limit` rows after the page whose token is `token`. A token works in any later snapshot,
        /// in any process, for the same range and direction.
        pub async fn page(&self, scan: Scan, token: Option<&[u8]>) -> Result<Page> {
            pentad_keyspace::page(&*self.0, scan, token).await
        }
    }
);

impl AsyncSnapshot {
    pub(crate) fn new(view: Arc<dyn View>, snapshots: &Arc<Snapshots>) -> Self {
        snapshots.register(&view);
        Self(view, Arc::clone(snapshots))
    }

    /// The last commit that the snapshot sees.
    pub fn sequence(&self) -> u64 {
        self.0.sequence()
    }

    /// A reader of the value of `key`, in bounded memory. Dropping the future has no effect.
    pub async fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<AsyncValueReader>> {
        reader(&*self.0, key.as_ref()).await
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
        AsyncRange::new(Source::of_view(Ok(Arc::clone(&self.0)), range))
    }

    /// The same view of the namespace `name`, if it exists. Dropping the future has no effect.
    pub async fn namespace(&self, name: &str) -> Result<Option<Self>> {
        Ok(self.0.namespace(name).await?.map(|view| Self::new(view, &self.1)))
    }
}

impl Snapshot {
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
        Ok(wait(self.0.reader(key))?.map(|reader| reader.0))
    }

    /// The rows with keys in `bounds`, from both ends.
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Range {
        self.0.range(bounds).into_blocking()
    }

    /// The rows whose keys start with `prefix`.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Range {
        self.0.prefix(prefix).into_blocking()
    }

    /// All rows.
    pub fn iter(&self) -> Range {
        self.0.iter().into_blocking()
    }

    /// The same view of the namespace `name`, if it exists.
    pub fn namespace(&self, name: &str) -> Result<Option<Self>> {
        Ok(wait(self.0.namespace(name))?.map(Self))
    }
}
