//! The status and the members of a node that serves a bucket. The writer appears as the leader, a standby as a
//! follower, and a read-only server as a learner. Sequences take the place of log indexes.

use futures_util::future::join_all;
use pentad_client::wire::complete::{self as wire, Role};

use crate::bucket::BucketServer;
use crate::state::Shared;

pub(super) fn status(server: &BucketServer, status: wire::StatusResponse) -> wire::StatusResponse {
    let (leader, sequence) = (server.leader(), server.sequence());
    let role = match server.writer() {
        Some(_) => Role::Leader,
        None if server.is_read_only => Role::Learner,
        None => Role::Follower,
    };
    wire::StatusResponse {
        role: role.into(),
        leader_id: leader.as_ref().map(|leader| leader.id),
        leader_address: leader.map(|leader| leader.address).unwrap_or_default(),
        last_log_index: Some(sequence),
        committed_index: Some(sequence),
        applied_index: Some(sequence),
        applied_sequence: sequence,
        live_keys: server.status.load().entries,
        is_member: true,
        serves_bucket: true,
        ..status
    }
}

impl Shared {
    pub(super) async fn servers_of(
        &self,
        server: &BucketServer,
    ) -> (wire::MembersResponse, Vec<Option<wire::StatusResponse>>) {
        let (mut members, mut health) = (server.members.load().to_vec(), Vec::new());
        let statuses =
            join_all(members.iter().map(|member| self.status_at(member.id, &member.address))).await;
        for (member, status) in members.iter_mut().zip(&statuses) {
            (member.reachable, member.applied_index) =
                (status.is_some(), status.as_ref().and_then(|it| it.applied_index));
            let version = status.as_ref().map(|it| it.version.clone()).unwrap_or_default();
            health.push(wire::MemberHealth { id: member.id, version, ..Default::default() });
        }
        let is_writable = statuses.iter().flatten().any(|status| status.role() == Role::Leader);
        let why_not =
            if is_writable { "" } else { "no server is the writer of the bucket at the moment" }.to_owned();
        let writability = Some(wire::Writability { is_writable, why_not, ..Default::default() });
        let (leader_id, cluster_id) =
            (server.leader().map(|leader| leader.id), self.me.now().cluster_id.clone());
        (wire::MembersResponse { members, leader_id, cluster_id, writability, health }, statuses)
    }
}
