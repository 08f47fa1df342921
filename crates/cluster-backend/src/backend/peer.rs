//! The gRPC service `Peer`: the calls that other nodes make to this node.
//!
//! Each method unwraps the request, hands it to the right part of the node, and wraps the answer. Most go to
//! the `Group`, this node's part in Raft, which exists once the node belongs to a cluster.
//!
//! A message between members has a `PeerHeader`, which names its sender and the receiver that the sender
//! expects. The node uses the header in two ways:
//!
//! - `Membership::note_sender` records it if another cluster takes this address for one of its members. That
//!   shows, for example, that a member has lost its directory. This works without a group too.
//! - [`Group::check`](crate::raft::Group::check) refuses a header that does not fit the membership. The group
//!   does that itself for the messages of Raft and of snapshots, and `Health` does it for `digest`. This file
//!   does it for `forward`, `relay` and `read_index`. `greet` and `invite` are exempt, because they must also
//!   reach a node without a group.
//!
//! Some answers have a field `failure`. Such a method reports a refusal there, and not as a gRPC status.
//!
//! Invariant: a message that `Group::check` refuses is not executed.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, TryFutureExt as _};
use pentad_protocol::wire;
use pentad_protocol::wire::peer_server::Peer;
use pentad_server::backend::reply_to;
use tonic::{Request, Response, Status, Streaming};

use super::RaftBackend;
use crate::env;
use crate::error::{Error, ErrorKind, error_of, status_of};
use crate::peers::VERSIONS;
use crate::raft::{Certainty, Group, Inbound, check_version};

/// How long to wait for the first message of a stream that this node will refuse.
const FIRST_MESSAGE_WAIT_MAX: Duration = Duration::from_secs(1);
/// The `expected_node_id` in the greeting of a node that does not know the id of the receiver.
const UNKNOWN_NODE_ID: u32 = 0;

impl RaftBackend {
    /// Refuses a message whose header does not fit this node or its membership.
    fn check_sender(&self, header: Option<&wire::PeerHeader>) -> Result<(), Status> {
        self.group_for(header)?.check(header).map(drop).map_err(status_of)
    }

    /// Records the sender of a message, and returns the Raft group of this node. This does not check the
    /// header.
    fn group_for(&self, header: Option<&wire::PeerHeader>) -> Result<Group, Status> {
        self.membership.note_sender(header);
        self.node.group().map_err(status_of)
    }
}

/// Refuses a greeting from a node that is too old, without a common protocol version, or for another node
/// than `own_id`.
fn check_greeting(greeting: &wire::Greeting, own_id: u32) -> Result<(), Error> {
    check_version("the calling node", greeting.level)?;
    if !greeting.versions.iter().any(|version| VERSIONS.contains(version)) {
        let text = format!("this node speaks the versions {VERSIONS:?} of the protocol between nodes");
        return Err(Error::new(ErrorKind::Mismatch, text));
    }
    if greeting.expected_node_id != UNKNOWN_NODE_ID && greeting.expected_node_id != own_id {
        let text = format!("this is node {own_id}, not {}", greeting.expected_node_id);
        return Err(Error::new(ErrorKind::Mismatch, text));
    }
    Ok(())
}

/// The stream of a peer, with its errors converted.
fn inbound<T: Send + 'static>(stream: Streaming<T>) -> Inbound<T> {
    Box::pin(stream.map(|message| message.map_err(|status| error_of(&status))))
}

#[tonic::async_trait]
impl Peer for RaftBackend {
    /// Opens every connection: both nodes say who they are and which versions they speak.
    async fn greet(&self, request: Request<wire::Greeting>) -> Result<Response<wire::Greeting>, Status> {
        let greeting = request.into_inner();
        let me = self.node.me.now();
        check_greeting(&greeting, me.node_id).map_err(status_of)?;
        if let Some(node) = &greeting.node {
            // The sender may be a member that has moved to a new address.
            self.membership.note_greeting(node);
        }
        // The seeds are the addresses that this node was told to join, if any.
        let seeds = self.membership.seeds.get();
        let answer = wire::Greeting {
            join: seeds.map(|seeds| seeds.addresses.clone()).unwrap_or_default(),
            stays_learner: seeds.is_some_and(|seeds| !seeds.becomes_voter),
            versions: VERSIONS.to_vec(),
            node: Some(me.to_wire()),
            expected_node_id: greeting.node.map_or(UNKNOWN_NODE_ID, |node| node.node_id),
            // The highest level of log commands that this version can apply.
            level: crate::raft::LEVEL,
        };
        Ok(Response::new(answer))
    }

    type AppendStream = Pin<Box<dyn Stream<Item = Result<wire::AppendResponse, Status>> + Send>>;

    /// Receives a stream of AppendEntries messages. Only its first message has a header.
    async fn append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let mut messages = inbound(request.into_inner());
        let group = match self.node.group() {
            Ok(group) => group,
            Err(error) => {
                // This node refuses the stream, but first reads its header, which names the member that the
                // sender expects at this address.
                if let Ok(Some(Ok(first))) = env::timeout(FIRST_MESSAGE_WAIT_MAX, messages.next()).await {
                    self.membership.note_sender(first.header.as_ref());
                }
                return Err(status_of(error));
            }
        };
        let membership = Arc::clone(&self.membership);
        let noted_messages = messages.inspect(move |message| {
            if let Ok(wire::AppendRequest { header: Some(header), .. }) = message {
                membership.note_sender(Some(header));
            }
        });
        let answers = group.append(Box::pin(noted_messages));
        Ok(Response::new(Box::pin(answers.map(|answer| answer.map_err(status_of)))))
    }

    async fn vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let request = request.into_inner();
        let group = self.group_for(request.header.as_ref())?;
        group.vote(request).await.map(Response::new).map_err(status_of)
    }

    async fn pre_vote(
        &self,
        request: Request<wire::VoteRequest>,
    ) -> Result<Response<wire::VoteResponse>, Status> {
        let request = request.into_inner();
        let group = self.group_for(request.header.as_ref())?;
        group.pre_vote(request).await.map(Response::new).map_err(status_of)
    }

    /// Receives a snapshot from the leader, and installs it. The receipt has this node's vote of Raft, or the
    /// failure.
    async fn snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotChunk>>,
    ) -> Result<Response<wire::SnapshotReceipt>, Status> {
        let group = self.node.group().map_err(status_of)?;
        let receipt = match group.snapshot_in(inbound(request.into_inner())).await {
            Ok(vote) => wire::SnapshotReceipt { vote: Some(vote), failure: None },
            Err(error) => {
                tracing::warn!(%error, "a snapshot was not taken over");
                wire::SnapshotReceipt { vote: None, failure: Some(error.into()) }
            }
        };
        Ok(Response::new(receipt))
    }

    /// Reports how many bytes of each file of a snapshot have arrived, so that an interrupted transfer can
    /// continue.
    async fn snapshot_state(
        &self,
        request: Request<wire::SnapshotStateRequest>,
    ) -> Result<Response<wire::SnapshotStateResponse>, Status> {
        let request = request.into_inner();
        let group = self.group_for(request.header.as_ref())?;
        let bytes = group.snapshot_state(request).await.map_err(status_of)?;
        Ok(Response::new(wire::SnapshotStateResponse { bytes }))
    }

    /// The leader hands its leadership to the node `to`. That node stands for election at once, and every
    /// receiver stays out of other elections for a moment.
    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        let request = request.into_inner();
        let group = self.group_for(request.header.as_ref())?;
        let failure = group.take_over(request).await.err().map(wire::Failure::from);
        Ok(Response::new(wire::TransferLeaderResponse { failure }))
    }

    /// A member asks this node to enter its cluster under the given id. The node has no group yet to check
    /// the header.
    async fn invite(
        &self,
        request: Request<wire::InviteRequest>,
    ) -> Result<Response<wire::InviteResponse>, Status> {
        let invitation = request.into_inner();
        let inviter = invitation.header.and_then(|header| header.from).unwrap_or_default();
        let entered = self.membership.enter(&inviter.cluster_id, invitation.node_id).await;
        let failure = entered.err().map(wire::Failure::from);
        Ok(Response::new(wire::InviteResponse { node: Some(self.node.me.now().to_wire()), failure }))
    }

    /// Executes a write that a follower has forwarded to this leader.
    async fn forward(&self, request: Request<wire::ForwardRequest>) -> Result<Response<wire::Reply>, Status> {
        let forwarded = request.into_inner();
        self.check_sender(forwarded.header.as_ref())?;
        let execute = |kind, limit| self.writes.answer_as_leader(kind, limit).err_into();
        Ok(Response::new(reply_to(forwarded.call.unwrap_or_default(), execute).await))
    }

    /// Returns the checksum of a range of entries, so that the caller can compare replicas.
    async fn digest(
        &self,
        request: Request<wire::DigestRequest>,
    ) -> Result<Response<wire::DigestResponse>, Status> {
        self.health.digest(request.into_inner()).await.map(Response::new).map_err(status_of)
    }

    /// Passes a message to the server of another protocol, such as Redis, on this node.
    async fn relay(
        &self,
        request: Request<wire::RelayRequest>,
    ) -> Result<Response<wire::RelayResponse>, Status> {
        let request = request.into_inner();
        self.check_sender(request.header.as_ref())?;
        Ok(Response::new(self.node.host.receive(request).await?))
    }

    /// Gives a follower the log index that it must have applied before it serves a read.
    async fn read_index(
        &self,
        request: Request<wire::ReadIndexRequest>,
    ) -> Result<Response<wire::ReadIndexResponse>, Status> {
        let request = request.into_inner();
        let group = self.group_for(request.header.as_ref())?;
        group.check(request.header.as_ref()).map_err(status_of)?;
        // With `Lease` the leader relies on its lease. With `Confirmed`, a majority must confirm that it
        // still leads, after the read was requested.
        let certainty = match request.consistency() {
            wire::Consistency::Lease => Certainty::Lease,
            _ => Certainty::Confirmed,
        };
        let answer = match group.read_index(certainty).await {
            Ok(index) => {
                // A reader on the follower waits for this index, so the followers hear of its commit at once.
                group.notify_commit(index);
                wire::ReadIndexResponse { index, failure: None }
            }
            Err(error) => wire::ReadIndexResponse { index: 0, failure: Some(error.into()) },
        };
        Ok(Response::new(answer))
    }
}
