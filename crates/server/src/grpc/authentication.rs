//! Decides whether a request may pass, before its body is read.

use std::sync::Arc;

use http::request::Parts;
use pentad_keyspace::effects::{Action, Effect};
use tonic::{Code, Status};

use crate::access::{Service, refuse};
use crate::guest::Guest;
use crate::host::Host;
use crate::telemetry::Reason;
use crate::transport::{ConnectionInfo, Side};

/// Refuses a client on a connection that is reserved for nodes.
pub(super) fn check_client(host: &Host, info: &ConnectionInfo) -> Result<(), Status> {
    if let Err(status) = info.check() {
        host.telemetry.refusals.record(Reason::ConnectionLimit, Some(info.peer()), status.message());
        return Err(status);
    }
    Ok(())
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
        .check(&Effect::on_store(action_of(head.uri.path())))
        .map_err(|failure| refuse(Code::PermissionDenied, failure))?;
    Ok(Guest::admitted(service, access, &info.account))
}

/// The action that every call of a method has. It is checked before the server reads the request.
fn action_of(path: &str) -> Action {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    match (service, method) {
        ("pentad.v1.Keys", "Get" | "GetMulti" | "Range" | "Describe" | "Watch" | "WatchWithin") => {
            Action::Read
        }
        ("pentad.v1.Keys", "Batch" | "NewestFirst") => Action::Read,
        ("pentad.v1.Keys", "Put" | "Delete" | "CompareAndSwap" | "Increment" | "Transact") => Action::Write,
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
