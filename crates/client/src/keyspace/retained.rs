//! `HistoryView`: a view that is read from the retained history. No node holds a snapshot for it, so it needs
//! only calls that all nodes know.
//!
//! Invariant: reads name the sequence and the time of the view, and fail when no node retains that commit.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{
    Aged, At, Consistency, Error, ErrorKind, Estimate, Info, Items, KeyRange, Lookup, Result, Row, Scan,
    Values, View, async_trait,
};
use pentad_protocol::keyspace::calls::has_namespace;
use pentad_protocol::wire::NewestFirstRequest;

use crate::{Client, Keys, PageRequest, Within};

#[derive(Clone, Debug)]
pub(super) struct HistoryView {
    pub(super) client: Client,
    pub(super) name: String,
    pub(super) consistency: Consistency,
    pub(super) sequence: u64,
    pub(super) time: u64,
}

impl HistoryView {
    pub(super) async fn open(client: &Client, name: &str, at: At) -> Result<Self> {
        let keys = client.keys().in_namespace(name);
        let (consistency, sequence, time) = match at {
            At::Now(consistency) => {
                let extent = keys.reading(consistency.into()).extent().await?;
                (consistency, extent.sequence, extent.now_ns)
            }
            At::Commit(sequence) => {
                let keys = keys.at(sequence);
                // An empty read checks that a node retains the commit.
                keys.get_many(Vec::new()).await?;
                // Only the metadata of a key has the time of the commit, and a token may not cover this key.
                let time = match keys.describe_at_commit(Bytes::new()).await.map_err(Error::from) {
                    Err(error) if error.kind() == ErrorKind::PermissionDenied => 0,
                    described => described?.now_ns,
                };
                (Consistency::Linearizable, sequence, time)
            }
        };
        Ok(Self { client: client.clone(), name: name.to_owned(), consistency, sequence, time })
    }

    /// The calls that read this view. `None` for the empty store, which older nodes do not read by its sequence.
    fn keys(&self) -> Option<Keys<Within<'_, &Client>>> {
        let keys = self.client.keys().reading(self.consistency.into()).in_namespace(&self.name);
        (self.sequence > 0).then(|| keys.in_view(crate::View::new(self.sequence, self.time)))
    }
}

/// The key of a lookup. Older nodes accept no prehashed entries, so a key stands for its hash too.
pub(super) fn key_of(lookup: Lookup<'_>) -> Result<&[u8]> {
    match lookup {
        Lookup::Key(key) | Lookup::KeyOrHash(key) => Ok(key),
        Lookup::Hash(_) => Err(too_old("read by hash")),
    }
}

pub(super) fn keys_of(lookups: &[Lookup<'_>]) -> Result<Vec<Bytes>> {
    lookups.iter().map(|lookup| key_of(*lookup).map(Bytes::copy_from_slice)).collect()
}

/// The metadata of an entry. Older nodes count no offsets.
pub(super) async fn describe(keys: Keys<Within<'_, &Client>>, lookup: Lookup<'_>) -> Result<Option<Info>> {
    Ok(keys.describe(key_of(lookup)?).await?.map(|found| Info {
        sequence: found.modified_sequence,
        created: found.created_sequence,
        versions: found.versions,
        length: found.value_bytes,
        checksum: found.checksum,
        deadline: found.deadline_ns,
        offset: 0,
    }))
}

pub(super) fn too_old(action: &str) -> Error {
    Error::new(ErrorKind::Unsupported, format!("the node is too old to {action}; upgrade all nodes"))
}

#[async_trait]
impl View for HistoryView {
    fn sequence(&self) -> u64 {
        self.sequence
    }

    fn time(&self) -> u64 {
        self.time
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        let Some(keys) = self.keys() else { return Ok(None) };
        Ok(keys.get(key_of(lookup)?).await?)
    }

    async fn get_many(&self, lookups: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        let Some(keys) = self.keys() else { return Ok(vec![None; lookups.len()]) };
        Ok(keys.get_many(keys_of(lookups)?).await?)
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        let Some(keys) = self.keys() else { return Ok(None) };
        describe(keys, lookup).await
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        let Scan { range, reverse: descending, values, deadlines, limit } = scan;
        let keys_only = values == Values::None;
        let request = PageRequest { descending, keys_only, deadlines, ..PageRequest::new(range.into()) };
        let pages =
            stream::try_unfold((self.clone(), request, limit), move |(view, request, left)| async move {
                if left == 0 {
                    return Ok::<_, Error>(None);
                }
                let Some(keys) = view.keys() else { return Ok(None) };
                let limit = u32::try_from(left).unwrap_or(u32::MAX);
                let page = keys.page(PageRequest { limit, ..request.clone() }).await?;
                let left = if page.next.is_some() { left.saturating_sub(page.rows.len()) } else { 0 };
                let rows = page.rows.into_iter().map(move |row| {
                    Ok(Row {
                        key: row.key,
                        value: (!keys_only).then_some(row.value),
                        deadline: row.deadline_ns,
                    })
                });
                let next_request = PageRequest { token: page.next, ..request };
                Ok(Some((stream::iter(rows), (view, next_request, left))))
            });
        pages.try_flatten().boxed()
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        let Some(keys) = self.keys() else { return Ok(0) };
        Ok(keys.count(range.into()).await?)
    }

    async fn estimate(&self, range: KeyRange) -> Result<Estimate> {
        let Some(keys) = self.keys() else { return Ok(Estimate::default()) };
        let estimate = keys.estimate(range.into()).await?;
        Ok(Estimate { keys: estimate.keys, bytes: estimate.bytes })
    }

    /// An older node lists its present entries, so the listing lacks those that were replaced after this view.
    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let keys_only = values == Values::None;
        let sequence = self.sequence;
        let request = NewestFirstRequest {
            namespace: self.name.clone(),
            consistency: crate::Consistency::from(self.consistency).into(),
            limit: 0,
            keys_only,
        };
        let rows =
            stream::try_unfold((self.client.clone(), request, None), |(client, request, open)| async move {
                let mut open = match open {
                    Some(open) => open,
                    None => client.drive(client.newest_first(request.clone())).await?,
                };
                let row = client.drive(open.next()).await?;
                Ok::<_, Error>(row.map(|row| (row, (client, request, Some(open)))))
            });
        let rows_in_view = rows.try_filter(move |row| std::future::ready(row.sequence <= sequence));
        let entries = rows_in_view.map_ok(move |row| {
            let value = (!keys_only).then_some(row.value);
            Aged { key: row.key, hash: row.key_hash, value, sequence: row.sequence }
        });
        entries.take(limit).boxed()
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        let exists = has_namespace(&self.client, name, self.consistency).await?;
        Ok(exists.then(|| Arc::new(Self { name: name.to_owned(), ..self.clone() }) as _))
    }
}
