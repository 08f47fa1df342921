//! Makes the keyspace's [`Error`] from the errors of SlateDB and of the object store.
//!
//! Both keep only the text of some errors that pass through them. So this crate recognises its own causes by
//! fixed phrases in the message: `UNAUTHENTIC`, `BEHIND_BOUNDARY` and `NO_SPACE`.
//!
//! Invariants: a message names the store by its URL and never contains credentials. A write with an unknown
//! outcome is never reported as refused.

use std::fmt::{self, Write as _};
use std::io;

pub use pentad_keyspace::{Error, ErrorKind, Result};
use pentad_traits::{ClientApiError, ErrorCode};
use slatedb::CloseReason;

use crate::encryption::UNAUTHENTIC;

/// Marks the message for a folder of SlateDB that has lost its newest objects. Such a folder has no object
/// above its boundary; see `store/boundary.rs`. An error with this phrase is damage.
pub(crate) const BEHIND_BOUNDARY: &str = "are missing, according to";

/// Marks the message for a write that a local disk had no space for.
pub(crate) const NO_SPACE: &str = "No space left";

/// The [cause](Error::cause) of a failed read or write after another writer has
/// [taken over](crate::ObjectOptions::take_over). The kind of that error is [`ErrorKind::Closed`].
///
/// ```
/// use pentad_object_backend::{Error, Fenced};
///
/// fn has_lost_the_store(error: &Error) -> bool {
///     error.cause::<Fenced>().is_some()
/// }
/// ```
#[derive(Debug)]
pub struct Fenced {
    text: String,
}

impl fmt::Display for Fenced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Fenced {}

/// The error of a writer that has lost its store. `doing` is the failed action.
pub(crate) fn fenced(doing: impl fmt::Display) -> Error {
    let text = format!(
        "{doing}: another writer has opened the store, so this handle can no longer read or write. Open the \
         store again"
    );
    with_details(Error::wrap(ErrorKind::Closed, Fenced { text }))
}

pub(crate) fn is_fenced(error: &Error) -> bool {
    error.cause::<Fenced>().is_some()
}

/// Whether this program has closed the store, and no other writer has taken it over.
pub(crate) fn is_clean_close(error: &Error) -> bool {
    error.kind() == ErrorKind::Closed && !is_fenced(error)
}

/// Whether a local disk had no space for a write.
pub(crate) fn is_full_disk(error: &Error) -> bool {
    error.to_string().contains(NO_SPACE)
}

/// A defect of this crate or of SlateDB, or a failure of the machine.
pub(crate) fn internal(text: impl Into<String>) -> Error {
    with_details(Error::new(ErrorKind::Other, text.into()))
}

/// Converts an error of SlateDB. `doing` is the failed action.
pub(crate) fn of_slate(doing: impl fmt::Display, error: &slatedb::Error) -> Error {
    let kind = match error.kind() {
        slatedb::ErrorKind::Closed(CloseReason::Fenced) => return fenced(doing),
        slatedb::ErrorKind::Closed(CloseReason::Clean) => {
            return Error::new(ErrorKind::Closed, format!("{doing}: the store is closed"));
        }
        slatedb::ErrorKind::Unavailable => ErrorKind::Unavailable,
        slatedb::ErrorKind::Data => ErrorKind::Damaged,
        slatedb::ErrorKind::Invalid => ErrorKind::InvalidInput,
        _ => ErrorKind::Other,
    };
    of_cause(kind, doing, error)
}

/// Converts an error of the object store. `doing` is the failed action.
pub(crate) fn of_request(doing: impl fmt::Display, error: &object_store::Error) -> Error {
    of_cause(ErrorKind::Unavailable, doing, error)
}

/// Converts the error of a read of an object that the store needs. A missing object is damage.
pub(crate) fn of_needed_object(path: impl fmt::Display, error: &object_store::Error) -> Error {
    match error {
        object_store::Error::NotFound { .. } => {
            Error::new(ErrorKind::Damaged, format!("the object {path} is missing"))
        }
        _ => of_request(format!("cannot read the object {path}"), error),
    }
}

/// An error of `kind` for the failed action `doing`, with the messages of `cause`. If those messages show
/// damage, the kind is `Damaged` instead.
pub(crate) fn of_cause(kind: ErrorKind, doing: impl fmt::Display, cause: &dyn std::error::Error) -> Error {
    let text = without_xml(with_sources(cause));
    if let Some((before, _)) = text.split_once(UNAUTHENTIC) {
        // An encrypted object has failed its authentication. The layers above the encryption wrap that
        // message in words about an outage, so keep only "the object PATH" and the phrase.
        let object_start = before.rfind("the object ").unwrap_or(0);
        let object = &before[object_start..];
        return Error::new(ErrorKind::Damaged, format!("{doing}: {object}{UNAUTHENTIC}"));
    }
    let kind = if text.contains(BEHIND_BOUNDARY) { ErrorKind::Damaged } else { kind };
    with_details(Error::new(kind, format!("{doing}: {text}")))
}

/// An error like `error` with the message `text`, for a call that has written nothing.
pub(crate) fn reworded(error: &Error, text: String) -> Error {
    with_details(of_same_kind(error, text))
}

/// An error like `error` with the message `text`, for a write that may have taken place.
pub(crate) fn unknown_outcome(error: &Error, text: String) -> Error {
    with_details(of_same_kind(error, text).with_unknown_outcome(true))
}

fn of_same_kind(error: &Error, text: String) -> Error {
    if is_fenced(error) { Error::wrap(error.kind(), Fenced { text }) } else { Error::new(error.kind(), text) }
}

/// Adds what the errors of the five traits need to know beyond the kind.
fn with_details(error: Error) -> Error {
    let message = error.to_string();
    match error.kind() {
        ErrorKind::Unavailable if message.contains("403 Forbidden") => {
            error.with_io_kind(Some(io::ErrorKind::PermissionDenied))
        }
        // `ClientApi` must report an unknown outcome as a timeout, as the keyspace does by itself.
        _ if error.is_outcome_unknown() => error,
        // This must not look like a network error. A client would retry, and a retry cannot help a fenced
        // writer.
        ErrorKind::Closed if is_fenced(&error) => error.with_client_api_error(ClientApiError::General {
            code: ErrorCode::General,
            message,
            required_action: Some("open the store again".to_owned()),
        }),
        ErrorKind::Other => {
            error.with_client_api_error(ClientApiError::Storage { code: ErrorCode::StorageIoError, message })
        }
        _ => error,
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
