//! `BucketView`: a view of the store as a view of the keyspace.
//!
//! Invariant: a view and its streams keep the store open.

use std::sync::Arc;

use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{
    Aged, Bytes, Estimate, Info, Items, KeyRange, Lookup, Result, Row, SHORT_BYTES_MAX, Scan, Values,
    async_trait,
};

use super::unsupported;
use crate::store::{Entry, Owner, Store, View};

/// A scan for more rows than this reads ahead.
const FEW_ROWS: usize = 100;

#[derive(Debug)]
pub(super) struct BucketView {
    pub(super) view: View,
    pub(super) store: Store,
}

/// A stream of `store` that any executor can poll.
pub(super) fn items<T: 'static>(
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

/// The value of `entry`, if a listing with `values` has it.
async fn listed(view: &View, entry: &Entry, values: Values) -> crate::Result<Option<Bytes>> {
    let is_listed = match values {
        Values::All => true,
        Values::Short => entry.value.length() <= SHORT_BYTES_MAX,
        Values::None => false,
    };
    if is_listed { view.value(entry).await.map(Some) } else { Ok(None) }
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
        let Some(entry) = self.store.around(self.view.find(lookup)).await? else { return Ok(None) };
        let pieces = self.store.around(self.view.pieces(entry)).await?;
        let pieces = stream::try_unfold((pieces, self.view.clone()), |(mut pieces, view)| async move {
            Ok(pieces.next().await?.map(|piece| (piece, (pieces, view))))
        });
        Ok(Some(items(&self.store, pieces)))
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        let (view, Scan { range, reverse, values, deadlines, limit }) = (self.view.clone(), scan);
        let rows = async move {
            let rows = view.range(&range, reverse, limit <= FEW_ROWS).await?;
            crate::Result::Ok(stream::try_unfold((rows, view), move |(mut rows, view)| async move {
                let Some((key, entry)) = rows.next(&view).await? else { return Ok(None) };
                let value = listed(&view, &entry, values).await?;
                Ok(Some((Row { key, value, deadline: entry.deadline().filter(|_| deadlines) }, (rows, view))))
            }))
        };
        items(&self.store, stream::once(rows).try_flatten().take(limit))
    }

    async fn estimate(&self, _: KeyRange) -> Result<Estimate> {
        Err(unsupported(&self.store, "estimates"))
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let view = self.view.clone();
        let entries = async move {
            let entries = view.newest_first().await?;
            crate::Result::Ok(stream::try_unfold((entries, view), move |(mut entries, view)| async move {
                let Some((owner, entry)) = entries.next(&view).await? else { return Ok(None) };
                let (hash, value) = (owner.key_hash(), listed(&view, &entry, values).await?);
                let key = if let Owner::Key(_, key) = owner { Some(key) } else { None };
                Ok(Some((Aged { key, hash, value, sequence: entry.position.sequence }, (entries, view))))
            }))
        };
        items(&self.store, stream::once(entries).try_flatten().take(limit))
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
