//! etcd's Cluster, Maintenance and Auth services: the list of members, the status of a node, and
//! authentication.
//!
//! `Session`, the state of one connection, implements each service. Most calls begin with `self.caller`,
//! which checks the token of the request and returns the authenticated client. `self.member` is this node,
//! which can ask the other members of the cluster.

use futures_util::future::join_all;
use pentad_protocol::wire::Role;
use tonic::{Request, Response, Status};

use crate::errors;
use crate::session::{Session, header_now, is_undecided};
use crate::wire::alarm_request::AlarmAction;
use crate::wire::{
    AlarmMember, AlarmRequest, AlarmResponse, AuthStatusRequest, AuthStatusResponse, AuthenticateRequest,
    AuthenticateResponse, DefragmentRequest, DefragmentResponse, Member, MemberListRequest,
    MemberListResponse, SnapshotRequest, SnapshotResponse, StatusRequest, StatusResponse, auth_server::Auth,
    cluster_server::Cluster, maintenance_server::Maintenance,
};

/// The etcd version that this server emulates. From this version on, Kubernetes relies on the progress
/// requests of watches.
pub(crate) const ETCD_VERSION: &str = "3.5.13";
/// etcd's `AlarmType::NOSPACE`.
const NO_SPACE: i32 = 1;

#[tonic::async_trait]
impl Cluster for Session {
    async fn member_list(
        &self,
        request: Request<MemberListRequest>,
    ) -> Result<Response<MemberListResponse>, Status> {
        let caller = self.caller(&request).await?;
        let members = caller.members().await.map_err(errors::of)?.members;
        // Each member is asked for its client URL, all at the same time.
        let descriptions = members.into_iter().map(|member| async move {
            Member {
                id: member.id.into(),
                name: format!("node-{}", member.id),
                is_learner: member.role() == Role::Learner,
                peer_ur_ls: vec![self.member.url(&member.address)],
                client_ur_ls: Vec::from_iter(self.member.client_url(member.id, &member.address).await),
            }
        });
        Ok(Response::new(MemberListResponse {
            header: header_now(&caller),
            members: join_all(descriptions).await,
        }))
    }
}

#[tonic::async_trait]
impl Maintenance for Session {
    type SnapshotStream = tokio_stream::Empty<Result<SnapshotResponse, Status>>;

    /// An etcd snapshot file cannot represent a node's data.
    async fn snapshot(&self, _: Request<SnapshotRequest>) -> Result<Response<Self::SnapshotStream>, Status> {
        Err(Status::unimplemented(
            "etcd snapshots are not supported: `pentad --endpoints … backup DIR` takes a backup of the \
             cluster",
        ))
    }

    async fn alarm(&self, request: Request<AlarmRequest>) -> Result<Response<AlarmResponse>, Status> {
        let caller = self.caller(&request).await?;
        if request.get_ref().action() == AlarmAction::Activate {
            return Err(Status::unimplemented("a node of Pentad has no alarms to activate"));
        }
        // An alarm ends by itself when its cause does, so a request to deactivate changes nothing.
        let mut alarms = Vec::new();
        if request.get_ref().action() == AlarmAction::Get {
            let members = caller.members().await.map_err(errors::of)?.members;
            let ids = members.iter().filter(|member| member.reachable).map(|member| member.id);
            let checks = ids.map(|id| async move {
                let is_full = self.member.is_full(id).await;
                is_full.then_some(AlarmMember { member_id: id.into(), alarm: NO_SPACE })
            });
            alarms.extend(join_all(checks).await.into_iter().flatten());
        }
        Ok(Response::new(AlarmResponse { header: header_now(&caller), alarms }))
    }

    async fn status(&self, request: Request<StatusRequest>) -> Result<Response<StatusResponse>, Status> {
        let caller = self.caller(&request).await?;
        let status = caller.status();
        // The call counts towards the rate of the token, which must be valid for the store's own keyspace.
        // That keyspace has the empty name.
        caller.may_call().map_err(errors::of)?;
        caller.may_use("").map_err(errors::of)?;
        let stats = caller.report().map_err(errors::of)?;
        // A token that is limited to some keys must not learn the size of the whole store.
        let shows_sizes = caller.covers_all_keys();
        let shown_size = |bytes: u64| if shows_sizes { i64::try_from(bytes).unwrap_or(i64::MAX) } else { 0 };
        // `puts_refused` is the reason why this node, as the leader, refuses puts. It is empty otherwise.
        let problems =
            if status.puts_refused.is_empty() { Vec::new() } else { vec![status.puts_refused.clone()] };
        Ok(Response::new(StatusResponse {
            header: header_now(&caller),
            version: ETCD_VERSION.to_owned(),
            db_size: shown_size(stats.disk_bytes),
            db_size_in_use: shown_size(stats.live_bytes),
            leader: status.leader_id.unwrap_or(0).into(),
            raft_index: status.committed_index.unwrap_or(0),
            raft_term: status.term,
            raft_applied_index: status.applied_index.unwrap_or(0),
            errors: problems,
            is_learner: status.role() == Role::Learner,
        }))
    }

    /// Succeeds without doing anything, because compaction runs automatically.
    async fn defragment(
        &self,
        request: Request<DefragmentRequest>,
    ) -> Result<Response<DefragmentResponse>, Status> {
        let caller = self.caller(&request).await?;
        Ok(Response::new(DefragmentResponse { header: header_now(&caller) }))
    }
}

#[tonic::async_trait]
impl Auth for Session {
    /// Accepts a token of Pentad as the password, and returns it as the etcd token. The user name is ignored.
    async fn authenticate(
        &self,
        request: Request<AuthenticateRequest>,
    ) -> Result<Response<AuthenticateResponse>, Status> {
        if !self.gateway.needs_token() {
            return Err(Status::failed_precondition("etcdserver: authentication is not enabled"));
        }
        let token = request.into_inner().password;
        match self.gateway.admit(Some(&token)).await {
            Ok(caller) => Ok(Response::new(AuthenticateResponse { header: header_now(&caller), token })),
            // The node could not check the token. Clients give up after a refusal, but not after an outage.
            Err(failure) if is_undecided(failure.kind()) => Err(errors::no_leader()),
            Err(_) => Err(Status::invalid_argument(
                "etcdserver: authentication failed, invalid user ID or password",
            )),
        }
    }

    async fn auth_status(
        &self,
        request: Request<AuthStatusRequest>,
    ) -> Result<Response<AuthStatusResponse>, Status> {
        let caller = self.caller(&request).await?;
        let enabled = self.gateway.needs_token();
        Ok(Response::new(AuthStatusResponse { header: header_now(&caller), enabled, auth_revision: 1 }))
    }
}
