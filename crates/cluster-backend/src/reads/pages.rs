//! Reads ranges page by page.
//!
//! Invariants:
//! - A page reflects one view. It has at most 1 MiB of rows, unless it is a single row.
//! - All pages of a listing together have every key that existed the whole time exactly once, in order.
//! - With `one_view` all pages use the view of the first one, including its time: keys that had expired then
//!   are omitted, even if the commit is older than their deadline.

use bytes::Bytes;
use pentad_client::wire::{Estimate, RangeRequest, RangeResponse, Row};
use pentad_client::{Failure, PAGE_BYTES_MAX};
use pentad_engine::{Snapshot, Store, Timestamp};
use pentad_keyspace::{KeyRange, PageToken};

use super::view::{bytes_of, check_answer, view};
use super::{engine_bounds, page_token};
use crate::error::failure_of;

pub(super) fn range(store: &Store, request: &RangeRequest) -> Result<RangeResponse, Failure> {
    let (start, end) = engine_bounds(request.bounds.as_ref())?;
    let mut bounds = KeyRange { start, end };
    let token = page_token::decode(request, &bounds)?;
    let view = match token.as_ref().and_then(|token| token.view) {
        Some((sequence, time_ns)) => view(store, Some(sequence))?.later(Timestamp(time_ns)),
        None => view(store, request.at_sequence)?,
    };
    let applied_sequence = view.sequence().0;
    if request.count_only {
        let count = view.count(bounds).map_err(|error| failure_of(&error))?;
        return Ok(RangeResponse { count, applied_sequence, ..RangeResponse::default() });
    }
    if request.estimate_only {
        let estimate = view.estimate(bounds).map_err(|error| failure_of(&error))?;
        let estimate = Some(Estimate { keys: estimate.keys, bytes: estimate.bytes });
        return Ok(RangeResponse { estimate, applied_sequence, ..RangeResponse::default() });
    }
    if let Some(token) = token {
        bounds.pass(token.key, request.descending);
    }
    let mut page = Page { view: &view, request, rows: Vec::new(), bytes: 0 };
    let is_more = if request.keys_only {
        page.fill(
            ends(view.range(bounds).keys(), request.descending).map(|key| key.map(|key| (key, Bytes::new()))),
        )?
    } else {
        let rows = ends(view.range(bounds), request.descending);
        page.fill(rows.map(|row| row.map(|(key, value)| (key, Bytes::from(value)))))?
    };
    let token = match page.rows.last() {
        Some(row) if is_more => {
            let view = request.one_view.then_some((applied_sequence, view.time().0));
            page_token::encode(&PageToken { key: row.key.clone(), view }, request)
        }
        _ => Bytes::new(),
    };
    Ok(RangeResponse { rows: page.rows, token, applied_sequence, ..RangeResponse::default() })
}

/// The rows in the requested order.
fn ends<I: DoubleEndedIterator>(mut rows: I, descending: bool) -> impl Iterator<Item = I::Item> {
    std::iter::from_fn(move || if descending { rows.next_back() } else { rows.next() })
}

struct Page<'p> {
    view: &'p Snapshot,
    request: &'p RangeRequest,
    rows: Vec<Row>,
    bytes: usize,
}

impl Page<'_> {
    /// Adds rows until the page is full. Returns whether there are more.
    fn fill(
        &mut self,
        rows: impl Iterator<Item = pentad_engine::Result<(Bytes, Bytes)>>,
    ) -> Result<bool, Failure> {
        let limit = usize::try_from(self.request.limit).unwrap_or(usize::MAX);
        for row in rows {
            let (key, value) = row.map_err(|error| failure_of(&error))?;
            let deadline_ns = self.deadline(&key)?.map(|deadline| deadline.0);
            let row = Row { key, value, deadline_ns };
            let bytes = bytes_of(&row);
            let is_full = !self.rows.is_empty() && self.bytes + bytes > PAGE_BYTES_MAX;
            if is_full || (limit > 0 && self.rows.len() == limit) {
                return Ok(true);
            }
            check_answer("a row", bytes)?;
            self.bytes += bytes;
            self.rows.push(row);
        }
        Ok(false)
    }

    /// The deadline of a row, if it was requested.
    fn deadline(&self, key: &[u8]) -> Result<Option<Timestamp>, Failure> {
        if !self.request.deadlines {
            return Ok(None);
        }
        let info = self.view.entry_info(key).map_err(|error| failure_of(&error))?;
        Ok(info.and_then(|info| info.deadline))
    }
}

#[cfg(test)]
mod tests;
