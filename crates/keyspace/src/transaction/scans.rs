//! `Scans`: reads the stored rows of a transaction's range with `View::scan`.
//!
//! `StoredRows` uses it where it cannot read the engine directly, for example over the network. There a new
//! scan costs a round trip, so `Scans` keeps one open scan for each end of the range, and reuses it when it
//! can:
//!
//! - A seek or a restart opens no scan. It only changes `remaining`, the keys that the caller still wants.
//! - The next read continues the open scan if that scan covers `remaining`, and skips the rows that are no
//!   longer wanted. After too many skipped rows, the read opens a new scan instead.
//! - A range that may be left early begins with a small limit. When a scan reaches its limit, the next scan
//!   gets a larger limit: 16 rows, then 256, then 4,096.
//!
//! Invariant: a pending poll loses no row.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::StreamExt as _;
use pentad_core::draft::{End, encloses};
use pentad_core::turns::{Cut, Span};

use crate::error::{ErrorKind, Result};
use crate::range::KeyRange;
use crate::view::{Items, Row, Scan, Values, View};

/// The limit of the first scan of a short range, and of a scan after a seek.
const FIRST_ROWS: usize = 16;
/// When a scan reaches its limit, the limit of the next scan is this many times as large.
const LIMIT_GROWTH: usize = 16;
/// A read that has skipped more rows than this opens a new scan.
const SKIPPED_ROWS_MAX: usize = 8;

/// How many rows the first scan of a range asks for.
#[derive(Clone, Copy, Debug)]
pub(super) enum FirstScan {
    /// Few, because the caller may leave the range early.
    Short,
    ToLimit,
}

/// The rows of a view, by one scan from each end.
pub(super) struct Scans {
    view: Arc<dyn View>,
    values: Values,
    deadlines: bool,
    /// The keys that neither end has passed.
    pub(super) remaining: Span,
    /// The open scans, indexed by [`End`].
    open: [Option<OpenScan>; 2],
    first_limit: usize,
}

/// A scan of the view from one end.
struct OpenScan {
    /// `None` once the scan has run out of rows before its limit.
    rows: Option<Items<Row>>,
    limit: usize,
    rows_read: usize,
    /// The last row that was read. It is kept after it was returned, because a restart often wants it again.
    current: Option<Row>,
    /// The keys that the scan can still serve: its range, without the keys up to the last row that it
    /// skipped.
    span: Span,
    /// The number of rows that were skipped since a row was last returned.
    skipped: usize,
}

impl OpenScan {
    /// Whether reading on is a correct and cheap way to get the rows of `remaining`.
    fn is_useful_for(&self, remaining: &Span) -> bool {
        encloses(&self.span, remaining) && self.skipped <= SKIPPED_ROWS_MAX
    }

    /// Drops the current row if `end` of `remaining` has passed it, because the row was returned or a seek
    /// has jumped over it.
    fn skip_passed_row(&mut self, end: End, remaining: &Span) {
        if let Some(row) = self.current.take_if(|row| end.excludes(remaining, &row.key)) {
            end.pass(&mut self.span, Cut::around(row.key));
            self.skipped += 1;
        }
    }
}

impl Scans {
    /// Prepares to read `span` with the options of `scan`.
    pub(super) fn new(view: &Arc<dyn View>, span: &Span, scan: &Scan, first_scan: FirstScan) -> Self {
        let Scan { values, deadlines, limit, .. } = *scan;
        let wanted_rows = match first_scan {
            FirstScan::Short => limit.min(FIRST_ROWS),
            FirstScan::ToLimit => limit,
        };
        let first_limit = wanted_rows.max(1);
        Self {
            view: Arc::clone(view),
            values,
            deadlines,
            remaining: span.clone(),
            open: [None, None],
            first_limit,
        }
    }

    /// Makes the next reads return the rows of `span`. The open scans stay, because they may cover it.
    pub(super) fn restart(&mut self, span: &Span) {
        self.remaining = span.clone();
        self.first_limit = self.first_limit.min(FIRST_ROWS);
    }

    /// The next row of `remaining` from one end. Each pass of the loop opens a scan, returns the scan's
    /// current row, or reads a new current row.
    pub(super) fn poll_row(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Result<Row>>> {
        while !self.remaining.is_empty() {
            let scan = match &mut self.open[end as usize] {
                None => {
                    self.begin_scan(end, self.first_limit);
                    continue;
                }
                Some(scan) if !scan.is_useful_for(&self.remaining) => {
                    self.begin_scan(end, self.first_limit.min(FIRST_ROWS));
                    continue;
                }
                Some(scan) => scan,
            };
            scan.skip_passed_row(end, &self.remaining);
            if let Some(row) = &scan.current {
                let is_beyond_other_end = end.opposite().excludes(&self.remaining, &row.key);
                if is_beyond_other_end {
                    break;
                }
                scan.skipped = 0;
                end.pass(&mut self.remaining, Cut::around(row.key.clone()));
                return Poll::Ready(Some(Ok(row.clone())));
            }

            // There is no current row, so read the next row.
            let Some(rows) = &mut scan.rows else { break };
            if scan.rows_read == scan.limit {
                let limit = scan.limit.saturating_mul(LIMIT_GROWTH);
                self.begin_scan(end, limit);
                continue;
            }
            match ready!(rows.poll_next_unpin(context)) {
                Some(Ok(row)) => {
                    scan.rows_read += 1;
                    scan.current = Some(row);
                }
                Some(Err(error)) => {
                    // A scan that covers more than `remaining` may have met a damaged row that the caller
                    // does not want. The next pass then opens a scan of exactly `remaining`, which decides.
                    let is_exact_scan = scan.span == self.remaining;
                    self.open[end as usize] = None;
                    if is_exact_scan || error.kind() != ErrorKind::Damaged {
                        return Poll::Ready(Some(Err(error)));
                    }
                }
                None => scan.rows = None,
            }
        }
        // No row is left. This empty span stops the other end too.
        self.remaining = Cut::END..Cut::START;
        Poll::Ready(None)
    }

    /// Opens a scan of `remaining` from `end`, in place of the open scan of that end.
    fn begin_scan(&mut self, end: End, limit: usize) {
        let Self { values, deadlines, .. } = *self;
        let span = self.remaining.clone();
        let range = KeyRange::of(span.clone());
        let rows = Some(self.view.scan(Scan { range, reverse: end == End::Back, values, deadlines, limit }));
        self.open[end as usize] =
            Some(OpenScan { rows, limit, rows_read: 0, current: None, span, skipped: 0 });
    }
}
