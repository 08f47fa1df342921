//! The changes of a table.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::{Stream, StreamExt as _};
use pentad_engine::TableKey;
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
pub struct TableWatch<W, K, V>(W, Layout<K, V>);

/// A commit that changed a table, or the expiry of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableEvent<K, V> {
    /// The commit, or the one that the expiry follows. Another watch can resume at the next sequence.
    pub sequence: u64,
    /// The changes, in the order of the commit.
    pub changes: Vec<TableChange<K, V>>,
    /// Whether this is an expiry. [`Store::watch`] says when a watch reports those before its start.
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
        self.watch_of(self.layout.start(), from.into()).await
    }

    /// The changes of the rows whose keys begin with `head`, from a retained commit on, or from now on.
    pub async fn watch_prefix(
        &self,
        head: K::Head<'_>,
        from: impl Into<Option<u64>>,
    ) -> Result<TableWatch<AsyncWatch, K, V>> {
        self.watch_of(self.layout.prefix(&head), from.into()).await
    }

    async fn watch_of(&self, prefix: Vec<u8>, from: Option<u64>) -> Result<TableWatch<AsyncWatch, K, V>> {
        passed(self.place.check_read(&self.layout.table)).await?;
        Ok(TableWatch(self.place.watch(WatchFilter::prefix(prefix), from).await?, self.layout.clone()))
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

    /// The changes of the rows whose keys begin with `head`, from a retained commit on, or from now on.
    pub fn watch_prefix(
        &self,
        head: K::Head<'_>,
        from: impl Into<Option<u64>>,
    ) -> Result<TableWatch<Watch, K, V>> {
        pentad_keyspace::wait(self.inner().watch_prefix(head, from)).map(TableWatch::into_blocking)
    }
}

impl<W, K: TableKey, V: DeserializeOwned> TableWatch<W, K, V> {
    fn decode(&self, event: Event) -> Result<TableEvent<K::Read, V>> {
        let Self(_, layout) = self;
        let change = |key: &[u8], value| {
            Ok(TableChange { key: layout.read_key(key)?, value: layout.read_optional(key, value)? })
        };
        match event {
            Event::Commit(commit) => {
                let changes =
                    commit.changes.into_iter().map(|it| change(&it.key, it.value)).collect::<Result<_>>()?;
                Ok(TableEvent { sequence: commit.sequence, changes, is_expiry: false })
            }
            Event::Expired { key, sequence, .. } => {
                Ok(TableEvent { sequence, changes: vec![change(&key, None)?], is_expiry: true })
            }
            Event::Lost(_) | Event::Progress(_) => {
                Err(Error::new(ErrorKind::Other, format!("the watch did not ask for the event {event:?}")))
            }
        }
    }
}

impl<K: TableKey, V: DeserializeOwned> TableWatch<Watch, K, V> {
    /// See [`Watch::next_timeout`].
    pub fn next_timeout(&mut self, time: Duration) -> Result<Option<TableEvent<K::Read, V>>> {
        self.0.next_timeout(time)?.map(|event| self.decode(event)).transpose()
    }

    /// The commit at which another watch can resume: every earlier one was reported.
    pub fn resume_at(&self) -> u64 {
        self.0.resume_at()
    }
}

impl<K, V> TableWatch<AsyncWatch, K, V> {
    /// The commit at which another watch can resume: every earlier one was reported.
    pub fn resume_at(&self) -> u64 {
        self.0.resume_at()
    }

    fn into_blocking(self) -> TableWatch<Watch, K, V> {
        let Self(watch, layout) = self;
        TableWatch(watch.0, layout)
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
        self.0.poll_next_unpin(context).map(|event| event.map(|event| self.decode(event?)))
    }
}
