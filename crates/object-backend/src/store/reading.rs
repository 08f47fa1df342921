//! The read functions that views and the writer's transactions share: gets and scans of rows, entries and
//! values.
//!
//! Most functions take `rows`, which is any source of rows in SlateDB: a snapshot, a reader or a transaction.
//!
//! Any read can be a request to the object store. So scans read ahead, and lookups run concurrently. The
//! functions return expired entries too; the caller compares their deadlines.

use std::ops::Bound;

use bytes::{Bytes, BytesMut};
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use pentad_keyspace::KeyRange;
use slatedb::config::ScanOptions;
use slatedb::{DbIterator, DbReadOps, IterationOrder};

use super::layout::{self, Entry, EntryKey, Fields, Long, Space, State, Stored, damaged};
use crate::error::{self, Error, Result};

/// How far a scan of many rows reads ahead.
const READ_AHEAD_BYTES: usize = 1 << 20;
/// How far a scan reads ahead for each row that it expects.
const ROW_BYTES: usize = 1 << 10;
/// How many pieces of a long value a read fetches at a time.
const PIECES_AHEAD: usize = 8;

/// The most concurrent lookups of one call. A *lane* is a series of lookups that run one after another.
pub(super) const LANES: usize = 32;

/// The start and the end of a range of row keys.
pub(super) type RowBounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

pub(super) fn unread(error: &slatedb::Error) -> Error {
    error::of_slate("cannot read the store", error)
}

pub(super) fn beginning_with(prefix: Vec<u8>) -> RowBounds {
    // The end is the prefix with its last byte incremented. Bytes 0xff cannot be incremented, and are
    // dropped.
    let mut end = prefix.clone();
    while let Some(last_byte) = end.pop() {
        if let Some(incremented) = last_byte.checked_add(1) {
            end.push(incremented);
            return (Bound::Included(prefix), Bound::Excluded(end));
        }
    }
    (Bound::Included(prefix), Bound::Unbounded)
}

/// The rows of the entries within a range of keys; `None` if the range is empty, because SlateDB refuses such
/// bounds.
pub(super) fn rows_of_keys(space: Space, range: &KeyRange) -> Option<RowBounds> {
    let (space_start, space_end) = beginning_with(space.row(layout::ENTRY, &[]));
    let row_bound = |key_bound: &Bound<Bytes>, bound_of_space| match key_bound {
        Bound::Unbounded => bound_of_space,
        key_bound => key_bound.as_ref().map(|key| space.row(layout::ENTRY, &[key])),
    };
    let start = row_bound(&range.start, space_start);
    let end = row_bound(&range.end, space_end);
    if is_empty(&start, &end) { None } else { Some((start, end)) }
}

/// Whether nothing can lie within the bounds.
pub(super) fn is_empty<K: Ord>(start: &Bound<K>, end: &Bound<K>) -> bool {
    match (start, end) {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Excluded(end) | Bound::Included(end)) => {
            start >= end
        }
        (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
    }
}

/// The counters of a store. A store without commits has those of [`State::empty`].
pub(super) async fn state<R: DbReadOps + Sync>(rows: &R) -> Result<State> {
    match get(rows, &[layout::STATE]).await? {
        Some(row) => State::from_bytes(row),
        None => Ok(State::empty()),
    }
}

/// The namespace `name`. The empty name is the main keyspace.
pub(super) async fn namespace<R: DbReadOps + Sync>(rows: &R, name: &str) -> Result<Option<Space>> {
    if name.is_empty() {
        return Ok(Some(Space::OWN));
    }
    let row = get(rows, &layout::row(layout::NAME, &[name.as_bytes()])).await?;
    row.map(|row| Fields(row).u64().map(Space)).transpose()
}

/// The number of entries in `space`, expired ones included; `None` if the namespace was dropped.
pub(super) async fn total<R: DbReadOps + Sync>(rows: &R, state: &State, space: Space) -> Result<Option<u64>> {
    if space == Space::OWN {
        return Ok(Some(state.entries));
    }
    let row = get(rows, &layout::numbered(layout::TOTAL, space.0)).await?;
    row.map(|row| Fields(row).u64()).transpose()
}

/// The rows within `bounds`. The scan reads far ahead.
pub(super) async fn scan<R: DbReadOps + Sync>(
    rows: &R,
    bounds: RowBounds,
    order: IterationOrder,
) -> Result<DbIterator> {
    scan_for(rows, bounds, order, usize::MAX).await
}

/// The rows within `bounds`, if few are expected. The scan reads ahead for one row only.
pub(super) async fn scan_few<R: DbReadOps + Sync>(
    rows: &R,
    bounds: RowBounds,
    order: IterationOrder,
) -> Result<DbIterator> {
    scan_for(rows, bounds, order, 1).await
}

/// The rows within `bounds`. The scan reads ahead for about `expected` rows, and never beyond the bounds.
pub(super) async fn scan_for<R: DbReadOps + Sync>(
    rows: &R,
    bounds: RowBounds,
    order: IterationOrder,
    expected: usize,
) -> Result<DbIterator> {
    let read_ahead_bytes = expected.saturating_mul(ROW_BYTES).clamp(1, READ_AHEAD_BYTES);
    // Only a long scan gets a second concurrent request.
    let fetch_tasks = if read_ahead_bytes < READ_AHEAD_BYTES { 1 } else { 2 };
    let options = ScanOptions::default()
        .with_order(order)
        .with_cache_blocks(true)
        .with_read_ahead_bytes(read_ahead_bytes)
        .with_max_fetch_tasks(fetch_tasks);
    rows.scan_with_options(bounds, &options).await.map_err(|error| unread(&error))
}

/// The value of the row `key`.
pub(super) async fn get<R: DbReadOps + Sync>(rows: &R, key: &[u8]) -> Result<Option<Bytes>> {
    rows.get(key).await.map_err(|error| unread(&error))
}

/// The values of the rows `keys`, which must be sorted. Neighbours share a lane, so they fetch their block
/// once.
pub(super) async fn get_sorted<R: DbReadOps + Sync>(
    rows: &R,
    keys: &[Vec<u8>],
) -> Result<Vec<Option<Bytes>>> {
    let Some((first_key, other_keys)) = keys.split_first() else { return Ok(Vec::new()) };
    // The first lookup runs alone, and brings the filters and indexes into the cache for all lanes.
    let first_value = get(rows, first_key).await?;
    let keys_per_lane = keys.len().div_ceil(LANES);
    let lanes: Vec<_> = other_keys.chunks(keys_per_lane).map(|lane| get_each(rows, lane)).collect();
    let values_by_lane = try_join_all(lanes).await?;
    Ok([first_value].into_iter().chain(values_by_lane.into_iter().flatten()).collect())
}

/// The values of the rows `keys`, read one after another.
async fn get_each<R: DbReadOps + Sync>(rows: &R, keys: &[Vec<u8>]) -> Result<Vec<Option<Bytes>>> {
    let mut found = Vec::with_capacity(keys.len());
    for key in keys {
        found.push(get(rows, key).await?);
    }
    Ok(found)
}

/// The next row of a scan: its key without the first byte, and its value. For a row of a namespace, that key
/// still begins with the number of the namespace and the inner kind; `Space::parts` removes them.
pub(super) async fn next(scan: &mut DbIterator) -> Result<Option<(Bytes, Bytes)>> {
    let row = scan.next().await.map_err(|error| unread(&error))?;
    Ok(row.map(|row| (row.key.slice(1..), row.value)))
}

/// The entry of `entry_key`, expired or not.
pub(super) async fn entry<R: DbReadOps + Sync>(rows: &R, entry_key: &EntryKey) -> Result<Option<Entry>> {
    get(rows, &entry_key.row()).await?.map(Entry::from_bytes).transpose()
}

/// Reads the first `count` rows within `bounds`, and returns the entries among them; other kinds of rows
/// count, but are left out. Also returns the whole key of the last row, after which the caller continues;
/// `None` if the bounds have fewer than `count` rows.
pub(super) async fn some_entries<R: DbReadOps + Sync>(
    rows: &R,
    bounds: RowBounds,
    count: usize,
) -> Result<(Vec<(EntryKey, Entry)>, Option<Bytes>)> {
    let mut found = scan(rows, bounds, IterationOrder::Ascending).await?;
    let mut entries = Vec::new();
    let mut last_key = None;
    for _ in 0..count {
        let Some(row) = found.next().await.map_err(|error| unread(&error))? else {
            return Ok((entries, None));
        };
        // Only the rows of entries have an entry key as their key.
        if let Ok(entry_key) = EntryKey::from_bytes(&row.key) {
            entries.push((entry_key, Entry::from_bytes(row.value)?));
        }
        last_key = Some(row.key);
    }
    Ok((entries, last_key))
}

/// The entry keys of all entries with `hash`, the newest first. The index by hash must be complete.
pub(super) async fn entry_keys_of_hash<R: DbReadOps + Sync>(
    rows: &R,
    space: Space,
    hash: u64,
) -> Result<Vec<EntryKey>> {
    let bounds = beginning_with(space.row(layout::HASHED, &[&hash.to_be_bytes()]));
    let mut found = scan_few(rows, bounds, IterationOrder::Descending).await?;
    let mut entry_keys = Vec::new();
    while let Some((_, entry_key)) = next(&mut found).await? {
        entry_keys.push(EntryKey::from_bytes(&entry_key)?);
    }
    Ok(entry_keys)
}

/// The results of `reads`, in their order. Up to [`LANES`] run at a time.
pub(super) async fn concurrently<T>(reads: Vec<impl Future<Output = Result<T>>>) -> Result<Vec<T>> {
    stream::iter(reads).buffered(LANES).try_collect().await
}

/// All bytes of a value.
pub(super) async fn value<R: DbReadOps + Sync>(rows: &R, stored: &Stored) -> Result<Bytes> {
    let long = match stored {
        Stored::Inline(bytes) => return Ok(bytes.clone()),
        Stored::Long(long) => *long,
    };
    let length = usize::try_from(long.length).map_err(|_| too_long(long))?;
    let mut whole = BytesMut::with_capacity(length);
    let mut pieces = pieces(rows, long).await?;
    while let Some((_, piece)) = next(&mut pieces).await? {
        whole.extend_from_slice(&piece);
    }
    if whole.len() != length {
        return Err(damaged(format!("a value of {length} bytes has only {} bytes stored", whole.len())));
    }
    Ok(whole.freeze())
}

/// The rows with the pieces of a long value, in their order. The scan does not notice a missing piece, so a
/// caller that needs the whole value checks the length.
pub(super) async fn pieces<R: DbReadOps + Sync>(rows: &R, long: Long) -> Result<DbIterator> {
    pieces_from(rows, long, 0).await
}

/// The pieces of a long value, from the one with the number `first` on.
pub(super) async fn pieces_from<R: DbReadOps + Sync>(rows: &R, long: Long, first: u32) -> Result<DbIterator> {
    let (_, end) = beginning_with(layout::numbered(layout::PIECE, long.id));
    let bounds = (Bound::Included(super::writer::piece_row(long.id, first)), end);
    // A piece fills a block. With the smallest read-ahead, each fetch task reads one block.
    let options = ScanOptions::default()
        .with_cache_blocks(true)
        .with_read_ahead_bytes(1)
        .with_max_fetch_tasks(PIECES_AHEAD);
    rows.scan_with_options(bounds, &options).await.map_err(|error| unread(&error))
}

fn too_long(long: Long) -> Error {
    Error::new(
        crate::error::ErrorKind::InvalidInput,
        format!("a value of {} bytes exceeds the address space of this machine", long.length),
    )
}

#[cfg(test)]
mod tests {
    use std::ops::Bound;

    use super::beginning_with;

    #[test]
    fn a_prefix_ends_where_the_next_one_begins() {
        let end_of = |prefix: &[u8]| {
            let (_, end) = beginning_with(prefix.to_vec());
            end
        };
        assert_eq!(end_of(b"ab"), Bound::Excluded(b"ac".to_vec()));
        assert_eq!(end_of(b"a\xff\xff"), Bound::Excluded(b"b".to_vec()));
        assert_eq!(end_of(b"\xff"), Bound::Unbounded);
    }
}
