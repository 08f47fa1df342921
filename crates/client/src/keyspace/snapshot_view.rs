//! `SnapshotView`: a view for which a node holds a snapshot until this client releases it. `Keyspace::view`
//! of a client returns it.
//!
//! A *view* is the state of the store at one commit and one time. It lives as follows:
//!
//! 1. `open` asks a node to keep a snapshot under an id that the client chooses: the *hold*.
//! 2. Each read is a `PagedRead` that names the commit, the time and the hold. It goes to that node first.
//! 3. When the view and all its reads are dropped, the hold releases the snapshot.
//!
//! A node that is too old to hold snapshots answers `Unsupported`. Each read then falls back to a
//! [`HistoryView`] of the same commit, which needs only calls that all nodes know.
//!
//! Invariant: the view never changes. If its node is lost, another node reads the view from its history of
//! recent commits, and holds it from then on.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{
    Aged, At, Consistency, ErrorKind, Estimate, Info, Items, KeyRange, Lookup, Result, Row, SHORT_BYTES_MAX,
    Scan, Values, View, async_trait, skip_bytes,
};
use pentad_protocol::wire::view_request::Kind;
use pentad_protocol::wire::{Nothing, ViewAges, ViewEntry, ViewName, ViewScan, ViewValues};

use super::paged_read::{Fetch, NO_HOLDER, PagedRead, lookups_request};
use super::retained::HistoryView;
use crate::Client;
use crate::client::Hold;

#[derive(Debug)]
pub(super) struct SnapshotView {
    /// Names the namespace, the commit and the time of the view, and serves the reads that an older node
    /// refuses.
    fallback: HistoryView,
    /// The id under which nodes hold the snapshot. Dropping the last reference releases the snapshot.
    hold: Arc<Hold>,
}

impl SnapshotView {
    /// Opens a view of the namespace `name`. Returns a [`HistoryView`] if the node is too old to hold a
    /// snapshot.
    pub(super) async fn open(client: &Client, name: &str, at: At) -> Result<Arc<dyn View>> {
        // A request without a view reads the present state. A view without a time means the time of its
        // commit. It names no holder, because the node will keep the snapshot under the id of the opening
        // read.
        let (consistency, view) = match at {
            At::Now(consistency) => (consistency, None),
            At::Commit(sequence) => {
                (Consistency::Linearizable, Some(ViewName { sequence, time_ns: None, holder: NO_HOLDER }))
            }
        };
        // `Open` reads no entry. Its reply only gives the commit and the time of the view.
        let mut read = PagedRead::new(client, name, consistency, Kind::Open(Nothing {}));
        read.request.view = view;
        let snapshot_view = Self::hold_snapshot(read, client, name, consistency).await;
        let from_history = async { Ok(Arc::new(HistoryView::open(client, name, at).await?) as _) };
        fall_back_if_unsupported(snapshot_view, from_history).await
    }

    /// Sends the opening `read`, and asks the node to hold the snapshot that it reads.
    async fn hold_snapshot(
        mut read: PagedRead,
        client: &Client,
        name: &str,
        consistency: Consistency,
    ) -> Result<Arc<dyn View>> {
        read.request.hold = true;
        let page = read.fetch().await?;
        let fallback = HistoryView {
            client: client.clone(),
            name: name.to_owned(),
            consistency,
            sequence: page.sequence,
            time: page.time_ns,
        };
        // The hold of the opening read becomes the hold of the view. Later reads have holds of their own too.
        Ok(Arc::new(Self { fallback, hold: Arc::new(read.hold) }))
    }

    /// Streams the value of `lookup` from the byte `start` on. Returns `None` if there is no such entry.
    async fn read_pieces(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        let mut read = self.paged_lookups(Fetch::ValueOnly, &[lookup]);
        read.request.skip_bytes = start;
        // The first piece is read at once, because it shows whether the entry exists.
        let Some(first_piece) = read.next_piece().await?.and_then(|entry| entry.value) else {
            return Ok(None);
        };
        let later_pieces = read.pieces().map_ok(|piece| piece.value.unwrap_or_default());
        Ok(Some(stream::iter([Ok(first_piece)]).chain(later_pieces).fuse().boxed()))
    }

    /// Prepares a read of this view. Nothing is sent yet.
    fn paged_read(&self, kind: Kind) -> PagedRead {
        let HistoryView { client, name, consistency, sequence, time } = &self.fallback;
        PagedRead::new(client, name, *consistency, kind).in_view(*sequence, *time, &self.hold)
    }

    /// Prepares a read of single entries of this view. Nothing is sent yet.
    fn paged_lookups(&self, fetch: Fetch, lookups: &[Lookup<'_>]) -> PagedRead {
        self.paged_read(lookups_request(fetch)).with_lookups(lookups)
    }
}

/// Returns `result`, unless the node was too old for the call. Only then does it run `fallback`: a future
/// does nothing until it is awaited, so callers can pass one that they will rarely need.
pub(super) async fn fall_back_if_unsupported<T>(
    result: Result<T>,
    fallback: impl Future<Output = Result<T>>,
) -> Result<T> {
    match result {
        Err(error) if error.kind() == ErrorKind::Unsupported => Box::pin(fallback).await,
        result => result,
    }
}

/// The metadata in the answer to a lookup; `None` if the lookup has found nothing.
pub(super) fn info_of(entry: &ViewEntry) -> Option<Info> {
    entry.info.map(|info| Info {
        sequence: entry.sequence,
        created: info.created_sequence,
        versions: info.versions,
        length: info.value_bytes,
        checksum: info.checksum,
        deadline: entry.deadline_ns,
        offset: info.offset,
    })
}

fn value_and_info(entry: ViewEntry) -> Option<(Bytes, Info)> {
    let info = info_of(&entry);
    entry.value.zip(info)
}

fn wire_values(values: Values) -> i32 {
    i32::from(match values {
        // `Unspecified` is the default of the protocol, and means all values.
        Values::All => ViewValues::Unspecified,
        Values::Short => ViewValues::Short,
        Values::None => ViewValues::None,
    })
}

/// The kind of a `PagedRead` that executes `scan` from its beginning.
pub(super) fn scan_request(scan: &Scan) -> Kind {
    Kind::Scan(ViewScan {
        bounds: Some(scan.range.clone().into()),
        descending: scan.reverse,
        after: None,
        limit: scan.limit as u64,
        values: wire_values(scan.values),
        deadlines: scan.deadlines,
    })
}

/// Streams the rows of `read`. If the read reaches an older node, `fallback` lists the rest of `scan`.
pub(super) fn stream_rows(read: PagedRead, fallback: HistoryView, mut scan: Scan) -> Items<Row> {
    // Each entry becomes a stream: one row, one error, or all remaining rows. `left_stream` and
    // `right_stream` only give these streams a common type.
    let rows = read.entries().flat_map(move |entry| match entry {
        Ok(ViewEntry { key, value, deadline_ns, .. }) => {
            let key = key.unwrap_or_default();
            // `scan` shrinks with each row, so that it always describes the rows that remain.
            scan.range.pass(key.clone(), scan.reverse);
            scan.limit = scan.limit.saturating_sub(1);
            stream::iter(Some(Ok(Row { key, value, deadline: deadline_ns }))).left_stream()
        }
        // This error is the last item of `read`, so the fallback runs once, and no row comes twice.
        Err(error) if error.kind() == ErrorKind::Unsupported => fallback.scan(scan.clone()).right_stream(),
        Err(error) => stream::iter(Some(Err(error))).left_stream(),
    });
    rows.fuse().boxed()
}

#[async_trait]
impl View for SnapshotView {
    fn sequence(&self) -> u64 {
        self.fallback.sequence
    }

    fn time(&self) -> u64 {
        self.fallback.time
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        let entry = self.paged_lookups(Fetch::ValueOnly, &[lookup]).next_entry().await;
        let value = entry.map(|entry| entry.and_then(|entry| entry.value));
        fall_back_if_unsupported(value, self.fallback.get(lookup)).await
    }

    async fn get_many(&self, keys: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        let values = self.paged_lookups(Fetch::ValueOnly, keys).values().await;
        fall_back_if_unsupported(values, self.fallback.get_many(keys)).await
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        let entry = self.paged_lookups(Fetch::InfoOnly, &[lookup]).next_entry().await;
        let info = entry.map(|entry| entry.as_ref().and_then(info_of));
        fall_back_if_unsupported(info, self.fallback.info(lookup)).await
    }

    async fn entry(&self, lookup: Lookup<'_>) -> Result<Option<(Bytes, Info)>> {
        let entry = self.paged_lookups(Fetch::ValueAndInfo, &[lookup]).next_entry().await;
        let found = entry.map(|entry| entry.and_then(value_and_info));
        fall_back_if_unsupported(found, self.fallback.entry(lookup)).await
    }

    async fn entry_many(&self, keys: &[Lookup<'_>]) -> Result<Vec<Option<(Bytes, Info)>>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let entries = self.paged_lookups(Fetch::ValueAndInfo, keys).entries().map_ok(value_and_info);
        fall_back_if_unsupported(entries.try_collect().await, self.fallback.entry_many(keys)).await
    }

    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        fall_back_if_unsupported(self.read_pieces(lookup, 0).await, self.fallback.pieces(lookup)).await
    }

    async fn pieces_from(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        let Some(info) = self.info(lookup).await? else { return Ok(None) };
        if start >= info.length {
            return Ok(Some(stream::empty().boxed()));
        }
        // A node sends a short value whole and ignores `skip_bytes`, so the client skips the bytes itself.
        if info.length <= SHORT_BYTES_MAX {
            return Ok(self.pieces(lookup).await?.map(|pieces| skip_bytes(pieces, start)));
        }
        fall_back_if_unsupported(
            self.read_pieces(lookup, start).await,
            self.fallback.pieces_from(lookup, start),
        )
        .await
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        stream_rows(self.paged_read(scan_request(&scan)), self.fallback.clone(), scan)
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        if self.fallback.client.serves_bucket() {
            // The server of a bucket has to download the range to count it, which can outlast the deadline of
            // one call. In a scan, each page has a deadline of its own.
            let rows = self.scan(Scan::keys(range));
            return rows.try_fold(0, |count, _| std::future::ready(Ok(count + 1))).await;
        }
        let page = self.paged_read(Kind::Count(range.clone().into())).fetch().await;
        fall_back_if_unsupported(page.map(|page| page.keys), self.fallback.count(range)).await
    }

    async fn estimate(&self, range: KeyRange) -> Result<Estimate> {
        let page = self.paged_read(Kind::Estimate(range.clone().into())).fetch().await;
        let estimate = page.map(|page| Estimate { keys: page.keys, bytes: page.bytes });
        fall_back_if_unsupported(estimate, self.fallback.estimate(range)).await
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let listing = ViewAges { skip: 0, limit: limit as u64, values: wire_values(values) };
        let fallback = self.fallback.clone();
        let entries = self.paged_read(Kind::NewestFirst(listing)).entries().enumerate();
        let entries = entries.flat_map(move |(position, entry)| match entry {
            // An older node lists only its present entries, so it cannot continue a listing that another node
            // has begun. The fallback is possible only before the first entry.
            Err(error) if error.kind() == ErrorKind::Unsupported && position == 0 => {
                fallback.newest_first(values, limit).left_stream()
            }
            entry => {
                let aged = |ViewEntry { key, hash, value, sequence, .. }| Aged { key, hash, value, sequence };
                stream::iter([entry.map(aged)]).right_stream()
            }
        });
        entries.fuse().boxed()
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        // This read only checks that the namespace exists in the view.
        let mut read = self.paged_read(Kind::Open(Nothing {}));
        name.clone_into(&mut read.request.namespace);
        // The snapshot on the node covers all namespaces, so the new view shares the hold of this view.
        let fallback = HistoryView { name: name.to_owned(), ..self.fallback.clone() };
        let view: Arc<dyn View> = Arc::new(Self { fallback, hold: Arc::clone(&self.hold) });
        match read.fetch().await {
            Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(None),
            opened => {
                fall_back_if_unsupported(opened.map(|_| Some(view)), self.fallback.namespace(name)).await
            }
        }
    }
}
