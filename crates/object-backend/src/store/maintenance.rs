//! `Maintenance`: the background work of a writer. It flushes the log to tables, compacts, and collects garbage.
//!
//! The parts of SlateDB's compactor poll each other through the object store. So the compactor runs only while it has
//! work, and an idle writer sends almost no requests.
//!
//! Invariants: a writer runs one compactor at a time. The garbage collector uses the clock of the machine, because a
//! clock that is ahead would expire the checkpoints of readers.

use std::collections::HashSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::FutureExt as _;
use slatedb::admin::Admin;
use slatedb::config::{
    CompactionWorkerOptions, CompactorOptions, CompressionCodec, FlushOptions, FlushType,
    GarbageCollectorDirectoryOptions, GarbageCollectorOptions, SizeTieredCompactionSchedulerOptions,
};
use slatedb::{CompactorBuilder, Db, DbStatus, GarbageCollectorBuilder, VersionedManifest};
use slatedb_common::clock::SystemClock as _;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use super::boundary::Boundary;
use super::compression::BoundedRatio;
use super::layout::FORMAT;
use super::merge_progress::MergeProgress;
use super::scheduler::{Merge, Scheduler};
use super::table_clock::TableClock;
use super::watchdog::{RETRIES, Watchdog};
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::ObjectOptions;
use crate::warning::warning;

/// The log is flushed to a table at this length. Each object costs an opening reader two requests.
const LOG_OBJECTS_MAX: u32 = 64;
/// Every table has a filter. Then a lookup of another key costs one request for that table, not two.
pub(super) const FILTER_KEYS_MIN: u32 = 1;
/// The size of a table that compaction writes.
const COMPACTED_TABLE_BYTES: usize = 32 << 20;
/// With two compactions, a long one does not hold up new tables. Each further one costs memory.
const COMPACTIONS_MAX: usize = 2;
/// How long the checkpoint of a compaction keeps the replaced tables. The checkpoints of readers live longer.
const REPLACED_LIFETIME: Duration = Duration::from_secs(900);
/// The age at which unused objects may go.
const UNUSED_AGE: Duration = Duration::from_secs(300);
const COLLECTION_INTERVAL: Duration = Duration::from_secs(600);
/// One of this many writers collects garbage at once, for stores that have only short-lived writers.
const WRITERS_PER_COLLECTION: u64 = 16;
/// How long a closing writer waits for any running work. A later writer continues it.
const GRACE: Duration = Duration::from_secs(2);
/// How long a closing writer waits after [`GRACE`] for a merge that neither ends nor records progress. If merges keep
/// failing, every close waits this long.
const MERGE_WAIT_MAX: Duration = Duration::from_secs(60).saturating_sub(GRACE);
const PROGRESS_POLL: Duration = Duration::from_millis(500);
/// An open that takes longer may be waiting for a compaction.
const SLOW_OPEN: Duration = Duration::from_secs(10);

pub(super) struct Maintenance {
    /// The location behind the watchdog.
    pub(super) location: Location,
    pub(super) watchdog: Watchdog,
    pub(super) clock: Arc<TableClock>,
    poll_interval: Duration,
    waits_for_merges: bool,
    /// The time of `clock` before this writer's first merge.
    opened_ms: AtomicI64,
    codec: OnceLock<CompressionCodec>,
    db: OnceLock<Db>,
    compacting: Mutex<()>,
    collecting: Mutex<()>,
    is_stopped: watch::Sender<bool>,
}

impl Maintenance {
    pub(super) fn new(location: &Location, options: &ObjectOptions) -> Arc<Self> {
        let watchdog = Watchdog::new(location, options.patience);
        Arc::new(Self {
            location: Location { objects: Arc::new(watchdog.clone()), ..location.clone() },
            watchdog,
            clock: Arc::default(),
            poll_interval: options.refresh,
            // A merge begins at a poll, so a short writer with rare polls leaves it alone.
            waits_for_merges: !options.is_served && options.refresh <= GRACE,
            opened_ms: AtomicI64::default(),
            codec: OnceLock::new(),
            db: OnceLock::new(),
            compacting: Mutex::default(),
            collecting: Mutex::default(),
            is_stopped: watch::Sender::default(),
        })
    }

    /// Compresses later tables if `format` allows it.
    pub(super) fn use_format(&self, format: u8) {
        if format == FORMAT {
            self.codec.get_or_init(|| CompressionCodec::Lz4);
        }
    }

    pub(super) fn codec(&self) -> Option<CompressionCodec> {
        self.codec.get().copied()
    }

    /// SlateDB's interface for administration. It retries without end, so its calls need the watchdog.
    pub(super) fn admin(&self) -> Admin {
        Admin::builder(self.location.prefix.clone(), Arc::clone(&self.location.objects)).build()
    }

    /// Waits for `opening`, and starts the work on its database.
    pub(super) async fn start(self: &Arc<Self>, opening: impl Future<Output = Result<Db>>) -> Result<Db> {
        self.opened_ms.store(self.clock.now().timestamp_millis(), Ordering::Relaxed);
        let mut opening = Box::pin(opening);
        let db = loop {
            if let Ok(opened) = timeout(SLOW_OPEN, &mut opening).await {
                break opened?;
            }
            // The replay of a long log blocks while the first level of tables is full.
            if self.compacting.try_lock().is_ok() {
                let this = Arc::clone(self);
                tokio::spawn(async move { this.report(this.merge(Merge::Tiered).await) });
            }
        };
        let this = Arc::clone(self);
        let opened = self.db.get_or_init(|| db).clone();
        let db = opened.clone();
        let status = opened.subscribe();
        tokio::spawn(async move {
            tokio::join!(
                this.keep_log_short(&db, status),
                this.keep_tables_few(&db),
                this.keep_collecting(&db)
            );
        });
        Ok(opened)
    }

    /// Closes the database, and ends the work.
    pub(super) async fn close(&self, db: &Db) -> Result<()> {
        // A lost key object must come back even if the close fails or stalls.
        let (mended, closed) = tokio::join!(self.mend_key(), self.close_database(db));
        closed.and(mended)?;
        // It may also get lost while the close waits for a compaction.
        self.mend_key().await
    }

    async fn close_database(&self, db: &Db) -> Result<()> {
        let doing = format!("cannot close {}", self.location.name);
        // The last flush may have to wait for a compaction, and a closing database sees its result late.
        if db.status().close_reason.is_none() && is_compaction_due(&db.manifest()) {
            self.report(self.flush(db).await);
        }
        let closed = self.watchdog.call(&doing, db.close()).await;
        if timeout(GRACE, self.idle()).await.is_err() && closed.is_ok() && self.waits_for_merges {
            self.report(self.wait_for_merges().await);
        }
        closed.and(self.stop().await)
    }

    /// Puts a lost key object back, because this process may hold the last copy of the data key.
    async fn mend_key(&self) -> Result<()> {
        let Some(encrypted) = &self.location.encrypted else { return Ok(()) };
        encrypted.mend_key().await
    }

    /// Waits until neither a compactor nor a collector runs.
    async fn idle(&self) {
        let _compacting = self.compacting.lock().await;
        let _collecting = self.collecting.lock().await;
    }

    /// Waits until the running merges have ended, or have recorded progress for the next writer.
    async fn wait_for_merges(&self) -> Result<()> {
        tokio::select! {
            biased;
            _compacting = self.compacting.lock() => Ok(()),
            recorded = self.wait_for_progress() => recorded,
            () = sleep(MERGE_WAIT_MAX) => {
                let text = format!("{}: a merge is too slow, so a later writer repeats it", self.doing());
                Err(Error::new(ErrorKind::Unavailable, text))
            }
        }
    }

    async fn wait_for_progress(&self) -> Result<()> {
        let admin = self.admin();
        let mut progress = MergeProgress::new(self.opened_ms.load(Ordering::Relaxed));
        loop {
            let jobs = self.watchdog.call(&self.doing(), admin.read_compactions(None)).await?;
            if jobs.is_some_and(|jobs| progress.may_interrupt(jobs.recent_compactions())) {
                return Ok(());
            }
            sleep(PROGRESS_POLL).await;
        }
    }

    async fn stop(&self) -> Result<()> {
        self.is_stopped.send_replace(true);
        self.watchdog.bound(&self.doing(), self.idle().map(Ok)).await
    }

    async fn stopped(&self) {
        _ = self.is_stopped.subscribe().wait_for(|is_stopped| *is_stopped).await;
    }

    fn doing(&self) -> String {
        format!("cannot compact {}", self.location.name)
    }

    /// Logs the failure of background work. A write that this failure blocks gets it from the watchdog.
    fn report(&self, result: Result<()>) {
        if let Some(error) = result.err().filter(|error| error.kind() != ErrorKind::Closed) {
            warning!("{error}");
            self.watchdog.record(error);
        }
    }

    /// Flushes the log to a table whenever it has grown by [`LOG_OBJECTS_MAX`] objects since the last flush.
    async fn keep_log_short(&self, db: &Db, mut status: watch::Receiver<DbStatus>) {
        let mut seen = LogPosition::of(&status.borrow());
        let mut objects = 0;
        while status.changed().await.is_ok() && status.borrow().close_reason.is_none() {
            let now = LogPosition::of(&status.borrow());
            if now.flushed != seen.flushed {
                objects = 0;
            } else if now.durable != seen.durable {
                objects += 1;
            }
            seen = now;
            if objects >= LOG_OBJECTS_MAX {
                objects = 0;
                self.report(self.flush(db).await);
            }
        }
    }

    /// Runs the compactor whenever a compaction is due.
    async fn keep_tables_few(&self, db: &Db) {
        let is_awaited =
            |status: &DbStatus| is_compaction_due(&status.current_manifest) || status.close_reason.is_some();
        let mut status = db.subscribe();
        while status.wait_for(is_awaited).await.is_ok() {
            // A closing database has a reason already, but its last flush can need room.
            let has_failed =
                status.borrow().close_reason.is_some_and(|reason| reason != slatedb::CloseReason::Clean);
            if has_failed || *self.is_stopped.borrow() {
                return;
            }
            if is_compaction_due(&db.manifest()) {
                self.report(self.merge(Merge::Tiered).await);
            }
            sleep(self.poll_interval).await;
        }
    }

    /// Collects garbage after each [`COLLECTION_INTERVAL`].
    async fn keep_collecting(&self, db: &Db) {
        if !db.manifest().writer_epoch().is_multiple_of(WRITERS_PER_COLLECTION) {
            sleep(COLLECTION_INTERVAL).await;
        }
        while db.status().close_reason.is_none() {
            self.report(self.mend_key().await);
            self.report(self.collect(UNUSED_AGE, UNUSED_AGE).await);
            sleep(COLLECTION_INTERVAL).await;
        }
    }

    /// Writes the rows of the log to a table.
    pub(super) async fn flush(&self, db: &Db) -> Result<()> {
        let flush = db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable });
        self.watchdog.call(&self.doing(), flush).await
    }

    /// Shows the results of the compactor to the writer. Fails if the writer was fenced off.
    async fn refresh(&self) -> Result<()> {
        let Some(db) = self.db.get() else { return Ok(()) };
        match self.watchdog.call(&self.doing(), db.refresh_manifest()).await {
            // A closing writer polls for the results itself.
            Err(error) if error.kind() == ErrorKind::Closed => Ok(()),
            refreshed => refreshed,
        }
    }

    /// Runs a compactor until it is idle. Dropping the future would leave the compactor running.
    async fn merge(&self, merge: Merge) -> Result<()> {
        let _compacting = self.compacting.lock().await;
        let codec = self.codec();
        let options = compactor_options(self.poll_interval, codec);
        let scheduler = Scheduler::new(merge, &options, Arc::clone(&self.clock));
        let mut builder = CompactorBuilder::new(self.location.prefix.clone(), self.watchdog.for_new_task())
            .with_options(options)
            .with_system_clock(self.clock.clone())
            .with_scheduler_supplier(Arc::new(scheduler.clone()));
        if codec.is_some() {
            builder = builder.with_block_transformer(Arc::new(BoundedRatio));
        }
        let compactor = builder.build();
        let follow = async {
            while timeout(self.poll_interval, scheduler.idle.notified()).await.is_err() {
                self.refresh().await?;
            }
            self.refresh().await
        };
        let doing = self.doing();
        let run = Boundary::COMPACTIONS.explain(&self.location, self.watchdog.call(&doing, compactor.run()));
        let merged = tokio::select! {
            biased;
            () = self.stopped() => Err(Error::new(ErrorKind::Closed, format!("{doing}: the store is closed"))),
            followed = follow => followed,
            ran = run => ran,
        };
        merged.and(self.watchdog.call(&doing, compactor.stop()).await)
    }

    /// Deletes the unused objects of the log and the unused tables that have reached these ages.
    async fn collect(&self, log_age: Duration, table_age: Duration) -> Result<()> {
        let older_than = |min_age| Some(GarbageCollectorDirectoryOptions { min_age, ..Default::default() });
        let _collecting = self.collecting.lock().await;
        let options = GarbageCollectorOptions {
            wal_options: older_than(log_age),
            compacted_options: older_than(table_age),
            wal_fence_options: None,
            detach_options: None,
            // A directory cannot replace a file on the condition that it is unchanged.
            boundary_files_enabled: self.location.directory.is_none(),
            object_store_max_retries: Some(RETRIES),
            ..GarbageCollectorOptions::default()
        };
        let Location { prefix, name, .. } = &self.location;
        let collector = GarbageCollectorBuilder::new(prefix.clone(), self.watchdog.for_new_task())
            .with_options(options)
            .build();
        let doing = format!("cannot delete the unused objects of {name}");
        let collect = async {
            let collected = self.watchdog.reveal(Box::pin(collector.run_gc_once())).await;
            collected.map_err(|error| Error::new(error.kind(), format!("{doing}: {error}")))
        };
        let collect = Boundary::COMPACTIONS.explain(&self.location, collect);
        tokio::select! {
            () = self.stopped() => Err(Error::new(ErrorKind::Closed, format!("{doing}: the store is closed"))),
            collected = self.watchdog.bound(&doing, collect) => collected,
        }
    }

    /// Deletes the objects of the log whose rows are in tables, whatever their age.
    pub(super) async fn delete_log(&self) -> Result<()> {
        self.collect(Duration::ZERO, UNUSED_AGE).await
    }

    /// Merges all tables.
    pub(super) async fn merge_all(&self, db: &Db) -> Result<()> {
        let tables = || db.manifest().all_sst_views().map(|view| view.sst.id).collect::<HashSet<_>>();
        let before = tables();
        let doing = self.doing();
        self.merge(Merge::All).await?;
        if !before.is_disjoint(&tables()) {
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("{doing}: the compactor gave up; try again"),
            ));
        }
        Ok(())
    }

    /// Deletes the objects that neither the writer nor a following reader needs, whatever their age.
    pub(super) async fn reclaim(&self, db: &Db) -> Result<()> {
        let admin = self.admin();
        let doing = self.doing();
        for checkpoint in db.manifest().checkpoints() {
            let lifetime =
                checkpoint.expire_time.and_then(|end| (end - checkpoint.create_time).to_std().ok());
            // The manifest rounds both times to seconds.
            if lifetime.is_some_and(|lifetime| lifetime.abs_diff(REPLACED_LIFETIME).as_secs() <= 1) {
                self.watchdog.call(&doing, admin.delete_checkpoint(checkpoint.id)).await?;
            }
        }
        self.collect(Duration::ZERO, Duration::ZERO).await
    }
}

/// The progress of SlateDB's log, in its sequence numbers.
struct LogPosition {
    /// The last row in the object store.
    durable: u64,
    /// The last row in a table.
    flushed: u64,
}

impl LogPosition {
    fn of(status: &DbStatus) -> Self {
        Self { durable: status.durable_seq, flushed: status.current_manifest.last_l0_seq() }
    }
}

fn is_compaction_due(manifest: &VersionedManifest) -> bool {
    manifest.l0().len() >= SizeTieredCompactionSchedulerOptions::default().min_compaction_sources
}

/// Compaction in bounded memory. Its parts poll at `interval`.
fn compactor_options(interval: Duration, compression_codec: Option<CompressionCodec>) -> CompactorOptions {
    let worker = CompactionWorkerOptions {
        max_concurrent_compactions: COMPACTIONS_MAX,
        compactions_poll_interval: interval,
        max_sst_size: COMPACTED_TABLE_BYTES,
        max_fetch_tasks: 2,
        bytes_to_fetch: 1 << 20,
        max_subcompactions: 1,
        min_filter_keys: FILTER_KEYS_MIN,
        compression_codec,
        ..CompactionWorkerOptions::default()
    };
    CompactorOptions {
        poll_interval: interval,
        // Each poll commits too.
        commit_compacted_interval: COLLECTION_INTERVAL,
        max_concurrent_compactions: COMPACTIONS_MAX,
        checkpoint_lifetime: REPLACED_LIFETIME,
        worker: Some(worker),
        object_store_max_retries: Some(RETRIES),
        ..CompactorOptions::default()
    }
}
