//! `Directory`: implements `Keyspace`, the trait of all backends, for a store of the engine on this machine.
//!
//! Most methods make one call of the engine, and convert its result. The child modules convert batches, views
//! and watches. Work that takes long, such as a replay of the log, runs on a temporary thread.
//!
//! A `Directory` is the main keyspace of its store, or one namespace. A namespace can be dropped while a
//! handle to it lives, and a new namespace can then take its name. Reads of the current state go through
//! `Directory::present`, which fails for such a stale handle.
//!
//! Invariants: reads copy no value, and are ready at their first poll unless they replay the log for an old commit.
//! Deadlines go in and come out on the wall clock, even if store time is ahead of it.

mod batch;
mod direct;
mod files;
mod pieces;
mod view;
mod watch;

use std::io::Write as _;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use pentad_engine::{Sequence, Snapshot, Store, StreamWriter};
use pentad_keyspace::borrowed::BorrowedBatch;
use pentad_keyspace::turns::Claim;
use pentad_keyspace::{
    At, Backup, Batch, Bytes, Capabilities, Change, Commit, Consistency, Error, ErrorKind, Expiry, Items,
    Keyspace, Lookup, Namespaces, Outcome, Result, Staged, Status, Turn, Upload, View, Watch, WatchRequest,
    async_trait, escape_key, on_thread,
};

pub use self::view::DirectoryView;
use crate::errors::keyspace_error;
use crate::options::Limits;

/// A store of the engine, or one of its namespaces, as a [`Keyspace`].
#[derive(Clone, Debug)]
pub struct Directory {
    store: Store,
    /// The name of the namespace when this handle was made. It is empty for the main keyspace.
    name: String,
    limits: Limits,
}

impl Directory {
    /// The keyspace of `store`.
    pub fn new(store: Store) -> Self {
        Self::with_limits(store, Limits::default())
    }

    pub(crate) fn with_limits(store: Store, limits: Limits) -> Self {
        Self { name: store.namespace_name().unwrap_or_default(), store, limits }
    }

    /// The store with the whole API of the engine.
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// Whether this is the main keyspace, or a namespace that was not dropped.
    fn exists(&self) -> bool {
        self.name.is_empty() || self.store.namespace_name().is_some()
    }

    /// If this namespace was dropped: the new namespace that has its name, if there is one.
    fn successor(&self) -> Result<Option<Store>> {
        if self.exists() { Ok(None) } else { batch::find(&self.store, &self.name) }
    }

    /// The store, for a read of its current state. Fails if the namespace was dropped, as all backends do.
    #[doc(hidden)]
    pub fn present(&self) -> Result<&Store> {
        if self.exists() { Ok(&self.store) } else { Err(self.dropped()) }
    }

    /// [`Keyspace::get`] without a future.
    #[doc(hidden)]
    #[inline]
    pub fn value(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.store.get_bytes(
            key,
            #[inline(always)]
            move |result| match result {
                Ok(Some(value)) => Ok(Some(value)),
                Ok(None) => self.no_value(None),
                Err(error) => self.no_value(Some(error)),
            },
        )
    }

    /// Whether [`Keyspace::info`] would find `key`.
    #[doc(hidden)]
    #[inline]
    pub fn contains(&self, key: &[u8]) -> Result<bool> {
        match self.store.contains_key(key) {
            Ok(true) => Ok(true),
            other => self.no_value(other.err()).map(|_| false),
        }
    }

    /// The result of a get that found no value, or failed with `error`. Only such a get pays for the check
    /// whether the namespace was dropped.
    #[cold]
    fn no_value(&self, error: Option<pentad_engine::Error>) -> Result<Option<Bytes>> {
        self.present()?;
        match error {
            Some(error) => Err(keyspace_error(error)),
            None => Ok(None),
        }
    }

    /// [`Keyspace::commit`] of one put, without a [`Batch`] in between.
    #[doc(hidden)]
    pub fn put(
        &self,
        key: &[u8],
        value: &[u8],
        expiry: Expiry,
    ) -> impl Future<Output = Result<Outcome>> + use<> {
        let expiry = batch::expiry_of(&self.store, expiry);
        let commit = self.store.submit_with(|batch| {
            batch.put_expiring(key, value, expiry);
        });
        commit.map(batch::outcome)
    }

    /// [`Keyspace::commit_blocking`] of one put, without a [`Batch`] in between.
    #[doc(hidden)]
    #[inline]
    pub fn put_blocking(&self, key: &[u8], value: &[u8], expiry: Expiry) -> Result<Outcome> {
        let expiry = batch::expiry_of(&self.store, expiry);
        batch::outcome(self.store.commit_with(|batch| {
            batch.put_expiring(key, value, expiry);
        }))
    }

    /// The error for a handle whose namespace was dropped.
    fn dropped(&self) -> Error {
        let name = escape_key(self.name.as_bytes());
        let again = if matches!(self.successor(), Ok(Some(_))) { " and created again" } else { "" };
        Error::new(
            ErrorKind::KeyNotFound,
            format!("the namespace {name} was dropped{again}; take a new handle"),
        )
    }

    /// A snapshot of the commit `sequence`. Unlike a read of the current state, this does not refuse every
    /// handle whose namespace was dropped, because the old commit may still have that namespace. It refuses
    /// the handle if the successor can be read at that commit, because the name then means the successor.
    fn snapshot_at(&self, sequence: Sequence) -> Result<Snapshot> {
        let belongs_to_successor = self.successor()?.is_some_and(|successor| successor.at(sequence).is_ok());
        if belongs_to_successor {
            return Err(self.dropped());
        }
        self.store.at(sequence).map_err(keyspace_error)
    }
}

#[async_trait]
impl Keyspace for Directory {
    fn place(&self) -> String {
        self.store.path().display().to_string()
    }

    fn store_id(&self) -> Vec<u8> {
        self.store.directory_id()
    }

    fn name(&self) -> &str {
        &self.name
    }

    fn capabilities(&self) -> Capabilities {
        let Limits { key_bytes_max, kv_value_bytes_max, kv_keys_max, .. } = self.limits;
        Capabilities { key_bytes_max, kv_value_bytes_max, kv_keys_max, ..Capabilities::default() }
    }

    async fn view(&self, at: At) -> Result<Arc<dyn View>> {
        if let At::Commit(sequence) = at
            && self.store.needs_replay(Sequence(sequence))
        {
            // The engine can rebuild the state of an old commit by a *replay*, which reads the log again.
            // That blocks, so another thread does it. The engine caches the replayed state, and `snapshot_at`
            // below finds it there. `own_keyspace` is the engine's name for the main keyspace.
            let store = self.store.own_keyspace();
            let replay = on_thread("pentad-replay", move |_| store.at(Sequence(sequence)))?;
            replay.await?.map_err(keyspace_error)?;
        }
        let snapshot = match at {
            At::Now(_) => self.present()?.snapshot().map_err(keyspace_error)?,
            At::Commit(sequence) => self.snapshot_at(Sequence(sequence))?,
        };
        Ok(Arc::new(DirectoryView(snapshot)))
    }

    async fn get(&self, lookup: Lookup<'_>, _: Consistency) -> Result<Option<Bytes>> {
        let store = self.present()?;
        let value = match lookup {
            Lookup::Key(key) => store.get(key),
            Lookup::KeyOrHash(key) => store.get_with_hashed(key),
            Lookup::Hash(hash) => store.get_hashed(hash),
        };
        Ok(value.map_err(keyspace_error)?.map(Bytes::from))
    }

    async fn last_value(&self) -> Result<Option<Bytes>> {
        Ok(self.present()?.last_entry().map_err(keyspace_error)?.map(Bytes::from))
    }

    async fn commit(&self, batch: Batch) -> Result<Outcome> {
        let is_ensured = batch.is_ensured;
        let request = batch.request.clone();
        let submitted = batch::to_engine(&self.store, batch).map(|batch| self.store.submit(batch));
        let result = match submitted {
            Ok(commit) => batch::outcome(commit.await),
            Err(error) => Err(error),
        };
        // If this batch repeats a request that has been applied, the outcome of that request replaces an
        // error.
        let outcome = result.or_else(|error| batch::first_outcome_or(error, &self.store, request))?;
        outcome.ensured(is_ensured)
    }

    fn commit_borrowed(&self, batch: BorrowedBatch<'_>) -> BoxFuture<'_, Result<Outcome>> {
        let commit =
            self.store.submit_with(|engine_batch| batch::add_borrowed(engine_batch, &self.store, batch));
        commit.map(batch::outcome).boxed()
    }

    fn commit_borrowed_blocking(&self, batch: BorrowedBatch<'_>) -> Result<Outcome> {
        let result =
            self.store.commit_with(|engine_batch| batch::add_borrowed(engine_batch, &self.store, batch));
        batch::outcome(result)
    }

    fn commit_blocking(&self, batch: Batch) -> Result<Outcome> {
        let is_ensured = batch.is_ensured;
        let request = batch.request.clone();
        let result =
            batch::to_engine(&self.store, batch).and_then(|batch| batch::outcome(self.store.commit(batch)));
        // If this batch repeats a request that has been applied, the outcome of that request replaces an
        // error.
        let outcome = result.or_else(|error| batch::first_outcome_or(error, &self.store, request))?;
        outcome.ensured(is_ensured)
    }

    async fn claim(&self, claim: &Claim) -> Result<Option<(Turn, bool)>> {
        // The flag in the result says whether the turn is a lock. A directory grants the kind that was
        // claimed.
        let turn = self.store.turn(claim).await.map_err(keyspace_error)?;
        Ok(turn.map(|(id, guard)| (Turn { id, guard }, claim.is_lock())))
    }

    fn upload(&self) -> Result<Box<dyn Upload>> {
        Ok(Box::new(StreamUpload(self.store.stream().map_err(keyspace_error)?)))
    }

    async fn sync(&self) -> Result<()> {
        self.store.submit_sync().await.map(drop).map_err(keyspace_error)
    }

    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watch>> {
        Ok(Box::new(watch::DirectoryWatch::open(&self.store, request).map_err(keyspace_error)?))
    }

    async fn commits(&self, from: u64) -> Result<Items<Commit>> {
        let commits = self.present()?.commits(Sequence(from)).map_err(keyspace_error)?.map(|commit| {
            let commit = commit.map_err(keyspace_error)?;
            let changes = commit.changes.into_iter().map(|(key, value)| Change {
                key,
                value: value.map(Bytes::from),
                deadline: None,
                previous: None,
            });
            Ok(Commit { sequence: commit.sequence.0, time: commit.time.0, changes: changes.collect() })
        });
        Ok(stream::iter(commits).boxed())
    }

    async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>> {
        self.present()?.batch_bytes(Sequence(sequence)).map_err(keyspace_error)
    }

    async fn prune(&self, before: u64) -> Result<u64> {
        Ok(self.store.submit_prune(Sequence(before)).await.map_err(keyspace_error)?.deleted)
    }

    async fn status(&self, _: Consistency) -> Result<Status> {
        Ok(Status {
            sequence: self.store.sequence().0,
            oldest_commit: self.store.oldest_batch().map(u64::from),
            oldest_view: Some(self.store.oldest_view().0),
            entries: self.present()?.len(),
        })
    }

    fn sequence_seen(&self) -> u64 {
        self.store.sequence().0
    }

    async fn stored_bytes(&self) -> Result<u64> {
        Ok(self.store.disk_bytes())
    }

    async fn open_namespace(&self, name: &str) -> Result<Arc<dyn Keyspace>> {
        if let Some(found) = self.find_namespace(name, Consistency::Linearizable).await? {
            return Ok(found);
        }
        // Creating a namespace blocks, so another thread does it.
        let store = self.store.own_keyspace();
        let name = name.to_owned();
        let created = on_thread("pentad-create", move |_| store.namespace(&name))?.await?;
        Ok(Arc::new(Self::with_limits(created.map_err(keyspace_error)?, self.limits)))
    }

    async fn find_namespace(&self, name: &str, _: Consistency) -> Result<Option<Arc<dyn Keyspace>>> {
        let found = batch::find(&self.store, name)?;
        Ok(found.map(|store| Arc::new(Self::with_limits(store, self.limits)) as _))
    }

    async fn namespaces(&self, _: Consistency) -> Result<Namespaces> {
        Ok(Namespaces { names: self.store.namespaces(), fault: self.store.stats().namespaces_fault })
    }

    fn take_backup(&self, to: &std::path::Path) -> Result<Backup> {
        let backup = self.store.backup(to, &mut |_progress| ()).map_err(keyspace_error)?.backup;
        Ok(Backup::new(backup.number, backup.sequence.0, backup.bytes))
    }

    fn applies_requests_once(&self) -> bool {
        true
    }

    fn files(&self) -> Option<&dyn pentad_keyspace::files::Files> {
        Some(self)
    }

    fn direct(&self) -> Option<&dyn pentad_keyspace::direct::DirectKeyspace> {
        Some(self)
    }

    fn implementation(&self) -> Option<&dyn std::any::Any> {
        Some(self)
    }

    fn close(&self) -> Result<()> {
        self.store.close().map_err(keyspace_error)
    }
}

/// The engine's writer of a long value, as the [`Upload`] of a keyspace.
struct StreamUpload(StreamWriter);

impl Upload for StreamUpload {
    fn stays_in_memory(&self, more_bytes: usize) -> bool {
        self.0.stays_in_memory(more_bytes)
    }

    fn write(&mut self, piece: &[u8]) -> Result<()> {
        self.0.write_all(piece).map_err(crate::errors::of_stream)
    }

    fn finish(self: Box<Self>) -> Result<Staged> {
        let staged = self.0.finish().map_err(keyspace_error)?;
        Ok(Staged::new(staged.length(), staged))
    }
}
