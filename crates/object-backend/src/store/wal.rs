//! `Wal`: reads the write-ahead log of SlateDB, and reports a missing object as damage.
//!
//! SlateDB probes for the end of the log, and can take a gap for the end. Its reader then shows an older store, and its
//! writer fills the gap. Here a listing determines the end.
//!
//! An empty object is the fence of a writer. Earlier versions took the answer 409 for an existing object, skipped its
//! id, put their fence behind it, and then failed to open. Such a gap holds no commit.
//!
//! Invariant: a gap counts as skipped only if nothing but fences follows it, and no manifest has counted its id. A
//! writer that replays commits puts a row behind its fence, so their loss never looks like that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, PutMode, PutPayload};
use slatedb::admin::Admin;
use slatedb::wal::{SlateDbWalReaderBuilder, WalError, WalFileRange, WalIterator, WalReader, WalRows};

use super::layout::damaged;
use super::watchdog::Watchdog;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;

/// More missing objects than this are damage, wherever they are.
const SKIPPED_MAX: usize = 16;

#[derive(Clone)]
pub(super) struct Wal {
    location: Location,
    end: Arc<AtomicU64>,
}

impl Wal {
    pub(super) fn new(location: &Location) -> Self {
        Self { location: location.clone(), end: Arc::default() }
    }

    /// The id of the last object that SlateDB's reader has replayed.
    pub(super) fn end(&self) -> u64 {
        self.end.load(Ordering::Relaxed)
    }

    pub(super) fn path(&self, id: u64) -> Path {
        self.location.prefix.clone().join("wal").join(format!("{id:020}.sst"))
    }

    /// The lengths of the objects after the id `after`. A listing beside the writer can have gaps.
    async fn list(&self, after: u64) -> Result<BTreeMap<u64, u64>> {
        let listed = self
            .location
            .objects
            .list_with_offset(Some(&self.location.prefix.clone().join("wal")), &self.path(after));
        let listed: Vec<_> = listed.try_collect().await.map_err(|error| self.unread(&error))?;
        let numbered = listed.into_iter().filter_map(|object| {
            let id = object.location.filename()?.strip_suffix(".sst")?.parse().ok()?;
            (id > after && object.location == self.path(id)).then_some((id, object.size))
        });
        Ok(numbered.collect())
    }

    /// The ids after `after` that failed openers have skipped, in order.
    async fn skipped(&self, after: u64, listed: &BTreeMap<u64, u64>) -> Result<Vec<u64>> {
        let absent = absent(last_with_rows(listed).unwrap_or(after), listed);
        let absent = Vec::from_iter(absent.take(SKIPPED_MAX + 1));
        if absent.is_empty() || absent.len() > SKIPPED_MAX {
            return Ok(Vec::new());
        }
        // Garbage collection also leaves only fences, so the manifest must be newer than the listing.
        let Location { objects, prefix, name, .. } = &self.location;
        let watchdog = Watchdog::new(Arc::clone(objects), Duration::ZERO);
        let admin = Admin::builder(prefix.clone(), Arc::new(watchdog.clone())).build();
        let manifest =
            watchdog.call(&format!("cannot read the manifest of {name}"), admin.read_manifest(None)).await?;
        let is_unused = manifest.is_some_and(|manifest| {
            absent[0] > manifest.replay_after_wal_id() && absent[0] >= manifest.next_wal_sst_id()
        });
        Ok(if is_unused { absent } else { Vec::new() })
    }

    /// Checks for a writer that the log after the id `after` has lost no object, and then fills the skipped ids with
    /// fences. Returns the time of the last row in milliseconds.
    pub(super) async fn prepare(&self, after: u64) -> Result<Option<i64>> {
        let listed = self.list(after).await?;
        let skipped = self.skipped(after, &listed).await?;
        for id in absent(after, &listed).filter(|id| !skipped.contains(id)) {
            self.location.objects.head(&self.path(id)).await.map_err(|error| match error {
                object_store::Error::NotFound { .. } => self.missing(id),
                error => self.unread(&error),
            })?;
        }
        let Location { objects, name, .. } = &self.location;
        for path in skipped.into_iter().map(|id| self.path(id)) {
            match objects.put_opts(&path, PutPayload::new(), PutMode::Create.into()).await {
                Ok(_) => tracing::warn!(
                    "{name} lacked {path} behind its last commit; an empty object fills the gap"
                ),
                // The previous writer can still use this id.
                Err(object_store::Error::AlreadyExists { .. }) => {}
                Err(error) => {
                    return Err(Error::object(format!("cannot write to the log of {name}"), &error));
                }
            }
        }
        let Some(id) = last_with_rows(&listed) else { return Ok(None) };
        let read = async { self.iterator((id..id + 1).into()).await?.next().await };
        let rows = read.await.map_err(|error| {
            let kind =
                if let WalError::DataError(_) = error { ErrorKind::Damaged } else { ErrorKind::Unavailable };
            Error::caused(kind, format!("cannot read the log of {}", self.location.name), &error)
        })?;
        Ok(rows.into_iter().flat_map(|rows| rows.rows).filter_map(|row| row.create_ts).max())
    }

    /// Fails if the store has a log but no manifest. Returns whether it has a manifest; a killed creator leaves none.
    pub(super) async fn check_manifest(&self) -> Result<bool> {
        let Location { objects, prefix, name, .. } = &self.location;
        // A creator writes the manifest first, so it is listed last.
        let has_log = !self.list(0).await?.is_empty();
        match objects.list(Some(&prefix.clone().join("manifest"))).try_next().await {
            Ok(None) if has_log => {
                Err(damaged(format!("the manifests of {name} are missing; restore a backup")))
            }
            Ok(first) => Ok(first.is_some()),
            Err(error) => Err(self.unread(&error)),
        }
    }

    fn unread(&self, error: &object_store::Error) -> Error {
        Error::object(format!("cannot read the log of {}", self.location.name), error)
    }

    fn missing(&self, id: u64) -> Error {
        damaged(format!(
            "the object {} is missing from the log of {}; put it back, or restore a backup",
            self.path(id),
            self.location.name
        ))
    }
}

fn last_with_rows(listed: &BTreeMap<u64, u64>) -> Option<u64> {
    listed.iter().rfind(|(_, length)| **length > 0).map(|(id, _)| *id)
}

/// The ids that a listing lacks between `after` and its last object.
fn absent(after: u64, listed: &BTreeMap<u64, u64>) -> impl Iterator<Item = u64> {
    (after..listed.keys().last().copied().unwrap_or(after)).skip(1).filter(|id| !listed.contains_key(id))
}

#[async_trait]
impl WalReader for Wal {
    async fn iterator(&self, range: WalFileRange) -> Result<Box<dyn WalIterator>, WalError> {
        let reader = SlateDbWalReaderBuilder::new()
            .with_path(self.location.prefix.clone())
            .with_object_store(Arc::clone(&self.location.objects))
            .build()
            .map_err(|error| WalError::InternalError(Arc::new(error)))?;
        Ok(Box::new(Replay { rows: reader.iterator(range).await?, wal: self.clone() }))
    }

    async fn last_wal_file_id(&self, after: u64) -> Result<u64, WalError> {
        let unavailable = |error| WalError::Unavailable(Arc::new(error));
        let listed = self.list(after).await.map_err(unavailable)?;
        // The previous writer can still use a skipped id, so a reader stops before it.
        let end = match self.skipped(after, &listed).await.map_err(unavailable)?.first() {
            Some(skipped) => skipped - 1,
            None => listed.into_keys().last().unwrap_or(after),
        };
        self.end.store(end, Ordering::Relaxed);
        Ok(self.end())
    }
}

struct Replay {
    rows: Box<dyn WalIterator>,
    wal: Wal,
}

#[async_trait]
impl WalIterator for Replay {
    async fn next(&mut self) -> Result<Option<WalRows>, WalError> {
        self.rows.next().await.map_err(|error| match error {
            WalError::WalTruncated(id) => WalError::DataError(Arc::new(self.wal.missing(id))),
            error => error,
        })
    }
}
