//! `Merge`: a range of a transaction, which merges the stored rows with the transaction's own writes.
//!
//! The caller takes rows from the front, from the back, or from both ends. A *cut* is a position between two
//! keys, and a *span* has the keys between two cuts. A *gap* is a span in which the transaction has deleted
//! all stored rows. Each end finds its next row in these steps:
//!
//! 1. It takes stored rows from the `Source` until one lies in no gap. In a long gap it seeks instead.
//! 2. It compares that row with the transaction's next put, and returns whichever comes first. The put wins a
//!    tie.
//! 3. It records the returned key, because the commit depends on the part of the range that was read.
//!
//! A range joins the gaps that have no row between them, so the next range crosses them with one seek. For
//! example, the store has `a`, `c` and `e`, and the transaction deletes `a` and `c`. The first range skips
//! both rows, and leaves one gap that reaches up to `e`.
//!
//! The gaps exist twice. The range skips rows by its own copy, `OwnWrites::gaps`, which gets no later
//! deletes. It writes joined gaps into the set in the `Overlay`, from which later ranges take their copies.
//!
//! A range can also *restart*: it begins again within a part of its span, with the same writes. `read.span`
//! stays the whole span, and the two ends then start from the cuts of `restart_span`.
//!
//! Invariants: a range shows the writes that preceded it, and no later ones. A pending poll loses no row.

use std::fmt;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use crate::turns::{Cut, Span};
use bytes::Bytes;

use crate::draft::reads::{Dependency, RangeRead};
use crate::draft::spans::{End, Spans, intersection};
use crate::draft::writes::Overlay;

/// After an end has skipped this many rows of one gap, a seek is cheaper than skipping further rows.
const SKIPPED_MAX: usize = 16;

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

    /// Moves one end past `gap`, which that end has reached.
    fn seek_past(&mut self, gap: &Span, end: End);

    /// Begins again with the rows of `span`. That span is empty, or lies within the span for which the source
    /// was opened.
    fn restart(&mut self, span: &Span);
}

/// A row of a source, or the failure to read it.
pub(crate) type Item<S> = Result<<S as Source>::Row, <S as Source>::Error>;

/// The rows of a range from both ends, as the transaction saw them when the range began.
pub struct Merge<S: Source> {
    source: S,
    /// The span of the range, and how far each end has come. The transaction shares this record for its
    /// commit.
    read: Arc<RangeRead>,
    /// `None` if the transaction had no writes. The rows then come straight from the source.
    own: Option<Box<OwnWrites<S>>>,
}

/// The writes of the transaction, and the state of their merge with the stored rows.
struct OwnWrites<S: Source> {
    /// The puts when the range began, and the gaps that all ranges of the transaction share.
    overlay: Overlay,
    /// A copy of the gaps from when the range began. The shared gaps also get later deletes, which this range
    /// must not show.
    gaps: Spans,
    /// The span of the last restart; `None` if the range has not restarted.
    restart_span: Option<Span>,
    /// Neither end has returned the puts in this span.
    unread_puts: Span,
    /// Whether the source has returned all its rows, at either end.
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
    /// Whether this end has looked up its first put and its first gap.
    has_begun: bool,
    /// The next stored row that is in no gap. It waits here while puts come before it.
    stored: Option<R>,
    /// The next put, unless the other end has taken it.
    put: Option<Put>,
    /// The gap that this end is in, or else the next gap ahead.
    gap: Option<Span>,
    /// The number of rows in `gap` that this end has skipped.
    skipped: usize,
    /// The span from the first to the last gap that this end has crossed since its last *live* row, a stored
    /// row that is in no gap. `join_gaps` records it as one gap.
    crossed: Option<Span>,
    /// Whether this end has met a live or unreadable row, or the end of the source. Until then, it has seen
    /// only deleted rows since the start of the range.
    has_left_start: bool,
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
            has_left_start: false,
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
                restart_span: None,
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
            own.restart_span = Some(span.clone());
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
            Some(Ok(row)) => record_last_key(&self.read, S::key(row), end),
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
fn record_last_key(read: &RangeRead, key: &[u8], end: End) {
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
        if !self.cursors[end as usize].has_begun {
            self.begin(source, &read.span, end);
        }
        ready!(self.poll_stored(source, &read.span, end, context))?;

        // `near` is the cursor of this end, and `far` is that of the other end.
        let [near, far] =
            self.cursors.get_disjoint_mut([end as usize, end.opposite() as usize]).expect("two ends");
        // If this end has no stored row, the source is exhausted. The other end may still hold its last row.
        let stored = if near.stored.is_some() { &mut near.stored } else { &mut far.stored };
        let put_comes_first = |put: &mut Put| match (stored.as_ref(), end) {
            (None, _) => true,
            (Some(row), End::Front) => put.key <= *S::key(row),
            (Some(row), End::Back) => put.key >= *S::key(row),
        };
        let Some(Put { key, value }) = near.put.take_if(put_comes_first) else {
            return Poll::Ready(stored.take().map(Ok));
        };

        // The put replaces a stored row of its key, and the other end must not return the put again. If the
        // other end held this put, it was the last unread one, so that end needs no next put.
        stored.take_if(|row| *S::key(row) == key);
        far.put.take_if(|put| put.key == key);
        end.pass(&mut self.unread_puts, Cut::around(key.clone()));
        self.fetch_put(end);

        let row = S::own_row(key.clone(), value);
        if row.is_err() {
            // The source could make no row of a stream. The caller records only the keys of rows, but the
            // range has passed this key too, and the transaction may still commit.
            record_last_key(read, &key, end);
        }
        Poll::Ready(Some(row))
    }

    /// Prepares the cursor of one end. If that end starts in a gap, the source seeks past the gap at once.
    fn begin(&mut self, source: &mut S, span: &Span, end: End) {
        self.fetch_put(end);
        let cursor = &mut self.cursors[end as usize];
        let start = end.cut(self.restart_span.as_ref().unwrap_or(span));
        cursor.has_begun = true;
        cursor.gap = self.gaps.ahead_of(start, end);
        if let Some(gap) = &cursor.gap
            && gap.start <= *start
            && *start <= gap.end
        {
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

    /// Moves one end to its next stored row that is in no gap, and leaves that row in the cursor. The cursor
    /// stays empty if the source is exhausted, and a row that waits there already stays. `span` is the whole
    /// span of the range.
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
                Some(Ok(row)) => match cursor.skip_if_in_gap(S::key(&row), &self.gaps, end) {
                    // The gap has proved long, so seek past the rest of it.
                    Some((gap, SKIPPED_MAX)) => source.seek_past(gap, end),
                    // The row is deleted, and the loop takes the next one.
                    Some(_) => {}
                    None => cursor.stored = Some(row),
                },
                Some(Err(error)) => {
                    // The unreadable row may be live, so no joined gap may reach over it.
                    cursor.crossed = None;
                    cursor.has_left_start = true;
                    return Poll::Ready(Err(error));
                }
            }
        }
        if let Some(crossed) = cursor.crossed.take() {
            self.join_gaps(crossed, span, end);
        }
        self.cursors[end as usize].has_left_start = true;
        Poll::Ready(Ok(()))
    }

    /// Records `crossed` as one gap. One end has just crossed that span without meeting a live row.
    #[inline]
    fn join_gaps(&mut self, mut crossed: Span, span: &Span, end: End) {
        let cursor = &self.cursors[end as usize];
        // If no live row came before, the gap reaches back to where this end started.
        if !cursor.has_left_start {
            widen(&mut crossed, end.cut(self.restart_span.as_ref().unwrap_or(span)));
        }
        // The gap reaches up to the next live row, so that a delete of that row will join it.
        if let Some(row) = &cursor.stored {
            widen(&mut crossed, end.cut(&Cut::around(S::key(row).clone())));
        }
        // Only a range that restarts comes this way again, and needs the gap in its own copy.
        if self.restart_span.is_some() {
            self.gaps.insert(crossed.clone());
        }
        self.overlay.gaps().insert(crossed);
    }
}

impl<R> Cursor<R> {
    /// Moves to the stored row `key`. If that row is in a gap, counts it as skipped, and returns the gap and
    /// the number of its skipped rows. Returns `None` for a live row.
    fn skip_if_in_gap(&mut self, key: &Bytes, gaps: &Spans, end: End) -> Option<(&Span, usize)> {
        // The exit is the cut at which this end leaves the gap: the upper cut for the front, and the lower
        // cut for the back. Without a gap ahead, every further row is live.
        let gap_exit = end.opposite().cut(self.gap.as_ref()?);
        if end.meets_first(gap_exit, key) {
            // The row lies beyond the present gap, so look up the next gap from the row on.
            self.gap = gaps.ahead_of(end.cut(&Cut::around(key.clone())), end);
            self.skipped = 0;
        }
        let gap = self.gap.as_ref()?;
        if end.excludes(gap, key) {
            // The row comes before the gap.
            return None;
        }
        let crossed = self.crossed.get_or_insert_with(|| gap.clone());
        widen(crossed, end.opposite().cut(gap));
        self.skipped += 1;
        Some((gap, self.skipped))
    }
}

/// Widens `span` until it reaches `cut`.
fn widen(span: &mut Span, cut: &Cut) {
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
