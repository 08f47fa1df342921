//! `Range`: the rows of one view, from both ends.
//!
//! Invariant: each row is returned once, also when the two ends meet.

use std::fmt;
use std::sync::Arc;

use pentad_keyspace::{Blocking, Bytes, Error, ErrorKind, Items, KeyRange, Result, Row, Scan, Values, View};

/// A range ends after this many failed scans in a row.
const FAILURES_MAX: u8 = 3;

/// Keys and values in the order of the keys. A cluster sends them page by page, as the iterator advances.
///
/// After an error, the next call tries the same row again; a directory skips a damaged row. The range ends after
/// three failed attempts in a row. If it ends early, its last item is an error.
pub struct Range {
    /// `None` after the end.
    view: Option<Result<Arc<dyn View>, Error>>,
    /// The keys that neither end has returned.
    rest: KeyRange,
    values: Values,
    /// The scans from the front and from the back, once they have begun.
    ends: [Option<Blocking<Items<Row>>>; 2],
    /// The failed attempts since the last row.
    failures: u8,
    /// For each end, the error of a damaged row if that was its last item.
    damage: [Option<Error>; 2],
    is_last_item_a_row: bool,
}

impl Range {
    pub(crate) fn new(view: Result<Arc<dyn View>>, rest: KeyRange) -> Self {
        Self {
            view: Some(view),
            rest,
            values: Values::All,
            ends: [None, None],
            failures: 0,
            damage: [None, None],
            is_last_item_a_row: false,
        }
    }

    /// Only the keys. Their values are not read.
    pub fn keys(self) -> impl DoubleEndedIterator<Item = Result<Bytes>> {
        Self { values: Values::None, ..self }.map(|row| Ok(row?.0))
    }

    fn next_from(&mut self, reverse: bool) -> Option<Result<(Bytes, Bytes)>> {
        let end = usize::from(reverse);
        let item = match self.view.as_ref()? {
            Ok(view) => {
                let scan = || {
                    Blocking(view.scan(Scan { reverse, values: self.values, ..Scan::new(self.rest.clone()) }))
                };
                self.ends[end].get_or_insert_with(scan).next()
            }
            Err(error) => Some(Err(error.clone())),
        };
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
        (self.view, self.ends) = (None, [None, None]);
        last_error.map(Err)
    }
}

impl Iterator for Range {
    type Item = Result<(Bytes, Bytes)>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_from(false)
    }
}

impl DoubleEndedIterator for Range {
    fn next_back(&mut self) -> Option<Self::Item> {
        self.next_from(true)
    }
}

impl fmt::Debug for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Range").field("rest", &self.rest).finish_non_exhaustive()
    }
}
