//! Backups of a store in any place, and restores. `pentad backup` and `pentad restore` use the same files.

#[cfg(all(feature = "cluster", feature = "directory"))]
#[doc(hidden)]
pub mod cluster;

use std::ffi::OsStr;
#[cfg(any(feature = "cluster", feature = "object"))]
use std::sync::Arc;

use pentad_keyspace::{Address, Backup, Error, ErrorKind, Result};

use crate::blocking::unblock;
use crate::{AsyncStore, Options, Store};

/// The part of a store that takes its backups, and maintains it.
#[derive(Clone)]
pub(crate) enum Origin {
    Keyspace,
    /// The client's crate cannot write backups, because it must not depend on the engine.
    #[cfg(feature = "cluster")]
    Cluster {
        client: Arc<crate::Client>,
        is_read_only: bool,
    },
    /// The options and the URL.
    #[cfg(feature = "object")]
    Bucket(Arc<(crate::ObjectOptions, String)>),
}

impl std::fmt::Debug for Origin {
    /// A URL may hold a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("..")
    }
}

fn unsupported(text: &str) -> Error {
    Error::new(ErrorKind::Unsupported, text)
}

impl Store {
    /// Adds a backup of the whole store, with all namespaces, to the directory `to`. Others may write meanwhile, and
    /// later backups copy only new data. The backups of a bucket may also go to the URL of a bucket.
    ///
    /// A client of a cluster needs a token with the scope `admin`.
    pub fn backup(&self, to: impl AsRef<OsStr>) -> Result<Backup> {
        match (&self.0.origin, Address::resolve(to)?) {
            (Origin::Keyspace, Address::Directory(to)) => self.keyspace().take_backup(&to),
            #[cfg(all(feature = "cluster", feature = "directory"))]
            (Origin::Cluster { client, .. }, Address::Directory(to)) => {
                let (options, mut progress) =
                    (Default::default(), |_, _| std::ops::ControlFlow::Continue(()));
                // The error names the last member if all of them fail.
                let taking = cluster::take(client, &to, &options, &mut progress, &|_| {});
                let taken = pentad_keyspace::wait(client.drive(taking))?.backup;
                Ok(Backup::new(taken.number, taken.sequence.0, taken.bytes))
            }
            #[cfg(all(feature = "cluster", not(feature = "directory")))]
            (Origin::Cluster { .. }, Address::Directory(_)) => {
                Err(unsupported("backups need the feature `directory` of pentad-any"))
            }
            #[cfg(feature = "object")]
            (Origin::Bucket(bucket), to @ (Address::Directory(_) | Address::Bucket(_))) => {
                // The backup reads the objects, so they must have all commits.
                self.sync()?;
                let taken =
                    bucket.0.clone().create(true).open_backups(url_of(to)?)?.take(lasting(&bucket.1)?)?;
                Ok(Backup::new(taken.number, taken.sequence, taken.bytes))
            }
            _ => {
                Err(unsupported("this backup must go to a directory; `pentad backup` also writes to buckets"))
            }
        }
    }

    /// Makes a new store at the address `to` from the newest backup in `from`, verifies it, and opens it.
    ///
    /// The backup of a directory or a cluster becomes a directory, and the backup of a bucket becomes a bucket.
    /// `pentad restore` also takes older backups, and makes the first node of a new cluster.
    pub fn restore(from: impl AsRef<OsStr>, to: impl AsRef<OsStr>) -> Result<Self> {
        Self::restore_with(from, to, &Options::new())
    }

    /// The same with settings.
    pub fn restore_with(from: impl AsRef<OsStr>, to: impl AsRef<OsStr>, options: &Options) -> Result<Self> {
        match (Address::resolve(from)?, Address::resolve(&to)?) {
            #[cfg(feature = "directory")]
            (Address::Directory(from), Address::Directory(path)) => {
                let restored =
                    pentad_engine::Backups::open(from).and_then(|it| it.restore(None, path, &mut |_| ()));
                restored.map(drop).map_err(pentad_local_backend::keyspace_error)
            }
            #[cfg(feature = "object")]
            (from, Address::Bucket(url)) => Ok(_ = options
                .bucket
                .clone()
                .create(false)
                .open_backups(url_of(from)?)?
                .restore(None, lasting(&url)?)?),
            (_, Address::Cluster(_)) => Err::<(), _>(unsupported(
                "a running cluster takes no restore; use `pentad restore --cluster`",
            )),
            _ => Err(unsupported("this program cannot restore between these places; use `pentad restore`")),
        }?;
        Self::open_with(to, options)
    }
}

impl AsyncStore {
    /// [`Store::backup`] on another thread. Dropping the future does not stop the backup.
    pub async fn backup(&self, to: impl AsRef<OsStr>) -> Result<Backup> {
        let (store, to) = (self.to_blocking(), to.as_ref().to_owned());
        unblock(move || store.backup(to)).await
    }

    /// [`Store::restore`] on another thread. If you drop the future, that thread finishes and closes the store.
    pub async fn restore(from: impl AsRef<OsStr>, to: impl AsRef<OsStr>) -> Result<Self> {
        Self::restore_with(from, to, &Options::new()).await
    }

    /// The same with settings.
    pub async fn restore_with(
        from: impl AsRef<OsStr>,
        to: impl AsRef<OsStr>,
        options: &Options,
    ) -> Result<Self> {
        let (from, to, options) = (from.as_ref().to_owned(), to.as_ref().to_owned(), options.clone());
        unblock(move || Ok(Store::restore_with(from, to, &options)?.to_async())).await
    }
}

/// Each use of `memory:///` is a new, empty bucket.
#[cfg(feature = "object")]
pub(crate) fn lasting(url: &str) -> Result<&str> {
    let is_in_memory = url.to_ascii_lowercase().starts_with("memory:");
    if is_in_memory {
        Err(unsupported("backups and `verify` do not work with memory:///; use file:///"))
    } else {
        Ok(url)
    }
}

#[cfg(feature = "object")]
fn url_of(backups: Address) -> Result<String> {
    let url = match backups {
        Address::Bucket(url) => Some(lasting(&url)?.to_owned()),
        Address::Directory(path) => {
            url::Url::from_file_path(std::path::absolute(path)?).ok().map(String::from)
        }
        Address::Cluster(_) => None,
    };
    url.ok_or_else(|| Error::new(ErrorKind::InvalidInput, "backups are in a directory or in a bucket"))
}
