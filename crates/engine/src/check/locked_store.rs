//! Identifies and locks a store that may be damaged, for a verification or a repair.
//!
//! Invariant: nothing in the directory is created or changed.

use std::path::{Path, PathBuf};

use crate::env::{Lock, LockMode};
use crate::error::{Error, ErrorKind, Result};
use crate::format::identity::Identity;
use crate::format::names;
use crate::log::directory::{Directory, inspect_damaged, take_lock};
use crate::log::recovery::policy::RecoveryPolicy;
use crate::options::Options;

/// A store that may be damaged, under a shared lock.
#[derive(Debug)]
pub(crate) struct LockedStore {
    pub(crate) dir: PathBuf,
    pub(crate) options: Options,
    pub(crate) identity: Identity,
    /// Lists the damage that was found in the identity file.
    pub(crate) policy: RecoveryPolicy,
    pub(crate) lock: Box<dyn Lock>,
}

impl LockedStore {
    pub(crate) fn new(path: &Path, options: &Options) -> Result<Self> {
        let (dir, options) = Self::hold(path, options)?;
        Self::lock(dir, options)
    }

    /// Finds the store and holds its directory.
    pub(crate) fn hold(path: &Path, options: &Options) -> Result<(PathBuf, Options)> {
        identify(path, options)?;
        options.hold(path, names::IDENTITY)
    }

    /// Locks the result of [`Self::hold`].
    pub(crate) fn lock(dir: PathBuf, options: Options) -> Result<Self> {
        let lock = take_lock(&*options.environment.disk, &dir, LockMode::Shared)?;
        let (identity, policy) = identify(&dir, &options)?;
        Ok(Self { dir, options, identity, policy, lock })
    }
}

fn identify(dir: &Path, options: &Options) -> Result<(Identity, RecoveryPolicy)> {
    let mut policy = RecoveryPolicy::Skip(Vec::new());
    let Directory::Store(identity) = inspect_damaged(&*options.environment.disk, dir, &mut policy)? else {
        return Err(Error::new(ErrorKind::StoreNotFound, format!("there is no store at {}", dir.display())));
    };
    Ok((*identity, policy))
}
