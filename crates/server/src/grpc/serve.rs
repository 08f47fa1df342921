//! The gRPC port of a server: its start, and the route of each request.
//!
//! The builder of a server calls [`serve`] once. The `Router` then treats each request by its service:
//!
//! | service | caller | answered by |
//! | --- | --- | --- |
//! | `Peer` | another node | the backend |
//! | `Cluster` | an authenticated client | `answer_cluster` |
//! | `Keys`, `Maintenance` | an authenticated client | tonic's generated routes |
//! | health, reflection | any client | tonic's generated routes |
//!
//! The requests and responses of the generated routes count against the memory budget of all clients.

use std::convert::Infallible;
use std::net::TcpListener;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use pentad_protocol::MESSAGE_BYTES_MAX;
use pentad_protocol::wire::keys_server::KeysServer;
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
use super::http2_limits::Http2Limits;
use super::keys::KeysService;
use super::maintenance::MaintenanceService;
use crate::access::Service;
use crate::accounts::{Arrivals, Extension};
use crate::error::{Failure, FailureKind, Result, io_failure, stopped};
use crate::host::spawn;
use crate::transport::{ConnectionInfo, incoming, warn_of_few_descriptors};

/// The pause between two pings on a connection, and the time in which the client must answer a ping.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two updates of the health service.
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);

/// Starts the task that serves on `listener` until the server shuts down.
pub(crate) fn serve(service: &Arc<Service>, listener: TcpListener) -> Result<()> {
    let listener =
        tokio::net::TcpListener::from_std(listener).map_err(|error| io_failure("serve", &error))?;
    let host = Arc::clone(&service.host);
    let limits = service.host.limits;
    warn_of_few_descriptors(limits.connections);
    let connections = incoming(listener, limits, host.peers.credentials.clone(), &host.accounts);
    if let Some(credentials) = host.peers.credentials.clone() {
        certificates::monitor(Arc::clone(&host), credentials);
    }
    let router = Router { service: Arc::clone(service), routes: generated_routes(service)? };
    let server = Http2Limits::new(limits.streams)
        .tonic_builder()
        .concurrency_limit_per_connection(usize::try_from(limits.streams).unwrap_or(usize::MAX))
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT));
    spawn(async move {
        if let Err(error) = server.serve_with_incoming_shutdown(router, connections, host.drained()).await {
            host.fail(Failure::new(FailureKind::Io, format!("the node can no longer serve: {error}")));
        }
    });
    Ok(())
}

/// The routes of the services with generated code. Also starts the task that updates the health service.
fn generated_routes(service: &Arc<Service>) -> Result<Routes> {
    let (reporter, health) = health_reporter();
    spawn(report_health(Arc::clone(service), reporter));
    let reflection_failure =
        |error| Failure::new(FailureKind::Unsupported, format!("the services cannot be described: {error}"));
    let keys = KeysServer::new(KeysService::new(service.host.limits))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let maintenance =
        MaintenanceServer::new(MaintenanceService::new(service)).max_decoding_message_size(ADMIN_BYTES_MAX);
    let routes = Routes::new(health)
        .add_service(reflection().build_v1().map_err(reflection_failure)?)
        // Most tools try the older version of reflection first, and some support no other.
        .add_service(reflection().build_v1alpha().map_err(reflection_failure)?)
        .add_service(keys)
        .add_service(maintenance);
    Ok(routes.prepare())
}

/// A builder of the reflection service, which describes the other services to tools.
fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(pentad_protocol::wire::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

/// Authenticates each request, and passes it to its service.
#[derive(Clone)]
struct Router {
    /// The state that all ports of the server share.
    service: Arc<Service>,
    routes: Routes,
}

impl Router {
    async fn answer(mut self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (mut parts, mut body) = request.into_parts();
        let info =
            parts.extensions.remove::<ConnectionInfo>().ok_or_else(|| Status::internal("no connection"))?;
        if parts.uri.path().starts_with("/pentad.v1.Peer/") {
            check_node(&self.service.host, &info)?;
            return Ok(Arc::clone(&self.service.backend).grpc(Request::from_parts(parts, body)).await);
        }

        check_client(&self.service.host, &info)?;
        // A server that is closing keeps the port open only for the other members.
        if self.service.host.is_closing() {
            return Err(stopped().into());
        }
        // Only health and reflection need no token. The names of both services begin with `grpc.`.
        if !parts.uri.path().starts_with("/grpc.") {
            let guest = admit(&self.service, &info, &parts).await?;
            if parts.uri.path().starts_with("/pentad.v1.Cluster/") {
                return Ok(Box::pin(answer_cluster(guest, Request::from_parts(parts, body))).await);
            }
            // The methods of `Keys` find their client in the extensions of the request.
            parts.extensions.insert(guest);
        }

        let account = &info.account;
        if parts.uri.path() == "/pentad.v1.Keys/Exchange" {
            // This stream reads its own body, so that a lack of memory refuses single calls and does not end
            // the stream. Tonic gets an empty body instead.
            let arrivals = Arrivals::new(Arc::clone(account), std::mem::take(&mut body));
            Extension::put(&mut parts.extensions, arrivals);
        }
        // `serve_grpc` runs this check only for a long request on a connection that is not authenticated.
        // Here, that can only be a request for health or reflection.
        let refuse =
            |_: &_| async { Err(Status::out_of_range("the request is too long for this service")) }.boxed();
        let Ok(response) = account
            .serve_grpc(Request::from_parts(parts, body), refuse, |request| self.routes.call(request))
            .await;
        // The response counts against the budget until the transport has written it.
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

/// Keeps the health service up to date. Never returns.
async fn report_health(service: Arc<Service>, health: HealthReporter) {
    // These two services always serve, because a node without a cluster needs them to join one.
    for name in ["pentad.v1.Cluster", "pentad.v1.Peer"] {
        health.set_service_status(name, ServingStatus::Serving).await;
    }
    loop {
        let status =
            if service.backend.is_serving() { ServingStatus::Serving } else { ServingStatus::NotServing };
        // The empty name stands for the whole server.
        for name in ["", "pentad.v1.Keys"] {
            health.set_service_status(name, status).await;
        }
        tokio::time::sleep(HEALTH_INTERVAL).await;
    }
}
