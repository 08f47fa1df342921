//! Asks the addresses of `join` which cluster they belong to, so that there is never a second one.
//!
//! All nodes of a cluster may have the same list, with the addresses of all. The first voter in the list is the
//! designated founder. It founds the cluster together with the other voters, so every acknowledged write is on a
//! majority of them.
//!
//! Invariants:
//! - The founder needs an answer from every address: that node is empty, and has the same list. Silence proves nothing.
//! - A member does not start if its list reaches another cluster, and no other node of its own.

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
/// How long a member that has met another cluster looks for its own. A supervisor may restart all its members at the
/// same time, and each of them answers during this wait.
const OWN_CLUSTER_WAIT: Duration = Duration::from_secs(5);
/// The pause before silent addresses are asked again.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The settings with which a node asks for membership.
#[derive(Clone, Debug)]
pub(crate) struct Seeds {
    pub(crate) addresses: Vec<String>,
    pub(crate) becomes_voter: bool,
}

/// The cluster that the addresses of a member lead to.
enum ReachedCluster {
    /// No address answers as a member of any cluster.
    Unknown,
    Own,
    Other {
        address: String,
    },
}

impl Membership {
    /// The advertised addresses of the voters, if this empty node has to found their cluster.
    ///
    /// # Errors
    ///
    /// Why this node cannot know that no cluster exists.
    pub(super) async fn founders(&self, seeds: &Seeds) -> Result<Option<Vec<String>>> {
        if seeds.addresses.len() < 2 {
            return Ok(None);
        }
        let answers = seeds.addresses.iter().map(|address| self.empty_voter_at(address, seeds));
        let mut founders = Vec::new();
        for address in try_join_all(answers).await?.into_iter().flatten() {
            if !founders.contains(&address) {
                founders.push(address);
            }
        }
        let is_founder = founders.first() == Some(&self.node.me.now().address);
        Ok(is_founder.then_some(founders))
    }

    /// The advertised address of the empty node at `address`; `None` if it stays a learner.
    async fn empty_voter_at(&self, address: &str, seeds: &Seeds) -> Result<Option<String>> {
        if address == self.node.me.now().address {
            return Ok(seeds.becomes_voter.then(|| address.to_owned()));
        }
        let (node, answer) = match self.greeting_of(address).await {
            Err(_) if planted(Bug::SilenceCountsAsEmpty) => return Ok(None),
            answer => answer?,
        };
        let text = if !node.cluster_id.is_empty() {
            format!("the node at {address} belongs to a cluster, which has not admitted this node yet")
        } else if answer.join != seeds.addresses {
            format!(
                "the node at {address} belongs to no cluster yet, and its --join is {:?}. Empty nodes found a \
                 cluster only if all have the same list",
                answer.join.join(",")
            )
        } else {
            return Ok((!answer.stays_learner).then_some(node.address));
        };
        Err(Error::new(ErrorKind::Unavailable, text))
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
            ReachedCluster::Other { address } => return Err(self.other_cluster(&address)),
            ReachedCluster::Unknown => {
                let membership = Arc::clone(self);
                let addresses = addresses.to_vec();
                env::spawn(async move { membership.end_when_seeds_differ(&addresses).await });
            }
        }
        Ok(())
    }

    /// Ends this node if it has founded a cluster alone, and its addresses later answer for another one. A cluster
    /// that has had other members keeps running, because an old address may have a new owner.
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
                return self.node.host.fail(self.other_cluster(&address).into());
            }
        }
    }

    /// Asks all `addresses` for their cluster. One stray node must not keep the members of a cluster from starting, so
    /// an answer from this node's own cluster outweighs all others.
    async fn reached_cluster(&self, addresses: &[String]) -> ReachedCluster {
        let me = self.node.me.now();
        let others = addresses.iter().filter(|address| **address != me.address);
        let ask = |address| env::timeout(ANSWER_MAX, self.greeting_of(address));
        let mut answers: FuturesUnordered<_> = others.map(String::as_str).map(ask).collect();
        let mut reached = ReachedCluster::Unknown;
        while let Some(answer) = answers.next().await {
            let Ok(Ok((node, _))) = answer else { continue };
            if node.cluster_id.is_empty() || node.store_id == me.store_id {
                continue;
            }
            if node.cluster_id == me.cluster_id {
                return ReachedCluster::Own;
            }
            reached = ReachedCluster::Other { address: node.address };
        }
        reached
    }

    fn other_cluster(&self, address: &str) -> Error {
        let text = format!(
            "this directory is node {} of one cluster, but --join reaches another cluster at {address}. First find \
             out which of the two has your data. To stay in this cluster, stop the node at {address}, or remove it \
             from --join. To join that cluster, save the data of this node with `pentad export`, and start with an \
             empty directory",
            self.node.me.now().node_id
        );
        Error::new(ErrorKind::Mismatch, text)
    }
}
