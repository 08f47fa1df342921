//! Decides whether a gRPC request may pass, before its body is read. The router calls these functions.
//!
//! - A request to `Peer`, the service between nodes, needs only [`check_node`].
//! - Any other request needs [`check_client`]. Unless it is for health or reflection, [`admit`] then checks
//!   its token, and that the token permits the method at all. The keys of a call are checked later, when the
//!   server has read them.

use std::sync::Arc;

use http::request::Parts;
use pentad_keyspace::effects::{Action, Effect};
use tonic::{Code, Status};

use crate::access::{Service, refuse};
use crate::guest::Guest;
use crate::host::Host;
use crate::telemetry::Reason;
use crate::transport::{ConnectionInfo, Side};

/// Refuses a client on a connection that is reserved for nodes. A server at its limit of connections accepts
/// a few more, but only for other nodes.
pub(super) fn check_client(host: &Host, info: &ConnectionInfo) -> Result<(), Status> {
    if let Err(status) = info.check() {
        host.telemetry.refusals.record(Reason::ConnectionLimit, Some(info.peer()), status.message());
        return Err(status);
    }
    Ok(())
}

/// Refuses a client that calls the service of the nodes. Without encryption the side of a connection is
/// unknown, and the request passes.
pub(super) fn check_node(host: &Host, info: &ConnectionInfo) -> Result<(), Status> {
    if info.side() == Side::Client {
        let text = "only nodes call this service; they present a certificate of their own CA";
        host.telemetry.refusals.record(Reason::NotPermitted, Some(info.peer()), text);
        return Err(Status::permission_denied(text));
    }
    info.note_node();
    Ok(())
}

/// Authenticates the client of a request by its token or its certificate, and checks that it has the scope
/// for the method. Returns the client as a `Guest`, through which its calls run with its rights.
pub(super) async fn admit(
    service: &Arc<Service>,
    info: &ConnectionInfo,
    parts: &Parts,
) -> Result<Guest, Status> {
    let token = parts.headers.get(http::header::AUTHORIZATION).map(bearer_token);
    // Only the TLS handshake marks a connection as that of a client.
    let is_encrypted_client = info.side() == Side::Client;
    let access = service.access(token, info.identity(), is_encrypted_client, Some(info.peer())).await?;
    access
        .check(&Effect::on_store(action_of(parts.uri.path())))
        .map_err(|failure| refuse(Code::PermissionDenied, failure))?;
    Ok(Guest::admitted(service, access, &info.account))
}

/// The token in a header `Authorization: Bearer TOKEN`. Any other content gives the empty string, which
/// counts as a malformed token.
fn bearer_token(header: &http::HeaderValue) -> &str {
    let scheme_and_token = header.to_str().ok().and_then(|text| text.split_once(' '));
    match scheme_and_token {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        _ => "",
    }
}

/// The action that every call of the method at `path` performs, whatever its request contains.
fn action_of(path: &str) -> Action {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    match (service, method) {
        ("pentad.v1.Keys", "Get" | "GetMulti" | "Range" | "Describe" | "Watch" | "WatchWithin") => {
            Action::Read
        }
        ("pentad.v1.Keys", "Batch" | "NewestFirst") => Action::Read,
        ("pentad.v1.Keys", "Put" | "Delete" | "CompareAndSwap" | "Increment" | "Transact") => Action::Write,
        // Every valid token may perform `Name`. Methods such as `Exchange` carry both reads and writes, so
        // each of their calls is checked by itself.
        ("pentad.v1.Keys", _) | ("pentad.v1.Cluster", "Status" | "Members") => Action::Name,
        _ => Action::Administer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_known_is_for_administrators() {
        let cases = [
            ("/pentad.v1.Keys/Get", Action::Read),
            ("/pentad.v1.Keys/Put", Action::Write),
            ("/pentad.v1.Keys/Exchange", Action::Name),
            ("/pentad.v1.Cluster/Members", Action::Name),
            ("/pentad.v1.Cluster/Remove", Action::Administer),
            ("/pentad.v1.Cluster/SomethingNew", Action::Administer),
            ("/pentad.v1.Peer/Vote", Action::Administer),
            ("", Action::Administer),
        ];
        for (path, action) in cases {
            assert_eq!(action_of(path), action, "{path}");
        }
    }
}
