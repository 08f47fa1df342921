//! `DataDirectory`: opens and locks the data directory of a node, for its start or its recovery.
//!
//! | name | contents |
//! | --- | --- |
//! | `node` | the identity of the node |
//! | `node.new` | the next identity, before it replaces `node` |
//! | `lock` | locked by the process that runs the node |
//! | `groups/0/` | the Raft group: log, store, snapshots |
//! | `growing` | exists while `Node::grow` turns a plain store in this directory into a node |
//!
//! If a crash has interrupted `Node::grow` after the node was complete, files of the former store remain. The
//! open removes them.
//!
//! Invariants: a node creates no files in a directory that holds anything else. It stays with the directory
//! that it opened, even if that is moved.

use std::ffi::OsString;
use std::path::Path;

use pentad_engine::ClosedStore;
use pentad_engine::env::{Lock, is_incidental};

use super::grow;
use crate::env::DiskPath;
use crate::error::{Error, ErrorKind, Result};

/// A data directory, locked by this process.
#[derive(Debug)]
pub(super) struct DataDirectory {
    path: DiskPath,
    /// Released when this value is dropped or the process ends.
    _lock: Box<dyn Lock>,
}

pub(super) const LOCK: &str = "lock";
pub(super) const IDENTITY: &str = "node";
/// All names that a finished node may have in its directory.
pub(super) const NAMES: [&str; 4] = [IDENTITY, "node.new", LOCK, "groups"];

impl DataDirectory {
    /// Opens and locks the directory at `path`. If it is missing, creates it with access for its owner only.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Refused`] if another process runs a node there; [`ErrorKind::Mismatch`] if the directory
    /// holds anything else.
    pub(super) fn open(path: &Path) -> Result<Self> {
        Self::open_at(&DiskPath::new(path))
    }

    /// Opens and locks the directory at `given`, which may be on any disk. See [`DataDirectory::open`].
    pub(super) fn open_at(given: &DiskPath) -> Result<Self> {
        let path: &Path = given;
        if !given.is_dir() {
            given.create_dir_all()?;
            // Sync the parent too: acknowledged writes would be lost together with a new directory.
            given.parent().sync_dir()?;
        }
        // From here on, paths below `dir` lead into this very directory, even if it is moved.
        let dir = given.hold(IDENTITY).map_err(|error| given.failed("open", &error))?;

        let mut names = dir.list()?;
        let is_store = grow::has_name(&names, ClosedStore::IDENTITY);
        let is_unfinished = grow::is_unfinished_node(&names);
        if is_unfinished {
            names.retain(|name| !grow::is_leftover(name));
        }
        // This check comes before the lock, which creates a file.
        if let Some(name) = names.into_iter().find(is_foreign) {
            let advice = if is_store {
                "; `pentad cluster init` or `Node::grow` turns this store into one"
            } else {
                ""
            };
            let text = format!(
                "{} holds {}, which is not a file of a node; name an empty directory, or the directory of a \
                 node{advice}",
                path.display(),
                name.display()
            );
            return Err(Error::new(ErrorKind::Mismatch, text));
        }

        let lock_file = dir.join(LOCK);
        let Some(lock) = lock_file.lock().map_err(|error| lock_file.failed("lock", &error))? else {
            let text = format!("another process runs the node in {}", path.display());
            return Err(Error::new(ErrorKind::Refused, text));
        };
        if is_unfinished {
            grow::finish(&dir)?;
        }
        Ok(Self { path: dir, _lock: lock })
    }

    /// The path of the file with the node's identity.
    pub(super) fn identity(&self) -> DiskPath {
        self.path.join(IDENTITY)
    }

    /// The path of the directory of the Raft group.
    pub(super) fn group(&self) -> DiskPath {
        self.path.join("groups").join("0")
    }
}

/// Whether `name` does not belong into the directory of a node. Names such as `lost+found` are tolerated.
fn is_foreign(name: &OsString) -> bool {
    !is_incidental(name) && !NAMES.iter().any(|own| name == own)
}

/// Refuses a system on which no test has run a node.
pub(super) fn check_platform() -> Result<()> {
    let text = "a node does not run on Windows; serve a plain store with `serve --standalone`, or use Linux";
    if cfg!(windows) { Err(Error::new(ErrorKind::InvalidInput, text)) } else { Ok(()) }
}
