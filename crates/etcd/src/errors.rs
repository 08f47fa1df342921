//! The gRPC errors of the etcd services.
//!
//! etcd's clients recognise an error by its text. So an error that etcd also has must keep etcd's exact text.
//! The services call the function for a case that they detect themselves, and [`of`] for an error of the
//! node.

use pentad_keyspace::{Error, ErrorKind};
use pentad_protocol::{Failure, FailureKind};
use tonic::{Code, Status};

/// The requested revision is older than the history that the node keeps.
pub(crate) fn compacted() -> Status {
    Status::out_of_range("etcdserver: mvcc: required revision has been compacted")
}

pub(crate) fn is_compacted(status: &Status) -> bool {
    status.message() == compacted().message()
}

pub(crate) fn no_leader() -> Status {
    Status::unavailable("etcdserver: no leader")
}

pub(crate) fn timed_out() -> Status {
    Status::unavailable("etcdserver: request timed out")
}

pub(crate) fn future_revision() -> Status {
    Status::out_of_range("etcdserver: mvcc: required revision is a future revision")
}

/// The request has an empty key.
pub(crate) fn no_key() -> Status {
    Status::invalid_argument("etcdserver: key is not provided")
}

/// A put wants to keep the value or the lease of a key that does not exist. etcd also gives this error for an
/// empty operation in a transaction.
pub(crate) fn key_not_found() -> Status {
    Status::invalid_argument("etcdserver: key not found")
}

/// A put has both a value and `ignore_value`.
pub(crate) fn value_provided() -> Status {
    Status::invalid_argument("etcdserver: value is provided")
}

/// A put has both a lease and `ignore_lease`.
pub(crate) fn lease_provided() -> Status {
    Status::invalid_argument("etcdserver: lease is provided")
}

pub(crate) fn duplicate_key() -> Status {
    Status::invalid_argument("etcdserver: duplicate key given in txn request")
}

pub(crate) fn too_many_operations() -> Status {
    Status::invalid_argument("etcdserver: too many operations in txn request")
}

pub(crate) fn lease_not_found() -> Status {
    Status::not_found("etcdserver: requested lease not found")
}

pub(crate) fn lease_exists() -> Status {
    Status::failed_precondition("etcdserver: lease already exists")
}

pub(crate) fn lease_too_long() -> Status {
    Status::out_of_range("etcdserver: too large lease TTL")
}

pub(crate) fn response_too_large() -> Status {
    Status::resource_exhausted("etcdserver: the response is too large; set a limit")
}

pub(crate) fn events_too_large(revision: i64) -> Status {
    Status::resource_exhausted(format!("etcdserver: the events of revision {revision} are too large"))
}

pub(crate) fn too_many_streams() -> Status {
    Status::resource_exhausted("etcdserver: too many streams on this connection; see --streams-max")
}

/// A transaction was committed, but the node could not read the rows for its response afterwards.
pub(crate) fn answer_lost(cause: Status) -> Status {
    Status::unknown(format!(
        "etcdserver: the transaction was committed, but its answer is lost: {}",
        cause.message()
    ))
}

/// Converts an error of the node to the closest error of etcd.
pub(crate) fn of(error: impl Into<Error>) -> Status {
    let error = error.into();
    // Most texts are fixed, so the real reason goes to the log.
    tracing::debug!(%error, "a call of an etcd client failed");
    let own_text = error.to_string();
    // An error of the server has a `Failure` as its cause, whose kind is more precise. The first match wins.
    let failure_kind = error.cause().map(Failure::kind);
    let (code, text) = match (error.kind(), failure_kind) {
        (ErrorKind::PermissionDenied, _) => (Code::PermissionDenied, "permission denied"),
        (ErrorKind::DiskFull, _) => (Code::ResourceExhausted, "mvcc: database space exceeded"),
        (_, Some(FailureKind::NotLeader | FailureKind::LeaseNotHeld)) => (Code::Unavailable, "not leader"),
        (_, Some(FailureKind::TimedOut)) => (Code::Unavailable, "request timed out"),
        (_, Some(FailureKind::Overloaded)) => (Code::ResourceExhausted, "too many requests"),
        (ErrorKind::Closed, _) | (_, Some(FailureKind::Stopped)) => (Code::Unavailable, "server stopped"),
        (ErrorKind::Unavailable, _) => (Code::Unavailable, "no leader"),
        (ErrorKind::NotRetained, _) => return compacted(),
        (ErrorKind::Conflict, _) => (Code::Unavailable, &*own_text),
        (ErrorKind::InvalidInput | ErrorKind::LimitExceeded, _) => (Code::InvalidArgument, &*own_text),
        _ => (Code::Internal, &*own_text),
    };
    Status::new(code, format!("etcdserver: {text}"))
}
