//! The state of a connection: authenticates requests, and builds the header of every response.

use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use pentad_protocol::FailureKind;
use pentad_server::{Gateway, Guest};
use tokio::sync::Semaphore;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::errors;
use crate::member::Member;
use crate::revisions::Revisions;
use crate::wire::ResponseHeader;

/// The metadata in which etcd clients send their token.
const TOKEN: &str = "token";
/// The metadata by which a client asks for an error if the node has no leader.
pub(crate) const REQUIRE_LEADER: &str = "hasleader";
/// Some clients open a stream for each watch, and never a second connection. So a connection may have this many
/// times the configured streams, within the bounds below.
const STREAMS_FACTOR: u32 = 16;
const STREAMS_MIN: u32 = 1_024;
const STREAMS_MAX: u32 = 1 << 28;

type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// The shared state of the services of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    pub(crate) gateway: Gateway,
    pub(crate) member: Arc<Member>,
    /// The most streams of watches and renewals, and a permit for each.
    pub(crate) streams_max: u32,
    streams: Arc<Semaphore>,
}

impl Session {
    pub(crate) fn new(gateway: Gateway) -> Self {
        let streams_max =
            gateway.streams_max().saturating_mul(STREAMS_FACTOR).clamp(STREAMS_MIN, STREAMS_MAX);
        let streams = Arc::new(Semaphore::new(streams_max as usize));
        Self { member: Member::of(&gateway), gateway, streams_max, streams }
    }

    /// The authenticated client of a request.
    pub(crate) async fn caller<T>(&self, request: &Request<T>) -> Result<Guest, Status> {
        self.admit(request.metadata()).await
    }

    pub(crate) async fn admit(&self, metadata: &MetadataMap) -> Result<Guest, Status> {
        if requires_leader(metadata) && !*self.member.has_leader.borrow() {
            return Err(errors::no_leader());
        }
        let token = metadata.get(TOKEN).and_then(|token| token.to_str().ok());
        self.gateway.admit(token).await.map_err(|failure| {
            tracing::debug!(%failure, "an etcd client failed to authenticate");
            match token {
                _ if is_undecided(failure.kind()) => errors::no_leader(),
                Some(_) => Status::unauthenticated("etcdserver: invalid auth token"),
                None if self.gateway.has_certificate() => {
                    Status::permission_denied("etcdserver: permission denied")
                }
                None => Status::invalid_argument("etcdserver: user name is empty"),
            }
        })
    }

    /// The response of a streaming call. If the client requires a leader, the stream fails when the node has none.
    pub(crate) fn stream<T: Send + 'static>(
        &self,
        metadata: &MetadataMap,
        responses: Responses<T>,
    ) -> Result<Response<Responses<T>>, Status> {
        let permit = Arc::clone(&self.streams).try_acquire_owned().map_err(|_| errors::too_many_streams())?;
        let responses = responses
            .inspect(move |_| {
                let _held_by_the_stream = &permit;
            })
            .boxed();
        if !requires_leader(metadata) {
            return Ok(Response::new(responses));
        }
        let guarded = stream::try_unfold(
            (responses, self.member.has_leader.subscribe()),
            |(mut responses, mut has_leader)| async move {
                let next = tokio::select! {
                    next = responses.next() => next.transpose()?,
                    _ = has_leader.wait_for(|has_leader| !has_leader) => return Err(errors::no_leader()),
                };
                Ok(next.map(|next| (next, (responses, has_leader))))
            },
        );
        Ok(Response::new(guarded.boxed()))
    }
}

fn requires_leader(metadata: &MetadataMap) -> bool {
    metadata.get(REQUIRE_LEADER).is_some_and(|value| value == "true")
}

/// Whether the node could not look up the client's rights. Clients give up after a refusal, but not after an outage.
pub(crate) fn is_undecided(kind: FailureKind) -> bool {
    matches!(
        kind,
        FailureKind::Unavailable | FailureKind::NotLeader | FailureKind::TimedOut | FailureKind::Stopped
    )
}

/// The header of an answer as of a revision.
pub(crate) fn header(caller: &Guest, revision: i64) -> Option<ResponseHeader> {
    let (node, raft_term) = caller.node_and_term();
    let cluster_id = node.cluster_id.first_chunk().map_or(0, |id| u64::from_be_bytes(*id));
    Some(ResponseHeader { cluster_id, member_id: node.node_id.into(), revision, raft_term })
}

/// The header of an answer about the newest revision that this node has.
pub(crate) fn header_now(caller: &Guest) -> Option<ResponseHeader> {
    header(caller, Revisions::of_node(caller).revision(caller.complete_status().applied_sequence))
}
