//! `Range` and `Newest`: list the live entries of a view, by key and by age. The keyspace builds its streams
//! on them.
//!
//! Each call of `next` has two steps:
//!
//! 1. It finds entries, and adds them to a queue, [`Pending`].
//! 2. It takes the first entry from the queue. A short value is part of its entry. A long value has rows of
//!    its own, and the queue reads several such values concurrently.
//!
//! The *lookahead* is the number of entries that a call may fetch besides the one that it returns. It begins
//! at 0 and grows by one with each call, up to `LANES - 1`, so a short listing wastes few requests.
//!
//! Invariant: the call after an error repeats the failed read, so a listing skips no entry and repeats none.
//! Only the error of a damaged value takes the place of its entry.

use std::collections::VecDeque;
use std::ops::Bound;

use bytes::Bytes;
use futures_util::future::join_all;
use pentad_keyspace::{KeyRange, SHORT_BYTES_MAX, Values};
use slatedb::{DbIterator, IterationOrder};

use super::layout::{self, Entry, EntryKey, Indexes, Stored};
use super::reading::{self, LANES, RowBounds, unread};
use super::unindexed::ByAge;
use super::view::RowView;
use crate::error::{ErrorKind, Result};

/// The most bytes of long values that a listing reads ahead.
const AHEAD_BYTES_MAX: u64 = 8 << 20;

/// An entry in a listing: its key, the entry, and its value if the listing has read that.
type Listed<K> = (K, Entry, Option<Bytes>);

/// A scan of rows that resumes after an error. An iterator of SlateDB never recovers, so the scan opens a new
/// one.
struct Scan {
    start: Bound<Vec<u8>>,
    end: Bound<Vec<u8>>,
    order: IterationOrder,
    /// The number of rows for which a new iterator reads ahead. It is only a hint, and never ends the scan.
    /// `Range` counts it down for each live entry that it finds.
    expected_rows: usize,
    /// `None` before the first row, and after an error.
    iterator: Option<Box<DbIterator>>,
    /// The key of the last row that the iterator has returned.
    last_key: Option<Bytes>,
}

impl Scan {
    fn new(bounds: RowBounds, order: IterationOrder, expected_rows: usize) -> Self {
        let (start, end) = bounds;
        Self { start, end, order, expected_rows, iterator: None, last_key: None }
    }

    /// The next row: its key without the first byte, which is the kind of the row, and its value.
    async fn next(&mut self, view: &RowView) -> Result<Option<(Bytes, Bytes)>> {
        // The iterator goes back into `self` only after a successful read.
        let mut iterator = match self.iterator.take() {
            Some(iterator) => iterator,
            None => {
                self.exclude_returned_rows();
                if reading::is_empty(&self.start, &self.end) {
                    return Ok(None);
                }
                let bounds = (self.start.clone(), self.end.clone());
                Box::new(reading::scan_for(&view.rows, bounds, self.order, self.expected_rows).await?)
            }
        };
        let row = iterator.next().await.map_err(|error| unread(&error))?;
        self.iterator = Some(iterator);
        let Some(row) = row else { return Ok(None) };
        let key = row.key.slice(1..);
        self.last_key = Some(row.key);
        Ok(Some((key, row.value)))
    }

    /// Narrows the bounds to the rows that the scan has not returned yet.
    fn exclude_returned_rows(&mut self) {
        let Some(last_key) = self.last_key.take() else { return };
        match self.order {
            IterationOrder::Ascending => self.start = Bound::Excluded(last_key.into()),
            IterationOrder::Descending => self.end = Bound::Excluded(last_key.into()),
        }
    }
}

/// The entries that a listing has found and not returned yet.
struct Pending<K> {
    entries: VecDeque<Listed<K>>,
    /// The lookahead of the next call. A call takes it out, and only a success sets it again. So the call
    /// after an error reads nothing ahead.
    lookahead: usize,
}

impl<K> Default for Pending<K> {
    fn default() -> Self {
        Self { entries: VecDeque::new(), lookahead: 0 }
    }
}

/// Whether a listing returns the value of `entry`. `values` says which values the caller wants.
fn returns_value(entry: &Entry, values: Values) -> bool {
    match values {
        Values::All => true,
        Values::Short => entry.value.length() <= SHORT_BYTES_MAX,
        Values::None => false,
    }
}

/// Whether the caller wants the value of this entry, and that value is long and not read yet.
fn needs_value_read<K>((_, entry, value): &Listed<K>, values: Values) -> bool {
    value.is_none() && matches!(entry.value, Stored::Long(_)) && returns_value(entry, values)
}

impl<K> Pending<K> {
    /// Takes the first entry, with its value if the caller wants it. If the read of the value fails, the
    /// entry stays for the next call, unless the value is damaged.
    async fn take(&mut self, view: &RowView, values: Values, lookahead: usize) -> Result<Option<Listed<K>>> {
        if self.entries.front().is_some_and(|first| needs_value_read(first, values)) {
            let read = self.read_values(view, values, lookahead).await;
            if let Err(error) = read {
                if error.kind() == ErrorKind::Damaged {
                    self.entries.pop_front();
                }
                return Err(error);
            }
        }
        self.lookahead = (lookahead + 1).min(LANES - 1);
        let Some((key, entry, long_value)) = self.entries.pop_front() else { return Ok(None) };
        if !returns_value(&entry, values) {
            return Ok(Some((key, entry, None)));
        }
        let value = match &entry.value {
            Stored::Inline(value) => Some(value.clone()),
            Stored::Long(_) => long_value,
        };
        Ok(Some((key, entry, value)))
    }

    /// Reads the first long values concurrently into their entries, and returns the result of the first read.
    /// A later value whose read fails is read again when its entry is the first. The first entry of the queue
    /// must need a read.
    async fn read_values(&mut self, view: &RowView, values: Values, lookahead: usize) -> Result<()> {
        let mut reads = Vec::new();
        let mut bytes = 0;
        let without_value = self.entries.iter_mut().filter(|listed| needs_value_read(listed, values));
        for (_, entry, value) in without_value.take(1 + lookahead) {
            bytes += entry.value.length();
            // The first value is read whatever its length.
            if reads.is_empty() || bytes <= AHEAD_BYTES_MAX {
                reads.push(async move { view.value(entry).await.map(|read| *value = Some(read)) });
            }
        }
        let mut results = join_all(reads).await;
        results.swap_remove(0)
    }
}

/// Entries in ascending or descending order of their keys.
pub(crate) struct Range {
    /// `None` if the range has no more rows.
    scan: Option<Scan>,
    pending: Pending<Bytes>,
}

impl Range {
    /// The scan reads ahead for about `expected_rows` entries.
    pub(crate) fn new(view: &RowView, range: &KeyRange, reverse: bool, expected_rows: usize) -> Self {
        let order = if reverse { IterationOrder::Descending } else { IterationOrder::Ascending };
        let bounds = reading::rows_of_keys(view.space, range);
        let scan = bounds.map(|bounds| Scan::new(bounds, order, expected_rows));
        Self { scan, pending: Pending::default() }
    }

    /// The next live entry.
    pub(crate) async fn next(&mut self, view: &RowView, values: Values) -> Result<Option<Listed<Bytes>>> {
        let lookahead = std::mem::take(&mut self.pending.lookahead);
        let entries = &mut self.pending.entries;
        while let Some(scan) = &mut self.scan {
            // One entry is enough, unless its value is long and has to be read. Then the loop queues up to
            // `lookahead` further entries, so that `take` reads their values at the same time. It does not
            // look beyond the entries that the caller expects to use.
            if let Some(first) = entries.front() {
                let has_looked_ahead = entries.len() > lookahead || scan.expected_rows == 0;
                if !needs_value_read(first, values) || has_looked_ahead {
                    break;
                }
            }
            let Some((key, encoded_entry)) = scan.next(view).await? else {
                self.scan = None;
                break;
            };
            let entry = Entry::from_bytes(encoded_entry)?;
            if entry.is_live(view.now_ns) {
                scan.expected_rows = scan.expected_rows.saturating_sub(1);
                entries.push_back((view.space.parts(key), entry, None));
            }
        }
        self.pending.take(view, values, lookahead).await
    }
}

/// All entries, the one written last first.
#[derive(Default)]
pub(crate) struct Newest {
    /// `None` before the first read.
    order: Option<Order>,
    pending: Pending<EntryKey>,
}

/// Where a listing by age finds its entries.
enum Order {
    Indexed(AgeIndex),
    /// The store has no complete index by age.
    Unindexed(ByAge),
}

impl Newest {
    /// The next older live entry.
    pub(crate) async fn next(&mut self, view: &RowView, values: Values) -> Result<Option<Listed<EntryKey>>> {
        let lookahead = std::mem::take(&mut self.pending.lookahead);
        let entries = &mut self.pending.entries;
        while entries.is_empty() {
            match &mut self.order {
                // The first call chooses the order, and the next round of the loop reads from it.
                None if view.state.indexes == Indexes::Complete => {
                    self.order = Some(Order::Indexed(AgeIndex::new(view)));
                }
                None => self.order = Some(Order::Unindexed(ByAge::new(view).await?)),
                Some(Order::Indexed(index)) => {
                    index.find_entries(view, lookahead, entries).await?;
                    break;
                }
                Some(Order::Unindexed(by_age)) => {
                    let found = by_age.next(view, 1 + lookahead).await?;
                    entries.extend(found.into_iter().map(|(entry_key, entry)| (entry_key, entry, None)));
                    break;
                }
            }
        }
        self.pending.take(view, values, lookahead).await
    }
}

/// Reads the index by age backwards. Each of its rows has an entry key, which leads to the entry.
struct AgeIndex {
    scan: Scan,
    /// The entry keys from the scan whose lookups have not succeeded yet.
    entry_keys: Vec<EntryKey>,
}

impl AgeIndex {
    fn new(view: &RowView) -> Self {
        let bounds = reading::beginning_with(view.space.row(layout::RECENT, &[]));
        let expected_rows = 1;
        Self { scan: Scan::new(bounds, IterationOrder::Descending, expected_rows), entry_keys: Vec::new() }
    }

    /// Adds the next live entries to the empty queue `entries`. It stays empty only at the end of the index.
    async fn find_entries(
        &mut self,
        view: &RowView,
        lookahead: usize,
        entries: &mut VecDeque<Listed<EntryKey>>,
    ) -> Result<()> {
        let Self { scan, entry_keys } = self;
        while entries.is_empty() {
            while entry_keys.len() <= lookahead
                && let Some((_, entry_key)) = scan.next(view).await?
            {
                entry_keys.push(EntryKey::from_bytes(&entry_key)?);
            }
            if entry_keys.is_empty() {
                break;
            }
            let lookups =
                entry_keys.iter().take(1 + lookahead).map(|entry_key| view.entry(entry_key)).collect();
            let found = reading::concurrently(lookups).await?;
            for (entry_key, entry) in entry_keys.drain(..found.len()).zip(found) {
                // The lookup of an expired entry finds nothing.
                if let Some(entry) = entry {
                    entries.push_back((entry_key, entry, None));
                }
            }
        }
        Ok(())
    }
}
