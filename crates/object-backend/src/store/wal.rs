//! `Wal`: reads the write-ahead log of SlateDB, and reports a missing or emptied object as damage.
//!
//! The log is a series of objects `wal/ID.sst` with consecutive ids. Each opening writer adds its WAL fence,
//! or just *fence* in this file. SlateDB probes for the end of the log, and can take a *hole*, a missing id,
//! for the end. Its reader then shows an older store, and its writer fills the hole. Here a listing
//! determines the end. A writer calls [`Wal::prepare`] before it opens SlateDB, and SlateDB's readers use
//! `Wal` as their [`WalReader`].
//!
//! ```text
//! id   5      6        7      8
//!      rows   missing  rows            damage: object 6 is lost
//!      rows   missing  empty  empty    id 6 was skipped
//!      rows   empty    rows            damage if the sequence numbers of the rows jump from object 5 to 7
//! ```
//!
//! A *skipped* id holds no commit. Some old versions mistook the answer 409 for an existing object, put their
//! fence behind that id, and then failed to open. A reader stops before a skipped id, and the next writer
//! fills it with a fence.
//!
//! A new writer continues the sequence numbers of the rows. So if they jump across an empty object, that
//! object is no fence, and has lost its bytes.
//!
//! The manifest has three numbers that the checks use:
//!
//! | number | meaning |
//! | --- | --- |
//! | `replay_after_wal_id` | Tables have the rows of all objects up to this id, which may be gone. |
//! | `next_wal_sst_id` | The manifest has *counted* the ids below this one: it knows that they were used. |
//! | `last_l0_seq` | The sequence number of the last row in a table. Ids number objects, not rows. |
//!
//! Invariant: a hole counts as skipped only if nothing but fences follows it, and no manifest has counted its
//! id. A writer that replays commits puts a row behind its fence, so the loss of those commits never looks
//! like a skipped id.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::TryStreamExt as _;
use object_store::path::Path;
use object_store::{ObjectStoreExt as _, PutMode, PutPayload};
use slatedb::wal::{SlateDbWalReaderBuilder, WalError, WalFileRange, WalIterator, WalReader, WalRows};
use slatedb::{RowEntry, VersionedManifest};

use super::builders;
use super::layout::damaged;
use super::watchdog::Watchdog;
use crate::error::{self, Error, ErrorKind, Result};
use crate::location::Location;
use crate::warning::warning;

/// More missing objects than this are damage, wherever they are.
const SKIPPED_MAX: usize = 16;

/// The lengths of objects of the log, by id.
type Listing = BTreeMap<u64, u64>;

#[derive(Clone)]
pub(super) struct Wal {
    location: Location,
    /// The id that `last_wal_file_id` has last given to SlateDB's reader.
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

    /// Lists the objects after the id `after`. A listing can miss objects that the writer adds meanwhile.
    async fn list(&self, after: u64) -> Result<Listing> {
        let folder = self.location.prefix.clone().join("wal");
        let stream = self.location.objects.list_with_offset(Some(&folder), &self.path(after));
        let objects: Vec<_> = stream.try_collect().await.map_err(|error| self.read_error(&error))?;
        let mut listing = Listing::new();
        for object in objects {
            if let Some(id) = self.id_of(&object.location)
                && id > after
            {
                listing.insert(id, object.size);
            }
        }
        Ok(listing)
    }

    /// The id of the object at `path`; `None` if it is no object of the log.
    fn id_of(&self, path: &Path) -> Option<u64> {
        let id = path.filename()?.strip_suffix(".sst")?.parse().ok()?;
        (*path == self.path(id)).then_some(id)
    }

    /// The skipped ids after `after`, in order. Only the holes behind the last object with rows can be
    /// skipped, and either all of them are or none. The callers treat every other hole as a lost object,
    /// unless a request finds that object.
    async fn skipped_ids(&self, after: u64, listing: &Listing) -> Result<Vec<u64>> {
        let only_fences_after = last_with_rows(listing).unwrap_or(after);
        let holes = Vec::from_iter(absent_ids(only_fences_after, listing).take(SKIPPED_MAX + 1));
        if holes.is_empty() || holes.len() > SKIPPED_MAX {
            return Ok(Vec::new());
        }
        // Garbage collection also leaves holes between fences, but only at ids that a manifest has counted.
        // The manifest is read after the listing, so that it covers every such hole.
        let Some(manifest) = self.manifest().await? else { return Ok(Vec::new()) };
        let first_hole = holes[0];
        let is_uncounted =
            first_hole > manifest.replay_after_wal_id() && first_hole >= manifest.next_wal_sst_id();
        Ok(if is_uncounted { holes } else { Vec::new() })
    }

    async fn manifest(&self) -> Result<Option<VersionedManifest>> {
        let Location { prefix, name, .. } = &self.location;
        let watchdog = Watchdog::new(&self.location, Duration::ZERO);
        let admin = builders::admin(prefix, Arc::new(watchdog.clone()))?;
        watchdog.call(&format!("cannot read the manifest of {name}"), admin.read_manifest(None)).await
    }

    /// The rows of one object; `None` if it is gone.
    async fn rows_of(&self, id: u64) -> Result<Option<Vec<RowEntry>>> {
        let read = async { self.reader((id..id + 1).into()).await?.next().await };
        match read.await {
            Ok(rows) => Ok(Some(rows.map(|rows| rows.rows).unwrap_or_default())),
            Err(WalError::WalTruncated(_)) => Ok(None),
            Err(error) => {
                let error_context = format!("cannot read the log of {}", self.location.name);
                Err(match &error {
                    WalError::DataError(_) => error::of_cause(ErrorKind::Damaged, error_context, &error),
                    // `WalError` hides its sources, so the message is built from the cause itself.
                    WalError::Unavailable(cause) => {
                        error::of_cause(ErrorKind::Unavailable, error_context, cause)
                    }
                    _ => error::of_cause(ErrorKind::Unavailable, error_context, &error),
                })
            }
        }
    }

    /// SlateDB's own iterator over the objects in `range`.
    async fn reader(&self, range: WalFileRange) -> Result<Box<dyn WalIterator>, WalError> {
        let reader = SlateDbWalReaderBuilder::new()
            .with_path(self.location.prefix.clone())
            .with_object_store(Arc::clone(&self.location.objects))
            .build()
            .map_err(|error| WalError::InternalError(Arc::new(error)))?;
        reader.iterator(range).await
    }

    /// Fails if an empty object in `listing` is no fence. That is so if the sequence numbers jump across the
    /// object, and no table has the missing rows. For example, if the rows of object 5 end at 40 and object 6
    /// is empty, the rows of object 7 must begin at 41. If they begin at 45, object 6 has lost four numbers.
    async fn check_fences(&self, listing: &Listing) -> Result<()> {
        // The manifest is read only when it is needed.
        let mut manifest: Option<VersionedManifest> = None;
        for (&id, &length) in listing {
            let empty_id = id - 1;
            let has_rows_after_empty_object = length > 0 && listing.get(&empty_id) == Some(&0);
            if !has_rows_after_empty_object {
                continue;
            }
            let rows = self.rows_of(id).await?.unwrap_or_default();
            let Some(sequence_after) = rows.into_iter().map(|row| row.seq).min() else { continue };

            if manifest.is_none() {
                manifest = self.manifest().await?;
            }
            let Some(manifest) = &manifest else { continue };
            let flushed_id = manifest.replay_after_wal_id();
            let are_earlier_rows_in_tables =
                sequence_after <= manifest.last_l0_seq() + 1 || empty_id <= flushed_id;
            if are_earlier_rows_in_tables {
                continue;
            }

            let Some(sequence_before) = self.last_sequence_between(flushed_id, empty_id).await? else {
                continue;
            };
            if sequence_after > sequence_before + 1 {
                return Err(damaged(format!(
                    "the object {} in the log of {} has lost its bytes; put it back, or restore a backup",
                    self.path(empty_id),
                    self.location.name
                )));
            }
        }
        Ok(())
    }

    /// The last sequence number in the objects between the ids `after` and `before`, or 0 if they have no
    /// rows. `None` if one of these objects is gone, which the replay reports.
    async fn last_sequence_between(&self, after: u64, before: u64) -> Result<Option<u64>> {
        for id in (after + 1..before).rev() {
            let Some(rows) = self.rows_of(id).await? else { return Ok(None) };
            if let Some(last) = rows.iter().map(|row| row.seq).max() {
                return Ok(Some(last));
            }
        }
        Ok(Some(0))
    }

    /// Checks for a writer that the log after the id `after` has lost no object, and then fills the skipped
    /// ids with fences. Returns the time of the last row in milliseconds since 1970, so that the writer can
    /// advance its clock past it; `None` if these objects have no rows.
    pub(super) async fn prepare(&self, after: u64) -> Result<Option<i64>> {
        let listing = self.list(after).await?;
        self.check_fences(&listing).await?;
        let skipped_ids = self.skipped_ids(after, &listing).await?;

        // The listing may have missed an object, so only a request shows that the object is lost.
        for id in absent_ids(after, &listing) {
            if !skipped_ids.contains(&id) {
                self.check_exists(id).await?;
            }
        }
        // Only a request shows whether an encrypted object is really empty.
        if self.location.encrypted.is_some() {
            for (&id, &length) in &listing {
                if length == 0 {
                    self.check_exists(id).await?;
                }
            }
        }
        self.fill_with_fences(skipped_ids).await?;

        let Some(id) = last_with_rows(&listing) else { return Ok(None) };
        let rows = self.rows_of(id).await?.ok_or_else(|| self.missing(id))?;
        Ok(rows.into_iter().filter_map(|row| row.create_ts).max())
    }

    async fn check_exists(&self, id: u64) -> Result<()> {
        match self.location.objects.head(&self.path(id)).await {
            Ok(_) => Ok(()),
            Err(object_store::Error::NotFound { .. }) => Err(self.missing(id)),
            Err(error) => Err(self.read_error(&error)),
        }
    }

    /// Creates an empty object at each of the skipped `ids`.
    async fn fill_with_fences(&self, ids: Vec<u64>) -> Result<()> {
        let Location { objects, name, .. } = &self.location;
        for id in ids {
            let path = self.path(id);
            match objects.put_opts(&path, PutPayload::new(), PutMode::Create.into()).await {
                Ok(_) => {
                    warning!("{name} lacked {path} behind its last commit; an empty object takes its place")
                }
                // The previous writer is not fenced off yet, and may have used this id meanwhile.
                Err(object_store::Error::AlreadyExists { .. }) => {}
                Err(error) => {
                    return Err(error::of_request(format!("cannot write to the log of {name}"), &error));
                }
            }
        }
        Ok(())
    }

    /// Fails if the store has a log but no manifest. Returns whether it has a manifest; a killed creator
    /// leaves none.
    pub(super) async fn check_manifest(&self) -> Result<bool> {
        let Location { objects, prefix, name, .. } = &self.location;
        // A creator writes the manifest before the log. The listings go in the opposite order, so that a
        // running creator does not look like damage.
        let has_log = !self.list(0).await?.is_empty();
        match objects.list(Some(&prefix.clone().join("manifest"))).try_next().await {
            Ok(None) if has_log => {
                Err(damaged(format!("the manifests of {name} are missing; restore a backup")))
            }
            Ok(first) => Ok(first.is_some()),
            Err(error) => Err(self.read_error(&error)),
        }
    }

    fn read_error(&self, error: &object_store::Error) -> Error {
        error::of_request(format!("cannot read the log of {}", self.location.name), error)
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
fn last_with_rows(listing: &Listing) -> Option<u64> {
    listing.iter().rfind(|(_, length)| **length > 0).map(|(id, _)| *id)
}

/// The ids that a listing lacks between `after` and its last object.
fn absent_ids(after: u64, listing: &Listing) -> impl Iterator<Item = u64> {
    let last_id = listing.keys().last().copied().unwrap_or(after);
    (after..last_id).skip(1).filter(|id| !listing.contains_key(id))
}

#[async_trait]
impl WalReader for Wal {
    async fn iterator(&self, range: WalFileRange) -> Result<Box<dyn WalIterator>, WalError> {
        Ok(Box::new(Replay { rows: self.reader(range).await?, wal: self.clone() }))
    }

    async fn last_wal_file_id(&self, after: u64) -> Result<u64, WalError> {
        let unavailable = |error| WalError::Unavailable(Arc::new(error));
        let listing = self.list(after).await.map_err(unavailable)?;
        self.check_fences(&listing).await.map_err(|error| match error.kind() {
            ErrorKind::Damaged => WalError::DataError(Arc::new(error)),
            _ => unavailable(error),
        })?;
        let skipped_ids = self.skipped_ids(after, &listing).await.map_err(unavailable)?;
        // The previous writer can still use a skipped id, so a reader stops before it. Any other hole stays
        // within the range, and the replay reports it.
        let end = match skipped_ids.first() {
            Some(first_skipped) => first_skipped - 1,
            None => listing.into_keys().last().unwrap_or(after),
        };
        self.end.store(end, Ordering::Relaxed);
        Ok(self.end())
    }
}

/// Wraps SlateDB's iterator, and reports a missing object as damage instead of as a truncated log.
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
