//! `Store`: a handle to an open store. Its public calls are the maintenance, and the rest of the crate reads
//! and writes through it.
//!
//! - A read takes a [`RowView`] of the published state, and involves neither the committer nor the refresher.
//! - A write is a [`Job`] for the committer, which answers on a oneshot channel. A commit first waits in its
//!   caller for the turns on its keys, and for space in the committer's queue.
//!
//! Invariant: dropping the last handle closes the store and ends its threads.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::TryStreamExt as _;
use pentad_keyspace::turns::{self, Claim};
use pentad_keyspace::{Batch, Lookup, Outcome, Turn};
use tokio::sync::{Mutex, Semaphore, mpsc, oneshot, watch};

use super::batch;
use super::deadlines::ExpiredCounts;
use super::layout::{Indexes, Space, State};
use super::queue::{Answer, Job, Submitted, WAITING_BYTES_MAX, ticket_for};
use super::refresher;
use super::source::Published;
use super::stream::{Stream, StreamContext};
use super::unindexed::Unindexed;
use super::view::RowView;
use super::writer::searched_hash;
use crate::background::{Around, Background, Threads};
use crate::claims::Hold;
use crate::clock::Clock;
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::Limits;
use crate::warning::warning;

/// How long dropping the last handle waits for the store to close.
const CLOSING_MAX: Duration = Duration::from_secs(30);

/// The maintenance of an open store. Clones share the store. All methods block.
///
/// Reads and writes go through [the keyspace](crate::ObjectBackend::keyspace).
#[derive(Clone)]
pub struct Store {
    shared: Arc<Shared>,
}

/// The result of [`Store::compact`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Compacted {
    /// The tables in use before.
    pub tables_before: u64,
    /// The tables in use afterwards.
    pub tables_after: u64,
    /// The size of all objects before, including unused ones.
    pub bytes_before: u64,
    /// The size of all objects afterwards.
    pub bytes_after: u64,
}

/// How a compaction treats the tables that it has replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplacedTables {
    /// Deletes them at once.
    Delete,
    /// Leaves them to running reads, until their usual collection.
    Keep,
}

/// The state that all clones of a [`Store`] share.
struct Shared {
    location: Location,
    id: String,
    limits: Limits,
    side: Side,
    published: watch::Receiver<Published>,
    clock: Clock,
    /// Serves the views' reads by hash while the store has no indexes.
    unindexed: Arc<Unindexed>,
    /// The views' last count of the expired entries.
    expired: Arc<Mutex<ExpiredCounts>>,
    /// One permit for each free byte of the committer's queue.
    queue_capacity: Arc<Semaphore>,
    is_closed: AtomicBool,
    /// The result of the first close, which later calls repeat.
    close_result: OnceLock<Result<()>>,
    background: Background,
    /// Owns the runtime behind `background`.
    _threads: Threads,
}

/// The parts of a store that its open has started.
pub(super) struct Opened {
    pub(super) side: Side,
    pub(super) published: watch::Receiver<Published>,
    pub(super) clock: Clock,
}

/// Whether a store was opened for writing or reading.
pub(super) enum Side {
    Writer { requests: mpsc::UnboundedSender<Job>, streams: StreamContext, turns: turns::Queue, hold: Hold },
    Reader { requests: mpsc::UnboundedSender<refresher::Request> },
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").field("url", &self.url()).finish_non_exhaustive()
    }
}

impl Store {
    pub(super) fn new(
        location: Location,
        id: String,
        limits: Limits,
        threads: Threads,
        opened: Opened,
    ) -> Self {
        let Opened { side, published, clock } = opened;
        let background = threads.background.clone();
        // The sender is weak, so that it does not keep the committer alive.
        let committer = match &side {
            Side::Writer { requests, .. } => Some(requests.downgrade()),
            Side::Reader { .. } => None,
        };
        let unindexed = Arc::new(Unindexed::new(committer));
        let shared = Shared {
            location,
            id,
            limits,
            side,
            published,
            clock,
            unindexed,
            expired: Arc::default(),
            queue_capacity: Arc::new(Semaphore::new(WAITING_BYTES_MAX as usize)),
            is_closed: AtomicBool::new(false),
            close_result: OnceLock::new(),
            background,
            _threads: threads,
        };
        Self { shared: Arc::new(shared) }
    }

    pub(crate) fn url(&self) -> &str {
        &self.shared.location.name
    }

    /// An identifier that is equal for the writer and the readers of one store.
    pub(crate) fn id(&self) -> &str {
        &self.shared.id
    }

    pub(crate) fn limits(&self) -> Limits {
        self.shared.limits
    }

    pub(crate) fn is_writer(&self) -> bool {
        matches!(self.shared.side, Side::Writer { .. })
    }

    /// Runs a future of this store on the calling thread.
    pub(crate) fn wait<F: Future>(&self, future: F) -> F::Output {
        self.shared.background.wait(future)
    }

    /// A future or a stream of this store that any executor can poll.
    pub(crate) fn around<F>(&self, inner: F) -> Around<F> {
        self.shared.background.around(inner)
    }

    fn closed(&self) -> Error {
        Error::new(ErrorKind::Closed, format!("{} is closed", self.url()))
    }

    pub(crate) fn read_only(&self) -> Error {
        Error::new(ErrorKind::ReadOnly, format!("{} was opened for reading only", self.url()))
    }

    pub(crate) fn check_open(&self) -> Result<()> {
        if self.shared.is_closed.load(Ordering::Acquire) { Err(self.closed()) } else { Ok(()) }
    }

    /// The claim of a writer; `None` in a reader.
    pub(crate) fn hold(&self) -> Option<&Hold> {
        if let Side::Writer { hold, .. } = &self.shared.side { Some(hold) } else { None }
    }

    /// Fails in a writer that may have lost the store, because its state may be old.
    pub(crate) async fn confirm_claim(&self) -> Result<()> {
        let Some(hold) = self.hold() else { return Ok(()) };
        self.check_open()?;
        hold.confirm().await
    }

    /// The main keyspace at the last visible commit. A read calls `confirm_claim` first, and a linearizable one
    /// also `catch_up`. Fails if the last refresh of a reader has failed.
    pub(crate) fn view(&self) -> Result<RowView> {
        self.check_open()?;
        let Published { rows, state, failure, .. } = self.shared.published.borrow().clone();
        let now_ns = self.shared.clock.now_ns().max(state.time_ns);
        if let Some(failure) = failure {
            return Err(failure);
        }
        let unindexed = Arc::clone(&self.shared.unindexed);
        let expired = Arc::clone(&self.shared.expired);
        Ok(RowView { rows, state, now_ns, space: Space::OWN, unindexed, expired })
    }

    /// Makes every commit visible that is in the object store now, for a linearizable read.
    ///
    /// A reader refreshes. A writer waits for its running write, because readers may see that write already.
    /// If `only` lists the lookups of the read, the writer does not wait for a write that cannot affect them.
    pub(crate) async fn catch_up(&self, only: Option<&[Lookup<'_>]>) -> Result<()> {
        if let Side::Reader { requests } = &self.shared.side {
            return self.send_request(requests, refresher::Request::CatchUp).await;
        }
        self.check_open()?;
        let writes_before = {
            let published = self.shared.published.borrow();
            let Some(write) = &published.in_flight else { return Ok(()) };
            if only.is_some_and(|lookups| !write.affects(lookups)) {
                return Ok(());
            }
            published.state.writes
        };
        self.await_write_in_flight(writes_before).await
    }

    /// Waits until the write that follows the first `writes_before` writes is published, or has failed.
    async fn await_write_in_flight(&self, writes_before: u64) -> Result<()> {
        let mut published = self.shared.published.clone();
        loop {
            // The block releases the lock of the channel before the wait.
            {
                let current = published.borrow_and_update();
                if current.state.writes != writes_before {
                    return Ok(());
                }
                let Some(write) = &current.in_flight else { return Ok(()) };
                if let Some(error) = &write.failure {
                    return Err(error.clone());
                }
            }
            self.around(published.changed()).await.map_err(|_| self.closed())?;
        }
    }

    /// Returns when the visible state is no longer `seen`, or a refresh has failed. Fails when a writer loses the store.
    pub(crate) async fn changed(&self, seen: State) -> Result<()> {
        let mut published = self.shared.published.clone();
        let changed = async {
            let changed = published.wait_for(|now| now.state != seen || now.failure.is_some()).await;
            changed.map(drop).map_err(|_| self.closed())
        };
        let Some(hold) = self.hold() else { return changed.await };
        tokio::select! {
            biased;
            changed = changed => changed,
            error = hold.lost() => Err(error),
        }
    }

    /// Sends a request to the background task immediately. `request` builds it from the sender for the
    /// answer, and the future returns that answer.
    fn send_request<T, R, F: FnOnce(Answer<T>) -> R>(
        &self,
        requests: &mpsc::UnboundedSender<R>,
        request: F,
    ) -> impl Future<Output = Result<T>> + use<T, R, F> {
        let (answer, answered) = oneshot::channel();
        // A closed channel drops the request, and with it the sender of the answer.
        let _closed = requests.send(request(answer));
        let closed = self.closed();
        self.around(async move { answered.await.unwrap_or(Err(closed)) })
    }

    /// Sends a job to the committer immediately. The future returns the answer.
    pub(super) fn send_job<T, F: FnOnce(Answer<T>) -> Job>(
        &self,
        job: F,
    ) -> impl Future<Output = Result<T>> + use<T, F> {
        let sent = match &self.shared.side {
            Side::Writer { requests, .. } => Ok(self.send_request(requests, job)),
            Side::Reader { .. } => Err(self.read_only()),
        };
        async move { sent?.await }
    }

    /// Commits a batch that begins in the namespace `space`, whose name is `name`.
    ///
    /// The batch first waits for the turns on its keys, and for capacity in the committer's queue. So callers
    /// that give up on a slow service leave a bounded amount of memory behind.
    pub(crate) async fn commit_in(&self, space: Space, name: &str, mut batch: Batch) -> Result<Outcome> {
        let turns = self.turns().ok_or_else(|| self.read_only())?;
        // A batch beyond a limit is refused before it waits for anything.
        batch::check(&batch, &self.shared.limits)?;
        // A commit that changes nothing meets no fence, and its outcome is a read.
        self.confirm_claim().await?;
        // A step that must find the keys with a hash needs the index by hash.
        if batch.steps.iter().any(|step| searched_hash(step, batch.merges_hashes).is_some()) {
            self.await_indexes().await?;
        }
        // A batch that is larger than the whole queue asks for all of its capacity, and so waits alone.
        let bytes = u32::try_from(batch::weight(&batch)).unwrap_or(u32::MAX).min(WAITING_BYTES_MAX);
        let ticket = ticket_for(turns, name, &mut batch);
        // An impatient batch fails, rather than wait for a long exclusive transaction.
        if batch.is_impatient {
            ticket.make_impatient();
        }
        ticket.ready().await;
        if ticket.is_turned_away() {
            return Err(Error::new(ErrorKind::Unavailable, turns::TURNED_AWAY));
        }
        let capacity = Arc::clone(&self.shared.queue_capacity);
        let permit = self.around(capacity.acquire_many_owned(bytes)).await.map_err(|_| self.closed())?;
        self.send_job(|answer| Job::Commit(Submitted { space, batch, answer, _queue_permit: permit, ticket }))
            .await
    }

    /// The queue of turns; `None` in a reader.
    fn turns(&self) -> Option<&turns::Queue> {
        if let Side::Writer { turns, .. } = &self.shared.side { Some(turns) } else { None }
    }

    /// Waits for a turn on the keys of `claim`. `None` in a reader, if the queue of turns grants none, or if
    /// an exclusive turn was lost before this call returns.
    pub(crate) async fn turn(&self, claim: &Claim) -> Option<Turn> {
        let ticket = self.turns()?.turn(claim)?;
        ticket.ready().await;
        if claim.is_exclusive() && !ticket.is_intact() {
            return None;
        }
        Some(Turn { id: ticket.id(), guard: Box::new(ticket) })
    }

    /// The namespace `name`, which is created if it is missing.
    pub(crate) async fn create_namespace(&self, name: String) -> Result<Space> {
        self.send_job(|answer| Job::CreateNamespace(name, answer)).await
    }

    /// The last visible commit.
    pub(crate) fn sequence(&self) -> u64 {
        self.shared.published.borrow().state.sequence
    }

    pub(crate) fn stream(&self) -> Result<Stream> {
        match &self.shared.side {
            Side::Writer { streams, .. } => self.check_open().map(|()| Stream::new(streams.clone())),
            Side::Reader { .. } => Err(self.read_only()),
        }
    }

    /// Drops the commits below `before` from the batch log, and returns their number.
    ///
    /// # Errors
    ///
    /// If this program is not the writer, or if the object store fails.
    pub fn prune(&self, before: u64) -> Result<u64> {
        self.wait(self.submit_prune(before))
    }

    pub(crate) async fn submit_prune(&self, before: u64) -> Result<u64> {
        self.send_job(|answer| Job::Prune(before, answer)).await
    }

    /// Makes all earlier commits durable.
    pub(crate) async fn submit_sync(&self) -> Result<()> {
        self.send_job(Job::Sync).await?;
        self.confirm_claim().await
    }

    /// Builds the indexes by hash and by age, unless the store has them. Commits continue meanwhile.
    ///
    /// The writer builds them by itself when it first needs them. Call this if only readers look up hashes:
    /// without the indexes, each reader scans the keys, and keeps them in memory.
    ///
    /// # Errors
    ///
    /// As [`Store::prune`]. No error changes an entry.
    pub fn build_indexes(&self) -> Result<()> {
        self.wait(self.await_indexes())?;
        self.wait(self.submit_sync())
    }

    /// Drives the build of the indexes, one step for each job, until they are complete.
    async fn await_indexes(&self) -> Result<()> {
        while self.view()?.state.indexes != Indexes::Complete {
            self.send_job(Job::Index).await?;
        }
        Ok(())
    }

    /// Rewrites all tables without overwritten, deleted and expired entries, and deletes the unused objects
    /// at once. Raises the store to the newest format, which older versions refuse.
    ///
    /// Commits continue meanwhile. A running read of the writer can fail, and so can the reads of an
    /// [`open_snapshot`](crate::ObjectOptions::open_snapshot). Other readers keep their tables.
    ///
    /// # Errors
    ///
    /// As [`Store::prune`], and if a table is damaged. No error changes an entry.
    pub fn compact(&self) -> Result<Compacted> {
        self.compact_tables(ReplacedTables::Delete)
    }

    /// Merges all tables. If the replaced tables are kept, the reported sizes cover only the current tables.
    pub(crate) fn compact_tables(&self, replaced: ReplacedTables) -> Result<Compacted> {
        let Side::Writer { streams: StreamContext { db, maintenance, .. }, .. } = &self.shared.side else {
            return Err(self.read_only());
        };
        let count_tables = || db.manifest().all_sst_views().count() as u64;
        let count_bytes = async || match replaced {
            ReplacedTables::Delete => self.object_bytes().await,
            ReplacedTables::Keep => Ok(db.manifest().all_sst_views().map(|view| view.estimate_size()).sum()),
        };
        self.wait(async {
            // If only tables count, the newest rows must be in a table before the first measurement.
            if replaced == ReplacedTables::Keep {
                maintenance.flush(db).await?;
            }
            let tables_before = count_tables();
            let bytes_before = count_bytes().await?;

            // The upgrade comes first, so that the merge writes tables of the newest format. The sweep
            // deletes the expired entries, and the flush puts these deletes into the merge.
            self.send_job(Job::Upgrade).await?;
            self.send_job(Job::Sweep).await?;
            maintenance.flush(db).await?;
            maintenance.merge_all(db).await?;

            // SlateDB collects only objects that are older than the last flush, so a tiny write and another
            // flush follow. The sweep makes that write. It also waits for a running commit, which may still
            // read the replaced tables.
            self.send_job(Job::Sweep).await?;
            maintenance.flush(db).await?;
            if replaced == ReplacedTables::Delete {
                maintenance.reclaim(db).await?;
            }
            let bytes_after = count_bytes().await?;
            Ok(Compacted { tables_before, tables_after: count_tables(), bytes_before, bytes_after })
        })
    }

    /// The size of all objects of the store, including unused ones.
    pub(crate) async fn object_bytes(&self) -> Result<u64> {
        let Location { objects, prefix, name, .. } = &self.shared.location;
        let total = objects.list(Some(prefix)).try_fold(0, async |sum, object| Ok(sum + object.size)).await;
        total.map_err(|error| error::of_request(format!("cannot list the objects of {name}"), &error))
    }

    /// Finishes pending commits, writes everything to the object store, and closes the store.
    ///
    /// Later calls through any handle fail. Values that were read remain valid. A second call returns the
    /// result of the first.
    ///
    /// A writer waits until a running merge of tables ends or records its progress, which it does every ten
    /// seconds.
    ///
    /// # Errors
    ///
    /// If something could not be written. Commits with [`Durability::Disk`](crate::Durability::Disk) are not
    /// affected.
    pub fn close(&self) -> Result<()> {
        self.shared.is_closed.store(true, Ordering::Release);
        let close = || match &self.shared.side {
            Side::Writer { .. } => self.wait(self.send_job(Job::Close)),
            Side::Reader { requests } => self.wait(self.send_request(requests, refresher::Request::Close)),
        };
        self.shared.close_result.get_or_init(close).clone()
    }
}

impl Drop for Shared {
    /// Closes a writer that is still open. A reader just stops with its threads, and its checkpoints in
    /// SlateDB expire by themselves.
    fn drop(&mut self) {
        let Side::Writer { requests, .. } = &self.side else { return };
        if self.is_closed.load(Ordering::Acquire) {
            return;
        }
        let (answer, answered) = oneshot::channel();
        if requests.send(Job::Close(answer)).is_err() {
            return;
        }
        let timed = self.background.wait(async { tokio::time::timeout(CLOSING_MAX, answered).await });
        match timed {
            Ok(Ok(Err(error))) => warning!("{error}"),
            Err(_elapsed) => warning!("{} did not close within {CLOSING_MAX:?}", self.location.name),
            // The store is closed, or its committer had ended before.
            Ok(Ok(Ok(())) | Err(_)) => {}
        }
    }
}
