//! `Held`: a view that a node holds for this client.
//!
//! Invariant: the view never changes. If its node is lost, another one reads it from the retained history and holds it
//! from then on. An older node answers through [`Retained`].

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{
    Aged, At, Consistency, ErrorKind, Estimate, Info, Items, KeyRange, Lookup, Result, Row, SHORT_BYTES_MAX,
    Scan, Values, View, async_trait, skip_bytes,
};
use pentad_protocol::wire::complete::view_request::Kind;
use pentad_protocol::wire::complete::{Nothing, ViewAges, ViewEntry, ViewName, ViewScan, ViewValues};

use super::paged_read::{PagedRead, lookups};
use super::retained::Retained;
use crate::Client;
use crate::client::Hold;

#[derive(Debug)]
pub(super) struct Held {
    base: Retained,
    hold: Arc<Hold>,
}

impl Held {
    pub(super) async fn open(client: &Client, name: &str, at: At) -> Result<Arc<dyn View>> {
        let (consistency, view) = match at {
            At::Now(consistency) => (consistency, None),
            At::Commit(sequence) => {
                (Consistency::Linearizable, Some(ViewName { sequence, time_ns: None, holder: 0 }))
            }
        };
        let mut reading = PagedRead::new(client, name, consistency, Kind::Open(Nothing {}));
        reading.request.view = view;
        let retained = async { Ok(Arc::new(Retained::open(client, name, at).await?) as _) };
        or_older(Self::take(reading, client, name, consistency).await, retained).await
    }

    async fn take(
        mut reading: PagedRead,
        client: &Client,
        name: &str,
        consistency: Consistency,
    ) -> Result<Arc<dyn View>> {
        reading.request.hold = true;
        let page = reading.fetch().await?;
        let (client, name) = (client.clone(), name.to_owned());
        let base = Retained { client, name, consistency, sequence: page.sequence, time: page.time_ns };
        Ok(Arc::new(Self { base, hold: Arc::new(reading.hold) }))
    }

    async fn read_pieces(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        let mut reading = self.reading(lookups(true, false)).of(&[lookup]);
        reading.request.skip_bytes = start;
        let Some(first) = reading.piece().await?.and_then(|entry| entry.value) else { return Ok(None) };
        let rest = reading.pieces().map_ok(|piece| piece.value.unwrap_or_default());
        Ok(Some(stream::iter([Ok(first)]).chain(rest).fuse().boxed()))
    }

    fn reading(&self, kind: Kind) -> PagedRead {
        let Retained { client, name, consistency, sequence, time } = &self.base;
        PagedRead::new(client, name, *consistency, kind).in_view(*sequence, *time, &self.hold)
    }
}

/// The result of a read, or the result of `older` if the node does not know views.
pub(super) async fn or_older<T>(read: Result<T>, older: impl Future<Output = Result<T>>) -> Result<T> {
    match read {
        Err(error) if error.kind() == ErrorKind::Unsupported => Box::pin(older).await,
        read => read,
    }
}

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

fn values_of(values: Values) -> i32 {
    i32::from(match values {
        Values::All => ViewValues::Unspecified,
        Values::Short => ViewValues::Short,
        Values::None => ViewValues::None,
    })
}

pub(super) fn scan_of(scan: &Scan) -> Kind {
    Kind::Scan(ViewScan {
        bounds: Some(scan.range.clone().into()),
        descending: scan.reverse,
        after: None,
        limit: scan.limit as u64,
        values: values_of(scan.values),
        deadlines: scan.deadlines,
    })
}

/// The rows of `reading`. If it meets an older node, `base` lists the rest of `scan`.
pub(super) fn rows(reading: PagedRead, base: Retained, mut scan: Scan) -> Items<Row> {
    let rows = reading.entries().flat_map(move |entry| match entry {
        Ok(ViewEntry { key, value, deadline_ns, .. }) => {
            let key = key.unwrap_or_default();
            scan.range.pass(key.clone(), scan.reverse);
            scan.limit = scan.limit.saturating_sub(1);
            stream::iter(Some(Ok(Row { key, value, deadline: deadline_ns }))).left_stream()
        }
        Err(error) if error.kind() == ErrorKind::Unsupported => base.scan(scan.clone()).right_stream(),
        Err(error) => stream::iter(Some(Err(error))).left_stream(),
    });
    rows.fuse().boxed()
}

#[async_trait]
impl View for Held {
    fn sequence(&self) -> u64 {
        self.base.sequence
    }

    fn time(&self) -> u64 {
        self.base.time
    }

    async fn get(&self, lookup: Lookup<'_>) -> Result<Option<Bytes>> {
        let entry = self.reading(lookups(true, false)).of(&[lookup]).entry().await;
        or_older(entry.map(|entry| entry?.value), self.base.get(lookup)).await
    }

    async fn get_many(&self, wanted: &[Lookup<'_>]) -> Result<Vec<Option<Bytes>>> {
        or_older(self.reading(lookups(true, false)).of(wanted).values().await, self.base.get_many(wanted))
            .await
    }

    async fn info(&self, lookup: Lookup<'_>) -> Result<Option<Info>> {
        let entry = self.reading(lookups(false, true)).of(&[lookup]).entry().await;
        or_older(entry.map(|entry| info_of(&entry?)), self.base.info(lookup)).await
    }

    async fn entry(&self, lookup: Lookup<'_>) -> Result<Option<(Bytes, Info)>> {
        let entry = self.reading(lookups(true, true)).of(&[lookup]).entry().await;
        or_older(entry.map(|entry| value_and_info(entry?)), self.base.entry(lookup)).await
    }

    async fn entry_many(&self, wanted: &[Lookup<'_>]) -> Result<Vec<Option<(Bytes, Info)>>> {
        if wanted.is_empty() {
            return Ok(Vec::new());
        }
        let entries = self.reading(lookups(true, true)).of(wanted).entries().map_ok(value_and_info);
        or_older(entries.try_collect().await, self.base.entry_many(wanted)).await
    }

    async fn pieces(&self, lookup: Lookup<'_>) -> Result<Option<Items<Bytes>>> {
        or_older(self.read_pieces(lookup, 0).await, self.base.pieces(lookup)).await
    }

    async fn pieces_from(&self, lookup: Lookup<'_>, start: u64) -> Result<Option<Items<Bytes>>> {
        let Some(info) = self.info(lookup).await? else { return Ok(None) };
        if start >= info.length {
            return Ok(Some(stream::empty().boxed()));
        }
        // A node sends a short value whole, whatever the request skips.
        if info.length <= SHORT_BYTES_MAX {
            return Ok(self.pieces(lookup).await?.map(|pieces| skip_bytes(pieces, start)));
        }
        or_older(self.read_pieces(lookup, start).await, self.base.pieces_from(lookup, start)).await
    }

    fn scan(&self, scan: Scan) -> Items<Row> {
        rows(self.reading(scan_of(&scan)), self.base.clone(), scan)
    }

    async fn count(&self, range: KeyRange) -> Result<u64> {
        if self.base.client.serves_bucket() {
            // The server has to download the range, which can outlast the deadline of one call.
            let rows = self.scan(Scan::keys(range));
            return rows.try_fold(0, |count, _| std::future::ready(Ok(count + 1))).await;
        }
        let page = self.reading(Kind::Count(range.clone().into())).fetch().await;
        or_older(page.map(|page| page.keys), self.base.count(range)).await
    }

    async fn estimate(&self, range: KeyRange) -> Result<Estimate> {
        let page = self.reading(Kind::Estimate(range.clone().into())).fetch().await;
        or_older(page.map(|page| Estimate { keys: page.keys, bytes: page.bytes }), self.base.estimate(range))
            .await
    }

    fn newest_first(&self, values: Values, limit: usize) -> Items<Aged> {
        let ages = ViewAges { skip: 0, limit: limit as u64, values: values_of(values) };
        let base = self.base.clone();
        let entries = self.reading(Kind::NewestFirst(ages)).entries().enumerate();
        let entries = entries.flat_map(move |(listed, entry)| match entry {
            // An older node lists its present entries, so it cannot continue a listing.
            Err(error) if error.kind() == ErrorKind::Unsupported && listed == 0 => {
                base.newest_first(values, limit).left_stream()
            }
            entry => {
                let aged = |ViewEntry { key, hash, value, sequence, .. }| Aged { key, hash, value, sequence };
                stream::iter([entry.map(aged)]).right_stream()
            }
        });
        entries.fuse().boxed()
    }

    async fn namespace(&self, name: &str) -> Result<Option<Arc<dyn View>>> {
        let mut reading = self.reading(Kind::Open(Nothing {}));
        name.clone_into(&mut reading.request.namespace);
        // The node holds all namespaces of a view, so this one needs no hold of its own.
        let base = Retained { name: name.to_owned(), ..self.base.clone() };
        let view: Arc<dyn View> = Arc::new(Self { base, hold: Arc::clone(&self.hold) });
        match reading.fetch().await {
            Err(error) if error.kind() == ErrorKind::KeyNotFound => Ok(None),
            opened => or_older(opened.map(|_| Some(view)), self.base.namespace(name)).await,
        }
    }
}
