//! Maps each path to its response.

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

/// How long the readiness check may take.
const READY_MAX: Duration = Duration::from_secs(2);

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
        "/livez" => verdict(lives(service), "the node is running"),
        "/readyz" => verdict(ready(service).await, "the node is ready"),
        _ => text(StatusCode::NOT_FOUND, "not found; the pages are /, /metrics, /livez and /readyz"),
    }
}

/// Whether the node works, even if it has no leader or lags behind.
fn lives(service: &Service) -> Result<()> {
    service.host.check_not_failed()?;
    service.backend.check_live()
}

/// Whether a linearizable read would succeed now: a majority confirms the leader, and this node has applied
/// all earlier writes. The leader must also commit writes, but a full disk does not count: clients have to reach
/// a node to delete. Clients must accept the certificate of this node.
async fn ready(service: &Service) -> Result<()> {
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
    let nonce: String = match random_id() {
        Ok(id) => id.iter().map(|byte| format!("{byte:02x}")).collect(),
        Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    };
    let html = page::render(&PageData::gather(service).await, &nonce);
    let mut response = respond(StatusCode::OK, HTML, html);
    let policy = format!(
        "default-src 'none'; style-src 'nonce-{nonce}'; script-src 'nonce-{nonce}'; connect-src 'self'; base-uri 'none'; form-action \
         'none'; frame-ancestors 'none'"
    );
    if let Ok(policy) = HeaderValue::try_from(policy) {
        response.headers_mut().insert("content-security-policy", policy);
    }
    response
}

fn verdict(found: Result<()>, well: &str) -> Response<Full<Bytes>> {
    match found {
        Ok(()) => text(StatusCode::OK, well),
        Err(error) => text(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    }
}

fn text(status: StatusCode, text: &str) -> Response<Full<Bytes>> {
    respond(status, TEXT, format!("{text}\n"))
}

fn respond(status: StatusCode, kind: &'static str, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    *response.status_mut() = status;
    for (name, value) in [
        (CONTENT_TYPE, kind),
        (CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("x-content-type-options"), "nosniff"),
        (HeaderName::from_static("referrer-policy"), "no-referrer"),
    ] {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}
