//! Takes one backup, and removes the old ones.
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
    /// [`Store::backup`] with settings. If the target is full, it removes the backups beyond the limit, and tries again.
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
                // The backup reads the objects, so they must have all commits.
                self.sync()?;
                // Unless the caller has chosen others, the settings of the store also reach the target.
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
        // The engine checks this only for plain backups.
        if options.has_target_key()
            && let Self::Keyspace(keyspace) = self
            && let Some(directory) = crate::store::directory(&**keyspace)
        {
            super::check_outside(&to, directory.store().path())?;
        }
        match self {
            Self::Keyspace(keyspace) => take(&to, options, &mut |target, _| {
                match (crate::store::directory(&**keyspace), &to) {
                    // Only the engine can link files.
                    (Some(directory), Address::Directory(path)) if !options.has_target_key() => {
                        let mut progress = |it: engine::Progress| progress(it.done_bytes, it.total_bytes);
                        directory.store().backup(path, &mut progress).map_err(keyspace_error)
                    }
                    _ => Loan::of_keyspace(&**keyspace, None)?.save(target, progress),
                }
            }),
            #[cfg(feature = "cluster")]
            Self::Cluster(client) => take(&to, options, &mut |target, warnings| {
                super::cluster::take(client, target, progress, warnings)
            }),
            #[cfg(feature = "object")]
            Self::Bucket(url) => super::of_bucket::take(url, &to, options),
            #[cfg(not(feature = "object"))]
            Self::Bucket(url) => Err(crate::open::not_built_in(&Address::Bucket(url.clone()))),
        }
    }
}

/// Copies the store to a target once, and adds its warnings.
type Attempt<'a> = &'a mut dyn FnMut(&dyn Target, &mut Vec<Error>) -> Result<engine::BackupReport>;

/// Takes a backup, and removes the old backups. It repeats `attempt` after damage in the target, and after it has freed
/// space in a full target.
fn take(to: &Address, options: &BackupOptions, attempt: Attempt<'_>) -> Result<BackupReport> {
    let mut target = target::open(to, &options.of_target(), Purpose::Single)?;
    let mut warnings = Vec::new();
    let mut removed = 0;
    let mut attempts = 0;
    let taken = loop {
        attempts += 1;
        warnings.extend(damage_warning(&target.reload()?));
        let taken = target.prepare_writes().and_then(|()| attempt(&*target, &mut warnings));
        let error = match target.keep_findings(taken).and_then(|taken| target.publish().map(|()| taken)) {
            Ok(taken) => break taken,
            Err(error) => error,
        };
        match error.kind() {
            _ if attempts == ATTEMPTS_MAX => return Err(error),
            ErrorKind::Damaged => warnings.push(error.context("the backup needed another attempt")),
            ErrorKind::DiskFull if options.keep != Keep::All && removed == 0 => {
                warnings.extend(damage_warning(&target.reload()?));
                removed = target.free_space(options.keep).map_err(|cause| cause.context(&error))?;
                if removed == 0 {
                    return Err(error);
                }
            }
            _ => return Err(error),
        }
    };
    if options.keep != Keep::All {
        match target.remove_old(options.keep) {
            Ok(0) => {}
            Ok(count) => {
                target.publish_removal()?;
                removed += count;
            }
            // A restore is reading the old backups.
            Err(error) if error.kind() == ErrorKind::Locked => {
                warnings.push(error.context("old backups stay until the next backup"));
            }
            Err(error) => {
                return Err(
                    error.context(format!("cannot remove the backups before {}", taken.backup.number))
                );
            }
        }
    }
    if let Err(error) = target.remove_unused() {
        warnings.push(error.context("unused objects stay until the next backup"));
    }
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
