//! `SharedBucket`: a store that several servers can open, and in which they agree on one writer.

use std::fmt::Debug;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::Result;
use crate::keyspace::Keyspace;

/// A store with one writer and any number of readers, for `pentad-server`. All methods block, and fail if the bucket is
/// unreachable or holds something else.
pub trait SharedBucket: Debug + RefUnwindSafe + Send + Sync + 'static {
    /// Opens the store for reading, beside its writer.
    fn open_reader(&self) -> Result<Arc<dyn Keyspace>>;

    /// Creates the store if it is missing. Fails with `Locked` while it has a writer.
    #[doc(hidden)]
    fn create(&self) -> Result<()>;

    /// The claim that names the writer.
    #[doc(hidden)]
    fn newest_claim(&self) -> Result<WriterClaim>;

    /// Makes the server `id` at `address` the writer, in place of the holder of the claim `after`.
    ///
    /// If that holder is a server, the open only waits for the end of its lease. It fails with `Locked` if the holder
    /// is a running program, or if a writer has added a claim since.
    #[doc(hidden)]
    fn open_writer(&self, after: u64, id: u32, address: &str) -> Result<ServedStore>;
}

/// The record in a bucket that names its writer.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriterClaim {
    /// Later claims have higher numbers.
    pub number: u64,
    /// The id that all servers of the store share.
    pub cluster_id: Bytes,
    pub holder: Holder,
}

/// The writer that a claim names. It may have died since.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Holder {
    /// The last writer has closed the store.
    Nobody,
    /// A writer that is no server.
    Program,
    Server {
        id: u32,
        address: String,
    },
}

/// A store that a server has opened as its writer. No earlier writer can commit any more.
#[doc(hidden)]
pub struct ServedStore {
    /// It honours [`Batch::request`](crate::Batch::request). Its close lets the next writer open at once.
    pub keyspace: Arc<dyn Keyspace>,
    pub lease: Arc<dyn ServerLease>,
}

/// The time in which no other server writes. The store renews it while it finds no newer claim.
#[doc(hidden)]
pub trait ServerLease: Send + Sync {
    fn is_valid(&self) -> bool;
}
