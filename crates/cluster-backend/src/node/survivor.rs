//! `Survivor`: turns a stopped node into a new cluster, after its old one has lost the majority for good.
//!
//! An operator opens the surviving nodes, compares their last entries, and calls `recover` on one of them.
//! The recovery has three durable steps:
//!
//! 1. The node's identity gets a new cluster id and the stage `Recovering`.
//! 2. The Raft log gets an entry that names the node as the only member.
//! 3. The identity gets the stage `Member` again.
//!
//! Invariants: because step 1 precedes step 2, the node never leads the old cluster alone, wherever a
//! recovery is interrupted. A node in the stage `Recovering` refuses to start until the recovery is run
//! again. The recovery drops none of the node's data.

use std::path::Path;
use std::sync::Arc;

use pentad_protocol::wire;

use super::directory::DataDirectory;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{LocalNode, Stage};
use crate::raft::{GroupDirectory, StoppedGroup};
use crate::random;

/// A stopped node of a cluster that has lost its majority. The node cannot start while this value exists.
///
/// ```no_run
/// use pentad_cluster_backend::{Node, Survivor};
///
/// let survivor = Survivor::open("n3")?;
/// println!("{:?} of {:?}", survivor.last_entry(), survivor.membership()); // of several survivors take the one with the latest entry
/// survivor.recover()?;
/// let node = Node::builder("n3").start()?; // a cluster of one, which others can join
/// # Ok::<(), pentad_cluster_backend::Error>(())
/// ```
#[derive(Debug)]
pub struct Survivor {
    /// The Raft log, and the Raft state of the store.
    group: StoppedGroup,
    /// The identity of the node.
    me: Arc<LocalNode>,
    /// Holds the lock of the node. It is the last field, so the lock is released last.
    _directory: DataDirectory,
}

impl Survivor {
    /// Opens the stopped node in the directory `dir`. This opens its files like a normal start, and changes
    /// nothing else.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::InvalidInput`] if there is no node, or if it never belonged to a cluster;
    /// [`ErrorKind::Refused`] while the node runs; [`ErrorKind::Damaged`] if the log or the store is damaged.
    pub fn open(dir: impl AsRef<Path>) -> Result<Self> {
        super::directory::check_platform()?;
        let dir = dir.as_ref();
        let nothing_to_recover = |why: &str| {
            let text = format!("there is nothing to recover in {}: {why}", dir.display());
            Error::new(ErrorKind::InvalidInput, text)
        };
        if !dir.join("node").is_file() {
            return Err(nothing_to_recover("it is not the directory of a node"));
        }
        let directory = DataDirectory::open(dir)?;
        let me = LocalNode::load(&directory.identity())?
            .ok_or_else(|| nothing_to_recover("the node has no identity"))?;
        if matches!(me.now().stage, Stage::Waiting | Stage::Founding) {
            return Err(nothing_to_recover("the node has never belonged to a cluster"));
        }
        let group = StoppedGroup::open(&*GroupDirectory::open(directory.group(), None)?)?;
        if group.last().is_none() {
            return Err(nothing_to_recover("the node has received no data from its cluster"));
        }
        Ok(Self { group, me, _directory: directory })
    }

    /// The id of the node. It does not change.
    pub fn id(&self) -> u32 {
        self.me.now().node_id
    }

    /// The members of the old cluster, as far as the node knows.
    pub fn membership(&self) -> wire::Membership {
        self.group.membership()
    }

    /// The last log entry of the node. Among several survivors, choose the one with the highest term, and
    /// among equal terms the one with the highest index.
    pub fn last_entry(&self) -> wire::LogId {
        self.group.last().unwrap_or_default()
    }

    /// Whether the node needs no recovery: it is the only voter, and no earlier recovery was interrupted.
    pub fn is_majority(&self) -> bool {
        let me = self.me.now();
        // During a change of the members there may be two sets of voters.
        let voter_sets = self.membership().voters;
        let is_only_voter = voter_sets.iter().all(|voters| voters.ids == [me.node_id]);
        is_only_voter && me.stage != Stage::Recovering
    }

    /// Founds a new cluster with this node as its only member. The change is durable when this returns.
    ///
    /// The new cluster has every entry of this node. Writes that only the lost nodes had are missing. Writes
    /// that no majority had may appear. The new cluster may continue the backups of the old one.
    ///
    /// The other nodes remain members of the old cluster. If a majority of them starts again, it serves the
    /// old cluster.
    ///
    /// # Errors
    ///
    /// If a file cannot be written. The node then refuses to start, and the recovery can be run again.
    pub fn recover(self) -> Result<()> {
        let me = self.me.change(|me| {
            // An interrupted recovery has done this step already, and its new cluster id stays.
            if me.stage != Stage::Recovering {
                // The old id lets the new cluster continue the backups of the old one.
                self.group.add_former_cluster(me.cluster_id.clone())?;
                me.cluster_id = random::id()?.to_vec().into();
                me.stage = Stage::Recovering;
            }
            Ok(())
        })?;
        self.group.make_sole_member(me.as_voter())?;
        self.me.change(|me| {
            me.stage = Stage::Member;
            Ok(())
        })?;
        Ok(())
    }
}

/// Refuses to start a node whose recovery was interrupted.
pub(super) fn check_recovered(me: &LocalNode, dir: &Path) -> Result<()> {
    if me.now().stage != Stage::Recovering {
        return Ok(());
    }
    let text = format!(
        "the recovery of this node was interrupted; run `pentad --store {} cluster recover --yes` again",
        dir.display()
    );
    Err(Error::new(ErrorKind::Refused, text))
}
