//! The gRPC listener: its services and their limits.

use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use pentad_client::wire::complete::cluster_server::ClusterServer;
use pentad_client::wire::complete::peer_server::PeerServer;
use pentad_client::wire::maintenance_server::MaintenanceServer;
use tonic::service::interceptor::{InterceptedService, Interceptor};
use tonic::transport::Server;
use tonic::{Request, Status};

use super::authentication::Guard;
use super::certificates;
use super::cluster::ClusterService;
use super::keys::keys_server;
use super::maintenance::MaintenanceService;
use super::peer::PeerService;
use crate::env;
use crate::error::{Error, ErrorKind, Result};
use crate::peers::MESSAGE_BYTES_MAX;
use crate::state::Shared;
use crate::telemetry::{Reason, Refusals};
use crate::transport::{ConnectionInfo, Side, incoming, warn_of_few_descriptors};

/// Maximum bytes of the headers of a request.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// Maximum bytes of a request to the services `Cluster` and `Maintenance`.
const CLUSTER_BYTES_MAX: usize = 1 << 20;

/// Serves on `listener` until the node shuts down.
pub(crate) fn serve(shared: &Arc<Shared>, listener: TcpListener) -> Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener).map_err(|error| Error::io("serve", &error))?;
    let credentials = shared.me.credentials().cloned();
    let guard = Guard::new(shared);
    let connections_max = shared.service_limits().connections;
    warn_of_few_descriptors(connections_max);
    let connections = incoming(listener, connections_max, credentials.clone(), &shared.telemetry);
    if let Some(credentials) = credentials {
        certificates::keep(Arc::clone(shared), credentials);
    }
    let (health, health_service) = tonic_health::server::health_reporter();
    let undescribed =
        |error| Error::new(ErrorKind::Unsupported, format!("the services cannot be described: {error}"));
    let reflection = description().build_v1().map_err(undescribed)?;
    // Most tools try the older version first, and some support no other.
    let older_reflection = description().build_v1alpha().map_err(undescribed)?;
    let peer = PeerServer::new(PeerService { shared: Arc::clone(shared) })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let cluster = ClusterServer::new(ClusterService { shared: Arc::clone(shared) })
        .max_decoding_message_size(CLUSTER_BYTES_MAX)
        .max_encoding_message_size(CLUSTER_BYTES_MAX);
    let (for_clients, for_nodes) =
        (for_clients(&shared.telemetry.refusals), for_nodes(&shared.telemetry.refusals));
    let maintenance =
        MaintenanceServer::new(MaintenanceService::new(shared)).max_decoding_message_size(CLUSTER_BYTES_MAX);
    let streams_max = shared.service_limits().streams;
    let server = Server::builder()
        .max_concurrent_streams(streams_max)
        .concurrency_limit_per_connection(usize::try_from(streams_max).unwrap_or(usize::MAX))
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_max_pending_accept_reset_streams(Some(64))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20)
        .http2_keepalive_interval(Some(Duration::from_secs(10)))
        .http2_keepalive_timeout(Some(Duration::from_secs(10)))
        .add_service(InterceptedService::new(health_service, for_clients.clone()))
        .add_service(InterceptedService::new(reflection, for_clients.clone()))
        .add_service(InterceptedService::new(older_reflection, for_clients.clone()))
        .add_service(InterceptedService::new(
            guard.before(keys_server(Arc::clone(shared), Some(Arc::clone(shared)))),
            for_clients.clone(),
        ))
        .add_service(InterceptedService::new(guard.before(cluster), for_clients.clone()))
        .add_service(InterceptedService::new(guard.before(maintenance), for_clients))
        .add_service(InterceptedService::new(peer, for_nodes));
    let mut closing = shared.closing.subscribe();
    let shared = Arc::clone(shared);
    env::spawn(async move {
        report_health(&shared, &health);
        let closed = async move { drop(closing.wait_for(|closing| *closing).await) };
        let served = server.serve_with_incoming_shutdown(connections, closed).await;
        if let Err(error) = served {
            shared.fail(Error::new(ErrorKind::Io, format!("the node can no longer serve: {error}")));
        }
    });
    Ok(())
}

fn description() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(pentad_client::wire::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

/// Accepts requests from clients, unless the connection is reserved for nodes.
fn for_clients(refusals: &Arc<Refusals>) -> impl Interceptor + Clone + use<> {
    let refusals = Arc::clone(refusals);
    move |request: Request<()>| {
        if let Some(info) = request.extensions().get::<ConnectionInfo>()
            && let Err(status) = info.check()
        {
            refusals.record(Reason::ConnectionLimit, Some(info.peer()), status.message());
            return Err(status);
        }
        Ok(request)
    }
}

/// Accepts requests from nodes and refuses those from clients.
fn for_nodes(refusals: &Arc<Refusals>) -> impl Interceptor + Clone + use<> {
    let refusals = Arc::clone(refusals);
    move |request: Request<()>| {
        let Some(info) = request.extensions().get::<ConnectionInfo>() else { return Ok(request) };
        if info.side() == Side::Client {
            let text = "only nodes call this service; they present a certificate of their own CA";
            refusals.record(Reason::NotPermitted, Some(info.peer()), text);
            return Err(Status::permission_denied(text));
        }
        info.note_node();
        Ok(request)
    }
}

/// The services with a health status; the empty name stands for the whole node.
const SERVICES: [&str; 4] = ["", "pentad.v1.Keys", "pentad.v1.Cluster", "pentad.v1.Peer"];

/// Updates the health service. A service counts as serving if the node belongs to a cluster with a leader.
/// `Cluster` and `Peer` always serve, because a node without a cluster needs them to join one.
fn report_health(shared: &Arc<Shared>, health: &tonic_health::server::HealthReporter) {
    let (shared, health) = (Arc::clone(shared), health.clone());
    env::spawn(async move {
        loop {
            let has_leader = shared.group().is_ok_and(|group| group.state().leader.is_some());
            let answers = (has_leader && shared.check_not_removed().is_ok())
                || shared.bucket().is_some_and(|server| server.is_open());
            for service in SERVICES {
                let status = match answers || matches!(service, "pentad.v1.Cluster" | "pentad.v1.Peer") {
                    true => tonic_health::ServingStatus::Serving,
                    false => tonic_health::ServingStatus::NotServing,
                };
                health.set_service_status(service, status).await;
            }
            tokio::time::sleep(Duration::from_millis(250)).await;
        }
    });
}
