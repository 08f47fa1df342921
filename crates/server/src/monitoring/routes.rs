//! Maps each path of the HTTP port to its response. The HTTP listener calls `answer` for every request.
//!
//! | path | response |
//! | --- | --- |
//! | `/` | the status page, for people |
//! | `/metrics` | the metrics, for Prometheus |
//! | `/livez` | 200, or 503 if only a restart helps the node |
//! | `/readyz` | 200, or 503 if clients should not be sent to the node at present |

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Method, Response, StatusCode};

use super::page_data::PageData;
use super::{metrics, page};
use crate::access::Service;
use crate::error::{FailureKind, Result, failure};
use crate::host::random_id;

/// How long the readiness check waits for this node to catch up with the acknowledged writes.
const READY_MAX: Duration = Duration::from_secs(2);

// The content types of the responses.
const TEXT: &str = "text/plain; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Responds to a request. A request body is not read.
pub(super) async fn answer(service: &Arc<Service>, method: &Method, path: &str) -> Response<Full<Bytes>> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are answered");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    match path {
        "/" => status_page(service).await,
        "/metrics" => respond(StatusCode::OK, METRICS, metrics::text(service)),
        "/livez" => probe_response(check_live(service), "the node is running"),
        "/readyz" => probe_response(check_ready(service).await, "the node is ready"),
        _ => text(StatusCode::NOT_FOUND, "not found; the pages are /, /metrics, /livez and /readyz"),
    }
}

/// Fails if only a restart helps the node. A node without a leader, or one that lags behind, passes.
fn check_live(service: &Service) -> Result<()> {
    service.host.check_not_failed()?;
    service.backend.check_live()
}

/// Passes if all of these hold:
///
/// 1. The node is not shutting down.
/// 2. Clients accept its certificate.
/// 3. A linearizable read would succeed now: a majority confirms the leader, and this node has applied all
///    earlier writes.
/// 4. The leader commits writes.
///
/// A full disk does not fail the check, because clients have to reach a node to delete keys.
async fn check_ready(service: &Service) -> Result<()> {
    if service.host.is_closing() {
        return Err(failure(FailureKind::Stopped, "the node is shutting down"));
    }
    if let Some(why) = service.host.certificate_fault() {
        return Err(failure(
            FailureKind::Unavailable,
            format!("clients refuse the certificate of this node: {why}"),
        ));
    }
    service.backend.refresh(READY_MAX).await?;
    service.backend.check_leader().await
}

async fn status_page(service: &Arc<Service>) -> Response<Full<Bytes>> {
    // The nonce limits scripts and styles to those of this page, so text from elsewhere cannot add any.
    let nonce = match random_id() {
        Ok(id) => hex::encode(id),
        Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    };
    let html = page::render(&PageData::gather(service).await, &nonce);
    let mut response = respond(StatusCode::OK, HTML, html);
    let policy = format!(
        "default-src 'none'; style-src 'nonce-{nonce}'; script-src 'nonce-{nonce}'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
    );
    if let Ok(policy) = HeaderValue::try_from(policy) {
        response.headers_mut().insert("content-security-policy", policy);
    }
    response
}

/// The response to `/livez` or `/readyz`: 200 with `healthy_text`, or 503 with the error of the check.
fn probe_response(check: Result<()>, healthy_text: &str) -> Response<Full<Bytes>> {
    match check {
        Ok(()) => text(StatusCode::OK, healthy_text),
        Err(error) => text(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    }
}

/// A response with one line of plain text.
fn text(status: StatusCode, line: &str) -> Response<Full<Bytes>> {
    respond(status, TEXT, format!("{line}\n"))
}

/// A response with the headers that all pages share: browsers must not cache it, guess its type, or send a
/// referrer from it.
fn respond(status: StatusCode, content_type: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    for (name, value) in [
        (CONTENT_TYPE, content_type),
        (CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("x-content-type-options"), "nosniff"),
        (HeaderName::from_static("referrer-policy"), "no-referrer"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
