//! The public handle of a store: open, close, read, commit, and statistics of the current state.

use std::fmt;
use std::ops::RangeBounds;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::background::Threads;
use super::batch_log::Commits;
use super::core::Core;
use super::entry::EntryInfo;
use super::range::{Range, bounds_of, prefix_bounds};
use super::read::Target;
use super::snapshot::{PinnedView, Snapshot};
use super::{CommitFuture, CommitRecord};
use crate::batch::{Batch, Outcome, Payload};
use crate::commit::job::{Job, check_limits};
use crate::error::{Error, Result};
use crate::keyspace::Keyspace;
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::options::Options;
use crate::stream::StreamWriter;
use crate::value::{Value, ValueReader};

/// An open store, or one of its [namespaces](Store::namespace).
///
/// Clones share the store and can be used from any thread. [`Store::close`] closes it; so does dropping the
/// last clone, but that cannot report an error. Values borrow from the memory maps of the store and outlive
/// it.
#[derive(Clone)]
pub struct Store {
    pub(super) handle: Arc<Handle>,
    /// The keyspace that the handle reads and writes.
    pub(super) keyspace: Keyspace,
    /// Whether the handle refuses to write; see [`Store::read_only_handle`].
    pub(super) reads_only: bool,
}

/// Closes the store when its last clone is dropped.
pub(super) struct Handle {
    core: Arc<Core>,
    threads: Threads,
}

impl Drop for Handle {
    fn drop(&mut self) {
        if self.core.process.is_current() {
            // A caller who needs the error calls `close`. If closing fails here, recovery repairs it at the next
            // open.
            drop(self.close());
        } else {
            // The files and threads belong to the parent of this process.
            std::mem::forget((Arc::clone(&self.core), std::mem::take(&mut self.threads)));
        }
    }
}

impl Handle {
    fn close(&self) -> Result<()> {
        self.core.check_process()?;
        let result = self.core.close();
        self.threads.join();
        self.core.release_files();
        result
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store")
            .field("path", &self.path())
            .field("sequence", &self.sequence())
            .finish_non_exhaustive()
    }
}

impl Store {
    pub(crate) fn new(core: Arc<Core>) -> Result<Self> {
        let threads = Threads::start(&core)?;
        Ok(Self { handle: Arc::new(Handle { core, threads }), keyspace: Keyspace::OWN, reads_only: false })
    }

    /// A handle of this keyspace of the same store.
    pub(crate) fn in_keyspace(&self, keyspace: Keyspace) -> Self {
        Self { keyspace, ..self.clone() }
    }

    #[inline]
    pub(crate) fn keyspace(&self) -> Keyspace {
        self.keyspace
    }

    /// The current view of the keyspace, pinned.
    pub(crate) fn pinned(&self) -> PinnedView {
        PinnedView::now(self.core(), self.keyspace)
    }

    /// Starts the thread that wakes waiting watches, unless it runs already or the store runs without
    /// threads.
    pub(crate) fn serve_watches(&self) -> Result<()> {
        self.handle.threads.serve_watches(self.core())
    }

    #[inline]
    pub(crate) fn core(&self) -> &Arc<Core> {
        &self.handle.core
    }

    /// Opens the store at `path` with the default options. Creates it if nothing is there.
    ///
    /// # Errors
    ///
    /// See [`Options::open`].
    pub fn open(path: impl AsRef<Path>) -> Result<Self> {
        Options::new().open(path)
    }

    /// Creates a store in memory, for tests and caches. Its contents are gone when it is closed. See
    /// [`Options::open_in_memory`].
    ///
    /// ```
    /// let store = pentad_engine::Store::in_memory()?;
    /// store.put("key", "value")?;
    /// assert_eq!(store.get("key")?.as_deref(), Some(&b"value"[..]));
    /// # Ok::<(), pentad_engine::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// See [`Options::open_in_memory`].
    pub fn in_memory() -> Result<Self> {
        Options::new().open_in_memory()
    }

    /// Opens an existing store for reading.
    ///
    /// # Errors
    ///
    /// See [`Options::open_read_only`].
    pub fn open_read_only(path: impl AsRef<Path>) -> Result<Self> {
        Options::new().open_read_only(path)
    }

    /// Waits for running commits, syncs the log, records its end, and releases the lock. Every later call on
    /// any clone fails with [`ErrorKind::Closed`](crate::ErrorKind::Closed), except another `close`, which
    /// returns `Ok`. The files are unmapped, except for values, ranges and snapshots that still exist.
    ///
    /// # Errors
    ///
    /// When the end of the log could not be made durable. Commits at level `Os` may then be lost; those at
    /// `Disk` are not.
    pub fn close(&self) -> Result<()> {
        self.writable()?;
        self.handle.close()
    }

    /// The path of the store's directory at the time of the open.
    pub fn path(&self) -> &Path {
        &self.core().dir
    }

    /// Sixteen random bytes that distinguish this store from every other one, including a restored copy of
    /// it.
    pub fn incarnation(&self) -> [u8; 16] {
        self.core().identity.incarnation
    }

    /// Whether the store is open for reading only, or this [handle](Store::read_only_handle) does not write.
    pub fn is_read_only(&self) -> bool {
        self.core().read_only || self.reads_only
    }

    /// Whether both handles belong to the same open store, whatever their keyspaces.
    pub fn same_store(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.handle, &other.handle)
    }

    /// The value of `key`, in place; `None` if the key is absent or expired.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) when the value fails its checksum. An altered value
    /// is never returned.
    #[inline]
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Value>> {
        self.core().get(self.keyspace, key.as_ref())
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
    #[inline]
    pub fn with_value<R>(&self, key: impl AsRef<[u8]>, read: impl FnOnce(&[u8]) -> R) -> Result<Option<R>> {
        self.core().with_value(self.keyspace, key.as_ref(), read)
    }

    /// The values of `keys`, in their order, all from one consistent view.
    ///
    /// # Errors
    ///
    /// As [`Store::get`], for the first value that fails.
    pub fn get_many<K: AsRef<[u8]>>(&self, keys: &[K]) -> Result<Vec<Option<Value>>> {
        self.core().get_many(keys, &self.pinned())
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
        self.core().with_values(keys, &self.pinned(), read)
    }

    /// Whether `key` exists.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    pub fn contains_key(&self, key: impl AsRef<[u8]>) -> Result<bool> {
        self.core().contains(self.keyspace, key.as_ref())
    }

    /// A reader of the value of `key` that verifies piece by piece, for values of any length.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Damaged`](crate::ErrorKind::Damaged) when the entry cannot be read. Damage in the value
    /// is reported when the reader comes to it.
    pub fn reader(&self, key: impl AsRef<[u8]>) -> Result<Option<ValueReader>> {
        self.core().read_now(self.keyspace, Target::Key(key.as_ref()), |hit| {
            Ok(ValueReader::new(self.core().payload_of(hit)?))
        })
    }

    /// The metadata of the entry of `key`. Its value is not read.
    ///
    /// # Errors
    ///
    /// As [`Store::reader`].
    pub fn entry_info(&self, key: impl AsRef<[u8]>) -> Result<Option<EntryInfo>> {
        self.core().read_now(self.keyspace, Target::Key(key.as_ref()), |hit| self.core().info_of(hit))
    }

    /// The value of the newest entry with this XXH3-64 key hash, whether it was stored with its key or under
    /// the hash alone.
    ///
    /// # Errors
    ///
    /// As [`Store::get`].
    pub fn get_hashed(&self, hash: u64) -> Result<Option<Value>> {
        self.core().read_now(self.keyspace, Target::Hash(hash), |hit| self.core().value_of(hit))
    }

    /// Whether there is an entry whose key has this hash.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    pub fn contains_hash(&self, hash: u64) -> Result<bool> {
        Ok(self.core().read_now(self.keyspace, Target::Hash(hash), |_| Ok(()))?.is_some())
    }

    /// The value of `key`; if the key has no entry, the value stored under its hash alone.
    ///
    /// # Errors
    ///
    /// As [`Store::get`].
    #[inline]
    pub fn get_with_hashed(&self, key: impl AsRef<[u8]>) -> Result<Option<Value>> {
        let key = key.as_ref();
        // Nearly every key has an entry of its own, and the lookup by key alone is faster.
        match self.get(key)? {
            Some(value) => Ok(Some(value)),
            None => {
                self.core().read_now(self.keyspace, Target::KeyOrHash(key), |hit| self.core().value_of(hit))
            }
        }
    }

    /// The metadata of the entry that [`Store::get_with_hashed`] reads.
    ///
    /// # Errors
    ///
    /// As [`Store::reader`].
    pub fn entry_info_with_hashed(&self, key: impl AsRef<[u8]>) -> Result<Option<EntryInfo>> {
        self.core().read_now(self.keyspace, Target::KeyOrHash(key.as_ref()), |hit| self.core().info_of(hit))
    }

    /// The value of the live entry with the highest sequence. If its commit wrote several, the last of them.
    ///
    /// # Errors
    ///
    /// As [`Store::get`].
    pub fn last_entry(&self) -> Result<Option<Value>> {
        let core = self.core();
        core.check_open()?;
        let pinned = self.pinned();
        core.read_again(|| core.newest_hit(pinned.keyspace, pinned.view), |hit| core.value_of(hit))
    }

    /// Stores `value` under `key` in a commit of its own and waits until it is as durable as the store's
    /// default demands. Clears a deadline that the key had.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    pub fn put<'v>(&self, key: impl AsRef<[u8]>, value: impl Into<Payload<'v>>) -> Result<Outcome> {
        let mut batch = Batch::new();
        batch.put(key, value);
        self.commit(batch)
    }

    /// Deletes `key`, if it exists, in a commit of its own.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    pub fn delete(&self, key: impl AsRef<[u8]>) -> Result<Outcome> {
        let mut batch = Batch::new();
        batch.delete(key);
        self.commit(batch)
    }

    /// Commits a batch and waits until it is durable at the level of the batch, or else of the store. Commits
    /// that arrive together share one write and one sync.
    ///
    /// If a condition of [`Batch::ensure`] does not hold, the commit fails. If a condition of [`Batch::when`]
    /// does not hold, it returns `Ok`, changes nothing, and sets [`Outcome::applied`] to false.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Poisoned`](crate::ErrorKind::Poisoned) means that the outcome is unknown until the store
    /// is opened again. With every other kind nothing was written;
    /// [`ErrorKind::ConditionFailed`](crate::ErrorKind::ConditionFailed) is the kind for a condition of
    /// [`Batch::ensure`].
    pub fn commit(&self, mut batch: Batch) -> Result<Outcome> {
        let core = self.writable()?;
        batch.keyspace = self.keyspace;
        check_limits(&batch, &core.options)?;
        core.run(Job::Commit(Box::new(batch)))
    }

    /// Commits batches in order, as one call of [`Store::commit`] for each would, but with one write and one
    /// sync per 8 MiB of batches. Each batch has its own result, and a refused batch does not stop the later
    /// ones.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`], for all batches together, when the store accepts no writes.
    pub fn commit_all(&self, batches: Vec<Batch>) -> Result<Vec<Result<Outcome>>> {
        let core = self.writable()?;
        let (mut refused, mut jobs) = (Vec::with_capacity(batches.len()), Vec::with_capacity(batches.len()));
        for mut batch in batches {
            batch.keyspace = self.keyspace;
            let checked = check_limits(&batch, &core.options);
            if checked.is_ok() {
                jobs.push(Job::Commit(Box::new(batch)));
            }
            refused.push(checked.err());
        }
        let mut done = core.run_all(jobs)?.into_iter();
        let result = |refused: Option<Error>| match refused {
            Some(error) => Err(error),
            None => done.next().unwrap_or_else(|| Err(core.closed_error())),
        };
        Ok(refused.into_iter().map(result).collect())
    }

    /// Makes every commit so far durable at level `Disk`.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Poisoned`](crate::ErrorKind::Poisoned) when the sync fails.
    pub fn sync(&self) -> Result<()> {
        self.core().run(Job::Sync).map(drop)
    }

    /// Commits a batch without blocking. The work begins at the first poll, on the store's commit thread.
    pub fn submit(&self, mut batch: Batch) -> CommitFuture {
        batch.keyspace = self.keyspace;
        let core = self.core();
        let job = self
            .writable()
            .and_then(Core::check_writable)
            .and_then(|()| check_limits(&batch, &core.options))
            .map(|()| Job::Commit(Box::new(batch)));
        CommitFuture::new(Arc::clone(core), job)
    }

    /// A writer for a value of any length. A batch of this store then puts the finished value.
    ///
    /// # Errors
    ///
    /// When the file cannot be created.
    pub fn stream(&self) -> Result<StreamWriter> {
        self.writable()?.check_writable()?;
        let shared = self.core().shared.as_ref().ok_or_else(|| self.core().closed_error())?;
        StreamWriter::create(shared)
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
        self.core().check_open()?;
        self.core().check_snapshots()?;
        Ok(Snapshot { pinned: self.pinned() })
    }

    /// The sequence of the last visible commit; 0 in an empty store.
    pub fn sequence(&self) -> Sequence {
        self.core().published.sequence()
    }

    /// The key-value pairs that the commit `sequence` put into the keyspace of this handle, in the caller's
    /// order. `None` if the commit is not retained or does not exist yet.
    ///
    /// # Errors
    ///
    /// As [`Store::get`].
    pub fn batch(&self, sequence: Sequence) -> Result<Option<Vec<(Bytes, Value)>>> {
        let record = self.core().commit_record(self.keyspace, sequence)?;
        Ok(record.map(|CommitRecord { changes, .. }| {
            changes.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
        }))
    }

    /// The retained commits from `from` to the newest one at the time of the call, in order, deletes
    /// included. If `from` is no longer retained, they begin with the oldest retained commit.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed).
    pub fn commits(&self, from: Sequence) -> Result<Commits> {
        self.core().check_open()?;
        let last = self.sequence();
        let next = from.max(self.core().batches.oldest_or_next());
        Ok(Commits::new(Arc::clone(self.core()), self.keyspace, next, last))
    }

    /// The oldest commit in the batch log; `None` if it is empty.
    pub fn oldest_batch(&self) -> Option<Sequence> {
        self.core().batches.oldest(self.sequence())
    }

    /// Drops the commits before `before` from the batch log, durably, and returns how many they were. The
    /// data stays. Compaction frees the disk space.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    pub fn prune(&self, before: Sequence) -> Result<u64> {
        Ok(self.writable()?.run(Job::Prune(before))?.deleted)
    }

    /// [`Store::prune`] without blocking. [`Outcome::deleted`] is the number of dropped commits.
    pub fn submit_prune(&self, before: Sequence) -> CommitFuture {
        let job = self.writable().and_then(Core::check_writable).map(|()| Job::Prune(before));
        CommitFuture::new(Arc::clone(self.core()), job)
    }

    /// The exact number of live entries, hash-only ones included. Expired entries do not count.
    pub fn len(&self) -> u64 {
        if self.keyspace.is_own() {
            return self.core().len_at(self.now());
        }
        let pinned = self.pinned();
        self.core().count_live(pinned.keyspace, pinned.view)
    }

    /// Whether there is no live entry.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The end of the log as of the last visible commit.
    pub fn tail(&self) -> LogOffset {
        self.core().published.tail()
    }

    /// The current store time: the wall clock plus [`Store::clock_offset`]. It never runs backwards.
    pub fn now(&self) -> Timestamp {
        self.core().time.now()
    }

    /// The next store time at which an entry of any keyspace expires; `None` if no entry has a deadline. It
    /// can be the deadline of an entry that has been replaced since; such a deadline is reported at most
    /// once, and forgotten when it has passed. The call takes time in proportion to the deadlines that have
    /// passed since the last call.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        self.core().index.next_deadline(self.now())
    }

    /// Does the work of the background threads on the calling thread, for stores that run without threads:
    /// records how far the log is durable and what has expired, compacts if most of the sealed log is dead,
    /// sorts cold segments, writes a checkpoint, and scrubs a segment if one is due.
    ///
    /// # Errors
    ///
    /// See [`Store::commit`].
    pub fn maintain(&self) -> Result<()> {
        self.core().maintain()
    }
}
