//! Encodes a failure in a gRPC status. The status code is an approximation for generic gRPC clients; the
//! details hold the complete failure.
//!
//! The details are a `google.rpc.Status` that contains the failure, as gRPC libraries expect it. Its two
//! message types are declared here, because nothing else of that package is needed.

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
        let details = Details {
            code: code.into(),
            message: text.clone(),
            details: vec![Packed { type_url: TYPE_URL.to_owned(), value: failure.encode_to_vec().into() }],
        };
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
        if status.code() == Code::PermissionDenied && status.message().contains(H2_ERROR) {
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
        let is_open = from_details(&status).is_none() && !never_left(&status);
        let failure = Self::from(status);
        Self { outcome_unknown: failure.outcome_unknown || is_open, ..failure }
    }
}

/// The failure of a request from a client. Certificates that do not match become a mismatch; those of another
/// node may match.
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

/// Whether the request was never sent because no connection existed.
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

    /// Regression: a membership change whose connection broke was reported as not made.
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
        assert!(status.message().len() < 1000 && status.details().len() < 3000);
        for details in [&b"\xff\xff\xff"[..], b""] {
            let status = Status::with_details(Code::Unavailable, "gone", Bytes::copy_from_slice(details));
            let failure = Failure::from(status);
            assert_eq!(failure.kind(), FailureKind::Unavailable);
            assert!(failure.message.contains("gone"), "{failure}");
        }
    }
}
