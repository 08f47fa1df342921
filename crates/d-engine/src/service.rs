//! `Service`: the six gRPC calls of d-engine's protocol. Every call has the same steps:
//!
//! 1. `admit` checks the client's token. It returns a `Guest`, which acts with the rights of that token, and
//!    the address that the client dialled.
//! 2. The module `keys`, `watch` or `membership` does the work.
//! 3. A failure becomes a gRPC status. Reads and writes put some failures into their response instead, where
//!    d-engine's client understands them better (`errors::in_response`).
//!
//! Invariant: a client is only ever sent to the address that it dialled. Every node forwards calls to the
//! leader, and no other address is known to work from behind a tunnel or a proxy.

use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use hyper::Uri;
use pentad_protocol::{Failure, MESSAGE_BYTES_MAX};
use pentad_server::{Gateway, Guest};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

use crate::membership::Membership;
use crate::wire::cluster_management_service_server::ClusterManagementService;
use crate::wire::raft_client_service_server::RaftClientService;
use crate::wire::{
    ClientResponse, ClusterMembership, MembershipSnapshot, MetadataRequest, ReadRequest, ScanRequest,
    ScanResponse, WatchMembershipRequest, WatchRequest, WatchResponse, WriteRequest,
};
use crate::{errors, keys, watch};

type Answer<T> = Result<Response<T>, Status>;
/// The body of a call that answers with a stream.
type Messages<T> = BoxStream<'static, Result<T, Status>>;

/// Implements both gRPC services for one connection.
#[derive(Clone, Debug)]
pub(crate) struct Service {
    /// Checks tokens, and gives access to the server.
    pub(crate) gateway: Gateway,
    /// The observer of the cluster's members, which all connections share.
    pub(crate) membership: Arc<Membership>,
}

impl Service {
    /// Checks the token of a request. Returns its client, and the address that the client dialled.
    async fn admit<T>(&self, request: &Request<T>) -> Result<(Guest, String), Status> {
        let address = dialled_address(request)
            .ok_or_else(|| Status::invalid_argument("the request has no :authority"))?;
        let admitted = self.gateway.admit(token(request.metadata())).await;
        let caller = admitted.map_err(|failure| errors::status(failure, &address))?;
        Ok((caller, address))
    }
}

/// The token in the header `authorization: Bearer TOKEN`.
pub(crate) fn token(metadata: &MetadataMap) -> Option<&str> {
    let (scheme, token) = metadata.get("authorization")?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}

/// The host and port that the client dialled. Clients assume `http://`, so only `https://` is spelled out.
fn dialled_address<T>(request: &Request<T>) -> Option<String> {
    // The server has put the URI of the request into its extensions.
    let uri = request.extensions().get::<Uri>()?;
    let scheme = if uri.scheme_str() == Some("https") { "https://" } else { "" };
    Some(format!("{scheme}{}", uri.authority()?))
}

/// Turns a result into a response, or into a status for the client that dialled `address`.
fn answer<T>(result: Result<T, impl Into<Failure>>, address: &str) -> Answer<T> {
    result.map(Response::new).map_err(|error| errors::status(error.into(), address))
}

/// Turns the failures of a stream into statuses for the client that dialled `address`.
fn with_statuses<T>(
    stream: impl Stream<Item = Result<T, impl Into<Failure>>> + Send + 'static,
    address: String,
) -> Messages<T> {
    stream.map_err(move |error| errors::status(error.into(), &address)).boxed()
}

#[tonic::async_trait]
impl RaftClientService for Service {
    type WatchStream = Messages<WatchResponse>;
    type WatchMembershipStream = Messages<MembershipSnapshot>;

    async fn handle_client_write(&self, request: Request<WriteRequest>) -> Answer<ClientResponse> {
        let (caller, address) = self.admit(&request).await?;
        let written = keys::write(&*caller.keyspace(), request.into_inner()).await;
        answer(written.or_else(errors::in_response), &address)
    }

    async fn handle_client_read(&self, request: Request<ReadRequest>) -> Answer<ClientResponse> {
        let (caller, address) = self.admit(&request).await?;
        let read = || async {
            let found = keys::read(&*caller.keyspace(), request.get_ref().clone()).await;
            answer(found.or_else(errors::in_response), &address)
        };
        // The account reserves memory for the reply. If it has to wait for that memory, it drops the reply
        // and reads again, so it takes a closure.
        caller.account().read(read).await
    }

    async fn handle_client_scan(&self, request: Request<ScanRequest>) -> Answer<ScanResponse> {
        let (caller, address) = self.admit(&request).await?;
        let scan = || async {
            let found = keys::scan(&*caller.keyspace(), &request.get_ref().prefix, MESSAGE_BYTES_MAX).await;
            answer(found, &address)
        };
        caller.account().read(scan).await
    }

    async fn watch(&self, request: Request<WatchRequest>) -> Answer<Self::WatchStream> {
        let (caller, address) = self.admit(&request).await?;
        let events = watch::start(&caller, request.into_inner()).await;
        let messages = events.map(|events| with_statuses(events, address.clone()));
        answer(messages, &address)
    }

    async fn watch_membership(
        &self,
        request: Request<WatchMembershipRequest>,
    ) -> Answer<Self::WatchMembershipStream> {
        let (_, address) = self.admit(&request).await?;
        // The stream checks the token again at each poll.
        let token = token(request.metadata()).map(str::to_owned);
        let snapshots = Arc::clone(&self.membership).watch(self.gateway.clone(), token);
        Ok(Response::new(with_statuses(snapshots, address)))
    }
}

#[tonic::async_trait]
impl ClusterManagementService for Service {
    async fn get_cluster_metadata(&self, request: Request<MetadataRequest>) -> Answer<ClusterMembership> {
        let (_, address) = self.admit(&request).await?;
        // Every admitted client needs the leader, whichever keys its token covers. So the call runs with all
        // rights.
        answer(self.membership.metadata(&self.gateway.trusted(), &address).await, &address)
    }
}
