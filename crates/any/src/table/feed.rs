//! The feed of a typed table: a plain feed of the table's stored keys, whose batches are decoded.

use std::time::Duration;

use pentad_core::tables::TableKey;
use pentad_keyspace::{Error, ErrorKind, Expiry, Result, wait};
use serde::de::DeserializeOwned;

use super::Table;
use super::checks::passed;
use super::layout::Layout;
use super::stream_check::StreamCheck;
use super::watch::decode_changes;
use crate::{AsyncFeed, AsyncStore, Feed, FeedBatch, Store};

/// A consumer of the feed of a table, over a [`Feed`] or an [`AsyncFeed`].
///
/// After a migration, or at a row of another type, its calls fail with [`ErrorKind::WrongType`]. Drop the feed then, and
/// begin anew.
///
/// A feed does not follow a table to another name. Under the old name it fails likewise, or reports the rows as
/// deleted. Under the new one, its open fails with `InvalidInput` until you drop it.
#[derive(Debug)]
pub struct TableFeed<F, K, V> {
    plain: F,
    decoder: Decoder<K, V>,
}

#[derive(Debug)]
struct Decoder<K, V> {
    store: AsyncStore,
    layout: Layout<K, V>,
    stream_check: StreamCheck,
}

/// A change of one row in a feed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FeedChange<K, V> {
    /// The key.
    pub key: K,
    /// The new value; `None` after a delete.
    pub value: Option<V>,
    /// The value before the change; `None` if the row was absent or had expired.
    pub previous: Option<V>,
    /// When the new value expires. Give its derived rows this deadline too.
    pub deadline: Expiry,
}

type Batch<K, V> = FeedBatch<FeedChange<<K as TableKey>::Read, V>>;

impl<K: TableKey, V: DeserializeOwned> Table<&AsyncStore, K, V> {
    /// Opens the feed `name` of this table; see [`Store::feed`]. If you drop the future, the feed may still be created.
    pub async fn feed(&self, name: &str) -> Result<TableFeed<AsyncFeed, K, V>> {
        passed(self.place.check_read(&self.layout.table)).await?;
        let plain = self.place.feed(name, self.layout.start()).await?;
        let stream_check = StreamCheck::new(&self.place.shared.catalog, &self.layout.table);
        let decoder = Decoder { store: self.place.clone(), layout: self.layout.clone(), stream_check };
        Ok(TableFeed { plain, decoder })
    }
}

impl<K: TableKey, V: DeserializeOwned> Table<&Store, K, V> {
    /// Opens the feed `name` of this table; see [`Store::feed`].
    pub fn feed(&self, name: &str) -> Result<TableFeed<Feed, K, V>> {
        let TableFeed { plain, decoder } = wait(self.inner().feed(name))?;
        Ok(TableFeed { plain: plain.into_blocking(), decoder })
    }
}

impl<K: TableKey, V: DeserializeOwned> Decoder<K, V> {
    async fn decode(&mut self, batch: FeedBatch) -> Result<Batch<K, V>> {
        let check = self.stream_check.begin(self.store.keyspace(), batch.since);
        let checked = passed(check).await.inspect(|()| self.stream_check.note_pass());
        let decoded =
            checked.and_then(|()| batch.decode(|changes| decode_changes(&self.layout, changes).collect()));
        decoded.map_err(|error| match error.kind() {
            ErrorKind::WrongType => {
                let text = format!("{error}. If the table has new types, drop its feed and open it again");
                Error::new(ErrorKind::WrongType, text)
            }
            _ => error,
        })
    }
}

impl<K: TableKey, V: DeserializeOwned> TableFeed<Feed, K, V> {
    /// See [`Feed::next_batch`].
    pub fn next_batch(&mut self) -> Result<Batch<K, V>> {
        let batch = self.plain.next_batch()?;
        wait(self.decoder.decode(batch))
    }

    /// See [`Feed::next_timeout`].
    pub fn next_timeout(&mut self, time: Duration) -> Result<Option<Batch<K, V>>> {
        let Some(batch) = self.plain.next_timeout(time)? else { return Ok(None) };
        wait(self.decoder.decode(batch)).map(Some)
    }
}

/// Dropping a future of these methods loses no change.
impl<K: TableKey, V: DeserializeOwned> TableFeed<AsyncFeed, K, V> {
    /// See [`Feed::next_batch`].
    pub async fn next_batch(&mut self) -> Result<Batch<K, V>> {
        let batch = self.plain.next_batch().await?;
        self.decoder.decode(batch).await
    }

    /// See [`Feed::next_timeout`].
    pub async fn next_timeout(&mut self, time: Duration) -> Result<Option<Batch<K, V>>> {
        let Some(batch) = self.plain.next_timeout(time).await? else { return Ok(None) };
        self.decoder.decode(batch).await.map(Some)
    }
}
