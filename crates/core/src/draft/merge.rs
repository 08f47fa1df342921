//! `Merge`: a range of a transaction, which merges the stored rows with the transaction's own writes.
//!
//! The caller takes rows from the front, from the back, or from both ends. For each row, the range compares the next
//! of its [`KeptRows`] with the next of its [`UnreadPuts`], and returns whichever comes first. The put wins a tie. The
//! range also notes the returned key, because the commit depends on the part that was read.
//!
//! Invariants: a range shows the writes that preceded it, and no later ones. A pending poll loses no row.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;

use crate::draft::kept_rows::KeptRows;
use crate::draft::overlay::Overlay;
use crate::draft::reads::{Dependency, RangeRead};
use crate::draft::spans::{End, intersection};
use crate::draft::unread_puts::{Put, UnreadPuts};
use crate::turns::Span;

/// The stored rows of a range. Each row comes once, from either end.
pub trait Source {
    /// A key with its value.
    type Row;
    /// The failure of a read.
    type Error;

    /// The key of a row.
    fn key(row: &Self::Row) -> &Bytes;

    /// The row for a put of the transaction. `value` is `None` for a stream, whose bytes are not in memory.
    fn own_row(key: Bytes, value: Option<Bytes>) -> Result<Self::Row, Self::Error>;

    /// The next row of one end. After a `None`, no end has further rows.
    fn poll_row(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Item<Self>>>;

    /// Moves one end past a deleted span, which that end has reached.
    fn seek_past(&mut self, deleted: &Span, end: End);

    /// Begins again with the rows of `span`. That span is empty, or lies within the span for which the source
    /// was opened.
    fn restart(&mut self, span: &Span);
}

/// A row of a source, or the failure to read it.
pub(crate) type Item<S> = Result<<S as Source>::Row, <S as Source>::Error>;

/// The rows of a range from both ends, as the transaction saw them when the range began.
pub struct Merge<S: Source> {
    source: S,
    /// The span of the range, and how far each end has come. The transaction needs both for its commit.
    read: Arc<RangeRead>,
    /// `None` if the transaction had no writes. The rows then come straight from the source.
    own: Option<Box<OwnWrites<S>>>,
}

/// The writes that preceded a range, and the two sides of their merge with the stored rows.
struct OwnWrites<S: Source> {
    overlay: Overlay,
    stored: KeptRows<S>,
    puts: UnreadPuts,
}

impl<S: Source> Merge<S> {
    pub(crate) fn new(source: S, read: Arc<RangeRead>, overlay: Option<Overlay>) -> Self {
        let own = overlay.map(|overlay| {
            let stored = KeptRows::new(read.span.clone());
            let puts = UnreadPuts::new(read.span.clone());
            Box::new(OwnWrites { overlay, stored, puts })
        });
        Self { source, read, own }
    }

    /// Begins again with the rows that the range has in `span`, and with the same writes.
    pub fn restart(&mut self, span: Span) {
        let span = intersection(span, &self.read.span);
        self.source.restart(&span);
        if let Some(own) = &mut self.own {
            own.stored = KeptRows::new(span.clone());
            own.puts = UnreadPuts::new(span.clone());
        }
        self.read.restart(span);
    }

    /// The keys between the last rows of the two ends.
    pub fn remaining(&self) -> Span {
        self.read.remaining()
    }

    /// Ends the range, and returns its source, which another range can restart.
    pub fn into_source(self) -> S {
        self.source
    }

    /// Changes how much of the range the commit depends on.
    pub fn set_dependency(&mut self, dependency: Dependency) {
        self.read.progress().dependency = dependency;
    }

    /// The next row of one end.
    #[inline]
    pub fn poll_next(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Item<S>>> {
        let item = ready!(match &mut self.own {
            None => self.source.poll_row(end, context),
            Some(own) => own.poll_next(&mut self.source, &self.read, end, context),
        });
        match &item {
            Some(Ok(row)) => note_last_key(&self.read, S::key(row), end),
            Some(Err(_)) => {}
            None => self.read.progress().is_finished = true,
        }
        Poll::Ready(item)
    }

    /// The next row of one end, for a source that never waits.
    #[inline]
    pub fn next_from(&mut self, end: End) -> Option<Item<S>> {
        match self.poll_next(end, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(item) => item,
            Poll::Pending => unreachable!("the source never waits"),
        }
    }
}

#[inline]
fn note_last_key(read: &RangeRead, key: &[u8], end: End) {
    key.clone_into(read.progress().last_keys[end as usize].get_or_insert_default());
}

impl<S: Source> OwnWrites<S> {
    /// The next row of one end: a stored row or a put.
    fn poll_next(
        &mut self,
        source: &mut S,
        read: &RangeRead,
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<Option<Item<S>>> {
        let stored = ready!(self.stored.poll_peek(source, &mut self.overlay, end, context))?;
        let put_comes_first = |key: &[u8]| match (stored.as_ref(), end) {
            (None, _) => true,
            (Some(row), End::Front) => key <= &S::key(row)[..],
            (Some(row), End::Back) => key >= &S::key(row)[..],
        };
        let Some(Put { key, value }) = self.puts.take_if(&self.overlay.puts, end, put_comes_first) else {
            return Poll::Ready(stored.take().map(Ok));
        };
        // The put replaces a stored row of its key.
        stored.take_if(|row| *S::key(row) == key);

        let row = S::own_row(key.clone(), value);
        if row.is_err() {
            // The source could make no row of a stream. The caller notes only the keys of rows, but the range has
            // passed this key too, and the transaction may still commit.
            note_last_key(read, &key, end);
        }
        Poll::Ready(Some(row))
    }
}

impl<S: Source> fmt::Debug for Merge<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Merge").field("read", &self.read).finish_non_exhaustive()
    }
}
