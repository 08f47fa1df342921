//! `View`: a store after one commit and at one time.
//!
//! Invariant: all reads of a view see the same commit, and none sees an entry that has expired by the time of the view.

use std::ops::Bound;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use slatedb::{DbIterator, IterationOrder};

use super::layout::{self, Entry, Owner, State};
use super::log::Logged;
use super::reading;
use super::source::Source;
use crate::error::Result;

/// How many keys are looked up at the same time.
const LOOKUPS_AT_ONCE: usize = 32;

/// A range of keys.
pub type KeyBounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// The rows of the entries within a range of keys.
pub(super) fn rows_of_keys((start, end): &KeyBounds) -> reading::RowBounds {
    let row = |key: &Vec<u8>| layout::row(layout::ENTRY, &[key]);
    let start = match start {
        Bound::Unbounded => Bound::Included(vec![layout::ENTRY]),
        start => start.as_ref().map(row),
    };
    let end = match end {
        Bound::Unbounded => Bound::Excluded(vec![layout::ENTRY + 1]),
        end => end.as_ref().map(row),
    };
    (start, end)
}

/// A store at one moment.
#[derive(Clone, Debug)]
pub(crate) struct View {
    pub(super) rows: Source,
    pub(crate) state: State,
    pub(super) now_ns: u64,
}

impl View {
    /// Whether the rows are still those of the view. Only a reader's rows can change.
    pub(super) async fn is_steady(&self) -> Result<bool> {
        match &self.rows {
            Source::Snapshot(_) => Ok(true),
            Source::Reader(_) => Ok(state(&self.rows).await? == self.state),
        }
    }

    /// The entry of `owner`.
    pub(crate) async fn entry(&self, owner: &Owner) -> Result<Option<Entry>> {
        Ok(reading::entry(&self.rows, owner).await?.filter(|entry| entry.is_live(self.now_ns)))
    }

    /// The entry of `key`.
    pub(crate) async fn entry_of_key(&self, key: &[u8]) -> Result<Option<Entry>> {
        self.entry(&Owner::Key(Bytes::copy_from_slice(key))).await
    }

    /// The entry of `key`, or else the entry without a key under its hash.
    pub(crate) async fn entry_of_key_or_hash(&self, key: &[u8]) -> Result<Option<Entry>> {
        match self.entry_of_key(key).await? {
            None => self.entry(&Owner::Hash(layout::key_hash(key))).await,
            found => Ok(found),
        }
    }

    /// The newest entry with the hash.
    pub(crate) async fn entry_of_hash(&self, hash: u64) -> Result<Option<Entry>> {
        for owner in reading::owners_of_hash(&self.rows, hash).await? {
            if let Some(entry) = self.entry(&owner).await? {
                return Ok(Some(entry));
            }
        }
        Ok(None)
    }

    /// The entry that was written last, with its owner.
    pub(crate) async fn last(&self) -> Result<Option<(Owner, Entry)>> {
        self.newest_first().await?.next(self).await
    }

    /// All entries, the one written last first.
    pub(crate) async fn newest_first(&self) -> Result<Newest> {
        let bounds = reading::beginning_with(vec![layout::RECENT]);
        Ok(Newest(reading::scan(&self.rows, bounds, IterationOrder::Descending, true).await?))
    }

    /// The value of an entry.
    pub(crate) async fn value(&self, entry: &Entry) -> Result<Bytes> {
        reading::value(&self.rows, &entry.value).await
    }

    /// The value of `key`.
    pub(crate) async fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        match self.entry_of_key(key).await? {
            Some(entry) => self.value(&entry).await.map(Some),
            None => Ok(None),
        }
    }

    /// The values of `keys`, in their order.
    pub(crate) async fn get_many(&self, keys: Vec<Bytes>) -> Result<Vec<Option<Bytes>>> {
        let get = |key: Bytes| async move { self.get(&key).await };
        stream::iter(keys).map(get).buffered(LOOKUPS_AT_ONCE).try_collect().await
    }

    /// How many live entries there are.
    pub(crate) async fn len(&self) -> Result<u64> {
        // The rows of a reader can be newer than its counters; its caller then reads again.
        Ok(self.state.entries.saturating_sub(reading::expired(&self.rows, self.now_ns).await?))
    }

    /// The entries in a range of keys. With `few`, the scan does not read ahead.
    pub(crate) async fn range(&self, bounds: &KeyBounds, reverse: bool, few: bool) -> Result<Range> {
        let order = if reverse { IterationOrder::Descending } else { IterationOrder::Ascending };
        let bounds = rows_of_keys(bounds);
        if is_empty(&bounds) {
            return Ok(Range(None));
        }
        Ok(Range(Some(reading::scan(&self.rows, bounds, order, few).await?)))
    }

    /// A commit of the batch log; `None` if it does not exist, or is no longer retained.
    pub(crate) async fn commit(&self, sequence: u64) -> Result<Option<Logged>> {
        if sequence < self.state.oldest || sequence > self.state.sequence {
            return Ok(None);
        }
        let bounds = reading::beginning_with(layout::numbered(layout::LOG, sequence));
        let mut found = reading::scan(&self.rows, bounds, IterationOrder::Ascending, false).await?;
        let mut parts = Vec::new();
        while let Some((_, part)) = reading::next(&mut found).await? {
            parts.push(part);
        }
        Logged::from_parts(&parts).map(Some)
    }

    /// The pairs that a commit put, in the order given.
    pub(crate) async fn pairs(&self, sequence: u64) -> Result<Option<Vec<(Bytes, Bytes)>>> {
        let Some(logged) = self.commit(sequence).await? else { return Ok(None) };
        let mut pairs = Vec::new();
        for change in logged.changes {
            if let Some((value, _)) = change.put {
                pairs.push((change.key, reading::value(&self.rows, &value).await?));
            }
        }
        Ok(Some(pairs))
    }

    /// The pieces of a long value, in their order.
    pub(crate) async fn pieces(&self, long: layout::Long) -> Result<DbIterator> {
        reading::pieces(&self.rows, long).await
    }
}

/// The counters of a store. A store without commits has those of [`State::empty`].
pub(super) async fn state<R: slatedb::DbReadOps + Sync>(rows: &R) -> Result<State> {
    let row = reading::get(rows, &[layout::STATE]).await?;
    row.map_or_else(|| Ok(State::empty()), State::from_bytes)
}

/// Whether no row can be within the bounds. SlateDB refuses such bounds.
pub(super) fn is_empty((start, end): &reading::RowBounds) -> bool {
    match (start, end) {
        (Bound::Included(start), Bound::Included(end)) => start > end,
        (Bound::Included(start) | Bound::Excluded(start), Bound::Excluded(end) | Bound::Included(end)) => {
            start >= end
        }
        _ => false,
    }
}

/// Entries in ascending or descending order of their keys.
pub(crate) struct Range(Option<DbIterator>);

impl Range {
    /// The next live entry.
    pub(crate) async fn next(&mut self, view: &View) -> Result<Option<(Bytes, Entry)>> {
        let Some(rows) = &mut self.0 else { return Ok(None) };
        while let Some((key, entry)) = reading::next(rows).await? {
            let entry = Entry::from_bytes(entry)?;
            if entry.is_live(view.now_ns) {
                return Ok(Some((key, entry)));
            }
        }
        Ok(None)
    }
}

/// Entries by age.
pub(crate) struct Newest(DbIterator);

impl Newest {
    /// The next older live entry.
    pub(crate) async fn next(&mut self, view: &View) -> Result<Option<(Owner, Entry)>> {
        while let Some((_, owner)) = reading::next(&mut self.0).await? {
            let owner = Owner::from_bytes(&owner)?;
            if let Some(entry) = view.entry(&owner).await? {
                return Ok(Some((owner, entry)));
            }
        }
        Ok(None)
    }
}
