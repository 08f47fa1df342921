//! The ranges of a transaction: the rows of its snapshot, merged with its own writes.
//!
//! Invariant: the commit depends on every key that a range has passed, and fails if the range could not read a
//! row. A range that outlives the commit counts as read to its end.

use std::ops::Bound;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use bytes::Bytes;
use pentad_draft::{Dependency, End, Merge, Source};
use pentad_turns::{Cut, Span};

use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::format::range::KeySpan;
use crate::format::space::Space;
use crate::index::Direction;
use crate::read::range::Range;
use crate::read::snapshot::Snapshot;
use crate::write::batch::bounds_of_span;

/// The first reason why a transaction must not commit. Its ranges share it, and may move to other threads.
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

/// The value that a transaction reads after its own put.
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
/// The transaction may write during the iteration; those writes do not appear. If a stored row cannot be read,
/// the transaction does not commit.
#[derive(Debug)]
pub struct Rows {
    pub(super) merge: Merge<StoredRows>,
    /// The part of the range on which the commit depends, once the range is dropped.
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
        own_value(&key, value).map(|value| (key, value))
    }

    fn poll_row(&mut self, end: End, _: &mut Context<'_>) -> Poll<Option<Result<Self::Row>>> {
        let row = self.range.next_from(direction_of(end));
        Poll::Ready(row.map(|row| self.failure.check(row).map(|(key, value)| (key, value.into()))))
    }

    fn seek_past(&mut self, gap: &Span, end: End) {
        self.range.seek_past(gap, end);
    }

    fn restart(&mut self, span: &Span) {
        self.range.restart_in(span);
    }
}

impl Snapshot {
    /// For `pentad-local-backend`: the stored rows for a range, a `first` or a pop of a transaction.
    #[doc(hidden)]
    pub fn rows_of_transaction(&self, span: &Span) -> Range {
        Range::new(self.pinned.clone(), bounds_of_span(span)).expecting_one_row()
    }
}

impl Range {
    /// For `pentad-local-backend`: [`Range::restart`] with a span, which may be empty.
    #[doc(hidden)]
    pub fn restart_in(&mut self, span: &Span) {
        let nothing = (Bound::Unbounded, Bound::Excluded(&[][..]));
        self.restart(if span.is_empty() { nothing } else { Cut::borrowed_bounds(span) });
    }

    /// For `pentad-local-backend`: moves one end past a gap that it has reached.
    #[doc(hidden)]
    pub fn seek_past(&mut self, gap: &Span, end: End) {
        let gap = KeySpan::new(Space::Keys, bounds_of_span(gap));
        self.skip_gap((&gap.lower, gap.upper.as_deref()), direction_of(end));
    }
}

fn direction_of(end: End) -> Direction {
    match end {
        End::Front => Direction::Forward,
        End::Back => Direction::Backward,
    }
}
