//! The service `Peer`: calls between nodes.
//!
//! Invariant: a message whose header does not match has no effect; see
//! [`Group::check`](crate::raft::Group::check).

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{Stream, StreamExt as _, TryFutureExt as _};
use pentad_protocol::wire::complete as wire;
use pentad_protocol::wire::complete::peer_server::Peer;
use pentad_server::backend::reply_to;
use tonic::{Request, Response, Status, Streaming};

use super::RaftBackend;
use crate::env;
use crate::error::{Error, ErrorKind, error_of, status_of};
use crate::peers::VERSIONS;
use crate::raft::{Certainty, Group, Inbound};

/// How long to wait for the first message of a stream that this node will refuse.
const FIRST_MESSAGE_WAIT_MAX: Duration = Duration::from_secs(1);

impl RaftBackend {
    /// Refuses a sender that is no member.
    fn check_sender(&self, header: Option<&wire::PeerHeader>) -> Result<(), Status> {
        self.group_for(header)?.check(header).map(drop).map_err(status_of)
    }

    /// Returns the Raft group of this node for a message with this header.
    fn group_for(&self, header: Option<&wire::PeerHeader>) -> Result<Group, Status> {
        self.membership.note_sender(header);
        self.node.group().map_err(status_of)
    }
}

/// The stream of a peer, with its errors converted.
fn inbound<T: Send + 'static>(stream: Streaming<T>) -> Inbound<T> {
    Box::pin(stream.map(|message| message.map_err(|status| error_of(&status))))
}

#[tonic::async_trait]
impl Peer for RaftBackend {
    async fn greet(&self, request: Request<wire::Greeting>) -> Result<Response<wire::Greeting>, Status> {
        let greeting = request.into_inner();
        let me = self.node.me.now();
        if !greeting.versions.iter().any(|version| VERSIONS.contains(version)) {
            let text = format!("this node speaks the versions {VERSIONS:?} of the protocol between nodes");
            return Err(status_of(Error::new(ErrorKind::Mismatch, text)));
        }
        if greeting.expected_node_id != 0 && greeting.expected_node_id != me.node_id {
            let text = format!("this is node {}, not {}", me.node_id, greeting.expected_node_id);
            return Err(status_of(Error::new(ErrorKind::Mismatch, text)));
        }
        if let Some(node) = &greeting.node {
            self.membership.note_greeting(node);
        }
        let seeds = self.membership.seeds.get();
        let answer = wire::Greeting {
            join: seeds.map(|seeds| seeds.addresses.clone()).unwrap_or_default(),
            stays_learner: seeds.is_some_and(|seeds| !seeds.becomes_voter),
            versions: VERSIONS.to_vec(),
            node: Some(me.to_wire()),
            expected_node_id: greeting.node.map_or(0, |node| node.node_id),
            level: crate::raft::LEVEL,
        };
        Ok(Response::new(answer))
    }

    type AppendStream = Pin<Box<dyn Stream<Item = Result<wire::AppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let mut messages = inbound(request.into_inner());
        let group = match self.node.group() {
            Ok(group) => group,
            Err(error) => {
                // The first message names the member that the sender expects at this address.
                if let Ok(Some(Ok(first))) = env::timeout(FIRST_MESSAGE_WAIT_MAX, messages.next()).await {
                    self.membership.note_sender(first.header.as_ref());
                }
                return Err(status_of(error));
            }
        };
        let membership = Arc::clone(&self.membership);
        let inspected = messages.inspect(move |message| {
            if let Ok(wire::AppendRequest { header: Some(header), .. }) = message {
                membership.note_sender(Some(header));
            }
        });
        let answers = group.append(Box::pin(inspected));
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

    async fn snapshot_state(
        &self,
        request: Request<wire::SnapshotStateRequest>,
    ) -> Result<Response<wire::SnapshotStateResponse>, Status> {
        let request = request.into_inner();
        let group = self.group_for(request.header.as_ref())?;
        let bytes = group.snapshot_state(request).await.map_err(status_of)?;
        Ok(Response::new(wire::SnapshotStateResponse { bytes }))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferLeaderRequest>,
    ) -> Result<Response<wire::TransferLeaderResponse>, Status> {
        let request = request.into_inner();
        let group = self.group_for(request.header.as_ref())?;
        let failure = group.take_over(request).await.err().map(wire::Failure::from);
        Ok(Response::new(wire::TransferLeaderResponse { failure }))
    }

    async fn invite(
        &self,
        request: Request<wire::InviteRequest>,
    ) -> Result<Response<wire::InviteResponse>, Status> {
        let invitation = request.into_inner();
        let from = invitation.header.and_then(|header| header.from).unwrap_or_default();
        let entered = self.membership.enter(&from.cluster_id, invitation.node_id).await;
        let failure = entered.err().map(wire::Failure::from);
        Ok(Response::new(wire::InviteResponse { node: Some(self.node.me.now().to_wire()), failure }))
    }

    async fn forward(&self, request: Request<wire::ForwardRequest>) -> Result<Response<wire::Reply>, Status> {
        let forwarded = request.into_inner();
        self.check_sender(forwarded.header.as_ref())?;
        let answer = |kind, limit| self.writes.answer_as_leader(kind, limit).err_into();
        Ok(Response::new(reply_to(forwarded.call.unwrap_or_default(), answer).await))
    }

    async fn digest(
        &self,
        request: Request<wire::DigestRequest>,
    ) -> Result<Response<wire::DigestResponse>, Status> {
        self.health.digest(request.into_inner()).await.map(Response::new).map_err(status_of)
    }

    async fn relay(
        &self,
        request: Request<wire::RelayRequest>,
    ) -> Result<Response<wire::RelayResponse>, Status> {
        let request = request.into_inner();
        self.check_sender(request.header.as_ref())?;
        Ok(Response::new(self.node.host.receive(request).await?))
    }

    async fn read_index(
        &self,
        request: Request<wire::ReadIndexRequest>,
    ) -> Result<Response<wire::ReadIndexResponse>, Status> {
        let request = request.into_inner();
        let group = self.group_for(request.header.as_ref())?;
        group.check(request.header.as_ref()).map_err(status_of)?;
        let certainty = match request.consistency() {
            wire::Consistency::Lease => Certainty::Lease,
            _ => Certainty::Confirmed,
        };
        let answer = match group.read_index(certainty).await {
            Ok(index) => {
                group.notify_commit(index);
                wire::ReadIndexResponse { index, failure: None }
            }
            Err(error) => wire::ReadIndexResponse { index: 0, failure: Some(error.into()) },
        };
        Ok(Response::new(answer))
    }
}
