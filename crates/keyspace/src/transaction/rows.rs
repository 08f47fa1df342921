//! `Rows`: a range of a transaction, and the stored rows that it merges with its own writes.
//!
//! Invariants: the transaction knows of an error before the caller gets it. A dropped future loses no row.

use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pentad_draft::{End, Merge, Source};
use pentad_turns::{Cut, Span};

use crate::direct::DirectRows;
use crate::error::{Error, Result};
use crate::range::KeyRange;
use crate::view::{Items, Row, Scan, Values, View};

/// A range that is often left early asks for this many rows, and then for this many times more.
const FIRST_ROWS: usize = 16;

/// The rows of a range from both ends, as the transaction saw them when the range began.
///
/// An error is the last item, and the transaction cannot commit after it.
#[derive(Debug)]
pub struct Rows {
    /// An error if the transaction has ended.
    pub(super) merge: Result<Merge<StoredRows>>,
    pub(super) failure: Arc<OnceLock<Error>>,
    pub(super) is_reverse: bool,
    pub(super) rows_left: usize,
}

impl Rows {
    /// The next row in the direction of the scan.
    pub async fn next(&mut self) -> Option<Result<Row>> {
        poll_fn(|context| self.poll_row(false, context)).await
    }

    /// The next row from the other end.
    pub async fn next_back(&mut self) -> Option<Result<Row>> {
        poll_fn(|context| self.poll_row(true, context)).await
    }

    pub(super) fn into_items(mut self) -> Items<Row> {
        stream::poll_fn(move |context| self.poll_row(false, context)).boxed()
    }

    /// For `pentad-any`: [`Rows::next`] or [`Rows::next_back`] without a future.
    #[doc(hidden)]
    #[inline]
    pub fn poll_row(&mut self, is_back: bool, context: &mut Context<'_>) -> Poll<Option<Result<Row>>> {
        if self.rows_left == 0 {
            return Poll::Ready(None);
        }
        let item = match &mut self.merge {
            Ok(merge) => ready!(merge.poll_next(End::of(is_back != self.is_reverse), context)),
            Err(error) => Some(Err(error.clone())),
        };
        self.rows_left = if matches!(item, Some(Ok(_))) { self.rows_left - 1 } else { 0 };
        if let Some(Err(error)) = &item {
            self.failure.get_or_init(|| error.clone());
        }
        Poll::Ready(item)
    }
}

pub(super) enum StoredRows {
    Direct(Box<dyn DirectRows>),
    Scans(Box<Scans>),
}

/// The rows of a view, by one scan from each end.
pub(super) struct Scans {
    view: Arc<dyn View>,
    values: Values,
    deadlines: bool,
    /// The keys that neither end has passed.
    rest: Span,
    /// The open scan of each end, and the number of rows up to its limit.
    open: [Option<(Items<Row>, usize)>; 2],
    next_limits: [usize; 2],
}

impl StoredRows {
    /// The rows of `span`, with the options of `scan`. A short range begins with few rows.
    pub(super) fn open(view: &Arc<dyn View>, span: &Span, scan: &Scan, is_short: bool) -> Self {
        let Scan { values, deadlines, limit, .. } = *scan;
        if let Some(view) = view.direct().filter(|_| values != Values::None && !deadlines) {
            return Self::Direct(view.range(span));
        }
        Self::Scans(Box::new(Scans {
            view: Arc::clone(view),
            values,
            deadlines,
            rest: span.clone(),
            open: [None, None],
            next_limits: [if is_short { limit.min(FIRST_ROWS) } else { limit }; 2],
        }))
    }
}

impl Source for StoredRows {
    type Row = Row;
    type Error = Error;

    #[inline]
    fn key(row: &Row) -> &Bytes {
        &row.key
    }

    fn own_row(key: Bytes, value: Option<Bytes>) -> Result<Row> {
        Ok(Row { key, value, deadline: None })
    }

    #[inline]
    fn poll_row(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Result<Row>>> {
        match self {
            Self::Direct(rows) => Poll::Ready(rows.next_from(end)),
            Self::Scans(scans) => scans.poll_row(end, context),
        }
    }

    fn seek_past(&mut self, gap: &Span, end: End) {
        match self {
            Self::Direct(rows) => rows.seek_past(gap, end),
            Self::Scans(scans) => {
                end.pass(&mut scans.rest, gap.clone());
                scans.open[end as usize] = None;
            }
        }
    }
}

impl Scans {
    fn poll_row(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Result<Row>>> {
        if self.rest.is_empty() {
            return Poll::Ready(None);
        }
        let Self { values, deadlines, .. } = *self;
        let (rows, rows_left) = self.open[end as usize].get_or_insert_with(|| {
            let limit = self.next_limits[end as usize];
            self.next_limits[end as usize] = limit.saturating_mul(FIRST_ROWS);
            let range = KeyRange::of(self.rest.clone());
            (self.view.scan(Scan { range, reverse: end == End::Back, values, deadlines, limit }), limit)
        });
        let is_unread = |row: &Row| self.rest.start.is_before(&row.key) && !self.rest.end.is_before(&row.key);
        let Some(row) = ready!(rows.poll_next_unpin(context)).transpose()?.filter(is_unread) else {
            self.rest = Cut::END..Cut::START;
            self.open = [None, None];
            return Poll::Ready(None);
        };
        *rows_left -= 1;
        if *rows_left == 0 {
            self.open[end as usize] = None;
        }
        end.pass(&mut self.rest, Cut::around(row.key.clone()));
        Poll::Ready(Some(Ok(row)))
    }
}

impl fmt::Debug for StoredRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredRows").finish_non_exhaustive()
    }
}
