//! `Overlay`: the writes of a transaction as one range sees them, sorted by key.
//!
//! A *deleted span* is a span in which the transaction has deleted all stored rows. A later put in it leaves the span
//! as it is, because the put is no stored row. So the deleted spans only grow.
//!
//! Invariant: an overlay never shows a later write.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use rpds::RedBlackTreeMapSync;

use crate::draft::spans::{End, Spans};
use crate::turns::{Cut, Span};

/// The value of each put. It is `None` for a stream, whose bytes are not in memory.
pub(crate) type Puts = RedBlackTreeMapSync<Bytes, Option<Bytes>>;

/// The deleted spans of a transaction. Its ranges add to them too, also from other threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeletedSpans(Arc<Mutex<Spans>>);

impl DeletedSpans {
    pub(crate) fn insert(&self, span: Span) {
        self.lock().insert(span);
    }

    fn lock(&self) -> MutexGuard<'_, Spans> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The writes that preceded a range.
#[derive(Debug)]
pub(crate) struct Overlay {
    pub(crate) puts: Puts,
    deleted: Spans,
    /// The range never reads these spans, which have the later deletes too.
    of_transaction: DeletedSpans,
}

impl Overlay {
    /// Copies the writes so far, in constant time.
    pub(crate) fn new(puts: &Puts, deleted: &DeletedSpans) -> Self {
        Self { puts: puts.clone(), deleted: deleted.lock().clone(), of_transaction: deleted.clone() }
    }

    /// The deleted span that `end` is in at `cut`, or else the next one that it will meet.
    pub(crate) fn deleted_ahead_of(&self, cut: &Cut, end: End) -> Option<Span> {
        self.deleted.ahead_of(cut, end)
    }

    /// Notes that all stored rows of `span` are deleted, for the restarts of this range and for later ranges.
    pub(crate) fn note_deleted(&mut self, span: Span) {
        self.deleted.insert(span.clone());
        self.of_transaction.insert(span);
    }
}
