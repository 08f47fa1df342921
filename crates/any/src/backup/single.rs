//! Takes one backup, and removes the old ones.
//!
//! `Store::backup_with` and the command both call `BackupSubject::take`. A store in a bucket goes on to the
//! module `of_bucket`. For a directory or a cluster, the steps are:
//!
//! 1. Open the target.
//! 2. Copy the store, and publish the backup. After damage or a full target, try again.
//! 3. Remove the backups that the options do not keep, and free their space.
//!
//! Invariant: a removal never takes the newest backup, and the engine verifies that backup before a removal.

use std::ffi::OsStr;
use std::ops::ControlFlow;
use std::sync::Arc;

use pentad_engine as engine;
use pentad_keyspace::files::Observer;
use pentad_keyspace::{Address, Error, ErrorKind, Keyspace, Result};
use pentad_local_backend::keyspace_error;

use super::Origin;
use super::options::Keep;
use super::report::damage_warning;
use super::source::Loan;
use super::target::{self, ATTEMPTS_MAX, Purpose, Target};
use crate::{BackupInfo, BackupOptions, BackupReport, Store};

impl Store {
    /// [`Store::backup`] with settings. If the target is full, it removes the backups beyond the limit, and
    /// tries again.
    ///
    /// ```
    /// use pentad_any::{BackupOptions, Store};
    /// # let dir = tempfile::tempdir()?;
    /// # let to = dir.path().join("backups");
    /// # let store = Store::open(dir.path().join("data"))?;
    ///
    /// let report = store.backup_with(&to, &BackupOptions::new().keep(14))?; // or "s3://bucket/backups"
    /// assert_eq!(report.backup.number, 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn backup_with(&self, to: impl AsRef<OsStr>, options: &BackupOptions) -> Result<BackupReport> {
        #[cfg(feature = "object")]
        let options = &match &self.0.origin {
            Origin::Bucket(bucket) => {
                // The backup copies the objects of the store, so deferred commits must reach the bucket
                // first.
                self.sync()?;
                // Unless the caller has chosen settings for the target, use those of the store's bucket.
                let own_settings = || crate::Options::new().bucket(bucket.options.clone());
                let target = options.target.clone().unwrap_or_else(own_settings);
                options.clone().target(target).store_key(bucket.options.key())
            }
            _ => options.clone(),
        };
        self.backup_subject().take(to.as_ref(), options, &mut |_, _| ControlFlow::Continue(()))
    }

    pub(super) fn backup_subject(&self) -> BackupSubject {
        match &self.0.origin {
            Origin::Keyspace => BackupSubject::Keyspace(Arc::clone(self.keyspace())),
            #[cfg(feature = "cluster")]
            Origin::Cluster { client, .. } => BackupSubject::Cluster(Arc::clone(client)),
            #[cfg(feature = "object")]
            Origin::Bucket(bucket) => BackupSubject::Bucket(bucket.url.clone()),
        }
    }
}

/// The store that gets a backup. The command and Python have no [`Store`].
#[doc(hidden)]
pub enum BackupSubject {
    /// A directory or a node in this process.
    Keyspace(Arc<dyn Keyspace>),
    #[cfg(feature = "cluster")]
    Cluster(Arc<crate::Client>),
    /// The URL of a store.
    Bucket(String),
}

impl BackupSubject {
    /// [`Store::backup_with`] with progress. During a wait, `progress` may get a total of 0.
    pub fn take(&self, to: &OsStr, options: &BackupOptions, progress: Observer<'_>) -> Result<BackupReport> {
        options.check()?;
        let to = Address::resolve(to)?;
        // Backups must lie outside the store. The engine checks that itself only for unencrypted backups.
        if options.has_target_key()
            && let Self::Keyspace(keyspace) = self
            && let Some(directory) = crate::store::directory(&**keyspace)
        {
            super::check_outside(&to, directory.store().path())?;
        }
        match self {
            Self::Keyspace(keyspace) => take_and_clean_up(&to, options, &mut |target, _warnings| {
                copy_keyspace(&**keyspace, &to, options, target, progress)
            }),
            #[cfg(feature = "cluster")]
            Self::Cluster(client) => take_and_clean_up(&to, options, &mut |target, warnings| {
                super::cluster::take(client, target, progress, warnings)
            }),
            #[cfg(feature = "object")]
            Self::Bucket(url) => super::of_bucket::take(url, &to, options),
            #[cfg(not(feature = "object"))]
            Self::Bucket(url) => Err(crate::open::not_built_in(&Address::Bucket(url.clone()))),
        }
    }
}

/// Copies a store of this process to `target`, whose address is `to`.
fn copy_keyspace(
    keyspace: &dyn Keyspace,
    to: &Address,
    options: &BackupOptions,
    target: &dyn Target,
    progress: Observer<'_>,
) -> Result<engine::BackupReport> {
    match (crate::store::directory(keyspace), to) {
        // Between plain directories, the engine takes the backup itself, because only it can make and replace
        // hard links.
        (Some(directory), Address::Directory(path)) if !options.has_target_key() => {
            let mut engine_progress = |step: engine::Progress| progress(step.done_bytes, step.total_bytes);
            let taken = if options.hard_links {
                directory.store().backup_with_hard_links(path, &mut engine_progress)
            } else {
                directory.store().backup(path, &mut engine_progress)
            };
            taken.map_err(keyspace_error)
        }
        _ => {
            // A single backup has no next round, so the store need not keep its log.
            let hold = None;
            Loan::of_keyspace(keyspace, hold)?.save(target, progress)
        }
    }
}

/// Copies the store to a target once. It may add warnings to the list.
type Attempt<'a> = &'a mut dyn FnMut(&dyn Target, &mut Vec<Error>) -> Result<engine::BackupReport>;

/// The parts of the report that all steps of a backup add to.
#[derive(Default)]
struct Tally {
    /// The number of old backups that were removed.
    removed: usize,
    warnings: Vec<Error>,
}

/// Takes a backup with `attempt`, and removes the old backups.
fn take_and_clean_up(to: &Address, options: &BackupOptions, attempt: Attempt<'_>) -> Result<BackupReport> {
    let mut target = target::open(to, &options.target_options(), Purpose::Single)?;
    let mut tally = Tally::default();
    let taken = copy_with_retries(&mut *target, options.keep, attempt, &mut tally)?;
    if options.keep != Keep::All {
        remove_old_backups(&mut *target, options.keep, taken.backup.number, &mut tally)?;
    }
    if let Err(error) = target.remove_unused() {
        tally.warnings.push(error.context("unused objects stay until the next backup"));
    }
    let Tally { removed, warnings } = tally;
    let engine::BackupReport { backup, copied, copied_bytes, linked, reused, .. } = taken;
    Ok(BackupReport {
        backup: BackupInfo::of_engine(backup),
        copied,
        copied_bytes,
        linked,
        reused,
        removed,
        warnings,
    })
}

/// Runs `attempt`, and publishes its backup. It tries again after damage in the target, and after it has
/// removed old backups from a full target.
fn copy_with_retries(
    target: &mut dyn Target,
    keep: Keep,
    attempt: Attempt<'_>,
    tally: &mut Tally,
) -> Result<engine::BackupReport> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        tally.warnings.extend(damage_warning(&target.reload()?));
        let error = match copy_and_publish(target, attempt, &mut tally.warnings) {
            Ok(taken) => return Ok(taken),
            Err(error) => error,
        };
        if attempts == ATTEMPTS_MAX {
            return Err(error);
        }
        // One removal takes all backups that may go, so a second removal would free nothing.
        let may_free_space = keep != Keep::All && tally.removed == 0;
        match error.kind() {
            ErrorKind::Damaged => tally.warnings.push(error.context("the backup needed another attempt")),
            ErrorKind::DiskFull if may_free_space => {
                tally.warnings.extend(damage_warning(&target.reload()?));
                tally.removed = target.free_space(keep).map_err(|cause| cause.context(&error))?;
                if tally.removed == 0 {
                    return Err(error);
                }
            }
            _ => return Err(error),
        }
    }
}

/// Runs `attempt` once on a reloaded target, and makes its backup durable.
fn copy_and_publish(
    target: &mut dyn Target,
    attempt: Attempt<'_>,
    warnings: &mut Vec<Error>,
) -> Result<engine::BackupReport> {
    let copied = target.prepare_writes().and_then(|()| attempt(&*target, warnings));
    let taken = target.publish_markers_on_damage(copied)?;
    target.publish()?;
    Ok(taken)
}

/// Removes the backups that `keep` does not cover. `new_number` names the new backup in an error.
fn remove_old_backups(target: &mut dyn Target, keep: Keep, new_number: u64, tally: &mut Tally) -> Result<()> {
    match target.remove_old(keep) {
        Ok(0) => {}
        Ok(count) => {
            target.publish_removal()?;
            tally.removed += count;
        }
        // The backups are in use, for example by a restore.
        Err(error) if error.kind() == ErrorKind::Locked => {
            tally.warnings.push(error.context("old backups stay until the next backup"));
        }
        Err(error) => return Err(error.context(format!("cannot remove the backups before {new_number}"))),
    }
    Ok(())
}
