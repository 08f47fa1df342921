//! `Scans`: the rows of a view from both ends, and their retries after an error.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::StreamExt as _;
use pentad_keyspace::{Error, ErrorKind, Items, KeyRange, Result, Row, Scan, Values, View};

use super::Item;

/// A range ends after this many failed scans in a row.
const FAILURES_MAX: u8 = 3;

pub(crate) struct Scans {
    /// An iterator releases the view at its end. A cursor keeps the view, because it may turn round or seek.
    view: Option<Result<Arc<dyn View>, Error>>,
    /// The keys that neither end has returned.
    pub(super) rest: KeyRange,
    pub(super) has_cursor: bool,
    pub(super) values: Values,
    /// The scans from the front and from the back, once they have begun.
    ends: [Option<Items<Row>>; 2],
    /// The failed attempts since the last row.
    failures: u8,
    /// For each end, the error of a damaged row if that was its last item.
    damage: [Option<Error>; 2],
    is_last_item_a_row: bool,
    has_ended: bool,
}

impl Scans {
    pub(super) fn new(view: Result<Arc<dyn View>>, rest: KeyRange) -> Self {
        Self {
            view: Some(view),
            rest,
            has_cursor: false,
            has_ended: false,
            values: Values::All,
            ends: [None, None],
            failures: 0,
            damage: [None, None],
            is_last_item_a_row: false,
        }
    }

    /// Begins again, with other keys.
    pub(super) fn restart(&mut self, rest: KeyRange) {
        if let Some(view) = self.view.take() {
            *self = Self::new(view, rest);
        }
    }

    pub(super) fn poll_next(&mut self, reverse: bool, context: &mut Context<'_>) -> Poll<Option<Item>> {
        let item = match &self.view {
            _ if self.has_ended && !self.has_cursor => return Poll::Ready(None),
            Some(Ok(view)) => {
                let scan =
                    || view.scan(Scan { reverse, values: self.values, ..Scan::new(self.rest.clone()) });
                ready!(self.ends[usize::from(reverse)].get_or_insert_with(scan).poll_next_unpin(context))
            }
            Some(Err(error)) => Some(Err(error.clone())),
            None => return Poll::Ready(None),
        };
        Poll::Ready(self.accept(item, reverse))
    }

    /// Takes the next `item` of the scan of one end, and returns the next item of the range.
    fn accept(&mut self, item: Option<Result<Row>>, reverse: bool) -> Option<Item> {
        let end = usize::from(reverse);
        let damage = self.damage[end].take();
        let follows_row = std::mem::take(&mut self.is_last_item_a_row);
        // The arms that do not return end the range.
        let last_error = match item {
            Some(Ok(row)) if self.rest.holds(&row.key) => {
                self.rest.pass(row.key.clone(), reverse);
                self.failures = 0;
                self.is_last_item_a_row = true;
                return Some(Ok(row.into_pair()));
            }
            // The other end has already returned this row.
            Some(Ok(_)) => None,
            Some(Err(error)) if error.kind() == ErrorKind::Damaged && self.ends[end].is_some() => {
                self.damage[end] = Some(error.clone());
                return Some(Err(error));
            }
            Some(Err(error)) if self.failures + 1 < FAILURES_MAX => {
                // The next call begins a new scan.
                self.ends[end] = None;
                self.failures += 1;
                return Some(Err(error));
            }
            Some(Err(error)) => Some(error),
            // The scan may have stopped at the damage, and a row of the other end must not hide that.
            None if follows_row => damage,
            None => None,
        };
        self.ends = [None, None];
        if !self.has_cursor {
            // A cursor over the rest must not take an early end for the end of the rows.
            self.view = last_error.clone().map(Err);
            self.has_ended = true;
        }
        last_error.map(Err)
    }
}
