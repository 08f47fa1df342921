//! The service `Cluster`. The server reports and sends backups, and its backend answers the other methods.

use std::sync::Arc;

use pentad_protocol::wire::complete::{MembersRequest, StatusRequest};
use prost::Message;
use tonic::body::Body;
use tonic::server::Grpc;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::backup;
use crate::error::Failure;
use crate::guest::Guest;
use crate::peers::MESSAGE_BYTES_MAX;

/// Maximum bytes of a request to the services `Cluster` and `Maintenance`.
pub(super) const ADMIN_BYTES_MAX: usize = 1 << 20;

/// The status with the facts about the store that only a remote command needs.
fn status(guest: &Guest) -> pentad_protocol::wire::complete::StatusResponse {
    let mut status = guest.complete_status();
    status.evicted_entries = guest.size().filter(|size| size.evicts).map(|size| size.evicted_entries);
    status.size_max = guest.size().map(|size| size.bytes_max).filter(|bytes| *bytes > 0);
    // A node has no store before it joins a cluster.
    if let Ok(source) = guest.service.backend.current()
        && let Some(files) = source.keyspace.files()
    {
        status.undo_limit = Some(files.undo_limit().unwrap_or_default());
    }
    status
}

pub async fn answer_cluster(guest: Guest, request: http::Request<Body>) -> http::Response<Body> {
    let backend = Arc::clone(&guest.service.backend);
    match request.uri().path().trim_start_matches("/pentad.v1.Cluster/") {
        "Status" => unary(request, |_: StatusRequest| async { Ok::<_, Failure>(status(&guest)) }).await,
        "Members" => {
            let members =
                |_: MembersRequest| async { backend.members().await.map(|(members, _statuses)| members) };
            unary(request, members).await
        }
        "Backup" => {
            let send = Once(Some(|requests| backup::send(guest.service, requests)));
            Grpc::new(ProstCodec::default())
                .max_decoding_message_size(ADMIN_BYTES_MAX)
                .streaming(send, request)
                .await
        }
        _ => backend.grpc(request).await,
    }
}

/// Decodes the request of a unary method, and encodes its answer.
pub async fn unary<Q, A, E, F>(
    request: http::Request<Body>,
    method: impl FnOnce(Q) -> F,
) -> http::Response<Body>
where
    Q: Message + Default + 'static,
    A: Message + 'static,
    E: Into<Failure>,
    F: Future<Output = Result<A, E>>,
{
    let is_peer = request.uri().path().starts_with("/pentad.v1.Peer/");
    let bytes_max = if is_peer { MESSAGE_BYTES_MAX } else { ADMIN_BYTES_MAX };
    let method =
        |message| async { method(message).await.map(Response::new).map_err(|it| Status::from(it.into())) };
    Grpc::new(ProstCodec::default())
        .max_decoding_message_size(bytes_max)
        .unary(Once(Some(method)), request)
        .await
}

/// A service for one request.
struct Once<M>(Option<M>);

impl<Q, A, F: Future<Output = Result<A, Status>>, M: FnOnce(Q) -> F> tower_service::Service<Request<Q>>
    for Once<M>
{
    type Response = A;
    type Error = Status;
    type Future = F;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Status>> {
        Ok(()).into()
    }

    fn call(&mut self, request: Request<Q>) -> F {
        self.0.take().expect("a request calls its method once")(request.into_inner())
    }
}
