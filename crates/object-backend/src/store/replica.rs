//! `Replica`: a reader of SlateDB that polls for new commits only on request.
//!
//! A reader keeps two copies of the commits that are not in tables yet. Its snapshots can hold up to 32
//! different commits, and each takes one more copy.
//!
//! Invariant: its rows change only during [`Replica::refresh`].
//!
//! SlateDB has neither snapshots of readers nor a call for a refresh. A reader refreshes at each tick of its clock, and
//! waits for the next tick when it has finished. So the clock here ticks on request, and reports that wait.

use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use chrono::{DateTime, Utc};
use futures_util::future::{BoxFuture, Either, select};
use slatedb::config::DbReaderOptions;
use slatedb::{DbReader, DbReaderMode};
use slatedb_common::clock::{DefaultSystemClock, SystemClock, SystemClockTicker};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::time::Instant;

use super::block_cache::BlockCache;
use super::boundary::Boundary;
use super::layout::State;
use super::open::disk_cache;
use super::reading;
use super::refresher::checkpoint_lifetime;
use super::source::{Published, Source};
use super::wal::Wal;
use super::watchdog::{RETRIES, Watchdog};
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::ObjectOptions;

/// Opens the replicas of one store. They share a cache.
pub(super) struct Opener {
    pub(super) location: Location,
    pub(super) options: DbReaderOptions,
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

    /// A replica at the last durable commit.
    pub(super) async fn open(&self) -> Result<Replica> {
        Boundary::MANIFESTS.explain(&self.location, Box::pin(self.open_with_retry())).await
    }

    async fn open_with_retry(&self) -> Result<Replica> {
        match self.try_open().await {
            Err(error) if error.kind() == ErrorKind::Damaged => {}
            opened => return opened,
        }
        if !Wal::new(&self.location).check_manifest().await? {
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
        let queue = TickQueue { requests, served: None };
        let clock = OnRequest { machine: DefaultSystemClock::new(), ticks: Ticks(Mutex::new(queue)) };
        let rows = DbReader::builder(prefix.clone(), Arc::new(watchdog.clone()))
            .with_reader_mode(self.mode)
            .with_wal_reader(wal.clone())
            .with_system_clock(Arc::new(clock))
            .with_options(self.options.clone())
            .with_db_cache(self.cache.clone(), 0)
            .build()
            .await
            .map_err(|error| Error::slate(format!("cannot open {name} for reading"), &error))?;
        let rows = Arc::new(rows);
        let name = Arc::clone(name);
        Replica { rows, wal, watchdog, name, ticks, state: State::empty(), refreshed: Instant::now() }
            .with_state()
            .await
    }
}

pub(super) struct Replica {
    pub(super) rows: Arc<DbReader>,
    pub(super) wal: Arc<Wal>,
    pub(super) watchdog: Watchdog,
    name: Arc<str>,
    ticks: mpsc::UnboundedSender<Tick>,
    pub(super) state: State,
    pub(super) refreshed: Instant,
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
        if is_requested && matches!(select(finished, stopped).await, Either::Left((Ok(()), _))) {
            return self.with_state().await;
        }
        let doing = format!("cannot poll for new commits in {}", self.name);
        Err(match self.rows.close().await {
            Err(error) => Error::slate(doing, &error),
            Ok(()) => Error::new(ErrorKind::Unavailable, format!("{doing}: the reader has stopped")),
        })
    }

    async fn with_state(self) -> Result<Self> {
        match reading::state(&*self.rows).await {
            Ok(state) => Ok(Self { state, refreshed: Instant::now(), ..self }),
            Err(error) => {
                self.discard().await;
                Err(error)
            }
        }
    }

    /// Closes the replica, and releases the tables that it has marked as used.
    pub(super) async fn close(self) -> Result<()> {
        self.rows.close().await.map_err(|error| Error::slate(format!("cannot close {}", self.name), &error))
    }

    /// Closes the replica, and only logs a failure. The checkpoint then expires by itself.
    pub(super) async fn discard(self) {
        if let Err(error) = self.close().await {
            tracing::debug!("{error}");
        }
    }
}

/// A request for a tick, with the channel for the end of its refresh.
type Tick = oneshot::Sender<()>;

/// The clock of the machine, with ticks on request. Retries still sleep by the machine's time.
#[derive(Debug)]
struct OnRequest {
    machine: DefaultSystemClock,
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

/// A clock whose sleep lasts until the next request for a tick. The sleep after that answers the request.
struct Ticks(Mutex<TickQueue>);

struct TickQueue {
    requests: mpsc::UnboundedReceiver<Tick>,
    /// The request that the last tick has served.
    served: Option<Tick>,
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
            let TickQueue { requests, served } = &mut *self.0.lock().await;
            if let Some(tick) = served.take() {
                let _nobody_waits = tick.send(());
            }
            *served = requests.recv().await;
            if served.is_none() {
                std::future::pending::<()>().await;
            }
        })
    }

    fn ticker(&self, duration: Duration) -> SystemClockTicker<'_> {
        SystemClockTicker::new(self, duration)
    }
}
