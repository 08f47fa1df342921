//! Preserves the kind of a storage error on its way through openraft.
//!
//! The log and the state machine hand openraft an `io::Error`. openraft converts it to the type that we
//! configure, `Cause`, which keeps the text and our `ErrorKind`. If the group fails to start, `start_error`
//! takes the kind out again. The kind matters there: after `Damaged`, the operator is told to remove the node
//! from its cluster.
//!
//! Invariant: an error reports lost data only if the code that detected the error said so. A full disk, a
//! file that cannot be opened or a failed read does not imply any loss. A node with such an error can start
//! again after the problem is solved, and need not leave its cluster.

use std::error::Error as StdError;
use std::io;

use openraft::errors::{ErrorSource, Fatal};

use super::types::Types;
use crate::error::{Error, ErrorKind};

/// The source of a storage error in openraft.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub(crate) struct Cause {
    text: String,
    kind: ErrorKind,
}

impl ErrorSource for Cause {
    fn from_error<E: StdError + 'static>(error: &E) -> Self {
        Self { text: error.to_string(), kind: kind_of(error) }
    }

    /// Called for errors that openraft detects itself at the start: entries are missing or contradictory.
    fn from_string(message: impl ToString) -> Self {
        Self { text: message.to_string(), kind: ErrorKind::Damaged }
    }
}

/// Follows `error` and its sources to the first error with a telling kind: an error of this crate, an error
/// of the engine, or an I/O error for invalid data or a full disk. Returns [`ErrorKind::Io`] if there is
/// none.
pub(super) fn kind_of(error: &(dyn StdError + 'static)) -> ErrorKind {
    let mut next = Some(error);
    while let Some(error) = next {
        if let Some(error) = error.downcast_ref::<Error>() {
            return error.kind();
        }
        if let Some(error) = error.downcast_ref::<pentad_engine::Error>() {
            return Error::from(error.clone()).kind();
        }
        let Some(io_error) = error.downcast_ref::<io::Error>() else {
            next = error.source();
            continue;
        };
        match io_error.kind() {
            io::ErrorKind::InvalidData => return ErrorKind::Damaged,
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => return ErrorKind::DiskFull,
            _ => {}
        }
        // An `io::Error` may wrap another error. Its `source` would skip that error, so use `get_ref`.
        let Some(inner) = io_error.get_ref() else { return ErrorKind::Io };
        next = Some(inner);
    }
    ErrorKind::Io
}

/// The error for a group that could not start.
pub(super) fn start_error(error: &Fatal<Types>) -> Error {
    let cause = error.source().and_then(|source| source.downcast_ref::<Cause>());
    let kind = match error {
        Fatal::StorageError(_) => cause.map_or(ErrorKind::Io, |cause| cause.kind),
        Fatal::Panicked | Fatal::Stopped => ErrorKind::Stopped,
    };
    Error::new(kind, format!("cannot start the Raft group: {error}"))
}

#[cfg(test)]
mod tests {
    use openraft::StorageError;

    use super::*;

    /// The error of a start that failed to read its log because of `cause`.
    fn error_of_start(cause: Cause) -> Error {
        start_error(&Fatal::StorageError(StorageError::read_logs(cause)))
    }

    /// Regression: a node that had run out of file descriptors got the advice that it must not vote again and
    /// has to be removed, although it had lost nothing.
    #[test]
    fn f20_f25_only_what_is_lost_is_damage_when_a_node_starts() {
        let plain = |kind: io::ErrorKind| Cause::from_error(&io::Error::from(kind));
        let wrapped = |error: Error| Cause::from_error(&io::Error::other(error));
        // These are the numbers of `EMFILE` and `EIO`.
        let no_descriptors = io::Error::from_raw_os_error(24);
        let failed_read = io::Error::from_raw_os_error(5);
        // Each case has a cause, and the kind that the start must report for it.
        let cases = [
            (plain(io::ErrorKind::InvalidData), ErrorKind::Damaged),
            (Cause::from_error(&io::Error::new(io::ErrorKind::InvalidData, "a vote")), ErrorKind::Damaged),
            (wrapped(Error::new(ErrorKind::Damaged, "a snapshot")), ErrorKind::Damaged),
            (Cause::from_string("entries are missing"), ErrorKind::Damaged),
            (Cause::from_error(&no_descriptors), ErrorKind::Io),
            (Cause::from_error(&io::Error::other(no_descriptors)), ErrorKind::Io),
            (plain(io::ErrorKind::Other), ErrorKind::Io),
            (plain(io::ErrorKind::StorageFull), ErrorKind::DiskFull),
            (wrapped(Error::io("read a file", &failed_read)), ErrorKind::Io),
            (wrapped(Error::new(ErrorKind::Stopped, "closed")), ErrorKind::Stopped),
        ];
        for (cause, kind) in cases {
            let text = cause.text.clone();
            let error = error_of_start(cause);
            assert_eq!(error.kind(), kind, "{error}");
            assert!(error.to_string().contains(&text), "{error}");
        }
    }
}
