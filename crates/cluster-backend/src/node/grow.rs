//! `Node::grow`: turns a closed store into the first node of a new cluster, in the same directory.
//!
//! A store and a node each have an identity file, which makes the directory a store or a node. The constant
//! `IDENTITY` names that of the node, and `ClosedStore::IDENTITY` that of the store. The *marker* is the
//! empty file `growing`.
//!
//! First, `make_replica` prepares the store in place, which leaves it a valid store. Then follow these steps,
//! each of which is durable before the next one begins:
//!
//! 1. Create the marker.
//! 2. Build the node beside the files of the store. Its store, in a subdirectory, consists of hard links to
//!    those files.
//! 3. Remove the identity of the store. From this moment the directory is a node.
//! 4. Remove the other files of the store, the *leftovers*. The node keeps its links to their contents.
//! 5. Remove the marker.
//!
//! After a crash before step 3, the next call starts over. After a later crash the node is *unfinished*, and
//! any open of its directory completes steps 4 and 5.
//!
//! Invariant: the directory is the whole store while it has the store's identity, and the whole node
//! afterwards. Files that belong to the other form are removed only while the marker exists.

use std::ffi::OsString;
use std::path::Path;

use pentad_engine::env::is_incidental;
use pentad_engine::{ClosedStore, Options, Retention, Store};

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
    /// Sequences, the batch log, namespaces, deadlines and tokens stay. Start the node in `dir`, and let
    /// others join with empty directories. From then on `dir` does not open as a plain store.
    ///
    /// # Errors
    ///
    /// If `dir` has no store or has other files too, if a writer or reader has the store open, or if the file
    /// system has no hard links. An error or a crash leaves the whole store or the whole node; repeat the
    /// call.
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

/// Does the work of `Node::grow`, on any disk. Returns `false` if the directory was a finished node already.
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

    // Check first, so that a refusal changes nothing. Then release the lock, because the open needs it.
    drop(lock_and_check(&dir)?);
    let stopped = make_replica(open_with_recorded_retention(&dir)?)?;

    // Steps 1 and 2. After an error the directory becomes a plain store again. The check runs a second time,
    // because the directory was unlocked in between.
    let store = lock_and_check(&dir)?;
    if let Err(error) = build_node(&dir, &store, stopped) {
        if let Err(error) = discard_node(&dir) {
            tracing::warn!(%error, "cannot remove the files of the unfinished node");
        }
        return Err(error);
    }
    // Steps 3 to 5.
    remove_matching(&dir, |name| name == ClosedStore::IDENTITY)?;
    finish(&dir)?;
    Ok(true)
}

/// Opens the store in `dir`, and makes it record its present retention. Otherwise the shorter default
/// retention of a node would cut its batch log.
fn open_with_recorded_retention(dir: &DiskPath) -> Result<Store> {
    let options = Options::new().create(false).auto_compact(false).environment(dir.environment());
    let retention = options.open_read_only(dir)?.retention();
    // A store does not record `Automatic` while that is also its default. So give it another default.
    Ok(options.retention(retention).default_retention(Retention::All).open(dir)?)
}

/// Locks the store, and checks that a node can take its place.
fn lock_and_check(dir: &DiskPath) -> Result<ClosedStore> {
    let store = ClosedStore::lock(&dir.environment(), dir)?;
    let refused = |why| Err(Error::new(ErrorKind::Mismatch, format!("{} {why}", dir.display())));

    // The store must not be the replica of a node, which lies at `<node>/groups/0/<store>`.
    let node_dir = dir.parent().parent().parent();
    let is_in_group_dir = *dir.parent() == *first_store(&node_dir).parent();
    if is_in_group_dir && has_name(&node_dir.list()?, IDENTITY) {
        return refused(format!("belongs to the node in {}", node_dir.display()));
    }

    // The files of a node are tolerated only if the marker shows that an earlier attempt has left them.
    let names = dir.list()?;
    let has_marker = has_name(&names, MARKER);
    let is_expected = |name: &OsString| {
        is_incidental(name) || is_leftover(name) || name == LOCK || (has_marker && is_node_file(name))
    };
    match names.iter().find(|name| !is_expected(name)) {
        Some(name) => {
            refused(format!("holds {}, which is not a file of a store; move it away", name.display()))
        }
        None => Ok(store),
    }
}

/// Creates the marker, and then a whole node around links to the files of `store`. `stopped` has the last
/// applied entry and the members that `store` records.
fn build_node(dir: &DiskPath, store: &ClosedStore, stopped: StoppedStore) -> Result<()> {
    let marker = dir.join(MARKER);
    marker.create().and_then(|file| file.sync_whole()).map_err(|error| marker.failed("create", &error))?;
    // Discard the node of an interrupted attempt, because the store may have changed since then.
    remove_matching(dir, is_node_file)?;
    first_store(dir).create_dir_all()?;
    store.link_into(&first_store(dir))?;
    found_cluster(dir, |_| Ok(stopped))
}

/// Undoes `build_node`. The marker goes last.
fn discard_node(dir: &DiskPath) -> Result<()> {
    remove_matching(dir, is_node_file)?;
    remove_matching(dir, |name| name == MARKER)
}

/// Removes the leftovers and then the marker from an unfinished node. The caller holds the lock of `dir`.
pub(super) fn finish(dir: &DiskPath) -> Result<()> {
    // A killed process may not have synced the removal of the store's identity. That removal must be durable
    // before the store loses any other file.
    dir.sync_dir()?;
    remove_matching(dir, |name| is_leftover(name) && name != MARKER)?;
    remove_matching(dir, |name| name == MARKER)
}

/// Removes the entries of `dir` whose name `is_unwanted`, and syncs `dir`.
fn remove_matching(dir: &DiskPath, is_unwanted: fn(&OsString) -> bool) -> Result<()> {
    for path in dir.list()?.into_iter().filter(is_unwanted).map(|name| dir.join(name)) {
        path.remove().map_err(|error| path.failed("remove", &error))?;
    }
    dir.sync_dir()
}

pub(super) fn has_name(names: &[OsString], wanted: &str) -> bool {
    names.iter().any(|name| name == wanted)
}

fn is_node(names: &[OsString]) -> bool {
    has_name(names, IDENTITY) && !has_name(names, ClosedStore::IDENTITY)
}

/// Whether a directory with these names needs [`finish`].
pub(super) fn is_unfinished_node(names: &[OsString]) -> bool {
    is_node(names) && has_name(names, MARKER)
}

/// Whether [`finish`] removes this name: the marker, and the files of the store. The node keeps the lock file
/// of the store as its own.
pub(super) fn is_leftover(name: &OsString) -> bool {
    name == MARKER || (name != LOCK && ClosedStore::owns(name))
}

/// Whether only a node has this name. The lock file belongs to both forms.
fn is_node_file(name: &OsString) -> bool {
    name != LOCK && NAMES.iter().any(|known| name == known)
}

#[cfg(test)]
mod tests;
