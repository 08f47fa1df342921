//! `HistoryView`: a view that is read from the retained history, for nodes that are too old to hold a
//! snapshot.
//!
//! A *view* is the state of the store at one commit and one time. Nodes retain their recent commits, and can
//! read as of any of them. So this view is only a sequence and a time, which it names in ordinary reads. No
//! node keeps anything for it. `Remote` and `SnapshotView` fall back to it when a node answers `Unsupported`.
//!
//! Invariant: reads name the sequence and the time of the view, and fail when no node retains that commit.
//! Only `newest_first` and the check that a namespace exists read the present state.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::limits::clip_key;
use pentad_keyspace::{
    Aged, At, Consistency, Error, ErrorKind, Estimate, Info, Items, KeyRange, Lookup, Result, Row, Scan,
    Values, View, async_trait,
};
use pentad_protocol::keyspace::calls::has_namespace;
use pentad_protocol::wire::{self, NewestFirstRequest};

use crate::{Client, Keys, PageRequest, Within};

#[derive(Clone, Debug)]
pub(super) struct HistoryView {
    pub(super) client: Client,
    /// The namespace; empty for the default keyspace.
    pub(super) name: String,
    pub(super) consistency: Consistency,
    /// The last commit that the view sees; 0 for the empty store.
    pub(super) sequence: u64,
    /// The store time at which the view judges deadlines, in nanoseconds.
    pub(super) time: u64,
}

impl HistoryView {
    /// Finds the sequence and the time of the view `at` of the namespace `name`.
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
                // Only the reply about the metadata of a key reports the time of the commit, so this asks
                // about the empty key. A token that is limited to a prefix may not read that key, and the
                // time is 0 then.
                let time = match keys.describe_at_commit(Bytes::new()).await.map_err(Error::from) {
                    Err(error) if error.kind() == ErrorKind::PermissionDenied => 0,
                    described => described?.now_ns,
                };
                (Consistency::Linearizable, sequence, time)
            }
        };
        Ok(Self { client: client.clone(), name: name.to_owned(), consistency, sequence, time })
    }

    /// The calls that read this view. `None` if the view is of the empty store, because older nodes cannot
    /// read at the sequence 0. The caller then returns an empty result itself.
    fn keys(&self) -> Option<Keys<Within<'_, &Client>>> {
        let keys = self.client.keys().reading(self.consistency.into()).in_namespace(&self.name);
        (self.sequence > 0).then(|| keys.in_view(crate::View::new(self.sequence, self.time)))
    }
}

/// The key of a lookup, for an older node. Such a node stores no entries under a hash alone, so `KeyOrHash`
/// can match only by its key.
pub(super) fn key_of(lookup: Lookup<'_>) -> Result<&[u8]> {
    match lookup {
        Lookup::Key(key) | Lookup::KeyOrHash(key) => Ok(clip_key(key)),
        Lookup::Hash(_) => Err(too_old("read by hash")),
    }
}

pub(super) fn keys_of(lookups: &[Lookup<'_>]) -> Result<Vec<Bytes>> {
    lookups.iter().map(|lookup| key_of(*lookup).map(Bytes::copy_from_slice)).collect()
}

/// Reads the metadata of an entry with a call that all nodes know. That call reports no offset, so the offset
/// is 0.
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

/// The error for an `action` that has no fallback on an older node.
pub(super) fn too_old(action: &str) -> Error {
    Error::new(ErrorKind::Unsupported, format!("the node is too old to {action}; upgrade all nodes"))
}

/// The position of a scan between two pages.
struct ScanCursor {
    view: HistoryView,
    /// The request for the next page. Its token says where the last page has ended.
    request: PageRequest,
    /// The most rows that the scan may still return; 0 after the last page.
    rows_left: usize,
}

impl ScanCursor {
    /// The rows of the next page; `None` after the last page.
    async fn next_page(&mut self) -> Result<Option<Vec<wire::Row>>> {
        if self.rows_left == 0 {
            return Ok(None);
        }
        let Some(keys) = self.view.keys() else { return Ok(None) };
        let limit = u32::try_from(self.rows_left).unwrap_or(u32::MAX);
        let page = keys.page(PageRequest { limit, ..self.request.clone() }).await?;
        let is_last_page = page.next.is_none();
        self.rows_left = if is_last_page { 0 } else { self.rows_left.saturating_sub(page.rows.len()) };
        self.request.token = page.next;
        Ok(Some(page.rows))
    }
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
        let cursor = ScanCursor { view: self.clone(), request, rows_left: limit };
        let to_row = move |row: wire::Row| -> Result<Row> {
            let value = (!keys_only).then_some(row.value);
            Ok(Row { key: row.key, value, deadline: row.deadline_ns })
        };
        let pages = stream::try_unfold(cursor, move |mut cursor| async move {
            let Some(rows) = cursor.next_page().await? else { return Ok::<_, Error>(None) };
            Ok(Some((stream::iter(rows.into_iter().map(to_row)), cursor)))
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

    /// An older node can list only its present entries, and this drops those that are newer than the view. So
    /// the listing lacks the keys that were replaced or deleted after the view.
    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let keys_only = values == Values::None;
        let sequence = self.sequence;
        let request = NewestFirstRequest {
            namespace: self.name.clone(),
            consistency: crate::Consistency::from(self.consistency).into(),
            // 0 means no limit. `limit` is applied below, after the newer entries are dropped.
            limit: 0,
            keys_only,
        };
        // The listing is `None` until the first poll opens it. `drive` lets any thread poll the stream.
        let start = (self.client.clone(), request, None);
        let rows = stream::try_unfold(start, |(client, request, listing)| async move {
            let mut listing = match listing {
                Some(listing) => listing,
                None => client.drive(client.newest_first(request.clone())).await?,
            };
            let row = client.drive(listing.next()).await?;
            Ok::<_, Error>(row.map(|row| (row, (client, request, Some(listing)))))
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
