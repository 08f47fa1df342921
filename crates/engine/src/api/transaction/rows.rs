//! `Rows`: the iterator over a range in a transaction.
//!
//! `Merge`, from `pentad_core::draft`, merges the rows of the snapshot with the transaction's own writes. It
//! also records which keys each end of the range has passed. This file gives it the rows of the snapshot
//! (`StoredRows`), and reports a failed read to the transaction (`Failure`).
//!
//! If the transaction has deleted all stored rows of a span, the merge skips that span with one seek. The
//! hidden methods at the end let `pentad-local-backend` feed a `Merge` of its own in the same way.
//!
//! Invariant: the commit depends on every key that a range has passed, and fails if the range could not read
//! a row. A range that outlives the commit counts as read to its end.

use std::ops::Bound;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use pentad_core::draft::{Dependency, End, Merge, Source};
use pentad_core::turns::{Cut, Span};

use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::range::KeySpan;
use crate::format::space::Space;
use crate::read::range::Range;
use crate::read::snapshot::Snapshot;
use crate::write::batch::bounds_of_span;

/// The first error that forbids a transaction to commit. The transaction shares it with its ranges, which may
/// move to other threads.
#[derive(Clone, Debug, Default)]
pub(super) struct Failure(Arc<OnceLock<Error>>);

impl Failure {
    #[inline]
    pub(super) fn get(&self) -> Option<&Error> {
        self.0.get()
    }

    /// Records an error, unless there is an earlier error.
    pub(super) fn record(&self, error: impl FnOnce() -> Error) {
        self.0.get_or_init(error);
    }

    /// Passes on the result of a read, and records its error.
    #[inline]
    pub(super) fn check<T>(&self, read: Result<T>) -> Result<T> {
        if let Err(error) = &read {
            self.record(|| error.with_context("a read of the transaction failed, so nothing was written"));
        }
        read
    }
}

/// The value that a transaction reads after its own put of `key`. `value` is `None` if the put was a stream,
/// which cannot be read before the commit.
pub(super) fn own_value(key: &[u8], value: Option<Bytes>) -> Result<Bytes> {
    value.ok_or_else(|| {
        let text = format!(
            "{} was put as a stream by this transaction, and can be read when it has committed",
            escape_key(key)
        );
        Error::new(ErrorKind::InvalidInput, text)
    })
}

/// Rows as a transaction sees them: ascending with `next`, descending with `next_back` or `rev()`.
///
/// The transaction may write during the iteration; those writes do not appear. If a stored row cannot be
/// read, the transaction does not commit.
#[derive(Debug)]
pub struct Rows {
    pub(super) merge: Merge<StoredRows>,
    /// The part of the range on which the commit depends once this iterator is dropped. Until then the commit
    /// depends on the whole range, because the caller may still read on.
    pub(super) dependency: Dependency,
}

impl Iterator for Rows {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.merge.next_from(End::Front)
    }
}

impl DoubleEndedIterator for Rows {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.merge.next_from(End::Back)
    }
}

impl Drop for Rows {
    fn drop(&mut self) {
        self.merge.set_dependency(self.dependency);
    }
}

/// The rows of the snapshot in one range, without the transaction's own writes.
#[derive(Debug)]
pub(super) struct StoredRows {
    pub(super) range: Range,
    pub(super) failure: Failure,
}

impl Source for StoredRows {
    type Row = (Bytes, Bytes);
    type Error = Error;

    fn key((key, _): &Self::Row) -> &Bytes {
        key
    }

    fn own_row(key: Bytes, value: Option<Bytes>) -> Result<Self::Row> {
        let value = own_value(&key, value)?;
        Ok((key, value))
    }

    fn poll_row(&mut self, end: End, _: &mut Context<'_>) -> Poll<Option<Result<Self::Row>>> {
        // A snapshot never waits, so the row is always ready.
        let Some(read) = self.range.next_from(end.into()) else { return Poll::Ready(None) };
        let row = self.failure.check(read).map(|(key, value)| (key, value.into()));
        Poll::Ready(Some(row))
    }

    fn seek_past(&mut self, deleted: &Span, end: End) {
        self.range.seek_past(deleted, end);
    }

    fn restart(&mut self, span: &Span) {
        self.range.restart_in(span);
    }
}

impl Snapshot {
    /// For `pentad-local-backend`: the stored rows in `span`. The range fetches only one row at first,
    /// because a transaction often wants no more, as in `first` or a pop.
    #[doc(hidden)]
    pub fn rows_of_transaction(&self, span: &Span) -> Range {
        Range::new(self.pinned.clone(), bounds_of_span(span)).expecting_one_row()
    }
}

impl Range {
    /// For `pentad-local-backend`: [`Range::restart`] with a span, which may be empty.
    #[doc(hidden)]
    pub fn restart_in(&mut self, span: &Span) {
        // No key sorts before the empty key.
        let no_keys = (Bound::Unbounded, Bound::Excluded(&[][..]));
        self.restart(if span.is_empty() { no_keys } else { Cut::borrowed_bounds(span) });
    }

    /// For `pentad-local-backend`: lets one `end` of the range skip the keys in `deleted`. That end must have
    /// reached this span.
    #[doc(hidden)]
    pub fn seek_past(&mut self, deleted: &Span, end: End) {
        let deleted = KeySpan::new(Space::Keys, bounds_of_span(deleted));
        self.skip_span((&deleted.lower, deleted.upper.as_deref()), end.into());
    }
}
