//! Routes a gRPC request to its service. Both the connections and the JSON gateway enter through [`call`].
//!
//! Tonic encodes most responses. It would copy every value into its message, so this file encodes two kinds
//! of responses itself:
//!
//! - The responses of watches, in `watch`.
//! - A *long range*, whose rows are too many to hold in memory. The KV service returns a message without
//!   rows, and [`with_long_range`] streams the rows behind it.
//!
//! The body of a gRPC response is a series of messages, each after a prefix of five bytes. HTTP trailers with
//! the status end it.

use std::future::ready;

use bytes::Bytes;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use http::{Request, Response, header::CONTENT_TYPE};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use pentad_protocol::MESSAGE_BYTES_MAX;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Status, Streaming};
use tonic_prost::ProstDecoder;
use tower_service::Service as _;

use super::pieces::Pieces;
use crate::kv::LongRange;
use crate::session::Session;
use crate::wire::{
    WatchResponse, auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
    lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::Watch as _,
};

/// The prefix of a message: one byte that says whether it is compressed, and its length in four big-endian
/// bytes.
const PREFIX_BYTES: usize = 5;
/// The first byte of the prefix of a message without compression.
const UNCOMPRESSED: u8 = 0;
/// The most responses of watches that are encoded together.
const BATCH_MAX: usize = 64;

/// Answers a gRPC request, within the memory budget of the connection.
pub(super) async fn call(session: Session, request: Request<Body>) -> Response<Body> {
    // The account of the connection uses this check of the token, if the connection has shown none yet.
    let admission = |headers: &http::HeaderMap| {
        let session = session.clone();
        let metadata = MetadataMap::from_headers(headers.clone());
        async move { session.admit(&metadata).await.map(drop) }.boxed()
    };
    session.gateway.account().serve_grpc(request, admission, |request| route(session.clone(), request)).await
}

async fn route(session: Session, request: Request<Body>) -> Response<Body> {
    // The path is `/service/method`.
    let service_name = request.uri().path().split('/').nth(1).unwrap_or_default();
    let answering = match service_name {
        "etcdserverpb.KV" => {
            KvServer::new(session).max_decoding_message_size(MESSAGE_BYTES_MAX).call(request)
        }
        "etcdserverpb.Watch" if request.uri().path() == "/etcdserverpb.Watch/Watch" => {
            return Box::pin(watch(session, request)).await.unwrap_or_else(Status::into_http);
        }
        "etcdserverpb.Lease" => LeaseServer::new(session).call(request),
        "etcdserverpb.Cluster" => ClusterServer::new(session).call(request),
        "etcdserverpb.Maintenance" => MaintenanceServer::new(session).call(request),
        "etcdserverpb.Auth" => AuthServer::new(session).call(request),
        _ => return Status::unimplemented("unknown service").into_http(),
    };
    // The error type is `Infallible`, because tonic puts every failure into the response.
    let Ok(response) = answering.await;
    response
}

/// Serves a stream of watches, and encodes its responses itself. Tonic would copy every value into its
/// message.
async fn watch(session: Session, request: Request<Body>) -> Result<Response<Body>, Status> {
    let request = request.map(|body| Streaming::new_request(ProstDecoder::default(), body, None, None));
    let responses = session.watch(tonic::Request::from_http(request)).await?.into_inner();
    // A status always ends the body. If no error comes first, it is the status `Ok` after the last response.
    let final_status = stream::once(ready(Err(Status::ok(""))));
    let batches = responses.chain(final_status).ready_chunks(BATCH_MAX);
    let frames = batches.flat_map(|batch| stream::iter(watch_frames(batch)));
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
    Ok(response)
}

/// Encodes a batch of watch responses as frames of the body. A status in the batch becomes the trailers.
fn watch_frames(
    batch: Vec<Result<WatchResponse, Status>>,
) -> impl Iterator<Item = Result<Frame<Bytes>, Status>> {
    let mut pieces = Pieces::default();
    let mut final_status = None;
    for next in batch {
        match next {
            Ok(response) => pieces.add_watch_response(response),
            Err(status) => {
                final_status = Some(status);
                break;
            }
        }
    }
    let trailers = final_status.map(|status| {
        let mut trailers = http::HeaderMap::new();
        status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
    });
    pieces.finish().into_iter().map(Frame::data).map(Ok).chain(trailers)
}

/// Puts the prefix before `message`. The length in the prefix includes `later_bytes` that the caller sends
/// afterwards.
pub(super) fn framed(message: &[u8], later_bytes: u32) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("only short messages are framed here") + later_bytes;
    [&[UNCOMPRESSED], &length.to_be_bytes()[..], message].concat()
}

/// If the response carries a [`LongRange`], appends the rows of that range to its message. Protobuf allows
/// fields in any order, so the rows can follow the other fields.
pub(super) fn with_long_range(mut response: Response<Body>) -> Response<Body> {
    let Some(range) = response.extensions_mut().remove::<LongRange>() else { return response };
    response.map(|body| {
        // Tonic's body has the short message without rows, and the trailers.
        let frames = stream::once(body.collect()).map_ok(move |collected| {
            let trailers = collected.trailers().cloned().map(Frame::trailers);
            // The message gets a new prefix, whose length includes the rows.
            let first_message = Bytes::from(framed(&collected.to_bytes()[PREFIX_BYTES..], range.bytes));
            let rows = range.parts().map_ok(|part| stream::iter(Pieces::of_range(part)).map(Ok::<_, Status>));
            let data_frames =
                stream::once(ready(Ok(first_message))).chain(rows.try_flatten()).map_ok(Frame::data);
            data_frames.chain(stream::iter(trailers).map(Ok))
        });
        Body::new(StreamBody::new(frames.try_flatten()))
    })
}
