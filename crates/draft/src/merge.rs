//! `Merge`: a range of a transaction, which merges the stored rows with its own writes.
//!
//! A *gap* is a span in which the transaction has deleted all stored rows. A range joins the gaps that have no row
//! between them, so the next range crosses them with one seek. For example, the store has `a`, `c` and `e`, and the
//! transaction deletes `a` and `c`. The first range skips both rows, and leaves one gap that reaches up to `e`.
//!
//! It is a two-way merge from each end: the next stored row competes with the next put, and the put wins a tie.
//!
//! Invariants: a range shows the writes that preceded it, and no later ones. A pending poll loses no row.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use pentad_turns::{Cut, Span};

use crate::reads::{Dependency, RangeRead};
use crate::spans::{End, Spans, intersection};
use crate::writes::Overlay;

/// After this many rows of one gap, a seek is cheaper than further rows.
const SKIPPED_MAX: usize = 16;

/// The stored rows of a range. Each row comes once, from either end.
pub trait Source {
    /// A key with its value.
    type Row;
    /// The failure of a read.
    type Error;

    /// The key of a row.
    fn key(row: &Self::Row) -> &Bytes;

    /// The row for a put of the transaction. A stream has no value.
    fn own_row(key: Bytes, value: Option<Bytes>) -> Result<Self::Row, Self::Error>;

    /// The next row of one end. After a `None`, no end has further rows.
    fn poll_row(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Item<Self>>>;

    /// Moves one end past `gap`, which that end has reached.
    fn seek_past(&mut self, gap: &Span, end: End);

    /// Begins again with the rows of `span`, which is empty or a part of the first span.
    fn restart(&mut self, span: &Span);
}

pub(crate) type Item<S> = Result<<S as Source>::Row, <S as Source>::Error>;

/// The rows of a range from both ends, as the transaction saw them when the range began.
pub struct Merge<S: Source> {
    source: S,
    read: Arc<RangeRead>,
    /// `None` if the transaction had no writes.
    own: Option<Box<OwnWrites<S>>>,
}

/// The writes of the transaction, and the state of their merge with the stored rows.
struct OwnWrites<S: Source> {
    overlay: Overlay,
    /// The gaps when the range began.
    gaps: Spans,
    /// The keys of the last restart.
    restarted: Option<Span>,
    /// Neither end has returned the puts in this span.
    unread_puts: Span,
    is_source_exhausted: bool,
    /// Indexed by [`End`].
    cursors: [Cursor<S::Row>; 2],
}

/// A put of the transaction.
struct Put {
    key: Bytes,
    /// `None` for a stream.
    value: Option<Bytes>,
}

/// The state of one end.
struct Cursor<R> {
    has_begun: bool,
    /// The next stored row that is in no gap.
    stored: Option<R>,
    /// The next put, unless the other end has taken it.
    put: Option<Put>,
    /// The next gap, and the number of its rows that the source has returned.
    gap: Option<Span>,
    skipped: usize,
    /// The span from the first to the last gap that this end has crossed since its last live row.
    crossed: Option<Span>,
    has_found_row: bool,
}

impl<R> Cursor<R> {
    fn new() -> Self {
        Self {
            has_begun: false,
            stored: None,
            put: None,
            gap: None,
            skipped: 0,
            crossed: None,
            has_found_row: false,
        }
    }
}

impl<S: Source> Merge<S> {
    pub(crate) fn new(source: S, read: Arc<RangeRead>, overlay: Option<Overlay>) -> Self {
        let own = overlay.map(|overlay| {
            let gaps = overlay.gaps().clone();
            let cursors = [Cursor::new(), Cursor::new()];
            Box::new(OwnWrites {
                overlay,
                gaps,
                restarted: None,
                unread_puts: read.span.clone(),
                is_source_exhausted: false,
                cursors,
            })
        });
        Self { source, read, own }
    }

    /// Begins again with the rows that the range has in `span`, and with the same writes.
    pub fn restart(&mut self, span: Span) {
        let span = intersection(span, &self.read.span);
        self.source.restart(&span);
        if let Some(own) = &mut self.own {
            own.restarted = Some(span.clone());
            own.unread_puts = span.clone();
            own.is_source_exhausted = false;
            own.cursors = [Cursor::new(), Cursor::new()];
        }
        self.read.restart(span);
    }

    /// The keys between the last rows of the two ends.
    pub fn remaining(&self) -> Span {
        self.read.remaining()
    }

    /// Ends the range. Another one can restart its source.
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
            Some(Ok(row)) => record(&self.read, S::key(row), end),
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

/// Notes `key` as the last key that one end has returned.
#[inline]
fn record(read: &RangeRead, key: &[u8], end: End) {
    key.clone_into(read.progress().last_keys[end as usize].get_or_insert_default());
}

impl<S: Source> OwnWrites<S> {
    fn poll_next(
        &mut self,
        source: &mut S,
        read: &RangeRead,
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<Option<Item<S>>> {
        if !self.cursors[end as usize].has_begun {
            self.begin(source, &read.span, end);
        }
        ready!(self.poll_stored(source, &read.span, end, context))?;
        let [near, far] =
            self.cursors.get_disjoint_mut([end as usize, end.opposite() as usize]).expect("two ends");
        // The other end may have fetched the last row.
        let stored = if near.stored.is_some() { &mut near.stored } else { &mut far.stored };
        let comes_first = |put: &mut Put| match (stored.as_ref(), end) {
            (None, _) => true,
            (Some(row), End::Front) => put.key <= *S::key(row),
            (Some(row), End::Back) => put.key >= *S::key(row),
        };
        let Some(Put { key, value }) = near.put.take_if(comes_first) else {
            return Poll::Ready(stored.take().map(Ok));
        };
        // The put replaces a stored row of its key, and the other end must not return the put again.
        stored.take_if(|row| *S::key(row) == key);
        far.put.take_if(|put| put.key == key);
        end.pass(&mut self.unread_puts, Cut::around(key.clone()));
        self.fetch_put(end);
        let row = S::own_row(key.clone(), value);
        if row.is_err() {
            // The error of a stream tells its position, and does not stop the commit.
            record(read, &key, end);
        }
        Poll::Ready(Some(row))
    }

    /// Prepares the cursor of one end. If that end starts in a gap, the source seeks past the gap at once.
    fn begin(&mut self, source: &mut S, span: &Span, end: End) {
        self.fetch_put(end);
        let cursor = &mut self.cursors[end as usize];
        let start = end.cut(self.restarted.as_ref().unwrap_or(span));
        cursor.has_begun = true;
        cursor.gap = self.gaps.ahead_of(start, end);
        if let Some(gap) = cursor.gap.as_ref().filter(|gap| gap.start <= *start && *start <= gap.end) {
            source.seek_past(gap, end);
            cursor.crossed = Some(gap.clone());
        }
    }

    /// Moves one end to its next unread put.
    fn fetch_put(&mut self, end: End) {
        if self.unread_puts.is_empty() || self.overlay.puts.is_empty() {
            return;
        }
        let mut puts = self.overlay.puts.range(Cut::bounds(self.unread_puts.clone()));
        let put = if end == End::Front { puts.next() } else { puts.next_back() };
        self.cursors[end as usize].put =
            put.map(|(key, value)| Put { key: key.clone(), value: value.clone() });
    }

    /// Moves one end to its next stored row that is in no gap.
    fn poll_stored(
        &mut self,
        source: &mut S,
        span: &Span,
        end: End,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), S::Error>> {
        let cursor = &mut self.cursors[end as usize];
        while cursor.stored.is_none() && !self.is_source_exhausted {
            match ready!(source.poll_row(end, context)) {
                None => self.is_source_exhausted = true,
                Some(Ok(row)) => match cursor.cross(S::key(&row), &self.gaps, end) {
                    Some((gap, SKIPPED_MAX)) => source.seek_past(gap, end),
                    Some(_) => {}
                    None => cursor.stored = Some(row),
                },
                Some(Err(error)) => {
                    // No gap may hide the unreadable row.
                    cursor.crossed = None;
                    cursor.has_found_row = true;
                    return Poll::Ready(Err(error));
                }
            }
        }
        // Join the crossed gaps into one, because no live row lies between them.
        if let Some(mut crossed) = cursor.crossed.take() {
            if !cursor.has_found_row {
                extend(&mut crossed, end.cut(self.restarted.as_ref().unwrap_or(span)));
            }
            // The gap reaches up to the row, so a delete of that row joins it.
            if let Some(row) = &cursor.stored {
                extend(&mut crossed, end.cut(&Cut::around(S::key(row).clone())));
            }
            // Only a range that restarts comes this way again.
            if self.restarted.is_some() {
                self.gaps.insert(crossed.clone());
            }
            self.overlay.gaps().insert(crossed);
        }
        cursor.has_found_row = true;
        Poll::Ready(Ok(()))
    }
}

impl<R> Cursor<R> {
    /// Moves to the stored row `key`. If that row is in a gap, returns the gap and the number of its rows so far.
    fn cross(&mut self, key: &Bytes, gaps: &Spans, end: End) -> Option<(&Span, usize)> {
        let gap_exit = end.opposite().cut(self.gap.as_ref()?);
        if end.meets_first(gap_exit, key) {
            // The row is beyond the present gap.
            self.gap = gaps.ahead_of(end.cut(&Cut::around(key.clone())), end);
            self.skipped = 0;
        }
        let gap = self.gap.as_ref()?;
        if end.excludes(gap, key) {
            return None;
        }
        let crossed = self.crossed.get_or_insert_with(|| gap.clone());
        extend(crossed, end.opposite().cut(gap));
        self.skipped += 1;
        Some((gap, self.skipped))
    }
}

/// Widens `span` until it reaches `cut`.
fn extend(span: &mut Span, cut: &Cut) {
    if *cut < span.start {
        span.start = cut.clone();
    } else if *cut > span.end {
        span.end = cut.clone();
    }
}

impl<S: Source> fmt::Debug for Merge<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Merge").field("read", &self.read).finish_non_exhaustive()
    }
}
