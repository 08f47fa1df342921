//! `Cursor`: answers a read on a view page by page, and long values piece by piece.
//!
//! Invariants:
//! - A page ends after 1 MiB, by its timer, or with the first piece of a long value. Each further piece is a page.
//! - A scan without a limit begins with short pages, because its caller may need only a few rows.
//! - A cursor only saves work: a new one answers the same request with the same entries. It holds no copy of a value.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{
    Aged, Estimate, Info, Items, KeyRange, Keyspace as _, Lookup, Result, Row, SHORT_BYTES_MAX, Scan, Values,
    View,
};
use pentad_protocol::wire::complete::view_request::Kind;
use pentad_protocol::wire::complete::{
    ViewAges, ViewEntry, ViewInfo, ViewLookup, ViewLookups, ViewRequest, ViewResponse, ViewScan, ViewValues,
    view_lookup::By,
};
use pentad_protocol::{Failure, FailureKind, PAGE_BYTES_MAX};
use prost::Message as _;
use tokio::sync::Semaphore;

use super::view::GuestView;
use crate::reads::{LANES, PageTimer, range_of};

/// The limits of the first pages of a scan that has no limit of its own.
const FIRST_PAGES: [PageLimits; 3] = [
    PageLimits { rows_max: 16, bytes_max: 16 << 10 },
    PageLimits { rows_max: 256, bytes_max: 64 << 10 },
    PageLimits { rows_max: 4_096, bytes_max: 256 << 10 },
];

/// The rows and the bytes after which a page ends.
#[derive(Clone, Copy)]
struct PageLimits {
    rows_max: usize,
    bytes_max: usize,
}

/// The position of a read between two pages.
#[derive(Default)]
pub(super) struct Cursor {
    /// The number of the next page.
    pub(super) page: u64,
    /// The entry whose value has been sent only in part.
    unfinished: Option<PendingEntry>,
    /// The rest of a listing by age, whose order is expensive.
    listing: Option<Items<PendingEntry>>,
    timer: PageTimer,
}

/// An entry that waits to be sent. A long value is in `pieces`, and its unsent length in `entry.missing_bytes`.
struct PendingEntry {
    entry: ViewEntry,
    pieces: Option<Items<Bytes>>,
}

impl PendingEntry {
    /// An entry whose value is in place.
    fn new(mut entry: ViewEntry, values: Values) -> Self {
        let long = entry.value.take_if(|value| value.len() as u64 > SHORT_BYTES_MAX);
        // A long value is sent only if the caller has asked for all values.
        let long = if values == Values::All { long } else { None };
        entry.missing_bytes = long.as_ref().map_or(0, |value| value.len() as u64);
        Self { entry, pieces: long.map(|value| stream::iter([Ok(value)]).boxed()) }
    }

    /// The entry with the next piece of its value, after `skip` bytes.
    async fn next_piece(&mut self, mut skip: u64) -> Result<ViewEntry> {
        loop {
            let Some(pieces) = &mut self.pieces else { return Ok(std::mem::take(&mut self.entry)) };
            let beyond = || Failure::invalid("the request skips more bytes than the value has");
            let mut source = pieces.try_next().await?.ok_or_else(beyond)?;
            // `source` divides into the skipped bytes, the piece for this page, and the rest for later pages.
            let skipped = source.len().min(usize::try_from(skip).unwrap_or(usize::MAX));
            let mut rest = source.split_off(skipped);
            drop(source);
            let piece = rest.split_to(rest.len().min(PAGE_BYTES_MAX));
            skip -= skipped as u64;
            self.entry.missing_bytes =
                self.entry.missing_bytes.saturating_sub((skipped + piece.len()) as u64);
            if !rest.is_empty() {
                // Only a value in place is longer than a page, and it is the only piece of its stream.
                *pieces = stream::iter([Ok(rest)]).boxed();
            }
            if !piece.is_empty() {
                return Ok(ViewEntry { value: Some(piece), ..self.entry.clone() });
            }
            tokio::task::coop::consume_budget().await;
        }
    }
}

impl Cursor {
    pub(super) async fn next_page(
        &mut self,
        view: &GuestView,
        request: &ViewRequest,
        listings: &Arc<Semaphore>,
    ) -> Result<ViewResponse> {
        let mut page = ViewResponse { sequence: view.sequence(), time_ns: view.time(), ..Default::default() };
        self.page = request.page.saturating_add(1);
        if let Some(long) = self.unfinished.take() {
            self.add(&mut page, long, 0).await?;
            page.has_more = true;
            return Ok(page);
        }
        let skip = request.skip_bytes;
        self.timer = PageTimer::start(&view.keyspace());
        match &request.kind {
            Some(Kind::Open(_)) => {}
            Some(Kind::Lookups(keys)) => {
                self.fill(&mut page, &mut lookups(view, keys, skip)?, 0, PAGE_BYTES_MAX).await?;
            }
            Some(Kind::Scan(scan)) => {
                let PageLimits { rows_max, bytes_max } = page_limits(request, scan);
                self.fill(&mut page, &mut rows(view, scan)?.take(rows_max).boxed(), skip, bytes_max).await?;
                page.has_more |= page.entries.len() == rows_max;
            }
            Some(Kind::NewestFirst(ages)) => {
                let mut listing = match self.listing.take() {
                    Some(listing) => listing,
                    None => by_age(view, ages, listings)?,
                };
                let continues = self.fill(&mut page, &mut listing, skip, PAGE_BYTES_MAX).await?;
                self.listing = continues.then_some(listing);
            }
            Some(Kind::Count(bounds)) => page.keys = view.count(range_of(Some(bounds))?).await?,
            Some(Kind::Estimate(bounds)) => {
                let Estimate { keys, bytes } = view.estimate(range_of(Some(bounds))?).await?;
                page.keys = keys;
                page.bytes = bytes;
            }
            Some(Kind::LastValue(_)) if skip > 0 => {
                let text = "the node that sent the first pieces of the last value was lost; read it again";
                return Err(Failure::new(FailureKind::Pruned, text).into());
            }
            Some(Kind::LastValue(_)) => {
                let value = view.keyspace().last_value().await?;
                let entry = PendingEntry::new(ViewEntry { value, ..Default::default() }, Values::All);
                self.add(&mut page, entry, 0).await?;
            }
            Some(Kind::StoredBytes(_)) => page.bytes = view.keyspace().stored_bytes().await?,
            Some(Kind::Release(_)) | None => {
                let text =
                    "the read of a view is of a kind that this node does not know; is the client newer?";
                return Err(Failure::new(FailureKind::Unsupported, text).into());
            }
        }
        Ok(page)
    }

    /// Adds entries until the page is full. Returns whether `entries` continues behind the page.
    async fn fill(
        &mut self,
        page: &mut ViewResponse,
        entries: &mut BoxStream<'_, Result<PendingEntry>>,
        mut skip: u64,
        bytes_max: usize,
    ) -> Result<bool> {
        let mut bytes = 0;
        while !page.has_more {
            let added = match entries.next().await {
                None => return Ok(false),
                Some(Ok(found)) => self.add(page, found, std::mem::take(&mut skip)).await,
                Some(Err(error)) => Err(error),
            };
            match added {
                Ok(length) => bytes += length,
                Err(error) if page.entries.is_empty() => return Err(error),
                // The client gets the entries before the error. The next page meets it again.
                Err(_) => {
                    page.has_more = true;
                    return Ok(false);
                }
            }
            page.has_more |= bytes >= bytes_max || self.timer.is_over();
        }
        Ok(true)
    }

    /// Adds an entry or its next piece to the page, and returns the bytes that it takes there.
    async fn add(&mut self, page: &mut ViewResponse, mut found: PendingEntry, skip: u64) -> Result<usize> {
        let entry = found.next_piece(skip).await?;
        // An empty entry takes memory too.
        let length = entry.encoded_len() + 16;
        page.has_more = entry.missing_bytes > 0;
        self.unfinished = page.has_more.then_some(found);
        page.entries.push(entry);
        Ok(length)
    }
}

/// Streams the entries that `request` names, in its order. If the first value is long, the stream leaves out its
/// first `skip` bytes. The stream ends early when its values fill a page.
fn lookups<'r>(
    view: &GuestView,
    request: &'r ViewLookups,
    mut skip: u64,
) -> Result<BoxStream<'r, Result<PendingEntry>>> {
    let lookup_of = |lookup: &'r ViewLookup| match &lookup.by {
        Some(By::Key(key)) => Ok(Lookup::Key(key)),
        Some(By::KeyOrHash(key)) => Ok(Lookup::KeyOrHash(key)),
        Some(By::Hash(hash)) => Ok(Lookup::Hash(*hash)),
        None => {
            Err(Failure::new(FailureKind::Unsupported, "a lookup is of a kind that this node does not know"))
        }
    };
    let lookups = request.lookups.iter().map(lookup_of).collect::<Result<Vec<_>, _>>()?;
    let (view, lookups) = view.admitted(&lookups, request.values)?;
    // In a bucket each lookup can take a request. Only the values that fit into the page are read.
    let view = Arc::new(view);
    let infos = stream::iter(0..lookups.len()).map(move |at| {
        let view = Arc::clone(&view);
        let lookup = lookups[at];
        async move { (view.info(lookup).await, view, lookup) }
    });
    let mut bytes = 0_u64;
    let infos = infos.buffered(LANES).take_while(move |(info, ..)| {
        let fits = !request.values || bytes < PAGE_BYTES_MAX as u64;
        bytes = bytes.saturating_add(info.iter().flatten().map(|info| info.length).sum());
        std::future::ready(fits)
    });
    let entries = infos.map(move |(info, view, lookup)| {
        let start = std::mem::take(&mut skip);
        async move { look_up(&view, lookup, info?, request, start).await }
    });
    Ok(entries.buffered(LANES).boxed())
}

async fn look_up(
    view: &GuestView,
    lookup: Lookup<'_>,
    info: Option<Info>,
    request: &ViewLookups,
    start: u64,
) -> Result<PendingEntry> {
    let mut found = PendingEntry { entry: ViewEntry::default(), pieces: None };
    let Some(info) = info else { return Ok(found) };
    if request.infos {
        found.entry.sequence = info.sequence;
        found.entry.deadline_ns = info.deadline;
        found.entry.info = Some(ViewInfo {
            value_bytes: info.length,
            checksum: info.checksum,
            created_sequence: info.created,
            versions: info.versions,
            offset: info.offset,
        });
    }
    if request.values && info.length <= SHORT_BYTES_MAX {
        found.entry.value = view.get(lookup).await?;
    } else if request.values {
        found.entry.missing_bytes = info.length.saturating_sub(start);
        found.pieces = view.pieces_from(lookup, start).await?;
    }
    Ok(found)
}

/// The rows and the bytes after which this page of a scan ends.
fn page_limits(request: &ViewRequest, scan: &ViewScan) -> PageLimits {
    // The limit of an unlimited scan counts down from the client's `usize::MAX`.
    let is_unlimited = scan.limit > u64::from(u32::MAX / 2);
    let is_held = request.view.is_some_and(|view| view.holder != 0);
    let first_page = usize::try_from(request.page).ok().and_then(|page| FIRST_PAGES.get(page));
    match first_page {
        Some(&limits) if is_unlimited && is_held => limits,
        // Callers without a view often collect all rows, so a short listing keeps its single round trip.
        Some(&limits) if is_unlimited => PageLimits { rows_max: usize::MAX, ..limits },
        _ => PageLimits { rows_max: usize::MAX, bytes_max: PAGE_BYTES_MAX },
    }
}

fn rows(view: &GuestView, request: &ViewScan) -> Result<Items<PendingEntry>> {
    let mut range = range_of(request.bounds.as_ref())?;
    let values = values_of(request.values());
    let view = view.admitted_range(&range)?;
    if let Some(after) = &request.after {
        if !range.holds(after) {
            return Err(
                Failure::invalid("the last key of the previous page lies outside of the bounds").into()
            );
        }
        range.pass(after.clone(), request.descending);
    }
    let limit = usize::try_from(request.limit).unwrap_or(usize::MAX);
    let rows =
        view.scan(Scan { range, reverse: request.descending, values, deadlines: request.deadlines, limit });
    let found = move |Row { key, value, deadline }| {
        let entry = ViewEntry { key: Some(key), value, deadline_ns: deadline, ..Default::default() };
        PendingEntry::new(entry, values)
    };
    Ok(rows.map_ok(found).boxed())
}

fn by_age(view: &GuestView, ages: &ViewAges, listings: &Arc<Semaphore>) -> Result<Items<PendingEntry>> {
    let view = view.admitted_range(&KeyRange::ALL)?;
    let text = "this node is at its limit of listings by age";
    let permit =
        Arc::clone(listings).try_acquire_owned().map_err(|_| Failure::new(FailureKind::Overloaded, text))?;
    let skip = usize::try_from(ages.skip).unwrap_or(usize::MAX);
    let limit = usize::try_from(ages.limit).unwrap_or(usize::MAX);
    let values = values_of(ages.values());
    let entries = view.newest_first(values, limit).enumerate();
    // An error before the first entry must not be skipped.
    let entries = entries.filter(move |(at, entry)| std::future::ready(*at >= skip || entry.is_err()));
    let found = move |Aged { key, hash, value, sequence }| {
        let _held_by_the_listing = &permit;
        PendingEntry::new(ViewEntry { key, hash, value, sequence, ..Default::default() }, values)
    };
    Ok(entries.map(|(_, entry)| entry).map_ok(found).boxed())
}

fn values_of(values: ViewValues) -> Values {
    match values {
        ViewValues::Unspecified => Values::All,
        ViewValues::Short => Values::Short,
        ViewValues::None => Values::None,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn f33_a_page_of_slow_rows_ends_before_the_deadline_of_its_call() {
        let rows = stream::iter(0..100).then(|_| tokio::time::sleep(Duration::from_millis(300)));
        let mut rows = rows.map(|()| Ok(PendingEntry::new(ViewEntry::default(), Values::None))).boxed();
        let mut cursor = Cursor { timer: PageTimer(Some(tokio::time::Instant::now())), ..Cursor::default() };
        let mut page = ViewResponse::default();
        cursor.fill(&mut page, &mut rows, 0, PAGE_BYTES_MAX).await.unwrap();
        assert_eq!((page.entries.len(), page.has_more), (7, true));
    }
}
