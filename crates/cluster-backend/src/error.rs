//! The error type of a node: the cause, and the way for the caller to react.
//!
//! An [`Error`] wraps a [`wire::Failure`], the form that an error has in the protocol, and gives it a
//! documented [`ErrorKind`]. The conversions in both directions lose nothing. This file also converts the
//! errors of the engine, and converts to and from the `Status` of a gRPC call.
//!
//! Invariant: an error means that a write was not applied, unless [`Error::is_outcome_unknown`] says
//! otherwise.

use std::fmt;

use pentad_protocol::wire;
use pentad_protocol::wire::{Failure, FailureKind};
use pentad_server::error::{failure as failure_with_retry_hint, io_failure};
use pentad_traits::ErrorCode;
use tonic::Status;

/// A result of a node.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The kind of an error. Each kind asks for one reaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The arguments are invalid. Nothing was written. Fix them.
    InvalidInput,
    /// A limit would be exceeded. Nothing was written.
    LimitExceeded,
    /// The key to rename does not exist. Nothing was written.
    KeyNotFound,
    /// The value of a counter is not a number. Nothing was written.
    WrongType,
    /// The node is not the leader and could not forward the call. Ask the leader.
    NotLeader,
    /// There is no leader or no majority. Try again later.
    Unavailable,
    /// The call reached its deadline. A read can be repeated; a write may have been applied.
    TimedOut,
    /// The node is at its limit of calls. Wait and retry.
    Overloaded,
    /// The node is shutting down, or has failed and accepts no more calls. Ask another node, and check the
    /// log of this one.
    Stopped,
    /// The node does not know this call, because it is older than the caller.
    Unsupported,
    /// A write was repeated, and the node no longer has its first result. Either the client had declared that
    /// it would not repeat the write, or the table of results was full.
    RequestForgotten,
    /// The requested commit is no longer retained, or does not exist yet.
    Pruned,
    /// The disk is full. Free space.
    DiskFull,
    /// Acknowledged bytes are missing or fail their checksum. Remove the node from its cluster and add an
    /// empty one.
    Damaged,
    /// A file or socket operation failed. The message names the file or socket.
    Io,
    /// Cluster, group, store, member or address do not match. Do not retry: the message says what to change.
    Mismatch,
    /// The leader may have lost its lease. Use a linearizable read.
    LeaseNotHeld,
    /// The membership change is not possible now, or would not be safe. The message says what has to come
    /// first.
    Refused,
}

/// An error of a node.
///
/// It holds the complete failure of the wire protocol, including the `ClientApi` code and the required
/// action, so a node that forwards an error loses nothing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{failure}")]
pub struct Error {
    failure: Box<wire::Failure>,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        let failure = failure_with_retry_hint(kind.to_wire(), text);
        // The protocol has no kind for `Refused`, so the code of `ClientApi` has to describe the refusal.
        if kind == ErrorKind::Refused {
            failure.with_code(ErrorCode::StaleOperation).into()
        } else {
            failure.into()
        }
    }

    /// An error of the operating system, which occurred while `doing` something.
    pub(crate) fn io(doing: impl fmt::Display, error: &std::io::Error) -> Self {
        io_failure(doing, error).into()
    }

    /// Marks the outcome of the write as unknown. The message may describe only the last of several attempts,
    /// so it loses its claim that nothing was written.
    pub(crate) fn with_unknown_outcome(mut self) -> Self {
        self.failure.message = self.failure.message.replace("; nothing was written", "");
        self.failure.outcome_unknown = true;
        self
    }

    /// Names the leader, so that the caller can turn to it.
    pub(crate) fn with_leader(mut self, leader: Option<wire::LeaderHint>) -> Self {
        self.failure.leader = leader;
        self
    }

    /// The kind, which determines the reaction.
    pub fn kind(&self) -> ErrorKind {
        ErrorKind::from_wire(self.failure.kind())
    }

    /// Whether the write may have been applied, or may still be.
    pub fn is_outcome_unknown(&self) -> bool {
        self.failure.outcome_unknown
    }

    /// Id and address of the leader, if the node knew them.
    pub fn leader(&self) -> Option<(u32, &str)> {
        self.failure.leader.as_ref().map(|leader| (leader.id, leader.address.as_str()))
    }
}

impl ErrorKind {
    /// The kind of the same name in the protocol. Only `Refused` has none, and travels as `Unspecified`.
    fn to_wire(self) -> FailureKind {
        match self {
            Self::InvalidInput => FailureKind::InvalidInput,
            Self::LimitExceeded => FailureKind::LimitExceeded,
            Self::KeyNotFound => FailureKind::KeyNotFound,
            Self::WrongType => FailureKind::WrongType,
            Self::NotLeader => FailureKind::NotLeader,
            Self::Unavailable => FailureKind::Unavailable,
            Self::TimedOut => FailureKind::TimedOut,
            Self::Overloaded => FailureKind::Overloaded,
            Self::Stopped => FailureKind::Stopped,
            Self::Unsupported => FailureKind::Unsupported,
            Self::RequestForgotten => FailureKind::RequestForgotten,
            Self::Pruned => FailureKind::Pruned,
            Self::DiskFull => FailureKind::DiskFull,
            Self::Damaged => FailureKind::Damaged,
            Self::Io => FailureKind::Io,
            Self::Mismatch => FailureKind::Mismatch,
            Self::LeaseNotHeld => FailureKind::LeaseNotHeld,
            Self::Refused => FailureKind::Unspecified,
        }
    }

    /// The inverse of `to_wire`. `Failure::kind` reads an unknown kind from a newer version as `Unspecified`,
    /// so such a kind appears as `Refused` too.
    fn from_wire(kind: FailureKind) -> Self {
        match kind {
            FailureKind::InvalidInput => Self::InvalidInput,
            FailureKind::LimitExceeded => Self::LimitExceeded,
            FailureKind::KeyNotFound => Self::KeyNotFound,
            FailureKind::WrongType => Self::WrongType,
            FailureKind::NotLeader => Self::NotLeader,
            FailureKind::Unavailable => Self::Unavailable,
            FailureKind::TimedOut => Self::TimedOut,
            FailureKind::Overloaded => Self::Overloaded,
            FailureKind::Stopped => Self::Stopped,
            FailureKind::Unsupported => Self::Unsupported,
            FailureKind::RequestForgotten => Self::RequestForgotten,
            FailureKind::Pruned => Self::Pruned,
            FailureKind::DiskFull => Self::DiskFull,
            FailureKind::Damaged => Self::Damaged,
            FailureKind::Io => Self::Io,
            FailureKind::Mismatch => Self::Mismatch,
            FailureKind::LeaseNotHeld => Self::LeaseNotHeld,
            FailureKind::Unspecified => Self::Refused,
        }
    }
}

impl From<Error> for wire::Failure {
    fn from(error: Error) -> Self {
        *error.failure
    }
}

impl From<wire::Failure> for Error {
    fn from(failure: wire::Failure) -> Self {
        Self { failure: Box::new(failure) }
    }
}

impl From<pentad_engine::Error> for Error {
    fn from(error: pentad_engine::Error) -> Self {
        failure_of(&error).into()
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

/// The failure that callers get for an error of the engine.
pub(crate) fn failure_of(error: &pentad_engine::Error) -> Failure {
    use pentad_engine::ErrorKind as Engine;

    let kind = match error.kind() {
        Engine::InvalidInput => FailureKind::InvalidInput,
        Engine::KeyNotFound => FailureKind::KeyNotFound,
        Engine::LimitExceeded => FailureKind::LimitExceeded,
        Engine::WrongType => FailureKind::WrongType,
        Engine::NotRetained => FailureKind::Pruned,
        Engine::DiskFull => FailureKind::DiskFull,
        Engine::NotAStore if error.is_newer_format() => FailureKind::Unsupported,
        Engine::Damaged | Engine::NotAStore | Engine::StoreNotFound => FailureKind::Damaged,
        Engine::Closed | Engine::Poisoned | Engine::ReadOnly | Engine::Cancelled => FailureKind::Stopped,
        Engine::Conflict => FailureKind::Unavailable,
        // Another process has the store. A node reports this as `Refused`.
        Engine::Locked => FailureKind::Unspecified,
        _ => FailureKind::Io,
    };
    let failure = Failure::new(kind, error.to_string());
    // In two cases, the code for `ClientApi` is more exact than the one that follows from the kind.
    match (error.kind(), error.io_kind()) {
        (Engine::Io, Some(std::io::ErrorKind::PermissionDenied)) => {
            failure.with_code(ErrorCode::StoragePermissionDenied)
        }
        (Engine::Poisoned, _) => failure.with_code(ErrorCode::StorageIoError),
        _ => failure,
    }
}

/// The gRPC status of a call that has failed with `error`. The details of the status hold the complete error.
pub(crate) fn status_of(error: Error) -> Status {
    Failure::from(error).into()
}

/// The error that a gRPC status contains.
pub(crate) fn error_of(status: &Status) -> Error {
    Failure::from(status.clone()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client of Redis got "nothing was written; the write may have happened".
    #[test]
    fn an_unknown_outcome_does_not_claim_that_nothing_was_written() {
        let last_attempt = Error::new(ErrorKind::Unavailable, "the server is busy; nothing was written");
        assert_eq!(last_attempt.with_unknown_outcome().failure.message, "the server is busy");
    }

    #[test]
    fn an_error_comes_back_from_the_wire() {
        let kinds = [
            ErrorKind::InvalidInput,
            ErrorKind::LimitExceeded,
            ErrorKind::KeyNotFound,
            ErrorKind::WrongType,
            ErrorKind::NotLeader,
            ErrorKind::Unavailable,
            ErrorKind::TimedOut,
            ErrorKind::Overloaded,
            ErrorKind::Stopped,
            ErrorKind::Unsupported,
            ErrorKind::RequestForgotten,
            ErrorKind::Pruned,
            ErrorKind::DiskFull,
            ErrorKind::Damaged,
            ErrorKind::Io,
            ErrorKind::Mismatch,
            ErrorKind::LeaseNotHeld,
            ErrorKind::Refused,
        ];
        for kind in kinds {
            let hint = wire::LeaderHint { id: 2, address: "b:1".into() };
            let error = Error::new(kind, "what happened").with_leader(Some(hint)).with_unknown_outcome();
            assert_eq!(error.kind(), kind);
            assert_eq!(Error::from(wire::Failure::from(error.clone())), error);
        }
    }

    /// Regression: a node that forwarded a failure dropped its code, and with it the difference between a
    /// failed disk and missing permissions.
    #[test]
    fn what_a_failure_says_beyond_its_kind_passes_through() {
        let failure = wire::Failure::new(FailureKind::Io, "cannot read")
            .with_code(ErrorCode::StoragePermissionDenied)
            .with_action("give the node the right to");
        assert_eq!(wire::Failure::from(Error::from(failure.clone())), failure);

        // A kind from a newer version, which this version does not know, passes through too.
        let newer = wire::Failure { kind: 99, ..failure };
        assert_eq!(wire::Failure::from(Error::from(newer.clone())), newer);
    }
}
