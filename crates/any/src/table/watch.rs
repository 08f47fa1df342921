//! Watches a typed table, and reports its changes with typed keys and values.
//!
//! The rows of a table are ordinary keys with a common prefix, `layout.start()`. So `Table::watch` checks the
//! key type of the table, and opens a plain watch on that prefix. `TableWatch` wraps the plain watch, and
//! decodes each event with the table's `Layout`, which converts bytes to keys and values.
//!
//! Before each event it checks the key type again, usually in the cache. So a migration ends an open watch.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt as _};
use pentad_core::tables::TableKey;
use pentad_keyspace::{Change, Error, ErrorKind, Event, Keyspace, Result, WatchFilter, wait, wait_for};
use serde::de::DeserializeOwned;

use super::Table;
use super::checks::{PendingCheck, passed};
use super::feed::FeedChange;
use super::layout::Layout;
use super::stream_check::StreamCheck;
use crate::{AsyncStore, AsyncWatch, Store, Watch};

/// The changes of a table: an [`Iterator`] over a [`Watch`], and a [`Stream`] over an [`AsyncWatch`].
///
/// If a row has the wrong type, an error takes the place of its whole commit, and later commits still follow.
///
/// The watch ends with [`ErrorKind::WrongType`] at its next event if the table is being migrated, or has got another
/// key type. After the migration, a watch with the new types can begin at `resume_at`. It gets the new rows, and
/// leaves out the deletes of keys that do not have its type.
#[derive(Debug)]
pub struct TableWatch<W, K, V>(
    /// The plain watch, whose events have bytes.
    W,
    /// Decodes the keys and values of those events.
    Decoder<K, V>,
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
        let decoder = Decoder {
            layout: self.layout.clone(),
            stream_check: StreamCheck::new(&self.place.shared.catalog, &self.layout.table),
            opened_after: self.place.keyspace().sequence_seen(),
            keyspace: Arc::downgrade(self.place.keyspace()),
            held: None,
            check: None,
            failure: None,
        };
        Ok(TableWatch(watch, decoder))
    }
}

impl<K: TableKey, V: DeserializeOwned> Table<&Store, K, V> {
    /// The changes of the table, from a retained commit on, or from now on.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WrongType`] if the table has another key type, and the errors of [`Store::watch`].
    pub fn watch(&self, from: impl Into<Option<u64>>) -> Result<TableWatch<Watch, K, V>> {
        wait(self.inner().watch(from)).map(TableWatch::into_blocking)
    }

    /// The changes of the rows whose keys begin with `prefix`, from a retained commit on, or from now on.
    pub fn watch_prefix(
        &self,
        prefix: K::Head<'_>,
        from: impl Into<Option<u64>>,
    ) -> Result<TableWatch<Watch, K, V>> {
        wait(self.inner().watch_prefix(prefix, from)).map(TableWatch::into_blocking)
    }
}

/// Decodes the changes of one commit. Fails with `WrongType` if a row has other types than `layout`.
///
/// A migration deletes keys of the old type. Such a key was never a row of the new table, so its delete is left
/// out, and the result may be empty. That holds only for a delete without its previous value: a consumer that asks
/// for previous values may have derived data from the old row, and gets the error.
pub(super) fn decode_changes<K: TableKey, V: DeserializeOwned>(
    layout: &Layout<K, V>,
    changes: Vec<Change>,
) -> impl Iterator<Item = Result<FeedChange<K::Read, V>>> {
    let decode = move |Change { key, value, previous, deadline }| {
        let typed_key = match layout.read_key(&key) {
            Err(_) if value.is_none() && previous.is_none() => return Ok(None),
            typed_key => typed_key?,
        };
        Ok(Some(FeedChange {
            key: typed_key,
            value: layout.read_optional(&key, value)?,
            previous: layout.read_optional(&key, previous)?,
            deadline: deadline.into(),
        }))
    };
    changes.into_iter().map(decode).filter_map(Result::transpose)
}

/// Checks and decodes the events of the plain watch, one at a time.
#[derive(Debug)]
struct Decoder<K, V> {
    layout: Layout<K, V>,
    stream_check: StreamCheck,
    /// A migration after this commit ends the watch.
    opened_after: u64,
    /// Weak, because a watch must not keep its store open.
    keyspace: Weak<dyn Keyspace>,
    /// An event that the user has not got yet.
    held: Option<Event>,
    /// The check for `held`, once it has begun.
    check: Option<PendingCheck>,
    /// The error that has ended the watch.
    failure: Option<Error>,
}

type Item<K, V> = Result<TableEvent<<K as TableKey>::Read, V>>;

impl<K, V> Decoder<K, V> {
    /// Corrects `resume_at` of the plain watch, for which the held commit counts as reported.
    fn resume_at(&self, of_plain_watch: u64) -> u64 {
        match &self.held {
            Some(Event::Commit(commit)) => commit.sequence,
            _ => of_plain_watch,
        }
    }

    /// Whether the table still has the key type of the watch. A key of another type may decode as a wrong one.
    fn poll_check(&mut self, context: &mut Context<'_>) -> Poll<Result<()>> {
        let check = self.check.get_or_insert_with(|| {
            let keyspace = self.keyspace.upgrade();
            PendingCheck::new(keyspace.and_then(|it| self.stream_check.begin(&it, self.opened_after)))
        });
        let verdict = ready!(check.poll_verdict(context));
        self.check = None;
        if verdict.is_ok() {
            self.stream_check.note_pass();
        }
        Poll::Ready(match verdict {
            // The store or the namespace is gone. The plain watch says so after its last commits.
            Err(error) if matches!(error.kind(), ErrorKind::Closed | ErrorKind::KeyNotFound) => Ok(()),
            verdict => verdict,
        })
    }
}

impl<K: TableKey, V: DeserializeOwned> Decoder<K, V> {
    /// The item for the held event. `None` means that the next event of the plain watch is needed.
    fn poll_item(&mut self, context: &mut Context<'_>) -> Poll<Option<Item<K, V>>> {
        if self.held.is_none() {
            return Poll::Ready(None);
        }
        if let Err(error) = ready!(self.poll_check(context)) {
            // After an outage, the next call checks again.
            if error.kind() != ErrorKind::Unavailable {
                self.failure = Some(error.clone());
            }
            return Poll::Ready(Some(Err(error)));
        }
        let item = self.held.take().map(|event| self.decode(event));
        Poll::Ready(item.filter(|item| !item.as_ref().is_ok_and(|event| event.changes.is_empty())))
    }

    fn decode(&self, event: Event) -> Item<K, V> {
        let (sequence, changes, is_expiry) = match event {
            Event::Commit(commit) => (commit.sequence, commit.changes, false),
            Event::Expired { key, sequence, .. } => {
                (sequence, vec![Change { key, value: None, deadline: None, previous: None }], true)
            }
            // The plain watch reports lost commits as an error, and it leaves out the events of progress.
            Event::Lost(_) | Event::Progress(_) => {
                let text = format!("the watch did not ask for the event {event:?}");
                return Err(Error::new(ErrorKind::Other, text));
            }
        };
        let decoded = decode_changes(&self.layout, changes)
            .map(|it| it.map(|FeedChange { key, value, .. }| TableChange { key, value }));
        Ok(TableEvent { sequence, changes: decoded.collect::<Result<_>>()?, is_expiry })
    }
}

impl<K: TableKey, V: DeserializeOwned> TableWatch<Watch, K, V> {
    /// The next event, or `None` if there is none within `time`; see [`Watch::next_timeout`].
    pub fn next_timeout(&mut self, time: Duration) -> Result<Option<TableEvent<K::Read, V>>> {
        let Self(watch, decoder) = self;
        if let Some(failure) = &decoder.failure {
            return Err(failure.clone());
        }
        let start = Instant::now();
        let time_left = || time.saturating_sub(start.elapsed());
        while let Some(item) = wait_for(poll_fn(|context| decoder.poll_item(context)), time_left()) {
            if item.is_some() {
                return item.transpose();
            }
            let Some(event) = watch.next_timeout(time_left())? else { break };
            decoder.held = Some(event);
        }
        Ok(None)
    }

    /// The commit at which another watch can resume: every earlier commit was reported.
    pub fn resume_at(&self) -> u64 {
        self.1.resume_at(self.0.resume_at())
    }
}

impl<K, V> TableWatch<AsyncWatch, K, V> {
    /// The commit at which another watch can resume: every earlier commit was reported.
    pub fn resume_at(&self) -> u64 {
        self.1.resume_at(self.0.resume_at())
    }

    fn into_blocking(self) -> TableWatch<Watch, K, V> {
        let Self(async_watch, decoder) = self;
        // An `AsyncWatch` wraps a blocking watch.
        let blocking_watch = async_watch.0;
        TableWatch(blocking_watch, decoder)
    }
}

impl<K: TableKey, V: DeserializeOwned> Iterator for TableWatch<Watch, K, V> {
    type Item = Result<TableEvent<K::Read, V>>;

    fn next(&mut self) -> Option<Self::Item> {
        let Self(watch, decoder) = self;
        while decoder.failure.is_none() {
            if let Some(item) = wait(poll_fn(|context| decoder.poll_item(context))) {
                return Some(item);
            }
            match watch.next()? {
                Ok(event) => decoder.held = Some(event),
                Err(error) => return Some(Err(error)),
            }
        }
        None
    }
}

impl<K: TableKey, V: DeserializeOwned> Stream for TableWatch<AsyncWatch, K, V> {
    type Item = Result<TableEvent<K::Read, V>>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Self(watch, decoder) = self.get_mut();
        while decoder.failure.is_none() {
            if let Some(item) = ready!(decoder.poll_item(context)) {
                return Poll::Ready(Some(item));
            }
            match ready!(watch.poll_next_unpin(context)) {
                Some(Ok(event)) => decoder.held = Some(event),
                Some(Err(error)) => return Poll::Ready(Some(Err(error))),
                None => break,
            }
        }
        Poll::Ready(None)
    }
}
