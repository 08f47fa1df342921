//! `Failure`: the error of every verb, classified by who must react and how.
//!
//! A verb returns a `Failure`, and `exit::report` prints it and chooses the exit code by its variant. The
//! message gives an operator the failure, its location and, if known, the next step.
//!
//! The command writes most messages itself. Errors of the libraries arrive as `Store` or `Remote`, and the
//! functions at the end of this file append a *hint* to their messages: the next step on the command line.

use std::io;
use std::path::Path;

use pentad_client::FailureKind;
use pentad_keyspace::{Error, ErrorKind};
use pentad_local_backend::keyspace_error;

/// The result of every function in this crate whose error reaches the user.
pub(crate) type Result<T, E = Failure> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The arguments are invalid or contradict each other.
    #[error("{0}")]
    Usage(String),
    /// A row of the input does not have the form that its format requires.
    #[error("{0}")]
    Input(String),
    /// The export does not fit the format or the target.
    #[error("{0}")]
    Refused(String),
    /// The key does not exist.
    #[error("{0}")]
    Absent(String),
    /// A condition does not hold.
    #[error("{0}")]
    Unmet(String),
    /// The store returned an error, in any backend.
    #[error("{}{}", .0, store_hint(.0))]
    Store(#[from] Error),
    /// A node of the cluster refused the request, or no node answered.
    #[error("{}{}", .0, remote_hint(.0))]
    Remote(#[from] pentad_client::Failure),
    /// There is no store at the path, and this verb does not create one.
    #[error("{0}; `put`, `incr`, `txn`, `import`, `bound BYTES`, `copy`, `restore` and `serve` create one")]
    NoStore(Error),
    /// A node refused a change of the cluster, or could not be reached.
    #[error("{0}")]
    Cluster(String),
    /// The operating system returned an error.
    #[error("{doing}: {error}")]
    Io {
        /// The attempted action and the file: "cannot read data.tsv".
        doing: String,
        error: io::Error,
    },
    /// `verify` found damage, or damaged data was left out.
    #[error("{0}")]
    Damage(String),
    /// The work is done, but a part of the data is missing.
    #[error("{0}")]
    Incomplete(String),
    /// Ctrl-C, SIGTERM or SIGHUP.
    #[error("interrupted")]
    Interrupted,
    /// The reader of standard output has closed it.
    #[error("standard output was closed")]
    ClosedPipe,
    /// The command failed after part of the work.
    #[error("{cause}\npentad: {state}")]
    Partial {
        cause: Box<Failure>,
        /// Describes the finished and the unfinished work.
        state: String,
    },
}

impl Failure {
    /// The refusal of `what`, which needs the Cargo feature `feature`.
    #[cfg(not(feature = "object"))]
    pub(crate) fn not_built_in(what: &str, feature: &str) -> Self {
        Self::Usage(format!(
            "this pentad was built without object storage, which {what} needs; install it with \
             `cargo install --locked --path crates/cli --features {feature}`"
        ))
    }

    /// An error of the operating system. `doing` is a verb, as in the message "cannot read data.tsv".
    pub(crate) fn io(doing: &str, path: &Path, error: io::Error) -> Self {
        Self::Io { doing: format!("cannot {doing} {}", path.display()), error }
    }

    /// An error while reading the value of a key. `key` is already formatted for display. `InvalidData` means
    /// that the value is damaged.
    pub(crate) fn value(key: &str, error: io::Error) -> Self {
        if error.kind() == io::ErrorKind::InvalidData {
            Self::Damage(format!("cannot read the value of {key}: {error}"))
        } else {
            Self::Io { doing: format!("cannot read the value of {key}"), error }
        }
    }

    pub(crate) fn is_damage(&self) -> bool {
        match self {
            Self::Damage(_) => true,
            Self::Store(error) => error.kind() == ErrorKind::Damaged,
            Self::Remote(failure) => failure.kind() == FailureKind::Damaged,
            _ => false,
        }
    }

    /// Whether a store, a namespace or a key does not exist.
    pub(crate) fn is_missing(&self) -> bool {
        match self {
            Self::Absent(_) => true,
            Self::Store(error) => error.kind() == ErrorKind::StoreNotFound,
            _ => false,
        }
    }

    /// Whether the token lacks a right.
    pub(crate) fn is_denied(&self) -> bool {
        matches!(self, Self::Store(error) if error.kind() == ErrorKind::PermissionDenied)
    }

    /// Whether the failed operation may have taken effect.
    pub(crate) fn is_outcome_unknown(&self) -> bool {
        match self {
            Self::Remote(failure) => failure.outcome_unknown,
            Self::Store(error) => {
                // After a failed write or sync, the engine is poisoned. Only the next open determines which
                // writes have reached the disk.
                let is_poisoned = engine_kind(error) == Some(pentad_engine::ErrorKind::Poisoned);
                error.is_outcome_unknown() || is_poisoned
            }
            Self::Partial { cause, .. } => cause.is_outcome_unknown(),
            _ => false,
        }
    }

    /// Adds a description of the completed work to the failure.
    pub(crate) fn after(self, state: String) -> Self {
        Self::Partial { cause: Box::new(self), state }
    }
}

impl From<pentad_cluster_backend::Error> for Failure {
    fn from(error: pentad_cluster_backend::Error) -> Self {
        match error.kind() {
            pentad_cluster_backend::ErrorKind::InvalidInput => Self::Usage(error.to_string()),
            _ => Self::Cluster(error.to_string()),
        }
    }
}

impl From<pentad_engine::Error> for Failure {
    fn from(error: pentad_engine::Error) -> Self {
        Self::Store(keyspace_error(error))
    }
}

/// Adds advice to the error of a missing store, for verbs that do not create one.
pub(crate) fn with_creation_hint(error: pentad_engine::Error) -> Failure {
    if error.kind() == pentad_engine::ErrorKind::StoreNotFound {
        Failure::NoStore(keyspace_error(error))
    } else {
        error.into()
    }
}

/// The kind of the engine's error behind `error`; `None` if `error` has another cause.
fn engine_kind(error: &Error) -> Option<pentad_engine::ErrorKind> {
    error.cause().map(pentad_engine::Error::kind)
}

/// The next step after an error of the store, or an empty text if there is no advice. A hint continues the
/// message of the error, so it begins with a semicolon.
fn store_hint(error: &Error) -> &'static str {
    use pentad_engine::ErrorKind;
    match engine_kind(error) {
        Some(ErrorKind::Locked) if cfg!(windows) => {
            "; on Windows a writer has a store to itself, so reach a served store with --endpoints"
        }
        Some(ErrorKind::Locked) => {
            "; otherwise one process can write to a store at a time; --wait TIME waits longer for the other one"
        }
        // Some messages about damage already give this advice.
        Some(ErrorKind::Damaged) if !error.to_string().contains("`pentad repair`") => {
            "; `pentad verify` lists what is damaged, `pentad repair` copies the rest into a new store"
        }
        // The message says that another process got the commit and has not answered.
        Some(ErrorKind::Poisoned) if error.to_string().contains("the outcome is unknown") => {
            "; the write may still take place when that process resumes"
        }
        Some(ErrorKind::Poisoned) => {
            "; run the command again: recovery determines which writes reached the disk"
        }
        Some(ErrorKind::DiskFull) => "; free some space and run the command again",
        // The cause may instead be the failure of a node.
        _ => error.cause::<pentad_client::Failure>().map_or("", remote_hint),
    }
}

/// The next step after the error of a node, or an empty text if there is no advice.
fn remote_hint(failure: &pentad_client::Failure) -> &'static str {
    if failure.required_action.is_some() {
        // The failure has its own advice.
        return "";
    }
    if failure.outcome_unknown {
        return "; check the current state before you repeat the command";
    }
    match failure.kind() {
        FailureKind::Unavailable | FailureKind::TimedOut => {
            "; check that a majority of the nodes is running and reachable from here"
        }
        FailureKind::Overloaded => "; wait a moment and run the command again",
        _ => "",
    }
}
