//! Routes a gRPC request to its service, and frames messages where tonic cannot.

use std::future::ready;

use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::Frame;
use pentad_client::MESSAGE_BYTES_MAX;
use prost::Message as _;
use tonic::Status;
use tonic::body::Body;
use tower_service::Service as _;

use crate::kv::LongRange;
use crate::session::Session;
use crate::wire::{
    RangeResponse, auth_server::AuthServer, cluster_server::ClusterServer, kv_server::KvServer,
    lease_server::LeaseServer, maintenance_server::MaintenanceServer, watch_server::WatchServer,
};

/// A flag for compression and a length precede each message.
const PREFIX_BYTES: usize = 5;

pub(super) async fn call(session: Session, request: Request<Body>) -> Response<Body> {
    let answering = match request.uri().path().split('/').nth(1).unwrap_or_default() {
        "etcdserverpb.KV" => {
            KvServer::new(session).max_decoding_message_size(MESSAGE_BYTES_MAX).call(request)
        }
        "etcdserverpb.Watch" => WatchServer::new(session).call(request),
        "etcdserverpb.Lease" => LeaseServer::new(session).call(request),
        "etcdserverpb.Cluster" => ClusterServer::new(session).call(request),
        "etcdserverpb.Maintenance" => MaintenanceServer::new(session).call(request),
        "etcdserverpb.Auth" => AuthServer::new(session).call(request),
        _ => return Status::unimplemented("unknown service").into_http(),
    };
    let Ok(response) = answering.await;
    response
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
            let head = stream::once(ready(Ok(framed(&body.to_bytes()[PREFIX_BYTES..], range.bytes))));
            let rows =
                range.parts().map_ok(|kvs| RangeResponse { kvs, ..Default::default() }.encode_to_vec());
            head.chain(rows)
                .map_ok(|bytes| Frame::data(Bytes::from(bytes)))
                .chain(stream::iter(trailers).map(Ok))
        });
        Body::new(StreamBody::new(frames.try_flatten()))
    })
}
