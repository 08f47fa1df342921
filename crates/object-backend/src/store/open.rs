//! Opens a store, as its writer or as a reader.
//!
//! Invariant: a location with other objects is refused before anything is written there. A separate object,
//! the marker, distinguishes a store of Pentad from other databases of SlateDB.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures_util::StreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode};
use slatedb::config::{
    CompactionWorkerOptions, CompactorOptions, DbReaderOptions, GarbageCollectorOptions,
    ObjectStoreCacheOptions, Settings,
};
use slatedb::{Db, DbReaderMode};
use tokio::sync::{mpsc, watch};

use super::block_cache::BlockCache;
use super::committer::Committer;
use super::handle::{Opened, Side, Store};
use super::layout::{FORMAT, FORMAT_WITH_NAMESPACES};
use super::reading;
use super::refresher::{self, Refresher};
use super::replica::Opener;
use super::source::{Published, Source};
use super::stream::{self, Pieces};
use super::writer::Purge;
use crate::background::{Background, Threads};
use crate::clock::Clock;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::options::{ObjectOptions, Retention};

/// The name of the marker below the store's prefix.
const MARKER: &str = "pentad-store";
/// Memory for the table that takes new rows, and for all tables that are not in the object store yet.
const TABLE_BYTES: usize = 16 << 20;
const UNWRITTEN_BYTES_MAX: usize = 40 << 20;
/// The size of a table that compaction writes.
const COMPACTED_TABLE_BYTES: usize = 32 << 20;
/// With two compactions, a long one does not hold up new tables. Each further one costs memory.
const COMPACTIONS_MAX: usize = 2;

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
    let location = match objects {
        Some(objects) => Location::on(objects, place)?,
        None => Location::of_url(place, options, create)?,
    };
    let Location { objects, prefix, .. } = &location;
    let id = if is_named {
        format!("{objects} {:?} {prefix}", options.endpoint)
    } else {
        format!("{:p} {prefix}", Arc::as_ptr(objects).cast::<()>())
    };
    Ok((location, id))
}

async fn writing_side(
    location: &Location,
    options: &ObjectOptions,
    background: &Background,
) -> Result<Opened> {
    let name = &location.name;
    ensure_marker(location, options.create).await?;
    let failed = |error| Error::slate(format!("cannot open {name}"), &error);
    let settings = Settings {
        manifest_poll_interval: options.refresh,
        compactor_options: Some(compactor(options.refresh)),
        // Each upload holds a second copy of its table.
        l0_flush_parallelism: 1,
        l0_sst_size_bytes: TABLE_BYTES,
        max_unflushed_bytes: UNWRITTEN_BYTES_MAX,
        garbage_collector_options: Some(GarbageCollectorOptions {
            boundary_files_enabled: location.replaces_conditionally,
            ..GarbageCollectorOptions::default()
        }),
        object_store_cache_options: disk_cache(options.disk_cache.as_ref()),
        object_store_max_retries: Some(RETRIES),
        ..Settings::default()
    };
    let db = Db::builder(location.prefix.clone(), Arc::clone(&location.objects))
        .with_settings(settings)
        .with_db_cache(Arc::new(BlockCache::new(options.cache_bytes)), 0)
        .build()
        .await
        .map_err(failed)?;

    let state = reading::state(&db).await?;
    let ids = Arc::new(AtomicU64::new(state.next_id.max(stream::recover(&db).await?)));
    let clock = Clock::new(Arc::clone(&options.clock), state.time_ns);
    let rows = Source::Snapshot(db.snapshot().map_err(failed)?);
    let (publisher, published) = watch::channel(Published { rows, state, failure: None });
    let mut committer = Committer {
        db: db.clone(),
        location: location.clone(),
        ids: Arc::clone(&ids),
        clock: clock.clone(),
        durability: options.durability,
        retention: Retention::default(),
        state,
        published: publisher,
        purge: (state.format == FORMAT_WITH_NAMESPACES).then(Purge::default),
        failed: None,
    };
    committer.load_retention(options.retention).await?;
    let (requests, received) = mpsc::unbounded_channel();
    background.spawn(committer.run(received));
    let pieces = Pieces { db, background: background.clone(), ids };
    Ok(Opened { side: Side::Writer { requests, pieces, next_turn: AtomicU64::new(1) }, published, clock })
}

/// Compaction in bounded memory. Its parts talk through the object store, and poll at `interval`.
fn compactor(interval: Duration) -> CompactorOptions {
    let worker = CompactionWorkerOptions {
        max_concurrent_compactions: COMPACTIONS_MAX,
        compactions_poll_interval: interval,
        max_sst_size: COMPACTED_TABLE_BYTES,
        max_fetch_tasks: 2,
        bytes_to_fetch: 1 << 20,
        max_subcompactions: 1,
        ..CompactionWorkerOptions::default()
    };
    CompactorOptions {
        poll_interval: interval,
        commit_compacted_interval: interval,
        max_concurrent_compactions: COMPACTIONS_MAX,
        worker: Some(worker),
        ..CompactorOptions::default()
    }
}

async fn reading_side(
    location: &Location,
    options: &ObjectOptions,
    background: &Background,
) -> Result<Opened> {
    ensure_marker(location, false).await?;
    let reader_options = DbReaderOptions {
        manifest_poll_interval: options.refresh,
        checkpoint_lifetime: refresher::checkpoint_lifetime(options.refresh),
        object_store_cache_options: disk_cache(options.disk_cache.as_ref()),
        object_store_max_retries: Some(RETRIES),
        ..DbReaderOptions::default()
    };
    let opener = Opener {
        location: location.clone(),
        options: reader_options,
        mode: if options.follows { DbReaderMode::ManagedCheckpoint } else { DbReaderMode::FollowLatest },
        cache: Arc::new(BlockCache::new(options.cache_bytes)),
    };
    let (refresher, published) = Refresher::open(opener).await?;
    let (requests, received) = mpsc::unbounded_channel();
    background.spawn(refresher.run(received, options.follows.then_some(options.refresh)));
    Ok(Opened {
        side: Side::Reader { requests },
        published,
        clock: Clock::new(Arc::clone(&options.clock), 0),
    })
}

/// `object_store` repeats requests itself. The retries of SlateDB also recognize a put that took place although its answer
/// was lost.
const RETRIES: u32 = 3;

fn disk_cache(cache: Option<&(PathBuf, usize)>) -> ObjectStoreCacheOptions {
    let Some((directory, bytes)) = cache else { return ObjectStoreCacheOptions::default() };
    ObjectStoreCacheOptions {
        root_folder: Some(directory.clone()),
        max_cache_size_bytes: Some(*bytes),
        cache_on_flush: true,
        ..ObjectStoreCacheOptions::default()
    }
}

/// Checks the marker, or creates it in an empty location.
async fn ensure_marker(location: &Location, create: bool) -> Result<()> {
    let Location { objects, prefix, name, .. } = location;
    let marker = prefix.clone().join(MARKER);
    let failed = |error| Error::object(format!("cannot open {name}"), &error);
    match objects.get(&marker).await {
        Ok(found) => {
            let text = found.bytes().await.map_err(failed)?;
            return check_marker(name, &text);
        }
        Err(object_store::Error::NotFound { .. }) => {}
        Err(error) => return Err(failed(error)),
    }
    if let Some(other) = first_object(objects.as_ref(), prefix).await.map_err(failed)? {
        let text = format!(
            "{name} contains objects that are not part of a Pentad store, such as {other}; nothing was \
             changed"
        );
        return Err(Error::new(ErrorKind::NotAStore, text));
    }
    if !create {
        return Err(Error::new(ErrorKind::StoreNotFound, format!("there is no store at {name}")));
    }
    match objects.put_opts(&marker, marker_text(FORMAT).into(), PutMode::Create.into()).await {
        // Another process has created the same store at the same time.
        Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => Ok(()),
        Err(error) => Err(failed(error)),
    }
}

/// Replaces the marker, so that programs refuse the store unless they know `format`.
pub(super) async fn raise_marker(location: &Location, format: u8) -> Result<()> {
    let Location { objects, prefix, name, .. } = location;
    let put = objects.put(&prefix.clone().join(MARKER), marker_text(format).into()).await;
    put.map(drop).map_err(|error| Error::object(format!("cannot upgrade {name} to format {format}"), &error))
}

fn marker_text(format: u8) -> String {
    format!("Pentad store on object storage, format {format}\n")
}

fn check_marker(name: &str, text: &[u8]) -> Result<()> {
    let format = str::from_utf8(text).ok().and_then(|text| text.trim_end().rsplit(' ').next());
    match format.and_then(|format| format.parse::<u8>().ok()) {
        Some(FORMAT | FORMAT_WITH_NAMESPACES) => Ok(()),
        found => {
            let found = found.map_or("an unknown format".to_owned(), |format| format!("format {format}"));
            let text = format!(
                "{name} has {found}, and this version reads formats up to {FORMAT_WITH_NAMESPACES}; nothing was changed"
            );
            Err(Error::new(ErrorKind::NotAStore, text))
        }
    }
}

async fn first_object(objects: &dyn ObjectStore, prefix: &Path) -> Result<Option<Path>, object_store::Error> {
    let first = objects.list(Some(prefix)).next().await.transpose()?;
    Ok(first.map(|object| object.location))
}

#[cfg(test)]
mod tests {
    use super::check_marker;
    use crate::error::ErrorKind;

    #[test]
    fn a_marker_of_another_format_is_refused_by_its_number() {
        assert!(check_marker("s", b"Pentad store on object storage, format 1\n").is_ok());
        let later = check_marker("s", b"Pentad store on object storage, format 3\n").unwrap_err();
        assert_eq!(later.kind(), ErrorKind::NotAStore);
        assert!(later.to_string().contains("format 3"), "{later}");
        assert!(check_marker("s", b"\xff").is_err());
    }
}
