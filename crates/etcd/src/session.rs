//! `Session`: the state of one connection. etcd's gRPC services are implemented on this type, and use three
//! things from this file:
//!
//! - `Session::caller` authenticates a request. It returns a `Guest`: a client with the rights of its token.
//! - `Session::stream` wraps the responses of a streaming call, and limits the streams of the connection.
//! - `header` and `header_now` build the header that every response carries.

use std::sync::Arc;

use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use pentad_protocol::FailureKind;
use pentad_server::{Gateway, Guest};
use tokio::sync::{Semaphore, watch};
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
/// Some clients open a stream for each watch, and never a second connection. So a connection may have this
/// many times the configured streams, within the bounds below.
const STREAMS_FACTOR: u32 = 16;
const STREAMS_MIN: u32 = 1_024;
const STREAMS_MAX: u32 = 1 << 28;

type Responses<T> = BoxStream<'static, Result<T, Status>>;

/// The shared state of the services of a connection.
#[derive(Clone, Debug)]
pub(crate) struct Session {
    /// The protocol's access to its server.
    pub(crate) gateway: Gateway,
    /// The state that all connections of the node share.
    pub(crate) member: Arc<Member>,
    /// The most streams of watches and renewals that the connection may have.
    pub(crate) streams_max: u32,
    /// Has `streams_max` permits. Each open stream holds one.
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

    /// Authenticates the client by the metadata of its request. Also fails if the client requires a leader
    /// and the node has none.
    pub(crate) async fn admit(&self, metadata: &MetadataMap) -> Result<Guest, Status> {
        if requires_leader(metadata) && !*self.member.has_leader.borrow() {
            return Err(errors::no_leader());
        }
        let token = metadata.get(TOKEN).and_then(|token| token.to_str().ok());
        self.gateway.admit(token).await.map_err(|failure| {
            tracing::debug!(%failure, "an etcd client failed to authenticate");
            self.authentication_error(failure.kind(), token)
        })
    }

    /// etcd's error for a failed authentication.
    fn authentication_error(&self, kind: FailureKind, token: Option<&str>) -> Status {
        if is_undecided(kind) {
            errors::no_leader()
        } else if token.is_some() {
            Status::unauthenticated("etcdserver: invalid auth token")
        } else if self.gateway.has_certificate() {
            Status::permission_denied("etcdserver: permission denied")
        } else {
            Status::invalid_argument("etcdserver: user name is empty")
        }
    }

    /// The response of a streaming call. Fails if the connection has too many streams. If the client requires
    /// a leader, the stream fails when the node has none.
    pub(crate) fn stream<T: Send + 'static>(
        &self,
        metadata: &MetadataMap,
        responses: Responses<T>,
    ) -> Result<Response<Responses<T>>, Status> {
        let permit = Arc::clone(&self.streams).try_acquire_owned().map_err(|_| errors::too_many_streams())?;
        // The closure does nothing but own the permit, so dropping the stream returns the permit.
        let responses = responses
            .inspect(move |_| {
                let _held_by_the_stream = &permit;
            })
            .boxed();
        if !requires_leader(metadata) {
            return Ok(Response::new(responses));
        }
        Ok(Response::new(fail_without_leader(responses, self.member.has_leader.subscribe())))
    }
}

/// Passes `responses` on, and ends them with the error "no leader" when `has_leader` is false.
fn fail_without_leader<T: Send + 'static>(
    responses: Responses<T>,
    has_leader: watch::Receiver<bool>,
) -> Responses<T> {
    let guarded = stream::try_unfold((responses, has_leader), |(mut responses, mut has_leader)| async move {
        let next = tokio::select! {
            next = responses.next() => next.transpose()?,
            _ = has_leader.wait_for(|has_leader| !has_leader) => return Err(errors::no_leader()),
        };
        // `try_unfold` takes the item together with the state for its next call.
        Ok(next.map(|response| (response, (responses, has_leader))))
    });
    guarded.boxed()
}

fn requires_leader(metadata: &MetadataMap) -> bool {
    metadata.get(REQUIRE_LEADER).is_some_and(|value| value == "true")
}

/// Whether a failure means that the node could not look up the client's rights. Such a failure must look like
/// an outage, because clients try again after an outage, but give up after a refusal.
pub(crate) fn is_undecided(kind: FailureKind) -> bool {
    matches!(
        kind,
        FailureKind::Unavailable | FailureKind::NotLeader | FailureKind::TimedOut | FailureKind::Stopped
    )
}

pub(crate) fn header(caller: &Guest, revision: i64) -> Option<ResponseHeader> {
    let (node, raft_term) = caller.node_and_term();
    // etcd's id of a cluster is a 64-bit number, so it takes the first 8 bytes of Pentad's id.
    let cluster_id = node.cluster_id.first_chunk().map_or(0, |id| u64::from_be_bytes(*id));
    Some(ResponseHeader { cluster_id, member_id: node.node_id.into(), revision, raft_term })
}

/// The header of an answer about the newest revision that this node has.
pub(crate) fn header_now(caller: &Guest) -> Option<ResponseHeader> {
    header(caller, Revisions::of_node(caller).revision(caller.status().applied_sequence))
}
