//! The calls of the service `Cluster`: answered by this node, or forwarded to the leader once.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use pentad_client::{Failure, wire::complete as wire};
use tonic::{Request, Status};

use crate::error::{Error, ErrorKind, Result};
use crate::node::{Shared, VERSIONS, combine_health, judge};
use crate::peers;
use crate::raft::Group;
use crate::seams;

/// The header that marks a change forwarded by another node.
pub(super) const PASSED_ON: &str = "pentad-passed-on";
/// How many leaders are tried, one after the other.
const LEADERS_MAX: usize = 4;
/// How long a member may take to report its status.
const STATUS_MAX: Duration = Duration::from_millis(700);
/// How long to wait for a leader.
const LEADER_MAX: Duration = Duration::from_secs(5);
/// The pause before the leader is looked up again.
const AGAIN: Duration = Duration::from_millis(300);
/// How long a snapshot may take.
const SNAPSHOT_MAX: Duration = Duration::from_secs(60);

/// A change that only the leader can make: how this node makes it, and how another node is asked.
macro_rules! asked {
    ($name:ident, $request:ty => $response:ty, $method:ident, $here:ident) => {
        pub(crate) async fn $name(
            self: &Arc<Self>,
            message: $request,
            may_pass_on: bool,
        ) -> Result<$response> {
            let mut answer = self.$here(message.clone()).await;
            // The leadership may move in the meantime. It always does when the leader is to be removed.
            for _ in 0..LEADERS_MAX {
                let error = match answer {
                    Err(error) if error.kind() == ErrorKind::NotLeader && may_pass_on => error,
                    answer => return answer,
                };
                let hint = error.leader().map(|(id, address)| (id, address.to_owned()));
                let hint = match hint {
                    Some(hint) => Some(hint),
                    None => self.leader(LEADER_MAX).await?.map(|leader| (leader.id, leader.address)),
                };
                let Some((id, address)) = hint else {
                    return Err(error);
                };
                // By id too, because a restored node leads before the members know its address.
                if id == self.me.now().node_id || address == self.me.now().address {
                    answer = self.$here(message.clone()).await;
                    continue;
                }
                let mut client = peers::cluster_client(self.channel(&address)?);
                let mut request = Request::new(message.clone());
                request.metadata_mut().insert(PASSED_ON, tonic::metadata::MetadataValue::from_static("1"));
                let told = client.$method(request).await;
                answer = told.map(tonic::Response::into_inner).map_err(|status| not_made(&address, status));
                if answer
                    .as_ref()
                    .is_err_and(|error| error.kind() == ErrorKind::NotLeader && error.leader().is_none())
                {
                    // Another node may become the leader soon.
                    seams::sleep(AGAIN).await;
                }
            }
            answer
        }
    };
}

/// Explains why the probable leader at `address` has not made a change. If the connection broke, the outcome
/// is unknown.
fn not_made(address: &str, status: Status) -> Error {
    let is_its_word = !status.details().is_empty();
    let failure = Failure::of_change(status);
    if is_its_word || failure.outcome_unknown {
        return failure.into();
    }
    let text = format!("the node at {address}, which led until now, does not answer: {}", failure.message);
    Error::new(ErrorKind::NotLeader, text)
}

impl Shared {
    asked!(ask_join, wire::JoinRequest => wire::JoinResponse, join, join_here);
    asked!(ask_add, wire::AddLearnerRequest => wire::MembersResponse, add_learner, add_here);
    asked!(ask_promote, wire::PromoteRequest => wire::MembersResponse, promote, promote_here);
    asked!(ask_remove, wire::RemoveRequest => wire::MembersResponse, remove, remove_here);
    asked!(
        ask_transfer,
        wire::TransferLeadershipRequest => wire::TransferLeadershipResponse,
        transfer_leadership,
        transfer_here
    );

    async fn join_here(self: &Arc<Self>, request: wire::JoinRequest) -> Result<wire::JoinResponse> {
        let unnamed = || Error::new(ErrorKind::InvalidInput, "the node that wants to join is not named");
        self.let_in(request.node.ok_or_else(unnamed)?, request.level, request.becomes_voter).await
    }

    async fn add_here(self: &Arc<Self>, request: wire::AddLearnerRequest) -> Result<wire::MembersResponse> {
        self.add(&request.address, request.becomes_voter).await?;
        self.members().await
    }

    async fn promote_here(self: &Arc<Self>, request: wire::PromoteRequest) -> Result<wire::MembersResponse> {
        self.promote(request.id).await?;
        self.members().await
    }

    async fn remove_here(self: &Arc<Self>, request: wire::RemoveRequest) -> Result<wire::MembersResponse> {
        self.remove(request.id).await?;
        self.members().await
    }

    async fn transfer_here(
        self: &Arc<Self>,
        request: wire::TransferLeadershipRequest,
    ) -> Result<wire::TransferLeadershipResponse> {
        let leader = self.transfer(request.to).await?;
        Ok(wire::TransferLeadershipResponse { leader: Some(leader) })
    }

    /// The present status of the node, including its view of the cluster.
    pub(crate) fn status(&self) -> wire::StatusResponse {
        let me = self.me.now();
        let status = wire::StatusResponse {
            node: Some(me.to_wire()),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            protocol_versions: VERSIONS.to_vec(),
            ..wire::StatusResponse::default()
        };
        let Ok(group) = self.group() else {
            return status;
        };
        let state = group.state();
        let store = group.view().store();
        let leader = state.leader_hint();
        wire::StatusResponse {
            role: state.role.into(),
            term: state.term,
            leader_id: leader.as_ref().map(|leader| leader.id),
            leader_address: leader.map(|leader| leader.address).unwrap_or_default(),
            last_log_index: state.last_log,
            committed_index: state.committed,
            applied_index: state.applied,
            snapshot_index: state.snapshot,
            purged_index: state.purged,
            applied_sequence: store.sequence().0,
            live_keys: store.len(),
            confirmed_ms_ago: state.confirmed.map(|ago| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)),
            is_member: state.member(me.node_id).is_some(),
            snapshots_installed: group.view().progress().installs,
            puts_refused: self.refuses_puts(&group, &state).unwrap_or_default(),
            disk_free_bytes: Some(group.room().free_bytes()),
            replica: store.incarnation().to_vec().into(),
            differing: self.differences.nodes(),
            health: self.member_health(&state),
            why_no_commits: self.why_no_commits(&state).unwrap_or_default(),
            former_cluster_ids: group.former_clusters(),
            ..status
        }
    }

    /// The status of a member; `None` if it does not answer in time.
    pub(crate) async fn status_of(
        &self,
        group: &Group,
        info: &wire::MemberInfo,
    ) -> Option<wire::StatusResponse> {
        if info.id == self.me.now().node_id {
            return Some(self.status());
        }
        let address = group.addresses().now(info.id, &info.address);
        let mut client = peers::cluster_client(self.channel(&address).ok()?);
        let status =
            seams::timeout(STATUS_MAX, client.status(wire::StatusRequest {})).await.ok()?.ok()?.into_inner();
        status.node.as_ref().is_some_and(|node| node.store_id == info.store_id).then_some(status)
    }

    /// The present members. Asks each of the others for its status.
    pub(crate) async fn members(&self) -> Result<wire::MembersResponse> {
        Ok(self.members_and_answers().await?.0)
    }

    /// The same, with the status of each member in the same order.
    pub(crate) async fn members_and_answers(
        &self,
    ) -> Result<(wire::MembersResponse, Vec<Option<wire::StatusResponse>>)> {
        let group = self.group()?;
        let state = group.state();
        let me = self.me.now();
        let asked = state.members.iter().map(|member| self.status_of(&group, &member.info));
        let told = join_all(asked).await;
        let writability = judge(&state, &told);
        let members = state.members.iter().zip(&told).map(|(member, status)| {
            let role = match (status, member.is_voter) {
                (_, false) => wire::Role::Learner,
                _ if state.leader == Some(member.info.id) => wire::Role::Leader,
                (Some(status), true) if status.role() == wire::Role::Candidate => wire::Role::Candidate,
                (_, true) => wire::Role::Follower,
            };
            let kind = match (member.is_voter, member.info.becomes_voter) {
                (true, _) => wire::MemberStatus::Active,
                (false, true) => wire::MemberStatus::Promotable,
                (false, false) => wire::MemberStatus::ReadOnly,
            };
            wire::Member {
                id: member.info.id,
                address: group.addresses().now(member.info.id, &member.info.address),
                role: role.into(),
                status: kind.into(),
                matched_index: member.matched,
                applied_index: status.as_ref().and_then(|status| status.applied_index),
                reachable: status.is_some(),
            }
        });
        let members = wire::MembersResponse {
            members: members.collect(),
            leader_id: state.leader,
            cluster_id: me.cluster_id.clone(),
            writability: Some(writability),
            health: combine_health(&state, &told),
        };
        Ok((members, told))
    }

    /// Takes a snapshot on this node and returns its log index.
    pub(crate) async fn snapshot(&self) -> Result<Option<u64>> {
        let group = self.group()?;
        let Some(applied) = group.state().applied else {
            return Ok(None);
        };
        let taken = async {
            group.snapshot().await?;
            Ok(group.wait_for(SNAPSHOT_MAX, |state| state.snapshot >= Some(applied)).await)
        };
        match seams::timeout(SNAPSHOT_MAX, taken).await {
            Ok(Ok(Some(state))) => Ok(state.snapshot),
            Ok(Err(error)) => Err(error),
            Ok(Ok(None)) | Err(_) => {
                let text = "no snapshot was taken yet; it may wait for a compaction, or the log of the node says why";
                Err(Error::new(ErrorKind::TimedOut, text))
            }
        }
    }

    /// Transfers the leadership and leaves the group. The node keeps serving until then: the next leader
    /// needs its vote, has to announce itself here, and may not have a connection to this node yet.
    pub(crate) async fn stop(self: &Arc<Self>, limit: Duration) {
        let Ok(group) = self.group() else {
            self.begin_closing();
            return;
        };
        let state = group.state();
        let has_others = state.members.iter().filter(|member| member.is_voter).count() > 1;
        if state.is_leader() && has_others {
            match seams::timeout(limit, self.transfer(None)).await {
                Ok(Ok(leader)) => tracing::info!(node = leader.id, "another node leads now"),
                Ok(Err(error)) => {
                    tracing::warn!(%error, "the node stops while it leads; the others elect a leader")
                }
                Err(_) => tracing::warn!("the lead did not pass on in time; the others elect a leader"),
            }
        }
        self.begin_closing();
        group.stop().await;
    }
}
