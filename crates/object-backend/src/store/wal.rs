//! `Wal`: reads the write-ahead log of SlateDB, and reports a missing or emptied object as damage.
//!
//! SlateDB probes for the end of the log, and can take a gap for the end. Its reader then shows an older store, and its
//! writer fills the gap. Here a listing determines the end.
//!
//! An empty object is the fence of a writer. Earlier versions took the answer 409 for an existing object, skipped its
//! id, put their fence behind it, and then failed to open. Such a gap holds no commit.
//!
//! A new writer continues the sequence numbers of the rows. If they jump across an empty object, that object has lost
//! its bytes.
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
use slatedb::{RowEntry, VersionedManifest};

use super::layout::damaged;
use super::watchdog::Watchdog;
use crate::error::{Error, ErrorKind, Result};
use crate::location::Location;
use crate::warning::warning;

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

    /// The lengths of the objects after the id `after`, by id. A listing beside the writer can have gaps.
    async fn list(&self, after: u64) -> Result<BTreeMap<u64, u64>> {
        let folder = self.location.prefix.clone().join("wal");
        let listed = self.location.objects.list_with_offset(Some(&folder), &self.path(after));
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
        let is_unused = self.manifest().await?.is_some_and(|manifest| {
            absent[0] > manifest.replay_after_wal_id() && absent[0] >= manifest.next_wal_sst_id()
        });
        Ok(if is_unused { absent } else { Vec::new() })
    }

    async fn manifest(&self) -> Result<Option<VersionedManifest>> {
        let Location { prefix, name, .. } = &self.location;
        let watchdog = Watchdog::new(&self.location, Duration::ZERO);
        let admin = Admin::builder(prefix.clone(), Arc::new(watchdog.clone())).build();
        watchdog.call(&format!("cannot read the manifest of {name}"), admin.read_manifest(None)).await
    }

    /// The rows of one object; `None` if it is gone.
    async fn rows_of(&self, id: u64) -> Result<Option<Vec<RowEntry>>> {
        match async { self.reader((id..id + 1).into()).await?.next().await }.await {
            Ok(rows) => Ok(Some(rows.map(|rows| rows.rows).unwrap_or_default())),
            Err(WalError::WalTruncated(_)) => Ok(None),
            Err(error) => {
                let doing = format!("cannot read the log of {}", self.location.name);
                Err(match &error {
                    WalError::DataError(_) => Error::caused(ErrorKind::Damaged, doing, &error),
                    // `WalError` hides its sources.
                    WalError::Unavailable(cause) => Error::caused(ErrorKind::Unavailable, doing, cause),
                    _ => Error::caused(ErrorKind::Unavailable, doing, &error),
                })
            }
        }
    }

    async fn reader(&self, range: WalFileRange) -> Result<Box<dyn WalIterator>, WalError> {
        let reader = SlateDbWalReaderBuilder::new()
            .with_path(self.location.prefix.clone())
            .with_object_store(Arc::clone(&self.location.objects))
            .build()
            .map_err(|error| WalError::InternalError(Arc::new(error)))?;
        reader.iterator(range).await
    }

    /// Fails if an empty object among the `listed` objects is no fence. That is so if the sequence numbers jump across
    /// the object, and no table has the missing rows.
    async fn check_fences(&self, listed: &BTreeMap<u64, u64>) -> Result<()> {
        let follows_fence = |(id, length): &(&u64, &u64)| **length > 0 && listed.get(&(**id - 1)) == Some(&0);
        let mut manifest = None;
        for (&id, _) in listed.iter().filter(follows_fence) {
            let Some(first) = self.rows_of(id).await?.into_iter().flatten().map(|row| row.seq).min() else {
                continue;
            };
            if manifest.is_none() {
                manifest = self.manifest().await?;
            }
            let Some(manifest) = manifest.as_ref().filter(|manifest| first > manifest.last_l0_seq() + 1)
            else {
                continue;
            };
            let flushed = manifest.replay_after_wal_id();
            if id - 1 > flushed
                && self.last_sequence_between(flushed, id).await?.is_some_and(|last| first > last + 1)
            {
                return Err(damaged(format!(
                    "the object {} in the log of {} has lost its bytes; put it back, or restore a backup",
                    self.path(id - 1),
                    self.location.name
                )));
            }
        }
        Ok(())
    }

    /// The last sequence number between two objects, or 0. `None` if an object is gone, which the replay reports.
    async fn last_sequence_between(&self, after: u64, before: u64) -> Result<Option<u64>> {
        for id in (after + 1..before - 1).rev() {
            let Some(rows) = self.rows_of(id).await? else { return Ok(None) };
            if let Some(last) = rows.iter().map(|row| row.seq).max() {
                return Ok(Some(last));
            }
        }
        Ok(Some(0))
    }

    /// Checks for a writer that the log after the id `after` has lost no object, and then fills the skipped ids with
    /// fences. Returns the time of the last row in milliseconds.
    pub(super) async fn prepare(&self, after: u64) -> Result<Option<i64>> {
        let listed = self.list(after).await?;
        self.check_fences(&listed).await?;
        let skipped = self.skipped(after, &listed).await?;
        // Only a request shows whether an encrypted object is really empty.
        let fences = listed.iter().filter(|(_, length)| **length == 0 && self.location.encrypted.is_some());
        let fences = Vec::from_iter(fences.map(|(id, _)| *id));
        for id in absent(after, &listed).filter(|id| !skipped.contains(id)).chain(fences) {
            self.location.objects.head(&self.path(id)).await.map_err(|error| match error {
                object_store::Error::NotFound { .. } => self.missing(id),
                error => self.unread(&error),
            })?;
        }
        let Location { objects, name, .. } = &self.location;
        for path in skipped.into_iter().map(|id| self.path(id)) {
            match objects.put_opts(&path, PutPayload::new(), PutMode::Create.into()).await {
                Ok(_) => {
                    warning!("{name} lacked {path} behind its last commit; an empty object fills the gap")
                }
                // The previous writer can still use this id.
                Err(object_store::Error::AlreadyExists { .. }) => {}
                Err(error) => {
                    return Err(Error::object(format!("cannot write to the log of {name}"), &error));
                }
            }
        }
        let Some(id) = last_with_rows(&listed) else { return Ok(None) };
        let rows = self.rows_of(id).await?.ok_or_else(|| self.missing(id))?;
        Ok(rows.into_iter().filter_map(|row| row.create_ts).max())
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

/// The id of the last object that is not empty.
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
        Ok(Box::new(Replay { rows: self.reader(range).await?, wal: self.clone() }))
    }

    async fn last_wal_file_id(&self, after: u64) -> Result<u64, WalError> {
        let unavailable = |error| WalError::Unavailable(Arc::new(error));
        let listed = self.list(after).await.map_err(unavailable)?;
        self.check_fences(&listed).await.map_err(|error| match error.kind() {
            ErrorKind::Damaged => WalError::DataError(Arc::new(error)),
            _ => unavailable(error),
        })?;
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
