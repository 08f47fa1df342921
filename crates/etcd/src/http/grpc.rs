//! Routes a gRPC request to its service, and frames messages where tonic cannot.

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
    auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer, lease_server::LeaseServer,
    maintenance_server::MaintenanceServer, watch_server::Watch as _,
};

/// A flag for compression and a length precede each message.
const PREFIX_BYTES: usize = 5;
/// The most responses of watches that share a frame.
const BATCH_MAX: usize = 64;

pub(super) async fn call(session: Session, request: Request<Body>) -> Response<Body> {
    let admission = |headers: &http::HeaderMap| {
        let session = session.clone();
        let metadata = MetadataMap::from_headers(headers.clone());
        async move { session.admit(&metadata).await.map(drop) }.boxed()
    };
    session.gateway.account().serve_grpc(request, admission, |request| route(session.clone(), request)).await
}

async fn route(session: Session, request: Request<Body>) -> Response<Body> {
    let answering = match request.uri().path().split('/').nth(1).unwrap_or_default() {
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
    let Ok(response) = answering.await;
    response
}

/// Serves a stream of watches, and encodes its responses itself. Tonic would copy every value into its message.
async fn watch(session: Session, request: Request<Body>) -> Result<Response<Body>, Status> {
    let request = request.map(|body| Streaming::new_request(ProstDecoder::default(), body, None, None));
    let responses = session.watch(tonic::Request::from_http(request)).await?.into_inner();
    let batches = responses.chain(stream::once(ready(Err(Status::ok(""))))).ready_chunks(BATCH_MAX);
    let frames = batches.flat_map(|batch| {
        let mut pieces = Pieces::default();
        let mut end = None;
        for next in batch {
            match next {
                Ok(response) => pieces.add_watch_response(response),
                Err(status) => {
                    end = Some(status);
                    break;
                }
            }
        }
        // The trailers end the body.
        let trailers = end.map(|status| {
            let mut trailers = http::HeaderMap::new();
            status.add_header(&mut trailers).map(|()| Frame::trailers(trailers))
        });
        stream::iter(pieces.finish().into_iter().map(Frame::data).map(Ok).chain(trailers))
    });
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
    Ok(response)
}

/// The beginning of a message with its prefix. `more` bytes of the message follow.
pub(super) fn framed(message: &[u8], more: u32) -> Vec<u8> {
    let length = u32::try_from(message.len()).expect("only short messages are framed here") + more;
    [&[0], &length.to_be_bytes()[..], message].concat()
}

/// Appends the rows of a long range to its message. Protobuf reads concatenated messages as one.
pub(super) fn with_long_range(mut response: Response<Body>) -> Response<Body> {
    let Some(range) = response.extensions_mut().remove::<LongRange>() else { return response };
    response.map(|body| {
        let frames = stream::once(body.collect()).map_ok(move |body| {
            let trailers = body.trailers().cloned().map(Frame::trailers);
            let head = Bytes::from(framed(&body.to_bytes()[PREFIX_BYTES..], range.bytes));
            let rows = range.parts().map_ok(|rows| stream::iter(Pieces::of_range(rows)).map(Ok::<_, Status>));
            stream::once(ready(Ok(head)))
                .chain(rows.try_flatten())
                .map_ok(Frame::data)
                .chain(stream::iter(trailers).map(Ok))
        });
        Body::new(StreamBody::new(frames.try_flatten()))
    })
}
