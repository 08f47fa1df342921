//! Asks the seeds which cluster they belong to, so that there is never a second cluster.
//!
//! All nodes of a cluster may have the same list of seeds, with the addresses of all. A node asks a seed with
//! a greeting; the answer has the seed's identity and its own list. There are two cases:
//!
//! - An *empty* node, which belongs to no cluster, calls `founders` while no cluster admits it. If all seeds
//!   are empty too, the first voter in the list founds the cluster. It does so together with the other
//!   voters, so every acknowledged write is on a majority of them.
//! - A node that has a cluster calls `check_seeds` at its start, to find out whether its list leads to
//!   another cluster. If no seed answers for any cluster, the node starts. While it is a founder that no node
//!   has ever joined, it keeps asking, and ends itself if it finds another cluster.
//!
//! Invariants:
//! - The founder needs an answer from every address, saying that the node there is empty and has the same
//!   list. Silence proves nothing.
//! - A member does not start if its list reaches another cluster, unless the list also reaches another node
//!   of its own cluster.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::try_join_all;
use futures_util::stream::FuturesUnordered;

use super::Membership;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};

/// How long the start of a member waits for silent addresses.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// How long a member that has met another cluster keeps looking for its own cluster. A supervisor may restart
/// all members at the same time, and this wait lets them find each other.
const OWN_CLUSTER_WAIT: Duration = Duration::from_secs(5);
/// The pause before the seeds are asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The settings with which a node asks for membership.
#[derive(Clone, Debug)]
pub(crate) struct Seeds {
    /// The addresses of the option `join`, which may include that of this node.
    pub(crate) addresses: Vec<String>,
    /// False if this node is to stay a learner.
    pub(crate) becomes_voter: bool,
}

/// The cluster that the addresses of a member lead to.
enum ReachedCluster {
    /// No address answers as a member of any cluster.
    Unknown,
    /// At least one address answers as a member of this node's cluster.
    Own,
    /// Only other clusters answer, and one of their members advertises `address`.
    Other { address: String },
}

impl Membership {
    /// Decides whether this empty node has to found the cluster. If so, returns the advertised addresses of
    /// the founding voters, beginning with this node. Returns `None` if the list has only one address, or if
    /// this node is not its first voter.
    ///
    /// # Errors
    ///
    /// The reason why a cluster may exist: a seed is silent, belongs to a cluster, or has another list.
    pub(super) async fn founders(&self, seeds: &Seeds) -> Result<Option<Vec<String>>> {
        if seeds.addresses.len() < 2 {
            return Ok(None);
        }
        let answers = seeds.addresses.iter().map(|address| self.empty_voter_at(address, seeds));
        let mut founders = Vec::new();
        for address in try_join_all(answers).await?.into_iter().flatten() {
            // Two seeds may be different names of one node.
            if !founders.contains(&address) {
                founders.push(address);
            }
        }
        let is_founder = founders.first() == Some(&self.node.me.now().address);
        Ok(is_founder.then_some(founders))
    }

    /// Checks that the node at `address` is empty and has the same seeds. Returns the address that it
    /// advertises; `None` if it stays a learner.
    async fn empty_voter_at(&self, address: &str, seeds: &Seeds) -> Result<Option<String>> {
        if address == self.node.me.now().address {
            return Ok(seeds.becomes_voter.then(|| address.to_owned()));
        }
        let (node, greeting) = match self.greeting_of(address).await {
            Err(_) if planted(Bug::SilenceCountsAsEmpty) => return Ok(None),
            answer => answer?,
        };
        if !node.cluster_id.is_empty() {
            let text =
                format!("the node at {address} belongs to a cluster, which has not admitted this node yet");
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        if greeting.join != seeds.addresses {
            let text = format!(
                "the node at {address} belongs to no cluster yet, and its --join is {:?}. Empty nodes found \
                 a cluster only if all have the same list",
                greeting.join.join(",")
            );
            return Err(Error::new(ErrorKind::Unavailable, text));
        }
        Ok((!greeting.stays_learner).then_some(node.address))
    }

    /// Checks that the `addresses` of this member lead to no other cluster.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Mismatch`] if they do.
    pub(crate) async fn check_seeds(self: &Arc<Self>, addresses: &[String]) -> Result<()> {
        let begun = env::now();
        let mut reached = self.reached_cluster(addresses).await;
        while matches!(reached, ReachedCluster::Other { .. }) && env::now() - begun < OWN_CLUSTER_WAIT {
            env::sleep(RETRY_DELAY).await;
            reached = self.reached_cluster(addresses).await;
        }
        match reached {
            ReachedCluster::Own => {}
            ReachedCluster::Other { address } => return Err(self.other_cluster_error(&address)),
            // The node starts, and keeps asking in the background.
            ReachedCluster::Unknown => {
                let membership = Arc::clone(self);
                let addresses = addresses.to_vec();
                env::spawn(async move { membership.end_when_seeds_differ(&addresses).await });
            }
        }
        Ok(())
    }

    /// Ends this node if it has founded a cluster alone, and its addresses later answer for another one. A
    /// cluster that has had other members keeps running, because an old address may have a new owner.
    async fn end_when_seeds_differ(&self, addresses: &[String]) {
        loop {
            env::sleep(RETRY_DELAY).await;
            if self.node.group().is_err() {
                continue;
            }
            if !self.has_always_been_alone() {
                return;
            }
            if let ReachedCluster::Other { address } = self.reached_cluster(addresses).await {
                return self.node.host.fail(self.other_cluster_error(&address).into());
            }
        }
    }

    /// Asks all `addresses` for their cluster. One stray node must not keep the members of a cluster from
    /// starting, so an answer from this node's own cluster outweighs all others.
    async fn reached_cluster(&self, addresses: &[String]) -> ReachedCluster {
        let me = self.node.me.now();
        let others = addresses.iter().filter(|address| **address != me.address);
        let ask = |address| env::timeout(ANSWER_MAX, self.greeting_of(address));
        let mut answers: FuturesUnordered<_> = others.map(String::as_str).map(ask).collect();
        let mut reached = ReachedCluster::Unknown;
        while let Some(answer) = answers.next().await {
            let Ok(Ok((node, _))) = answer else { continue };
            // A seed may be another name of this node, whose own answer proves nothing.
            let is_this_node = node.store_id == me.store_id;
            if node.cluster_id.is_empty() || is_this_node {
                continue;
            }
            if node.cluster_id == me.cluster_id {
                return ReachedCluster::Own;
            }
            reached = ReachedCluster::Other { address: node.address };
        }
        reached
    }

    /// The error that tells the operator of the other cluster at `address`, and what to do.
    fn other_cluster_error(&self, address: &str) -> Error {
        let text = format!(
            "this directory is node {} of one cluster, but --join reaches another cluster at {address}. \
             First find out which of the two has your data. To stay in this cluster, stop the node at \
             {address}, or remove it from --join. To join that cluster, save the data of this node with \
             `pentad export`, and start with an empty directory",
            self.node.me.now().node_id
        );
        Error::new(ErrorKind::Mismatch, text)
    }
}
