//! Opens a store, as its writer or as a reader. `ObjectOptions` calls this.
//!
//! A writer takes these steps:
//!
//! 1. It checks or creates the marker.
//! 2. It takes the claim, or fails because another writer runs (`claims.rs`).
//! 3. It checks the manifest and the WAL for lost objects.
//! 4. It opens SlateDB, which fences off the previous writer.
//! 5. It reads the counters of the store, and removes the values that earlier writers left half streamed.
//! 6. It starts the committer.
//!
//! A reader checks the marker, and starts the refresher.
//!
//! SlateDB refuses a timestamp that is older than a stored one. So the writer advances SlateDB's clock
//! (`reach`) past each timestamp that it finds.
//!
//! Invariant: a writer checks the marker, the service and the WAL before it fences off the previous writer.
//! A failed open gives its claim back.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use object_store::ObjectStore;
use slatedb::config::{CompressionCodec, ObjectStoreCacheOptions, Settings};
use slatedb::{CloseReason, Db, DbStatus};
use tokio::sync::{Semaphore, mpsc, watch};

use super::block_cache::BlockCache;
use super::boundary::Boundary;
use super::committer::Committer;
use super::compression::BoundedRatio;
use super::handle::{Opened, Side, Store};
use super::layout::STATE;
use super::maintenance::{FILTER_KEYS_MIN, Maintenance};
use super::queue::Queue;
use super::refresher::Refresher;
use super::replica::Opener;
use super::source::{Published, Source};
use super::stream::{self, StreamContext};
use super::wal::Wal;
use super::watchdog::RETRIES;
use super::writer::{KeyFilter, Purge};
use super::{builders, marker, reading};
use crate::background::{Background, Threads};
use crate::claims::{self, Hold};
use crate::clock::Clock;
use crate::error::{self, ErrorKind, Result};
use crate::location::Location;
use crate::options::{IfMissing, ObjectOptions, Retention};

/// The size at which SlateDB writes its memtable to a table.
const TABLE_BYTES: usize = 16 << 20;
/// The memory for all rows that are not in tables of the object store yet.
const UNWRITTEN_BYTES_MAX: usize = 40 << 20;
/// The id of the database in its block cache. No other database shares that cache.
pub(super) const CACHE_ID: u64 = 0;
/// How often SlateDB checks whether a writer without a claim has fenced off an idle writer.
const IDLE_POLL: Duration = Duration::from_secs(5);

impl Store {
    /// Opens a store for writing. `place` is its URL, or its prefix if the caller supplies the `objects`.
    pub(crate) fn open(
        place: &str,
        objects: Option<Arc<dyn ObjectStore>>,
        options: &ObjectOptions,
    ) -> Result<Self> {
        let (location, id) = locate(place, objects, options, options.if_missing)?;
        let threads = Threads::start(&location.name)?;
        let opened = threads.background.wait(start_writer(&location, options, &threads.background))?;
        Ok(Self::new(location, id, options.limits, threads, opened))
    }

    /// Opens a store for reading. `place` is its URL, or its prefix if the caller supplies the `objects`.
    pub(crate) fn open_reader(
        place: &str,
        objects: Option<Arc<dyn ObjectStore>>,
        options: &ObjectOptions,
    ) -> Result<Self> {
        let (location, id) = locate(place, objects, options, IfMissing::Fail)?;
        let threads = Threads::start(&location.name)?;
        let opened = threads.background.wait(start_reader(&location, options, &threads.background))?;
        Ok(Self::new(location, id, options.limits, threads, opened))
    }
}

/// The location of a store, and an identifier that does not depend on the form of its URL.
fn locate(
    place: &str,
    objects: Option<Arc<dyn ObjectStore>>,
    options: &ObjectOptions,
    if_missing: IfMissing,
) -> Result<(Location, String)> {
    // Object stores in memory all have the same name, and the name of the caller's object store need not be
    // unique. The address of the `ObjectStore` value in memory identifies those.
    let is_in_memory = place.trim_start().to_ascii_lowercase().starts_with("memory:");
    let has_unique_name = objects.is_none() && !is_in_memory;
    let location = match &objects {
        Some(objects) => Location::on(Arc::clone(objects), place, options)?,
        None => Location::of_url(place, options, if_missing)?,
    };
    let objects = objects.as_ref().unwrap_or(&location.objects);
    let prefix = &location.prefix;
    let id = if has_unique_name {
        format!("{objects} {:?} {prefix}", options.endpoint)
    } else {
        format!("{:p} {prefix}", Arc::as_ptr(objects).cast::<()>())
    };
    Ok((location, id))
}

/// Takes the claim, and opens the store under it.
async fn start_writer(
    location: &Location,
    options: &ObjectOptions,
    background: &Background,
) -> Result<Opened> {
    let format = marker::claim(location, options.if_missing).await?;
    let hold = claims::take(location, options).await?;
    let opened = Box::pin(start_holder(location, options, background, format, &hold)).await;
    if opened.is_err() {
        hold.release().await;
    }
    opened
}

/// Opens the database as its writer, recovers the state, and starts the committer.
async fn start_holder(
    location: &Location,
    options: &ObjectOptions,
    background: &Background,
    format: u8,
    hold: &Hold,
) -> Result<Opened> {
    // A writer that has lost its claim meanwhile must not fence off its successor.
    hold.confirm().await?;
    let maintenance = Maintenance::new(location, options);
    let error_context = format!("cannot open {}", location.name);
    maintenance.use_format(format);
    let db = match open_database(&maintenance, options, &error_context).await {
        // The damage may be an illusion: during the checks, another process may have created the first
        // manifest, or deleted WAL objects after a flush.
        Err(error) if error.kind() == ErrorKind::Damaged => {
            open_database(&maintenance, options, &error_context).await?
        }
        opened => opened?,
    };
    background.spawn(notice_fence(db.subscribe(), hold.clone()));
    let open_error = |error| error::of_slate(&error_context, &error);

    // The previous writer may have written until the fence, so there can be newer timestamps. Every commit
    // writes the row of the counters.
    maintenance.clock.reach_manifest(&db.manifest());
    let state_row = db.get_key_value([STATE]).await.map_err(open_error)?;
    if let Some(state_row) = &state_row {
        maintenance.clock.reach(state_row.create_ts);
    }

    let state = reading::state(&db).await?.raised_to(format);
    if state.format > format {
        // Two writers may have raised the marker at the same time, and the lower format may have won.
        marker::raise(location, state.format).await?;
        maintenance.use_format(state.format);
    }
    // A stream takes its id without a commit, so the counters may not include that id.
    let unused_id = maintenance.watchdog.bound(&error_context, stream::recover(&db)).await?;
    let ids = Arc::new(AtomicU64::new(state.next_id.max(unused_id)));
    let clock = Clock::new(Arc::clone(&options.clock), state.time_ns);
    let rows = Source::Snapshot(db.snapshot().map_err(open_error)?);
    let (publisher, published) = watch::channel(Published { rows, state, failure: None, in_flight: None });

    // The committer looks for the rows of dropped namespaces, unless the store has never had a namespace.
    // Namespaces and long values take their ids from one counter, which begins at 1.
    let may_have_namespaces = state.next_id > 1;
    let mut committer = Committer {
        db: db.clone(),
        location: location.clone(),
        hold: hold.clone(),
        maintenance: Arc::clone(&maintenance),
        ids: Arc::clone(&ids),
        filter: KeyFilter::new(state),
        clock: clock.clone(),
        durability: options.durability,
        has_unflushed_rows: false,
        retention: Retention::default(),
        state,
        published: publisher,
        purge: if may_have_namespaces { Purge::resumed() } else { Purge::finished() },
        indexing_failed_at: None,
        reclaims_at_close: options.reclaim_after_first_load && state.sequence == 0,
        acknowledged_seq: 0,
        fatal_error: None,
    };
    let has_commits_only_in_wal = state_row.is_some_and(|row| row.seq > db.manifest().last_l0_seq());
    if has_commits_only_in_wal {
        // A later open takes a missing WAL object for an unused id if only fences follow it (see `wal.rs`).
        // That would hide the loss of these commits. This write changes no key, but puts a row behind the new
        // fence, so that such a loss is reported as damage.
        committer.write_state(state).await?;
    }
    committer.load_retention(options.retention).await?;

    let (requests, received) = mpsc::unbounded_channel();
    let turns = pentad_keyspace::turns::Queue::default();
    background.spawn(committer.run(Queue::new(received, turns.clone())));
    let budget = pentad_keyspace::stream_budget::StreamBudget::new(stream::BUDGET_BYTES);
    let piece_writers = Arc::new(Semaphore::new(stream::PIECE_WRITERS_MAX));
    let streams =
        StreamContext { db, maintenance, background: background.clone(), ids, budget, piece_writers };
    Ok(Opened { side: Side::Writer { requests, streams, turns, hold: hold.clone() }, published, clock })
}

/// Ends `hold` when SlateDB finds that it is fenced off.
async fn notice_fence(mut status: watch::Receiver<DbStatus>, hold: Hold) {
    let is_fenced = status.wait_for(|status| status.close_reason == Some(CloseReason::Fenced)).await.is_ok();
    if is_fenced {
        hold.lose();
    }
}

/// Checks the manifest and the WAL, and opens SlateDB, which fences off the previous writer.
async fn open_database(
    maintenance: &Arc<Maintenance>,
    options: &ObjectOptions,
    error_context: &str,
) -> Result<Db> {
    let Maintenance { location, watchdog, clock, .. } = &**maintenance;
    let wal = Wal::new(location);
    let now_ms = (options.clock)() / 1_000_000;
    clock.reach(now_ms.cast_signed());

    let admin = maintenance.admin()?;
    let read_newest_manifest = watchdog.call(error_context, admin.read_manifest(None));
    if let Some(manifest) = Boundary::MANIFESTS.explain(location, read_newest_manifest).await? {
        clock.reach_manifest(&manifest);
        let last_row_ms = wal.prepare(manifest.replay_after_wal_id()).await?;
        clock.reach(last_row_ms.unwrap_or(0));
    } else {
        // Only a new store, which has no WAL either, may lack a manifest.
        wal.check_manifest().await?;
    }

    let settings = writer_settings(options, maintenance.codec());
    let mut builder = builders::writer(&location.prefix, Arc::clone(&location.objects))?
        .with_settings(settings)
        .with_system_clock(clock.clone())
        .with_db_cache(Arc::new(BlockCache::new(options.cache_bytes)), CACHE_ID);
    if maintenance.codec().is_some() {
        builder = builder.with_block_transformer(Arc::new(BoundedRatio));
    }
    maintenance.start(watchdog.call(error_context, builder.build())).await
}

fn writer_settings(options: &ObjectOptions, compression_codec: Option<CompressionCodec>) -> Settings {
    Settings {
        manifest_poll_interval: IDLE_POLL.max(options.refresh),
        compression_codec,
        min_filter_keys: FILTER_KEYS_MIN,
        // `Maintenance` runs the compactor and the garbage collector itself.
        compactor_options: None,
        garbage_collector_options: None,
        // One upload at a time saves memory, because each upload holds a second copy of its table.
        l0_flush_parallelism: 1,
        l0_sst_size_bytes: TABLE_BYTES,
        max_unflushed_bytes: UNWRITTEN_BYTES_MAX,
        object_store_cache_options: disk_cache(options.disk_cache.as_ref()),
        object_store_max_retries: Some(RETRIES),
        ..Settings::default()
    }
}

/// Reads the last durable commit, and starts the refresher.
async fn start_reader(
    location: &Location,
    options: &ObjectOptions,
    background: &Background,
) -> Result<Opened> {
    marker::read(location).await?;
    let (refresher, published) = Refresher::open(Opener::new(location, options)).await?;
    let (requests, received) = mpsc::unbounded_channel();
    let poll_interval = options.follows.then_some(options.refresh);
    background.spawn(refresher.run(received, poll_interval));
    Ok(Opened {
        side: Side::Reader { requests },
        published,
        clock: Clock::new(Arc::clone(&options.clock), 0),
    })
}

/// SlateDB's options for a cache on a disk, from its directory and its capacity. `None` turns the cache off.
pub(super) fn disk_cache(cache: Option<&(PathBuf, usize)>) -> ObjectStoreCacheOptions {
    let Some((directory, bytes)) = cache else { return ObjectStoreCacheOptions::default() };
    ObjectStoreCacheOptions {
        root_folder: Some(directory.clone()),
        max_cache_size_bytes: Some(*bytes),
        cache_on_flush: true,
        ..ObjectStoreCacheOptions::default()
    }
}
