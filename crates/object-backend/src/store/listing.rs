//! `Range` and `Newest`: the entries of a view by key and by age.
//!
//! Invariant: the call after an error repeats the failed read, so a listing skips no entry and repeats none. Only the
//! error of a damaged value takes the place of its entry.

use std::ops::Bound;

use bytes::Bytes;
use pentad_keyspace::{KeyRange, SHORT_BYTES_MAX, Values};
use slatedb::{DbIterator, IterationOrder};

use super::layout::{self, Entry, Indexes, Owner};
use super::reading::{self, RowBounds, unread};
use super::unindexed::ByAge;
use super::view::View;
use crate::error::{ErrorKind, Result};

/// An entry with its name, and its value if the listing has it.
type Listed<K> = (K, Entry, Option<Bytes>);

/// A scan that opens again after an error, because an iterator of SlateDB never recovers.
struct Scan {
    bounds: RowBounds,
    order: IterationOrder,
    expected: usize,
    rows: Option<Box<DbIterator>>,
    /// The key of the last row that it has returned.
    last: Option<Bytes>,
}

impl Scan {
    fn new(bounds: RowBounds, order: IterationOrder, expected: usize) -> Self {
        Self { bounds, order, expected, rows: None, last: None }
    }

    /// As [`reading::next`].
    async fn next(&mut self, view: &View) -> Result<Option<(Bytes, Bytes)>> {
        let mut rows = match self.rows.take() {
            Some(rows) => rows,
            None => {
                match (self.last.take(), self.order) {
                    (Some(last), IterationOrder::Ascending) => self.bounds.0 = Bound::Excluded(last.into()),
                    (Some(last), IterationOrder::Descending) => self.bounds.1 = Bound::Excluded(last.into()),
                    (None, _) => {}
                }
                if reading::is_empty(&self.bounds.0, &self.bounds.1) {
                    return Ok(None);
                }
                Box::new(reading::scan_for(&view.rows, self.bounds.clone(), self.order, self.expected).await?)
            }
        };
        let row = rows.next().await.map_err(|error| unread(&error))?;
        self.rows = Some(rows);
        Ok(row.map(|row| (self.last.insert(row.key).slice(1..), row.value)))
    }
}

/// Takes the `pending` entry, with its value if a listing of `values` has it. The entry stays if a retry can help.
async fn take<K>(pending: &mut Option<(K, Entry)>, view: &View, values: Values) -> Result<Option<Listed<K>>> {
    let Some((_, entry)) = pending else { return Ok(None) };
    let is_listed = match values {
        Values::All => true,
        Values::Short => entry.value.length() <= SHORT_BYTES_MAX,
        Values::None => false,
    };
    let value = if is_listed { view.value(entry).await.map(Some) } else { Ok(None) };
    let value = value.inspect_err(|error| _ = pending.take_if(|_| error.kind() == ErrorKind::Damaged))?;
    Ok(pending.take().map(|(name, entry)| (name, entry, value)))
}

/// Entries in ascending or descending order of their keys.
pub(crate) struct Range {
    /// `None` if the range is empty.
    rows: Option<Scan>,
    /// The next entry, if it was found already.
    pub(super) pending: Option<(Bytes, Entry)>,
}

impl Range {
    /// The scan reads ahead for about `expected` entries.
    pub(crate) fn new(view: &View, range: &KeyRange, reverse: bool, expected: usize) -> Self {
        let order = if reverse { IterationOrder::Descending } else { IterationOrder::Ascending };
        let rows = reading::rows_of_keys(view.space, range).map(|bounds| Scan::new(bounds, order, expected));
        Self { rows, pending: None }
    }

    /// The next live entry.
    pub(crate) async fn next(&mut self, view: &View, values: Values) -> Result<Option<Listed<Bytes>>> {
        let Some(rows) = &mut self.rows else { return Ok(None) };
        while self.pending.is_none()
            && let Some((key, entry)) = rows.next(view).await?
        {
            let entry = Entry::from_bytes(entry)?;
            self.pending = entry.is_live(view.now_ns).then(|| (view.space.parts(key), entry));
        }
        take(&mut self.pending, view, values).await
    }
}

/// All entries, the one written last first.
#[derive(Default)]
pub(crate) struct Newest {
    /// `None` before the first read.
    order: Option<Order>,
    pending: Option<(Owner, Entry)>,
}

enum Order {
    /// The index, and the owner whose lookup has not succeeded yet.
    Indexed(Scan, Option<Owner>),
    Unindexed(ByAge),
}

impl Newest {
    /// The next older live entry.
    pub(crate) async fn next(&mut self, view: &View, values: Values) -> Result<Option<Listed<Owner>>> {
        while self.pending.is_none() {
            match &mut self.order {
                None if view.state.indexes == Indexes::Complete => {
                    let bounds = reading::beginning_with(view.space.row(layout::RECENT, &[]));
                    self.order = Some(Order::Indexed(Scan::new(bounds, IterationOrder::Descending, 1), None));
                }
                None => self.order = Some(Order::Unindexed(ByAge::new(view).await?)),
                Some(Order::Unindexed(entries)) => {
                    self.pending = entries.next(view).await?;
                    break;
                }
                Some(Order::Indexed(rows, next)) => match next {
                    Some(owner) => {
                        let entry = view.entry(owner).await?;
                        self.pending = next.take().zip(entry);
                    }
                    None => {
                        let Some((_, owner)) = rows.next(view).await? else { break };
                        *next = Some(Owner::from_bytes(&owner)?);
                    }
                },
            }
        }
        take(&mut self.pending, view, values).await
    }
}
