//! `NodeBuilder::start`: starts a node.
//!
//! 1. `start` checks the options. The server then locks the directory, binds the ports, and starts its
//!    threads.
//! 2. `identity` loads or creates the node's identity, and `backend` creates the backend behind the server.
//! 3. `enter` runs when the server is already serving, because other nodes must reach this one meanwhile. It
//!    founds, joins or resumes a cluster, checks the address of the node, and starts the background tasks.
//!
//! The `Stage` in the identity says how far the node had got before this start: `Waiting` without a cluster,
//! `Founding` one, `Joined` with only an id, or `Member`. Step 2 refuses a node that is still `Recovering`
//! from a lost majority.
//!
//! A node that serves a bucket takes none of these steps. It has no directory and no Raft group, so `start`
//! only starts its server.
//!
//! Invariant: a failed start releases the ports and the directory, so the caller can try again at once.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, TryFutureExt as _};
use pentad_engine::Options;
use pentad_protocol::{Failure, Opaque};
use pentad_server::host::Host;

use super::builder::NodeBuilder;
use super::directory::DataDirectory;
use super::handle::Node;
use super::survivor::check_recovered;
use crate::backend::RaftBackend;
use crate::error::{Error, ErrorKind, Result};
use crate::identity::{Identity, LocalNode, Stage};
use crate::maintenance::{replica_check, tasks};
use crate::membership::{Membership, Seeds};
use crate::raft::{Group, GroupDirectory, State};
use crate::state::NodeState;
use crate::{env, peers};

/// How long a node that is its own cluster may take to become the leader.
const START_MAX: Duration = Duration::from_secs(30);

/// Whether other nodes may know the port of this node from an earlier start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Port {
    Fixed,
    /// The node has no port, or the system chooses a new one at each start.
    Unknown,
}

impl NodeBuilder {
    /// Starts the node on threads of its own, and blocks the calling thread until it has started.
    ///
    /// A cluster of one then accepts calls. In a new directory this takes three seconds; see
    /// [`NodeBuilder::new_cluster`]. A node that joins a cluster accepts calls once it is a member; see
    /// [`Node::ready`].
    ///
    /// # Errors
    ///
    /// - [`ErrorKind::InvalidInput`]: the address is reachable from other machines but there are no
    ///   certificates, the certificates are unusable, or an address has no port;
    /// - [`ErrorKind::Refused`]: another process runs the node;
    /// - [`ErrorKind::Mismatch`]: the directory or the address belongs to another node, or
    ///   [`NodeBuilder::join`] reaches another cluster than that of the directory;
    /// - [`ErrorKind::Damaged`]: the log of a member is missing;
    /// - other kinds if a file or socket cannot be opened.
    pub fn start(self) -> Result<Node> {
        if let Some((bucket, role)) = self.bucket {
            if self.size_bound.is_some() {
                return Err(Error::new(
                    ErrorKind::InvalidInput,
                    "`size_bound` is not available for a bucket",
                ));
            }
            let server = self.server.start_bucket(bucket, role).map_err(Failure::from)?;
            return Ok(Node::new(server, None, &self.dir));
        }
        super::directory::check_platform()?;
        for address in &self.join {
            peers::check_address(address).map_err(Failure::invalid)?;
        }
        let port = match &self.server.listen {
            Some(address) if !address.ends_with(":0") => Port::Fixed,
            _ => Port::Unknown,
        };
        let options = self.store_options();
        let lock = || Ok(DataDirectory::open(&self.dir)?);
        // The server takes the backend as a trait object. The node needs its concrete type too.
        let mut raft_backend = None;
        let server = self.server.start_backend(lock, |host, address, directory| {
            // This comes before the identity, because it frees the disk space that is reserved for the start.
            let group =
                GroupDirectory::open_with(directory.group(), self.retention, self.segment_bytes, options)?;
            let me = self.identity(&directory.identity(), &address)?;
            let raft = self.backend(host, group, me)?;
            let entering = self.clone().enter(Arc::clone(&raft), port).err_into().boxed();
            raft_backend = Some(Arc::clone(&raft));
            // The server runs `entering` as the last step of its start, and waits for it.
            Ok((raft as _, Some(entering)))
        })?;
        Ok(Node::new(server, raft_backend, &self.dir))
    }

    fn store_options(&self) -> Options {
        let mut options = Options::new().whole_history(self.whole_history);
        if let Some(compression) = self.compression {
            options = options.compression(compression);
        }
        if let Some(bytes) = self.index_memory_bytes {
            options = options.index_memory_bytes(bytes);
        }
        if let Some(bound) = self.size_bound {
            options = options.size_bound(bound);
        }
        options
    }

    /// Creates the shared state of the node, and the backend around it. The Raft group does not run yet.
    pub(super) fn backend(
        &self,
        host: Arc<Host>,
        directory: Arc<GroupDirectory>,
        me: Arc<LocalNode>,
    ) -> Result<Arc<RaftBackend>> {
        me.peers.get_or_init(|| Arc::clone(&host.peers));
        RaftBackend::start(Arc::new(NodeState {
            host,
            me,
            directory: Opaque::new(directory),
            timing: self.timing,
            limits: self.limits,
            group: Default::default(),
            starting: Default::default(),
            appends: Arc::default(),
        }))
    }

    /// Founds, joins or resumes a cluster, and starts the background tasks.
    pub(super) async fn enter(self, raft: Arc<RaftBackend>, port: Port) -> Result<()> {
        let RaftBackend { membership, health, .. } = &*raft;
        // An existing cluster may know this address as that of a member whose disk is lost. No cluster can
        // know a port that the system has chosen just now.
        let may_be_known = port == Port::Fixed && !self.is_new_cluster;
        self.enter_cluster(membership, may_be_known).await?;
        self.settle_address(membership).await?;

        tasks::start(membership, health);
        if let Some(pause) = self.comparison {
            env::spawn(replica_check::run(Arc::clone(health), pause));
        }
        if may_be_known {
            let membership = Arc::clone(membership);
            // If this node has founded a cluster alone, and another cluster later turns out to know its
            // address, this task ends the node.
            env::spawn(async move { membership.end_when_claimed().await });
        }
        Ok(())
    }

    /// Takes the next step into a cluster, according to the stage of the node. A step that has to wait for
    /// other nodes continues in the background. `may_be_known` says whether an existing cluster may have a
    /// member at this address.
    async fn enter_cluster(&self, membership: &Arc<Membership>, may_be_known: bool) -> Result<()> {
        let node = &membership.node;
        let stage = node.me.now().stage;
        if stage != Stage::Waiting && !self.join.is_empty() {
            // The addresses to join must not lead to another cluster than that of this node.
            membership.check_seeds(&self.join).await?;
        }
        match stage {
            Stage::Waiting if !self.join.is_empty() => {
                let membership = Arc::clone(membership);
                let seeds = Seeds { addresses: self.join.clone(), becomes_voter: self.becomes_voter };
                env::spawn(async move {
                    if let Err(error) = membership.join(seeds).await {
                        membership.node.host.fail(error.into());
                    }
                });
            }
            // An invitation will start the Raft group.
            Stage::Waiting if self.waits => {}
            // The node was stopped while it founded a cluster together with other nodes.
            Stage::Founding if !node.me.now().founders.is_empty() => {
                let membership = Arc::clone(membership);
                env::spawn(async move {
                    if let Err(error) = membership.resume_founding().await {
                        membership.node.host.fail(error.into());
                    }
                });
            }
            // The node founds a cluster alone, or finishes doing so.
            Stage::Waiting | Stage::Founding => {
                if stage == Stage::Waiting && may_be_known {
                    membership.listen_for_members().await?;
                }
                membership.found().await?;
            }
            // `Recovering` does not get here, because `identity` has refused it.
            Stage::Joined | Stage::Member | Stage::Recovering => {
                node.start_group().await?;
            }
        }
        Ok(())
    }

    /// Reconciles the present address of this node with the address in the membership.
    ///
    /// The only member of a cluster simply records its address. In a larger cluster, another address needs
    /// the option `moved`, because the directory could be a copy.
    async fn settle_address(&self, membership: &Arc<Membership>) -> Result<()> {
        // A node without a cluster has no group yet.
        let Ok(group) = membership.node.group() else {
            return Ok(());
        };
        let me = membership.node.me.now();
        let members = group.known_members().await?;
        // A node that has only just joined may not have the entry that adds it yet.
        let Some(recorded) = members.iter().find(|member| member.id == me.node_id) else {
            return Ok(());
        };
        if members.len() == 1 {
            wait_until_leading(&group).await?;
            if *recorded != me.as_voter() {
                group.set_member(me.as_voter()).await?;
            }
            return Ok(());
        }
        if recorded.address == me.address {
            return Ok(());
        }
        if self.has_moved {
            return membership.move_from(recorded, &self.join).await;
        }
        let text = format!(
            "this is node {} of a cluster that knows it at {}, not at {}: is the directory a copy? \
             Listen on that address, pass --moved if the node has moved here, or remove the node \
             from the cluster and add an empty directory",
            me.node_id, recorded.address, me.address
        );
        Err(Error::new(ErrorKind::Mismatch, text))
    }

    /// The identity in the file at `path`, or a new one. In both cases it gets the present `address`.
    pub(super) fn identity(&self, path: &env::DiskPath, address: &str) -> Result<Arc<LocalNode>> {
        let Some(me) = LocalNode::load(path)? else {
            return LocalNode::create(path, Identity::new(address.to_owned())?);
        };
        check_recovered(&me, &self.dir)?;
        // Whether a member may move is checked later, when its cluster is known.
        me.change(|me| {
            address.clone_into(&mut me.address);
            Ok(())
        })?;
        Ok(me)
    }
}

/// Waits until the only member of a cluster has elected itself.
async fn wait_until_leading(group: &Group) -> Result<()> {
    if group.wait_for(START_MAX, State::is_leader).await.is_some() {
        return Ok(());
    }
    let why = group.state().stopped.unwrap_or_else(|| "no reason was given".into());
    Err(Error::new(
        ErrorKind::Unavailable,
        format!("the node is the only member, but did not become the leader: {why}"),
    ))
}
