//! `Backups`: lists, verifies, removes and restores the backups at an address.
//!
//! Backups have one of two forms, and each call first finds out which one applies:
//!
//! - The backups of a store in a bucket are copies of its objects. `find_bucket_backups` recognises them, and
//!   the module `of_bucket` handles them. A restore chooses this form if its destination is a bucket.
//! - The backups of a directory or a cluster are files of the engine. The engine reaches them through a
//!   `Target`, which hides whether they lie in a directory or in a bucket.

use std::ffi::{OsStr, OsString};
use std::ops::ControlFlow;

use pentad_engine::{Progress, RestoreReport};
use pentad_keyspace::files::Observer;
use pentad_keyspace::{Address, Error, ErrorKind, Result};
use pentad_local_backend::keyspace_error;

#[cfg(feature = "object")]
use super::of_bucket;
use super::report::describe;
use super::target::{self, Purpose, Target};
use super::{NO_RESTORE_TO_A_CLUSTER, unsupported};
use crate::{BackupCheck, BackupInfo, Options, RestorePoint, Restored, Store};

/// The backups in a directory or a bucket. Each call sees their present state, and blocks.
///
/// ```
/// use pentad_any::{BackupOptions, Backups, RestorePoint, Store};
/// # let dir = tempfile::tempdir()?;
/// # let address = dir.path().join("backups");
/// # let new_directory = dir.path().join("restored");
/// # let store = Store::open(dir.path().join("data"))?;
///
/// let backup = store.backup_continuously(&address, &BackupOptions::new())?;
/// store.put("price", "10")?;
/// let good = store.stats()?.sequence;
/// store.put("price", "wrong")?;
/// backup.stop()?;
///
/// let backups = Backups::at(&address);
/// assert!(backups.verify()?.iter().all(|check| check.damage.is_empty()));
/// let earlier = backups.restore(RestorePoint::sequence(good), new_directory)?;
/// assert_eq!(earlier.get("price")?.as_deref(), Some(&b"10"[..]));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// Every call fails with [`ErrorKind::StoreNotFound`] if nothing is at the address.
#[derive(Clone)]
#[must_use]
pub struct Backups {
    address: OsString,
    options: Options,
}

impl std::fmt::Debug for Backups {
    /// Prints no fields, because a URL may hold a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Backups").finish_non_exhaustive()
    }
}

impl Backups {
    /// The backups at a path, or at a URL such as `s3://bucket/backups`.
    pub fn at(address: impl AsRef<OsStr>) -> Self {
        Self { address: address.as_ref().to_owned(), options: Options::new() }
    }

    /// The settings for reaching a bucket, and for opening a restored store.
    ///
    /// Their encryption key opens the backups. It also encrypts a restored bucket, but not a restored
    /// directory.
    pub fn options(self, options: Options) -> Self {
        Self { options, ..self }
    }

    /// The backups, oldest first.
    pub fn list(&self) -> Result<Vec<BackupInfo>> {
        #[cfg(feature = "object")]
        if let Some(backups) = self.find_bucket_backups()? {
            return Ok(backups.list()?.iter().map(of_bucket::info).collect());
        }
        let infos = self.open_target(Purpose::Existing)?.backups()?.list().map_err(keyspace_error)?;
        Ok(infos.into_iter().map(BackupInfo::of_engine).collect())
    }

    /// Reads all backups, and checks every checksum. It writes nothing. Damage is no error: look at each
    /// result.
    pub fn verify(&self) -> Result<Vec<BackupCheck>> {
        self.verify_observed(None, &mut |_, _| ControlFlow::Continue(()))
    }

    /// Removes the backups with these numbers, even the last one, and frees their space. An unknown number
    /// fails the call before any change.
    pub fn remove(&self, numbers: &[u64]) -> Result<()> {
        #[cfg(feature = "object")]
        if let Some(backups) = self.find_bucket_backups()? {
            return backups.remove(numbers);
        }
        let mut target = self.open_target(Purpose::Existing)?;
        target.reload()?;
        target.backups()?.remove(numbers).map_err(keyspace_error)?;
        // In a bucket, the removal takes effect when a new index is published. A full bucket needs space for
        // that index, so delete the unused objects first, and the objects of the removed backups last.
        target.remove_unused_now()?;
        target.publish_removal()?;
        target.remove_unused_now()
    }

    /// Makes a store with the state at `point`, verifies it, and opens it. The address `to` must be new or
    /// empty. The backup of a directory or a cluster becomes a directory, and the backup of a bucket becomes
    /// a bucket.
    ///
    /// A token stays revoked if a later backup of the same store has its revocation. The restore deletes such
    /// tokens in one further commit.
    ///
    /// For a directory or a cluster with tokens, the restore of an earlier state therefore takes up to three times as
    /// long, and needs the space of the newest backup if that is larger. If that backup is damaged, the restore uses
    /// its sound parts or the backup before it, and warns.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::NotRetained`] if no backup has that state, and [`ErrorKind::Damaged`] if its backup is
    /// damaged.
    pub fn restore(&self, point: RestorePoint, to: impl AsRef<OsStr>) -> Result<Store> {
        let address = Address::resolve(&to)?;
        self.restore_observed(point, &address, &mut |_, _| ControlFlow::Continue(()))?;
        // The key was for the backups. A directory cannot be encrypted, so its open would refuse the key.
        #[cfg(feature = "object")]
        if let Address::Directory(_) = address {
            let mut plain = self.options.clone();
            plain.bucket = plain.bucket.encryption_key(None);
            return Store::open_with(to, &plain);
        }
        Store::open_with(to, &self.options)
    }

    fn open_target(&self, purpose: Purpose) -> Result<Box<dyn Target>> {
        target::open(&Address::resolve(&self.address)?, &self.options, purpose)
    }

    /// The backups at this address, if they are those of a store in a bucket.
    #[cfg(feature = "object")]
    fn find_bucket_backups(&self) -> Result<Option<crate::bucket::Backups>> {
        of_bucket::find(&Address::resolve(&self.address)?, &self.options)
    }
}

/// The forms for the command and Python.
#[doc(hidden)]
impl Backups {
    /// Whether these are the backups of a store in a bucket.
    pub fn are_of_bucket(&self) -> Result<bool> {
        cfg_select! {
            feature = "object" => Ok(self.find_bucket_backups()?.is_some_and(|backups| !backups.is_empty())),
            _ => Ok(false),
        }
    }

    /// Verifies the backup with this `number`, or all backups, and reports the progress. Fails if there is no
    /// backup.
    pub fn verify_observed(&self, number: Option<u64>, progress: Observer<'_>) -> Result<Vec<BackupCheck>> {
        let checks = self.verify_either_form(number, progress)?;
        if checks.is_empty() {
            let text = format!("there is no backup in {} yet", self.address.display());
            return Err(Error::new(ErrorKind::StoreNotFound, text));
        }
        Ok(checks)
    }

    fn verify_either_form(&self, number: Option<u64>, progress: Observer<'_>) -> Result<Vec<BackupCheck>> {
        #[cfg(feature = "object")]
        if let Some(backups) = self.find_bucket_backups()? {
            return of_bucket::verify(&backups, number, progress);
        }
        let mut engine_progress = |step: Progress| progress(step.done_bytes, step.total_bytes);
        let target = self.open_target(Purpose::Existing)?;
        let checks = target.backups()?.verify(number, &mut engine_progress).map_err(keyspace_error)?;
        Ok(checks
            .iter()
            .map(|check| BackupCheck {
                number: check.number,
                damage: check.damage.iter().map(describe).collect(),
            })
            .collect())
    }

    /// Restores a store like [`Backups::restore`], but reports the progress, and does not open the store.
    pub fn restore_observed(
        &self,
        point: RestorePoint,
        to: &Address,
        progress: Observer<'_>,
    ) -> Result<Restored> {
        let path = match to {
            Address::Directory(path) => path,
            #[cfg(feature = "object")]
            Address::Bucket(url) => {
                return of_bucket::restore(&Address::resolve(&self.address)?, &self.options, point, url);
            }
            #[cfg(not(feature = "object"))]
            Address::Bucket(_) => return Err(crate::open::not_built_in(to)),
            Address::Cluster(_) => return Err(unsupported(NO_RESTORE_TO_A_CLUSTER)),
        };
        let purpose = if point.accepts_damage { Purpose::Salvage } else { Purpose::Existing };
        let backups = match self.open_target(purpose)?.backups() {
            Err(error) if error.kind() == ErrorKind::NotAStore && self.are_of_bucket()? => {
                return Err(error.context("the backup of a bucket must be restored to a URL"));
            }
            backups => backups?,
        };
        let mut engine_progress = |step: Progress| progress(step.done_bytes, step.total_bytes);
        let restored = match point.at {
            Some(at) => backups.restore_at(point.number, at, path, &mut engine_progress),
            None if point.accepts_damage => backups.restore_damaged(point.number, path, &mut engine_progress),
            None => backups.restore(point.number, path, &mut engine_progress),
        };
        let RestoreReport { backup, sequence, entries, damage, .. } = restored.map_err(keyspace_error)?;
        Ok(Restored { backup: BackupInfo::of_engine(backup), sequence: sequence.0, entries, damage })
    }
}
