//! `Store`: a handle to an open store, with the functions that the five traits do not have.
//!
//! Invariant: dropping the last handle closes the store and ends its threads.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use slatedb::DbReader;
use tokio::sync::{mpsc, oneshot};

use super::batch::{Batch, Outcome};
use super::leader::{Answer, Published, Request};
use super::snapshot::Snapshot;
use super::source::Source;
use super::stream::{Pieces, Stream};
use super::view::{self, View};
use crate::background::{Around, Background, Threads};
use crate::clock::Clock;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::Limits;

/// How long dropping the last handle waits for the store to close.
const CLOSING_MAX: Duration = Duration::from_secs(30);
/// How often a read is repeated because a reader has refreshed during it.
const LOOKS_MAX: usize = 10;

/// An open store. Clones share it.
///
/// Its methods block, except for [`Store::submit`].
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
}

struct Shared {
    location: Location,
    background: Background,
    _threads: Threads,
    side: Side,
}

/// Whether a store was opened for writing or reading.
pub(super) enum Side {
    Writer {
        requests: mpsc::UnboundedSender<Request>,
        published: Arc<RwLock<Published>>,
        pieces: Pieces,
        clock: Clock,
        limits: Limits,
        is_closed: AtomicBool,
    },
    Reader {
        rows: Arc<DbReader>,
        clock: Clock,
        /// The last known commit.
        sequence: AtomicU64,
    },
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("url", &self.url()).finish_non_exhaustive()
    }
}

impl Store {
    pub(super) fn new(location: Location, threads: Threads, side: Side) -> Self {
        let background = threads.background.clone();
        Self { shared: Arc::new(Shared { location, background, _threads: threads, side }) }
    }

    /// The URL of the store.
    pub fn url(&self) -> &str {
        &self.shared.location.name
    }

    /// Whether both are handles to one open store.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// Runs a future of this store on the calling thread.
    pub(crate) fn wait<F: Future>(&self, future: F) -> F::Output {
        self.shared.background.wait(future)
    }

    /// A future of this store that any executor can poll.
    pub(crate) fn around<F: Future>(&self, future: F) -> Around<F> {
        self.shared.background.around(future)
    }

    /// Runs `work` on a thread that may block.
    pub(crate) async fn on_thread<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T> + Send + 'static,
    ) -> Result<T> {
        match self.shared.background.0.spawn_blocking(work).await {
            Ok(result) => result,
            Err(error) => {
                Err(Error::new(ErrorKind::Internal, format!("work on {} ended early: {error}", self.url())))
            }
        }
    }

    fn closed(&self) -> Error {
        Error::new(ErrorKind::Closed, format!("{} is closed", self.url()))
    }

    /// The store as it is now.
    pub(crate) async fn view(&self) -> Result<View> {
        match &self.shared.side {
            Side::Writer { published, clock, is_closed, .. } => {
                if is_closed.load(Ordering::Acquire) {
                    return Err(self.closed());
                }
                let Published { rows, state } =
                    published.read().unwrap_or_else(PoisonError::into_inner).clone();
                Ok(View { rows: Source::Snapshot(rows), state, now_ns: clock.now_ns() })
            }
            Side::Reader { rows, clock, sequence } => {
                let rows = Source::Reader(Arc::clone(rows));
                let state = view::state(&rows).await?;
                sequence.fetch_max(state.sequence, Ordering::Relaxed);
                Ok(View { rows, state, now_ns: clock.now_ns().max(state.time_ns) })
            }
        }
    }

    /// Runs `look` on one consistent view.
    pub(crate) async fn read<T, F: Future<Output = Result<T>>>(&self, look: impl Fn(View) -> F) -> Result<T> {
        for _ in 0..LOOKS_MAX {
            let view = self.view().await?;
            let found = look(view.clone()).await;
            if view.is_steady().await? {
                return found;
            }
        }
        let text = format!(
            "{} changed {LOOKS_MAX} times while it was read; a longer `refresh` gives a reader more time",
            self.url()
        );
        Err(Error::new(ErrorKind::Unavailable, text))
    }

    /// Sends a request to the leader immediately. The future returns the answer.
    fn ask<T, R: FnOnce(Answer<T>) -> Request>(
        &self,
        request: R,
    ) -> impl Future<Output = Result<T>> + use<T, R> {
        let (answer, answered) = oneshot::channel();
        let closed = self.closed();
        let refused = match &self.shared.side {
            Side::Writer { requests, .. } => requests.send(request(answer)).err().map(|_| closed.clone()),
            Side::Reader { .. } => {
                let text = format!("{} was opened for reading only", self.url());
                Some(Error::new(ErrorKind::ReadOnly, text))
            }
        };
        async move {
            match refused {
                Some(error) => Err(error),
                None => answered.await.unwrap_or(Err(closed)),
            }
        }
    }

    /// Sends a batch immediately. The future returns the outcome. The store commits the batch even if the future is
    /// dropped.
    pub fn submit(&self, batch: Batch) -> impl Future<Output = Result<Outcome>> + Send + use<> {
        let checked = match &self.shared.side {
            Side::Writer { limits, .. } => batch.check(limits),
            Side::Reader { .. } => Ok(()),
        };
        let sent = checked.map(|()| self.ask(|answer| Request::Commit(batch, answer)));
        async move { sent?.await }
    }

    /// Commits a batch.
    ///
    /// # Errors
    ///
    /// The outcome is unknown after an error of the kind [`Unavailable`](ErrorKind::Unavailable). After other errors
    /// nothing was written.
    pub fn commit(&self, batch: Batch) -> Result<Outcome> {
        self.wait(self.submit(batch))
    }

    /// A view of the store at this moment.
    ///
    /// A snapshot of a reader changes when the reader [refreshes](crate::ObjectOptions::refresh).
    /// [`open_snapshot`](crate::ObjectOptions::open_snapshot) returns one that does not.
    ///
    /// # Errors
    ///
    /// If the store is closed, or if a reader cannot read it.
    pub fn snapshot(&self) -> Result<Snapshot> {
        Ok(Snapshot { store: self.clone(), view: self.wait(self.view())? })
    }

    /// The last visible commit.
    pub fn sequence(&self) -> u64 {
        match &self.shared.side {
            Side::Writer { published, .. } => {
                published.read().unwrap_or_else(PoisonError::into_inner).state.sequence
            }
            // Without an answer from the object store, this is the last known commit.
            Side::Reader { sequence, .. } => match self.wait(self.view()) {
                Ok(view) => view.state.sequence,
                Err(_) => sequence.load(Ordering::Relaxed),
            },
        }
    }

    /// Begins to write a value of any length.
    ///
    /// # Errors
    ///
    /// If the store is closed, or was opened for reading only.
    pub fn stream(&self) -> Result<Stream> {
        match &self.shared.side {
            Side::Writer { is_closed, .. } if is_closed.load(Ordering::Acquire) => Err(self.closed()),
            Side::Writer { pieces, .. } => Ok(Stream::new(pieces.clone())),
            Side::Reader { .. } => {
                let text = format!("{} was opened for reading only", self.url());
                Err(Error::new(ErrorKind::ReadOnly, text))
            }
        }
    }

    /// Drops the commits below `before` from the batch log, and returns their number.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`].
    pub fn prune(&self, before: u64) -> Result<u64> {
        self.wait(self.ask(|answer| Request::Prune(before, answer)))
    }

    /// Makes all commits with [`Durability::Memory`](crate::Durability::Memory) durable.
    ///
    /// # Errors
    ///
    /// As [`Store::commit`].
    pub fn sync(&self) -> Result<()> {
        self.wait(self.ask(Request::Sync))
    }

    /// The size of all objects of the store, including unused ones.
    pub(crate) async fn object_bytes(&self) -> Result<u64> {
        let Location { objects, prefix, name, .. } = &self.shared.location;
        let listed = objects.list(Some(prefix)).try_fold(0, async |sum, object| Ok(sum + object.size)).await;
        listed.map_err(|error| Error::object(format!("cannot list the objects of {name}"), &error))
    }

    /// Finishes pending commits, writes everything to the object store, and closes the store.
    ///
    /// Later calls through any handle fail. Values that were read remain valid. Closing twice is no error.
    ///
    /// # Errors
    ///
    /// If something could not be written. Commits with [`Durability::Disk`](crate::Durability::Disk) are not affected.
    pub fn close(&self) -> Result<()> {
        match &self.shared.side {
            Side::Writer { is_closed, .. } => {
                if is_closed.swap(true, Ordering::AcqRel) {
                    return Ok(());
                }
                self.wait(self.ask(Request::Close))
            }
            Side::Reader { rows, .. } => self
                .wait(rows.close())
                .map_err(|error| Error::slate(format!("cannot close {}", self.url()), &error)),
        }
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        if let Side::Writer { requests, is_closed, .. } = &self.side
            && !is_closed.load(Ordering::Acquire)
        {
            let (answer, answered) = oneshot::channel();
            if requests.send(Request::Close(answer)).is_ok() {
                let closing =
                    self.background.wait(async { tokio::time::timeout(CLOSING_MAX, answered).await });
                if let Ok(Ok(Err(error))) = closing {
                    tracing::warn!("{error}");
                }
            }
        }
    }
}
