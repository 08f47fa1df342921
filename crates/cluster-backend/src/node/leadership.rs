//! The id of a node and its leader. The methods of `Node` here are named like those of d-engine's
//! `EmbeddedEngine`.
//!
//! `LeaderSource` finds the present leader: in the Raft group, or in the status if the node serves a bucket.
//! Each call of `leader_change_notifier` starts a `Notifier`, a task that copies the leader into a watch
//! channel. The task wakes when the group reports another leader, and otherwise every 100 ms.
//!
//! Invariant: a notifier does not keep its node running. When the node ends, the notifier reports no leader
//! and closes its channel.

use std::sync::Arc;
use std::time::Duration;

use pentad_server::Guest;
use pentad_server::host::Host;
use tokio::sync::watch;

use super::handle::Node;
use crate::env;
use crate::raft::State;
use crate::state::NodeState;

/// The pause between two checks for the changes that no Raft group announces, such as a new writer of a
/// bucket.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The leader that a node knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LeaderInfo {
    /// The [id](Node::node_id) of the leader.
    pub leader_id: u32,
    /// The Raft term in which it leads; 0 for the writer of a bucket.
    pub term: u64,
}

impl Node {
    /// The id of this node among the members. A node that joins a cluster has the id 0 until it is admitted.
    pub fn node_id(&self) -> u32 {
        let (identity, _) = self.server().owner().node_and_term();
        identity.node_id
    }

    /// Whether this node leads, to its own knowledge. Every node accepts writes, so they need no such check.
    ///
    /// This is not a lock: a leader that is cut off does not know that it has been replaced. Guard work that
    /// must happen only once with a conditional write.
    pub fn is_leader(&self) -> bool {
        LeaderSource::of(self).leader().is_some_and(|leader| leader.leader_id == self.node_id())
    }

    /// Reports the leader and its changes; `None` while this node knows no leader.
    ///
    /// A leader that is already known counts as the first change. A slow receiver sees only the newest value.
    /// When the node stops or fails, the value becomes `None` and the channel closes. The receiver needs no
    /// runtime. Copy the value out before you wait for anything, because a borrow blocks the thread that
    /// reports the next change.
    ///
    /// ```no_run
    /// # async fn example(node: pentad_cluster_backend::Node) {
    /// let mut leader = node.leader_change_notifier();
    /// while leader.changed().await.is_ok() {
    ///     match *leader.borrow_and_update() {
    ///         Some(info) => println!("node {} leads in term {}", info.leader_id, info.term),
    ///         None => println!("there is no leader"),
    ///     }
    /// }
    /// # }
    /// ```
    pub fn leader_change_notifier(&self) -> watch::Receiver<Option<LeaderInfo>> {
        let (sender, receiver) = watch::channel(None);
        let notifier = Notifier { source: LeaderSource::of(self), sender };
        notifier.publish(notifier.source.leader());
        self.server().host().runtime.spawn(notifier.run());
        receiver
    }
}

/// The parts of a node that know its leader. Unlike a `Node`, they do not keep the node running.
struct LeaderSource {
    /// Knows whether the node is closing or has failed.
    host: Arc<Host>,
    /// The client inside this process. Its status names the writer of a bucket.
    owner: Guest,
    /// `None` in the server of a bucket.
    node: Option<Arc<NodeState>>,
}

impl LeaderSource {
    fn of(node: &Node) -> Self {
        Self {
            host: Arc::clone(node.server().host()),
            owner: node.server().owner().clone(),
            node: node.raft().ok().map(|raft| Arc::clone(&raft.node)),
        }
    }

    /// The present leader. `None` if none is known, or if this node is closing, has failed or was removed.
    fn leader(&self) -> Option<LeaderInfo> {
        if self.host.is_closing() {
            return None;
        }
        let Some(node) = &self.node else {
            // A bucket has no Raft group. Its writer counts as the leader.
            let leader_id = self.owner.status().leader_id?;
            return Some(LeaderInfo { leader_id, term: 0 });
        };
        node.check_not_removed().ok()?;
        leader_in(&node.group().ok()?.state())
    }

    /// A future that completes when the group names another leader than at this call. It watches the group
    /// for `CHECK_INTERVAL`. After that time, or without a running group, it never completes.
    fn leader_change(&self) -> impl Future<Output = ()> + use<> {
        let group = self.node.as_ref().and_then(|node| node.group().ok());
        let leader_at_call = group.as_ref().and_then(|group| leader_in(&group.state()));
        async move {
            if let Some(group) = group
                && group.wait_for(CHECK_INTERVAL, |state| leader_in(state) != leader_at_call).await.is_some()
            {
                return;
            }
            std::future::pending().await
        }
    }
}

/// The leader that `state` names. A group that has stopped has no leader.
fn leader_in(state: &State) -> Option<LeaderInfo> {
    if state.stopped.is_some() {
        return None;
    }
    Some(LeaderInfo { leader_id: state.leader?, term: state.term })
}

/// The task behind one receiver of `Node::leader_change_notifier`.
struct Notifier {
    source: LeaderSource,
    sender: watch::Sender<Option<LeaderInfo>>,
}

impl Notifier {
    /// Publishes the leader until the receivers are gone or the node has failed.
    async fn run(self) {
        loop {
            // Create the future before publishing, so that it also notices a change between these two lines.
            let leader_change = self.source.leader_change();
            self.publish(self.source.leader());
            tokio::select! {
                () = leader_change => {}
                () = env::sleep(CHECK_INTERVAL) => {}
                () = self.sender.closed() => return,
                _ = self.source.host.failed() => return,
            }
        }
    }

    /// Sends `leader`, unless the channel has that value already.
    fn publish(&self, leader: Option<LeaderInfo>) {
        if *self.sender.borrow() != leader {
            self.sender.send_replace(leader);
        }
    }
}

/// Reports that there is no leader. This also runs when the runtime of a stopping node drops the task.
impl Drop for Notifier {
    fn drop(&mut self) {
        self.publish(None);
    }
}
