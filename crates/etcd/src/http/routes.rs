//! Serves one connection on the etcd port, in HTTP/1.1 or HTTP/2.
//!
//! [`serve`] runs the connection, and routes each request:
//!
//! | request | answer |
//! | --- | --- |
//! | content type `application/grpc` | the gRPC services |
//! | `/version` | the emulated version of etcd |
//! | `/livez`, `/health?serializable=true` | healthy if the node can read its own copy of the keys |
//! | `/readyz`, `/health` | healthy if the node can make a linearizable read |
//! | any other path | the JSON gateway |
//!
//! `/health` also fails if this node or its leader has a full disk, unless the query has `exclude=NOSPACE`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, StatusCode, header::CONTENT_TYPE};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::TokioIo;
use pentad_keyspace::{At, Consistency};
use pentad_server::Connection;
use pentad_server::grpc::Http2Limits;
use serde_json::json;
use tonic::body::Body;

use super::authority::AnyAuthority;
use super::{grpc, json};
use crate::cluster::ETCD_VERSION;
use crate::session::Session;

/// How many calls a connection can make beside its streams of watches and lease renewals. Those streams never
/// end, and a client waits in silence at HTTP/2's limit on open requests. So that limit must be higher than
/// theirs.
const CALLS_MAX: u32 = 1_024;
/// An idle connection keeps this buffer.
const HTTP1_BUFFER_BYTES: usize = 64 << 10;
/// A health check fails if its read takes longer.
const HEALTH_CHECK_MAX: Duration = Duration::from_secs(3);

pub(crate) async fn serve(connection: Connection, session: Session) {
    let service = service_fn(|request| {
        let answering = answer(session.clone(), request);
        let account = Arc::clone(session.gateway.account());
        // The account counts the body of the response towards the memory budget.
        async move { Ok::<_, Infallible>(account.send(answering.await)) }
    });
    let mut builder = Http2Limits::new(session.streams_max + CALLS_MAX).for_tiny_messages().hyper_builder();
    if connection.is_http2() {
        // The client has chosen HTTP/2 in its TLS handshake, and may wait for the server to speak first. So
        // the server must not wait for the client's first bytes to detect the version.
        builder = builder.http2_only();
    }
    builder.http1().max_buf_size(HTTP1_BUFFER_BYTES);
    // `AnyAuthority` removes the malformed `:authority` header that older Go clients send.
    let io = TokioIo::new(AnyAuthority::new(connection));
    if let Err(error) = builder.serve_connection(io, service).await {
        tracing::debug!(%error, "a connection of an etcd client ended");
    }
}

async fn answer(session: Session, request: Request<Incoming>) -> Response<Body> {
    let content_type = request.headers().get(CONTENT_TYPE);
    if content_type.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        return grpc::with_long_range(grpc::call(session, request.map(Body::new)).await);
    }
    let has_parameter = |wanted| {
        request.uri().query().is_some_and(|query| query.split('&').any(|parameter| parameter == wanted))
    };
    let is_serializable = has_parameter("serializable=true");
    // Clients must reach a full node to delete keys. So, as in etcd, only `/health` fails with the alarm
    // `NOSPACE`.
    let counts_alarm = request.uri().path() == "/health" && !has_parameter("exclude=NOSPACE");
    let consistency = match request.uri().path() {
        "/version" => {
            return json::response(
                StatusCode::OK,
                &json!({ "etcdserver": ETCD_VERSION, "etcdcluster": "3.5.0" }),
            );
        }
        "/livez" => Consistency::Eventual,
        "/health" if is_serializable => Consistency::Eventual,
        "/health" | "/readyz" => Consistency::Linearizable,
        _ => return Box::pin(json::call(session, request)).await,
    };
    check_health(&session, consistency, counts_alarm).await
}

/// Answers a health check by taking a view of the keys. The check needs no token, so the answer has no
/// details.
async fn check_health(session: &Session, consistency: Consistency, counts_alarm: bool) -> Response<Body> {
    if counts_alarm && session.member.lacks_space().await {
        return unhealthy("ALARM NOSPACE");
    }
    let reading = session.member.keys.view(At::Now(consistency));
    match tokio::time::timeout(HEALTH_CHECK_MAX, reading).await {
        Ok(Ok(_)) => json::response(StatusCode::OK, &json!({ "health": "true", "reason": "" })),
        // The read has failed or timed out.
        Ok(Err(_)) | Err(_) => unhealthy("RAFT NO LEADER"),
    }
}

fn unhealthy(reason: &str) -> Response<Body> {
    json::response(StatusCode::SERVICE_UNAVAILABLE, &json!({ "health": "false", "reason": reason }))
}
