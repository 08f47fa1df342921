//! `DEngine`: serves d-engine's two gRPC services on the connections that Pentad's server accepts.
//!
//! The server calls `serve` for each connection, with a `Gateway`: the way to check tokens and to reach the
//! keys. `serve` runs HTTP/2 on the connection. Each request passes the connection's account, and then goes
//! to the service that it names.

use std::sync::Arc;

use futures_util::FutureExt as _;
use hyper::body::Incoming;
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use pentad_protocol::MESSAGE_BYTES_MAX;
use pentad_server::grpc::Http2Limits;
use pentad_server::{Connection, Gateway, Protocol};
use tonic::body::Body;
use tonic::codec::CompressionEncoding::Gzip;
use tonic::metadata::MetadataMap;
use tonic::service::Routes;

use crate::errors;
use crate::membership::Membership;
use crate::service::{Service, token};
use crate::wire::cluster_management_service_server::ClusterManagementServiceServer;
use crate::wire::raft_client_service_server::RaftClientServiceServer;

/// The client protocol of d-engine, for [`Server::serve_protocol`](pentad_server::Server::serve_protocol).
#[derive(Debug, Default)]
pub struct DEngine {
    /// All connections share the last observation of the members.
    membership: Arc<Membership>,
}

/// Checks the token in the metadata of a request.
async fn admit(gateway: Gateway, metadata: MetadataMap) -> Result<(), tonic::Status> {
    let admitted = gateway.admit(token(&metadata)).await;
    admitted.map(drop).map_err(|failure| errors::status(failure, gateway.address()))
}

impl Protocol for DEngine {
    const NAME: &'static str = "d-engine";
    /// The answer to a client without TLS on a node that requires it. These are two frames of HTTP/2: empty
    /// SETTINGS, and GOAWAY with INADEQUATE_SECURITY and a text.
    const PLAIN_REFUSAL: &'static [u8] =
        b"\0\0\0\x04\0\0\0\0\0\0\0\x32\x07\0\0\0\0\0\0\0\0\0\0\0\0\x0cthis node takes encrypted connections only";

    async fn serve(&self, connection: Connection, gateway: Gateway) {
        let builder = Http2Limits::new(gateway.streams_max()).hyper_builder().http2_only();
        let service = Service { gateway: gateway.clone(), membership: Arc::clone(&self.membership) };
        let cluster_service = ClusterManagementServiceServer::new(service.clone()).accept_compressed(Gzip);
        let client_service = RaftClientServiceServer::new(service)
            .accept_compressed(Gzip)
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        let routes = TowerToHyperService::new(Routes::new(client_service).add_service(cluster_service));

        let handle_request = service_fn(move |mut request: hyper::Request<Incoming>| {
            // The services need the address that the client dialled. tonic drops the URI, but keeps
            // extensions.
            let uri = request.uri().clone();
            request.extensions_mut().insert(uri);
            let gateway = gateway.clone();
            let routes = routes.clone();
            async move {
                // The account runs this check on a connection that has shown no valid token yet.
                let admission = |headers: &hyper::HeaderMap| {
                    admit(gateway.clone(), MetadataMap::from_headers(headers.clone())).boxed()
                };
                let account = gateway.account();
                let response = account
                    .serve_grpc(request.map(Body::new), admission, |request| routes.call(request))
                    .await;
                // The account counts the body of the response too.
                response.map(|response| account.send(response))
            }
        });

        let served = builder.serve_connection(TokioIo::new(connection), handle_request).await;
        if let Err(error) = served {
            tracing::debug!(%error, "a connection of a d-engine client ended");
        }
    }
}
