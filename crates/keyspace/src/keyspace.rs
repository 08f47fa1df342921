//! `Keyspace`: the trait that every backend implements.
//!
//! The file first declares the types that the methods take and return, and then the trait. Its core is three
//! calls: `view` gives a consistent state to read, `commit` applies a batch atomically, and `watch` streams
//! the changes. Many other methods have defaults that build on these.
//!
//! A commit is *retained* while the batch log has it.
//!
//! The trait has four methods that commit. A backend must implement only `commit`; the others default to it:
//!
//! | method | difference from `commit` |
//! | --- | --- |
//! | `commit_blocking` | It blocks the calling thread. |
//! | `commit_borrowed` | The keys and values are still the caller's slices, which can save a copy. |
//! | `commit_borrowed_blocking` | It has both of these differences. |
//!
//! Each backend (a directory, the network client and a bucket) implements the trait in its module `keyspace`.
//! A node gets its keyspace from `guest/` of the server. Some callers do not go through the trait:
//!
//! - The engine lies below the trait, so it has its own `transact` and `page`.
//! - A call through the trait allocates a future. So `LocalBackend` calls the engine directly, and so do the
//!   gets and ranges of `pentad-any` on a directory.
//!
//! `pentad-any` implements each call once, for its asynchronous types. Its blocking types wait for that call;
//! `any/src/blocking.rs` generates most of their methods.
//!
//! Invariants of every implementation:
//! - Its futures and streams need no runtime of the caller. Any thread may poll them or [`wait`] for them,
//!   also a thread of an asynchronous runtime.
//! - Polling never waits for a sync.
//! - A failed commit has changed nothing, unless the error says that its outcome is unknown.

use std::any::Any;
use std::fmt::Debug;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use pentad_core::turns::Claim;
use pentad_traits::{NodeMeta, NodeRole, NodeStatus};

use crate::batch::{Batch, Outcome, Staged};
use crate::blocking::wait;
use crate::borrowed::BorrowedBatch;
use crate::error::{Error, ErrorKind, Result};
use crate::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::view::{Info, Items, Lookup, Row, Scan, View};
use crate::watch::{Commit, Watch, WatchRequest};

/// How recent a read must be. A backend with one copy of the data always reads the newest commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Consistency {
    /// The read sees every commit that was acknowledged before it began.
    #[default]
    Linearizable,
    /// The read sees every commit that was acknowledged before it began, as long as the leader holds its
    /// lease.
    Lease,
    /// The read may lag behind.
    Eventual,
}

/// The state that a view shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum At {
    /// The newest commit, at the current time.
    Now(Consistency),
    /// A retained commit, at the time of that commit.
    Commit(u64),
}

impl At {
    /// The current state, linearizable.
    pub const NOW: Self = Self::Now(Consistency::Linearizable);
}

/// The limits of a backend, and the calls that it refuses with [`ErrorKind::Unsupported`](crate::ErrorKind).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capabilities {
    /// Whether [`At::Commit`] reads older commits than the newest, and watches have previous values.
    pub history: bool,
    /// Whether [`View::estimate`] works.
    pub estimates: bool,
    /// The longest key in bytes.
    pub key_bytes_max: usize,
    /// The longest value that `KvBackend` takes, in bytes.
    pub kv_value_bytes_max: u64,
    /// The most live keys that the keyspace may have after a write through `KvBackend`.
    pub kv_keys_max: Option<u64>,
}

impl Default for Capabilities {
    fn default() -> Self {
        Self {
            history: true,
            estimates: true,
            key_bytes_max: KEY_BYTES_MAX,
            kv_value_bytes_max: VALUE_BYTES_MAX as u64,
            kv_keys_max: None,
        }
    }
}

/// The key count of a keyspace, and the range of its store's batch log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The newest commit; 0 in a new store.
    pub sequence: u64,
    /// The oldest commit in the batch log; `None` if the log is empty.
    pub oldest_commit: Option<u64>,
    /// The oldest commit that [`At::Commit`] can read; `None` if the backend does not report it.
    pub oldest_view: Option<u64>,
    /// The live entries of this keyspace, including those that are stored under a hash without a key.
    pub entries: u64,
}

/// The namespaces of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Namespaces {
    /// The names, in order.
    pub names: Vec<String>,
    /// The reason why some names may be missing, in a damaged store.
    pub fault: Option<String>,
}

/// Whether a namespace has records about the other namespaces: the types of their tables, or the positions of their feeds.
/// The key of such a record begins with the name of its namespace and the byte 0xff.
#[doc(hidden)]
pub fn is_registry(namespace: &str) -> bool {
    namespace == crate::tables::CATALOG || namespace == pentad_core::feeds::FEEDS
}

impl Namespaces {
    /// For the front ends: omits the internal namespaces with the types of tables and the positions of feeds.
    #[doc(hidden)]
    #[must_use]
    pub fn of_users(mut self) -> Self {
        self.names.retain(|name| !is_registry(name));
        self
    }
}

/// The members of a cluster. The default describes a backend with one copy: node 1 is the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Members {
    /// All members, learners included.
    pub nodes: Vec<NodeMeta>,
    /// The id of the leader, if there is one.
    pub leader: Option<u32>,
}

impl Default for Members {
    fn default() -> Self {
        let role = NodeRole::Leader.into();
        let status = NodeStatus::Active.into();
        Self { nodes: vec![NodeMeta { id: 1, address: String::new(), role, status }], leader: Some(1) }
    }
}

/// A backup in a directory of backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Backup {
    /// The number of the backup. A later backup has a higher number.
    pub number: u64,
    /// The last commit in the backup.
    pub sequence: u64,
    /// The bytes of its files, including those that it shares with other backups.
    pub bytes: u64,
}

impl Backup {
    /// For implementations.
    pub fn new(number: u64, sequence: u64, bytes: u64) -> Self {
        Self { number, sequence, bytes }
    }
}

/// The right of a transaction to commit next on some keys; see [`Keyspace::claim`].
#[derive(Debug)]
pub struct Turn {
    /// The value for [`Batch::turn`].
    pub id: u64,
    /// Ends the turn when it is dropped.
    pub guard: Box<dyn Any + Send + Sync>,
}

/// Streams a value of any length into a store. Its writes block. A dropped upload leaves nothing behind.
pub trait Upload: Send {
    /// Appends a piece.
    ///
    /// # Errors
    ///
    /// The store rejected the piece, which ends the upload.
    fn write(&mut self, piece: &[u8]) -> Result<()>;

    /// Ends the value. A batch of the same store then puts it.
    ///
    /// # Errors
    ///
    /// As [`Upload::write`].
    fn finish(self: Box<Self>) -> Result<Staged>;

    /// Whether the upload can take `more_bytes` and finish without blocking. An asynchronous caller then
    /// needs no other thread.
    fn stays_in_memory(&self, _more_bytes: usize) -> bool {
        false
    }

    /// Keeps the drop of this upload, or of its value, from waiting for the network. Call it before the first
    /// write. If the process ends right after such a drop, the pieces stay until they expire.
    fn discard_in_background(&mut self) {}
}

/// The keys of a store, or of one of its namespaces, in any backend.
#[async_trait]
pub trait Keyspace: Debug + Send + Sync + 'static {
    /// The location in messages: a path, the addresses of nodes, or a URL.
    fn place(&self) -> String;

    /// Bytes that are equal for two handles of one store, and only for them.
    fn store_id(&self) -> Vec<u8>;

    /// The name of this namespace; empty for the main keyspace.
    fn name(&self) -> &str;

    /// The limits of the backend.
    fn capabilities(&self) -> Capabilities;

    /// Takes a view. The view stays readable until it is dropped, whatever is written or pruned meanwhile. In
    /// a cluster, one node holds the view. If that node fails, the view stays readable only while the other
    /// nodes retain its commit.
    async fn view(&self, at: At) -> Result<Arc<dyn View>>;

    /// The current value. This is cheaper than a view.
    async fn get(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Bytes>> {
        self.view(At::Now(consistency)).await?.get(lookup).await
    }

    /// The current values in the order of `lookups`, all of one view.
    async fn get_many(&self, lookups: &[Lookup<'_>], consistency: Consistency) -> Result<Vec<Option<Bytes>>> {
        self.view(At::Now(consistency)).await?.get_many(lookups).await
    }

    /// The current metadata of an entry. Over the network, this saves the round trip for a view.
    async fn info(&self, lookup: Lookup<'_>, consistency: Consistency) -> Result<Option<Info>> {
        self.view(At::Now(consistency)).await?.info(lookup).await
    }

    /// The sequence of a current view, and the rows of `scan` in that view. Over the network, this saves the
    /// round trip for the view.
    async fn scan(&self, scan: Scan, consistency: Consistency) -> Result<(u64, Items<Row>)> {
        let view = self.view(At::Now(consistency)).await?;
        Ok((view.sequence(), view.scan(scan)))
    }

    /// For the front ends: the rows of [`Keyspace::scan`] without those of tables.
    #[doc(hidden)]
    async fn scan_plain(&self, scan: Scan, consistency: Consistency) -> Result<Items<Row>> {
        crate::tables::plain_scan(self, scan, At::Now(consistency)).await
    }

    /// The value of the live entry that was written last.
    async fn last_value(&self) -> Result<Option<Bytes>>;

    /// Commits a batch.
    async fn commit(&self, batch: Batch) -> Result<Outcome>;

    /// Commits a batch on the calling thread, which blocks. A directory saves two wakeups this way.
    ///
    /// # Errors
    ///
    /// As [`Keyspace::commit`].
    fn commit_blocking(&self, batch: Batch) -> Result<Outcome> {
        wait(self.commit(batch))
    }

    /// For the traits of `pentad-traits`: [`Keyspace::commit`] of writes that are still in the caller's
    /// memory. The commit may begin before the first poll.
    #[doc(hidden)]
    fn commit_borrowed(&self, batch: BorrowedBatch<'_>) -> BoxFuture<'_, Result<Outcome>> {
        self.commit(batch.to_batch())
    }

    /// For the traits of `pentad-traits`: [`Keyspace::commit_blocking`] of writes that are still in the
    /// caller's memory.
    #[doc(hidden)]
    fn commit_borrowed_blocking(&self, batch: BorrowedBatch<'_>) -> Result<Outcome> {
        self.commit_blocking(batch.to_batch())
    }

    /// Queues a transaction that has lost a conflict, and returns when it is its turn. Other writes to the
    /// claimed keys then wait for its commit, at most for the length of the claim. If the transaction loses
    /// its turn, it may conflict and run once more, but it stays correct.
    ///
    /// `None` means that the backend grants no turn this time, and an optimistic transaction then runs
    /// without one.
    ///
    /// The returned flag says whether the turn is a lock. No turn keeps a key from expiring, so a condition on an
    /// expiring key could fail in every attempt. Under a lock, the commit may replace such conditions by a
    /// [fence](pentad_core::turns::FENCE): one condition that holds while the lock is intact.
    async fn claim(&self, _claim: &Claim) -> Result<Option<(Turn, bool)>> {
        Ok(None)
    }

    /// Begins the upload of a value of any length.
    ///
    /// # Errors
    ///
    /// The store takes no writes.
    fn upload(&self) -> Result<Box<dyn Upload>>;

    /// Makes all [deferred](crate::Durability::Deferred) commits durable.
    async fn sync(&self) -> Result<()>;

    /// Streams changes. Commits that are acknowledged after the call returns are among them.
    async fn watch(&self, request: WatchRequest) -> Result<Box<dyn Watch>>;

    /// The retained commits from the sequence `from` to the newest one, including those that changed no key
    /// of this keyspace. A backend may leave the deadlines out of their changes.
    async fn commits(&self, from: u64) -> Result<Items<Commit>>;

    /// The keys and values that a commit wrote, in its order; `None` if the batch log does not have the
    /// commit.
    async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>>;

    /// Drops the commits before `before` from the batch log, and returns their number.
    async fn prune(&self, before: u64) -> Result<u64>;

    /// The current key count and the range of the batch log.
    async fn status(&self, consistency: Consistency) -> Result<Status>;

    /// The highest sequence that this handle has seen. It never decreases, and the call never waits.
    fn sequence_seen(&self) -> u64;

    /// The bytes that one copy of the whole store takes.
    async fn stored_bytes(&self) -> Result<u64>;

    /// The namespace `name` of the same store, or the main keyspace if the name is empty. Creates a missing
    /// namespace, which takes no sequence.
    async fn open_namespace(&self, name: &str) -> Result<Arc<dyn Keyspace>>;

    /// Like [`Keyspace::open_namespace`], but returns `None` for a missing namespace.
    async fn find_namespace(&self, name: &str, consistency: Consistency)
    -> Result<Option<Arc<dyn Keyspace>>>;

    /// The namespaces of the store.
    async fn namespaces(&self, consistency: Consistency) -> Result<Namespaces>;

    /// The members and the leader.
    async fn members(&self) -> Result<Members> {
        Ok(Members::default())
    }

    /// Adds a backup of the whole store to the directory `to`, and blocks until it is durable.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Unsupported`] unless this process has the files of the store.
    fn take_backup(&self, _to: &Path) -> Result<Backup> {
        let text = format!("for a backup of {}, open it by its address with pentad-any", self.place());
        Err(Error::new(ErrorKind::Unsupported, text))
    }

    /// Lends the files for a backup of this moment. The call blocks. A continuous backup passes a `hold`,
    /// which asks the store to keep the part of the log that the backup has not copied yet.
    #[doc(hidden)]
    fn lend_files(&self, hold: Option<crate::files::LogHold>) -> Result<crate::files::LentFiles> {
        let Some(files) = self.files() else {
            let text = format!("for a backup of {}, open it by its address with pentad-any", self.place());
            return Err(Error::new(ErrorKind::Unsupported, text));
        };
        if let Some(hold) = hold {
            files.hold_log(&hold.backup, hold.copied_segment);
        }
        // The *incarnation* is the id of the history of a store. It survives a restart, and changes with a
        // restore.
        let owner = files.incarnation().to_vec().into();
        Ok(crate::files::LentFiles { files: files.lend_backup()?, owner, former_owners: Vec::new() })
    }

    /// Whether a commit honours [`Batch::request`], so that a repeated batch is applied only once. A server
    /// needs that, because its clients repeat writes. An implementation that returns `true` must also never
    /// answer an eventual read with an older state than its last read.
    fn applies_requests_once(&self) -> bool {
        false
    }

    /// The files of the store, if this process has them.
    #[doc(hidden)]
    fn files(&self) -> Option<&dyn crate::files::Files> {
        None
    }

    /// Compacts the whole store, and blocks meanwhile. Reads and commits go on.
    #[doc(hidden)]
    fn compact_online(&self, observer: crate::files::Observer<'_>) -> Result<crate::files::CompactReport> {
        let refusal =
            || Error::new(ErrorKind::Unsupported, format!("cannot compact {} from here", self.place()));
        self.files().ok_or_else(refusal)?.compact(observer)
    }

    /// The calls through which a transaction commits without building a batch, if the store is in this
    /// process. A keyspace that wraps another must not forward this call, because those commits would bypass
    /// the wrapper.
    #[doc(hidden)]
    fn direct(&self) -> Option<&dyn crate::direct::DirectKeyspace> {
        None
    }

    /// The concrete keyspace, for callers that downcast it to take a faster path. A keyspace that wraps
    /// another must not forward this call, because that path would bypass the wrapper.
    #[doc(hidden)]
    fn implementation(&self) -> Option<&dyn Any> {
        None
    }

    /// Closes a directory or a bucket for all its handles, and blocks until it is closed. A cluster keeps
    /// running.
    ///
    /// # Errors
    ///
    /// The last commits could not be made durable.
    fn close(&self) -> Result<()>;
}
