//! Errors of every backend as Python exceptions. `pentad/_errors.py` defines the classes.
//!
//! Invariant: the message of an exception is the text of the error that caused it.

use pentad_client::{ErrorCode, Failure, FailureKind};
use pentad_keyspace::ErrorKind;
use pyo3::{PyErr, Python, import_exception};

use crate::process::interrupt::{check_signals, is_interrupted};

macro_rules! exceptions {
    ($($name:ident,)*) => {
        $(import_exception!(pentad._errors, $name);)*

        /// Imports every class now, instead of at its first use.
        pub(crate) fn import_classes(py: Python<'_>) {
            $(py.get_type::<$name>();)*
        }
    };
}

exceptions! {
    AccessError,
    CancelledError,
    ClosedError,
    ConditionError,
    ConflictError,
    DamagedError,
    DiskFullError,
    Error,
    ForkedError,
    InputError,
    LimitError,
    LockedError,
    MismatchError,
    MissingKeyError,
    NotAStoreError,
    NotRetainedError,
    NotSharedError,
    OutcomeUnknownError,
    PoisonedError,
    ReadOnlyError,
    StorageError,
    StoreNotFoundError,
    TimedOutError,
    UnavailableError,
    UnsupportedError,
    WrongTypeError,
}

pub(crate) fn of_keyspace(error: pentad_keyspace::Error) -> PyErr {
    let text = error.to_string();
    let engine = error.cause::<pentad_engine::Error>().map(pentad_engine::Error::kind);
    // Ctrl-C ends the wait for a paused leader with one of these errors.
    if matches!(engine, Some(pentad_engine::ErrorKind::Locked | pentad_engine::ErrorKind::Poisoned))
        && is_interrupted()
        && let Err(raised) = check_signals()
    {
        return raised;
    }
    let (cluster, code) = error.cause::<Failure>().map(|failure| (failure.kind(), failure.code)).unzip();
    match error.kind() {
        // Python has a class for some causes that have no kind of their own in a keyspace.
        _ if engine == Some(pentad_engine::ErrorKind::Poisoned) => PoisonedError::new_err(text),
        _ if engine == Some(pentad_engine::ErrorKind::Cancelled) => CancelledError::new_err(text),
        _ if error.is_outcome_unknown() => OutcomeUnknownError::new_err(text),
        _ if code == Some(ErrorCode::StoragePermissionDenied.into()) => AccessError::new_err(text),
        _ if cluster == Some(FailureKind::RequestForgotten) => OutcomeUnknownError::new_err(text),
        _ if cluster == Some(FailureKind::Mismatch) => MismatchError::new_err(text),
        _ if cluster == Some(FailureKind::TimedOut) => TimedOutError::new_err(text),
        ErrorKind::InvalidInput => InputError::new_err(text),
        ErrorKind::KeyNotFound => MissingKeyError::new_err(text),
        ErrorKind::StoreNotFound => StoreNotFoundError::new_err(text),
        ErrorKind::NotAStore => NotAStoreError::new_err(text),
        ErrorKind::Locked => LockedError::new_err(text),
        ErrorKind::ReadOnly => ReadOnlyError::new_err(text),
        ErrorKind::Closed => ClosedError::new_err(text),
        ErrorKind::DiskFull => DiskFullError::new_err(text),
        ErrorKind::Io => StorageError::new_err(text),
        ErrorKind::Damaged => DamagedError::new_err(text),
        ErrorKind::NotRetained => NotRetainedError::new_err(text),
        ErrorKind::LimitExceeded => LimitError::new_err(text),
        ErrorKind::WrongType => WrongTypeError::new_err(text),
        ErrorKind::Conflict => ConflictError::new_err(text),
        ErrorKind::ConditionFailed => ConditionError::new_err(text),
        ErrorKind::Unavailable => UnavailableError::new_err(text),
        ErrorKind::PermissionDenied => AccessError::new_err(text),
        ErrorKind::Unsupported => UnsupportedError::new_err(text),
        _ => Error::new_err(text),
    }
}

pub(crate) fn of_engine(error: pentad_engine::Error) -> PyErr {
    of_keyspace(pentad_local_backend::keyspace_error(error))
}
