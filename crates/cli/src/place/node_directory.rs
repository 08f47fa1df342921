//! Handles a `--store` that names the directory of a cluster's node, and not a plain store.
//!
//! A node keeps its replica, an ordinary store, further down:
//!
//! ```text
//! node                    the identity of the node
//! groups/0/current        a text file with the name of the store in use, here "store-0002"
//! groups/0/store-0002/    the store
//! ```
//!
//! Before a verb opens a directory, it passes the path to [`store_to_read`] or to [`check_writable`].
//!
//! Invariant: reading verbs find the store of a node. Writing verbs refuse it, whatever path leads to
//! it: all replicas of a cluster must be equal, and nobody would notice a change to only one of them.

use std::borrow::Cow;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use pentad_engine::ClosedStore;

use crate::error::{Failure, Result};
use crate::real_path::real_path;

/// The directory that contains a node's store.
const GROUP: &str = "groups/0";
/// The file in `GROUP` that names the store in use.
const CURRENT: &str = "current";
/// The file with the identity of the node.
const IDENTITY: &str = "node";

/// The store that `path` refers to: a store itself, or the store of the node in that directory.
pub(crate) fn store_to_read(path: &Path) -> Result<Cow<'_, Path>> {
    if !is_node(path)? {
        return Ok(Cow::Borrowed(path));
    }
    let group = path.join(GROUP);
    let pointer = group.join(CURRENT);
    match fs::read_to_string(&pointer) {
        Ok(name) => Ok(Cow::Owned(group.join(name.trim_end()))),
        Err(error) if error.kind() == ErrorKind::NotFound => Err(Failure::Refused(format!(
            "{} is the directory of a node that has never belonged to a cluster; it holds no entries",
            path.display()
        ))),
        Err(error) => Err(Failure::io("read", &pointer, error)),
    }
}

/// Refuses a `path` that is a node's directory, or the directory of a store in a node.
pub(crate) fn check_writable(path: &Path) -> Result<()> {
    let node = if is_node(path)? { Some(path.to_owned()) } else { node_around(path)? };
    let Some(node) = node else { return Ok(()) };
    Err(Failure::Refused(format!(
        "{} belongs to the node in {}: changing only this replica would make it differ from the others; \
         start the node and write to the cluster with --endpoints HOST:PORT (reading works here)",
        path.display(),
        node.display()
    )))
}

/// Whether `path` is the directory of a store, and not of a node. An interrupted `cluster init` may have left
/// the files of a node beside the store.
pub(crate) fn is_plain_store(path: &Path) -> Result<bool> {
    has_entry(path, ClosedStore::IDENTITY, fs::Metadata::is_file)
}

/// Whether `path` is the directory of a node.
pub(crate) fn is_node(path: &Path) -> Result<bool> {
    let has_node_files =
        has_entry(path, IDENTITY, fs::Metadata::is_file)? && has_entry(path, GROUP, fs::Metadata::is_dir)?;
    Ok(has_node_files && !is_plain_store(path)?)
}

/// Whether the directory `path` has an entry `name` that passes `is_right_kind`.
fn has_entry(path: &Path, name: &str, is_right_kind: fn(&fs::Metadata) -> bool) -> Result<bool> {
    match fs::metadata(path.join(name)) {
        Ok(metadata) => Ok(is_right_kind(&metadata)),
        Err(error) => match error.kind() {
            // The verb goes on to open the store, which explains these errors if they matter.
            ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::PermissionDenied => Ok(false),
            _ => Err(Failure::Io { doing: format!("cannot list {}", path.display()), error }),
        },
    }
}

/// The directory of the node that owns the store at `path`; `None` if no node does.
fn node_around(path: &Path) -> Result<Option<PathBuf>> {
    let store = real_path(path)?;
    // The store of a node is `NODE/groups/0/STORE`, three levels below the node.
    let Some(node) = store.ancestors().nth(3) else { return Ok(None) };
    let group = node.join(GROUP);
    let is_in_group = store.parent() == Some(group.as_path());
    if is_in_group && is_node(node)? { Ok(Some(node.to_owned())) } else { Ok(None) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The directory of a node whose store is `store-0002`.
    fn node() -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("groups/0/store-0002")).unwrap();
        fs::write(directory.path().join("node"), "").unwrap();
        fs::write(directory.path().join("groups/0/current"), "store-0002\n").unwrap();
        directory
    }

    #[test]
    fn readers_find_the_store_that_counts() {
        let node = node();
        let store = node.path().join("groups/0/store-0002");
        assert_eq!(store_to_read(node.path()).unwrap(), store);
        assert_eq!(store_to_read(&store).unwrap(), store);

        fs::remove_file(node.path().join("groups/0/current")).unwrap();
        assert!(store_to_read(node.path()).unwrap_err().to_string().contains("never belonged"));

        // The identity file of a store makes the directory a plain store.
        fs::write(node.path().join("identity"), "").unwrap();
        assert_eq!(store_to_read(node.path()).unwrap(), node.path(), "an unfinished node does not count");
    }

    #[test]
    fn writers_are_refused_under_every_name() {
        let node = node();
        // The node itself, its store by two paths, and a store that does not exist yet.
        let names = ["", "groups/0/store-0002", "groups/0/../0/store-0002/.", "groups/0/store-0003"];
        for name in names {
            let refused = check_writable(&node.path().join(name)).unwrap_err().to_string();
            assert!(refused.contains("--endpoints"), "{refused}");
        }

        let elsewhere = tempfile::tempdir().unwrap();
        check_writable(elsewhere.path()).unwrap();
        check_writable(&elsewhere.path().join("new")).unwrap();
    }
}
