//! `Range`: the rows of one view, from both ends.
//!
//! Invariant: each row is returned once, also when the two ends meet.

use std::fmt;
use std::sync::Arc;

use pentad_keyspace::{Blocking, Bytes, Error, Items, KeyRange, Result, Row, Scan, Values, View};

/// Keys and values in the order of the keys. A cluster sends them page by page, as the iterator advances.
pub struct Range {
    /// `None` after the end. The error is the first item.
    view: Option<Result<Arc<dyn View>, Error>>,
    /// The keys that neither end has returned.
    rest: KeyRange,
    values: Values,
    /// The scans from the front and from the back, once they have begun.
    ends: [Option<Blocking<Items<Row>>>; 2],
}

impl Range {
    pub(crate) fn new(view: Result<Arc<dyn View>>, rest: KeyRange) -> Self {
        Self { view: Some(view), rest, values: Values::All, ends: [None, None] }
    }

    /// Only the keys. Their values are not read.
    pub fn keys(self) -> impl DoubleEndedIterator<Item = Result<Bytes>> {
        Self { values: Values::None, ..self }.map(|row| Ok(row?.0))
    }

    fn next_from(&mut self, reverse: bool) -> Option<Result<(Bytes, Bytes)>> {
        let view = match self.view.as_ref()? {
            Ok(view) => view,
            Err(_) => return self.view.take()?.err().map(Err),
        };
        let scan =
            || Blocking(view.scan(Scan { reverse, values: self.values, ..Scan::new(self.rest.clone()) }));
        match self.ends[usize::from(reverse)].get_or_insert_with(scan).next() {
            Some(Ok(row)) if self.rest.holds(&row.key) => {
                self.rest.pass(row.key.clone(), reverse);
                Some(Ok(row.into_pair()))
            }
            Some(Err(error)) => Some(Err(error)),
            Some(Ok(_)) | None => {
                (self.view, self.ends) = (None, [None, None]);
                None
            }
        }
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
