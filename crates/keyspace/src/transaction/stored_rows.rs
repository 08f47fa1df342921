//! `StoredRows`: the rows of a view that a transaction merges with its own writes.
//!
//! A dropped range leaves its stored rows to the transaction of a front end. If the next range lies within
//! their keys, it *restarts* them, as the seek of a cursor does. A short step forward then needs no new scan,
//! and no round trip.
//!
//! Invariant: they never leave the span with which they were opened, because a server has checked only that span.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use pentad_draft::{End, Source, encloses};
use pentad_turns::Span;

use super::scans::Scans;
use crate::direct::DirectRows;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::view::{Row, Scan, Values, View};

pub(super) enum StoredRows {
    Direct {
        rows: Box<dyn DirectRows>,
        /// A restart waits for the next read. A seek past deleted rows often leads back to the old position.
        restart: Option<Box<Span>>,
    },
    Scans(Box<Scans>),
}

impl StoredRows {
    /// The rows of `span`, with the options of `scan`. A short range begins with few rows.
    pub(super) fn open(view: &Arc<dyn View>, span: &Span, scan: &Scan, is_short: bool) -> Self {
        let wants_plain_rows = scan.values != Values::None && !scan.deadlines;
        match view.direct() {
            Some(view) if wants_plain_rows => Self::Direct { rows: view.range(span), restart: None },
            _ => Self::Scans(Box::new(Scans::new(view, span, scan, is_short))),
        }
    }
}

/// The bytes of a transaction's own put. A stream has none that the transaction could read.
pub(super) fn readable(key: &[u8], value: Option<Bytes>) -> Result<Bytes> {
    value.ok_or_else(|| {
        let text =
            format!("this transaction has put {} as a stream; read it after the commit", escape_key(key));
        Error::new(ErrorKind::InvalidInput, text)
    })
}

impl Source for StoredRows {
    type Row = Row;
    type Error = Error;

    #[inline]
    fn key(row: &Row) -> &Bytes {
        &row.key
    }

    fn own_row(key: Bytes, value: Option<Bytes>) -> Result<Row> {
        let value = Some(readable(&key, value)?);
        Ok(Row { key, value, deadline: None })
    }

    #[inline]
    fn poll_row(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Result<Row>>> {
        match self {
            Self::Direct { restart: Some(span), .. } if span.is_empty() => Poll::Ready(None),
            Self::Direct { rows, restart } => {
                if let Some(span) = restart.take() {
                    rows.restart(&span);
                }
                Poll::Ready(rows.next_from(end))
            }
            Self::Scans(scans) => scans.poll_row(end, context),
        }
    }

    fn seek_past(&mut self, gap: &Span, end: End) {
        match self {
            Self::Direct { restart: Some(span), .. } => end.pass(span, gap.clone()),
            Self::Direct { rows, .. } => rows.seek_past(gap, end),
            Self::Scans(scans) => end.pass(&mut scans.rest, gap.clone()),
        }
    }

    fn restart(&mut self, span: &Span) {
        match self {
            Self::Direct { restart, .. } => *restart = Some(Box::new(span.clone())),
            Self::Scans(scans) => scans.restart(span),
        }
    }
}

impl fmt::Debug for StoredRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredRows").finish_non_exhaustive()
    }
}

/// The stored rows of the last range that was dropped, with all values and without deadlines. The next range
/// continues from their position.
#[derive(Debug, Default)]
pub(super) struct SpareRows(Mutex<Option<(StoredRows, Box<Span>)>>);

/// Lets a range return its stored rows to the [`SpareRows`].
#[derive(Debug)]
pub(super) struct Loan {
    spare: Arc<SpareRows>,
    /// The span with which the rows were opened.
    span: Box<Span>,
}

impl SpareRows {
    /// The rows of `span`. It restarts the spare rows if they have these keys, and otherwise calls `open`.
    pub(super) fn lend(
        self: &Arc<Self>,
        span: &Span,
        open: impl FnOnce() -> StoredRows,
    ) -> (StoredRows, Loan) {
        let spare = Arc::clone(self);
        match self.replace(None).filter(|(_, first_span)| encloses(first_span, span)) {
            Some((mut rows, first_span)) => {
                rows.restart(span);
                (rows, Loan { spare, span: first_span })
            }
            None => (open(), Loan { spare, span: Box::new(span.clone()) }),
        }
    }

    fn replace(&self, rows: Option<(StoredRows, Box<Span>)>) -> Option<(StoredRows, Box<Span>)> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), rows)
    }
}

impl Loan {
    pub(super) fn give_back(self, rows: StoredRows) {
        self.spare.replace(Some((rows, self.span)));
    }
}
