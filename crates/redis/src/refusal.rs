//! Converts errors to replies. They use the Redis texts where clients match those, and otherwise the node's
//! message.

use pentad_keyspace::{Error, ErrorKind};
use pentad_protocol::{Failure, FailureKind};

use crate::reply::Reply;

/// Why a command did nothing.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// The command is invalid. Other commands are not affected.
    Command(String),
    /// The store did not answer.
    Store(Error),
}

/// The reply to a command.
pub(crate) type Outcome = Result<Reply, Refusal>;

impl From<Error> for Refusal {
    fn from(error: Error) -> Self {
        Self::Store(error)
    }
}

/// An invalid command, with the reason.
pub(crate) fn wrong<T>(text: impl AsRef<str>) -> Result<T, Refusal> {
    Err(Refusal::Command(format!("ERR {}", text.as_ref())))
}

impl From<Refusal> for Reply {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Command(text) => Self::Error(text),
            Refusal::Store(error) => Self::Error(text_of(&error)),
        }
    }
}

/// The error message, prefixed with the error code that clients expect for its kind.
pub(crate) fn text_of(error: &Error) -> String {
    let failure = error.cause::<Failure>();
    let is_slow =
        failure.is_some_and(|it| matches!(it.kind(), FailureKind::TimedOut | FailureKind::Overloaded));
    let word = match error.kind() {
        ErrorKind::PermissionDenied => "NOPERM",
        ErrorKind::Unavailable | ErrorKind::Closed if !is_slow => "CLUSTERDOWN",
        ErrorKind::DiskFull => "OOM",
        _ => "ERR",
    };
    let unknown = if error.is_outcome_unknown() { "; the write may have happened" } else { "" };
    format!("{word} {}{unknown}", failure.map_or_else(|| error.to_string(), |it| it.message.clone()))
}

pub(crate) fn overloaded(text: &str) -> Error {
    Failure::new(FailureKind::Overloaded, text).into()
}
