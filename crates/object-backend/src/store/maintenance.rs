//! `Maintenance`: the background work of a writer, which keeps SlateDB's objects few.
//!
//! A *flush* writes the rows of the WAL to a table in *level 0*, and SlateDB's compactor *merges* tables into
//! larger ones.
//!
//! [`Maintenance::start`] runs three loops until the database closes:
//!
//! - `keep_log_short` flushes the WAL when it has many objects.
//! - `keep_tables_few` runs SlateDB's compactor when level 0 has enough tables for a merge. The parts of the
//!   compactor poll each other through the object store. So the compactor runs only while it has work, and an
//!   idle writer sends almost no requests.
//! - `keep_collecting` runs SlateDB's garbage collector, which deletes unused objects.
//!
//! The committer and `Store::compact` also call the single steps. SlateDB retries some failed requests
//! without end, so its calls go through the *watchdog*, which ends a wait if requests keep failing.
//!
//! Three callers run the garbage collector. They differ in the age at which an unused object is deleted:
//!
//! | caller | WAL objects | tables | checkpoints of compactions |
//! | --- | --- | --- | --- |
//! | `keep_collecting` | `UNUSED_AGE` | `UNUSED_AGE` | stay until they expire |
//! | `delete_log` | at once | `UNUSED_AGE` | stay until they expire |
//! | `reclaim` | at once | at once | are deleted first |
//!
//! Invariants: a writer runs one compactor at a time. The garbage collector uses the clock of the machine,
//! because a clock that is ahead would expire the checkpoints of readers.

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
use slatedb::{Db, DbStatus, VersionedManifest};
use slatedb_common::clock::SystemClock as _;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use super::boundary::Boundary;
use super::builders;
use super::compression::BoundedRatio;
use super::layout::FORMAT;
use super::merge_progress::MergeProgress;
use super::scheduler::{Merge, Scheduler};
use super::table_clock::TableClock;
use super::watchdog::{RETRIES, Watchdog};
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::ObjectOptions;
use crate::warning::warning;

/// The WAL is flushed to a table when it has this many objects. Each object costs an opening reader two
/// requests.
const LOG_OBJECTS_MAX: u32 = 64;
/// Every table gets a Bloom filter. The lookup of a key that a table lacks then costs one request, not two.
pub(super) const FILTER_KEYS_MIN: u32 = 1;
/// The size of a table that compaction writes.
const COMPACTED_TABLE_BYTES: usize = 32 << 20;
/// The most concurrent compactions. With two, a long merge does not hold up the merge of new tables. Each
/// further compaction costs memory.
const COMPACTIONS_MAX: usize = 2;
/// How long the checkpoint of a compaction keeps the replaced tables. The checkpoints of readers live longer.
const REPLACED_LIFETIME: Duration = Duration::from_secs(900);
/// The age at which the periodic collection deletes an unused object.
const UNUSED_AGE: Duration = Duration::from_secs(300);
const COLLECTION_INTERVAL: Duration = Duration::from_secs(600);
/// One in this many writers collects garbage right after its open. Otherwise a store with only short-lived
/// writers would never be collected.
const WRITERS_PER_COLLECTION: u64 = 16;
/// How long a closing writer waits for any running work. A later writer continues it.
const GRACE: Duration = Duration::from_secs(2);
/// How long a closing writer waits after [`GRACE`] for a merge that neither ends nor records progress. If
/// merges keep failing, every close waits this long.
const MERGE_WAIT_MAX: Duration = Duration::from_secs(60).saturating_sub(GRACE);
/// How often a closing writer reads the progress of its merges.
const PROGRESS_POLL: Duration = Duration::from_millis(500);
/// An open that takes longer may be waiting for a compaction.
const SLOW_OPEN: Duration = Duration::from_secs(10);

pub(super) struct Maintenance {
    /// The location of the store, with all requests going through the watchdog.
    pub(super) location: Location,
    pub(super) watchdog: Watchdog,
    /// The clock with which SlateDB stamps rows, tables and compactions.
    pub(super) clock: Arc<TableClock>,
    /// How often a running compactor polls.
    poll_interval: Duration,
    /// Whether a close waits longer than [`GRACE`] for running merges.
    waits_for_merges: bool,
    /// The time of `clock` before this writer's first merge. It tells this writer's merges from earlier ones.
    opened_ms: AtomicI64,
    /// Set when the format of the store allows compression.
    codec: OnceLock<CompressionCodec>,
    /// Set when the database is open. A merge can run before that.
    db: OnceLock<Db>,
    /// Locked while a compactor runs.
    compacting: Mutex<()>,
    /// Locked while a garbage collector runs.
    collecting: Mutex<()>,
    /// Set at the end of the close. It interrupts the compactor and the collector.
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
            // A server's close must be quick, because a standby waits. And a merge begins only at a poll, so
            // with rare polls the close would wait for a merge that has not begun.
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
    pub(super) fn admin(&self) -> Result<Admin> {
        builders::admin(&self.location.prefix, Arc::clone(&self.location.objects))
    }

    /// Waits for `opening`, and starts the work on its database.
    pub(super) async fn start(self: &Arc<Self>, opening: impl Future<Output = Result<Db>>) -> Result<Db> {
        self.opened_ms.store(self.clock.now().timestamp_millis(), Ordering::Relaxed);
        let mut opening = Box::pin(opening);
        let db = loop {
            if let Ok(opened) = timeout(SLOW_OPEN, &mut opening).await {
                break opened?;
            }
            // The replay of a long WAL blocks while level 0 is full, so a merge must make room.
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
        // The two run side by side, so that a lost key object comes back even if the close fails or stalls.
        let (mended, closed) = tokio::join!(self.mend_key(), self.close_database(db));
        closed.and(mended)?;
        // The key object may also get lost while the close waits for a compaction.
        self.mend_key().await
    }

    /// Closes SlateDB, and gives a running compactor or collector `GRACE` to end. With `waits_for_merges`
    /// it then waits until an interruption would waste no merge. Last it interrupts whatever still runs.
    async fn close_database(&self, db: &Db) -> Result<()> {
        let error_context = format!("cannot close {}", self.location.name);
        // The flush inside `db.close()` may have to wait for a compaction, and a closing database sees the
        // result of a compaction late. So the flush comes first if a compaction is due.
        if db.status().close_reason.is_none() && is_compaction_due(&db.manifest()) {
            self.report(self.flush(db).await);
        }
        let closed = self.watchdog.call(&error_context, db.close()).await;
        let is_still_working = timeout(GRACE, self.await_idle()).await.is_err();
        if is_still_working && closed.is_ok() && self.waits_for_merges {
            self.report(self.wait_for_merges().await);
        }
        closed.and(self.stop().await)
    }

    /// In an encrypted store, puts back the object with the data key if it is lost. This process may hold the
    /// last copy of that key.
    async fn mend_key(&self) -> Result<()> {
        let Some(encrypted) = &self.location.encrypted else { return Ok(()) };
        encrypted.mend_key().await
    }

    /// Waits until neither a compactor nor a collector runs.
    async fn await_idle(&self) {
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
                let error_context = self.error_context();
                let text = format!("{error_context}: a merge is too slow, so a later writer repeats it");
                Err(Error::new(ErrorKind::Unavailable, text))
            }
        }
    }

    /// Polls the compactor's stored progress until an interruption would not waste the work of this writer's
    /// merges.
    async fn wait_for_progress(&self) -> Result<()> {
        let admin = self.admin()?;
        let mut progress = MergeProgress::new(self.opened_ms.load(Ordering::Relaxed));
        loop {
            let jobs = self.watchdog.call(&self.error_context(), admin.read_compactions(None)).await?;
            if jobs.is_some_and(|jobs| progress.may_interrupt(jobs.recent_compactions())) {
                return Ok(());
            }
            sleep(PROGRESS_POLL).await;
        }
    }

    /// Interrupts the compactor and the collector, and waits until they have ended.
    async fn stop(&self) -> Result<()> {
        self.is_stopped.send_replace(true);
        self.watchdog.bound(&self.error_context(), self.await_idle().map(Ok)).await
    }

    async fn stopped(&self) {
        _ = self.is_stopped.subscribe().wait_for(|is_stopped| *is_stopped).await;
    }

    fn error_context(&self) -> String {
        format!("cannot compact {}", self.location.name)
    }

    /// Logs the failure of background work. A write that this failure blocks gets it from the watchdog.
    fn report(&self, result: Result<()>) {
        if let Err(error) = result
            && !error::is_clean_close(&error)
        {
            warning!("{error}");
            self.watchdog.record(error);
        }
    }

    /// Flushes the WAL to a table whenever it has grown by [`LOG_OBJECTS_MAX`] objects since the last flush.
    async fn keep_log_short(&self, db: &Db, mut status: watch::Receiver<DbStatus>) {
        let mut previous = WalPosition::of(&status.borrow());
        // Each advance of the durable position counts as one new object.
        let mut unflushed_objects = 0;
        while status.changed().await.is_ok() && status.borrow().close_reason.is_none() {
            let current = WalPosition::of(&status.borrow());
            if current.flushed != previous.flushed {
                unflushed_objects = 0;
            } else if current.durable != previous.durable {
                unflushed_objects += 1;
            }
            previous = current;
            if unflushed_objects >= LOG_OBJECTS_MAX {
                unflushed_objects = 0;
                self.report(self.flush(db).await);
            }
        }
    }

    /// Runs the compactor whenever a compaction is due.
    async fn keep_tables_few(&self, db: &Db) {
        let is_due_or_closing =
            |status: &DbStatus| is_compaction_due(&status.current_manifest) || status.close_reason.is_some();
        let mut status = db.subscribe();
        while status.wait_for(is_due_or_closing).await.is_ok() {
            // A clean close does not end the loop, because its last flush can need room in level 0.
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
        // Each open for writing raises the epoch.
        let collects_at_once = db.manifest().writer_epoch().is_multiple_of(WRITERS_PER_COLLECTION);
        if !collects_at_once {
            sleep(COLLECTION_INTERVAL).await;
        }
        while db.status().close_reason.is_none() {
            self.report(self.mend_key().await);
            self.report(self.collect(UNUSED_AGE, UNUSED_AGE).await);
            sleep(COLLECTION_INTERVAL).await;
        }
    }

    /// Writes the rows that only the WAL has to a table.
    pub(super) async fn flush(&self, db: &Db) -> Result<()> {
        let flush = db.flush_with_options(FlushOptions { flush_type: FlushType::MemTable });
        self.watchdog.call(&self.error_context(), flush).await
    }

    /// Reloads the writer's manifest, so that it sees the results of the compactor. Fails if another writer
    /// has taken over.
    async fn refresh(&self) -> Result<()> {
        let Some(db) = self.db.get() else { return Ok(()) };
        match self.watchdog.call(&self.error_context(), db.refresh_manifest()).await {
            // A closing writer polls for the results itself.
            Err(error) if error::is_clean_close(&error) => Ok(()),
            refreshed => refreshed,
        }
    }

    /// Runs a compactor until it is idle. `merge` selects the tables: those of similar sizes, or all. The
    /// future must run to its end, because dropping it would leave the compactor running.
    async fn merge(&self, merge: Merge) -> Result<()> {
        let _compacting = self.compacting.lock().await;
        let codec = self.codec();
        let options = compactor_options(self.poll_interval, codec);
        let scheduler = Scheduler::new(merge, &options, Arc::clone(&self.clock));
        let mut builder = builders::compactor(&self.location.prefix, self.watchdog.for_new_task())?
            .with_options(options)
            .with_system_clock(self.clock.clone())
            .with_scheduler_supplier(Arc::new(scheduler.clone()));
        if codec.is_some() {
            builder = builder.with_block_transformer(Arc::new(BoundedRatio));
        }
        let compactor = builder.build();
        // Refreshes the writer after each poll interval, and a last time when the scheduler has no more work.
        let refresh_until_idle = async {
            while timeout(self.poll_interval, scheduler.idle.notified()).await.is_err() {
                self.refresh().await?;
            }
            self.refresh().await
        };
        let error_context = self.error_context();
        // The compactor does not end when it is idle, so the other two branches end the merge. If it fails,
        // `explain` checks whether its objects in `compactions/` are lost.
        let run = Boundary::COMPACTIONS
            .explain(&self.location, self.watchdog.call(&error_context, compactor.run()));
        let merged = tokio::select! {
            biased;
            () = self.stopped() => Err(closed_error(&error_context)),
            refreshed = refresh_until_idle => refreshed,
            ran = run => ran,
        };
        merged.and(self.watchdog.call(&error_context, compactor.stop()).await)
    }

    /// Deletes the unused objects of the WAL and the unused tables that have reached these ages.
    async fn collect(&self, log_age: Duration, table_age: Duration) -> Result<()> {
        let older_than = |min_age| Some(GarbageCollectorDirectoryOptions { min_age, ..Default::default() });
        let _collecting = self.collecting.lock().await;
        let options = GarbageCollectorOptions {
            wal_options: older_than(log_age),
            compacted_options: older_than(table_age),
            // The empty WAL objects that fence off earlier writers stay for ever.
            wal_fence_options: None,
            detach_options: None,
            // These files need conditional replacement, which a local directory does not offer.
            boundary_files_enabled: self.location.directory.is_none(),
            object_store_max_retries: Some(RETRIES),
            ..GarbageCollectorOptions::default()
        };
        let Location { prefix, name, .. } = &self.location;
        let collector =
            builders::collector(prefix, self.watchdog.for_new_task())?.with_options(options).build();
        let error_context = format!("cannot delete the unused objects of {name}");
        let collect = async {
            // The collector returns no errors, so `reveal` reports the requests that failed during its run.
            let collected = self.watchdog.reveal(Box::pin(collector.run_gc_once())).await;
            collected.map_err(|error| error::reworded(&error, format!("{error_context}: {error}")))
        };
        let collect = Boundary::COMPACTIONS.explain(&self.location, collect);
        tokio::select! {
            () = self.stopped() => Err(closed_error(&error_context)),
            collected = self.watchdog.bound(&error_context, collect) => collected,
        }
    }

    /// Deletes the objects of the WAL whose rows are in tables, whatever their age.
    pub(super) async fn delete_log(&self) -> Result<()> {
        self.collect(Duration::ZERO, UNUSED_AGE).await
    }

    /// Merges all tables. The compactor also becomes idle if it gives up, so the merge counts as a success
    /// only if none of the earlier tables is left.
    pub(super) async fn merge_all(&self, db: &Db) -> Result<()> {
        let table_ids = || db.manifest().all_sst_views().map(|view| view.sst.id).collect::<HashSet<_>>();
        let ids_before = table_ids();
        let error_context = self.error_context();
        self.merge(Merge::All).await?;
        let has_replaced_all = ids_before.is_disjoint(&table_ids());
        if !has_replaced_all {
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("{error_context}: the compactor gave up; try again"),
            ));
        }
        Ok(())
    }

    /// Deletes the objects that neither the writer nor a following reader needs, whatever their age.
    pub(super) async fn reclaim(&self, db: &Db) -> Result<()> {
        let admin = self.admin()?;
        let error_context = self.error_context();
        for checkpoint in db.manifest().checkpoints() {
            let lifetime =
                checkpoint.expire_time.and_then(|end| (end - checkpoint.create_time).to_std().ok());
            // Only its lifetime tells the checkpoint of a compaction from that of a reader. The manifest
            // rounds both times to seconds, so the lifetime can be off by one second.
            let is_of_compaction =
                lifetime.is_some_and(|lifetime| lifetime.abs_diff(REPLACED_LIFETIME).as_secs() <= 1);
            if is_of_compaction {
                self.watchdog.call(&error_context, admin.delete_checkpoint(checkpoint.id)).await?;
            }
        }
        self.collect(Duration::ZERO, Duration::ZERO).await
    }
}

/// The progress of the WAL, in SlateDB's sequence numbers.
struct WalPosition {
    /// The last row in the object store.
    durable: u64,
    /// The last row in a table.
    flushed: u64,
}

impl WalPosition {
    fn of(status: &DbStatus) -> Self {
        Self { durable: status.durable_seq, flushed: status.current_manifest.last_l0_seq() }
    }
}

fn closed_error(error_context: &str) -> Error {
    Error::new(ErrorKind::Closed, format!("{error_context}: the store is closed"))
}

/// Whether level 0 has enough tables for SlateDB to merge them.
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
        // Each poll also commits the finished merges to the manifest, so this separate timer can be slow.
        commit_compacted_interval: COLLECTION_INTERVAL,
        max_concurrent_compactions: COMPACTIONS_MAX,
        checkpoint_lifetime: REPLACED_LIFETIME,
        worker: Some(worker),
        object_store_max_retries: Some(RETRIES),
        ..CompactorOptions::default()
    }
}
