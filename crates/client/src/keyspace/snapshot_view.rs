//! `SnapshotView`: a view for which a node holds a snapshot until this client releases it. `Keyspace::view`
//! of a client returns it.
//!
//! The view lives as follows:
//!
//! 1. `open` asks a node to keep a snapshot under a [`Hold`].
//! 2. Each read is a `PagedRead` that names the commit, the time and the hold. It goes to that node first.
//! 3. When the view and all its reads are dropped, the hold releases the snapshot.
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
use crate::Client;
use crate::client::Hold;

#[derive(Clone, Debug)]
pub(super) struct SnapshotView {
    client: Client,
    /// The namespace; empty for the main keyspace.
    name: String,
    consistency: Consistency,
    sequence: u64,
    time: u64,
    /// Whether the node has said that the store has no tables.
    lacks_tables: bool,
    /// The id under which nodes hold the snapshot. Dropping the last reference releases the snapshot.
    hold: Arc<Hold>,
}

impl SnapshotView {
    /// Opens a view of the namespace `name`.
    pub(super) async fn open(client: &Client, name: &str, at: At) -> Result<Self> {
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
        read.request.hold = true;
        let page = read.fetch().await?;
        Ok(Self {
            client: client.clone(),
            name: name.to_owned(),
            consistency,
            sequence: page.sequence,
            time: page.time_ns,
            lacks_tables: page.lacks_tables,
            // The hold of the opening read becomes the hold of the view. Later reads have holds of their own too.
            hold: Arc::new(read.hold),
        })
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
        let read = PagedRead::new(&self.client, &self.name, self.consistency, kind);
        read.in_view(self.sequence, self.time, &self.hold)
    }

    /// Prepares a read of single entries of this view. Nothing is sent yet.
    fn paged_lookups(&self, fetch: Fetch, lookups: &[Lookup<'_>]) -> PagedRead {
        self.paged_read(lookups_request(fetch)).with_lookups(lookups)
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
pub(super) fn scan_request(scan: Scan) -> Kind {
    Kind::Scan(ViewScan {
        bounds: Some(scan.range.into()),
        descending: scan.reverse,
        after: None,
        limit: scan.limit as u64,
        values: wire_values(scan.values),
        deadlines: scan.deadlines,
    })
}

pub(super) fn stream_rows(read: PagedRead) -> Items<Row> {
    let row = |ViewEntry { key, value, deadline_ns, .. }| Row {
        key: key.unwrap_or_default(),
        value,
        deadline: deadline_ns,
    };
    read.entries().map_ok(row).fuse().boxed()
}

#[async_trait]
impl View for SnapshotView {
    fn sequence(&self) -> u64 {
        self.sequence
    }

    fn time(&self) -> u64 {
        self.time
    }

    fn may_have_tables(&self) -> bool {
        !self.lacks_tables
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        let entry = self.paged_lookups(Fetch::ValueOnly, &[lookup]).next_entry().await?;
        Ok(entry.and_then(|entry| entry.value))
    }

    async fn get_many(&self, keys: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        self.paged_lookups(Fetch::ValueOnly, keys).values().await
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        let entry = self.paged_lookups(Fetch::InfoOnly, &[lookup]).next_entry().await?;
        Ok(entry.as_ref().and_then(info_of))
    }

    async fn entry(&self, lookup: Lookup<'_>) -> Result<Option<(Bytes, Info)>> {
        let entry = self.paged_lookups(Fetch::ValueAndInfo, &[lookup]).next_entry().await?;
        Ok(entry.and_then(value_and_info))
    }

    async fn entry_many(&self, keys: &[Lookup<'_>]) -> Result<Vec<Option<(Bytes, Info)>>> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        self.paged_lookups(Fetch::ValueAndInfo, keys).entries().map_ok(value_and_info).try_collect().await
    }

    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        self.read_pieces(lookup, 0).await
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
        self.read_pieces(lookup, start).await
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        stream_rows(self.paged_read(scan_request(scan)))
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        if self.client.serves_bucket() {
            // The server of a bucket has to download the range to count it, which can outlast the deadline of
            // one call. In a scan, each page has a deadline of its own.
            let rows = self.scan(Scan::keys(range));
            return rows.try_fold(0, |count, _| std::future::ready(Ok(count + 1))).await;
        }
        Ok(self.paged_read(Kind::Count(range.into())).fetch().await?.keys)
    }

    async fn estimate(&self, range: KeyRange) -> Result<Estimate> {
        let page = self.paged_read(Kind::Estimate(range.into())).fetch().await?;
        Ok(Estimate { keys: page.keys, bytes: page.bytes })
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let listing = ViewAges { skip: 0, limit: limit as u64, values: wire_values(values) };
        let aged = |ViewEntry { key, hash, value, sequence, .. }| Aged { key, hash, value, sequence };
        self.paged_read(Kind::NewestFirst(listing)).entries().map_ok(aged).fuse().boxed()
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        // The snapshot on the node covers all namespaces, so the new view shares the hold of this view.
        let view = Self { name: name.to_owned(), ..self.clone() };
        // This read only checks that the namespace exists in the view.
        match view.paged_read(Kind::Open(Nothing {})).fetch().await {
            Ok(_) => Ok(Some(Arc::new(view))),
            Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(None),
            Err(error) => Err(error),
        }
    }
}
