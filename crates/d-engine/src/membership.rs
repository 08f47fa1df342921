//! Tells d-engine's clients the members of the cluster: once (`metadata`), or as a stream of changes
//! (`watch`).
//!
//! Both take the members from an *observation*, for which this node asks the other nodes. A stream polls for
//! a new observation twice per second, and all clients share the last one.
//!
//! d-engine calls the ids of the voters and the learners a *snapshot*, which has nothing to do with Raft's
//! snapshots. Its `committed_index` serves as its version.
//!
//! Invariant: on one node, the index of a snapshot grows exactly when its voters or learners change.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use pentad_keyspace::At;
use pentad_protocol::Failure;
use pentad_protocol::wire::{MemberStatus, MembersResponse};
use pentad_server::{Gateway, Guest};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::wire::{ClusterMembership, MembershipSnapshot, NodeMeta};

/// How often a stream checks for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the leader may take to confirm that it still leads. By default a client has five seconds for all
/// endpoints.
const CONFIRMATION_MAX: Duration = Duration::from_secs(1);

/// Observes the members for all connections.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    /// The lock is held during an observation, so that concurrent callers wait for it and share it.
    last: Mutex<Option<Observation>>,
}

#[derive(Clone, Debug)]
struct Observation {
    /// When the observation ended.
    time: Instant,
    /// The members as Pentad reports them.
    response: MembersResponse,
    /// The members in d-engine's form.
    snapshot: MembershipSnapshot,
}

/// The snapshot for the members in `response`. It is `previous` if the voters and the learners are the same.
fn next_snapshot(
    previous: MembershipSnapshot,
    response: &MembersResponse,
    caller: &Guest,
) -> MembershipSnapshot {
    let mut voters = Vec::new();
    let mut learners = Vec::new();
    for member in &response.members {
        if member.status() == MemberStatus::Active {
            voters.push(member.id);
        } else {
            learners.push(member.id);
        }
    }
    if previous.voters == voters && previous.learners == learners {
        return previous;
    }
    // The index must grow, even if this node has not yet seen the change committed.
    let node_index = caller.status().committed_index.unwrap_or(0);
    let committed_index = node_index.max(previous.committed_index + 1);
    MembershipSnapshot { voters, learners, committed_index }
}

impl Membership {
    /// Returns the last observation if it ended at most `age_max` before this call, or later. Otherwise makes
    /// a new one.
    async fn observe(&self, caller: &Guest, age_max: Duration) -> Result<Observation, Failure> {
        let called_at = Instant::now();
        let mut last = self.last.lock().await;
        if let Some(recent) = last.as_ref().filter(|last| last.time + age_max > called_at) {
            return Ok(recent.clone());
        }
        let response = caller.members().await?;
        let previous = last.take().map(|last| last.snapshot).unwrap_or_default();
        let snapshot = next_snapshot(previous, &response, caller);
        Ok(last.insert(Observation { time: Instant::now(), response, snapshot }).clone())
    }

    /// The members and the leader. Every member gets `address`, which the client has dialled, because each
    /// node forwards calls to the leader.
    ///
    /// A node that is cut off names no leader, so that the client tries its next endpoint.
    pub(crate) async fn metadata(&self, caller: &Guest, address: &str) -> Result<ClusterMembership, Failure> {
        let keys = caller.keyspace();
        // A view of the present is a linearizable read, so it succeeds only if a leader confirms it.
        let (confirmation, observation) =
            tokio::join!(timeout(CONFIRMATION_MAX, keys.view(At::NOW)), self.observe(caller, Duration::ZERO));
        let Observation { response, snapshot, .. } = observation?;
        let is_confirmed = matches!(confirmation, Ok(Ok(_)));
        let nodes = response.members.iter().map(|member| NodeMeta {
            id: member.id,
            address: address.to_owned(),
            role: member.role,
            status: member.status,
        });
        Ok(ClusterMembership {
            version: snapshot.committed_index,
            nodes: nodes.collect(),
            current_leader_id: if is_confirmed { response.leader_id } else { None },
        })
    }

    /// Sends the current snapshot, and then one for each observed change. Each poll checks the token again,
    /// so the stream ends with an error when the token is no longer valid.
    pub(crate) fn watch(
        self: Arc<Self>,
        gateway: Gateway,
        token: Option<String>,
    ) -> impl Stream<Item = Result<MembershipSnapshot, Failure>> {
        // The state of the stream is the index of the last snapshot that it has sent.
        stream::try_unfold(None, move |sent_index| {
            let membership = Arc::clone(&self);
            let gateway = gateway.clone();
            let token = token.clone();
            async move {
                loop {
                    let caller = gateway.admit(token.as_deref()).await?;
                    let snapshot = membership.observe(&caller, POLL_INTERVAL).await?.snapshot;
                    let index = Some(snapshot.committed_index);
                    if index != sent_index {
                        return Ok(Some((snapshot, index)));
                    }
                    sleep(POLL_INTERVAL).await;
                }
            }
        })
    }
}
