//! Hands requests from the simulated network to the services that nodes call on each other.

use std::sync::Arc;

use http::{Request, Response};
use pentad_client::wire::complete::cluster_server::ClusterServer;
use pentad_client::wire::complete::peer_server::PeerServer;
use tonic::body::Body;
use tower_service::Service as _;

use super::cluster::ClusterService;
use super::peer::PeerService;
use crate::state::Shared;

/// Answers one gRPC request.
pub(crate) async fn serve(shared: Arc<Shared>, request: Request<Body>) -> Response<Body> {
    let Ok(response) = match request.uri().path().starts_with("/pentad.v1.Peer/") {
        true => PeerServer::new(PeerService { shared }).call(request).await,
        false => ClusterServer::new(ClusterService { shared }).call(request).await,
    };
    response
}
