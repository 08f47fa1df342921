//! The direct path of a transaction to a store in this process.
//!
//! Such a store answers reads without a future. It takes the drafts of a transaction as they are, and validates them
//! against the pinned view. Other places get conditions and steps instead.
//!
//! Invariant: a wrapper of a keyspace or a view does not forward this path, which would bypass it.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use pentad_draft::{End, Memory, Reads, Writes};
use pentad_turns::Span;

use crate::batch::{Content, Durability, Expiry, Outcome, Step};
use crate::error::Result;
use crate::view::{Row, View};

/// The reads of a view that never wait.
pub trait DirectView: Sync {
    fn value(&self, key: &[u8]) -> Result<Option<Bytes>>;

    /// `None` if the key is absent, or never expires.
    fn deadline(&self, key: &[u8]) -> Result<Option<u64>>;

    /// The rows with their values, and without deadlines.
    fn range(&self, span: &Span) -> Box<dyn DirectRows>;

    /// The store's policy for a buffer of writes.
    fn memory(&self) -> Memory;
}

/// A [`Source`](pentad_draft::Source) that never waits.
pub trait DirectRows: Send {
    fn next_from(&mut self, end: End) -> Option<Result<Row>>;

    fn seek_past(&mut self, gap: &Span, end: End);

    /// Begins again with the rows of `span`. That span is a part of the first span, so it needs no further rights.
    fn restart(&mut self, span: &Span);
}

/// A keyspace that commits drafts. A change or an expiry of their reads is a conflict.
pub trait DirectKeyspace: Sync {
    /// Whether `view` belongs to this open store, and to the namespace that has the name `name` now.
    fn can_validate(&self, name: &str, view: &dyn View) -> bool;

    /// Whether the drafts may be [exclusive](Drafts::is_exclusive). If a lock can run out unnoticed, they may not.
    fn takes_exclusive_drafts(&self) -> bool {
        true
    }

    fn submit_drafts(&self, drafts: Drafts<'_>) -> Result<BoxFuture<'static, Result<Outcome>>>;

    /// Commits on the calling thread, which blocks.
    fn commit_drafts(&self, drafts: Drafts<'_>) -> Result<Outcome>;
}

/// The commit of a transaction.
#[derive(Debug)]
pub struct Drafts<'t> {
    /// The namespace of the committing keyspace comes first.
    pub namespaces: Vec<NamespaceDraft<'t>>,
    /// Puts that follow the drafts, on other keys.
    pub steps: Vec<Step>,
    pub durability: Durability,
    pub turn: Option<u64>,
    /// Whether the turn is a lock on all these namespaces. An expiry is then no conflict.
    pub is_exclusive: bool,
    /// Whether a long exclusive transaction fails the commit, instead of holding it back.
    pub is_impatient: bool,
}

#[derive(Debug)]
pub struct NamespaceDraft<'t> {
    /// A view that the keyspace can validate.
    pub view: &'t dyn View,
    pub reads: &'t Reads,
    /// The writes, which contain no uploads.
    pub writes: Writes<Content, Expiry>,
}
