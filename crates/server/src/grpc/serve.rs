//! The gRPC listener: its limits, and the route of each request.

use std::convert::Infallible;
use std::net::TcpListener;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use pentad_protocol::MESSAGE_BYTES_MAX;
use pentad_protocol::wire::complete::keys_server::KeysServer;
use pentad_protocol::wire::maintenance_server::MaintenanceServer;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tonic_health::ServingStatus;
use tonic_health::server::{HealthReporter, health_reporter};
use tower_service::Service as _;

use super::authentication::{admit, check_client, check_node};
use super::certificates;
use super::cluster::{ADMIN_BYTES_MAX, answer_cluster};
use super::keys::KeysService;
use super::maintenance::MaintenanceService;
use crate::access::Service;
use crate::accounts::{Arrivals, CONNECTION_WINDOW_BYTES, Extension, STREAM_WINDOW_BYTES};
use crate::error::{Failure, FailureKind, Result, io_failure};
use crate::host::spawn;
use crate::transport::{ConnectionInfo, incoming, warn_of_few_descriptors};

/// Maximum bytes of the headers of a request.
const HEADER_BYTES_MAX: u32 = 16 << 10;

/// Serves on `listener` until the server shuts down.
pub(crate) fn serve(service: &Arc<Service>, listener: TcpListener) -> Result<()> {
    let listener =
        tokio::net::TcpListener::from_std(listener).map_err(|error| io_failure("serve", &error))?;
    let host = Arc::clone(&service.host);
    let limits = service.host.limits;
    warn_of_few_descriptors(limits.connections);
    let connections = incoming(listener, limits, host.peers.credentials.clone(), &host.accounts);
    if let Some(credentials) = host.peers.credentials.clone() {
        certificates::keep(Arc::clone(&host), credentials);
    }
    let (reporter, health) = health_reporter();
    spawn(report_health(Arc::clone(service), reporter));
    let undescribed =
        |error| Failure::new(FailureKind::Unsupported, format!("the services cannot be described: {error}"));
    let keys = KeysServer::new(KeysService::new(limits)).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let routes = Routes::new(health)
        .add_service(description().build_v1().map_err(undescribed)?)
        // Most tools try the older version first, and some support no other.
        .add_service(description().build_v1alpha().map_err(undescribed)?)
        .add_service(keys.max_encoding_message_size(MESSAGE_BYTES_MAX))
        .add_service(
            MaintenanceServer::new(MaintenanceService::new(service))
                .max_decoding_message_size(ADMIN_BYTES_MAX),
        );
    let router = Router { service: Arc::clone(service), routes: routes.prepare() };
    let server = tonic::transport::Server::builder()
        .max_concurrent_streams(limits.streams)
        .concurrency_limit_per_connection(usize::try_from(limits.streams).unwrap_or(usize::MAX))
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        .http2_max_pending_accept_reset_streams(Some(64))
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .http2_keepalive_interval(Some(Duration::from_secs(10)))
        .http2_keepalive_timeout(Some(Duration::from_secs(10)));
    spawn(async move {
        if let Err(error) = server.serve_with_incoming_shutdown(router, connections, host.closing()).await {
            host.fail(Failure::new(FailureKind::Io, format!("the node can no longer serve: {error}")));
        }
    });
    Ok(())
}

fn description() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(pentad_protocol::wire::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

#[derive(Clone)]
struct Router {
    service: Arc<Service>,
    routes: Routes,
}

impl Router {
    async fn answer(mut self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (mut head, mut body) = request.into_parts();
        let info =
            head.extensions.remove::<ConnectionInfo>().ok_or_else(|| Status::internal("no connection"))?;
        if head.uri.path().starts_with("/pentad.v1.Peer/") {
            check_node(&self.service.host, &info)?;
            return Ok(Arc::clone(&self.service.backend).grpc(Request::from_parts(head, body)).await);
        }
        check_client(&self.service.host, &info)?;
        // Only health and reflection need no token.
        if !head.uri.path().starts_with("/grpc.") {
            let guest = admit(&self.service, &info, &head).await?;
            if head.uri.path().starts_with("/pentad.v1.Cluster/") {
                return Ok(Box::pin(answer_cluster(guest, Request::from_parts(head, body))).await);
            }
            head.extensions.insert(guest);
        }
        let account = &info.account;
        if head.uri.path() == "/pentad.v1.Keys/Exchange" {
            Extension::put(
                &mut head.extensions,
                Arrivals::new(Arc::clone(account), std::mem::take(&mut body)),
            );
        }
        let refuse =
            |_: &_| async { Err(Status::out_of_range("the request is too long for this service")) }.boxed();
        let Ok(response) = account
            .serve_grpc(Request::from_parts(head, body), refuse, |request| self.routes.call(request))
            .await;
        Ok(account.send(response))
    }
}

impl tower_service::Service<Request<Body>> for Router {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        self.clone().answer(request).map(|answer| Ok(answer.unwrap_or_else(Status::into_http))).boxed()
    }
}

/// `Cluster` and `Peer` always serve, because a node without a cluster needs them to join one. The empty name stands
/// for the whole server.
async fn report_health(service: Arc<Service>, health: HealthReporter) {
    for name in ["pentad.v1.Cluster", "pentad.v1.Peer"] {
        health.set_service_status(name, ServingStatus::Serving).await;
    }
    loop {
        let status =
            if service.backend.is_serving() { ServingStatus::Serving } else { ServingStatus::NotServing };
        for name in ["", "pentad.v1.Keys"] {
            health.set_service_status(name, status).await;
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}
