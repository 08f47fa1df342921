//! `Target`: the directory or the bucket that has the backups of a directory or a cluster.
//!
//! Invariant: a caller reports a change only after it has published it.

use std::path::{Path, PathBuf};

use pentad_engine as engine;
use pentad_keyspace::{Address, Error, ErrorKind, Result};
use pentad_local_backend::keyspace_error;

use super::NOT_IN_A_CLUSTER;
use super::options::Keep;
use crate::Options;

/// An attempt that finds damage in the target marks it, and the next attempt copies these files again.
pub(super) const ATTEMPTS_MAX: usize = 3;

/// The work for which a target is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Any work on the backups that exist.
    Existing,
    /// A restore that keeps the sound parts of damaged files.
    Salvage,
    Single,
    Continuous,
}

/// A place for backups. The provided methods fit a directory, where the engine makes each change durable by itself.
pub(super) trait Target: Send {
    fn path(&self) -> &Path;

    /// The engine reaches the path with these options.
    fn options(&self) -> &engine::Options;

    /// Drops the unpublished changes, and looks for lost objects. Returns the new findings.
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

    /// Makes the removal of backups durable, also in a full directory.
    fn publish_removal(&mut self) -> Result<()> {
        Ok(())
    }

    /// Makes the changes durable with a fixed number of requests.
    fn publish_round(&mut self) -> Result<()> {
        Ok(())
    }

    /// Publishes the changes if the engine has marked a file as damaged.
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
            Keep::All => backups.remove(&[]),
            Keep::Newest(count) => backups.keep_newest(count),
            Keep::For(age) => backups.keep_younger_than(age),
        };
        self.keep_findings(removed.map_err(keyspace_error))
    }

    /// Returns `result`. If it reports damage, this first publishes the engine's markers for the next attempt.
    pub(super) fn keep_findings<T>(&mut self, result: Result<T>) -> Result<T> {
        if let Err(damage) = &result
            && damage.kind() == ErrorKind::Damaged
        {
            self.publish_markers().map_err(|error| error.context(damage))?;
        }
        result
    }

    /// After a reload of a full target: removes all that `keep` allows. Returns the number of removed backups.
    pub(super) fn free_space(&mut self, keep: Keep) -> Result<usize> {
        // A bucket needs space for the index that records the removal.
        self.remove_unused_now()?;
        let removed = match self.remove_old(keep) {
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

/// Opens the target at `address`.
#[cfg_attr(not(feature = "object"), expect(unused_variables, reason = "the engine creates a directory"))]
pub(super) fn open(address: &Address, options: &Options, purpose: Purpose) -> Result<Box<dyn Target>> {
    match address {
        // Only objects can be encrypted, so such a directory has the layout of a bucket.
        #[cfg(feature = "object")]
        Address::Directory(_) if options.bucket.key().is_some() => {
            Ok(Box::new(super::mount::ArchiveTarget::open(address, options, purpose)?))
        }
        Address::Directory(path) => {
            crate::encryption::check_plain(path)?;
            Ok(Box::new(DirectoryTarget { path: path.clone(), options: options.of_backups() }))
        }
        #[cfg(feature = "object")]
        Address::Bucket(_) => Ok(Box::new(super::mount::ArchiveTarget::open(address, options, purpose)?)),
        #[cfg(not(feature = "object"))]
        Address::Bucket(_) => Err(crate::open::not_built_in(address)),
        Address::Cluster(_) => Err(Error::new(ErrorKind::InvalidInput, NOT_IN_A_CLUSTER)),
    }
}
