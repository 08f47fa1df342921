//! The data directory of a node.
//!
//! | name | contents |
//! | --- | --- |
//! | `node` | the identity of the node |
//! | `lock` | locked by the process that runs the node |
//! | `groups/0/` | the Raft group: log, store, snapshots |
//!
//! Invariants: a node creates no files in a directory that holds anything else. It stays with the directory
//! that it opened, even if that is moved.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use pentad_engine::env::{Lock, is_incidental};

use crate::env::DiskPath;
use crate::error::{Error, ErrorKind, Result};

/// A data directory, locked by this process.
#[derive(Debug)]
pub(super) struct DataDirectory {
    path: DiskPath,
    given: PathBuf,
    /// Released when this value is dropped or the process ends.
    _lock: Box<dyn Lock>,
}

const IDENTITY: &str = "node";
const NAMES: [&str; 4] = [IDENTITY, "node.new", "lock", "groups"];

impl DataDirectory {
    /// Opens and locks the directory at `path`. If it is missing, creates it with access for its owner only.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Refused`] if another process runs a node there; [`ErrorKind::Mismatch`] if the directory
    /// holds anything else.
    pub(super) fn open(path: &Path) -> Result<Self> {
        let given = DiskPath::new(path);
        if !given.is_dir() {
            given.create_dir_all()?;
            // Sync the parent too: acknowledged writes would be lost together with a new directory.
            given.parent().sync_dir()?;
        }
        let held = given.hold(IDENTITY).map_err(|error| given.failed("open", &error))?;
        let is_foreign = |name: &OsString| !is_incidental(name) && !NAMES.iter().any(|known| name == known);
        if let Some(name) = held.list()?.into_iter().find(is_foreign) {
            let text = format!(
                "{} holds {}, which is not a file of a node; name an empty directory, or the directory of a \
                 node",
                path.display(),
                name.display()
            );
            return Err(Error::new(ErrorKind::Mismatch, text));
        }
        let lock = held.join("lock");
        let Some(lock) = lock.lock().map_err(|error| lock.failed("lock", &error))? else {
            let text = format!("another process runs the node in {}", path.display());
            return Err(Error::new(ErrorKind::Refused, text));
        };
        Ok(Self { path: held, given: path.to_owned(), _lock: lock })
    }

    /// The path as the caller gave it.
    pub(super) fn path(&self) -> &Path {
        &self.given
    }

    pub(super) fn identity(&self) -> DiskPath {
        self.path.join(IDENTITY)
    }

    pub(super) fn group(&self) -> DiskPath {
        self.path.join("groups").join("0")
    }
}
