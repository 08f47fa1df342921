//! Opens damaged stores for reading.
//!
//! Invariant: nothing is created or changed, and [`Store::skipped`] lists everything that was skipped.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::load::{load, take_lock};
use crate::error::{Error, ErrorKind, Result};
use crate::format::identity::Identity;
use crate::format::names;
use crate::log::directory::{Directory, inspect_damaged};
use crate::log::policy::{Policy, Skipped};
use crate::options::Options;
use crate::seams::Lock;
use crate::store::handle::Store;

/// A store that may be damaged, held and locked for reading.
#[derive(Debug)]
pub(in crate::store) struct Inspected {
    pub(in crate::store) dir: PathBuf,
    pub(in crate::store) options: Options,
    pub(in crate::store) identity: Identity,
    /// Has the damage that the identity showed.
    pub(in crate::store) policy: Policy,
    pub(in crate::store) lock: Box<dyn Lock>,
}

impl Inspected {
    pub(in crate::store) fn at(path: &Path, options: &Options) -> Result<Self> {
        let identify = |options: &Options, dir: &Path| {
            let mut policy = Policy::Skip(Vec::new());
            let Directory::Store(identity) = inspect_damaged(&*options.environment.disk, dir, &mut policy)?
            else {
                let text = format!("there is no store at {}", path.display());
                return Err(Error::new(ErrorKind::StoreNotFound, text));
            };
            Ok((*identity, policy))
        };
        identify(options, path)?;
        let (dir, options) = options.hold(path, names::IDENTITY)?;
        let lock = take_lock(&options, &dir, true)?;
        let (identity, policy) = identify(&options, &dir)?;
        Ok(Self { dir, options, identity, policy, lock })
    }
}

impl Store {
    /// Opens the store at `path` for reading, whatever is missing.
    pub(crate) fn open_damaged_with(path: &Path, options: &Options) -> Result<Self> {
        let Inspected { dir, options, identity, policy, lock } = Inspected::at(path, options)?;
        let core = load(dir, identity, &options, true, policy, lock)?;
        Self::new(Arc::new(core))
    }

    /// Whether [`Options::open_damaged`] has skipped acknowledged data. Values may then be older than the
    /// acknowledged ones, and deleted keys may be back. Damaged values do not count, because they are
    /// reported when they are read.
    pub fn is_damaged(&self) -> bool {
        self.skipped().iter().any(|skipped| !skipped.made_up_for)
    }

    /// The parts that [`Options::open_damaged`] has skipped. Empty after any other open.
    pub fn skipped(&self) -> &[Skipped] {
        &self.core().skipped
    }
}
