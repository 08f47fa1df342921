//! `Cursor`: answers a remote client's read on a view page by page, and long values piece by piece.
//!
//! The client sends one request for each page, and `HeldViews` passes it to [`Cursor::next_page`]. Each
//! request names all the work that remains: for example, the last key that the client has received, and in
//! `skip_bytes` how much it has of the next value.
//!
//! A value above 1 MiB is *long*, and travels in *pieces*. A scan over the keys `a`, `b` and `c`, where `b`
//! has a long value, gives these pages:
//!
//! 1. the entry `a`, and the entry `b` with its first piece;
//! 2. the entry `b` with its next piece, and one such page for each further piece;
//! 3. the entry `c`.
//!
//! Each of these entries `b` says in `missing_bytes` how much of the value is still to come.
//!
//! Between two pages, a cursor keeps only the rest of a long value and the rest of a listing by age. Scans
//! and lookups begin anew from each request. So `skip_bytes` matters only to a new cursor, for example after
//! the client has changed to another node: a cursor with an unfinished value continues it, and ignores the
//! rest of the request.
//!
//! Invariants:
//! - A page ends after 1 MiB, or with a piece of a long value. In a bucket it also ends after two seconds.
//! - A scan without a limit begins with short pages, because its caller may need only a few rows.
//! - A cursor only saves work: a new one answers the same request with the same entries. It holds no copy of
//!   a value.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::{
    Aged, Estimate, Info, Items, KeyRange, Keyspace as _, Lookup, Result, Row, SHORT_BYTES_MAX, Scan, Values,
    View,
};
use pentad_protocol::wire::view_request::Kind;
use pentad_protocol::wire::{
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

/// The bytes that an entry counts beside its encoded length, because even an empty entry takes memory.
const ENTRY_OVERHEAD_BYTES: usize = 16;

/// The rows and the bytes after which a page ends.
#[derive(Clone, Copy)]
struct PageLimits {
    rows_max: usize,
    bytes_max: usize,
}

/// The position of a read between two pages.
#[derive(Default)]
pub(super) struct Cursor {
    /// The number of the page at which this cursor stands. A request for another page needs a new cursor.
    pub(super) next_page_number: u64,
    /// The entry whose value has been sent only in part.
    unfinished: Option<PendingEntry>,
    /// The remaining entries of a listing by age. The cursor keeps them, because finding their order is
    /// expensive.
    listing: Option<Items<PendingEntry>>,
    /// Ends a page of a bucket before a slow download reaches the deadline of the call.
    timer: PageTimer,
}

/// An entry that waits to be sent.
struct PendingEntry {
    /// With a long value, the entry has no value yet, and `missing_bytes` is the unsent length.
    entry: ViewEntry,
    /// The unsent part of a long value; `None` if `entry` is complete.
    pieces: Option<Items<Bytes>>,
}

impl PendingEntry {
    /// Wraps an entry that has its whole value. A long value moves from the entry to `pieces`, without a
    /// copy.
    fn new(mut entry: ViewEntry, values: Values) -> Self {
        let mut long_value = entry.value.take_if(|value| value.len() as u64 > SHORT_BYTES_MAX);
        // Unless the caller has asked for all values, the entry is sent without its long value.
        if values != Values::All {
            long_value = None;
        }
        entry.missing_bytes = long_value.as_ref().map_or(0, |value| value.len() as u64);
        Self { entry, pieces: long_value.map(|value| stream::iter([Ok(value)]).boxed()) }
    }

    /// The entry as the next page gets it: complete, or with the next piece of its long value. That piece
    /// begins after `skip_bytes` bytes, which the client already has.
    async fn next_piece(&mut self, mut skip_bytes: u64) -> Result<ViewEntry> {
        loop {
            let Some(pieces) = &mut self.pieces else { return Ok(std::mem::take(&mut self.entry)) };
            let skips_too_much = || Failure::invalid("the request skips more bytes than the value has");
            let mut chunk = pieces.try_next().await?.ok_or_else(skips_too_much)?;

            // `chunk` divides into the skipped bytes, the piece for this page, and a remainder for later
            // pages.
            let skipped = chunk.len().min(usize::try_from(skip_bytes).unwrap_or(usize::MAX));
            let mut remainder = chunk.split_off(skipped);
            drop(chunk);
            let piece = remainder.split_to(remainder.len().min(PAGE_BYTES_MAX));
            skip_bytes -= skipped as u64;
            self.entry.missing_bytes =
                self.entry.missing_bytes.saturating_sub((skipped + piece.len()) as u64);
            if !remainder.is_empty() {
                // Only a whole value is longer than a page. It was the only item of its stream, so replacing
                // the stream loses nothing.
                *pieces = stream::iter([Ok(remainder)]).boxed();
            }
            if !piece.is_empty() {
                return Ok(ViewEntry { value: Some(piece), ..self.entry.clone() });
            }
            // The whole chunk was skipped. A long run of such chunks must not starve other tasks.
            tokio::task::coop::consume_budget().await;
        }
    }
}

impl Cursor {
    /// Reads the page that `request` asks for. `listings` has a permit for each further listing by age.
    pub(super) async fn next_page(
        &mut self,
        view: &GuestView,
        request: &ViewRequest,
        listings: &Arc<Semaphore>,
    ) -> Result<ViewResponse> {
        let mut page = ViewResponse { sequence: view.sequence(), time_ns: view.time(), ..Default::default() };
        page.lacks_tables = !view.may_have_tables();
        self.next_page_number = request.page.saturating_add(1);
        if let Some(unfinished) = self.unfinished.take() {
            self.add_entry(&mut page, unfinished, 0).await?;
            // Even after the last piece, further entries may follow. The next request finds that out.
            page.has_more = true;
            return Ok(page);
        }
        let skip_bytes = request.skip_bytes;
        self.timer = PageTimer::start(&view.keyspace());
        match &request.kind {
            // The sequence and the time of the view are the whole answer.
            Some(Kind::Open(_)) => {}
            Some(Kind::Lookups(lookups)) => {
                // This stream skips the bytes itself, so that it need not read them.
                let mut entries = lookup_entries(view, lookups, skip_bytes)?;
                self.fill_page(&mut page, &mut entries, 0, PAGE_BYTES_MAX).await?;
            }
            Some(Kind::Scan(scan)) => {
                let PageLimits { rows_max, bytes_max } = page_limits(request, scan);
                let mut entries = scan_entries(view, scan)?.take(rows_max).boxed();
                self.fill_page(&mut page, &mut entries, skip_bytes, bytes_max).await?;
                page.has_more |= page.entries.len() == rows_max;
            }
            Some(Kind::NewestFirst(ages)) => {
                let mut listing = match self.listing.take() {
                    Some(listing) => listing,
                    None => entries_by_age(view, ages, listings)?,
                };
                let continues = self.fill_page(&mut page, &mut listing, skip_bytes, PAGE_BYTES_MAX).await?;
                self.listing = continues.then_some(listing);
            }
            Some(Kind::Count(bounds)) => page.keys = view.count(range_of(Some(bounds))?).await?,
            Some(Kind::Estimate(bounds)) => {
                let Estimate { keys, bytes } = view.estimate(range_of(Some(bounds))?).await?;
                page.keys = keys;
                page.bytes = bytes;
            }
            // The last value belongs to the present state and not to the view. Without the cursor that has
            // sent its first pieces, the remaining pieces could come from another value.
            Some(Kind::LastValue(_)) if skip_bytes > 0 => {
                let text = "the node that sent the first pieces of the last value was lost; read it again";
                return Err(Failure::new(FailureKind::Pruned, text).into());
            }
            Some(Kind::LastValue(_)) => {
                let value = view.keyspace().last_value().await?;
                let entry = PendingEntry::new(ViewEntry { value, ..Default::default() }, Values::All);
                self.add_entry(&mut page, entry, 0).await?;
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

    /// Adds entries until the page is full, and leaves out the first `skip_bytes` bytes of the first value.
    /// Returns whether a later page can continue with `entries`, which is not the case after its end or an
    /// error.
    ///
    /// The result concerns only this stream. `page.has_more` tells the client to ask again, and also ends the
    /// loop.
    async fn fill_page(
        &mut self,
        page: &mut ViewResponse,
        entries: &mut BoxStream<'_, Result<PendingEntry>>,
        mut skip_bytes: u64,
        bytes_max: usize,
    ) -> Result<bool> {
        let mut bytes = 0;
        while !page.has_more {
            let added = match entries.next().await {
                None => return Ok(false),
                Some(Ok(pending)) => self.add_entry(page, pending, std::mem::take(&mut skip_bytes)).await,
                Some(Err(error)) => Err(error),
            };
            match added {
                Ok(length) => bytes += length,
                Err(error) if page.entries.is_empty() => return Err(error),
                // The client gets the entries before the error. Its request for the next page meets the error
                // again.
                Err(_) => {
                    page.has_more = true;
                    return Ok(false);
                }
            }
            page.has_more |= bytes >= bytes_max || self.timer.is_over();
        }
        Ok(true)
    }

    /// Adds an entry or its next piece to the page, and returns the bytes that it takes there. If more pieces
    /// remain, this ends the page, and keeps the entry for the next page.
    async fn add_entry(
        &mut self,
        page: &mut ViewResponse,
        mut pending: PendingEntry,
        skip_bytes: u64,
    ) -> Result<usize> {
        let entry = pending.next_piece(skip_bytes).await?;
        let length = entry.encoded_len() + ENTRY_OVERHEAD_BYTES;
        page.has_more = entry.missing_bytes > 0;
        self.unfinished = page.has_more.then_some(pending);
        page.entries.push(entry);
        Ok(length)
    }
}

/// Streams the entries that `request` names, in its order. If the first value is long, the stream leaves out
/// its first `skip_bytes` bytes. The stream ends early when its values fill a page. The client counts the
/// entries, and asks again for the remaining lookups, whatever `has_more` says.
///
/// In a bucket each lookup can take a request, so `LANES` lookups run at a time. The stream reads the
/// metadata first, and then only the values that fit into the page.
fn lookup_entries<'r>(
    view: &GuestView,
    request: &'r ViewLookups,
    mut skip_bytes: u64,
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
    let (view, lookups) = view.admit_lookups(&lookups, request.values)?;
    let view = Arc::new(view);

    // Read the metadata. Each item carries the view and its lookup on to the last stage.
    let info_reads = stream::iter(0..lookups.len()).map(move |index| {
        let view = Arc::clone(&view);
        let lookup = lookups[index];
        async move { (view.info(lookup).await, view, lookup) }
    });

    // Stop once the earlier values fill a page. The first value always passes.
    let mut value_bytes = 0_u64;
    let infos = info_reads.buffered(LANES).take_while(move |(info, ..)| {
        let fits = !request.values || value_bytes < PAGE_BYTES_MAX as u64;
        if let Ok(Some(info)) = info {
            value_bytes = value_bytes.saturating_add(info.length);
        }
        std::future::ready(fits)
    });

    // Read the values. Only the first lookup skips bytes.
    let entry_reads = infos.map(move |(info, view, lookup)| {
        let start = std::mem::take(&mut skip_bytes);
        async move { read_entry(&view, lookup, info?, request, start).await }
    });
    Ok(entry_reads.buffered(LANES).boxed())
}

/// The entry for one lookup whose metadata is `info`, with the parts that `request` asks for. A long value
/// begins at the offset `start`. An absent key gets an empty entry.
async fn read_entry(
    view: &GuestView,
    lookup: Lookup<'_>,
    info: Option<Info>,
    request: &ViewLookups,
    start: u64,
) -> Result<PendingEntry> {
    let mut pending = PendingEntry { entry: ViewEntry::default(), pieces: None };
    let Some(info) = info else { return Ok(pending) };
    if request.infos {
        pending.entry.sequence = info.sequence;
        pending.entry.deadline_ns = info.deadline;
        pending.entry.info = Some(ViewInfo {
            value_bytes: info.length,
            checksum: info.checksum,
            created_sequence: info.created,
            versions: info.versions,
            offset: info.offset,
        });
    }
    if request.values && info.length <= SHORT_BYTES_MAX {
        pending.entry.value = view.get(lookup).await?;
    } else if request.values {
        pending.entry.missing_bytes = info.length.saturating_sub(start);
        pending.pieces = view.pieces_from(lookup, start).await?;
    }
    Ok(pending)
}

/// The rows and the bytes after which this page of a scan ends.
///
/// | scan | first three pages | later pages |
/// | --- | --- | --- |
/// | without a limit, on a held view | the rows and the bytes of `FIRST_PAGES` | 1 MiB |
/// | without a limit, otherwise | only the bytes of `FIRST_PAGES` | 1 MiB |
/// | with a limit | 1 MiB | 1 MiB |
fn page_limits(request: &ViewRequest, scan: &ViewScan) -> PageLimits {
    // For a scan without a limit, the client sends its `usize::MAX` less the rows that it has received. That
    // may be a number of 32 bits, so every very large limit counts as none.
    let is_unlimited = scan.limit > u64::from(u32::MAX / 2);
    // Whether the scan reads a view that the server holds for the client.
    let is_held = request.view.is_some_and(|view| view.holder != 0);
    let early_limits = usize::try_from(request.page).ok().and_then(|page| FIRST_PAGES.get(page));
    match early_limits {
        Some(&limits) if is_unlimited && is_held => limits,
        // Callers without a view often collect all rows, so a short listing keeps its single round trip.
        Some(&limits) if is_unlimited => PageLimits { rows_max: usize::MAX, ..limits },
        _ => PageLimits { rows_max: usize::MAX, bytes_max: PAGE_BYTES_MAX },
    }
}

/// Streams the rows of a scan that follow the last key of the previous page.
fn scan_entries(view: &GuestView, request: &ViewScan) -> Result<Items<PendingEntry>> {
    let mut range = range_of(request.bounds.as_ref())?;
    let values = values_of(request.values());
    let view = view.admit_range(&range)?;
    if let Some(after) = &request.after {
        if !range.holds(after) {
            return Err(
                Failure::invalid("the last key of the previous page lies outside of the bounds").into()
            );
        }
        // Narrow the range to the keys behind `after`, in the direction of the scan.
        range.pass(after.clone(), request.descending);
    }
    let limit = usize::try_from(request.limit).unwrap_or(usize::MAX);
    let rows =
        view.scan(Scan { range, reverse: request.descending, values, deadlines: request.deadlines, limit });
    let pending_of = move |Row { key, value, deadline }| {
        let entry = ViewEntry { key: Some(key), value, deadline_ns: deadline, ..Default::default() };
        PendingEntry::new(entry, values)
    };
    Ok(rows.map_ok(pending_of).boxed())
}

/// Streams the entries newest first, without the `ages.skip` entries that the client already has. The stream
/// holds a permit of `listings`.
fn entries_by_age(
    view: &GuestView,
    ages: &ViewAges,
    listings: &Arc<Semaphore>,
) -> Result<Items<PendingEntry>> {
    let view = view.admit_range(&KeyRange::ALL)?;
    let text = "this node is at its limit of listings by age";
    let permit =
        Arc::clone(listings).try_acquire_owned().map_err(|_| Failure::new(FailureKind::Overloaded, text))?;
    let skipped_entries = usize::try_from(ages.skip).unwrap_or(usize::MAX);
    let limit = usize::try_from(ages.limit).unwrap_or(usize::MAX);
    let values = values_of(ages.values());
    let numbered = view.newest_first(values, limit).enumerate();
    // An error among the skipped entries must still reach the client.
    let entries = numbered
        .filter(move |(index, entry)| std::future::ready(*index >= skipped_entries || entry.is_err()));
    let pending_of = move |Aged { key, hash, value, sequence }| {
        let _held_by_the_listing = &permit;
        PendingEntry::new(ViewEntry { key, hash, value, sequence, ..Default::default() }, values)
    };
    Ok(entries.map(|(_, entry)| entry).map_ok(pending_of).boxed())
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
        // Each row takes 300 ms, so the seventh is the first after the two seconds of the timer.
        let rows = stream::iter(0..100).then(|_| tokio::time::sleep(Duration::from_millis(300)));
        let mut rows = rows.map(|()| Ok(PendingEntry::new(ViewEntry::default(), Values::None))).boxed();
        let mut cursor = Cursor { timer: PageTimer(Some(tokio::time::Instant::now())), ..Cursor::default() };
        let mut page = ViewResponse::default();
        cursor.fill_page(&mut page, &mut rows, 0, PAGE_BYTES_MAX).await.unwrap();
        assert_eq!((page.entries.len(), page.has_more), (7, true));
    }
}
