//! Watches a typed table, and reports its changes with typed keys and values.
//!
//! The rows of a table are ordinary keys with a common prefix, `layout.start()`. So `Table::watch` checks the
//! key type of the table, and opens a plain watch on that prefix. `TableWatch` wraps the plain watch, and
//! decodes each event with the table's `Layout`, which converts bytes to keys and values.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use pentad_core::tables::TableKey;
use pentad_keyspace::{Error, ErrorKind, Event, Result, WatchFilter};
use serde::de::DeserializeOwned;

use super::Table;
use super::checks::passed;
use super::layout::Layout;
use crate::{AsyncStore, AsyncWatch, Store, Watch};

/// The changes of a table: an [`Iterator`] over a [`Watch`], and a [`Stream`] over an [`AsyncWatch`].
///
/// If a row has the wrong type, an error takes the place of its whole commit, and later commits still follow.
#[derive(Debug)]
pub struct TableWatch<W, K, V>(
    /// The plain watch, whose events have bytes.
    W,
    /// Decodes the keys and values of those events.
    Layout<K, V>,
);

/// A commit that changed a table, or the expiry of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableEvent<K, V> {
    /// The sequence of the commit. An expiry has the sequence of the commit before it. Another watch can
    /// resume at the next sequence.
    pub sequence: u64,
    /// The changes, in the order of the commit.
    pub changes: Vec<TableChange<K, V>>,
    /// Whether this is an expiry. [`Store::watch`] says when a watch reports expiries from before its start.
    pub is_expiry: bool,
}

/// A change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableChange<K, V> {
    /// The key.
    pub key: K,
    /// The new value; `None` after a delete or an expiry.
    pub value: Option<V>,
}

/// Dropping a future of these methods has no effect.
impl<K: TableKey, V: DeserializeOwned> Table<&AsyncStore, K, V> {
    /// The changes of the table, from a retained commit on, or from now on.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WrongType`] if the table has another key type, and the errors of [`Store::watch`].
    pub async fn watch(&self, from: impl Into<Option<u64>>) -> Result<TableWatch<AsyncWatch, K, V>> {
        self.open_watch(self.layout.start(), from.into()).await
    }

    /// The changes of the rows whose keys begin with `prefix`, from a retained commit on, or from now on.
    pub async fn watch_prefix(
        &self,
        prefix: K::Head<'_>,
        from: impl Into<Option<u64>>,
    ) -> Result<TableWatch<AsyncWatch, K, V>> {
        self.open_watch(self.layout.prefix(&prefix), from.into()).await
    }

    /// Checks the key type of the table, and then watches the stored keys that begin with `prefix`.
    async fn open_watch(&self, prefix: Vec<u8>, from: Option<u64>) -> Result<TableWatch<AsyncWatch, K, V>> {
        passed(self.place.check_read(&self.layout.table)).await?;
        let watch = self.place.watch(WatchFilter::prefix(prefix), from).await?;
        Ok(TableWatch(watch, self.layout.clone()))
    }
}

impl<K: TableKey, V: DeserializeOwned> Table<&Store, K, V> {
    /// The changes of the table, from a retained commit on, or from now on.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WrongType`] if the table has another key type, and the errors of [`Store::watch`].
    pub fn watch(&self, from: impl Into<Option<u64>>) -> Result<TableWatch<Watch, K, V>> {
        pentad_keyspace::wait(self.inner().watch(from)).map(TableWatch::into_blocking)
    }

    /// The changes of the rows whose keys begin with `prefix`, from a retained commit on, or from now on.
    pub fn watch_prefix(
        &self,
        prefix: K::Head<'_>,
        from: impl Into<Option<u64>>,
    ) -> Result<TableWatch<Watch, K, V>> {
        pentad_keyspace::wait(self.inner().watch_prefix(prefix, from)).map(TableWatch::into_blocking)
    }
}

impl<W, K: TableKey, V: DeserializeOwned> TableWatch<W, K, V> {
    /// Converts an event of the plain watch. Fails if a key or a value does not have the type of the table.
    fn decode(&self, event: Event) -> Result<TableEvent<K::Read, V>> {
        let Self(_, layout) = self;
        let decode_change = |key: &[u8], value| {
            Ok(TableChange { key: layout.read_key(key)?, value: layout.read_optional(key, value)? })
        };
        match event {
            Event::Commit(commit) => {
                let decoded =
                    commit.changes.into_iter().map(|change| decode_change(&change.key, change.value));
                let changes = decoded.collect::<Result<_>>()?;
                Ok(TableEvent { sequence: commit.sequence, changes, is_expiry: false })
            }
            Event::Expired { key, sequence, .. } => {
                let new_value = None;
                let change = decode_change(&key, new_value)?;
                Ok(TableEvent { sequence, changes: vec![change], is_expiry: true })
            }
            // The plain watch reports lost commits as an error, and it leaves out the events of progress.
            Event::Lost(_) | Event::Progress(_) => {
                Err(Error::new(ErrorKind::Other, format!("the watch did not ask for the event {event:?}")))
            }
        }
    }
}

impl<K: TableKey, V: DeserializeOwned> TableWatch<Watch, K, V> {
    /// The next event, or `None` if there is none within `time`; see [`Watch::next_timeout`].
    pub fn next_timeout(&mut self, time: Duration) -> Result<Option<TableEvent<K::Read, V>>> {
        let Some(event) = self.0.next_timeout(time)? else { return Ok(None) };
        self.decode(event).map(Some)
    }

    /// The commit at which another watch can resume: every earlier commit was reported.
    pub fn resume_at(&self) -> u64 {
        self.0.resume_at()
    }
}

impl<K, V> TableWatch<AsyncWatch, K, V> {
    /// The commit at which another watch can resume: every earlier commit was reported.
    pub fn resume_at(&self) -> u64 {
        self.0.resume_at()
    }

    fn into_blocking(self) -> TableWatch<Watch, K, V> {
        let Self(async_watch, layout) = self;
        // An `AsyncWatch` wraps a blocking watch.
        let blocking_watch = async_watch.0;
        TableWatch(blocking_watch, layout)
    }
}

impl<K: TableKey, V: DeserializeOwned> Iterator for TableWatch<Watch, K, V> {
    type Item = Result<TableEvent<K::Read, V>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(|event| self.decode(event?))
    }
}

impl<K: TableKey, V: DeserializeOwned> Stream for TableWatch<AsyncWatch, K, V> {
    type Item = Result<TableEvent<K::Read, V>>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let item = ready!(self.0.poll_next_unpin(context));
        Poll::Ready(item.map(|event| self.decode(event?)))
    }
}
