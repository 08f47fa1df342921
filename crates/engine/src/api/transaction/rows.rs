//! The ranges of a transaction: the rows of its snapshot, merged with its own writes.
//!
//! Invariant: the commit depends on every key that a range has passed, and fails if the range could not read a
//! row. A range that outlives the commit counts as read to its end.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::{Arc, PoisonError};

use bytes::Bytes;

use super::span_set::{SpanSet, span_of};
use super::writes::{Deletes, Puts, value_of};
use crate::env::lock::{Mutex, MutexGuard};
use crate::error::{Error, Result};
use crate::format::range::KeySpan;
use crate::index::Direction;
use crate::read::range::Range;
use crate::read::snapshot::Snapshot;

/// How much of a range the commit depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dependency {
    WholeRange,
    PartRead,
}

/// The reports of the ranges in one keyspace to their transaction.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// The first reason why the transaction must not commit.
    pub(super) failure: Option<Error>,
    pub(super) requested: SpanSet,
    pub(super) read: SpanSet,
    /// How many ranges have yet to add their parts to `read`.
    pub(super) open_ranges: usize,
    /// The transaction has deleted every stored row in these ranges.
    pub(super) gaps: SpanSet,
}

/// Ranges do not borrow their transaction, and may move to other threads.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedReports(Arc<Mutex<Reports>>);

impl SharedReports {
    pub(super) fn lock(&self) -> MutexGuard<'_, Reports> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes on the result of a read. After an error the transaction does not commit.
    pub(crate) fn check<T>(&self, read: Result<T>) -> Result<T> {
        read.inspect_err(|error| {
            self.fail(error.with_context("a read of the transaction failed, so nothing was written"));
        })
    }

    pub(super) fn fail(&self, error: Error) {
        self.lock().failure.get_or_insert(error);
    }
}

/// Rows as a transaction sees them: ascending with `next`, descending with `next_back` or `rev()`.
///
/// The transaction may write during the iteration; those writes do not appear. If a stored row cannot be read,
/// the transaction does not commit.
#[derive(Debug)]
pub struct Rows {
    stored: Lookahead<StoredRows>,
    written: Lookahead<WrittenRows>,
    reports: SharedReports,
    dependency: Dependency,
    span: KeySpan,
    /// The last key that each end has returned.
    last_keys: [Option<Vec<u8>>; 2],
    is_finished: bool,
}

impl Rows {
    pub(super) fn new(
        snapshot: &Snapshot,
        (puts, deletes): (Puts, Deletes),
        reports: &SharedReports,
        span: KeySpan,
        dependency: Dependency,
    ) -> Self {
        let range = snapshot.range::<&[u8]>(span.bounds());
        let mut locked = reports.lock();
        locked.requested.insert(span.clone());
        match dependency {
            Dependency::WholeRange => locked.read.insert(span.clone()),
            Dependency::PartRead => locked.open_ranges += 1,
        }
        let stored = StoredRows { range, deletes, gaps: locked.gaps.clone(), reports: reports.clone() };
        Self {
            stored: Lookahead::new(stored),
            written: Lookahead::new(WrittenRows { puts, unread: span.clone() }),
            reports: reports.clone(),
            dependency,
            span,
            last_keys: [None, None],
            is_finished: false,
        }
    }

    pub(super) fn next_from(&mut self, direction: Direction) -> Option<Result<(Bytes, Bytes)>> {
        let (stored, written) = (self.stored.peek(direction), self.written.peek(direction));
        let order = match (&*stored, &*written) {
            (None, None) => {
                self.is_finished = true;
                return None;
            }
            (Some(Err(_)), _) | (_, None) => Ordering::Less,
            (None, _) => Ordering::Greater,
            (Some(Ok((stored, _))), Some((written, _))) => match direction {
                Direction::Forward => stored.cmp(written),
                Direction::Backward => written.cmp(stored),
            },
        };
        if order.is_eq() {
            *stored = None;
        }
        let (key, value) = if order.is_lt() {
            match self.reports.check(stored.take()?) {
                Ok((key, value)) => (key, Ok(value)),
                Err(error) => return Some(Err(error)),
            }
        } else {
            written.take()?
        };
        key[..].clone_into(self.last_keys[direction as usize].get_or_insert_default());
        Some(value.map(|value| (key, value)))
    }
}

impl Iterator for Rows {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_from(Direction::Forward)
    }
}

impl DoubleEndedIterator for Rows {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.next_from(Direction::Backward)
    }
}

impl Drop for Rows {
    fn drop(&mut self) {
        if self.dependency == Dependency::WholeRange {
            return;
        }
        let mut reports = self.reports.lock();
        reports.open_ranges -= 1;
        if self.is_finished {
            return reports.read.insert(self.span.clone());
        }
        let [front, back] = std::mem::take(&mut self.last_keys);
        if let Some(key) = front {
            reports.read.insert(span_of((Bound::Included(self.span.lower.clone()), Bound::Included(key))));
        }
        if let Some(lower) = back {
            reports.read.insert(KeySpan { lower, ..self.span.clone() });
        }
    }
}

/// One input of the merge. After its first `None` it is not called again.
trait Source {
    type Row: std::fmt::Debug;

    fn next_from(&mut self, direction: Direction) -> Option<Self::Row>;
}

/// A source with the next row of each end.
#[derive(Debug)]
struct Lookahead<S: Source> {
    source: S,
    is_exhausted: bool,
    rows: [Option<S::Row>; 2],
}

impl<S: Source> Lookahead<S> {
    fn new(source: S) -> Self {
        Self { source, is_exhausted: false, rows: [None, None] }
    }

    /// The next row of one end. It stays the next one until the caller takes it.
    #[inline]
    fn peek(&mut self, direction: Direction) -> &mut Option<S::Row> {
        let end = direction as usize;
        if self.rows[end].is_none() && !self.is_exhausted {
            self.rows[end] = self.source.next_from(direction);
            self.is_exhausted = self.rows[end].is_none();
        }
        let holder = if self.rows[end].is_some() { end } else { 1 - end };
        &mut self.rows[holder]
    }
}

/// The rows of the snapshot that the transaction has not deleted.
#[derive(Debug)]
struct StoredRows {
    range: Range,
    deletes: Deletes,
    gaps: SpanSet,
    reports: SharedReports,
}

impl Source for StoredRows {
    type Row = Result<(Bytes, Bytes)>;

    /// Reports each run of deleted rows as a gap, which later ranges cross with one seek.
    fn next_from(&mut self, direction: Direction) -> Option<Self::Row> {
        if self.deletes.is_empty() && self.gaps.is_empty() {
            return Some(self.range.next_from(direction)?.map(|(key, value)| (key, value.into())));
        }
        let (mut first_deleted, mut last_deleted) = (None, None);
        let row = loop {
            #[cfg(test)]
            super::tests::ROWS_EXAMINED.with(|rows| rows.update(|rows| rows + 1));
            let row = self.range.next_from(direction);
            let Some(Ok((key, _))) = &row else { break row };
            if let Some(gap) = self.gaps.find(key) {
                self.range.skip_gap(gap, direction);
            } else if !self.deletes.contains(key) {
                break row;
            }
            *if first_deleted.is_none() { &mut first_deleted } else { &mut last_deleted } = Some(key.clone());
        };
        if let Some((first, last)) = first_deleted.as_deref().zip(last_deleted.as_deref()) {
            let bounds = [first.min(last), first.max(last)].map(|key| Bound::Included(key.to_vec()));
            self.reports.lock().gaps.insert(span_of(bounds.into()));
        }
        Some(row?.map(|(key, value)| (key, value.into())))
    }
}

/// The rows that the transaction has put.
#[derive(Debug)]
struct WrittenRows {
    puts: Puts,
    unread: KeySpan,
}

impl Source for WrittenRows {
    type Row = (Bytes, Result<Bytes>);

    fn next_from(&mut self, direction: Direction) -> Option<Self::Row> {
        if self.unread.is_empty() {
            return None;
        }
        let (key, value) = {
            let mut rows = self.puts.range::<[u8], _>(self.unread.bounds());
            let (key, (value, _)) =
                if direction == Direction::Forward { rows.next() } else { rows.next_back() }?;
            (key.clone(), value_of(key, value))
        };
        match direction {
            Direction::Forward => self.unread.lower = [&key[..], &[0]].concat(),
            Direction::Backward => self.unread.upper = Some(key.to_vec()),
        }
        Some((key, value))
    }
}
