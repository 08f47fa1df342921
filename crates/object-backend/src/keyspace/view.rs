//! `BucketView`: implements the keyspace's `View` trait with a [`RowView`] of the store.
//!
//! Each read calls the store's view through `Store::around`, which enters the store's runtime, so that any
//! executor can poll the read. Scans and listings by age become streams through [`listing`], which applies
//! their limit.
//!
//! Invariants: a view and its streams keep the store open. After an error, a stream tries the failed read
//! again when it is polled, until [`ERRORS_MAX`] errors in a row end a listing.

use std::sync::Arc;

use futures_util::{Stream, StreamExt as _, stream};
use pentad_keyspace::{
    Aged, Bytes, Estimate, Info, Items, KeyRange, Lookup, Result, Row, Scan, Values, async_trait,
};

use super::unsupported;
use crate::error;
use crate::store::{Entry, EntryKey, Newest, Range, RowView, Store};

/// A listing ends after this many errors in a row, so a loop that ignores errors ends too.
pub(super) const ERRORS_MAX: u32 = 3;

#[derive(Debug)]
pub(super) struct BucketView {
    pub(super) view: RowView,
    pub(super) store: Store,
}

/// Wraps a stream that reads `store`, so that any executor can poll it.
fn with_runtime<T: 'static>(
    store: &Store,
    source: impl Stream<Item = Result<T>> + Send + 'static,
) -> Items<T> {
    let store_handle = store.clone();
    let items = store.around(source.fuse()).map(move |item| {
        // The closure owns a handle, because the threads of the store end with its last handle.
        let _keeps_open = &store_handle;
        item
    });
    items.boxed()
}

/// Like [`with_runtime`], with at most `limit` items. Errors do not count toward the limit, but
/// [`ERRORS_MAX`] of them in a row end the stream.
pub(super) fn listing<T: Send + 'static>(
    store: &Store,
    limit: usize,
    source: impl Stream<Item = Result<T>> + Send + 'static,
) -> Items<T> {
    let start = (source.boxed(), Countdown { items_left: limit, errors_in_a_row: 0 });
    let limited = stream::unfold(start, |(mut source, mut countdown)| async move {
        if countdown.items_left == 0 {
            return None;
        }
        let item = source.next().await?;
        let item = countdown.count(item);
        Some((item, (source, countdown)))
    });
    with_runtime(store, limited)
}

/// Decides when a listing ends.
struct Countdown {
    items_left: usize,
    errors_in_a_row: u32,
}

impl Countdown {
    /// Counts `item`, and returns it. An error that ends the listing says so in its message.
    fn count<T>(&mut self, item: Result<T>) -> Result<T> {
        let Err(error) = &item else {
            self.items_left -= 1;
            self.errors_in_a_row = 0;
            return item;
        };
        self.errors_in_a_row += 1;
        if self.errors_in_a_row < ERRORS_MAX {
            return item;
        }
        self.items_left = 0;
        let text = format!("{error}; the listing ends here, and is incomplete");
        Err(error::reworded(error, text))
    }
}

fn info_of(entry: &Entry) -> Info {
    Info {
        sequence: entry.position.sequence,
        created: Some(entry.created),
        versions: Some(entry.versions),
        length: entry.value.length(),
        checksum: entry.checksum,
        deadline: entry.deadline(),
        offset: entry.offset,
    }
}

#[async_trait]
impl pentad_keyspace::View for BucketView {
    fn sequence(&self) -> u64 {
        self.view.state.sequence
    }

    fn time(&self) -> u64 {
        self.view.now_ns
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        self.store.around(self.view.get(lookup)).await
    }

    async fn get_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        self.store.around(self.view.get_many(lookups)).await
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        Ok(self.store.around(self.view.find(lookup)).await?.as_ref().map(info_of))
    }

    async fn entry(&self, lookup: Lookup<'_>) -> Result<Option<(Bytes, Info)>> {
        let Some(entry) = self.store.around(self.view.find(lookup)).await? else { return Ok(None) };
        let value = self.store.around(self.view.value(&entry)).await?;
        Ok(Some((value, info_of(&entry))))
    }

    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        self.pieces_from(lookup, 0).await
    }

    async fn pieces_from(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        let Some(entry) = self.store.around(self.view.find(lookup)).await? else { return Ok(None) };
        let reader = self.store.around(self.view.pieces(&entry.value, start)).await?;
        // The stream carries the view only to keep it alive.
        let pieces = stream::unfold((reader, self.view.clone()), |(mut reader, view)| async move {
            let piece = reader.next().await.transpose()?;
            Some((piece, (reader, view)))
        });
        Ok(Some(with_runtime(&self.store, pieces)))
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        let Scan { range, reverse, values, deadlines, limit } = scan;
        let view = self.view.clone();
        let cursor = Range::new(&view, &range, reverse, limit);
        let rows = stream::unfold((cursor, view), move |(mut cursor, view)| async move {
            let found = cursor.next(&view, values).await.transpose()?;
            let row = found.map(|(key, entry, value)| Row {
                key,
                value,
                deadline: if deadlines { entry.deadline() } else { None },
            });
            Some((row, (cursor, view)))
        });
        listing(&self.store, limit, rows)
    }

    async fn estimate(&self, _: KeyRange) -> Result<Estimate> {
        Err(unsupported(&self.store, "estimates"))
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let start = (Newest::default(), self.view.clone());
        let entries = stream::unfold(start, move |(mut cursor, view)| async move {
            let found = cursor.next(&view, values).await.transpose()?;
            let aged = found.map(|(entry_key, entry, value)| {
                let hash = entry_key.key_hash();
                let key = if let EntryKey::Key(_, key) = entry_key { Some(key) } else { None };
                Aged { key, hash, value, sequence: entry.position.sequence }
            });
            Some((aged, (cursor, view)))
        });
        listing(&self.store, limit, entries)
    }

    fn may_have_prehashed(&self) -> bool {
        self.view.may_have_prehashed()
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn pentad_keyspace::View>>> {
        let Some(space) = self.store.around(self.view.namespace(name)).await? else { return Ok(None) };
        let view = self.store.around(self.view.clone().enter(space)).await?;
        Ok(Some(Arc::new(Self { view, store: self.store.clone() })))
    }
}
