//! Errors of commands: in the words of Redis where clients look for them, and in the node's own words otherwise.

use pentad_client::{Failure, FailureKind};
use pentad_keyspace::{Error, ErrorKind};

use crate::reply::Reply;

/// Why a command did nothing.
#[derive(Clone, Debug)]
pub(crate) enum Refusal {
    /// The command is wrong. The commands around it are not affected.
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

/// The command is wrong, for this reason.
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

/// The error behind the first word that clients expect for its kind.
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
