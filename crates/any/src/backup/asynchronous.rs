//! The asynchronous forms of the calls for backups.
//!
//! Backups are implemented only as blocking code. So each `async` method here copies its arguments, and
//! passes the blocking form to `unblock`, which runs it on a thread of its own. A dropped future does not
//! stop that thread.

use std::ffi::OsStr;
use std::sync::Arc;

use pentad_keyspace::Result;

use crate::blocking::unblock;
use crate::{
    AsyncStore, BackupCheck, BackupInfo, BackupOptions, BackupReport, BackupStatus, Backups,
    ContinuousBackup, Options, RestorePoint,
};

impl AsyncStore {
    /// [`Store::backup_with`](crate::Store::backup_with) on another thread. Dropping the future does not stop
    /// it.
    pub async fn backup_with(&self, to: impl AsRef<OsStr>, options: &BackupOptions) -> Result<BackupReport> {
        let store = self.to_blocking();
        let to = to.as_ref().to_owned();
        let options = options.clone();
        unblock(move || store.backup_with(to, &options)).await
    }

    /// See [`Store::backup_continuously`](crate::Store::backup_continuously). Dropping the future ends the
    /// backup.
    ///
    /// ```
    /// # async fn example(store: pentad_any::AsyncStore) -> pentad_any::Result<()> {
    /// let backup = store.backup_continuously("s3://bucket/backups", &Default::default()).await?;
    /// store.put("user:1", "Ada").await?;
    /// backup.stop().await
    /// # }
    /// ```
    pub async fn backup_continuously(
        &self,
        to: impl AsRef<OsStr>,
        options: &BackupOptions,
    ) -> Result<AsyncContinuousBackup> {
        let store = self.to_blocking();
        let to = to.as_ref().to_owned();
        let options = options.clone();
        unblock(move || Ok(AsyncContinuousBackup(Arc::new(store.backup_continuously(to, &options)?)))).await
    }
}

/// [`ContinuousBackup`] for asynchronous code. Dropping a future does not stop its work. Dropping the handle
/// waits for the thread of the backup, so await [`Self::stop`] first.
#[derive(Debug)]
#[must_use = "the backup ends when it is dropped"]
pub struct AsyncContinuousBackup(Arc<ContinuousBackup>);

impl AsyncContinuousBackup {
    /// See [`ContinuousBackup::status`].
    pub fn status(&self) -> BackupStatus {
        self.0.status()
    }

    /// See [`ContinuousBackup::flush`].
    pub async fn flush(&self) -> Result<()> {
        let backup = Arc::clone(&self.0);
        unblock(move || backup.flush()).await
    }

    /// See [`ContinuousBackup::stop`].
    pub async fn stop(&self) -> Result<()> {
        let backup = Arc::clone(&self.0);
        unblock(move || backup.stop()).await
    }
}

/// [`Backups`] for asynchronous code. Dropping a future does not stop its work.
#[derive(Clone, Debug)]
#[must_use]
pub struct AsyncBackups(Backups);

impl AsyncBackups {
    /// See [`Backups::at`].
    pub fn at(address: impl AsRef<OsStr>) -> Self {
        Self(Backups::at(address))
    }

    /// See [`Backups::options`].
    pub fn options(self, options: Options) -> Self {
        Self(self.0.options(options))
    }

    /// See [`Backups::list`].
    pub async fn list(&self) -> Result<Vec<BackupInfo>> {
        let backups = self.0.clone();
        unblock(move || backups.list()).await
    }

    /// See [`Backups::verify`].
    pub async fn verify(&self) -> Result<Vec<BackupCheck>> {
        let backups = self.0.clone();
        unblock(move || backups.verify()).await
    }

    /// See [`Backups::remove`].
    pub async fn remove(&self, numbers: &[u64]) -> Result<()> {
        let backups = self.0.clone();
        let numbers = numbers.to_vec();
        unblock(move || backups.remove(&numbers)).await
    }

    /// See [`Backups::restore`].
    pub async fn restore(&self, point: RestorePoint, to: impl AsRef<OsStr>) -> Result<AsyncStore> {
        let backups = self.0.clone();
        let to = to.as_ref().to_owned();
        unblock(move || Ok(backups.restore(point, to)?.to_async())).await
    }
}
