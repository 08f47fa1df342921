//! Decides whether a request may pass, before its body is read.

use std::sync::Arc;

use http::request::Parts;
use pentad_protocol::security::Scope;
use tonic::{Code, Status};

use crate::access::{Service, refuse};
use crate::guest::Guest;
use crate::host::Host;
use crate::telemetry::Reason;
use crate::transport::{ConnectionInfo, Side};

/// Refuses a client on a connection that is reserved for nodes.
pub(super) fn check_client(host: &Host, info: &ConnectionInfo) -> Result<(), Status> {
    let refusals = &host.telemetry.refusals;
    info.check().inspect_err(|it| refusals.record(Reason::ConnectionLimit, Some(info.peer()), it.message()))
}

/// Refuses a client that calls the service of the nodes.
pub(super) fn check_node(host: &Host, info: &ConnectionInfo) -> Result<(), Status> {
    if info.side() == Side::Client {
        let text = "only nodes call this service; they present a certificate of their own CA";
        host.telemetry.refusals.record(Reason::NotPermitted, Some(info.peer()), text);
        return Err(Status::permission_denied(text));
    }
    info.note_node();
    Ok(())
}

/// The client of a request, if it has the scope of the method.
pub(super) async fn admit(
    service: &Arc<Service>,
    info: &ConnectionInfo,
    head: &Parts,
) -> Result<Guest, Status> {
    let header = head.headers.get(http::header::AUTHORIZATION);
    let text = header.map(|header| header.to_str().ok().and_then(|text| text.split_once(' ')));
    // Any other scheme has no token that could be read.
    let token = text.map(|text| match text {
        Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => token.trim(),
        _ => "",
    });
    let access =
        service.access(token, info.identity(), info.side() == Side::Client, Some(info.peer())).await?;
    access
        .check_scope(scope_of(head.uri.path()))
        .map_err(|failure| refuse(Code::PermissionDenied, failure))?;
    Ok(Guest::admitted(service, access, &info.account))
}

/// The scope that a method always requires; `None` if any valid token may call it.
fn scope_of(path: &str) -> Option<Scope> {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    match (service, method) {
        ("pentad.v1.Keys", "Get" | "GetMulti" | "Range" | "Describe" | "Watch" | "WatchWithin") => {
            Some(Scope::Read)
        }
        ("pentad.v1.Keys", "Batch" | "NewestFirst") => Some(Scope::Read),
        ("pentad.v1.Keys", "Put" | "Delete" | "CompareAndSwap" | "Increment" | "Transact") => {
            Some(Scope::Write)
        }
        ("pentad.v1.Keys", _) | ("pentad.v1.Cluster", "Status" | "Members") => None,
        _ => Some(Scope::Admin),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_known_is_for_administrators() {
        let cases = [
            ("/pentad.v1.Keys/Get", Some(Scope::Read)),
            ("/pentad.v1.Keys/Put", Some(Scope::Write)),
            ("/pentad.v1.Keys/Exchange", None),
            ("/pentad.v1.Cluster/Members", None),
            ("/pentad.v1.Cluster/Remove", Some(Scope::Admin)),
            ("/pentad.v1.Cluster/SomethingNew", Some(Scope::Admin)),
            ("/pentad.v1.Peer/Vote", Some(Scope::Admin)),
            ("", Some(Scope::Admin)),
        ];
        for (path, scope) in cases {
            assert_eq!(scope_of(path), scope, "{path}");
        }
    }
}
