//! Opens a store, as its writer or as a reader.
//!
//! Invariant: a writer checks the marker, the service and the log before it fences off the previous writer.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use object_store::ObjectStore;
use slatedb::Db;
use slatedb::config::{ObjectStoreCacheOptions, Settings};
use tokio::sync::{mpsc, watch};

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
use super::stream::{self, Pieces};
use super::wal::Wal;
use super::watchdog::RETRIES;
use super::writer::{KeyFilter, Purge};
use super::{marker, reading};
use crate::background::{Background, Threads};
use crate::clock::Clock;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::{ObjectOptions, Retention};

/// Memory for the table that takes new rows, and for all tables that are not in the object store yet.
const TABLE_BYTES: usize = 16 << 20;
const UNWRITTEN_BYTES_MAX: usize = 40 << 20;
/// How often an idle writer checks whether another writer has taken over.
const IDLE_POLL: Duration = Duration::from_secs(5);

impl Store {
    /// Opens the store at `place`, a URL, or a prefix of `objects`, for writing.
    pub(crate) fn open(
        place: &str,
        objects: Option<Arc<dyn ObjectStore>>,
        options: &ObjectOptions,
    ) -> Result<Self> {
        let (location, id) = locate(place, objects, options, options.create)?;
        let threads = Threads::start(&location.name)?;
        let opened = threads.background.wait(writing_side(&location, options, &threads.background))?;
        Ok(Self::new(location, id, options.limits, threads, opened))
    }

    /// Opens the store at `place`, a URL, or a prefix of `objects`, for reading.
    pub(crate) fn open_reader(
        place: &str,
        objects: Option<Arc<dyn ObjectStore>>,
        options: &ObjectOptions,
    ) -> Result<Self> {
        let (location, id) = locate(place, objects, options, false)?;
        let threads = Threads::start(&location.name)?;
        let opened = threads.background.wait(reading_side(&location, options, &threads.background))?;
        Ok(Self::new(location, id, options.limits, threads, opened))
    }
}

/// The location of a store, and an identifier that does not depend on the form of its URL.
fn locate(
    place: &str,
    objects: Option<Arc<dyn ObjectStore>>,
    options: &ObjectOptions,
    create: bool,
) -> Result<(Location, String)> {
    // Object stores in memory all have one name, and the caller's can have any.
    let is_named = objects.is_none() && !place.trim_start().to_ascii_lowercase().starts_with("memory:");
    let location = match &objects {
        Some(objects) => Location::on(Arc::clone(objects), place, options)?,
        None => Location::of_url(place, options, create)?,
    };
    let objects = objects.as_ref().unwrap_or(&location.objects);
    let prefix = &location.prefix;
    let id = if is_named {
        format!("{objects} {:?} {prefix}", options.endpoint)
    } else {
        format!("{:p} {prefix}", Arc::as_ptr(objects).cast::<()>())
    };
    Ok((location, id))
}

/// Opens the database as its writer, recovers the state, and starts the committer.
async fn writing_side(
    location: &Location,
    options: &ObjectOptions,
    background: &Background,
) -> Result<Opened> {
    let format = marker::claim(location, options.create).await?;
    let maintenance = Maintenance::new(location, options);
    let doing = format!("cannot open {}", location.name);
    maintenance.use_format(format);
    let db = match open_database(&maintenance, options, &doing).await {
        // Another process may have created the first manifest, or collected the log after a flush.
        Err(error) if error.kind() == ErrorKind::Damaged => {
            open_database(&maintenance, options, &doing).await
        }
        opened => opened,
    }?;
    let failed = |error| Error::slate(&doing, &error);
    // The previous writer may have written until the fence.
    maintenance.clock.reach_manifest(&db.manifest());
    let last = db.get_key_value([STATE]).await.map_err(failed)?;
    if let Some(last) = &last {
        maintenance.clock.reach(last.create_ts);
    }
    let state = reading::state(&db).await?.raised_to(format);
    if state.format > format {
        // Two writers may have raised the marker at the same time.
        marker::raise(location, state.format).await?;
        maintenance.use_format(state.format);
    }
    let unused_id = maintenance.watchdog.bound(&doing, stream::recover(&db)).await?;
    let ids = Arc::new(AtomicU64::new(state.next_id.max(unused_id)));
    let clock = Clock::new(Arc::clone(&options.clock), state.time_ns);
    let rows = Source::Snapshot(db.snapshot().map_err(failed)?);
    let (publisher, published) = watch::channel(Published { rows, state, failure: None, in_flight: None });
    let mut committer = Committer {
        db: db.clone(),
        location: location.clone(),
        maintenance: Arc::clone(&maintenance),
        ids: Arc::clone(&ids),
        filter: KeyFilter::new(state),
        clock: clock.clone(),
        durability: options.durability,
        has_unflushed_rows: false,
        retention: Retention::default(),
        state,
        published: publisher,
        // Each namespace has taken an id.
        purge: if state.next_id > 1 { Purge::resumed() } else { Purge::finished() },
        indexing_failed: None,
        reclaims_at_close: options.reclaim_after_first_load && state.sequence == 0,
        acknowledged_seq: 0,
        failed: None,
    };
    if last.is_some_and(|last| last.seq > db.manifest().last_l0_seq()) {
        // Only the log has these commits. A row behind the fence makes their loss a gap that `Wal` reports.
        committer.write_state(state).await?;
    }
    committer.load_retention(options.retention).await?;
    let (requests, received) = mpsc::unbounded_channel();
    let turns = pentad_keyspace::turns::Queue::default();
    background.spawn(committer.run(received, Queue::new(turns.clone())));
    let pieces = Pieces { db, maintenance, background: background.clone(), ids };
    Ok(Opened { side: Side::Writer { requests, pieces, turns }, published, clock })
}

/// Checks the manifest and the log, and opens SlateDB, which fences off the previous writer.
async fn open_database(maintenance: &Arc<Maintenance>, options: &ObjectOptions, doing: &str) -> Result<Db> {
    let Maintenance { location, watchdog, clock, .. } = &**maintenance;
    let wal = Wal::new(location);
    clock.reach(((options.clock)() / 1_000_000).cast_signed());
    let admin = maintenance.admin();
    let reading = watchdog.call(doing, admin.read_manifest(None));
    if let Some(manifest) = Boundary::MANIFESTS.explain(location, reading).await? {
        clock.reach_manifest(&manifest);
        clock.reach(wal.prepare(manifest.replay_after_wal_id()).await?.unwrap_or(0));
    } else {
        wal.check_manifest().await?;
    }
    let settings = Settings {
        manifest_poll_interval: IDLE_POLL.max(options.refresh),
        compression_codec: maintenance.codec(),
        min_filter_keys: FILTER_KEYS_MIN,
        compactor_options: None,
        garbage_collector_options: None,
        // Each upload holds a second copy of its table.
        l0_flush_parallelism: 1,
        l0_sst_size_bytes: TABLE_BYTES,
        max_unflushed_bytes: UNWRITTEN_BYTES_MAX,
        object_store_cache_options: disk_cache(options.disk_cache.as_ref()),
        object_store_max_retries: Some(RETRIES),
        ..Settings::default()
    };
    let mut builder = Db::builder(location.prefix.clone(), Arc::clone(&location.objects))
        .with_settings(settings)
        .with_system_clock(clock.clone())
        .with_db_cache(Arc::new(BlockCache::new(options.cache_bytes)), 0);
    if maintenance.codec().is_some() {
        builder = builder.with_block_transformer(Arc::new(BoundedRatio));
    }
    maintenance.start(watchdog.call(doing, builder.build())).await
}

/// Opens the first replica, and starts the refresher.
async fn reading_side(
    location: &Location,
    options: &ObjectOptions,
    background: &Background,
) -> Result<Opened> {
    marker::read(location).await?;
    let (refresher, published) = Refresher::open(Opener::new(location, options)).await?;
    let (requests, received) = mpsc::unbounded_channel();
    background.spawn(refresher.run(received, options.follows.then_some(options.refresh)));
    Ok(Opened {
        side: Side::Reader { requests },
        published,
        clock: Clock::new(Arc::clone(&options.clock), 0),
    })
}

pub(super) fn disk_cache(cache: Option<&(PathBuf, usize)>) -> ObjectStoreCacheOptions {
    let Some((directory, bytes)) = cache else { return ObjectStoreCacheOptions::default() };
    ObjectStoreCacheOptions {
        root_folder: Some(directory.clone()),
        max_cache_size_bytes: Some(*bytes),
        cache_on_flush: true,
        ..ObjectStoreCacheOptions::default()
    }
}
