//! The JSON gateway: translates a request into gRPC, and its answer back.
//!
//! Invariant: the gateway has no access to keys of its own, so every check of the services applies.

use std::future::ready;
use std::sync::LazyLock;

use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _, stream};
use http::header::{AUTHORIZATION, CONTENT_TYPE, ORIGIN};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full, Limited, StreamBody};
use hyper::body::{Frame, Incoming};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions};
use serde_json::{Value, json};
use tonic::body::Body;
use tonic::codec::{DecodeBuf, Decoder};
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

use super::{grpc, json_request};
use crate::errors;
use crate::kv::LongRange;
use crate::session::{REQUIRE_LEADER, Session};
use crate::watch::ValueBytesMax;

/// Twice etcd's longest request in base64.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// The server checks the token before it reads more of a request.
const UNCHECKED_BYTES_MAX: usize = 32 << 10;

static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(&include_bytes!("../../generated/descriptors.bin")[..])
        .expect("the generator has made them")
});

fn method_of(path: &str) -> Option<MethodDescriptor> {
    let name = match ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|prefix| path.strip_prefix(prefix))? {
        "kv/range" => "Range",
        "kv/put" => "Put",
        "kv/deleterange" => "DeleteRange",
        "kv/txn" => "Txn",
        "kv/compaction" => "Compact",
        "watch" => "Watch",
        "lease/grant" => "LeaseGrant",
        "lease/keepalive" => "LeaseKeepAlive",
        "lease/revoke" | "kv/lease/revoke" => "LeaseRevoke",
        "lease/timetolive" | "kv/lease/timetolive" => "LeaseTimeToLive",
        "lease/leases" | "kv/lease/leases" => "LeaseLeases",
        "cluster/member/list" => "MemberList",
        "maintenance/status" => "Status",
        "maintenance/alarm" => "Alarm",
        "maintenance/defragment" => "Defragment",
        "maintenance/snapshot" => "Snapshot",
        "auth/authenticate" => "Authenticate",
        "auth/status" => "AuthStatus",
        _ => return None,
    };
    DESCRIPTORS.services().find_map(|service| service.methods().find(|method| method.name() == name))
}

pub(super) async fn call(session: Session, request: Request<Incoming>) -> Response<Body> {
    translate(session, request).await.unwrap_or_else(|status| refusal(http_status(status.code()), &status))
}

fn refusal(http_status: StatusCode, status: &Status) -> Response<Body> {
    let code = i32::from(status.code());
    let text = status.message();
    response(http_status, &json!({ "error": text, "message": text, "code": code }))
}

async fn translate(session: Session, request: Request<Incoming>) -> Result<Response<Body>, Status> {
    let method = method_of(request.uri().path()).ok_or_else(|| Status::not_found("Not Found"))?;
    if request.method() != Method::POST {
        return Ok(refusal(StatusCode::METHOD_NOT_ALLOWED, &Status::unimplemented("Method Not Allowed")));
    }
    // Otherwise any web page could write to a node without tokens on its visitor's machine.
    if request.headers().contains_key(ORIGIN) {
        return Err(Status::permission_denied("the gateway refuses requests from web pages"));
    }
    let request = to_grpc(&session, &method, request).await?;
    let (mut head, body) = grpc::call(session, request).await.into_parts();
    if let Some(status) = Status::from_header_map(&head.headers).filter(|status| status.code() != Code::Ok) {
        return Err(status);
    }
    let mut messages =
        Streaming::new_response(ToJson(method.output()), body, head.status, None, Some(usize::MAX));
    let Some(first) = messages.message().await? else { return Ok(streamed(stream::empty())) };
    if method.is_server_streaming() {
        let lines = stream::once(ready(Ok(first))).chain(messages).map(|message| match message {
            Ok(message) => json!({ "result": message }),
            Err(status) => {
                let code = i32::from(status.code());
                let http_code = http_status(status.code()).as_u16();
                json!({ "error": { "grpc_code": code, "http_code": http_code, "message": status.message() } })
            }
        });
        return Ok(streamed(lines.map(|line| Ok(format!("{line}\n")))));
    }
    Ok(match head.extensions.remove::<LongRange>() {
        Some(range) => long_range(&first, &range),
        None => response(StatusCode::OK, &first),
    })
}

async fn to_grpc(
    session: &Session,
    method: &MethodDescriptor,
    request: Request<Incoming>,
) -> Result<Request<Body>, Status> {
    let (head, body) = request.into_parts();
    let text = receive(session, head.headers.get(AUTHORIZATION), body).await?;
    let messages = json_request::messages(method, &text).map_err(Status::invalid_argument)?;
    let framed: Vec<_> = messages.iter().map(|message| grpc::framed(&message.encode_to_vec(), 0)).collect();
    let messages = framed.concat();
    let mut request = Request::post(format!("/{}/{}", method.parent_service().full_name(), method.name()));
    // The translation needs a whole message in memory.
    request = request.extension(ValueBytesMax(pentad_protocol::VALUE_BYTES_MAX));
    for (name, metadata) in [(AUTHORIZATION.as_str(), "token"), ("grpc-metadata-hasleader", REQUIRE_LEADER)] {
        if let Some(value) = head.headers.get(name) {
            request = request.header(metadata, value);
        }
    }
    Ok(request.body(Body::new(Full::new(Bytes::from(messages)))).expect("the path and the headers are valid"))
}

/// Reads the text of a request within the memory budget.
async fn receive(session: &Session, token: Option<&HeaderValue>, body: Incoming) -> Result<Vec<u8>, Status> {
    let unreadable = |error: Status| {
        Status::invalid_argument(format!(
            "cannot read a request of at most {REQUEST_BYTES_MAX} bytes: {}",
            error.message()
        ))
    };
    let mut pieces = Body::new(Limited::new(body, REQUEST_BYTES_MAX)).into_data_stream();
    let mut memory = session.gateway.account().reservation();
    let mut text = Vec::new();
    while let Some(piece) = pieces.try_next().await.map_err(unreadable)? {
        let length = text.len() + piece.len();
        memory.set_awaits_client(false);
        if text.len() <= UNCHECKED_BYTES_MAX && length > UNCHECKED_BYTES_MAX {
            let header = token.map(|token| (http::HeaderName::from_static("token"), token.clone()));
            session.admit(&MetadataMap::from_headers(header.into_iter().collect())).await?;
        }
        memory.resize(length).await.map_err(errors::of)?;
        memory.set_awaits_client(true);
        text.extend_from_slice(&piece);
    }
    Ok(text)
}

/// Decodes the messages of one type.
struct ToJson(MessageDescriptor);

impl ToJson {
    fn convert(&self, bytes: impl bytes::Buf) -> Result<Value, Status> {
        let message = DynamicMessage::decode(self.0.clone(), bytes)
            .map_err(|error| Status::internal(error.to_string()))?;
        let options = SerializeOptions::new().use_proto_field_name(true);
        let mut value = message
            .serialize_with_options(serde_json::value::Serializer, &options)
            .map_err(|error| Status::internal(error.to_string()))?;
        // Our protocol file declares the type of an alarm as a number, and etcd prints its name.
        for alarm in value.get_mut("alarms").and_then(Value::as_array_mut).into_iter().flatten() {
            alarm["alarm"] = "NOSPACE".into();
        }
        Ok(value)
    }
}

impl Decoder for ToJson {
    type Item = Value;
    type Error = Status;

    fn decode(&mut self, bytes: &mut DecodeBuf<'_>) -> Result<Option<Value>, Status> {
        self.convert(bytes).map(Some)
    }
}

/// Streams the JSON object for a long range.
///
/// The rows come first, and then the fields of the object `rest`, which has at least a header.
fn long_range(rest: &Value, range: &LongRange) -> Response<Body> {
    let row = ToJson(DESCRIPTORS.get_message_by_name("etcdserverpb.KeyValue").expect("the protocol has it"));
    let rows = range.parts().enumerate().map(move |(index, part)| {
        let texts = part?.into_iter().map(|kv| Ok(row.convert(&kv.encode_to_vec()[..])?.to_string()));
        let texts = texts.collect::<Result<Vec<_>, Status>>()?;
        let lead = if index == 0 { r#"{"kvs":["# } else { "," };
        Ok(format!("{lead}{}", texts.join(",")))
    });
    // This closes the list of rows, and continues with the fields of `rest` behind its opening brace.
    let end = format!("],{}", &rest.to_string()[1..]);
    streamed(rows.chain(stream::once(ready(Ok(end)))))
}

pub(super) fn response(status: StatusCode, value: &Value) -> Response<Body> {
    with_body(status, Body::new(Full::new(Bytes::from(value.to_string()))))
}

fn streamed(texts: impl Stream<Item = Result<String, Status>> + Send + 'static) -> Response<Body> {
    with_body(StatusCode::OK, Body::new(StreamBody::new(texts.map_ok(|text| Frame::data(Bytes::from(text))))))
}

fn with_body(status: StatusCode, body: Body) -> Response<Body> {
    let mut response = Response::new(body);
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn http_status(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unimplemented => StatusCode::NOT_IMPLEMENTED,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
