//! A cursor over a range.

use std::ops::Bound;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use exoware_server::{RangeScan, RangeScanBatch};
use pentad_engine::{Store, Value};

use crate::engine::{blocking, text};

type Rows = dyn Iterator<Item = pentad_engine::Result<(Bytes, Value)>> + Send;

/// The rows of a range. All batches come from the view in which the scan began.
pub struct Scan(Arc<Mutex<Rows>>);

impl Scan {
    pub(crate) fn new(store: &Store, start: Bytes, end: Bytes, limit: usize, forward: bool) -> Self {
        let end = if end.is_empty() { Bound::Unbounded } else { Bound::Included(end) };
        let mut range = store.range((Bound::Included(start), end));
        let rows = std::iter::from_fn(move || if forward { range.next() } else { range.next_back() });
        Self(Arc::new(Mutex::new(rows.take(limit))))
    }
}

impl RangeScan for Scan {
    async fn next_batch(&mut self, max_items: usize) -> Result<RangeScanBatch, String> {
        let rows = Arc::clone(&self.0);
        blocking(move || {
            let mut rows = rows.lock().map_err(text)?;
            let rows = (&mut *rows).take(max_items).map(|row| row.map(|(key, value)| (key, value.into())));
            Ok(RangeScanBatch { rows: rows.collect::<Result<_, _>>().map_err(text)?, ..Default::default() })
        })
        .await
    }
}
