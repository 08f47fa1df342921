//! Turns a closed store into the first node of a new cluster, in the same directory.
//!
//! The steps are: create the marker, build the node from hard links beside the files of the store, remove the
//! store's identity, remove its other names, remove the marker. Each is durable before the next one begins.
//!
//! Invariant: the directory is the whole store while it has the store's identity, and the whole node afterwards.
//! Files that belong to the other form are removed only while the marker exists.

use std::ffi::OsString;
use std::path::Path;

use pentad_engine::env::is_incidental;
use pentad_engine::{ClosedStore, Options, Retention};

use super::directory::{DataDirectory, IDENTITY, LOCK, NAMES};
use super::handle::Node;
use super::restore::{first_store, found_cluster, make_replica};
use crate::env::DiskPath;
use crate::error::{Error, ErrorKind, Result};
use crate::raft::StoppedStore;

const MARKER: &str = "growing";

impl Node {
    /// Turns the closed store in `dir` into the first node of a new cluster, without a copy of its data.
    /// Returns `false` if `dir` is a node already.
    ///
    /// Sequences, the batch log, namespaces, deadlines and tokens stay. Start the node in `dir`, and let others
    /// join with empty directories. From then on `dir` does not open as a plain store.
    ///
    /// # Errors
    ///
    /// If `dir` has no store or has other files too, if a writer or reader has the store open, or if the file
    /// system has no hard links. An error or a crash leaves the whole store or the whole node; repeat the call.
    ///
    /// `pentad --store DIR cluster init` makes this call.
    ///
    /// | case | result |
    /// | --- | --- |
    /// | a writer, a reader or a server has the store open | refused; stop that program |
    /// | `DIR` holds other files | refused; move them away |
    /// | the file system has no hard links | refused; use `backup` and `restore --cluster` |
    /// | a kill or a power cut | `DIR` is the whole store or the whole node; run the command again |
    /// | `DIR` is a node already | nothing changes |
    /// | a program opens `DIR` as a store afterwards | refused by every version |
    pub fn grow(dir: impl AsRef<Path>) -> Result<bool> {
        super::directory::check_platform()?;
        grow(&DiskPath::new(dir.as_ref()))
    }
}

fn grow(given: &DiskPath) -> Result<bool> {
    let dir = given.hold(ClosedStore::IDENTITY).map_err(|error| given.failed("open", &error))?;
    let names = dir.list()?;
    if is_unfinished_node(&names) {
        // The open finishes the node.
        DataDirectory::open_at(&dir)?;
        return Ok(true);
    }
    if is_node(&names) {
        return Ok(false);
    }
    // A refusal comes before the first change. The open needs the lock for itself.
    drop(lock(&dir)?);
    let options = Options::new().create(false).auto_compact(false).environment(dir.environment());
    // The shorter default retention of a node would cut the batch log. So the store must record its own, which it
    // does under any other default than `Automatic`.
    let retention = options.open_read_only(&dir)?.retention();
    let store = options.retention(retention).default_retention(Retention::All).open(&dir)?;
    let stopped = make_replica(store)?;
    let store = lock(&dir)?;
    if let Err(error) = build_node(&dir, &store, stopped) {
        if let Err(error) = remove(&dir, is_of_node).and_then(|()| remove(&dir, |name| name == MARKER)) {
            tracing::warn!(%error, "cannot remove the files of the unfinished node");
        }
        return Err(error);
    }
    remove(&dir, |name| name == ClosedStore::IDENTITY)?;
    finish(&dir)?;
    Ok(true)
}

/// Locks the store, and checks that a node can take its place.
fn lock(dir: &DiskPath) -> Result<ClosedStore> {
    let store = ClosedStore::lock(&dir.environment(), dir)?;
    let refused = |why| Err(Error::new(ErrorKind::Mismatch, format!("{} {why}", dir.display())));
    // The store of a node lies three levels below the directory of that node.
    let around = dir.parent().parent().parent();
    if *dir.parent() == *first_store(&around).parent() && has(&around.list()?, IDENTITY) {
        return refused(format!("belongs to the node in {}", around.display()));
    }
    let names = dir.list()?;
    let is_known = |name: &OsString| {
        is_incidental(name) || is_leftover(name) || name == LOCK || (is_of_node(name) && has(&names, MARKER))
    };
    match names.iter().find(|name| !is_known(name)) {
        Some(name) => {
            refused(format!("holds {}, which is not a file of a store; move it away", name.display()))
        }
        None => Ok(store),
    }
}

fn build_node(dir: &DiskPath, store: &ClosedStore, stopped: StoppedStore) -> Result<()> {
    let marker = dir.join(MARKER);
    marker.create().and_then(|file| file.sync_whole()).map_err(|error| marker.failed("create", &error))?;
    // The store may have changed since an interrupted attempt.
    remove(dir, is_of_node)?;
    first_store(dir).create_dir_all()?;
    store.link_into(&first_store(dir))?;
    found_cluster(dir, |_| Ok(stopped))
}

/// Removes the old names of the store's files from a locked, unfinished node.
pub(super) fn finish(dir: &DiskPath) -> Result<()> {
    // A killed process may not have synced the removal of the identity.
    dir.sync_dir()?;
    remove(dir, |name| is_leftover(name) && name != MARKER)?;
    remove(dir, |name| name == MARKER)
}

/// Removes entries of `dir`, and syncs it.
fn remove(dir: &DiskPath, is_unwanted: fn(&OsString) -> bool) -> Result<()> {
    for path in dir.list()?.into_iter().filter(is_unwanted).map(|name| dir.join(name)) {
        path.remove().map_err(|error| path.failed("remove", &error))?;
    }
    dir.sync_dir()
}

pub(super) fn has(names: &[OsString], wanted: &str) -> bool {
    names.iter().any(|name| name == wanted)
}

fn is_node(names: &[OsString]) -> bool {
    has(names, IDENTITY) && !has(names, ClosedStore::IDENTITY)
}

/// Whether a directory with these names needs [`finish`].
pub(super) fn is_unfinished_node(names: &[OsString]) -> bool {
    is_node(names) && has(names, MARKER)
}

/// Whether [`finish`] removes this name. The node keeps the lock file of the store.
pub(super) fn is_leftover(name: &OsString) -> bool {
    name == MARKER || (name != LOCK && ClosedStore::owns(name))
}

fn is_of_node(name: &OsString) -> bool {
    name != LOCK && NAMES.iter().any(|known| name == known)
}

#[cfg(test)]
mod tests;
