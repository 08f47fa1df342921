//! The entry points for membership requests: the `ask_…` methods, which the gRPC service and `Node` call.
//!
//! Only the leader can change the members, but any node accepts the request:
//!
//! 1. The node tries the change itself, with the matching `…_here` method.
//! 2. If that fails with `NotLeader`, the node sends the request to the leader, marked with a header.
//! 3. If the leadership has moved in the meantime, the node repeats step 2 a few times.
//!
//! A bootstrap is not forwarded, because it creates the cluster and so has no leader yet.
//!
//! Invariant: a node never forwards a request that another node has forwarded to it.

use std::sync::Arc;
use std::time::Duration;

use pentad_protocol::Failure;
use pentad_protocol::wire;
use tonic::{Request, Status};

use super::Membership;
use super::changes::Promotion;
use crate::error::{Error, ErrorKind, Result};
use crate::raft::check_version;
use crate::{env, peers};

/// The header that marks a change forwarded by another node.
pub(crate) const FORWARDED: &str = "pentad-passed-on";
/// How often a request is repeated after a `NotLeader` error.
const LEADERS_MAX: usize = 4;
/// How long to wait for a leader.
const LEADER_WAIT_MAX: Duration = Duration::from_secs(5);
/// The pause before the leader is looked up again.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// Whether a node that is not the leader may pass a change on.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Forwarding {
    Allowed,
    /// Another node has already forwarded the change to this node.
    Forbidden,
}

/// Defines the method `$name`, which takes a `$request` and returns a `$response`. It tries the change on
/// this node with the method `$here`, and sends it to the leader with the gRPC method `$method` if another
/// node leads.
macro_rules! leader_call {
    ($name:ident, $request:ty => $response:ty, $method:ident, $here:ident) => {
        pub(crate) async fn $name(
            self: &Arc<Self>,
            message: $request,
            forwarding: Forwarding,
        ) -> Result<$response> {
            let may_forward = forwarding == Forwarding::Allowed;
            let mut answer = self.$here(message.clone()).await;
            // The leadership may move in the meantime. It always does when the leader is to be removed.
            for _ in 0..LEADERS_MAX {
                let error = match answer {
                    Err(error) if error.kind() == ErrorKind::NotLeader && may_forward => error,
                    answer => return answer,
                };
                let Some(wire::LeaderHint { id, address }) = self.probable_leader(&error).await? else {
                    return Err(error);
                };
                // This node may have become the leader. The id is compared too, because a restored node leads
                // before the membership has its address.
                let is_this_node = id == self.node.me.now().node_id || address == self.node.me.now().address;
                if is_this_node {
                    answer = self.$here(message.clone()).await;
                    continue;
                }
                let mut client = peers::cluster_client(self.node.channel(&address)?);
                let response = client.$method(forwarded_request(message.clone())).await;
                answer = response
                    .map(tonic::Response::into_inner)
                    .map_err(|status| forwarding_error(&address, status));
                if answer.as_ref().is_err_and(names_no_leader) {
                    // Another node may become the leader soon.
                    env::sleep(RETRY_DELAY).await;
                }
            }
            answer
        }
    };
}

/// The request with `message`, marked so that its receiver does not forward it again.
fn forwarded_request<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(FORWARDED, tonic::metadata::MetadataValue::from_static("1"));
    request
}

/// Whether the asked node does not lead, and knows no leader either.
fn names_no_leader(error: &Error) -> bool {
    error.kind() == ErrorKind::NotLeader && error.leader().is_none()
}

/// Converts the failure of a request that was forwarded to the probable leader at `address`.
///
/// An error of that node, or a connection that broke with an unknown outcome, goes to the caller. If the
/// request never arrived, the result is `NotLeader`, so that the request is repeated.
fn forwarding_error(address: &str, status: Status) -> Error {
    // A node attaches details to its errors. The transport attaches none.
    let is_from_node = !status.details().is_empty();
    let failure = Failure::of_change(status);
    if is_from_node || failure.outcome_unknown {
        return failure.into();
    }
    let text = format!("the last leader, at {address}, does not answer: {}", failure.message);
    Error::new(ErrorKind::NotLeader, text)
}

impl Membership {
    leader_call!(ask_join, wire::JoinRequest => wire::JoinResponse, join, join_here);
    leader_call!(ask_add, wire::AddLearnerRequest => wire::MembersResponse, add_learner, add_here);
    leader_call!(ask_promote, wire::PromoteRequest => wire::MembersResponse, promote, promote_here);
    leader_call!(ask_remove, wire::RemoveRequest => wire::MembersResponse, remove, remove_here);
    leader_call!(
        ask_transfer,
        wire::TransferLeadershipRequest => wire::TransferLeadershipResponse,
        transfer_leadership,
        transfer_here
    );

    /// The leader that `error` names, or else the leader that this node knows after a wait.
    async fn probable_leader(&self, error: &Error) -> Result<Option<wire::LeaderHint>> {
        match error.leader() {
            Some((id, address)) => Ok(Some(wire::LeaderHint { id, address: address.to_owned() })),
            None => self.node.leader(LEADER_WAIT_MAX).await,
        }
    }

    /// Founds a cluster of the nodes that `request` names, and returns its members.
    pub(crate) async fn ask_bootstrap(
        self: &Arc<Self>,
        request: wire::BootstrapRequest,
    ) -> Result<wire::MembersResponse> {
        self.bootstrap(&request.addresses).await?;
        self.health.members().await
    }

    async fn join_here(self: &Arc<Self>, request: wire::JoinRequest) -> Result<wire::JoinResponse> {
        // A joining node gives up for good after some kinds of error. A failure of this node must not have
        // that effect, so it is reported as `Unavailable`.
        if let Err(failure) = self.node.host.check_not_failed() {
            return Err(Error::new(
                ErrorKind::Unavailable,
                format!("this node has failed: {}", failure.message),
            ));
        }
        let unnamed = || Error::new(ErrorKind::InvalidInput, "the request does not name the joining node");
        let node = request.node.ok_or_else(unnamed)?;
        check_version(format_args!("the node at {}", node.address), request.level)?;
        self.admit_node(node, request.level, Promotion::from_wire(request.becomes_voter)).await
    }

    async fn add_here(self: &Arc<Self>, request: wire::AddLearnerRequest) -> Result<wire::MembersResponse> {
        self.add(&request.address, Promotion::from_wire(request.becomes_voter)).await?;
        self.health.members().await
    }

    async fn promote_here(self: &Arc<Self>, request: wire::PromoteRequest) -> Result<wire::MembersResponse> {
        self.promote(request.id).await?;
        self.health.members().await
    }

    async fn remove_here(self: &Arc<Self>, request: wire::RemoveRequest) -> Result<wire::MembersResponse> {
        self.remove(request.id).await?;
        self.health.members().await
    }

    async fn transfer_here(
        self: &Arc<Self>,
        request: wire::TransferLeadershipRequest,
    ) -> Result<wire::TransferLeadershipResponse> {
        let leader = self.transfer(request.to).await?;
        Ok(wire::TransferLeadershipResponse { leader: Some(leader) })
    }
}
