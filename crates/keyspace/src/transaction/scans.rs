//! `Scans`: the stored rows of a transaction's range in a place without a direct path.
//!
//! A new scan costs a round trip. So a seek only changes the keys that are wanted, and the next read continues the
//! open scan if that one is near.
//!
//! Invariant: a pending poll loses no row.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::StreamExt as _;
use pentad_draft::{End, encloses};
use pentad_turns::{Cut, Span};

use crate::error::{ErrorKind, Result};
use crate::range::KeyRange;
use crate::view::{Items, Row, Scan, Values, View};

/// A range that is often left early asks for this many rows first. Each further scan multiplies the limit by
/// this number.
const FIRST_ROWS: usize = 16;
/// A seek passes this many rows of an open scan before it begins another.
const SKIPPED_ROWS_MAX: usize = 8;

/// The rows of a view, by one scan from each end.
pub(super) struct Scans {
    view: Arc<dyn View>,
    values: Values,
    deadlines: bool,
    /// The keys that neither end has passed.
    pub(super) rest: Span,
    /// The open scans, indexed by [`End`].
    open: [Option<OpenScan>; 2],
    first_limit: usize,
}

struct OpenScan {
    /// `None` once the rows have ended.
    rows: Option<Items<Row>>,
    limit: usize,
    rows_read: usize,
    /// The last row that was read. A seek often returns to it.
    current: Option<Row>,
    /// The keys from `current` on, and the absent ones before it.
    span: Span,
    /// The rows that the scan has left behind since it last returned one.
    skipped: usize,
}

impl Scans {
    pub(super) fn new(view: &Arc<dyn View>, span: &Span, scan: &Scan, is_short: bool) -> Self {
        let Scan { values, deadlines, limit, .. } = *scan;
        let first_limit = if is_short { limit.min(FIRST_ROWS) } else { limit }.max(1);
        Self {
            view: Arc::clone(view),
            values,
            deadlines,
            rest: span.clone(),
            open: [None, None],
            first_limit,
        }
    }

    pub(super) fn restart(&mut self, span: &Span) {
        self.rest = span.clone();
        self.first_limit = self.first_limit.min(FIRST_ROWS);
    }

    /// The next row of `rest` from one end. Each pass of the loop does one step: it opens a scan, passes a row that a
    /// seek has left behind, returns a row, or reads the next row.
    pub(super) fn poll_row(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Result<Row>>> {
        while !self.rest.is_empty() {
            let scan = match &mut self.open[end as usize] {
                None => {
                    self.begin_scan(end, self.first_limit);
                    continue;
                }
                Some(scan) if !encloses(&scan.span, &self.rest) || scan.skipped > SKIPPED_ROWS_MAX => {
                    self.begin_scan(end, self.first_limit.min(FIRST_ROWS));
                    continue;
                }
                Some(scan) => scan,
            };
            if let Some(row) = scan.current.take_if(|row| end.excludes(&self.rest, &row.key)) {
                end.pass(&mut scan.span, Cut::around(row.key));
                scan.skipped += 1;
            }
            if let Some(row) = &scan.current {
                if end.opposite().excludes(&self.rest, &row.key) {
                    break;
                }
                scan.skipped = 0;
                end.pass(&mut self.rest, Cut::around(row.key.clone()));
                return Poll::Ready(Some(Ok(row.clone())));
            }
            let Some(rows) = &mut scan.rows else { break };
            if scan.rows_read == scan.limit {
                let limit = scan.limit.saturating_mul(FIRST_ROWS);
                self.begin_scan(end, limit);
                continue;
            }
            match ready!(rows.poll_next_unpin(context)) {
                Some(Ok(row)) => {
                    scan.rows_read += 1;
                    scan.current = Some(row);
                }
                Some(Err(error)) => {
                    // The error may belong to a row outside of the range. A scan of only the range decides that.
                    let is_in_range = scan.span == self.rest;
                    self.open[end as usize] = None;
                    if is_in_range || error.kind() != ErrorKind::Damaged {
                        return Poll::Ready(Some(Err(error)));
                    }
                }
                None => scan.rows = None,
            }
        }
        self.rest = Cut::END..Cut::START;
        Poll::Ready(None)
    }

    fn begin_scan(&mut self, end: End, limit: usize) {
        let Self { values, deadlines, .. } = *self;
        let span = self.rest.clone();
        let range = KeyRange::of(span.clone());
        let rows = Some(self.view.scan(Scan { range, reverse: end == End::Back, values, deadlines, limit }));
        self.open[end as usize] =
            Some(OpenScan { rows, limit, rows_read: 0, current: None, span, skipped: 0 });
    }
}
