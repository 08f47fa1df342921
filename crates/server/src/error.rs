//! Builds the failures of a server, and converts other errors to failures.
//!
//! A [`Failure`] is the error of the wire protocol, and the server uses it internally too. Beside its kind
//! and its message, it can tell a client how long to pause before a retry, and whether a failed write may
//! have been applied (`outcome_unknown`).

use std::{fmt, io};

use pentad_keyspace::{Error, ErrorKind, escape_key};
use pentad_protocol::ClientApiError;
pub use pentad_protocol::{Failure, FailureKind};

pub type Result<T, E = Failure> = std::result::Result<T, E>;

/// How long a client should pause before it repeats a call after a transient failure.
const RETRY_AFTER_MS: u64 = 100;

/// A new failure. If its kind is transient, it asks the client to pause before a retry.
pub fn failure(kind: FailureKind, text: impl Into<String>) -> Failure {
    let is_transient =
        matches!(kind, FailureKind::NotLeader | FailureKind::Unavailable | FailureKind::Overloaded);
    Failure { retry_after_ms: is_transient.then_some(RETRY_AFTER_MS), ..Failure::new(kind, text) }
}

/// The failure for an error of the operating system. `doing` completes the words "cannot …" in its message.
pub fn io_failure(doing: impl fmt::Display, error: &io::Error) -> Failure {
    let kind = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => FailureKind::DiskFull,
        _ => FailureKind::Io,
    };
    failure(kind, format!("cannot {doing}: {error}"))
}

/// The failure of a call to a server that is shutting down, or has shut down.
pub fn stopped() -> Failure {
    failure(FailureKind::Stopped, "the node was shut down")
}

/// The failure of a call that has reached its time limit, and has changed nothing.
pub fn timed_out() -> Failure {
    failure(FailureKind::TimedOut, "the call timed out")
}

/// The failure of a write that has reached its time limit, and may still be applied.
pub fn write_timed_out() -> Failure {
    Failure { outcome_unknown: true, ..timed_out() }
}

/// The failure for a namespace that does not exist. Callers recognise it by the kind `KeyNotFound`.
pub fn no_namespace(name: &str) -> Failure {
    failure(FailureKind::KeyNotFound, format!("there is no namespace {}", escape_key(name.as_bytes())))
}

/// The refusal of a call about members or the Raft log, on a server that is no node of a cluster.
pub fn no_cluster() -> Failure {
    Failure::invalid(
        "this call needs a Raft cluster, but the server serves a bucket or a plain store; `pentad cluster init` turns \
         a closed store into a node",
    )
}

/// The failure that clients get for an error of a keyspace. `Failure::from` turns most kinds into
/// `Unspecified`, whereas this function picks the matching kind of the protocol.
pub fn failure_of(error: Error) -> Failure {
    // An error that was made from a failure turns back into that failure.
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
    // The kind `Io` covers both missing permissions and a failed disk. The code lets a client tell them
    // apart.
    if error.kind() == ErrorKind::Io {
        failure.with_code(ClientApiError::from(error).code())
    } else {
        failure
    }
}
