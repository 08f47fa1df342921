//! Backups of a store in any place, and restores. `pentad backup` and `pentad restore` use the same files.
//!
//! This file has the simple calls, `Store::backup` and `Store::restore`, and the checks of addresses that the
//! modules share. These terms recur:
//!
//! - A *single* backup has one state of the store. A *continuous* backup begins with a full copy, and then adds the
//!   new log in rounds.
//! - The *source* is the store, and the *target* is the directory or the bucket that keeps its backups.
//! - In a *loan*, the source keeps the files of its present state for a backup. A *manifest* lists them.
//! - A bucket or an encrypted directory keeps the files of a target in an *archive*, as objects. A change takes effect
//!   only when the archive has *published* a new *index*, the object that lists the others.
//! - If the engine finds a damaged file in the target, it writes a *marker*, so that the file is copied again.
//!
//! | module | contents |
//! | --- | --- |
//! | `single` | takes one backup |
//! | `continuous`, `rounds` | the thread of a continuous backup, and its work |
//! | `source`, `cluster` | get the files of a store in this process, in another one, or behind a server |
//! | `target` | the interface of a target, and its implementation for a plain directory |
//! | `mount` | the target for a bucket, and for encrypted backups |
//! | `repository` | lists, verifies, removes and restores backups |
//! | `of_bucket` | takes, verifies and restores the backups of a store in a bucket, which have another form |
//! | `options`, `report`, `asynchronous` | the other public types |
//!
//! All of these modules need the feature `directory`, because they use the engine. Without that feature, only
//! a store in a bucket can be backed up and restored. This file then calls the object backend directly.
//!
//! `PENTAD_BACKUP_SEEDS=100` lengthens the test that harms a bucket.

#[cfg(feature = "directory")]
pub(crate) mod asynchronous;
#[cfg(all(feature = "cluster", feature = "directory"))]
mod cluster;
#[cfg(feature = "directory")]
pub(crate) mod continuous;
#[cfg(all(feature = "directory", feature = "object"))]
mod mount;
#[cfg(all(feature = "directory", feature = "object"))]
mod of_bucket;
#[cfg(feature = "directory")]
pub(crate) mod options;
#[cfg(feature = "directory")]
pub(crate) mod report;
#[cfg(feature = "directory")]
pub(crate) mod repository;
#[cfg(feature = "directory")]
mod rounds;
#[cfg(feature = "directory")]
pub(crate) mod single;
#[cfg(feature = "directory")]
mod source;
#[cfg(feature = "directory")]
mod target;
#[cfg(feature = "directory")]
mod volume;

use std::ffi::OsStr;
#[cfg(any(feature = "cluster", feature = "object"))]
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use pentad_keyspace::{Address, Backup, Error, ErrorKind, Result};

use crate::blocking::unblock;
use crate::{AsyncStore, Options, Store};

const NOT_IN_A_CLUSTER: &str =
    "backups are kept in a directory or a bucket, not at a pentad:// URL; see `pentad copy`";
const NO_RESTORE_TO_A_CLUSTER: &str = "a running cluster takes no restore; use `pentad restore --cluster`";

/// How a store was opened. That decides who backs the store up, compacts it and verifies it.
#[derive(Clone)]
pub(crate) enum Origin {
    /// A directory, or a keyspace that the caller has supplied. The keyspace does the work itself.
    Keyspace,
    /// This crate sends the requests through `client`. The client's crate cannot write backups itself,
    /// because it must not depend on the engine.
    #[cfg(feature = "cluster")]
    Cluster { client: Arc<crate::Client>, is_read_only: bool },
    /// The object backend reaches the store again by its URL, for a backup or a verification.
    #[cfg(feature = "object")]
    Bucket(Arc<BucketOrigin>),
}

/// The options and the URL with which a store in a bucket was opened.
#[cfg(feature = "object")]
pub(crate) struct BucketOrigin {
    pub(crate) options: crate::ObjectOptions,
    pub(crate) url: String,
}

impl std::fmt::Debug for Origin {
    /// Prints no fields, because a URL may hold a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

fn unsupported(text: &str) -> Error {
    Error::new(ErrorKind::Unsupported, text)
}

impl Store {
    /// Adds a backup of the whole store, with all namespaces, to the directory or the bucket `to`. Others may
    /// write meanwhile. Later backups copy only new data, and every backup is verified.
    ///
    /// A client of a cluster needs a token with the scope `admin`. The backups of an encrypted store get its
    /// key.
    pub fn backup(&self, to: impl AsRef<OsStr>) -> Result<Backup> {
        match (&self.0.origin, Address::resolve(&to)?) {
            (Origin::Keyspace, Address::Directory(path)) => {
                // This call has no key, so it must not add plain files to encrypted backups.
                crate::encryption::check_plain(&path)?;
                self.keyspace().take_backup(&path)
            }
            (_, Address::Cluster(_)) => Err(unsupported(NOT_IN_A_CLUSTER)),
            #[cfg(feature = "directory")]
            _ => {
                let taken = self.backup_with(to, &crate::BackupOptions::new())?.backup;
                Ok(Backup::new(taken.number, taken.sequence, taken.bytes))
            }
            #[cfg(all(feature = "object", not(feature = "directory")))]
            (Origin::Bucket(bucket), address) => {
                // The backup copies the objects of the store, so deferred commits must reach the bucket
                // first.
                self.sync()?;
                let backups = bucket.options.clone().create(true).open_backups(url_of(&address)?)?;
                let taken = backups.take(refuse_in_memory(&bucket.url)?)?;
                Ok(Backup::new(taken.number, taken.sequence, taken.bytes))
            }
            #[cfg(not(feature = "directory"))]
            _ => Err(unsupported("backups need the feature `directory` of pentad-any")),
        }
    }

    /// When this store was last restored from a backup; `None` if it never was. A restored store uses the
    /// sequences of its lost commits again, so save this time with any sequence that you keep.
    ///
    /// Only a directory reports it. Other places fail with [`ErrorKind::Unsupported`].
    pub fn restored_at(&self) -> Result<Option<SystemTime>> {
        self.0.restored_at()
    }

    /// Makes a new store at the address `to` from the newest backup in `from`, verifies it, and opens it.
    ///
    /// The backup of a directory or a cluster becomes a directory, and the backup of a bucket becomes a
    /// bucket. `Backups::restore` also reaches older states, and `pentad restore` makes the first node of a
    /// new cluster.
    pub fn restore(from: impl AsRef<OsStr>, to: impl AsRef<OsStr>) -> Result<Self> {
        Self::restore_with(from, to, &Options::new())
    }

    /// Restores the newest backup in `from` like [`Store::restore`]. It reaches the backups and opens the new
    /// store with `options`.
    pub fn restore_with(from: impl AsRef<OsStr>, to: impl AsRef<OsStr>, options: &Options) -> Result<Self> {
        #[cfg(feature = "directory")]
        return crate::Backups::at(from).options(options.clone()).restore(crate::RestorePoint::newest(), to);
        #[cfg(not(feature = "directory"))]
        {
            // Without the engine, only the object backend can restore, and only into a bucket.
            let restored: Result<()> = match (Address::resolve(from)?, Address::resolve(&to)?) {
                #[cfg(feature = "object")]
                (from, Address::Bucket(url)) => {
                    let backups = options.bucket.clone().create(false).open_backups(url_of(&from)?)?;
                    let newest = None;
                    backups.restore(newest, refuse_in_memory(&url)?).map(drop).map_err(Error::from)
                }
                (_, Address::Cluster(_)) => Err(unsupported(NO_RESTORE_TO_A_CLUSTER)),
                _ => {
                    Err(unsupported("this program cannot restore between these places; use `pentad restore`"))
                }
            };
            restored?;
            Self::open_with(to, options)
        }
    }
}

impl AsyncStore {
    /// See [`Store::restored_at`].
    pub fn restored_at(&self) -> Result<Option<SystemTime>> {
        let files = self
            .keyspace()
            .files()
            .ok_or_else(|| unsupported("only a directory reports its last restore"))?;
        Ok(files.restored_at().map(|nanoseconds| UNIX_EPOCH + Duration::from_nanos(nanoseconds)))
    }

    /// [`Store::backup`] on another thread. Dropping the future does not stop the backup.
    pub async fn backup(&self, to: impl AsRef<OsStr>) -> Result<Backup> {
        let store = self.to_blocking();
        let to = to.as_ref().to_owned();
        unblock(move || store.backup(to)).await
    }

    /// [`Store::restore`] on another thread. If you drop the future, that thread finishes and closes the
    /// store.
    pub async fn restore(from: impl AsRef<OsStr>, to: impl AsRef<OsStr>) -> Result<Self> {
        Self::restore_with(from, to, &Options::new()).await
    }

    /// [`Store::restore_with`] on another thread. If you drop the future, that thread finishes and closes the
    /// store.
    pub async fn restore_with(
        from: impl AsRef<OsStr>,
        to: impl AsRef<OsStr>,
        options: &Options,
    ) -> Result<Self> {
        let from = from.as_ref().to_owned();
        let to = to.as_ref().to_owned();
        let options = options.clone();
        unblock(move || Ok(Store::restore_with(from, to, &options)?.to_async())).await
    }
}

/// Returns `url`, unless it names a bucket in memory. Each use of `memory:///` is a new, empty bucket, so a
/// backup could neither read it nor find it again.
#[cfg(feature = "object")]
pub(crate) fn refuse_in_memory(url: &str) -> Result<&str> {
    let is_in_memory = url.to_ascii_lowercase().starts_with("memory:");
    if is_in_memory {
        Err(unsupported("backups and `verify` do not work with memory:///; use file:///"))
    } else {
        Ok(url)
    }
}

/// The URL at which the object backend reaches `backups`. A directory gets a `file://` URL.
#[cfg(feature = "object")]
pub(crate) fn url_of(backups: &Address) -> Result<String> {
    let url = match backups {
        Address::Bucket(url) => Some(refuse_in_memory(url)?.to_owned()),
        Address::Directory(path) => url::Url::from_file_path(real_path(path)?).ok().map(String::from),
        Address::Cluster(_) => None,
    };
    url.ok_or_else(|| Error::new(ErrorKind::InvalidInput, NOT_IN_A_CLUSTER))
}

/// Refuses a directory of backups inside its `store`.
#[cfg(feature = "directory")]
fn check_outside(backups: &Address, store: &std::path::Path) -> Result<()> {
    if let Address::Directory(to) = backups
        && real_path(to)?.starts_with(real_path(store)?)
    {
        let text = format!("{} is inside the store; backups go elsewhere", to.display());
        return Err(Error::new(ErrorKind::InvalidInput, text));
    }
    Ok(())
}

/// The absolute form of `path`, with the symbolic links in its existing part resolved. The rest need not
/// exist.
#[cfg(any(feature = "directory", feature = "object"))]
fn real_path(path: &std::path::Path) -> Result<std::path::PathBuf> {
    let path = std::path::absolute(path)?;
    // The ancestors begin with the path itself, so the first one that resolves is the longest.
    for ancestor in path.ancestors() {
        if let Ok(mut resolved) = ancestor.canonicalize()
            && let Ok(missing_part) = path.strip_prefix(ancestor)
        {
            resolved.extend(missing_part);
            return Ok(resolved);
        }
    }
    Ok(path)
}
