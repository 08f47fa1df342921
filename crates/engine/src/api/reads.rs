//! The methods of `Store` that read: single keys, many keys, ranges, pages and snapshots. They are thin, and
//! the folder `read` does the work.
//!
//! The read of a single key takes the present view with `PointReader::now`. A read of many keys or of a range
//! pins its view with `self.pinned()`, so that the store keeps the versions that the view sees. A value *in
//! place* points into the mapped file, and is no copy.
//!
//! An entry may be hash-only, so point reads come in three families:
//!
//! | methods | `Target` | finds |
//! | --- | --- | --- |
//! | `get`, `contains_key` and others | `Key` | the entry of the key |
//! | `get_hashed`, `contains_hash` and others | `Hash` | the newest entry with that hash |
//! | `get_with_hashed` and others | `KeyOrHash` | the key's entry or a hash-only one, whichever is newer |
//!
//! Invariant: each call reads one consistent view.

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;

use super::handle::Handle;
use super::store::Store;
use crate::error::Result;
use crate::format::keyspace::{Keyspace, bounds_of, prefix_bounds};
use crate::read::entry::EntryInfo;
use crate::read::get::PointReader;
use crate::read::lookup::Target;
use crate::read::range::Range;
use crate::read::range::page::{Order, Page, PageToken};
use crate::read::snapshot::Snapshot;
use crate::read::value_reader::ValueReader;
use crate::value::Value;

/// # Reading
impl Store {
    /// The value of `key`, in place; `None` if the key is absent or expired.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) when the value fails its checksum. An altered value
    /// is never returned.
    #[cfg_attr(optimized, inline(always))]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Value>> {
        self.read_point(
            key.as_ref(),
            #[inline(always)]
            move |reader, key| reader.get(Target::Key(key)),
        )
    }

    /// Estimates the bytes that a read of `keys` returns. `None` if the read would fail, or would first have
    /// to catch up with another process, which can wait for the disk.
    #[doc(hidden)]
    pub fn read_cost<K: AsRef<[u8]>>(&self, keys: &[K]) -> Option<u64> {
        let current = self.handle.try_current()?;
        let reader = PointReader::now(&current.state, self.keyspace);
        keys.iter().map(|key| reader.length_hint(key.as_ref()).ok()).sum()
    }

    /// Calls `read` with the value of `key`, in place, and returns its result; `None` if the key is absent or
    /// expired.
    ///
    /// This is the fastest read: it copies, allocates and counts nothing. Keep `read` short, because the
    /// files that compaction removes are not freed while it runs.
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// store.put("greeting", "hello")?;
    /// assert_eq!(store.with_value("greeting", |value| value.len())?, Some(5));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Store::get`].
    #[cfg_attr(optimized, inline(always))]
    pub fn with_value<R>(&self, key: impl AsRef<[u8]>, read: impl FnOnce(&[u8]) -> R) -> Result<Option<R>> {
        self.read_point(
            key.as_ref(),
            #[inline(always)]
            move |reader, key| reader.with_value(key, read),
        )
    }

    /// The values of `keys`, in their order, all from one consistent view.
    ///
    /// # Errors
    ///
    /// As [`Store::get`], for the first value that fails.
    pub fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Value>>> {
        PointReader::get_many(&self.pinned(), keys, |key| Target::Key(key.as_ref()))
    }

    /// Calls `read` with the value of each key, in place and in their order, all from one consistent view;
    /// with `None` for an absent key. This is the fastest way to read many keys. Keep `read` short, because
    /// the files that compaction removes are not freed while it runs.
    ///
    /// # Errors
    ///
    /// As [`Store::get`], for the first value that fails. `read` has then been called for the values before
    /// it.
    pub fn with_values<K: AsRef<[u8]>>(&self, keys: &[K], read: impl FnMut(Option<&[u8]>)) -> Result<()> {
        PointReader::with_values(&self.pinned(), keys, read)
    }

    /// Whether `key` exists.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    /// [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) if a damaged key leaves the answer unknown.
    #[cfg_attr(optimized, inline(always))]
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.read_point(
            key.as_ref(),
            #[inline(always)]
            move |reader, key| reader.contains(Target::Key(key)),
        )
    }

    /// A reader of the value of `key` that verifies piece by piece, for values of any length.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) when the entry cannot be read. Damage in the value
    /// is reported when the reader comes to it.
    pub fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<ValueReader>> {
        PointReader::now(&self.state(), self.keyspace).value_reader(key.as_ref())
    }

    /// The metadata of the entry of `key`. Its value is not read.
    ///
    /// # Errors
    ///
    /// As [`Store::reader`].
    pub fn entry_info(&self, key: impl AsRef<[u8]>) -> Result<Option<EntryInfo>> {
        PointReader::now(&self.state(), self.keyspace).info(Target::Key(key.as_ref()))
    }

    /// The value of the newest entry with this XXH3-64 key hash, whether it was stored with its key or under
    /// the hash alone.
    ///
    /// # Errors
    ///
    /// As [`Store::get`].
    #[cfg_attr(optimized, inline(always))]
    pub fn get_hashed(&self, hash: u64) -> Result<Option<Value>> {
        self.read_point(
            hash,
            #[inline(always)]
            move |reader, hash| reader.get(Target::Hash(hash)),
        )
    }

    /// [`Store::get_hashed`] for each of `hashes`, in their order, all from one consistent view.
    ///
    /// # Errors
    ///
    /// As [`Store::get`], for the first value that fails.
    pub fn get_many_hashed(&self, hashes: &[u64]) -> Result<Vec<Option<Value>>> {
        PointReader::get_many(&self.pinned(), hashes, |hash| Target::Hash(*hash))
    }

    /// Whether there is an entry whose key has this hash.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    /// [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) if a damaged key leaves the answer unknown.
    #[cfg_attr(optimized, inline(always))]
    pub fn contains_hash(&self, hash: u64) -> Result<bool> {
        self.read_point(
            hash,
            #[inline(always)]
            move |reader, hash| reader.contains(Target::Hash(hash)),
        )
    }

    /// The value of `key` or the value stored under its hash alone, whichever is newer.
    ///
    /// # Errors
    ///
    /// As [`Store::get`].
    #[cfg_attr(optimized, inline(always))]
    pub fn get_with_hashed(&self, key: impl AsRef<[u8]>) -> Result<Option<Value>> {
        self.read_point(
            key.as_ref(),
            #[inline(always)]
            move |reader, key| reader.get(Target::KeyOrHash(key)),
        )
    }

    /// For `pentad-local-backend`, which copies an entry into `target`: the value of
    /// [`Store::get_with_hashed`], and the expiry that the copy needs.
    ///
    /// Returns `None` unless the value is short and readable, and `target` is certainly another keyspace. So
    /// `None` does not mean that the key is absent.
    #[doc(hidden)]
    pub fn short_entry_for(&self, key: &[u8], target: &Self) -> Option<(Value, crate::Expiry)> {
        // A place names the store and the keyspace of a handle.
        if self.place() == target.place() {
            return None;
        }
        let state = self.state();
        let (value, deadline) =
            PointReader::now(&state, self.keyspace).short_entry(Target::KeyOrHash(key))?;
        // Each store has a clock of its own, so the deadline is converted by way of the wall clock.
        let expiry = match deadline {
            Some(deadline) => crate::Expiry::At(target.to_store_time(state.to_wall_time(deadline))),
            None => crate::Expiry::Never,
        };
        Some((value, expiry))
    }

    /// [`Store::get_with_hashed`] for each of `keys`, in their order, all from one consistent view.
    ///
    /// # Errors
    ///
    /// As [`Store::get`], for the first value that fails.
    pub fn get_many_with_hashed<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Value>>> {
        PointReader::get_many(&self.pinned(), keys, |key| Target::KeyOrHash(key.as_ref()))
    }

    /// Whether [`Store::get_with_hashed`] finds an entry.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    /// [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) if a damaged key leaves the answer unknown.
    #[cfg_attr(optimized, inline(always))]
    pub fn contains_with_hashed(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.read_point(
            key.as_ref(),
            #[inline(always)]
            move |reader, key| reader.contains(Target::KeyOrHash(key)),
        )
    }

    /// The metadata of the entry that [`Store::get_with_hashed`] reads.
    ///
    /// # Errors
    ///
    /// As [`Store::reader`].
    pub fn entry_info_with_hashed(&self, key: impl AsRef<[u8]>) -> Result<Option<EntryInfo>> {
        PointReader::now(&self.state(), self.keyspace).info(Target::KeyOrHash(key.as_ref()))
    }

    /// The value of the live entry with the highest sequence. If its commit wrote several, the last of them.
    ///
    /// # Errors
    ///
    /// As [`Store::get`].
    pub fn last_entry(&self) -> Result<Option<Value>> {
        let pinned = self.pinned();
        let state = &pinned.state;
        state.lifecycle.check_open()?;
        // The first closure finds the entry, and the second reads its value.
        state.read_with_retry(|| state.newest_hit(pinned.keyspace, pinned.view), |hit| state.value_of(hit))
    }

    /// The exact number of live entries, hash-only ones included. Expired entries do not count.
    ///
    /// Takes constant time, also in a namespace.
    /// Damaged keys count until a repair, even if they were deleted or overwritten.
    pub fn len(&self) -> u64 {
        let state = self.state();
        state.len_at(self.keyspace, state.time.now())
    }

    /// Whether there is no live entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The rows with keys in `bounds`, in key order, from either end, all from one consistent view. A range
    /// whose start is greater than its end is empty.
    ///
    /// ```no_run
    /// # let store = pentad_engine::Store::open("data")?;
    /// for row in store.range("a".."b").rev().take(10) {
    ///     let (key, value) = row?;
    /// }
    /// # Ok::<(), pentad_engine::Error>(())
    /// ```
    pub fn range<K: AsRef<[u8]>>(&self, bounds: impl RangeBounds<K>) -> Range {
        Range::new(self.pinned(), bounds_of(&bounds))
    }

    /// The rows whose keys start with `prefix`. An empty prefix gives all rows.
    pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Range {
        Range::new(self.pinned(), prefix_bounds(prefix.as_ref()))
    }

    /// All rows in key order, from either end, in one consistent view; see [`Store::range`].
    ///
    /// ```
    /// # let dir = tempfile::tempdir()?;
    /// # let store = pentad_engine::Store::open(dir.path())?;
    /// store.put("a", "1")?;
    /// store.put("b", "2")?;
    /// let (last, _) = store.iter().next_back().transpose()?.expect("there are two");
    /// assert_eq!(last, "b");
    /// for row in &store {
    ///     let (key, value) = row?;
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn iter(&self) -> Range {
        Range::new(self.pinned(), (Bound::Unbounded, Bound::Unbounded))
    }

    /// At most `limit` rows with keys in `bounds`, and the token for the next page. Without a token the
    /// listing begins at the end that `order` names. With the token of the previous page it continues after
    /// that page, whatever was written since.
    ///
    /// Each page is a consistent view at the moment of its call. For one view across all pages use a
    /// [`Snapshot`], or its sequence.
    ///
    /// ```
    /// use pentad_engine::{Order, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let store = Store::open(dir.path())?;
    /// for key in ["a", "b", "c"] {
    ///     store.put(key, "")?;
    /// }
    /// let first = store.page::<&str>(.., Order::Forward, 2, None)?;
    /// let second = store.page::<&str>(.., Order::Forward, 2, first.next.as_ref())?;
    /// assert_eq!((first.rows.len(), second.rows.len(), second.next), (2, 1, None));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    ///
    /// As [`Store::get`], and [`ErrorKind::InvalidInput`](crate::ErrorKind::InvalidInput) when another store
    /// made the token, or this one made it for other bounds or the other direction.
    pub fn page<K: AsRef<[u8]>>(
        &self,
        bounds: impl RangeBounds<K>,
        order: Order,
        limit: usize,
        token: Option<&PageToken>,
    ) -> Result<Page> {
        Page::read(&self.state(), self.keyspace(), &bounds_of(&bounds), order, limit, token)
    }

    /// A consistent view of the current state. Taking it costs the same for a store of any size. It keeps the
    /// versions that it sees until it is dropped; [`Stats::snapshot_bytes`](crate::Stats::snapshot_bytes)
    /// says how much that is.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::LimitExceeded`](crate::ErrorKind::LimitExceeded) when
    /// [`Options::snapshots_max`](crate::Options::snapshots_max) snapshots are open, and
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    pub fn snapshot(&self) -> Result<Snapshot> {
        Snapshot::now(&self.state(), self.keyspace)
    }

    /// [`Store::get`] as [`Bytes`], with the caller's type of error. `convert` must return a found value as it is,
    /// because most values bypass it. That saves copies of the result.
    #[doc(hidden)]
    #[cfg_attr(optimized, inline(always))]
    pub fn get_bytes<E>(
        &self,
        key: &[u8],
        convert: impl FnOnce(Result<Option<Bytes>>) -> Result<Option<Bytes>, E>,
    ) -> Result<Option<Bytes>, E> {
        self.read_point(
            key,
            #[inline(always)]
            move |reader, key| reader.get_bytes(key, convert),
        )
    }

    /// Passes the result of [`Store::get_with_hashed`] to `finish`.
    #[doc(hidden)]
    #[cfg_attr(optimized, inline(always))]
    pub fn get_with_hashed_then<R>(
        &self,
        key: &[u8],
        finish: impl FnOnce(&[u8], Result<Option<Value>>) -> R,
    ) -> R {
        self.read_point(
            key,
            #[inline(always)]
            move |reader, key| {
                reader.get_then(
                    Target::KeyOrHash(key),
                    #[inline(always)]
                    move |result| finish(key, result),
                )
            },
        )
    }

    /// Calls `read` with a reader of the present state.
    #[cfg_attr(optimized, inline(always))]
    fn read_point<N, T>(&self, name: N, read: impl FnOnce(PointReader<'_>, N) -> T) -> T {
        if let Handle::Locked(store) = &**self.handle
            && self.keyspace.is_own()
        {
            return read(PointReader::now(&store.state, Keyspace::OWN), name);
        }
        std::hint::cold_path();
        self.read_named_point(name, read)
    }

    /// `read` does not capture the key or the hash `name`, so that both arguments fit into registers.
    #[inline(never)]
    fn read_named_point<N, T>(&self, name: N, read: impl FnOnce(PointReader<'_>, N) -> T) -> T {
        if let Handle::Locked(store) = &**self.handle
            && !self.keyspace.is_own()
        {
            return read(PointReader::now(&store.state, self.keyspace), name);
        }
        self.read_any_point(name, read)
    }

    #[inline(never)]
    fn read_any_point<N, T>(&self, name: N, read: impl FnOnce(PointReader<'_>, N) -> T) -> T {
        read(PointReader::now(&self.state(), self.keyspace).in_shared_index(), name)
    }
}

impl IntoIterator for &Store {
    type Item = Result<(Bytes, Value)>;
    type IntoIter = Range;

    fn into_iter(self) -> Range {
        self.iter()
    }
}
