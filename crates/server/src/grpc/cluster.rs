//! The gRPC service `Cluster`, and [`unary`], which answers one method without generated code.
//!
//! The server itself answers `Status`, `Members` and `Backup`, which work with every backend. It passes all
//! other methods on to the backend, because they need a Raft cluster. The backends use [`unary`] for those
//! methods, and for the service `Peer`.

use std::sync::Arc;

use pentad_protocol::wire::{MembersRequest, StatusRequest};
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

/// The status as `guest` may see it. This adds the facts about the store that only a remote command needs:
/// its evictions, its size bound, and the setting that limits the undo of a range delete.
fn status(guest: &Guest) -> pentad_protocol::wire::StatusResponse {
    let mut status = guest.status();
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

/// Answers a request to the service `Cluster`. The caller has checked that `guest` may use the method.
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
            let send = OneShot(Some(|requests| backup::send(guest.service, requests)));
            Grpc::new(ProstCodec::default())
                .max_decoding_message_size(ADMIN_BYTES_MAX)
                .streaming(send, request)
                .await
        }
        _ => backend.grpc(request).await,
    }
}

/// Answers a unary gRPC request: decodes its message, passes it to `method`, and encodes the answer or the
/// failure.
pub async fn unary<Input, Answer, E, F>(
    request: http::Request<Body>,
    method: impl FnOnce(Input) -> F,
) -> http::Response<Body>
where
    Input: Message + Default + 'static,
    Answer: Message + 'static,
    E: Into<Failure>,
    F: Future<Output = Result<Answer, E>>,
{
    let is_peer = request.uri().path().starts_with("/pentad.v1.Peer/");
    let bytes_max = if is_peer { MESSAGE_BYTES_MAX } else { ADMIN_BYTES_MAX };
    let grpc_method = |message| async {
        let answer = method(message).await;
        answer.map(Response::new).map_err(|error| Status::from(error.into()))
    };
    Grpc::new(ProstCodec::default())
        .max_decoding_message_size(bytes_max)
        .unary(OneShot(Some(grpc_method)), request)
        .await
}

/// Turns an `FnOnce` into the `Service` that tonic requires. It serves one request, and is `None` afterwards.
struct OneShot<M>(Option<M>);

impl<Input, Answer, F, M> tower_service::Service<Request<Input>> for OneShot<M>
where
    F: Future<Output = Result<Answer, Status>>,
    M: FnOnce(Input) -> F,
{
    type Response = Answer;
    type Error = Status;
    type Future = F;

    fn poll_ready(&mut self, _: &mut std::task::Context<'_>) -> std::task::Poll<Result<(), Status>> {
        Ok(()).into()
    }

    fn call(&mut self, request: Request<Input>) -> F {
        let method = self.0.take().expect("a request calls its method once");
        method(request.into_inner())
    }
}
