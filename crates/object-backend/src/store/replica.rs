//! `Replica`: a reader of SlateDB that polls for new commits only on request. A store that was opened for
//! reading keeps several replicas. A backup or a verification opens one.
//!
//! SlateDB has neither snapshots of readers nor a call for a refresh. Its reader runs a loop: it sleeps until
//! the next tick of its clock, and then refreshes. So a replica gives the reader a clock that ticks on
//! request:
//!
//! 1. [`Replica::refresh`] sends a [`TickRequest`] to the clock.
//! 2. The sleep of the clock ends, and the reader refreshes.
//! 3. The reader sleeps again. This shows that the refresh is over, so the clock answers the request.
//!
//! Each replica has its own copy of the commits that are not in tables yet.
//!
//! Invariant: the rows of a replica change only during [`Replica::refresh`].

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use chrono::{DateTime, Utc};
use futures_util::future::{BoxFuture, Either, select};
use slatedb::config::DbReaderOptions;
use slatedb::{DbReader, DbReaderMode};
use slatedb_common::clock::{SystemClock, SystemClockTicker};
use tokio::sync::{Mutex, mpsc, oneshot};

use super::block_cache::BlockCache;
use super::boundary::Boundary;
use super::layout::State;
use super::open::{CACHE_ID, disk_cache};
use super::refresher::checkpoint_lifetime;
use super::source::{Published, Source};
use super::table_clock::TableClock;
use super::wal::Wal;
use super::watchdog::{RETRIES, Watchdog};
use super::{builders, reading};
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::ObjectOptions;

/// Opens the replicas of one store. They share a cache.
pub(super) struct Opener {
    pub(super) location: Location,
    pub(super) options: DbReaderOptions,
    /// `ManagedCheckpoint` writes a checkpoint, which keeps the replica's tables from being deleted.
    /// `FollowLatest` writes nothing.
    mode: DbReaderMode,
    cache: Arc<BlockCache>,
}

impl Opener {
    pub(super) fn new(location: &Location, options: &ObjectOptions) -> Self {
        Self {
            location: location.clone(),
            options: DbReaderOptions {
                manifest_poll_interval: options.refresh,
                checkpoint_lifetime: checkpoint_lifetime(options.refresh),
                object_store_cache_options: disk_cache(options.disk_cache.as_ref()),
                object_store_max_retries: Some(RETRIES),
                ..DbReaderOptions::default()
            },
            mode: if options.follows { DbReaderMode::ManagedCheckpoint } else { DbReaderMode::FollowLatest },
            cache: Arc::new(BlockCache::new(options.cache_bytes)),
        }
    }

    /// An opener whose replicas write nothing, and have no cache on a disk.
    pub(super) fn fixed(location: &Location) -> Self {
        Self::new(location, &ObjectOptions { follows: false, ..ObjectOptions::new() })
    }

    /// A replica at the last durable commit. If the newest manifests are lost, the error says so.
    pub(super) async fn open(&self) -> Result<Replica> {
        Boundary::MANIFESTS.explain(&self.location, Box::pin(self.open_with_retry())).await
    }

    /// Opens a replica. Apparent damage can be a race with the writer, and gets a second attempt.
    async fn open_with_retry(&self) -> Result<Replica> {
        match self.try_open().await {
            Err(error) if error.kind() == ErrorKind::Damaged => {}
            opened => return opened,
        }
        let has_manifest = Wal::new(&self.location).check_manifest().await?;
        if !has_manifest {
            let text = format!("there is no store at {}: its creation is unfinished", self.location.name);
            return Err(Error::new(ErrorKind::StoreNotFound, text));
        }
        // The writer may have collected the objects of the manifest that the first attempt read.
        self.try_open().await
    }

    async fn try_open(&self) -> Result<Replica> {
        let wal = Arc::new(Wal::new(&self.location));
        let Location { prefix, name, .. } = &self.location;
        let watchdog = Watchdog::new(&self.location, Duration::ZERO);
        let (ticks, requests) = mpsc::unbounded_channel();
        let queue = TickQueue { requests, unanswered: None };
        let clock = OnRequest { machine: TableClock::default(), ticks: Ticks(Mutex::new(queue)) };
        let rows = builders::reader(prefix, Arc::new(watchdog.clone()))?
            .with_reader_mode(self.mode)
            .with_wal_reader(wal.clone())
            .with_system_clock(Arc::new(clock))
            .with_options(self.options.clone())
            .with_db_cache(self.cache.clone(), CACHE_ID)
            .build()
            .await
            .map_err(|error| error::of_slate(format!("cannot open {name} for reading"), &error))?;
        let rows = Arc::new(rows);
        let name = Arc::clone(name);
        let replica =
            Replica { rows, wal, watchdog, name, ticks, state: State::empty(), refreshed: SystemTime::now() };
        replica.read_state().await
    }
}

pub(super) struct Replica {
    /// Each view of the replica holds a clone.
    pub(super) rows: Arc<DbReader>,
    /// Reads SlateDB's write-ahead log for `rows`, and knows how far it has been replayed.
    pub(super) wal: Arc<Wal>,
    /// The object store of `rows`. It knows the newest manifest that SlateDB has read.
    pub(super) watchdog: Watchdog,
    /// The name of the store in messages.
    name: Arc<str>,
    ticks: mpsc::UnboundedSender<TickRequest>,
    /// The counters of the store in `rows`.
    pub(super) state: State,
    /// When the replica was opened or last refreshed. Its checkpoint expires by the wall clock, also while the
    /// machine is suspended.
    pub(super) refreshed: SystemTime,
}

impl Replica {
    /// The rows and counters of the replica, for views.
    pub(super) fn published(&self) -> Published {
        Published {
            rows: Source::Reader(Arc::clone(&self.rows)),
            state: self.state,
            failure: None,
            in_flight: None,
        }
    }

    /// The time since the open or the last refresh. If the clock was set back, the replica counts as old.
    pub(super) fn age(&self) -> Duration {
        self.refreshed.elapsed().unwrap_or(Duration::MAX)
    }

    /// Whether no view refers to its rows.
    pub(super) fn is_free(&self) -> bool {
        Arc::strong_count(&self.rows) == 1
    }

    /// Advances a free replica to the last durable commit. An error closes it.
    pub(super) async fn refresh(self) -> Result<Self> {
        let (tick, finished) = oneshot::channel();
        let mut status = self.rows.subscribe();
        let stopped = pin!(async { _ = status.wait_for(|status| status.close_reason.is_some()).await });
        let is_requested = self.ticks.send(tick).is_ok();
        if is_requested {
            let has_refreshed = matches!(select(finished, stopped).await, Either::Left((Ok(()), _)));
            if has_refreshed {
                return self.read_state().await;
            }
        }
        // The reader has stopped. If an error has stopped it, its close returns that error.
        let error_context = format!("cannot poll for new commits in {}", self.name);
        Err(match self.rows.close().await {
            Err(error) => error::of_slate(error_context, &error),
            Ok(()) => Error::new(ErrorKind::Unavailable, format!("{error_context}: the reader has stopped")),
        })
    }

    /// Reads the counters from the rows, and notes the time. An error closes the replica.
    async fn read_state(self) -> Result<Self> {
        match reading::state(&*self.rows).await {
            Ok(state) => Ok(Self { state, refreshed: SystemTime::now(), ..self }),
            Err(error) => {
                self.discard().await;
                Err(error)
            }
        }
    }

    /// Closes the replica, and releases the tables that it has marked as used.
    pub(super) async fn close(self) -> Result<()> {
        self.rows
            .close()
            .await
            .map_err(|error| error::of_slate(format!("cannot close {}", self.name), &error))
    }

    /// Closes the replica, and only logs a failure. The checkpoint then expires by itself.
    pub(super) async fn discard(self) {
        if let Err(error) = self.close().await {
            tracing::debug!("{error}");
        }
    }
}

/// A request for a tick. The clock answers on this channel when the refresh after that tick has ended.
type TickRequest = oneshot::Sender<()>;

/// The clock that SlateDB's reader gets. Its ticker ticks on request. The time and the sleeps between retries
/// are those of the machine.
#[derive(Debug)]
struct OnRequest {
    machine: TableClock,
    ticks: Ticks,
}

impl SystemClock for OnRequest {
    fn now(&self) -> DateTime<Utc> {
        self.machine.now()
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()> {
        self.machine.sleep(duration)
    }

    fn ticker(&self, duration: Duration) -> SystemClockTicker<'_> {
        self.ticks.ticker(duration)
    }
}

/// The clock behind the ticker. SlateDB's ticker calls `sleep` for each tick, and this sleep lasts until the
/// next request.
struct Ticks(Mutex<TickQueue>);

struct TickQueue {
    requests: mpsc::UnboundedReceiver<TickRequest>,
    /// The request whose refresh is running. The next sleep answers it.
    unanswered: Option<TickRequest>,
}

impl fmt::Debug for Ticks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ticks").finish_non_exhaustive()
    }
}

impl SystemClock for Ticks {
    fn now(&self) -> DateTime<Utc> {
        DateTime::UNIX_EPOCH
    }

    fn sleep(&self, _: Duration) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let TickQueue { requests, unanswered } = &mut *self.0.lock().await;
            if let Some(tick) = unanswered.take() {
                let _nobody_waits = tick.send(());
            }
            *unanswered = requests.recv().await;
            // The replica is gone, so the clock never ticks again.
            if unanswered.is_none() {
                std::future::pending::<()>().await;
            }
        })
    }

    fn ticker(&self, duration: Duration) -> SystemClockTicker<'_> {
        SystemClockTicker::new(self, duration)
    }
}
