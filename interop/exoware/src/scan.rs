//! A cursor over a range.

use std::ops::Bound;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use exoware_server::{RangeScan, RangeScanBatch};
use futures_util::StreamExt as _;
use pentad_keyspace::{self as pentad, Blocking, Items, KeyRange, Row, View};

use crate::engine::{blocking, text};

/// The rows of a range. All batches come from the view in which the scan began.
pub struct Scan(Arc<Mutex<Blocking<Items<Row>>>>);

impl Scan {
    pub(crate) fn new(view: &dyn View, start: Bytes, end: Bytes, limit: usize, forward: bool) -> Self {
        let end = if end.is_empty() { Bound::Unbounded } else { Bound::Included(end) };
        let range = KeyRange { start: Bound::Included(start), end };
        let rows = view.scan(pentad::Scan { reverse: !forward, limit, ..pentad::Scan::new(range) });
        // The server asks once more after the last row.
        Self(Arc::new(Mutex::new(Blocking(rows.fuse().boxed()))))
    }
}

impl RangeScan for Scan {
    async fn next_batch(&mut self, max_items: usize) -> Result<RangeScanBatch, String> {
        let rows = Arc::clone(&self.0);
        blocking(move || {
            let mut rows = rows.lock().map_err(text)?;
            let rows = (&mut *rows).take(max_items).map(|row| row.map(Row::into_pair));
            Ok(RangeScanBatch { rows: rows.collect::<Result<_, _>>().map_err(text)?, ..Default::default() })
        })
        .await
    }
}
