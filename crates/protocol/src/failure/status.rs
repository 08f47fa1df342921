//! Encodes a [`Failure`] in a gRPC status on a node, and decodes it in a client.
//!
//! The status code is only an approximation, for generic gRPC clients. The failure itself travels in the
//! details of the status, wrapped as gRPC libraries expect it:
//!
//! ```text
//! tonic::Status    code, message, details
//! └ Details        google.rpc.Status: code, message, a list of packed messages
//!   └ Packed       google.protobuf.Any: TYPE_URL, and the encoded Failure
//! ```
//!
//! The two wrapper messages are declared here, because nothing else of their packages is needed.
//!
//! A status without such details comes from the transport or from a proxy. The failure is then derived from
//! the code and the message of the status.

use std::error::Error as _;

use bytes::Bytes;
use prost::Message;
use tonic::{Code, ConnectError, Status};

use crate::security::Fault;
use crate::wire::{Failure, FailureKind};

/// The type URL of a packed failure.
const TYPE_URL: &str = "type.googleapis.com/pentad.v1.Failure";

/// The transport's prefix for HTTP/2 errors. Together with the code PERMISSION_DENIED it means that the
/// connection lacks encryption.
const H2_ERROR: &str = "h2 protocol error";

/// Longest message in the status itself, in bytes. HTTP headers are limited, and the details repeat the
/// message.
const TEXT_BYTES_MAX: usize = 512;

/// `google.rpc.Status`.
#[derive(Clone, PartialEq, Message)]
struct Details {
    #[prost(int32, tag = "1")]
    code: i32,
    #[prost(string, tag = "2")]
    message: String,
    #[prost(message, repeated, tag = "3")]
    details: Vec<Packed>,
}

/// `google.protobuf.Any`.
#[derive(Clone, PartialEq, Message)]
struct Packed {
    #[prost(string, tag = "1")]
    type_url: String,
    #[prost(bytes = "bytes", tag = "2")]
    value: Bytes,
}

impl From<Failure> for Status {
    fn from(mut failure: Failure) -> Self {
        let code = grpc_code(&failure);
        let text = shortened(&failure.to_string());
        // The details travel in a header too, so a long message must not exceed the other side's limit.
        failure.message = shortened(&failure.message);
        let packed = Packed { type_url: TYPE_URL.to_owned(), value: failure.encode_to_vec().into() };
        let details = Details { code: code.into(), message: text.clone(), details: vec![packed] };
        Self::with_details(code, text, details.encode_to_vec().into())
    }
}

impl From<Status> for Failure {
    /// Decodes the failure in the details. Without details, for example from a proxy, it is derived from code
    /// and message.
    fn from(status: Status) -> Self {
        if let Some(failure) = from_details(&status) {
            return failure;
        }
        let lacks_encryption = status.code() == Code::PermissionDenied && status.message().contains(H2_ERROR);
        if lacks_encryption {
            let text = "the node takes encrypted connections only; name a directory of certificates with --certs or PENTAD_CERTS";
            return Self::new(FailureKind::Unspecified, text);
        }
        let kind = match status.code() {
            Code::InvalidArgument => FailureKind::InvalidInput,
            Code::DeadlineExceeded => FailureKind::TimedOut,
            Code::ResourceExhausted => FailureKind::Overloaded,
            Code::Unimplemented => FailureKind::Unsupported,
            Code::Unavailable | Code::Cancelled | Code::Aborted | Code::Unknown | Code::Internal => {
                FailureKind::Unavailable
            }
            _ => FailureKind::Unspecified,
        };
        Self::new(kind, format!("{}: {}", status.code(), status.message()))
    }
}

impl Failure {
    /// The failure of a membership change. A status without details means that the connection was lost. The
    /// outcome is then unknown, unless the node was never reached.
    pub fn of_change(status: Status) -> Self {
        let is_answer_lost = from_details(&status).is_none() && !never_left(&status);
        let failure = Self::from(status);
        Self { outcome_unknown: failure.outcome_unknown || is_answer_lost, ..failure }
    }
}

/// The failure of a client's request. A TLS handshake that failed, for example on a certificate, becomes the
/// kind `Mismatch` with the explanation of the fault. Another node may still accept the client.
pub fn failure_of_request(status: Status) -> Failure {
    match Fault::of(&status) {
        Some(fault) => Failure::new(FailureKind::Mismatch, fault.to_string()),
        None => Failure::from(status),
    }
}

/// The failure that the node itself sent; `None` if the status comes from the transport.
fn from_details(status: &Status) -> Option<Failure> {
    let details = Details::decode(status.details()).ok()?;
    let packed = details.details.into_iter().find(|packed| packed.type_url == TYPE_URL)?;
    Failure::decode(packed.value).ok()
}

/// Whether the request was never sent, because no connection could be made.
pub fn never_left(status: &Status) -> bool {
    let mut source = status.source();
    while let Some(error) = source {
        if error.is::<ConnectError>() {
            return true;
        }
        source = error.source();
    }
    false
}

/// The gRPC code that comes closest to the kind of `failure`.
fn grpc_code(failure: &Failure) -> Code {
    match failure.kind() {
        FailureKind::Unspecified => Code::Unknown,
        FailureKind::InvalidInput => Code::InvalidArgument,
        FailureKind::LimitExceeded | FailureKind::DiskFull | FailureKind::Overloaded => {
            Code::ResourceExhausted
        }
        FailureKind::KeyNotFound => Code::NotFound,
        FailureKind::WrongType | FailureKind::Mismatch => Code::FailedPrecondition,
        FailureKind::NotLeader
        | FailureKind::Unavailable
        | FailureKind::LeaseNotHeld
        | FailureKind::Stopped => Code::Unavailable,
        FailureKind::Pruned => Code::OutOfRange,
        FailureKind::Damaged => Code::DataLoss,
        FailureKind::Io => Code::Internal,
        FailureKind::TimedOut => Code::DeadlineExceeded,
        FailureKind::Unsupported => Code::Unimplemented,
        FailureKind::RequestForgotten => Code::Aborted,
    }
}

/// Cuts `text` to `TEXT_BYTES_MAX` bytes, and marks a cut with an ellipsis.
fn shortened(text: &str) -> String {
    if text.len() <= TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let end = text.floor_char_boundary(TEXT_BYTES_MAX);
    format!("{} …", &text[..end])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_travels_whole() {
        let failure = Failure {
            outcome_unknown: true,
            ..Failure::new(FailureKind::NotLeader, "ask node 2").with_retry_after_ms(20).with_action("wait")
        };
        let status = Status::from(failure.clone());
        assert_eq!(status.code(), Code::Unavailable);
        assert_eq!(Failure::from(status), failure);
    }

    /// If the connection breaks during a membership change, the change may have been made.
    #[test]
    fn f19_a_change_whose_answer_was_lost_is_of_unknown_outcome() {
        assert!(Failure::of_change(Status::unavailable("the connection was reset")).outcome_unknown);
        assert!(Failure::of_change(Status::cancelled("h2 protocol error")).outcome_unknown);
        let refused = Status::from(Failure::new(FailureKind::Unspecified, "promote it first"));
        assert!(!Failure::of_change(refused).outcome_unknown, "the node says what it did");
        let unreachable = Status::from_error(Box::new(ConnectError("refused".into())));
        assert!(never_left(&unreachable) && !Failure::of_change(unreachable).outcome_unknown);
    }

    #[test]
    fn a_connection_that_is_not_encrypted_enough_is_a_refusal_with_its_remedy() {
        let status = Status::permission_denied("h2 protocol error: http2 error");
        assert!(Failure::from(status).message.contains("--certs"));
        let by_a_proxy = Failure::from(Status::permission_denied("forbidden"));
        assert!(by_a_proxy.message.contains("forbidden"), "{by_a_proxy}");
    }

    #[test]
    fn f24_a_long_text_is_cut_and_details_of_others_are_passed_over() {
        let failure = Failure::new(FailureKind::Pruned, "ä".repeat(100_000));
        let status = Status::from(failure);
        // The status has 512 bytes of the text. The details have them twice: as their message, and in the
        // failure.
        assert!(status.message().len() < 1000 && status.details().len() < 3000);

        // Details that are invalid or empty are ignored, and the failure is derived from the status.
        for details in [&b"\xff\xff\xff"[..], b""] {
            let status = Status::with_details(Code::Unavailable, "gone", Bytes::copy_from_slice(details));
            let failure = Failure::from(status);
            assert_eq!(failure.kind(), FailureKind::Unavailable);
            assert!(failure.message.contains("gone"), "{failure}");
        }
    }
}
