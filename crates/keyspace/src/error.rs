//! `Error`: the error type of every backend.
//!
//! An error has a coarse `ErrorKind` for programs, a message for people, and optionally the backend's own
//! error as its cause. The second half of the file converts it to the error types of the traits in
//! `pentad-traits`: `io::Error`, `String`, `KvError` and `ClientApiError`.
//!
//! Invariant: a write with an unknown outcome is never reported as not applied.

use std::fmt;
use std::io;
use std::sync::Arc;

pub use pentad_core::error::escape_key;
use pentad_traits::{ClientApiError, ErrorCode, KvError};

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The kind of an error. Nothing was written, unless [`Error::is_outcome_unknown`] says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is too long or contradictory. Fix the input.
    InvalidInput,
    /// The operation needs a key or a namespace that does not exist.
    KeyNotFound,
    /// There is no store at the address.
    StoreNotFound,
    /// The address holds something other than a store, or a store that this version cannot read.
    NotAStore,
    /// Another handle or process has the store open.
    Locked,
    /// The store is open for reading only.
    ReadOnly,
    /// The store was closed, or another writer has taken it over. Open it again.
    Closed,
    /// The disk or a quota is full.
    DiskFull,
    /// A read, write or sync of a disk failed.
    Io,
    /// Acknowledged bytes fail their checksum or are missing.
    Damaged,
    /// The commit is no longer retained, or does not exist yet.
    NotRetained,
    /// The operation would exceed a limit that an option or the batch sets.
    LimitExceeded,
    /// The value of a counter is not a number, or a table has other types.
    WrongType,
    /// Another commit has changed data that the transaction read. Run it again.
    Conflict,
    /// A condition of [`Batch::ensure`](crate::Batch::ensure) does not hold.
    ConditionFailed,
    /// The cluster or the object store did not answer, has no leader, or is overloaded. Try again later.
    Unavailable,
    /// The token does not permit the call.
    PermissionDenied,
    /// The backend does not support the operation, or a node is too old for it.
    Unsupported,
    /// None of the others. The message has the cause.
    Other,
}

/// An error of a backend. Cheap to clone.
///
/// Its message includes the cause, so a report with all sources, such as that of `anyhow`, states the cause once.
/// [`Error::cause`] and [`Error::io_error`] return it as a value.
#[derive(Clone)]
pub struct Error(Box<Inner>);

/// The fields of an `Error`. They are boxed, so that a `Result` stays small.
#[derive(Clone)]
struct Inner {
    kind: ErrorKind,
    text: Arc<str>,
    is_outcome_unknown: bool,
    /// The kind of the failed system call's error. The conversions use it to refine `kind`.
    io_kind: Option<io::ErrorKind>,
    /// The backend's own error.
    cause: Option<Arc<dyn std::error::Error + Send + Sync>>,
    /// If this is set, the conversion to `ClientApiError` returns it as it is.
    for_client_api: Option<ClientApiError>,
}

impl Error {
    /// An error with a message for people.
    pub fn new(kind: ErrorKind, text: impl Into<Arc<str>>) -> Self {
        let text = text.into();
        Self(Box::new(Inner {
            kind,
            text,
            is_outcome_unknown: false,
            io_kind: None,
            cause: None,
            for_client_api: None,
        }))
    }

    /// For implementations: wraps the error of a backend, and takes its message.
    pub fn wrap(kind: ErrorKind, cause: impl std::error::Error + Send + Sync + 'static) -> Self {
        let mut error = Self::new(kind, cause.to_string());
        error.0.cause = Some(Arc::new(cause));
        error
    }

    /// For implementations: says whether the write may have been applied.
    #[must_use]
    pub fn with_unknown_outcome(mut self, is_unknown: bool) -> Self {
        self.0.is_outcome_unknown = is_unknown;
        self
    }

    /// For implementations: the kind of the system call's error behind [`ErrorKind::Io`], or of the
    /// refusal behind [`ErrorKind::Unavailable`].
    #[must_use]
    pub fn with_io_kind(mut self, kind: Option<io::ErrorKind>) -> Self {
        self.0.io_kind = kind;
        self
    }

    /// For implementations: the error for `ClientApi`, if it carries more than the kind, such as a leader
    /// hint.
    #[must_use]
    pub fn with_client_api_error(mut self, error: ClientApiError) -> Self {
        self.0.for_client_api = Some(error);
        self
    }

    /// Puts the attempted action in front of the message.
    #[must_use]
    pub fn context(mut self, attempted: impl fmt::Display) -> Self {
        self.0.text = format!("{attempted}: {}", self.0.text).into();
        self
    }

    /// The kind of the error.
    pub fn kind(&self) -> ErrorKind {
        self.0.kind
    }

    /// Whether the write may have been applied, or may still be.
    pub fn is_outcome_unknown(&self) -> bool {
        self.0.is_outcome_unknown
    }

    /// The backend's error, if it has the type `T`.
    pub fn cause<T: std::error::Error + 'static>(&self) -> Option<&T> {
        self.0.cause.as_ref()?.downcast_ref()
    }

    /// The error of the system call that has failed in this process, if there was one.
    pub fn io_error(&self) -> Option<&io::Error> {
        self.cause().or_else(|| self.cause::<pentad_core::error::Error>()?.io_error())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.text)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {self}", self.kind())
    }
}

impl std::error::Error for Error {
    /// The first source of the backend's error that the message does not include.
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        let mut sources = std::iter::successors(self.0.cause.as_deref()?.source(), |&error| error.source());
        sources.find(|source| !self.0.text.contains(&source.to_string()))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        // An `io::Error` that was made from this type converts back to the original.
        let error = match error.downcast::<Self>() {
            Ok(original) => return original,
            Err(error) => error,
        };
        let kind = match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ErrorKind::DiskFull,
            io::ErrorKind::InvalidInput => ErrorKind::InvalidInput,
            _ => ErrorKind::Io,
        };
        let io_kind = Some(error.kind());
        Self::wrap(kind, error).with_io_kind(io_kind)
    }
}

impl From<Error> for io::Error {
    fn from(error: Error) -> Self {
        use io::ErrorKind as Io;
        let kind = match error.kind() {
            ErrorKind::InvalidInput | ErrorKind::WrongType => Io::InvalidInput,
            ErrorKind::KeyNotFound | ErrorKind::StoreNotFound | ErrorKind::NotRetained => Io::NotFound,
            ErrorKind::NotAStore | ErrorKind::Damaged => Io::InvalidData,
            ErrorKind::Locked => Io::WouldBlock,
            ErrorKind::ReadOnly => Io::ReadOnlyFilesystem,
            ErrorKind::Closed => Io::NotConnected,
            ErrorKind::DiskFull => Io::StorageFull,
            ErrorKind::LimitExceeded => Io::QuotaExceeded,
            ErrorKind::Unavailable => error.0.io_kind.unwrap_or(Io::TimedOut),
            ErrorKind::PermissionDenied => Io::PermissionDenied,
            ErrorKind::Unsupported => Io::Unsupported,
            ErrorKind::Io => error.0.io_kind.unwrap_or(Io::Other),
            ErrorKind::Conflict | ErrorKind::ConditionFailed | ErrorKind::Other => Io::Other,
        };
        Self::new(kind, error)
    }
}

impl From<Error> for String {
    fn from(error: Error) -> Self {
        error.to_string()
    }
}

impl From<Error> for KvError {
    fn from(error: Error) -> Self {
        match error.kind() {
            ErrorKind::LimitExceeded => Self::QuotaExceeded,
            ErrorKind::KeyNotFound => Self::NotFound,
            _ => Self::Storage(error.to_string()),
        }
    }
}

impl From<Error> for ClientApiError {
    fn from(mut error: Error) -> Self {
        if let Some(prepared) = error.0.for_client_api.take() {
            return prepared;
        }
        let message = || error.to_string();
        // One closure for each of three variants of `ClientApiError`. `Business` is a refusal of the request.
        let network =
            |code| Self::Network { code, message: message(), retry_after_ms: None, leader_hint: None };
        let storage = |code| Self::Storage { code, message: message() };
        let business = |code, required_action: Option<&str>| Self::Business {
            code,
            message: message(),
            required_action: required_action.map(str::to_owned),
        };
        match error.kind() {
            // This arm comes first: a timeout tells the caller that the write may have been applied.
            _ if error.is_outcome_unknown() => network(ErrorCode::ConnectionTimeout),
            // `ClientApi` comes from d-engine, which reports a store that is shutting down as a network
            // error.
            ErrorKind::Unavailable | ErrorKind::Closed => network(ErrorCode::ConnectionTimeout),
            ErrorKind::InvalidInput
            | ErrorKind::WrongType
            | ErrorKind::LimitExceeded
            | ErrorKind::ConditionFailed
            | ErrorKind::PermissionDenied
            | ErrorKind::Unsupported => business(ErrorCode::InvalidRequest, None),
            ErrorKind::Conflict => business(ErrorCode::RetryRequired, None),
            ErrorKind::NotRetained => business(ErrorCode::StaleOperation, None),
            ErrorKind::ReadOnly => business(ErrorCode::InvalidRequest, Some("open the store for writing")),
            ErrorKind::KeyNotFound => storage(ErrorCode::KeyNotExist),
            ErrorKind::DiskFull => storage(ErrorCode::DiskFull),
            ErrorKind::Damaged | ErrorKind::NotAStore => storage(ErrorCode::DataCorruption),
            ErrorKind::Io if error.0.io_kind == Some(io::ErrorKind::PermissionDenied) => {
                storage(ErrorCode::StoragePermissionDenied)
            }
            ErrorKind::Io | ErrorKind::StoreNotFound | ErrorKind::Locked => {
                storage(ErrorCode::StorageIoError)
            }
            ErrorKind::Other => {
                Self::General { code: ErrorCode::General, message: message(), required_action: None }
            }
        }
    }
}
