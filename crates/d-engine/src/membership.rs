//! The members of the cluster, once and as a stream.
//!
//! Invariant: on one node, the index of a snapshot grows exactly when its voters or learners change.

use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, stream};
use pentad_keyspace::At;
use pentad_protocol::wire::{MemberStatus, MembersResponse};
use pentad_protocol::{Caller as _, Failure};
use pentad_server::{Gateway, Guest};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::wire::{ClusterMembership, MembershipSnapshot, NodeMeta};

/// How often a stream checks for a change.
const POLL: Duration = Duration::from_millis(500);
/// How long the leader may take to confirm itself. By default a client has five seconds for all endpoints.
const CONFIRMATION_MAX: Duration = Duration::from_secs(1);

/// The last observation of the members. An observation asks the other nodes, so all clients share it.
#[derive(Debug, Default)]
pub(crate) struct Membership {
    last: Mutex<Option<Observation>>,
}

#[derive(Clone, Debug)]
struct Observation {
    time: Instant,
    response: MembersResponse,
    snapshot: MembershipSnapshot,
}

impl Membership {
    /// An observation that ended at most `age_max` before this call.
    async fn observe(&self, caller: &Guest, age_max: Duration) -> Result<Observation, Failure> {
        let asked = Instant::now();
        let mut last = self.last.lock().await;
        if let Some(recent) = last.as_ref().filter(|last| last.time + age_max > asked) {
            return Ok(recent.clone());
        }
        let response = caller.members().await?;
        let mut voters = Vec::new();
        let mut learners = Vec::new();
        for member in &response.members {
            if member.status() == MemberStatus::Active {
                voters.push(member.id);
            } else {
                learners.push(member.id);
            }
        }
        let mut snapshot = last.take().map(|last| last.snapshot).unwrap_or_default();
        if snapshot.voters != voters || snapshot.learners != learners {
            let committed_index =
                caller.complete_status().committed_index.unwrap_or(0).max(snapshot.committed_index + 1);
            snapshot = MembershipSnapshot { voters, learners, committed_index };
        }
        Ok(last.insert(Observation { time: Instant::now(), response, snapshot }).clone())
    }

    /// The members, all at `address`. A node that is cut off names no leader, so that the client tries its
    /// next endpoint.
    pub(crate) async fn metadata(&self, caller: &Guest, address: &str) -> Result<ClusterMembership, Failure> {
        let keys = caller.keyspace();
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

    /// The current snapshot, then one for each observed change, as long as the token is valid.
    pub(crate) fn watch(
        self: Arc<Self>,
        gateway: Gateway,
        token: Option<String>,
    ) -> impl Stream<Item = Result<MembershipSnapshot, Failure>> {
        stream::try_unfold(None, move |sent_index| {
            let membership = Arc::clone(&self);
            let gateway = gateway.clone();
            let token = token.clone();
            async move {
                loop {
                    let caller = gateway.admit(token.as_deref()).await?;
                    let snapshot = membership.observe(&caller, POLL).await?.snapshot;
                    let index = Some(snapshot.committed_index);
                    if index != sent_index {
                        return Ok(Some((snapshot, index)));
                    }
                    sleep(POLL).await;
                }
            }
        })
    }
}
