//! The *direct path*: the traits through which a `Transaction` reaches a store in the same process.
//!
//! With most backends, the commit of a transaction turns its drafts into a batch of conditions and operations. A
//! store in this process offers two shortcuts:
//!
//! - `View::direct` returns a `DirectView`, which answers reads without a future.
//! - `Keyspace::direct` returns a `DirectKeyspace`, which takes the drafts as they are. The store itself
//!   *validates* them: it checks that their reads have not changed since the view of the transaction.
//!
//! A `Span` is a range of keys, and an `End` is its front or its back.
//!
//! Invariant: a wrapper of a keyspace or a view does not forward this path, because the path would bypass the
//! wrapper.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pentad_core::draft::{End, Memory, Reads, Writes};
use pentad_core::turns::Span;

use crate::batch::{Content, Durability, Expiry, Outcome, Step};
use crate::error::Result;
use crate::view::{Row, View};

/// The reads of a view that never wait.
pub trait DirectView: Sync {
    /// The value of `key`; `None` if the key is absent.
    fn value(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// When `key` expires; `None` if the key is absent, or never expires.
    fn deadline(&self, key: &[u8]) -> Result<Option<u64>>;

    /// The rows with their values, and without deadlines.
    fn range(&self, span: &Span) -> Box<dyn DirectRows>;

    /// How the store wants a draft's buffer of writes to use memory.
    fn memory(&self) -> Memory;
}

/// The rows of a span, readable from both ends. This is a [`Source`](pentad_core::draft::Source) that never waits.
pub trait DirectRows: Send {
    /// The next row from `end`.
    fn next_from(&mut self, end: End) -> Option<Result<Row>>;

    /// Moves `end` past the keys of `deleted`, a span that this end has reached.
    fn seek_past(&mut self, deleted: &Span, end: End);

    /// Begins again with the rows of `span`. That span lies within the span with which the rows were opened,
    /// so a server need not check the rights of its client again.
    fn restart(&mut self, span: &Span);
}

/// A keyspace that commits drafts. If a key that a draft has read has changed or expired, the commit is a
/// conflict.
pub trait DirectKeyspace: Sync {
    /// Whether `view` belongs to this open store, and to the namespace that has the name `name` now.
    fn can_validate(&self, name: &str, view: &dyn View) -> bool;

    /// Whether the keyspace takes [exclusive](Drafts::is_exclusive) drafts. It must not if a lock can run out
    /// unnoticed.
    fn takes_exclusive_drafts(&self) -> bool {
        true
    }

    /// Starts the commit, and returns the future of its outcome.
    fn submit_drafts(&self, drafts: Drafts<'_>) -> Result<BoxFuture<'static, Result<Outcome>>>;

    /// Commits on the calling thread, which blocks.
    fn commit_drafts(&self, drafts: Drafts<'_>) -> Result<Outcome>;
}

/// The commit of a transaction.
#[derive(Debug)]
pub struct Drafts<'t> {
    /// One draft for each namespace. The namespace of the committing keyspace comes first.
    pub namespaces: Vec<NamespaceDraft<'t>>,
    /// Puts that follow the drafts, on other keys.
    pub steps: Vec<Step>,
    pub durability: Durability,
    /// The id of the turn that this commit ends. A turn makes other writes to its keys wait.
    pub turn: Option<u64>,
    /// Whether the turn is a lock on all these namespaces. An expiry is then no conflict.
    pub is_exclusive: bool,
    /// Whether the commit fails instead of waiting, if a long exclusive transaction has locked its keys.
    pub is_impatient: bool,
}

/// The reads and writes of a transaction in one namespace.
#[derive(Debug)]
pub struct NamespaceDraft<'t> {
    /// The view that the transaction has read. [`DirectKeyspace::can_validate`] has accepted it.
    pub view: &'t dyn View,
    /// The keys and ranges on which the commit depends.
    pub reads: &'t Reads,
    /// The writes, which contain no uploads.
    pub writes: Writes<Content, Expiry>,
}
