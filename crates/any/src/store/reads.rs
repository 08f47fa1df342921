//! The gets, ranges, snapshots and watches of a store.
//!
//! Each read forwards to the store's `Keyspace`. It is linearizable, or takes a view. Gets, ranges and snapshots of
//! a directory call the engine directly, because a call through the trait allocates its future.
//!
//! The first block is written once: `with_blocking!` repeats its methods for `Store`, and gives each form its
//! own example. The other methods are written twice, because they have a fast path or return another type.

use std::ops::RangeBounds;
use std::sync::Arc;

use pentad_keyspace::Consistency::Linearizable;
use pentad_keyspace::tables::plain_view;
use pentad_keyspace::{
    At, Bytes, Error, ErrorKind, Info, KeyRange, Lookup, Page, Result, Scan, ValueReader, Values, View,
    WatchFilter, WatchRequest, wait,
};

use crate::blocking::with_blocking;
use crate::range::Source;
use crate::snapshot::ViewAge;
use crate::snapshot::lookups;
use crate::{
    AsyncRange, AsyncSnapshot, AsyncStore, AsyncValueReader, AsyncWatch, Range, Snapshot, Store, Watch,
};

with_blocking!(
    #[blocking(Store, dropped = "no effect")]
    impl AsyncStore {
        /// The values of `keys`, in their order and from one view.
        #[blocking_example]
        /// store.put("tea", "green")?;
        /// let values = store.get_many(&["coffee", "tea"])?;
        /// assert_eq!(values, [None, Some(pentad_any::Bytes::from("green"))]);
        #[async_example]
        /// store.put("tea", "green").await?;
        /// let values = store.get_many(&["coffee", "tea"]).await?;
        /// assert_eq!(values, [None, Some(pentad_any::Bytes::from("green"))]);
        pub async fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Bytes>>> {
            self.keyspace().get_many(&lookups(keys), Linearizable).await
        }

        /// Whether `key` exists. Its value is not read.
        #[blocking_example]
        /// store.put("tea", "green")?;
        /// assert!(store.contains_key("tea")?);
        /// assert!(!store.contains_key("coffee")?);
        #[async_example]
        /// store.put("tea", "green").await?;
        /// assert!(store.contains_key("tea").await?);
        /// assert!(!store.contains_key("coffee").await?);
        pub async fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool> {
            #[cfg(feature = "directory")]
            if let Some(directory) = &self.directory {
                return directory.contains(key.as_ref());
            }
            Ok(self.entry_info(key).await?.is_some())
        }

        /// The version, the length and the deadline of `key`.
        #[blocking_example]
        /// store.put("tea", "green")?;
        /// let info = store.entry_info("tea")?.unwrap();
        /// assert_eq!(info.length, 5);
        /// assert!(info.expires_at().is_none());
        #[async_example]
        /// store.put("tea", "green").await?;
        /// let info = store.entry_info("tea").await?.unwrap();
        /// assert_eq!(info.length, 5);
        /// assert!(info.expires_at().is_none());
        pub async fn entry_info(&self, key: impl AsRef<[u8]>) -> Result<Option<Info>> {
            self.keyspace().info(Lookup::Key(key.as_ref()), Linearizable).await
        }

        /// The number of keys in `bounds`. [`KeyRange::ALL`] counts all plain keys.
        #[blocking_example]
        /// store.put("user:1", "Ada")?;
        /// store.put("user:2", "Grace")?;
        /// store.put("tea", "green")?;
        /// assert_eq!(store.count(pentad_any::KeyRange::prefix("user:"))?, 2);
        /// assert_eq!(store.count("a".."u")?, 1);
        #[async_example]
        /// store.put("user:1", "Ada").await?;
        /// store.put("user:2", "Grace").await?;
        /// store.put("tea", "green").await?;
        /// assert_eq!(store.count(pentad_any::KeyRange::prefix("user:")).await?, 2);
        /// assert_eq!(store.count("a".."u").await?, 1);
        pub async fn count<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Result<u64> {
            let range = KeyRange::new(bounds);
            self.plain_view(&range).await?.count(range).await
        }

        /// One page of a listing; see [`Snapshot::page`].
        pub async fn page(&self, scan: Scan, token: Option<&[u8]>) -> Result<Page> {
            pentad_keyspace::page(&*self.plain_view(&scan.range).await?, scan, token).await
        }

        /// The number of live entries. It includes the rows of tables, and prehashed entries, which were
        /// written under a hash instead of a key.
        #[blocking_example]
        /// store.put("tea", "green")?;
        /// store.put("tea", "black")?;
        /// assert_eq!(store.len()?, 1);
        #[async_example]
        /// store.put("tea", "green").await?;
        /// store.put("tea", "black").await?;
        /// assert_eq!(store.len().await?, 1);
        pub async fn len(&self) -> Result<u64> {
            Ok(self.keyspace().status(Linearizable).await?.entries)
        }

        /// Whether there is no live entry.
        pub async fn is_empty(&self) -> Result<bool> {
            Ok(self.len().await? == 0)
        }

        /// The sequence of the newest commit; 0 in a new store.
        pub async fn sequence(&self) -> Result<u64> {
            Ok(self.keyspace().view(At::NOW).await?.sequence())
        }

        /// The oldest commit in the batch log, the part of the log that the store retains for watches.
        pub async fn oldest_batch(&self) -> Result<Option<u64>> {
            Ok(self.keyspace().status(Linearizable).await?.oldest_commit)
        }

        /// The names of all namespaces, in order. Fails if damage may hide some of them.
        pub async fn namespaces(&self) -> Result<Vec<String>> {
            let namespaces = self.keyspace().namespaces(Linearizable).await?.of_users();
            match namespaces.fault {
                Some(fault) => Err(Error::new(ErrorKind::Damaged, fault)),
                None => Ok(namespaces.names),
            }
        }
    }
);

/// Dropping a future of these methods has no effect.
impl AsyncStore {
    /// The value of `key`; see [`Store::get`].
    ///
    /// Dropping the future has no effect.
    #[inline]
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        #[cfg(feature = "directory")]
        if let Some(directory) = &self.directory {
            return directory.value(key.as_ref());
        }
        self.keyspace().get(Lookup::Key(key.as_ref()), Linearizable).await
    }

    /// A reader of the value of `key`, in bounded memory; see [`Store::reader`].
    pub async fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<AsyncValueReader>> {
        crate::snapshot::reader(self.keyspace().view(At::NOW).await?, key.as_ref()).await
    }

    /// The rows with keys in `bounds`, as the store is at the first poll.
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> AsyncRange {
        self.rows(KeyRange::new(bounds))
    }

    /// The rows whose keys start with `prefix`.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::AsyncStore::open(directory.path()).await?;
    /// use pentad_any::prelude::*;
    ///
    /// store.put("user:1", "Ada").await?;
    /// let mut names = Vec::new();
    /// let mut users = store.prefix("user:");
    /// while let Some((_key, name)) = users.try_next().await? {
    ///     names.push(name);
    /// }
    /// assert_eq!(names, ["Ada"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> AsyncRange {
        self.rows(KeyRange::prefix(prefix))
    }

    /// All rows, except those of typed tables.
    pub fn iter(&self) -> AsyncRange {
        self.rows(KeyRange::ALL)
    }

    /// A view of the present for reading `range`.
    async fn plain_view(&self, range: &KeyRange) -> Result<Arc<dyn View>> {
        plain_view(self.keyspace().view(At::NOW).await?, self.keyspace().name(), range).await
    }

    #[inline]
    pub(crate) fn rows(&self, range: KeyRange) -> AsyncRange {
        AsyncRange::new(Source::Store(None, range, Values::All), self.keyspace())
    }

    /// The store as it is now. The snapshot stays the same while others write.
    pub async fn snapshot(&self) -> Result<AsyncSnapshot> {
        #[cfg(feature = "directory")]
        if let Some(snapshot) = crate::snapshot::of_directory(&**self.keyspace()) {
            let view = Arc::new(pentad_local_backend::DirectoryView(snapshot));
            return Ok(AsyncSnapshot::new(view, self, ViewAge::Present));
        }
        self.snapshot_at(At::NOW).await
    }

    /// The store as of a retained commit.
    pub async fn at(&self, sequence: u64) -> Result<AsyncSnapshot> {
        self.snapshot_at(At::Commit(sequence)).await
    }

    async fn snapshot_at(&self, at: At) -> Result<AsyncSnapshot> {
        let view = self.keyspace().view(at).await?;
        let age = if at == At::NOW { ViewAge::Present } else { ViewAge::Past };
        Ok(AsyncSnapshot::new(view, self, age))
    }

    /// The changes to some keys, from a retained commit on, or from now on.
    ///
    /// One event holds all changes of its commit to the watched keys, also those of a range delete of any
    /// size. So another watch can resume after any event, at [`Watch::resume_at`].
    ///
    /// A watch can continue an open snapshot of this store: pass the commit after that snapshot as `from`.
    /// The watch then also reports the keys that have expired since the snapshot, unless a later commit
    /// writes them. For that, it first reads the deadlines of the snapshot, and keeps them in memory.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotRetained`] if the commit `from` has left the log, and the other errors of
    /// [`Store::watch`]. Each can come from this call, or as the last item of the stream.
    pub async fn watch(&self, filter: WatchFilter, from: impl Into<Option<u64>>) -> Result<AsyncWatch> {
        self.watch_with(WatchRequest { filter, from: from.into(), ..WatchRequest::default() }).await
    }

    /// Like [`AsyncStore::watch`], with previous values, or past commits that are no longer retained.
    pub async fn watch_with(&self, request: WatchRequest) -> Result<AsyncWatch> {
        // This future opens the watch, and adds the missed expiries if the watch continues a snapshot.
        let opening = self.shared.snapshots.watch(self.keyspace(), request);
        // The watch joins the list of the store and that of this handle, so that closing either ends it.
        let handle_watches = self.own_watches.as_deref();
        self.shared.watches.add(self.keyspace(), handle_watches, opening).await.map(AsyncWatch::new)
    }
}

impl Store {
    /// The value of `key`.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// store.put("tea", "green")?;
    /// assert_eq!(store.get("tea")?.unwrap(), "green");
    /// assert!(store.get("coffee")?.is_none());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[inline]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
        #[cfg(feature = "directory")]
        if let Some(directory) = &self.0.directory {
            return directory.value(key.as_ref());
        }
        wait(self.keyspace().get(Lookup::Key(key.as_ref()), Linearizable))
    }

    /// A reader of the value of `key`, in bounded memory. It can seek. Outside a directory, it holds a
    /// [`Snapshot`] until you drop it.
    ///
    /// ```
    /// use std::io::{Seek, SeekFrom};
    ///
    /// let store = pentad_any::Store::in_memory()?;
    /// store.put("video:1", "a long film")?;
    /// let mut reader = store.reader("video:1")?.unwrap();
    /// reader.seek(SeekFrom::End(-4))?;
    /// assert_eq!(std::io::read_to_string(reader)?, "film");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<ValueReader>> {
        Ok(wait(self.0.reader(key))?.map(AsyncValueReader::into_blocking))
    }

    /// The rows with keys in `bounds`, from both ends, as the store is now.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// for key in ["a", "b", "c"] {
    ///     store.put(key, "")?;
    /// }
    /// let keys = store.range("a".."c").keys().collect::<Result<Vec<_>, _>>()?;
    /// assert_eq!(keys, ["a", "b"]);
    ///
    /// let (last, _) = store.range("b"..).next_back().unwrap()?;
    /// assert_eq!(last, "c");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Range {
        #[cfg(feature = "directory")]
        if let Some(snapshot) = crate::snapshot::of_directory(&**self.0.keyspace())
            && !snapshot.may_have_tables()
        {
            let source = Source::Engine(snapshot.into_range(&bounds));
            return Range(AsyncRange::new(source, self.0.keyspace()));
        }
        self.0.range(bounds).into_blocking()
    }

    /// The rows whose keys start with `prefix`.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// store.put("user:1", "Ada")?;
    /// store.put("user:2", "Grace")?;
    /// store.put("tea", "green")?;
    ///
    /// let mut names = Vec::new();
    /// for row in store.prefix("user:") {
    ///     let (_key, name) = row?;
    ///     names.push(name);
    /// }
    /// assert_eq!(names, ["Ada", "Grace"]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Range {
        #[cfg(feature = "directory")]
        if let Some(snapshot) = crate::snapshot::of_directory(&**self.0.keyspace())
            && !snapshot.may_have_tables()
        {
            let source = Source::Engine(snapshot.into_prefix(prefix.as_ref()));
            return Range(AsyncRange::new(source, self.0.keyspace()));
        }
        self.0.prefix(prefix).into_blocking()
    }

    /// All rows, except those of typed tables.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// store.put("tea", "green")?;
    /// store.put("salt", "fine")?;
    /// let keys = store.iter().keys().collect::<Result<Vec<_>, _>>()?;
    /// assert_eq!(keys, ["salt", "tea"]); // in the order of their bytes
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn iter(&self) -> Range {
        self.0.iter().into_blocking()
    }

    /// The store as it is now. The snapshot stays the same while others write.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// store.put("tea", "green")?;
    /// let before = store.snapshot()?;
    /// store.put("tea", "black")?;
    /// assert_eq!(before.get("tea")?.unwrap(), "green");
    /// assert_eq!(store.get("tea")?.unwrap(), "black");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn snapshot(&self) -> Result<Snapshot> {
        wait(self.0.snapshot()).map(Snapshot)
    }

    /// The store as of a retained commit.
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// store.put("tea", "green")?;
    /// let sequence = store.sequence()?;
    /// store.delete("tea")?;
    /// assert_eq!(store.at(sequence)?.get("tea")?.unwrap(), "green");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn at(&self, sequence: u64) -> Result<Snapshot> {
        wait(self.0.at(sequence)).map(Snapshot)
    }

    /// The changes to some keys, from a retained commit on, or from now on.
    ///
    /// One event holds all changes of its commit to the watched keys, also those of a range delete of any
    /// size. So another watch can resume after any event, at [`Watch::resume_at`].
    ///
    /// A watch can continue an open snapshot of this store: pass the commit after that snapshot as `from`.
    /// The watch then also reports the keys that have expired since the snapshot, unless a later commit
    /// writes them. For that, it first reads the deadlines of the snapshot, and keeps them in memory.
    ///
    /// # Errors
    ///
    /// Each of these errors can come from this call, or as the last item of the watch.
    ///
    /// - [`ErrorKind::NotRetained`] if the commit `from`, or the next one of a slow watch, has left the log.
    /// - [`ErrorKind::InvalidInput`] if `from` is later than the next commit.
    /// - [`ErrorKind::KeyNotFound`] if the namespace was dropped.
    /// - [`ErrorKind::PermissionDenied`] if the token may not read the keys.
    /// - [`ErrorKind::Closed`] if the store was closed.
    /// - [`ErrorKind::Unavailable`] if a cluster or a bucket does not answer.
    /// - [`ErrorKind::Damaged`] or [`ErrorKind::Io`] if the log cannot be read.
    ///
    /// # Example
    ///
    /// ```
    /// # let directory = tempfile::tempdir()?;
    /// # let store = pentad_any::Store::open(directory.path())?;
    /// use pentad_any::{Event, WatchFilter};
    ///
    /// let mut users = store.watch(WatchFilter::prefix("user:"), None)?;
    /// store.put("tea", "green")?; // not watched
    /// store.put("user:1", "Ada")?;
    ///
    /// let Event::Commit(commit) = users.next().unwrap()? else { panic!("not a commit") };
    /// assert_eq!(commit.changes[0].key, "user:1");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn watch(&self, filter: WatchFilter, from: impl Into<Option<u64>>) -> Result<Watch> {
        // The asynchronous watch wraps the blocking one.
        let async_watch = wait(self.0.watch(filter, from))?;
        Ok(async_watch.0)
    }

    /// Like [`Store::watch`], with previous values, or past commits that are no longer retained.
    pub fn watch_with(&self, request: WatchRequest) -> Result<Watch> {
        let async_watch = wait(self.0.watch_with(request))?;
        Ok(async_watch.0)
    }
}
