//! Converts the engine's errors to those of the keyspace and of the five traits.
//!
//! Invariant: the engine's message arrives whole, except in three variants of `KvError` that have a fixed
//! text. `pentad-keyspace` maps its kinds to those of the traits, in the same way for every backend.

use std::fmt;
use std::io;

use pentad_engine::{Error, ErrorKind};
use pentad_keyspace as keyspace;
use pentad_traits::{ClientApiError, KvError};

/// Converts an engine error to a keyspace error. [`keyspace::Error::cause`] returns the original.
pub fn keyspace_error(error: Error) -> keyspace::Error {
    use keyspace::ErrorKind as To;
    let kind = match error.kind() {
        ErrorKind::InvalidInput => To::InvalidInput,
        ErrorKind::KeyNotFound => To::KeyNotFound,
        ErrorKind::StoreNotFound => To::StoreNotFound,
        ErrorKind::NotAStore => To::NotAStore,
        ErrorKind::Locked => To::Locked,
        ErrorKind::ReadOnly => To::ReadOnly,
        ErrorKind::Closed => To::Closed,
        ErrorKind::DiskFull => To::DiskFull,
        ErrorKind::Io | ErrorKind::Poisoned => To::Io,
        ErrorKind::Damaged => To::Damaged,
        ErrorKind::NotRetained => To::NotRetained,
        ErrorKind::LimitExceeded => To::LimitExceeded,
        ErrorKind::Conflict => To::Conflict,
        ErrorKind::WrongType => To::WrongType,
        ErrorKind::ConditionFailed => To::ConditionFailed,
        ErrorKind::Unsupported => To::Unsupported,
        _ => To::Other,
    };
    let io_kind = error.io_kind();
    keyspace::Error::wrap(kind, error).with_io_kind(io_kind)
}

/// The error of a commit. After a failed sync, the next open may still find the commit.
pub(crate) fn of_commit(error: Error) -> keyspace::Error {
    let is_poisoned = error.kind() == ErrorKind::Poisoned;
    let error = keyspace_error(error);
    if is_poisoned {
        error.clone().with_client_api_error(error.into()).with_unknown_outcome(true)
    } else {
        error
    }
}

/// The error of a reader or a writer of the engine.
pub(crate) fn of_stream(error: io::Error) -> keyspace::Error {
    error.downcast::<Error>().map_or_else(keyspace::Error::from, keyspace_error)
}

/// The error for the two data store traits. `attempted` names the operation and the key.
pub(crate) fn io_error(attempted: impl fmt::Display, error: Error) -> io::Error {
    keyspace_error(error).context(attempted).into()
}

pub(crate) fn kv_error(error: Error) -> KvError {
    keyspace_error(error).into()
}

pub(crate) fn text(error: Error) -> String {
    error.to_string()
}

pub(crate) fn client_error(error: Error) -> ClientApiError {
    keyspace_error(error).into()
}
