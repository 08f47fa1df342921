//! `Scans`: the rows of a view from both ends, and their retries after an error.

use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures_util::StreamExt as _;
use pentad_keyspace::{Error, ErrorKind, Items, KeyRange, Result, Row, Scan, Values, View};

use super::Item;

/// A range ends after this many failed scans in a row.
const FAILURES_MAX: u8 = 3;

pub(crate) struct Scans {
    /// An iterator releases it at its end. A cursor keeps it, because it may return.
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
        let (ends, failures, damage, is_last_item_a_row) = Default::default();
        Self {
            view: Some(view),
            rest,
            has_cursor: false,
            has_ended: false,
            values: Values::All,
            ends,
            failures,
            damage,
            is_last_item_a_row,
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

    fn accept(&mut self, item: Option<Result<Row>>, reverse: bool) -> Option<Item> {
        let end = usize::from(reverse);
        let (damage, follows_row) = (self.damage[end].take(), std::mem::take(&mut self.is_last_item_a_row));
        let last_error = match item {
            Some(Ok(row)) if self.rest.holds(&row.key) => {
                self.rest.pass(row.key.clone(), reverse);
                (self.failures, self.is_last_item_a_row) = (0, true);
                return Some(Ok(row.into_pair()));
            }
            Some(Ok(_)) => None,
            Some(Err(error)) if error.kind() == ErrorKind::Damaged && self.ends[end].is_some() => {
                self.damage[end] = Some(error.clone());
                return Some(Err(error));
            }
            Some(Err(error)) if self.failures + 1 < FAILURES_MAX => {
                (self.ends[end], self.failures) = (None, self.failures + 1);
                return Some(Err(error));
            }
            Some(Err(error)) => Some(error),
            // The scan may have stopped at the damage, and a row of the other end must not hide that.
            None => damage.filter(|_| follows_row),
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
