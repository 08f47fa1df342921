//! `Rows`: a range of a transaction, which merges the stored rows with its own writes.
//!
//! Invariants: the transaction knows of a row or an error before the caller gets it. A dropped future loses no row.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pentad_turns::{Cut, Span};

use super::overlay::Overlay;
use crate::error::{Error, Result};
use crate::range::KeyRange;
use crate::view::{Items, Row, Scan, View};

/// A range that is often left early asks for this many rows, and then for this many times more.
const FIRST_ROWS: usize = 16;
/// After this many rows of one deleted span, a new seek is cheaper than further rows.
const SKIPPED_MAX: usize = 16;

/// The state that a transaction shares with its ranges in one namespace.
#[derive(Debug)]
pub(super) struct Ranges {
    pub(super) overlay: Overlay,
    pub(super) reads: Vec<RangeRead>,
}

pub(super) fn lock(ranges: &Mutex<Ranges>) -> MutexGuard<'_, Ranges> {
    ranges.lock().unwrap_or_else(PoisonError::into_inner)
}

#[derive(Debug)]
pub(super) struct RangeRead {
    pub(super) whole: Span,
    /// The commit does not depend on these keys.
    pub(super) unread: Option<Span>,
}

/// The keys of a range on which the commit depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dependency {
    None,
    ReadPart,
    Whole,
}

/// The rows of a range from both ends, as the transaction saw them when the range began.
///
/// An error is the last item, and the transaction cannot commit after it.
pub struct Rows {
    /// An error if the transaction has ended.
    view: Result<Arc<dyn View>>,
    overlay: Overlay,
    ranges: Arc<Mutex<Ranges>>,
    failure: Arc<OnceLock<Error>>,
    /// The position in [`Ranges::reads`], if the commit depends on the part that was read.
    read: Option<usize>,
    /// Its limit counts down.
    scan: Scan,
    /// The keys that neither end has passed.
    rest: Span,
    /// The ascending and the descending one.
    cursors: [Cursor; 2],
}

/// The stored rows in one direction.
struct Cursor {
    /// The keys that the cursor has not fetched.
    rest: Span,
    /// The open scan, and the number of rows up to its limit.
    rows: Option<(Items<Row>, usize)>,
    next_limit: usize,
    /// A row that is not deleted, and not yet returned.
    next: Option<Row>,
    /// It is kept here, so that a dropped future loses no progress.
    search: Option<Search>,
}

/// The search for the next row that is not deleted.
struct Search {
    /// The rest of the cursor when the search began.
    gap: Span,
    /// The last deleted span that the search has met, and how many of its rows.
    deleted: Option<Span>,
    skipped: usize,
}

/// The end of `span` at which a listing begins.
fn near(span: &mut Span, reverse: bool) -> &mut Cut {
    if reverse { &mut span.end } else { &mut span.start }
}

/// The cut that a listing reaches when it has passed `span`.
fn far(span: Span, reverse: bool) -> Cut {
    if reverse { span.start } else { span.end }
}

impl Rows {
    pub(super) fn new(
        view: Result<Arc<dyn View>>,
        ranges: Arc<Mutex<Ranges>>,
        failure: Arc<OnceLock<Error>>,
        scan: Scan,
        dependency: Dependency,
    ) -> Self {
        let (rest, mut shared) = (Cut::span(&scan.range), lock(&ranges));
        let read = (dependency == Dependency::ReadPart).then_some(shared.reads.len());
        if dependency != Dependency::None {
            shared.reads.push(RangeRead { whole: rest.clone(), unread: read.map(|_| rest.clone()) });
        }
        let overlay = shared.overlay.clone();
        drop(shared);
        let is_short = read.is_some() || !overlay.hidden.is_empty();
        let next_limit = if is_short { scan.limit.min(FIRST_ROWS) } else { scan.limit };
        let cursors =
            [(); 2].map(|()| Cursor { rest: rest.clone(), rows: None, next_limit, next: None, search: None });
        Self { view, overlay, ranges, failure, read, scan, rest, cursors }
    }

    /// The next row in the direction of the scan.
    pub async fn next(&mut self) -> Option<Result<Row>> {
        self.next_from(self.scan.reverse).await
    }

    /// The next row from the other end.
    pub async fn next_back(&mut self) -> Option<Result<Row>> {
        self.next_from(!self.scan.reverse).await
    }

    pub(super) fn into_items(self) -> Items<Row> {
        stream::unfold(self, async |mut rows| Some((rows.next().await?, rows))).fuse().boxed()
    }

    async fn next_from(&mut self, reverse: bool) -> Option<Result<Row>> {
        if self.scan.limit == 0 || self.rest.is_empty() {
            return None;
        }
        if let Err(error) = self.fetch(reverse).await {
            self.failure.get_or_init(|| error.clone());
            self.scan.limit = 0;
            return Some(Err(error));
        }
        let row = self.take_nearest(reverse);
        let passed = row.as_ref().map_or_else(|| self.rest.clone(), |row| Cut::around(row.key.clone()));
        *near(&mut self.rest, reverse) = far(passed, reverse);
        self.scan.limit -= 1;
        if let Some(read) = self.read {
            lock(&self.ranges).reads[read].unread = Some(self.rest.clone());
        }
        row.map(Ok)
    }

    /// The nearer of the fetched row and the next own put. The put replaces a row with its key.
    fn take_nearest(&mut self, reverse: bool) -> Option<Row> {
        let rest = KeyRange::of(self.rest.clone());
        let stored = &mut self.cursors[usize::from(reverse)].next;
        stored.take_if(|row| !rest.holds(&row.key));
        let mut puts = self.overlay.puts.range::<Bytes, _>(rest);
        let Some((key, value)) = (if reverse { puts.next_back() } else { puts.next() }) else {
            return stored.take();
        };
        stored.take_if(|row| row.key == key);
        let own = || Some(Row { key: key.clone(), value: Some(value.clone()), deadline: None });
        stored.take_if(|row| (row.key < key) != reverse).or_else(own)
    }

    /// Moves a cursor to its next stored row that the transaction has not deleted.
    async fn fetch(&mut self, reverse: bool) -> Result<()> {
        let (cursor, hidden) = (&mut self.cursors[usize::from(reverse)], &self.overlay.hidden);
        let view = self.view.as_ref().map_err(Error::clone)?;
        let begin = || Search { gap: cursor.rest.clone(), deleted: None, skipped: 0 };
        let Search { deleted, skipped, .. } = cursor.search.get_or_insert_with(begin);
        while cursor.next.is_none() {
            if cursor.rows.is_none()
                && let Some(span) = hidden.at(near(&mut cursor.rest, reverse))
            {
                *near(&mut cursor.rest, reverse) = far(span.clone(), reverse);
                *deleted = Some(span);
            }
            if cursor.rest.is_empty() {
                break;
            }
            let (rows, left) = cursor.rows.get_or_insert_with(|| {
                let (range, limit) = (KeyRange::of(cursor.rest.clone()), cursor.next_limit);
                cursor.next_limit = limit.saturating_mul(FIRST_ROWS);
                (view.scan(Scan { range, reverse, limit, ..self.scan }), limit)
            });
            let Some(row) = rows.next().await else {
                (cursor.rest, cursor.rows) = (Cut::END..Cut::START, None);
                break;
            };
            let row = row?;
            *left -= 1;
            *near(&mut cursor.rest, reverse) = far(Cut::around(row.key.clone()), reverse);
            match hidden.holding(&row.key) {
                None => cursor.next = Some(row),
                span if span == *deleted => *skipped += 1,
                span => (*deleted, *skipped) = (span, 0),
            }
            if *left == 0 || *skipped == SKIPPED_MAX {
                (cursor.rows, *skipped) = (None, 0);
            }
        }
        if let Some(Search { mut gap, deleted: Some(_), .. }) = cursor.search.take() {
            if let Some(row) = &cursor.next {
                *near(&mut gap, !reverse) = far(Cut::around(row.key.clone()), !reverse);
            }
            lock(&self.ranges).overlay.hidden.insert(gap);
        }
        Ok(())
    }
}

impl fmt::Debug for Rows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rows").field("rest", &self.rest).finish_non_exhaustive()
    }
}
