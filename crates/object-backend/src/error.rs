//! The error type of this crate, and its conversions.
//!
//! An [`Error`] is a kind and a message. It is made from an error of SlateDB or of the object store, and
//! becomes an `io::Error` or an error of the keyspace on its way out.
//!
//! SlateDB and the object store keep only the text of some errors that pass through them. So this crate
//! recognises its own causes by fixed phrases in the message: `UNAUTHENTIC`, `BEHIND_BOUNDARY` and
//! `NO_SPACE`.
//!
//! Invariants: a message names the store by its URL and never contains credentials. A write with an unknown
//! outcome is never reported as refused.

use std::fmt::{self, Write as _};
use std::io;

use pentad_traits::{ClientApiError, ErrorCode};
use slatedb::CloseReason;

use crate::encryption::UNAUTHENTIC;

/// Marks the message for a folder of SlateDB that has lost its newest objects. Such a folder has no object
/// above its *boundary*, the highest id that garbage collection may delete. An error with this phrase is
/// damage.
pub(crate) const BEHIND_BOUNDARY: &str = "are missing, according to";

/// Marks the message for a write that a local disk had no space for.
pub(crate) const NO_SPACE: &str = "No space left";

/// A result of this crate.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The kinds of errors. Each calls for a different reaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is invalid. Nothing was written. Fix the input.
    InvalidInput,
    /// The operation needs a key that does not exist. Nothing was written.
    KeyNotFound,
    /// There is no store at the URL, and the options do not allow creating one.
    StoreNotFound,
    /// The location holds objects that are not a store, or a store that this version cannot read.
    NotAStore,
    /// The store was opened for reading only.
    ReadOnly,
    /// The store was closed. Open it again.
    Closed,
    /// Another writer has opened the store. Open it again to take over.
    Fenced,
    /// The object store did not answer, or refused the request. The outcome of a pending write is unknown
    /// until the store is opened again.
    Unavailable,
    /// Stored bytes fail their checksum or are missing.
    Damaged,
    /// A limit that an option sets would be exceeded. Nothing was written.
    LimitExceeded,
    /// The stored value is not of the form that the operation needs. Nothing was written.
    WrongType,
    /// A defect of this crate or of SlateDB.
    Internal,
}

/// An error of this crate.
#[derive(Clone, PartialEq, Eq)]
pub struct Error {
    kind: ErrorKind,
    text: Box<str>,
    is_outcome_unknown: bool,
}

impl Error {
    pub(crate) fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        Self { kind, text: text.into().into_boxed_str(), is_outcome_unknown: false }
    }

    /// Whether the write may have taken place.
    pub(crate) fn is_outcome_unknown(&self) -> bool {
        self.is_outcome_unknown
    }

    /// Marks the error as that of a write that may have taken place.
    pub(crate) fn with_unknown_outcome(self) -> Self {
        Self { is_outcome_unknown: true, ..self }
    }

    /// Converts an error of SlateDB. `doing` is the failed action.
    pub(crate) fn slate(doing: impl fmt::Display, error: &slatedb::Error) -> Self {
        let kind = match error.kind() {
            slatedb::ErrorKind::Closed(CloseReason::Fenced) => {
                let text = format!(
                    "{doing}: another writer has opened the store, so this handle can no longer write. \
                     Open it again to take over"
                );
                return Self::new(ErrorKind::Fenced, text);
            }
            slatedb::ErrorKind::Closed(CloseReason::Clean) => {
                return Self::new(ErrorKind::Closed, format!("{doing}: the store is closed"));
            }
            slatedb::ErrorKind::Unavailable => ErrorKind::Unavailable,
            slatedb::ErrorKind::Data => ErrorKind::Damaged,
            slatedb::ErrorKind::Invalid => ErrorKind::InvalidInput,
            _ => ErrorKind::Internal,
        };
        Self::caused(kind, doing, error)
    }

    /// Converts an error of the object store. `doing` is the failed action.
    pub(crate) fn object(doing: impl fmt::Display, error: &object_store::Error) -> Self {
        Self::caused(ErrorKind::Unavailable, doing, error)
    }

    /// Converts the error of a read of an object that the store needs. A missing object is damage.
    pub(crate) fn needed(path: impl fmt::Display, error: &object_store::Error) -> Self {
        match error {
            object_store::Error::NotFound { .. } => {
                Self::new(ErrorKind::Damaged, format!("the object {path} is missing"))
            }
            _ => Self::object(format!("cannot read the object {path}"), error),
        }
    }

    /// An error of `kind` for the failed action `doing`, with the messages of `cause`. If those messages show
    /// damage, the kind is `Damaged` instead.
    pub(crate) fn caused(kind: ErrorKind, doing: impl fmt::Display, cause: &dyn std::error::Error) -> Self {
        let text = without_xml(with_sources(cause));
        if let Some((before, _)) = text.split_once(UNAUTHENTIC) {
            // An encrypted object has failed its authentication. The layers above the encryption wrap that
            // message in words about an outage, so keep only "the object PATH" and the phrase.
            let object_start = before.rfind("the object ").unwrap_or(0);
            let object = &before[object_start..];
            return Self::new(ErrorKind::Damaged, format!("{doing}: {object}{UNAUTHENTIC}"));
        }
        let kind = if text.contains(BEHIND_BOUNDARY) { ErrorKind::Damaged } else { kind };
        Self::new(kind, format!("{doing}: {text}"))
    }

    /// Whether a local disk had no space for a write. The object store keeps only the text of that error.
    pub(crate) fn is_full_disk(&self) -> bool {
        self.text.contains(NO_SPACE)
    }

    /// The kind of the error.
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }
}

/// The message of an error, followed by those messages of its sources that add something.
pub(crate) fn with_sources(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(source) = next {
        let source_text = source.to_string();
        if !text.contains(&source_text) {
            write!(text, ": {source_text}").expect("writing to a string");
        }
        next = source.source();
    }
    text
}

/// Replaces each XML error document of a service with its code and its message. For example,
/// `<Error><Code>SlowDown</Code><Message>Wait</Message></Error>` becomes `SlowDown: Wait`.
fn without_xml(mut text: String) -> String {
    while let Some((before, rest)) = text.split_once("<Error>")
        && let Some((document, after)) = rest.split_once("</Error>")
    {
        let fields: Vec<_> =
            ["<Code>", "<Message>"].into_iter().filter_map(|tag| xml_field(document, tag)).collect();
        // The XML declaration before the document goes too.
        let before = before.split_once("<?xml").map_or(before, |(before, _)| before);
        text = format!("{before}{}{after}", fields.join(": "));
    }
    text
}

/// The text after `opening_tag`, up to the next tag or the end of the line.
fn xml_field<'d>(document: &'d str, opening_tag: &str) -> Option<&'d str> {
    let (_, after_tag) = document.split_once(opening_tag)?;
    after_tag.split(['<', '\n']).next()
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Error").field("kind", &self.kind).field("text", &self.text).finish()
    }
}

impl std::error::Error for Error {}

impl From<Error> for io::Error {
    /// Uses the closest [`io::ErrorKind`] and keeps the message.
    fn from(error: Error) -> Self {
        let kind = match error.kind() {
            ErrorKind::InvalidInput | ErrorKind::WrongType => io::ErrorKind::InvalidInput,
            ErrorKind::KeyNotFound | ErrorKind::StoreNotFound => io::ErrorKind::NotFound,
            ErrorKind::NotAStore | ErrorKind::Damaged => io::ErrorKind::InvalidData,
            ErrorKind::ReadOnly => io::ErrorKind::ReadOnlyFilesystem,
            ErrorKind::Closed | ErrorKind::Fenced => io::ErrorKind::NotConnected,
            // SlateDB keeps only the text of some errors.
            ErrorKind::Unavailable if error.text.contains("403 Forbidden") => io::ErrorKind::PermissionDenied,
            ErrorKind::Unavailable => io::ErrorKind::TimedOut,
            ErrorKind::LimitExceeded => io::ErrorKind::QuotaExceeded,
            ErrorKind::Internal => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

impl From<Error> for pentad_keyspace::Error {
    /// Keeps the message, and the error as the [cause](pentad_keyspace::Error::cause).
    fn from(error: Error) -> Self {
        use pentad_keyspace::ErrorKind as Kind;
        let kind = match error.kind {
            ErrorKind::InvalidInput => Kind::InvalidInput,
            ErrorKind::KeyNotFound => Kind::KeyNotFound,
            ErrorKind::StoreNotFound => Kind::StoreNotFound,
            ErrorKind::NotAStore => Kind::NotAStore,
            ErrorKind::ReadOnly => Kind::ReadOnly,
            ErrorKind::Closed | ErrorKind::Fenced => Kind::Closed,
            ErrorKind::Unavailable => Kind::Unavailable,
            ErrorKind::Damaged => Kind::Damaged,
            ErrorKind::LimitExceeded => Kind::LimitExceeded,
            ErrorKind::WrongType => Kind::WrongType,
            ErrorKind::Internal => Kind::Other,
        };
        let is_unknown = error.is_outcome_unknown;
        let for_client_api = error.for_client_api();
        let wrapped = Self::wrap(kind, error).with_unknown_outcome(is_unknown);
        match for_client_api {
            Some(error) => wrapped.with_client_api_error(error),
            None => wrapped,
        }
    }
}

impl Error {
    /// The error that `ClientApi` reports for this error. `None` leaves the choice to the keyspace, which
    /// maps the kinds alike for all backends.
    fn for_client_api(&self) -> Option<ClientApiError> {
        match self.kind {
            _ if self.is_outcome_unknown => None,
            // This must not look like a network error. A client would retry, and a retry cannot help a fenced
            // writer.
            ErrorKind::Fenced => Some(ClientApiError::General {
                code: ErrorCode::General,
                message: self.to_string(),
                required_action: Some("open the store again".to_owned()),
            }),
            ErrorKind::Internal => {
                Some(ClientApiError::Storage { code: ErrorCode::StorageIoError, message: self.to_string() })
            }
            _ => None,
        }
    }
}
