//! Maps each path to its response.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{ALLOW, CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Method, Response, StatusCode};
use tokio::time::Instant;

use super::page_data::PageData;
use super::{metrics, page};
use crate::error::{Error, ErrorKind, Result};
use crate::raft::Certainty;
use crate::random;
use crate::state::Shared;

/// How long the readiness check may take.
const READY_MAX: Duration = Duration::from_secs(2);

const TEXT: &str = "text/plain; charset=utf-8";
const HTML: &str = "text/html; charset=utf-8";
const METRICS: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Responds to a request. A request body is not read.
pub(super) async fn answer(shared: &Arc<Shared>, method: &Method, path: &str) -> Response<Full<Bytes>> {
    if !matches!(*method, Method::GET | Method::HEAD) {
        let mut response = text(StatusCode::METHOD_NOT_ALLOWED, "only GET and HEAD are answered");
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
        return response;
    }
    match path {
        "/" => status_page(shared).await,
        "/metrics" => respond(StatusCode::OK, METRICS, metrics::text(shared)),
        "/livez" => verdict(lives(shared), "the node is running"),
        "/readyz" => verdict(ready(shared).await, "the node is ready"),
        _ => text(StatusCode::NOT_FOUND, "not found; the pages are /, /metrics, /livez and /readyz"),
    }
}

/// Whether the node works, even if it has no leader or lags behind.
fn lives(shared: &Shared) -> Result<()> {
    if let Some(error) = shared.failure() {
        return Err(error);
    }
    match shared.group().ok().and_then(|group| group.state().stopped) {
        Some(why) => Err(Error::new(ErrorKind::Stopped, why)),
        None => Ok(()),
    }
}

/// Whether a linearizable read would succeed now: a majority confirms the leader, and this node has applied
/// all earlier writes. The leader must also commit writes, but a full disk does not count: clients have to reach
/// a node to delete. Clients must accept the certificate of this node.
async fn ready(shared: &Shared) -> Result<()> {
    if shared.is_closing() {
        return Err(Error::new(ErrorKind::Stopped, "the node is shutting down"));
    }
    if let Some(why) = shared.certificate_fault() {
        return Err(Error::new(
            ErrorKind::Unavailable,
            format!("clients refuse the certificate of this node: {why}"),
        ));
    }
    shared.check_not_removed()?;
    let deadline = Instant::now() + READY_MAX;
    if shared.bucket().is_some() {
        return shared.refresh(deadline).await;
    }
    let group = shared.group()?;
    shared.catch_up(&group, Certainty::Confirmed, deadline).await?;
    shared.check_commits().await
}

async fn status_page(shared: &Arc<Shared>) -> Response<Full<Bytes>> {
    // The nonce limits scripts and styles to those of this page, so text from elsewhere cannot add any.
    let nonce: String = match random::id() {
        Ok(id) => id.iter().map(|byte| format!("{byte:02x}")).collect(),
        Err(error) => return text(StatusCode::INTERNAL_SERVER_ERROR, &error.to_string()),
    };
    let html = page::render(&PageData::gather(shared).await, &nonce);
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
