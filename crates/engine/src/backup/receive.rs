//! Begins to receive a backup from a sender, such as a server or a replica of a cluster.
//!
//! The sender lends its files, and sends the manifest that lists them. `Backups::begin` then takes these
//! steps:
//!
//! 1. It decides who owns the repository, a store or a cluster, and opens or creates the directory.
//! 2. It locks the repository, and gives the manifest the next free number.
//! 3. For a cluster, it records the timeline, which tells whether commits were lost since the last backup.
//! 4. It plans a single backup or a round of a continuous backup, and returns an `ArrivingBackup`. The caller
//!    writes the missing bytes into that.
//!
//! The argument `cluster_id` also serves a plain store, one that is no replica. Its sender passes the store's
//! incarnation. `former_ids` are the ids that a cluster had before an operator recovered it, which gives it a
//! new id.
//!
//! Invariant: file names are computed from the numbers in the manifest, never taken from the sender.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use super::arriving::ArrivingBackup;
use super::continuous::Round;
use super::report::BackupInfo;
use super::repository::{Backups, info};
use crate::env::LockMode;
use crate::error::{Error, ErrorKind, Result};
use crate::format::backup::{BackupFault, Manifest, Owner};
use crate::format::identity::Identity;
use crate::options::Options;

/// A part of a segment that the backup still needs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MissingPart {
    /// The name of the segment in the sender's directory `segments`.
    pub name: String,
    /// The beginning of the part. It may overlap existing bytes, which are then compared.
    pub start: u64,
    /// The end of the part.
    pub end: u64,
}

impl Backups {
    /// Begins to receive a backup of the cluster `cluster_id`. `manifest` is the sender's file
    /// `NNNNNNNN.backup`. The directory `dir` is created if it is missing, and may have earlier backups of
    /// the cluster, from any of its replicas.
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`] when `dir` has the backups of a store or of another cluster, or
    ///   `manifest` is invalid.
    /// - [`ErrorKind::NotAStore`] when `dir` has something else.
    /// - [`ErrorKind::Locked`] while another process uses `dir`.
    pub fn receive(
        dir: impl AsRef<Path>,
        cluster_id: [u8; 16],
        manifest: &[u8],
        options: &Options,
    ) -> Result<ArrivingBackup> {
        Self::receive_after_recovery(dir, cluster_id, &[], manifest, options)
    }

    /// Like [`Backups::receive`], for a cluster that had the ids `former_ids` before its recoveries. `dir`
    /// may have the backups of any of these ids.
    ///
    /// # Errors
    ///
    /// As [`Backups::receive`].
    pub fn receive_after_recovery(
        dir: impl AsRef<Path>,
        cluster_id: [u8; 16],
        former_ids: &[[u8; 16]],
        manifest: &[u8],
        options: &Options,
    ) -> Result<ArrivingBackup> {
        let plan = |_: &Self, manifest| Ok(Round::of_new(manifest));
        Self::begin(dir.as_ref(), cluster_id, former_ids, manifest, options, plan)
    }

    /// Like [`Backups::receive_after_recovery`], for one round of a continuous backup. A backup that covers
    /// `span_max` gets a successor. `interval` is the time between rounds. For a plain store, `cluster_id` is
    /// its incarnation.
    ///
    /// # Errors
    ///
    /// As [`Backups::receive`].
    #[doc(hidden)]
    pub fn receive_round(
        dir: &Path,
        cluster_id: [u8; 16],
        former_ids: &[[u8; 16]],
        manifest: &[u8],
        options: &Options,
        span_max: Duration,
        interval: Duration,
    ) -> Result<ArrivingBackup> {
        let plan = |backups: &Self, manifest| Round::continuous(backups, manifest, span_max, interval);
        Self::begin(dir, cluster_id, former_ids, manifest, options, plan)
    }

    /// Advances the time of the continuous `backup` to that of the lent `manifest`, without a round. The
    /// caller has found that the store has not changed since `backup`. A restore then accepts times up to
    /// that of `manifest`.
    ///
    /// Returns the updated backup, or `None` if the repository no longer has exactly that backup.
    ///
    /// # Errors
    ///
    /// As [`Backups::receive`].
    #[doc(hidden)]
    pub fn confirm_unchanged(&self, backup: &BackupInfo, manifest: &[u8]) -> Result<Option<BackupInfo>> {
        let _lock = self.lock(LockMode::Exclusive)?;
        let mut stored = match self.manifest(backup.number) {
            Ok(stored) if info(&stored) == *backup => stored,
            Ok(_) => return Ok(None),
            Err(error) if matches!(error.kind(), ErrorKind::StoreNotFound | ErrorKind::Damaged) => {
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        stored.taken_ns = decode_sent(manifest)?.taken_ns;
        self.write_manifest(&stored)?;
        Ok(Some(info(&stored)))
    }

    /// Sets the time of the lent `manifest` back to `asked`, the moment at which the receiver asked for it.
    ///
    /// The sender reads its clock only after it has captured the backup. So the manifest would claim a time
    /// whose last commits it may lack. The two clocks may differ, so the time goes back by at most `waited`,
    /// the duration of the request.
    ///
    /// # Errors
    ///
    /// The manifest is invalid, or of a newer version.
    #[doc(hidden)]
    pub fn backdate(manifest: &[u8], asked: SystemTime, waited: Duration) -> Result<Vec<u8>> {
        let mut manifest = decode_sent(manifest)?;
        let taken = UNIX_EPOCH + Duration::from_nanos(manifest.taken_ns);
        let lag = taken.duration_since(asked).unwrap_or_default().min(waited);
        manifest.taken_ns =
            manifest.taken_ns.saturating_sub(u64::try_from(lag.as_nanos()).unwrap_or(u64::MAX));
        Ok(manifest.encode())
    }

    /// The owner of the repository in `dir` for a backup that the sender `cluster_id` has lent.
    fn owner_for(
        dir: &Path,
        cluster_id: [u8; 16],
        former_ids: &[[u8; 16]],
        manifest: &Manifest,
        options: &Options,
    ) -> Owner {
        // A recovered cluster has a new id, but its repository keeps the id with which it was created.
        let cluster = match Self::open_with(dir, options).map(|backups| backups.owner) {
            Ok(Owner::Cluster(id)) if former_ids.contains(&id) => id,
            // `open_or_create` reports the errors later.
            _ => cluster_id,
        };
        match Identity::decode(&manifest.catalog.identity) {
            // The server of a plain store sends the store's incarnation in place of a cluster id. Its backups
            // continue the local backups of that store.
            Ok(identity) if identity.incarnation == cluster_id => Owner::Store(identity.store_id),
            _ => Owner::Cluster(cluster),
        }
    }

    /// Opens and locks the repository, and lets `plan` make the round for the sender's manifest.
    fn begin(
        dir: &Path,
        cluster_id: [u8; 16],
        former_ids: &[[u8; 16]],
        manifest: &[u8],
        options: &Options,
        plan: impl FnOnce(&Self, Manifest) -> Result<Round>,
    ) -> Result<ArrivingBackup> {
        let mut manifest = decode_sent(manifest)?;
        let owner = Self::owner_for(dir, cluster_id, former_ids, &manifest, options);
        let existing = Self::open_with(dir, options);
        if let (Owner::Cluster(_), Ok(backups)) = (owner, existing) {
            // If the file that names the owner is lost, the directory may pass for that of a single store.
            backups.adopt_if_unowned(owner, &manifest)?;
        }
        let backups = Self::open_or_create(dir, owner, options)?;
        let lock = backups.lock(LockMode::Exclusive)?;
        manifest.number = backups.next_number()?;
        if let Owner::Cluster(_) = owner {
            backups.record_timeline(cluster_id, &manifest)?;
        }
        let sent = manifest.catalog.clone();
        let round = plan(&backups, manifest)?;
        ArrivingBackup::new(backups, Some(lock), round, &sent)
    }
}

/// Decodes the manifest of a lent backup.
pub(super) fn decode_sent(manifest: &[u8]) -> Result<Manifest> {
    Manifest::decode(manifest).map_err(|fault| {
        let what = match fault {
            BackupFault::Version(_) => "the backup is of a newer version; use a newer Pentad",
            BackupFault::Foreign | BackupFault::Damaged => "the sender sent no valid backup manifest",
        };
        Error::new(ErrorKind::InvalidInput, what)
    })
}
