//! The error type of the engine and of the table codecs: a kind that says how to react, and a text that says what
//! failed and where.
//!
//! The engine builds an error with `Error::new`, or with `Error::io` after a failed system call, or with
//! `Error::damaged` for corruption. An error never changes, because clones share it. A layer that knows more
//! makes a copy with another kind or a longer text.

use std::fmt;
use std::io;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;
use std::sync::Arc;

/// A result of the engine.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// The text that refuses to open the namespace `inner` on a handle of the namespace `outer`.
#[doc(hidden)]
pub fn nested_namespace_text(outer: &str, inner: &str) -> String {
    let joined = format!("{outer}/{inner}");
    format!(
        "there is no {inner:?} within the namespace {outer:?}, because namespaces do not nest; make this call on the \
         store itself, with a name such as {joined:?}"
    )
}

/// The kind of an error. Each kind calls for one reaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ErrorKind {
    /// An argument is not acceptable, for example too long or contradictory. Nothing was written. Fix the
    /// input.
    InvalidInput,
    /// The operation needs a key that does not exist. Nothing was written.
    KeyNotFound,
    /// There is no store at the path, and the options do not allow creating one.
    StoreNotFound,
    /// The path holds something other than a Pentad store, or a store that this version cannot read. Nothing
    /// was changed.
    NotAStore,
    /// Another handle or process has the store open. Close it there, or wait. In a store that several
    /// processes share, a write also gets this if the leader, the process that commits for all, is paused;
    /// nothing was written.
    Locked,
    /// The store is open for reading only.
    ReadOnly,
    /// The store was closed. Open it again.
    Closed,
    /// The disk or a quota is full. Nothing was written. Free some space and retry.
    DiskFull,
    /// A read or write failed for a reason that may pass, such as permissions or too many open files. Nothing
    /// became visible.
    Io,
    /// An earlier write or sync failed. The store accepts no more writes but still serves reads. Close it and
    /// open it again: recovery finds out which commits reached the disk.
    ///
    /// In a shared store, a commit also gets this if the leader did not answer. Its outcome is unknown, and
    /// the handle stays usable.
    Poisoned,
    /// Acknowledged bytes fail their checksum or are missing. Verify the store, then repair it into a new one
    /// or restore a backup.
    Damaged,
    /// The requested commit or version is no longer kept, because of retention, a limit or an option. Read a
    /// newer one.
    NotRetained,
    /// The operation would exceed a limit of the options or of the format. Nothing was written.
    LimitExceeded,
    /// Another commit has changed data that the transaction read. Nothing was written. Run the transaction
    /// again.
    Conflict,
    /// The caller's progress callback stopped the work. Nothing was changed.
    Cancelled,
    /// The stored value does not have the form that the operation needs, for example a counter that is not a
    /// number. Nothing was written.
    WrongType,
    /// A condition of `Batch::ensure` does not hold. Nothing was written. Read the
    /// current state and decide again.
    ConditionFailed,
    /// The leader of a shared store runs an older version, which lacks this kind of write. Nothing was
    /// written. Upgrade that process, or stop it.
    Unsupported,
}

/// An error of the engine. Cheap to clone: all commits of a failed group share one.
///
/// Its message includes the cause, so it has no `source`. [`Error::io_error`] returns the error of a system call.
#[derive(Clone)]
pub struct Error {
    inner: Arc<Inner>,
}

// An `io::Error` lacks these traits because it may box any type. This one is a copy that holds only a code
// or a text, and never changes.
impl UnwindSafe for Error {}
impl RefUnwindSafe for Error {}

struct Inner {
    kind: ErrorKind,
    text: String,
    /// The error of the system call that has failed.
    io: Option<io::Error>,
    /// Distinguishes a store of a newer version from the other causes of `NotAStore`.
    is_newer_format: bool,
}

// Only the crates of Pentad build errors.
#[doc(hidden)]
impl Error {
    /// An error of `kind` with the message `text`.
    pub fn new(kind: ErrorKind, text: impl Into<String>) -> Self {
        Self::with_source(kind, text.into(), None)
    }

    /// An error that keeps a copy of `source`, the error of a system call, if there is one. The result never
    /// has `is_newer_format`, so the copies that `with_kind` and `with_context` make lose that mark.
    fn with_source(kind: ErrorKind, text: String, source: Option<&io::Error>) -> Self {
        let io = source.map(copy_of);
        Self { inner: Arc::new(Inner { kind, text, io, is_newer_format: false }) }
    }

    /// The refusal of a directory that a newer version has written.
    pub fn newer_format(what: impl fmt::Display) -> Self {
        let text = format!("{what}; use a newer Pentad");
        Self { inner: Arc::new(Inner { kind: ErrorKind::NotAStore, text, io: None, is_newer_format: true }) }
    }

    /// A failed system call: `action` is the verb for what was tried on `path`, for example "open".
    pub fn io(action: &str, path: &Path, error: &io::Error) -> Self {
        let kind = if is_full(error) { ErrorKind::DiskFull } else { ErrorKind::Io };
        let text = format!("cannot {action} {}: {error}", path.display());
        Self::with_source(kind, text, Some(error))
    }

    /// A copy of this error with another kind, for example when an I/O error poisons the store.
    pub fn with_kind(&self, kind: ErrorKind) -> Self {
        Self::with_source(kind, self.inner.text.clone(), self.inner.io.as_ref())
    }

    /// A copy of this error, whose message first says that the value of `key` cannot be read.
    pub fn reading(&self, key: &[u8]) -> Self {
        self.with_context(&format!("the value of {} cannot be read", escape_key(key)))
    }

    /// A copy of this error, with `context` before its message.
    pub fn with_context(&self, context: &str) -> Self {
        let text = format!("{context}: {}", self.inner.text);
        Self::with_source(self.inner.kind, text, self.inner.io.as_ref())
    }

    /// The error for bytes of a file that fail their checksum or make no sense.
    pub fn damaged(file: &Path, offset: u64, what: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Damaged, format!("{} is damaged at offset {offset}: {what}", file.display()))
    }
}

impl Error {
    /// The kind, which says how to react.
    #[inline]
    pub fn kind(&self) -> ErrorKind {
        self.inner.kind
    }

    /// The error of the system call that has failed, if there was one.
    pub fn io_error(&self) -> Option<&io::Error> {
        self.inner.io.as_ref()
    }

    /// The [`io::ErrorKind`] of the operating system's error that caused this one, if there was one.
    pub fn io_kind(&self) -> Option<io::ErrorKind> {
        self.io_error().map(io::Error::kind)
    }

    /// Whether an open failed because a newer version of Pentad has written the directory. The kind is then
    /// [`ErrorKind::NotAStore`], and nothing is damaged.
    pub fn is_newer_format(&self) -> bool {
        self.inner.is_newer_format
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.inner.text)
    }
}

impl std::error::Error for Error {}

impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Error").field("kind", &self.inner.kind).field("text", &self.inner.text).finish()
    }
}

impl From<Error> for io::Error {
    /// The closest [`io::ErrorKind`], with the full message.
    fn from(error: Error) -> Self {
        let kind = match error.kind() {
            ErrorKind::InvalidInput | ErrorKind::WrongType => io::ErrorKind::InvalidInput,
            ErrorKind::KeyNotFound | ErrorKind::StoreNotFound | ErrorKind::NotRetained => {
                io::ErrorKind::NotFound
            }
            ErrorKind::NotAStore | ErrorKind::Damaged => io::ErrorKind::InvalidData,
            ErrorKind::Locked => io::ErrorKind::WouldBlock,
            ErrorKind::ReadOnly => io::ErrorKind::ReadOnlyFilesystem,
            ErrorKind::Closed => io::ErrorKind::NotConnected,
            ErrorKind::Unsupported => io::ErrorKind::Unsupported,
            ErrorKind::DiskFull => io::ErrorKind::StorageFull,
            ErrorKind::LimitExceeded => io::ErrorKind::QuotaExceeded,
            ErrorKind::Conflict | ErrorKind::ConditionFailed | ErrorKind::Cancelled => io::ErrorKind::Other,
            ErrorKind::Io | ErrorKind::Poisoned => error.io_kind().unwrap_or(io::ErrorKind::Other),
        };
        Self::new(kind, error)
    }
}

/// An error with the same kind, code and message, because an [`io::Error`] cannot be cloned.
fn copy_of(error: &io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(code) => io::Error::from_raw_os_error(code),
        None => io::Error::new(error.kind(), error.to_string()),
    }
}

/// Whether an operation failed because the disk is full or a quota is used up.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Formats a key or other user bytes for a message: printable ASCII as it is, other bytes as `\xNN`, and at
/// most the first 64 bytes.
pub fn escape_key(key: &[u8]) -> String {
    use fmt::Write as _;

    const SHOWN: usize = 64;
    // The 8 further bytes are for the quotes and a few escapes.
    let mut text = String::with_capacity(key.len().min(SHOWN) + 8);
    text.push('"');
    for &byte in key.iter().take(SHOWN) {
        match byte {
            b'\\' | b'"' => {
                text.push('\\');
                text.push(char::from(byte));
            }
            b' '..=b'~' => text.push(char::from(byte)),
            _ => write!(text, "\\x{byte:02x}").expect("writing to a string"),
        }
    }
    text.push('"');
    if key.len() > SHOWN {
        write!(text, " … ({} bytes)", key.len()).expect("writing to a string");
    }
    text
}
