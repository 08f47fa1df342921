//! `BucketView`: a view of the store as a view of the keyspace.
//!
//! Invariant: a view and its streams keep the store open. After an error a stream repeats the failed read.

use std::sync::Arc;

use futures_util::{Stream, StreamExt as _, stream};
use pentad_keyspace::{
    Aged, Bytes, Estimate, Info, Items, KeyRange, Lookup, Result, Row, Scan, Values, async_trait,
};

use super::unsupported;
use crate::store::{Entry, EntryKey, Newest, Range, Store, View};

/// A listing ends after this many errors in a row, so a loop that ignores errors ends too.
pub(super) const ERRORS_MAX: u32 = 3;

#[derive(Debug)]
pub(super) struct BucketView {
    pub(super) view: View,
    pub(super) store: Store,
}

/// A stream of `store` that any executor can poll.
fn items<T: 'static>(
    store: &Store,
    items: impl Stream<Item = crate::Result<T>> + Send + 'static,
) -> Items<T> {
    let held = store.clone();
    let items = store.around(items.fuse()).map(move |item| {
        // The threads of the store end with its last handle.
        let _open = &held;
        Ok(item?)
    });
    items.boxed()
}

/// A stream of `store` that any executor can poll, with at most `limit` items. Errors do not count toward the limit,
/// but [`ERRORS_MAX`] of them in a row end the stream.
pub(super) fn listing<T: Send + 'static>(
    store: &Store,
    limit: usize,
    all: impl Stream<Item = crate::Result<T>> + Send + 'static,
) -> Items<T> {
    let limited = stream::unfold((all.boxed(), limit, 0), |(mut all, left, errors)| async move {
        if left == 0 {
            return None;
        }
        Some(match all.next().await? {
            Ok(item) => (Ok(item), (all, left - 1, 0)),
            Err(error) if errors + 1 < ERRORS_MAX => (Err(error), (all, left, errors + 1)),
            Err(error) => {
                let text = format!("{error}; the listing ends here, and is incomplete");
                (Err(crate::Error::new(error.kind(), text)), (all, 0, errors))
            }
        })
    });
    items(store, limited)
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
        Ok(self.store.around(self.view.get(lookup)).await?)
    }

    async fn get_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        Ok(self.store.around(self.view.get_many(lookups)).await?)
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        Ok(self.store.around(self.view.find(lookup)).await?.as_ref().map(info_of))
    }

    async fn entry(&self, lookup: Lookup<'_>) -> Result<Option<(Bytes, Info)>> {
        let Some(entry) = self.store.around(self.view.find(lookup)).await? else { return Ok(None) };
        Ok(Some((self.store.around(self.view.value(&entry)).await?, info_of(&entry))))
    }

    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        self.pieces_from(lookup, 0).await
    }

    async fn pieces_from(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        let Some(entry) = self.store.around(self.view.find(lookup)).await? else { return Ok(None) };
        let pieces = self.store.around(self.view.pieces(&entry.value, start)).await?;
        let pieces = stream::unfold((pieces, self.view.clone()), |(mut pieces, view)| async move {
            Some((pieces.next().await.transpose()?, (pieces, view)))
        });
        Ok(Some(items(&self.store, pieces)))
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        let Scan { range, reverse, values, deadlines, limit } = scan;
        let view = self.view.clone();
        let rows = Range::new(&view, &range, reverse, limit);
        let rows = stream::unfold((rows, view), move |(mut rows, view)| async move {
            let row = rows.next(&view, values).await.transpose()?;
            let row = row.map(|(key, entry, value)| Row {
                key,
                value,
                deadline: if deadlines { entry.deadline() } else { None },
            });
            Some((row, (rows, view)))
        });
        listing(&self.store, limit, rows)
    }

    async fn estimate(&self, _: KeyRange) -> Result<Estimate> {
        Err(unsupported(&self.store, "estimates"))
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let start = (Newest::default(), self.view.clone());
        let entries = stream::unfold(start, move |(mut entries, view)| async move {
            let aged = entries.next(&view, values).await.transpose()?.map(|(entry_key, entry, value)| {
                let hash = entry_key.key_hash();
                let key = if let EntryKey::Key(_, key) = entry_key { Some(key) } else { None };
                Aged { key, hash, value, sequence: entry.position.sequence }
            });
            Some((aged, (entries, view)))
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
