//! `Node::restore`: creates the first node of a new cluster from a backup.
//!
//! The node is built in a temporary directory. The caller's function `fill` creates the store there, and
//! `found_cluster` adds the Raft log and the identity of the node. Then the node moves to its target:
//!
//! - If the target does not exist, the temporary directory lies beside it, and is renamed.
//! - If the target is an empty directory, it may be a mount point, which no rename can replace. The temporary
//!   directory then lies inside the target, and its contents move up. No node starts in the target while the
//!   temporary directory exists.
//!
//! `Node::grow` builds its node with the same functions.
//!
//! Invariants: the backup is only read. The node appears at its path only after everything in it is verified
//! and durable. The new cluster has an id of its own, and its first node an id that the old cluster never
//! used.

use std::fs;
use std::path::Path;

use pentad_engine::Store;
use pentad_engine::env::is_incidental;

use super::directory::IDENTITY;
use super::handle::Node;
use crate::env::DiskPath;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{Identity, LocalNode, Stage};
use crate::raft::{GroupDirectory, StoppedGroup, StoppedStore};
use crate::random;

/// The prefix of the temporary directory; a random number follows.
const TEMPORARY_PREFIX: &str = ".pentad-restoring-";
/// The name of the first store in the directory of a Raft group.
const FIRST_STORE: &str = "store-0001";
/// The lowest id of a restored node. A node that founds a cluster has id 1, so a restored one is never taken
/// for a cluster founded by mistake.
const ID_MIN: u64 = 2;

impl Node {
    /// Creates the first node of a new cluster in the directory `to`, which must be missing or empty. `fill`
    /// creates the store of the node at the path that it gets, for example with
    /// [`Backups::restore`](pentad_engine::Backups::restore). The store may come from a cluster or from
    /// anywhere else.
    ///
    /// Everything is durable when this returns. Then start the node, and let others join with empty
    /// directories. The backups cannot know of a token that was revoked after the last of them.
    ///
    /// ```no_run
    /// use pentad_cluster_backend::{Backups, Node};
    ///
    /// let backups = Backups::open("backups")?;
    /// let made = Node::restore("n1", |store| Ok::<_, pentad_cluster_backend::Error>(backups.restore(None, store, &mut |_| ())?))?;
    /// println!("as of commit {}", made.backup.sequence);
    /// # Ok::<(), pentad_cluster_backend::Error>(())
    /// ```
    ///
    /// # Errors
    ///
    /// The error of `fill`; [`ErrorKind::InvalidInput`] if `to` has files; other kinds if a file cannot be
    /// written. After an error `to` is as before.
    pub fn restore<T, E: From<Error>>(
        to: impl AsRef<Path>,
        fill: impl FnOnce(&Path) -> Result<T, E>,
    ) -> Result<T, E> {
        super::directory::check_platform()?;
        let to = DiskPath::new(to.as_ref());
        // Names such as `lost+found` do not count as contents.
        let is_empty_directory = to.is_dir() && to.list()?.iter().all(|name| is_incidental(name));
        if is_empty_directory { restore_into_empty(&to, fill) } else { restore_as_new(&to, fill) }
    }
}

/// Creates the node beside the missing directory `to`, and then gives it that name.
fn restore_as_new<T, E: From<Error>>(
    to: &DiskPath,
    fill: impl FnOnce(&Path) -> Result<T, E>,
) -> Result<T, E> {
    let temporary = temporary_sibling(to)?;
    let result = create_node(&temporary, fill).and_then(|filled| {
        temporary.rename(to).map_err(|error| to.failed("name", &error))?;
        to.parent().sync_dir()?;
        Ok(filled)
    });
    if result.is_err() {
        temporary.discard();
    }
    result
}

/// Creates the node inside the empty directory `to`, which stays in its place.
fn restore_into_empty<T, E: From<Error>>(
    to: &DiskPath,
    fill: impl FnOnce(&Path) -> Result<T, E>,
) -> Result<T, E> {
    let temporary = to.join(temporary_name()?);
    // The paths in `to` that an error has to take back.
    let mut moved = Vec::new();
    let result = create_node(&temporary, fill).and_then(|filled| {
        // The identity moves last, because it makes `to` a node. If another restore was faster, the move of
        // `groups` fails.
        for name in ["groups", IDENTITY] {
            temporary.join(name).rename(&to.join(name)).map_err(|error| to.failed("fill", &error))?;
            moved.push(to.join(name));
            to.sync_dir()?;
        }
        temporary.remove().map_err(|error| temporary.failed("remove", &error))?;
        to.sync_dir()?;
        Ok(filled)
    });
    if result.is_err() {
        for path in moved.iter().rev() {
            path.discard();
        }
        temporary.discard();
    }
    result
}

/// Creates a whole node in `dir`, around the store that `fill` creates.
fn create_node<T, E: From<Error>>(dir: &DiskPath, fill: impl FnOnce(&Path) -> Result<T, E>) -> Result<T, E> {
    first_store(dir).parent().create_dir_all()?;
    let filled = fill(&first_store(dir))?;
    found_cluster(dir, |group| make_replica(group.open_current()?))?;
    Ok(filled)
}

/// Prepares a store to be the first replica of a new cluster, and closes it. Returns its Raft state: the last
/// applied entry and the members.
pub(super) fn make_replica(store: Store) -> Result<StoppedStore> {
    // The time of the store may be ahead of the wall clock. All replicas must use the same offset.
    store.make_clock_offset_permanent()?;
    StoppedStore::initialize(store)
}

/// The path of the store of a new node in `dir`.
pub(super) fn first_store(dir: &DiskPath) -> DiskPath {
    dir.join("groups").join("0").join(FIRST_STORE)
}

/// Creates the other files of a node in `dir`, around its first store. `read_state` returns the Raft state of
/// that store. The identity is written last, so the node is whole when it has one.
pub(super) fn found_cluster(
    dir: &DiskPath,
    read_state: impl FnOnce(&GroupDirectory) -> Result<StoppedStore>,
) -> Result<()> {
    let directory = GroupDirectory::open(first_store(dir).parent(), None)?;
    directory.set_current(&first_store(dir))?;
    let stopped = StoppedGroup::create(&directory, read_state(&directory)?)?;
    let node_id = u32::try_from((stopped.highest_id() + 1).max(ID_MIN));
    let node_id = node_id.map_err(|_| Error::new(ErrorKind::LimitExceeded, "all node ids are used up"))?;
    // The node gets its address when it starts.
    let identity = Identity {
        stage: Stage::Member,
        node_id,
        cluster_id: random::id()?.to_vec().into(),
        ..Identity::new(String::new())?
    };
    stopped.make_sole_member(identity.as_voter())?;
    LocalNode::create(&dir.join(IDENTITY), identity).map(drop)
}

/// A path for the temporary directory beside `to`. Refuses a `to` that exists or cannot be created.
fn temporary_sibling(to: &DiskPath) -> Result<DiskPath> {
    let refused = |why: &str| {
        let text = format!("cannot restore to {}: {why}", to.display());
        Err(Error::new(ErrorKind::InvalidInput, text))
    };
    if fs::symlink_metadata(to).is_ok() {
        return refused("the path already exists; name a new directory");
    }
    if to.file_name().is_none() {
        return refused("the path does not end in a name");
    }
    if !to.parent().is_dir() {
        return refused("its parent directory does not exist");
    }
    Ok(to.parent().join(temporary_name()?))
}

fn temporary_name() -> Result<String> {
    Ok(format!("{TEMPORARY_PREFIX}{:016x}", random::number()?))
}
