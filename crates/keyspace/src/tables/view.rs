//! `PlainView`: a view whose listings and counts leave out some tables. Lookups still find every key.

use std::future::ready;
use std::sync::Arc;
use std::task::{Poll, ready};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use super::list::Tables;
use crate::view::READS_AT_ONCE;
use crate::{Aged, At, Estimate, Info, Items, KeyRange, Keyspace, Lookup, Result, Row, Scan, Values, View};

/// The view in which a front end reads `range` and its parts. `view` must be a view of `namespace`, and comes
/// back as it is if the range has no table to spare.
pub async fn plain_view(view: Arc<dyn View>, namespace: &str, range: &KeyRange) -> Result<Arc<dyn View>> {
    let tables = Tables::within(&*view, namespace, range).await?;
    Ok(if tables.is_empty() { view } else { Arc::new(PlainView { view, tables: Arc::new(tables) }) })
}

/// The rows of `scan` in a new view of `keyspace`, without those of tables.
pub async fn plain_scan(keyspace: &(impl Keyspace + ?Sized), scan: Scan, at: At) -> Result<Items<Row>> {
    Ok(plain_view(keyspace.view(at).await?, keyspace.name(), &scan.range).await?.scan(scan))
}

#[derive(Debug)]
struct PlainView {
    view: Arc<dyn View>,
    tables: Arc<Tables>,
}

#[async_trait]
impl View for PlainView {
    fn sequence(&self) -> u64 {
        self.view.sequence()
    }

    fn time(&self) -> u64 {
        self.view.time()
    }

    fn restored_at(&self) -> Option<u64> {
        self.view.restored_at()
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        self.view.get(lookup).await
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        self.view.info(lookup).await
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        let view = Arc::clone(&self.view);
        let mut parts = self.tables.cut(&scan.range).into_iter();
        let mut rows_left = scan.limit;
        let mut rows: Items<Row> = stream::empty().boxed();
        let mut follows_error = false;
        let all_rows = stream::poll_fn(move |context| {
            while rows_left > 0 {
                if let Some(item) = ready!(rows.poll_next_unpin(context)) {
                    follows_error = item.is_err();
                    rows_left -= usize::from(item.is_ok());
                    return Poll::Ready(Some(item));
                }
                // An error may have ended the part early. It must stay the last item, or rows would be missed.
                if follows_error {
                    break;
                }
                let Some(range) = (if scan.reverse { parts.next_back() } else { parts.next() }) else {
                    break;
                };
                rows = view.scan(Scan { range, limit: rows_left, ..scan.clone() });
            }
            Poll::Ready(None)
        });
        all_rows.fuse().boxed()
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        let counts = stream::iter(self.tables.cut(&range)).map(|part| self.view.count(part));
        counts.buffered(READS_AT_ONCE).boxed().try_fold(0, |sum, count| ready(Ok(sum + count))).await
    }

    async fn estimate(&self, range: KeyRange) -> Result<Estimate> {
        let mut sum = Estimate::default();
        for part in self.tables.cut(&range) {
            let Estimate { keys, bytes } = self.view.estimate(part).await?;
            sum.keys += keys;
            sum.bytes += bytes;
        }
        Ok(sum)
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let tables = Arc::clone(&self.tables);
        let is_plain = move |entry: &Aged| ready(!entry.key.as_ref().is_some_and(|key| tables.has_row(key)));
        self.view.newest_first(values, usize::MAX).try_filter(is_plain).take(limit).boxed()
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        self.view.namespace(name).await
    }
}
