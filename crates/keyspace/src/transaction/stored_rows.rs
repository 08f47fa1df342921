//! `StoredRows`: the rows of a view, which a transaction merges with its own writes.
//!
//! They come directly from the engine if the store is in this process, and otherwise from scans of the view.
//!
//! A transaction with many ranges reuses its stored rows, as a cursor does. A short step forward then needs
//! no new scan, and no round trip:
//!
//! 1. [`SpareRows::lend`] gives a new range its stored rows, together with a [`Loan`].
//! 2. When the range is dropped, [`Loan::give_back`] leaves the stored rows in the transaction's
//!    [`SpareRows`].
//! 3. If the next range lies within the span with which those rows were opened, `lend` *restarts* them: it
//!    moves them to the keys of the new range. Otherwise it opens new rows.
//!
//! Invariant: stored rows never leave the span with which they were opened, because a server has checked only
//! that span.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};

use bytes::Bytes;
use pentad_core::draft::{End, Source, encloses};
use pentad_core::turns::Span;

use super::scans::{FirstScan, Scans};
use crate::direct::DirectRows;
use crate::error::{Error, ErrorKind, Result, escape_key};
use crate::view::{Row, Scan, Values, View};

/// The stored rows of one range, readable from both ends.
pub(super) enum StoredRows {
    /// The rows come from an iterator of the engine, which never waits.
    Direct {
        rows: Box<dyn DirectRows>,
        /// The span of a restart that only the next read applies to `rows`. The delay saves work, because a
        /// seek past deleted rows often leads back to the old position.
        pending_restart: Option<Box<Span>>,
    },
    /// The rows come from scans of the view.
    Scans(Box<Scans>),
}

impl StoredRows {
    pub(super) fn open(view: &Arc<dyn View>, span: &Span, scan: &Scan, first_scan: FirstScan) -> Self {
        // Direct rows always have values, and never have deadlines.
        let wants_plain_rows = scan.values != Values::None && !scan.deadlines;
        match view.direct() {
            Some(view) if wants_plain_rows => Self::Direct { rows: view.range(span), pending_restart: None },
            _ => Self::Scans(Box::new(Scans::new(view, span, scan, first_scan))),
        }
    }
}

/// The value that the transaction has put under `key`. Fails if `value` is `None`, which stands for a
/// streamed value: the transaction does not hold its bytes.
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
            Self::Direct { pending_restart: Some(span), .. } if span.is_empty() => Poll::Ready(None),
            Self::Direct { rows, pending_restart } => {
                if let Some(span) = pending_restart.take() {
                    rows.restart(&span);
                }
                Poll::Ready(rows.next_from(end))
            }
            Self::Scans(scans) => scans.poll_row(end, context),
        }
    }

    fn seek_past(&mut self, deleted: &Span, end: End) {
        match self {
            Self::Direct { pending_restart: Some(span), .. } => end.pass(span, deleted.clone()),
            Self::Direct { rows, .. } => rows.seek_past(deleted, end),
            Self::Scans(scans) => end.pass(&mut scans.remaining, deleted.clone()),
        }
    }

    fn restart(&mut self, span: &Span) {
        match self {
            Self::Direct { pending_restart, .. } => *pending_restart = Some(Box::new(span.clone())),
            Self::Scans(scans) => scans.restart(span),
        }
    }
}

impl fmt::Debug for StoredRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredRows").finish_non_exhaustive()
    }
}

/// The stored rows of the last range that was dropped, and the span with which they were opened. Only rows
/// with all values and without deadlines are kept here.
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
    /// The rows of `span`. Restarts the spare rows if they cover `span`, and otherwise calls `open`.
    pub(super) fn lend(
        self: &Arc<Self>,
        span: &Span,
        open: impl FnOnce() -> StoredRows,
    ) -> (StoredRows, Loan) {
        let spare = Arc::clone(self);
        let spare_rows = self.replace(None);
        match spare_rows.filter(|(_, opened_span)| encloses(opened_span, span)) {
            Some((mut rows, opened_span)) => {
                rows.restart(span);
                (rows, Loan { spare, span: opened_span })
            }
            None => (open(), Loan { spare, span: Box::new(span.clone()) }),
        }
    }

    /// Makes `rows` the spare rows, and returns the previous spare rows.
    fn replace(&self, rows: Option<(StoredRows, Box<Span>)>) -> Option<(StoredRows, Box<Span>)> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), rows)
    }
}

impl Loan {
    pub(super) fn give_back(self, rows: StoredRows) {
        self.spare.replace(Some((rows, self.span)));
    }
}
