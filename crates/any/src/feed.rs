//! Named feeds: the rows of a prefix and then its changes, from a position that the store keeps.
//!
//! This file has the calls. `position` reads and moves the stored record of a feed, `source` turns a listing and a watch
//! into batches, and `reader` keeps the two in step.
//!
//! Invariant: a batch begins at the stored position, and its acknowledgement requires that position. So each change is
//! acknowledged once, whatever the consumers do.

mod position;
mod reader;
mod source;

use std::time::Duration;

use pentad_keyspace::{Change, Result, wait};

use self::position::Step;
use self::reader::{Reader, Waiting};
use crate::blocking::with_blocking;
use crate::{AsyncStore, AsyncTransaction, Store, Transaction};

/// A consumer of a named feed; see [`Store::feed`].
#[derive(Debug)]
pub struct Feed(Reader);

/// [`Feed`] for asynchronous code.
#[derive(Debug)]
pub struct AsyncFeed(Reader);

/// The next changes of a feed: at most 10,000, and about 4 MiB. A commit within these limits is never divided.
///
/// A key that one commit writes twice is two changes. A consumer that has caught up gets at most 50 batches a second.
#[derive(Clone, Debug)]
pub struct FeedBatch<C = Change> {
    /// The changes in their order. A row of the first listing is a change without a previous value.
    pub changes: Vec<C>,
    /// Whether the feed begins with this batch. Delete all derived data first: it may stem from a lost feed or a copy.
    pub is_first: bool,
    /// The commit whose state the batch lists or continues.
    #[cfg_attr(not(feature = "tables"), expect(dead_code, reason = "only tables have migrations"))]
    pub(crate) since: u64,
    step: Step,
}

impl<C> FeedBatch<C> {
    /// For Python: [`Transaction::acknowledge`] in a transaction of the keyspace.
    #[doc(hidden)]
    pub fn acknowledge_in<'a>(
        &'a self,
        transaction: &'a mut pentad_keyspace::Transaction,
    ) -> impl Future<Output = Result<()>> + Send + use<'a, C> {
        self.step.add_to(transaction)
    }
}

#[cfg(feature = "tables")]
impl FeedBatch {
    /// The same batch with the changes that `decode` makes of these.
    pub(crate) fn decode<C>(
        self,
        decode: impl FnOnce(Vec<Change>) -> Result<Vec<C>>,
    ) -> Result<FeedBatch<C>> {
        Ok(FeedBatch {
            changes: decode(self.changes)?,
            is_first: self.is_first,
            since: self.since,
            step: self.step,
        })
    }
}

impl Feed {
    /// Waits for the changes after the stored position. Until they are acknowledged, each call returns them again.
    ///
    /// # Errors
    ///
    /// [`NotRetained`](crate::ErrorKind::NotRetained) if the feed is lost, and
    /// [`KeyNotFound`](crate::ErrorKind::KeyNotFound) if it or its namespace was dropped. After any other error of a read,
    /// the next call continues at the stored position.
    pub fn next_batch(&mut self) -> Result<FeedBatch> {
        wait(self.0.next_batch(Waiting::Thread))
    }

    /// Like [`Feed::next_batch`], but returns `None` if no change comes within `time`. The changes from before the first
    /// call always come, however long it takes to find them. Through a server, ruling them out can take two seconds.
    pub fn next_timeout(&mut self, time: Duration) -> Result<Option<FeedBatch>> {
        wait(self.0.next_within(time, Waiting::Thread))
    }
}

/// Dropping a future of these methods loses no change.
impl AsyncFeed {
    /// See [`Feed::next_batch`].
    pub async fn next_batch(&mut self) -> Result<FeedBatch> {
        self.0.next_batch(Waiting::Timer).await
    }

    /// See [`Feed::next_timeout`].
    pub async fn next_timeout(&mut self, time: Duration) -> Result<Option<FeedBatch>> {
        self.0.next_within(time, Waiting::Timer).await
    }

    #[doc(hidden)]
    pub fn into_blocking(self) -> Feed {
        Feed(self.0)
    }
}

impl Store {
    /// Opens the feed `name` of the keys that begin with `prefix`, and creates it if it does not exist.
    ///
    /// A new feed reports the present rows, and then every later change with its previous value. The store keeps the
    /// position, and the log from there on. Like a plain prefix, a feed leaves out the rows of tables. An expiry is no
    /// change, so give derived rows the deadline of their change.
    ///
    /// After a restart, the previous values of earlier commits are only in the log. A feed that needs them replays the
    /// whole log once, into a second index, and `next_timeout` waits for that. Compaction waits until the feed has
    /// passed those commits.
    ///
    /// ```
    /// let store = pentad_any::Store::in_memory()?;
    /// store.put("user:1", "Ada")?;
    /// let mut feed = store.feed("count users", "user:")?;
    /// let batch = feed.next_batch()?;
    /// store.transact(|transaction| {
    ///     transaction.acknowledge(&batch)?;
    ///     for change in &batch.changes {
    ///         let added = i64::from(change.value.is_some()) - i64::from(change.previous.is_some());
    ///         transaction.increment("users", added)?;
    ///     }
    ///     Ok(())
    /// })?;
    /// assert_eq!(store.get("users")?.unwrap(), "1");
    /// # Ok::<(), pentad_any::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// [`InvalidInput`](crate::ErrorKind::InvalidInput) if the feed exists with another prefix, or unless its name has 1 to
    /// 255 bytes. [`Unsupported`](crate::ErrorKind::Unsupported) in a bucket.
    pub fn feed(&self, name: &str, prefix: impl AsRef<[u8]>) -> Result<Feed> {
        wait(self.0.feed(name, prefix)).map(AsyncFeed::into_blocking)
    }
}

impl AsyncStore {
    /// See [`Store::feed`]. If you drop the future, the feed may still be created.
    pub async fn feed(&self, name: &str, prefix: impl AsRef<[u8]>) -> Result<AsyncFeed> {
        Reader::open(self, name, prefix.as_ref()).await.map(AsyncFeed)
    }
}

with_blocking!(
    #[blocking(Store, dropped = "may apply")]
    impl AsyncStore {
        /// Stores the position after `batch` in a commit of its own, for a consumer whose data lies elsewhere.
        ///
        /// # Errors
        ///
        /// [`ConditionFailed`](crate::ErrorKind::ConditionFailed) if the feed no longer stands before the batch.
        pub async fn acknowledge<C: Sized>(&self, batch: &FeedBatch<C>) -> Result<()> {
            batch.step.commit(&**self.keyspace()).await
        }

        /// Drops a feed with its position, so that the store keeps no log for it. Returns whether it existed. The next feed
        /// of this name begins anew.
        pub async fn drop_feed(&self, name: &str) -> Result<bool> {
            position::drop_feed(&**self.keyspace(), name).await
        }
    }
);

with_blocking!(
    #[blocking(Store, dropped = "no effect")]
    impl AsyncStore {
        /// The id of the history in which the sequences of this store count. A `pentad copy`, a restore, a repair, a recovery
        /// and the growth into a cluster each begin another history. So save this id with the sequence of a watch, and
        /// resume only if it is still the same. A feed does that itself.
        ///
        /// # Errors
        ///
        /// [`Unsupported`](crate::ErrorKind::Unsupported) in a bucket.
        pub async fn history_id(&self) -> Result<u128> {
            pentad_keyspace::feeds::history_id(&**self.keyspace()).await
        }
    }
);

with_blocking!(
    #[blocking(Transaction, dropped = "may apply")]
    impl AsyncTransaction {
        /// Stores the position after `batch` together with the writes of this transaction.
        ///
        /// # Errors
        ///
        /// [`ConditionFailed`](crate::ErrorKind::ConditionFailed) if the feed no longer stands before the batch, because
        /// another consumer was faster. Commit nothing then, and ask the feed for its next batch.
        pub async fn acknowledge<C: Sized>(&mut self, batch: &FeedBatch<C>) -> Result<()> {
            batch.acknowledge_in(&mut self.core).await
        }
    }
);
