//! `SharedBucket`: a store that several servers can open, and in which they agree on one writer.

use std::fmt::Debug;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;

use crate::error::Result;
use crate::keyspace::Keyspace;

/// A store with one writer and any number of readers, and a numbered list of claims beside it. All methods block,
/// and fail if the bucket is unreachable or holds something else.
pub trait SharedBucket: Debug + RefUnwindSafe + Send + Sync + 'static {
    /// Opens the store for reading, beside its writer.
    fn open_reader(&self) -> Result<Arc<dyn Keyspace>>;

    /// Opens or creates the store for writing. From then on, no earlier writer can commit. The keyspace honours
    /// [`Batch::request`](crate::Batch::request).
    fn open_writer(&self) -> Result<Arc<dyn Keyspace>>;

    /// The newest claim and its number, if that is higher than `after`. Numbers begin at 1 and skip none.
    fn newest_claim(&self, after: u64) -> Result<Option<(u64, Bytes)>>;

    /// Adds a claim, unless there is one with this number. A claim never changes.
    fn claim(&self, number: u64, contents: Bytes) -> Result<()>;
}
