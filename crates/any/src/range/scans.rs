//! `Scans`: the rows of a view from both ends, and their retries after an error.
//!
//! A view offers only *scans*: streams of rows in one direction. A range that does not read the engine or a
//! transaction uses this type to combine two of them:
//!
//! - Each end begins its own scan at its first poll. Every returned row narrows `remaining`, so the range
//!   ends when a scan reaches a key that the other end has returned.
//! - After a `Damaged` error, the scan is polled again, because it may be able to skip the damaged row.
//! - After any other error, the next poll begins a new scan of the remaining keys. The range ends after
//!   `FAILURES_MAX` such errors without a row between them.
//!
//! Invariant: if an error ends the range early, the last item of the range is an error.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::StreamExt as _;
use pentad_core::draft::End;
use pentad_keyspace::{Error, ErrorKind, Items, KeyRange, Result, Row, Scan, Values, View};

use super::Item;

/// A range ends after this many failed scans in a row.
const FAILURES_MAX: u8 = 3;

pub(crate) struct Scans {
    /// The view, or the error that each poll returns instead. An iterator releases the view at its end, and
    /// leaves `None` or its last error. A cursor keeps the view, because it may turn round or seek.
    view: Option<Result<Arc<dyn View>, Error>>,
    /// The keys that neither end has returned.
    pub(super) remaining: KeyRange,
    /// Whether a cursor reads these rows, and not an iterator or a stream.
    pub(super) has_cursor: bool,
    /// Whether new scans read the values.
    pub(super) values: Values,
    /// The scan of each [`End`], once it has begun.
    scans: [Option<Items<Row>>; 2],
    /// The failed attempts since the last row.
    failures: u8,
    /// For each end, indexed like `scans`: the `Damaged` error, if that was the last item of its scan.
    damage: [Option<Error>; 2],
    /// Whether the last item of the range, from either end, was a row.
    is_last_item_a_row: bool,
    /// Whether an iterator has reached its end.
    has_ended: bool,
}

impl Scans {
    pub(super) fn new(view: Result<Arc<dyn View>>, remaining: KeyRange) -> Self {
        Self {
            view: Some(view),
            remaining,
            has_cursor: false,
            has_ended: false,
            values: Values::All,
            scans: [None, None],
            failures: 0,
            damage: [None, None],
            is_last_item_a_row: false,
        }
    }

    /// Begins again in the same view, with other keys. It does nothing if the view has been released.
    pub(super) fn restart(&mut self, remaining: KeyRange) {
        if let Some(view) = self.view.take() {
            *self = Self::new(view, remaining);
        }
    }

    pub(super) fn poll_next(&mut self, end: End, context: &mut Context<'_>) -> Poll<Option<Item>> {
        if self.has_ended && !self.has_cursor {
            return Poll::Ready(None);
        }
        let item = match &self.view {
            Some(Ok(view)) => {
                let begin_scan = || {
                    view.scan(Scan {
                        reverse: end == End::Back,
                        values: self.values,
                        ..Scan::new(self.remaining.clone())
                    })
                };
                let scan = self.scans[end as usize].get_or_insert_with(begin_scan);
                ready!(scan.poll_next_unpin(context))
            }
            Some(Err(error)) => Some(Err(error.clone())),
            None => return Poll::Ready(None),
        };
        Poll::Ready(self.accept(item, end))
    }

    /// Takes the next `item` of the scan of one end, and returns the next item of the range.
    fn accept(&mut self, item: Option<Result<Row>>, end: End) -> Option<Item> {
        let previous_damage = self.damage[end as usize].take();
        let follows_row = std::mem::take(&mut self.is_last_item_a_row);
        // Without a scan, an error comes from the attempt to take the view.
        let has_scan = self.scans[end as usize].is_some();
        match item {
            Some(Ok(row)) if self.remaining.holds(&row.key) => {
                self.remaining.pass(row.key.clone(), end == End::Back);
                self.failures = 0;
                self.is_last_item_a_row = true;
                Some(Ok(row.into_pair()))
            }
            // The ends have met: the other end has already returned this row.
            Some(Ok(_)) => self.finish(None),
            Some(Err(error)) if error.kind() == ErrorKind::Damaged && has_scan => {
                self.damage[end as usize] = Some(error.clone());
                Some(Err(error))
            }
            Some(Err(error)) if self.failures + 1 < FAILURES_MAX => {
                // The next poll begins a new scan.
                self.scans[end as usize] = None;
                self.failures += 1;
                Some(Err(error))
            }
            Some(Err(error)) => self.finish(Some(error)),
            // If the last item of this scan was damage, the scan may have stopped there. The other end has
            // returned a row since, so repeat that error as the last item.
            None if follows_row => self.finish(previous_damage),
            None => self.finish(None),
        }
    }

    /// Ends the range, and returns `last_error` as its last item, if there is one.
    fn finish(&mut self, last_error: Option<Error>) -> Option<Item> {
        self.scans = [None, None];
        if !self.has_cursor {
            // The error replaces the view. A cursor that is made from this range later then returns the
            // error, instead of taking the early end for the end of the rows.
            self.view = last_error.clone().map(Err);
            self.has_ended = true;
        }
        last_error.map(Err)
    }
}
