//! `Range` and `Newest`: the entries of a view by key and by age.
//!
//! Ranges read only the blocks within their bounds, and a limit shortens the read-ahead. Deleted rows count
//! until a compaction removes them. After an error the next call repeats the failed read. A stream of rows or
//! a watch ends after three failed reads in a row.
//!
//! Invariant: the call after an error repeats the failed read, so a listing skips no entry and repeats none. Only the
//! error of a damaged value takes the place of its entry.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use futures_util::future::join_all;
use pentad_keyspace::{KeyRange, SHORT_BYTES_MAX, Values};
use slatedb::{DbIterator, IterationOrder};

use super::layout::{self, Entry, EntryKey, Indexes, Stored};
use super::reading::{self, LANES, RowBounds, unread};
use super::unindexed::ByAge;
use super::view::View;
use crate::error::{ErrorKind, Result};

/// The most bytes of long values that a listing reads ahead.
const AHEAD_BYTES_MAX: u64 = 8 << 20;

/// An entry with its name, and its value if the listing has it.
type Listed<K> = (K, Entry, Option<Bytes>);

/// A scan that opens again after an error, because an iterator of SlateDB never recovers.
struct Scan {
    start: Bound<Vec<u8>>,
    end: Bound<Vec<u8>>,
    order: IterationOrder,
    /// The number of rows for which the scan reads ahead.
    expected: usize,
    rows: Option<Box<DbIterator>>,
    /// The key of the last row that it has returned.
    last: Option<Bytes>,
}

impl Scan {
    fn new(bounds: RowBounds, order: IterationOrder, expected: usize) -> Self {
        let (start, end) = bounds;
        Self { start, end, order, expected, rows: None, last: None }
    }

    /// The next row: its key without the kind, and its value.
    async fn next(&mut self, view: &View) -> Result<Option<(Bytes, Bytes)>> {
        let mut rows = match self.rows.take() {
            Some(rows) => rows,
            None => {
                match (self.last.take(), self.order) {
                    (Some(last), IterationOrder::Ascending) => self.start = Bound::Excluded(last.into()),
                    (Some(last), IterationOrder::Descending) => self.end = Bound::Excluded(last.into()),
                    (None, _) => {}
                }
                if reading::is_empty(&self.start, &self.end) {
                    return Ok(None);
                }
                let bounds = (self.start.clone(), self.end.clone());
                Box::new(reading::scan_for(&view.rows, bounds, self.order, self.expected).await?)
            }
        };
        let row = rows.next().await.map_err(|error| unread(&error))?;
        self.rows = Some(rows);
        let Some(row) = row else { return Ok(None) };
        let key = row.key.slice(1..);
        self.last = Some(row.key);
        Ok(Some((key, row.value)))
    }
}

/// The entries that a listing has found and not returned yet.
struct Pending<K> {
    entries: VecDeque<Listed<K>>,
    /// How many further entries the listing looks for. It grows with each entry, and an error resets it.
    ahead: usize,
}

impl<K> Default for Pending<K> {
    fn default() -> Self {
        Self { entries: VecDeque::new(), ahead: 0 }
    }
}

/// Whether a listing of `values` returns the value of `entry`.
fn is_listed(entry: &Entry, values: Values) -> bool {
    match values {
        Values::All => true,
        Values::Short => entry.value.length() <= SHORT_BYTES_MAX,
        Values::None => false,
    }
}

/// Whether a listing of `values` needs requests for this value.
fn is_unread<K>((_, entry, value): &Listed<K>, values: Values) -> bool {
    value.is_none() && matches!(entry.value, Stored::Long(_)) && is_listed(entry, values)
}

impl<K> Pending<K> {
    /// Takes the first entry, with its value if a listing of `values` has it. The entry stays if a retry can help.
    async fn take(&mut self, view: &View, values: Values, ahead: usize) -> Result<Option<Listed<K>>> {
        if self.entries.front().is_some_and(|first| is_unread(first, values)) {
            let read = self.read_values(view, values, ahead).await;
            if let Err(error) = read {
                if error.kind() == ErrorKind::Damaged {
                    self.entries.pop_front();
                }
                return Err(error);
            }
        }
        self.ahead = (ahead + 1).min(LANES - 1);
        let Some((name, entry, long_value)) = self.entries.pop_front() else { return Ok(None) };
        let value = match &entry.value {
            _ if !is_listed(&entry, values) => None,
            Stored::Inline(value) => Some(value.clone()),
            Stored::Long(_) => long_value,
        };
        Ok(Some((name, entry, value)))
    }

    /// Reads the first long values concurrently, and returns the result of the first read. A later value whose read
    /// fails is read again when its entry is the first.
    async fn read_values(&mut self, view: &View, values: Values, ahead: usize) -> Result<()> {
        let mut reads = Vec::new();
        let mut bytes = 0;
        let unread = self.entries.iter_mut().filter(|listed| is_unread(listed, values));
        for (_, entry, value) in unread.take(1 + ahead) {
            bytes += entry.value.length();
            if reads.is_empty() || bytes <= AHEAD_BYTES_MAX {
                reads.push(async move { view.value(entry).await.map(|read| *value = Some(read)) });
            }
        }
        join_all(reads).await.swap_remove(0)
    }
}

/// Entries in ascending or descending order of their keys.
pub(crate) struct Range {
    /// `None` if the range has no more rows.
    rows: Option<Scan>,
    pending: Pending<Bytes>,
}

impl Range {
    /// The scan reads ahead for about `expected` entries.
    pub(crate) fn new(view: &View, range: &KeyRange, reverse: bool, expected: usize) -> Self {
        let order = if reverse { IterationOrder::Descending } else { IterationOrder::Ascending };
        let rows = reading::rows_of_keys(view.space, range).map(|bounds| Scan::new(bounds, order, expected));
        Self { rows, pending: Pending::default() }
    }

    /// The next live entry.
    pub(crate) async fn next(&mut self, view: &View, values: Values) -> Result<Option<Listed<Bytes>>> {
        let ahead = std::mem::take(&mut self.pending.ahead);
        let entries = &mut self.pending.entries;
        // Finds one entry. If its value needs requests, it looks for more entries, whose values are read at once.
        while let Some(rows) = &mut self.rows
            && entries
                .front()
                .is_none_or(|first| is_unread(first, values) && entries.len() <= ahead && rows.expected > 0)
        {
            let Some((key, entry)) = rows.next(view).await? else {
                self.rows = None;
                break;
            };
            let entry = Entry::from_bytes(entry)?;
            if entry.is_live(view.now_ns) {
                rows.expected = rows.expected.saturating_sub(1);
                entries.push_back((view.space.parts(key), entry, None));
            }
        }
        self.pending.take(view, values, ahead).await
    }

    /// Makes the last entry the next one again.
    pub(super) fn put_back(&mut self, key: Bytes, entry: Entry) {
        self.pending.entries.push_front((key, entry, None));
    }
}

/// All entries, the one written last first.
#[derive(Default)]
pub(crate) struct Newest {
    /// `None` before the first read.
    order: Option<Order>,
    pending: Pending<EntryKey>,
}

enum Order {
    /// The index, and the entry keys whose lookups have not succeeded yet.
    Indexed(Scan, Vec<EntryKey>),
    Unindexed(ByAge),
}

impl Newest {
    /// The next older live entry.
    pub(crate) async fn next(&mut self, view: &View, values: Values) -> Result<Option<Listed<EntryKey>>> {
        let ahead = std::mem::take(&mut self.pending.ahead);
        let entries = &mut self.pending.entries;
        while entries.is_empty() {
            match &mut self.order {
                None if view.state.indexes == Indexes::Complete => {
                    let bounds = reading::beginning_with(view.space.row(layout::RECENT, &[]));
                    self.order =
                        Some(Order::Indexed(Scan::new(bounds, IterationOrder::Descending, 1), Vec::new()));
                }
                None => self.order = Some(Order::Unindexed(ByAge::new(view).await?)),
                Some(Order::Unindexed(older)) => {
                    let found = older.next(view, 1 + ahead).await?;
                    entries.extend(found.into_iter().map(|(entry_key, entry)| (entry_key, entry, None)));
                    break;
                }
                Some(Order::Indexed(rows, entry_keys)) => {
                    while entry_keys.len() <= ahead
                        && let Some((_, entry_key)) = rows.next(view).await?
                    {
                        entry_keys.push(EntryKey::from_bytes(&entry_key)?);
                    }
                    if entry_keys.is_empty() {
                        break;
                    }
                    let lookups =
                        entry_keys.iter().take(1 + ahead).map(|entry_key| view.entry(entry_key)).collect();
                    let found = reading::concurrently(lookups).await?;
                    let found = entry_keys.drain(..found.len()).zip(found);
                    entries.extend(found.filter_map(|(entry_key, entry)| Some((entry_key, entry?, None))));
                }
            }
        }
        self.pending.take(view, values, ahead).await
    }
}
