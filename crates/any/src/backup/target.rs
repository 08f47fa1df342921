//! `Target`: the directory or the bucket that has the backups of a directory or a cluster.
//!
//! The engine reads and writes the backups through the `path` and the `options` of a target. In a plain directory,
//! it makes each change durable by itself. An archive must publish it, so a caller that writes takes these steps,
//! of which a plain directory needs only the second:
//!
//! 1. `reload`, and then `prepare_writes`.
//! 2. Let the engine add or remove backups.
//! 3. Call one of the `publish` methods.
//! 4. Call `remove_unused` to delete the objects that no file needs any more.
//!
//! Invariant: a caller reports a change only after it has published it.

use std::path::{Path, PathBuf};

use pentad_engine as engine;
use pentad_keyspace::{Address, Error, ErrorKind, Result};
use pentad_local_backend::keyspace_error;

use super::NOT_IN_A_CLUSTER;
use super::options::Keep;
use crate::Options;

/// The most attempts for a single backup or a flush. An attempt that finds damaged files in the target marks
/// them, so the next attempt can succeed.
pub(super) const ATTEMPTS_MAX: usize = 3;

/// The work for which a target is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Any work on the backups that exist.
    Existing,
    /// A restore that keeps the sound parts of damaged files.
    Salvage,
    /// A single backup. It creates a missing target.
    Single,
    /// A continuous backup, which appends a little in each round. It creates a missing target.
    Continuous,
}

/// A place for backups. The provided methods fit a directory, where the engine makes each change durable by
/// itself.
pub(super) trait Target: Send {
    /// The path at which the engine sees the backups.
    fn path(&self) -> &Path;

    /// The engine reaches the path with these options.
    fn options(&self) -> &engine::Options;

    /// Drops the unpublished changes, and looks for lost objects. Returns a sentence for each newly found
    /// loss.
    fn reload(&mut self) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// After a reload: checks the right to write, and removes useless uploads of failed attempts.
    fn prepare_writes(&mut self) -> Result<()> {
        Ok(())
    }

    /// Makes the changes durable.
    fn publish(&mut self) -> Result<()> {
        Ok(())
    }

    /// Like `publish`, after nothing but removals. It also works on a full disk.
    fn publish_removal(&mut self) -> Result<()> {
        Ok(())
    }

    /// Like `publish`, for a round of a continuous backup. It needs only a fixed number of requests, but does
    /// not notice lost objects.
    fn publish_round(&mut self) -> Result<()> {
        Ok(())
    }

    /// Publishes the changes, but only if the engine has added or removed a marker.
    fn publish_markers(&mut self) -> Result<()> {
        Ok(())
    }

    /// Frees the space of removed files. A continuous backup spares them for a while, for running restores.
    fn remove_unused(&self) -> Result<()> {
        Ok(())
    }

    /// Frees the space of removed files at once, even if a running restore still reads them.
    fn remove_unused_now(&self) -> Result<()> {
        Ok(())
    }
}

impl dyn Target + '_ {
    pub(super) fn backups(&self) -> Result<engine::Backups> {
        self.options().open_backups(self.path()).map_err(keyspace_error)
    }

    /// Removes the backups beyond the limit, and all unused files. Returns the number of removed backups.
    pub(super) fn remove_old(&mut self, keep: Keep) -> Result<usize> {
        let backups = self.backups()?;
        let removed = match keep {
            // An empty list removes no backup, but still removes the unused files.
            Keep::All => backups.remove(&[]),
            Keep::Newest(count) => backups.keep_newest(count),
            Keep::For(age) => backups.keep_younger_than(age),
        };
        self.publish_markers_on_damage(removed.map_err(keyspace_error))
    }

    /// Passes on the `result` of a call of the engine. If it reports damage, this first publishes the
    /// engine's markers, because the reload before the next attempt would drop them.
    pub(super) fn publish_markers_on_damage<T>(&mut self, result: Result<T>) -> Result<T> {
        if let Err(damage) = &result
            && damage.kind() == ErrorKind::Damaged
        {
            self.publish_markers().map_err(|error| error.context(damage))?;
        }
        result
    }

    /// Frees space in a full target, which the caller must have reloaded. Removes the unused objects, and the
    /// backups that `keep` does not cover. Returns the number of removed backups.
    pub(super) fn free_space(&mut self, keep: Keep) -> Result<usize> {
        // A bucket needs space for the index that records the removal.
        self.remove_unused_now()?;
        let removed = match self.remove_old(keep) {
            // The target has no backups yet.
            Err(error) if error.kind() == ErrorKind::StoreNotFound => 0,
            removed => removed?,
        };
        if removed > 0 {
            self.publish_removal()?;
            self.remove_unused_now()?;
        }
        Ok(removed)
    }
}

/// Unencrypted backups in a directory.
struct DirectoryTarget {
    path: PathBuf,
    options: engine::Options,
}

impl Target for DirectoryTarget {
    fn path(&self) -> &Path {
        &self.path
    }

    fn options(&self) -> &engine::Options {
        &self.options
    }
}

#[cfg_attr(not(feature = "object"), expect(unused_variables, reason = "the engine creates a directory"))]
pub(super) fn open(address: &Address, options: &Options, purpose: Purpose) -> Result<Box<dyn Target>> {
    match address {
        // Only an archive can be encrypted, so encrypted backups in a directory have the layout of a bucket.
        #[cfg(feature = "object")]
        Address::Directory(_) if options.bucket.key().is_some() => {
            Ok(Box::new(super::mount::ArchiveTarget::open(address, options, purpose)?))
        }
        Address::Directory(path) => {
            // Without a key, refuse a directory that has encrypted backups.
            crate::encryption::check_plain(path)?;
            Ok(Box::new(DirectoryTarget { path: path.clone(), options: options.backup_engine_options() }))
        }
        #[cfg(feature = "object")]
        Address::Bucket(_) => Ok(Box::new(super::mount::ArchiveTarget::open(address, options, purpose)?)),
        #[cfg(not(feature = "object"))]
        Address::Bucket(_) => Err(crate::open::not_built_in(address)),
        Address::Cluster(_) => Err(Error::new(ErrorKind::InvalidInput, NOT_IN_A_CLUSTER)),
    }
}
