//! etcd's JSON gateway, which serves requests such as `POST /v3/kv/put`. [`call`] answers one in four steps:
//!
//! 1. It finds the gRPC method for the path.
//! 2. It reads the JSON of the request, and encodes it as a gRPC request.
//! 3. It passes that request to the gRPC services of this connection.
//! 4. It converts the response to JSON: one object, or one line for each message of a stream.
//!
//! The conversions use the descriptors of the protocol, so no message type needs code of its own. There are
//! two exceptions. An alarm gets its name by hand. And the rows of a long range come beside the gRPC message,
//! so `long_range` streams them into the JSON object.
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

/// Twice the length that etcd's longest request has in base64.
const REQUEST_BYTES_MAX: usize = 4 << 20;
/// The server reads this much of a request before it has checked the token.
const UNCHECKED_BYTES_MAX: usize = 32 << 10;

/// The services and message types of etcd's protocol.
static DESCRIPTORS: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(&include_bytes!("../../generated/descriptors.bin")[..])
        .expect("the generator has made them")
});

/// The gRPC method that a path of the gateway stands for.
fn method_of(path: &str) -> Option<MethodDescriptor> {
    let route = ["/v3/", "/v3beta/", "/v3alpha/"].iter().find_map(|prefix| path.strip_prefix(prefix))?;
    let name = match route {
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

/// Answers a request to the gateway.
pub(super) async fn call(session: Session, request: Request<Incoming>) -> Response<Body> {
    translate(session, request).await.unwrap_or_else(|status| refusal(http_status(status.code()), &status))
}

/// An error in the JSON form of etcd's gateway.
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
    // Browsers send this header. Without the check, any web page could write to a node that runs without
    // tokens on the machine of its visitor.
    if request.headers().contains_key(ORIGIN) {
        return Err(Status::permission_denied("the gateway refuses requests from web pages"));
    }

    let grpc_request = to_grpc(&session, &method, request).await?;
    let (mut parts, body) = grpc::call(session, grpc_request).await.into_parts();
    // A call that fails before its first message has its status in the headers.
    if let Some(status) = Status::from_header_map(&parts.headers).filter(|status| status.code() != Code::Ok) {
        return Err(status);
    }

    let no_compression = None;
    let no_length_limit = Some(usize::MAX);
    let mut messages =
        Streaming::new_response(ToJson(method.output()), body, parts.status, no_compression, no_length_limit);
    // The first message is awaited before the response begins, so that an early error gets its own HTTP
    // status.
    let Some(first) = messages.message().await? else { return Ok(streamed(stream::empty())) };
    if method.is_server_streaming() {
        let lines = stream::once(ready(Ok(first))).chain(messages).map(stream_line);
        return Ok(streamed(lines.map(|line| Ok(format!("{line}\n")))));
    }
    // The response to a long range has no rows in its message. They come as an extension.
    Ok(match parts.extensions.remove::<LongRange>() {
        Some(range) => long_range(&first, &range),
        None => response(StatusCode::OK, &first),
    })
}

/// One line of a streaming response: a message, or the error that ends the stream.
fn stream_line(message: Result<Value, Status>) -> Value {
    match message {
        Ok(message) => json!({ "result": message }),
        Err(status) => {
            let code = i32::from(status.code());
            let http_code = http_status(status.code()).as_u16();
            json!({ "error": { "grpc_code": code, "http_code": http_code, "message": status.message() } })
        }
    }
}

/// Reads a JSON request, and builds the gRPC request for `method` from it.
async fn to_grpc(
    session: &Session,
    method: &MethodDescriptor,
    request: Request<Incoming>,
) -> Result<Request<Body>, Status> {
    let (parts, body) = request.into_parts();
    let text = receive(session, parts.headers.get(AUTHORIZATION), body).await?;
    let messages = json_request::messages(method, &text).map_err(Status::invalid_argument)?;
    let mut grpc_body = Vec::new();
    for message in &messages {
        // The 0 is the number of further bytes that the length prefix announces. Each message is complete.
        grpc_body.extend(grpc::framed(&message.encode_to_vec(), 0));
    }

    let mut builder = Request::post(format!("/{}/{}", method.parent_service().full_name(), method.name()));
    // The conversion to JSON needs a whole message in memory, so a watch must not send longer values than
    // this.
    builder = builder.extension(ValueBytesMax(pentad_protocol::VALUE_BYTES_MAX));
    // Two headers of the gateway become metadata of the gRPC call, under other names.
    for (header_name, metadata_name) in
        [(AUTHORIZATION.as_str(), "token"), ("grpc-metadata-hasleader", REQUIRE_LEADER)]
    {
        if let Some(value) = parts.headers.get(header_name) {
            builder = builder.header(metadata_name, value);
        }
    }
    Ok(builder
        .body(Body::new(Full::new(Bytes::from(grpc_body))))
        .expect("the path and the headers are valid"))
}

/// Reads the body of a request, and reserves its memory in the server's budget as it grows. A long request
/// must show a valid `token` first.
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
        // The budget tracks whether the server or the client holds the request up. It is the server while
        // this loop checks the token and waits for memory, and the client while it waits for a piece.
        memory.end_awaiting_client();
        let becomes_long = text.len() <= UNCHECKED_BYTES_MAX && length > UNCHECKED_BYTES_MAX;
        if becomes_long {
            let header = token.map(|token| (http::HeaderName::from_static("token"), token.clone()));
            session.admit(&MetadataMap::from_headers(header.into_iter().collect())).await?;
        }
        memory.resize(length).await.map_err(errors::of)?;
        memory.begin_awaiting_client();
        text.extend_from_slice(&piece);
    }
    Ok(text)
}

/// Converts protobuf messages of one type to JSON.
struct ToJson(MessageDescriptor);

impl ToJson {
    fn convert(&self, bytes: impl bytes::Buf) -> Result<Value, Status> {
        let Self(descriptor) = self;
        let message = DynamicMessage::decode(descriptor.clone(), bytes)
            .map_err(|error| Status::internal(error.to_string()))?;
        let options = SerializeOptions::new().use_proto_field_name(true);
        let mut value = message
            .serialize_with_options(serde_json::value::Serializer, &options)
            .map_err(|error| Status::internal(error.to_string()))?;
        // Our protocol file declares the type of an alarm as a number, but etcd prints its name. A node has
        // no other alarm than `NOSPACE`.
        if let Some(alarms) = value.get_mut("alarms").and_then(Value::as_array_mut) {
            for alarm in alarms {
                alarm["alarm"] = "NOSPACE".into();
            }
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

/// Streams the JSON object for a range whose rows are too many to hold in memory.
///
/// The rows come first, and then the fields of the object `other_fields`, which has at least a header:
///
/// ```text
/// {"kvs":[row,row   ,row,row   ],"header":…}
/// first part        next part  end
/// ```
fn long_range(other_fields: &Value, range: &LongRange) -> Response<Body> {
    let row_type = DESCRIPTORS.get_message_by_name("etcdserverpb.KeyValue").expect("the protocol has it");
    let to_json = ToJson(row_type);
    let rows = range.parts().enumerate().map(move |(index, part)| {
        let mut texts = Vec::new();
        for row in part? {
            texts.push(to_json.convert(&row.encode_to_vec()[..])?.to_string());
        }
        // No part is empty, so a comma always stands between two rows.
        let separator = if index == 0 { r#"{"kvs":["# } else { "," };
        Ok(format!("{separator}{}", texts.join(",")))
    });
    // This closes the list of rows, and continues with `other_fields` behind its opening brace.
    let end = format!("],{}", &other_fields.to_string()[1..]);
    streamed(rows.chain(stream::once(ready(Ok(end)))))
}

/// A response with one JSON value.
pub(super) fn response(status: StatusCode, value: &Value) -> Response<Body> {
    with_body(status, Body::new(Full::new(Bytes::from(value.to_string()))))
}

/// A successful response whose body is the concatenation of `texts`.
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
