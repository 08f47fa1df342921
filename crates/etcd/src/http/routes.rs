//! Serves one connection, in HTTP/1.1 or HTTP/2.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::{Request, Response, StatusCode, header::CONTENT_TYPE};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use pentad_keyspace::{At, Consistency};
use pentad_server::Connection;
use serde_json::json;
use tonic::body::Body;

use super::authority::AnyAuthority;
use super::{grpc, json};
use crate::cluster::ETCD_VERSION;
use crate::session::Session;

/// The calls that a connection with all its streams can still make. A client waits in silence at the limit of
/// HTTP/2, so the streams, which never end, must not reach it.
const CALLS_MAX: u32 = 1_024;
/// `h2` counts each unread frame as 256 bytes, and closes a connection if they exceed half of its window. A stream
/// with a full window of lease renewals must stay below that.
const STREAM_WINDOW_BYTES: u32 = 256 << 10;
const CONNECTION_WINDOW_BYTES: u32 = 32 << 20;
/// An idle connection keeps this buffer.
const HTTP1_BUFFER_BYTES: usize = 64 << 10;
const HEALTH_CHECK_MAX: Duration = Duration::from_secs(3);

pub(crate) async fn serve(connection: Connection, session: Session) {
    let service = service_fn(|request| {
        let answering = answer(session.clone(), request);
        let account = Arc::clone(session.gateway.account());
        async move { Ok::<_, Infallible>(account.send(answering.await)) }
    });
    let mut builder = Builder::new(TokioExecutor::new());
    if connection.is_http2() {
        // Such a client may wait for the server to speak first.
        builder = builder.http2_only();
    }
    builder.http1().max_buf_size(HTTP1_BUFFER_BYTES);
    builder
        .http2()
        .max_concurrent_streams(session.streams_max + CALLS_MAX)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    if let Err(error) = builder.serve_connection(TokioIo::new(AnyAuthority::new(connection)), service).await {
        tracing::debug!(%error, "a connection of an etcd client ended");
    }
}

async fn answer(session: Session, request: Request<Incoming>) -> Response<Body> {
    let content_type = request.headers().get(CONTENT_TYPE);
    if content_type.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        return grpc::with_long_range(grpc::call(session, request.map(Body::new)).await);
    }
    let has_parameter =
        |wanted| request.uri().query().is_some_and(|query| query.split('&').any(|it| it == wanted));
    let is_serializable = has_parameter("serializable=true");
    // Clients have to reach a full node to delete, so only `/health` counts the alarm, as in etcd.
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
    // These need no token, so the answer has no details.
    if counts_alarm && session.member.lacks_space().await {
        let answer = json!({ "health": "false", "reason": "ALARM NOSPACE" });
        return json::response(StatusCode::SERVICE_UNAVAILABLE, &answer);
    }
    match tokio::time::timeout(HEALTH_CHECK_MAX, session.member.keys.view(At::Now(consistency))).await {
        Ok(Ok(_)) => json::response(StatusCode::OK, &json!({ "health": "true", "reason": "" })),
        _ => json::response(
            StatusCode::SERVICE_UNAVAILABLE,
            &json!({ "health": "false", "reason": "RAFT NO LEADER" }),
        ),
    }
}
