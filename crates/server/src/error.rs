//! The failures of a server, in the form of the wire protocol.

use std::{fmt, io};

use pentad_keyspace::{Error, ErrorKind, escape_key};
use pentad_protocol::ClientApiError;
pub use pentad_protocol::{Failure, FailureKind};

pub type Result<T, E = Failure> = std::result::Result<T, E>;

/// A failure with the pause that its kind asks of a client.
pub fn failure(kind: FailureKind, text: impl Into<String>) -> Failure {
    let is_transient =
        matches!(kind, FailureKind::NotLeader | FailureKind::Unavailable | FailureKind::Overloaded);
    Failure { retry_after_ms: is_transient.then_some(100), ..Failure::new(kind, text) }
}

/// An error of the operating system, which occurred while `doing` something.
pub fn io_failure(doing: impl fmt::Display, error: &io::Error) -> Failure {
    let kind = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => FailureKind::DiskFull,
        _ => FailureKind::Io,
    };
    failure(kind, format!("cannot {doing}: {error}"))
}

pub fn stopped() -> Failure {
    failure(FailureKind::Stopped, "the node was shut down")
}

pub fn timed_out(outcome_unknown: bool) -> Failure {
    Failure { outcome_unknown, ..failure(FailureKind::TimedOut, "the call timed out") }
}

pub fn no_namespace(name: &str) -> Failure {
    failure(FailureKind::KeyNotFound, format!("there is no namespace {}", escape_key(name.as_bytes())))
}

/// The refusal of a call about members or the Raft log.
pub fn no_cluster() -> Failure {
    Failure::invalid(
        "this call needs a Raft cluster, but the server serves a bucket or a plain store; `pentad cluster init` turns \
         a closed store into a node",
    )
}

/// The failure that clients get for an error of a keyspace. Unlike `Failure::from`, it keeps every kind.
pub fn failure_of(error: Error) -> Failure {
    if let Some(failure) = error.cause::<Failure>() {
        return failure.clone();
    }
    let kind = match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::StoreNotFound | ErrorKind::NotAStore | ErrorKind::ReadOnly => {
            FailureKind::InvalidInput
        }
        ErrorKind::LimitExceeded => FailureKind::LimitExceeded,
        ErrorKind::KeyNotFound => FailureKind::KeyNotFound,
        ErrorKind::WrongType => FailureKind::WrongType,
        ErrorKind::Unavailable => FailureKind::Unavailable,
        ErrorKind::Closed => FailureKind::Stopped,
        ErrorKind::NotRetained => FailureKind::Pruned,
        ErrorKind::DiskFull => FailureKind::DiskFull,
        ErrorKind::Damaged => FailureKind::Damaged,
        ErrorKind::Unsupported => FailureKind::Unsupported,
        _ => FailureKind::Io,
    };
    let failure =
        Failure { outcome_unknown: error.is_outcome_unknown(), ..Failure::new(kind, error.to_string()) };
    // The code tells missing permissions from a failed disk.
    if error.kind() == ErrorKind::Io {
        failure.with_code(ClientApiError::from(error).code())
    } else {
        failure
    }
}
