//! Starts a node: checks the options, opens the directory, starts the servers, and enters a cluster.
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
use crate::raft::GroupDirectory;
use crate::state::NodeState;
use crate::{env, peers};

/// How long a node that is its own cluster may take to become the leader.
const START_MAX: Duration = Duration::from_secs(30);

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
        let has_own_port = self.server.listen.as_ref().is_some_and(|address| !address.ends_with(":0"));
        let options = self.store_options();
        let lock = || Ok(DataDirectory::open(&self.dir)?);
        let mut started = None;
        let server = self.server.start_backend(lock, |host, address, directory| {
            // This comes first, because it frees the disk space that is reserved for the start.
            let group =
                GroupDirectory::open_with(directory.group(), self.retention, self.segment_bytes, options)?;
            let me = self.identity(&directory.identity(), &address)?;
            let raft = self.backend(host, group, me)?;
            let entering = self.clone().enter(Arc::clone(&raft), has_own_port).err_into().boxed();
            started = Some(Arc::clone(&raft));
            Ok((raft as _, Some(entering)))
        })?;
        Ok(Node::new(server, started, &self.dir))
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
    pub(super) async fn enter(self, raft: Arc<RaftBackend>, has_own_port: bool) -> Result<()> {
        let RaftBackend { node, membership, health, .. } = &*raft;
        // No cluster can know a port that was chosen just now.
        let may_be_known = has_own_port && !self.is_new_cluster;
        let stage = node.me.now().stage;
        if stage != Stage::Waiting && !self.join.is_empty() {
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
            Stage::Waiting if self.waits => {}
            Stage::Founding if !node.me.now().founders.is_empty() => {
                let membership = Arc::clone(membership);
                env::spawn(async move {
                    if let Err(error) = membership.resume_founding().await {
                        membership.node.host.fail(error.into());
                    }
                });
            }
            Stage::Waiting | Stage::Founding => {
                if stage == Stage::Waiting && may_be_known {
                    membership.listen_for_members().await?;
                }
                membership.found().await?;
            }
            Stage::Joined | Stage::Member | Stage::Recovering => {
                node.start_group().await?;
            }
        }
        self.settle_address(membership).await?;
        tasks::start(membership, health);
        if let Some(pause) = self.comparison {
            env::spawn(replica_check::run(Arc::clone(health), pause));
        }
        if may_be_known {
            let membership = Arc::clone(membership);
            env::spawn(async move { membership.end_when_claimed().await });
        }
        Ok(())
    }

    /// Waits until a cluster of one has a leader, and updates its address. In a larger cluster, checks that
    /// the members know this node at its address.
    async fn settle_address(&self, membership: &Arc<Membership>) -> Result<()> {
        let Ok(group) = membership.node.group() else {
            return Ok(());
        };
        let me = membership.node.me.now();
        let members = group.known_members().await?;
        let known = members.iter().find(|member| member.id == me.node_id);
        let is_alone = members.len() == 1 && known.is_some();
        if !is_alone {
            if let Some(member) = known
                && member.address != me.address
            {
                if self.has_moved {
                    return membership.move_from(member, &self.join).await;
                }
                let text = format!(
                    "this is node {} of a cluster that knows it at {}, not at {}: is the directory a copy? \
                     Listen on that address, pass --moved if the node has moved here, or remove the node \
                     from the cluster and add an empty directory",
                    me.node_id, member.address, me.address
                );
                return Err(Error::new(ErrorKind::Mismatch, text));
            }
            return Ok(());
        }
        if group.wait_for(START_MAX, crate::raft::State::is_leader).await.is_none() {
            let why = group.state().stopped.unwrap_or_else(|| "no reason was given".into());
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("the node is the only member, but did not become the leader: {why}"),
            ));
        }
        if known.is_some_and(|member| *member != me.as_voter()) {
            group.set_member(me.as_voter()).await?;
        }
        Ok(())
    }

    /// The identity in the file at `path`, or a new one.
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
