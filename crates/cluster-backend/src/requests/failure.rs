//! Converts an error of the engine to a failure, and keeps its message.

use std::io;

use pentad_client::{ErrorCode, Failure, FailureKind};
use pentad_engine::{Error, ErrorKind};

/// The failure that callers get for an error of the engine.
pub(crate) fn failure_of(error: &Error) -> Failure {
    let kind = match error.kind() {
        ErrorKind::InvalidInput => FailureKind::InvalidInput,
        ErrorKind::KeyNotFound => FailureKind::KeyNotFound,
        ErrorKind::LimitExceeded => FailureKind::LimitExceeded,
        ErrorKind::WrongType => FailureKind::WrongType,
        ErrorKind::NotRetained => FailureKind::Pruned,
        ErrorKind::DiskFull => FailureKind::DiskFull,
        ErrorKind::NotAStore if error.is_newer_format() => FailureKind::Unsupported,
        ErrorKind::Damaged | ErrorKind::NotAStore | ErrorKind::StoreNotFound => FailureKind::Damaged,
        ErrorKind::Closed | ErrorKind::Poisoned | ErrorKind::ReadOnly | ErrorKind::Cancelled => {
            FailureKind::Stopped
        }
        ErrorKind::Conflict => FailureKind::Unavailable,
        ErrorKind::Locked => FailureKind::Unspecified,
        _ => FailureKind::Io,
    };
    let failure = Failure::new(kind, error.to_string());
    match (error.kind(), error.io_kind()) {
        (ErrorKind::Io, Some(io::ErrorKind::PermissionDenied)) => {
            failure.with_code(ErrorCode::StoragePermissionDenied)
        }
        (ErrorKind::Poisoned, _) => failure.with_code(ErrorCode::StorageIoError),
        _ => failure,
    }
}

/// The failure behind an error of the keyspace.
pub(crate) fn failure_in(error: &pentad_keyspace::Error) -> Failure {
    let known = error.cause::<Failure>().cloned().or_else(|| error.cause().map(failure_of));
    known.unwrap_or_else(|| Failure::new(FailureKind::Io, error.to_string()))
}
