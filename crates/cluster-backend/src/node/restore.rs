//! Creates the first node of a new cluster from a backup.
//!
//! Invariants: the backup is only read. The directory appears at its path after everything in it is verified
//! and durable; until then it has a temporary name beside it. An empty directory may be a mount point, so it is
//! filled from a temporary one inside it. No node starts while that exists. The new cluster has an id of its own, and
//! its first node an id that the old cluster never used.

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
const UNFINISHED: &str = ".pentad-restoring-";
/// The first store of a group.
const STORE: &str = "store-0001";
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
    /// directories. The cluster has the tokens of the backup, so a token that was revoked since is valid again.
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
        if to.is_dir() && to.list()?.iter().all(|name| is_incidental(name)) {
            return fill_volume(&to, fill);
        }
        let sibling = free_sibling(&to)?;
        let made = create_node(&sibling, fill).and_then(|made| {
            sibling.rename(&to).map_err(|error| to.failed("name", &error))?;
            to.parent().sync_dir()?;
            Ok(made)
        });
        if made.is_err() {
            sibling.discard();
        }
        made
    }
}

/// Creates the node in an empty directory, which stays in its place.
fn fill_volume<T, E: From<Error>>(to: &DiskPath, fill: impl FnOnce(&Path) -> Result<T, E>) -> Result<T, E> {
    let inner = to.join(format!("{UNFINISHED}{:016x}", random::number()?));
    let mut moved = Vec::new();
    let made = create_node(&inner, fill).and_then(|made| {
        // If another restore was faster, the move of the directory fails.
        for name in ["groups", IDENTITY] {
            inner.join(name).rename(&to.join(name)).map_err(|error| to.failed("fill", &error))?;
            moved.push(to.join(name));
            to.sync_dir()?;
        }
        inner.remove().map_err(|error| inner.failed("remove", &error))?;
        to.sync_dir()?;
        Ok(made)
    });
    if made.is_err() {
        for path in moved.iter().rev() {
            path.discard();
        }
        inner.discard();
    }
    made
}

/// Creates a whole node in `dir`, around the store that `fill` creates.
fn create_node<T, E: From<Error>>(dir: &DiskPath, fill: impl FnOnce(&Path) -> Result<T, E>) -> Result<T, E> {
    first_store(dir).parent().create_dir_all()?;
    let filled = fill(&first_store(dir))?;
    found_cluster(dir, |group| make_replica(group.open_current()?))?;
    Ok(filled)
}

/// Prepares and closes the first store of a new cluster.
pub(super) fn make_replica(store: Store) -> Result<StoppedStore> {
    store.make_clock_offset_permanent()?;
    StoppedStore::initialize(store)
}

/// The path of the store of a new node in `dir`.
pub(super) fn first_store(dir: &DiskPath) -> DiskPath {
    dir.join("groups").join("0").join(STORE)
}

/// Creates the other files of a node around its first store, the identity last. `read` returns that store's state.
pub(super) fn found_cluster(
    dir: &DiskPath,
    read: impl FnOnce(&GroupDirectory) -> Result<StoppedStore>,
) -> Result<()> {
    let directory = GroupDirectory::open(first_store(dir).parent(), None)?;
    directory.set_current(&first_store(dir))?;
    let stopped = StoppedGroup::create(&directory, read(&directory)?)?;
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

/// The temporary name of the directory until it is complete.
fn free_sibling(to: &DiskPath) -> Result<DiskPath> {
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
    Ok(to.parent().join(format!("{UNFINISHED}{:016x}", random::number()?)))
}
