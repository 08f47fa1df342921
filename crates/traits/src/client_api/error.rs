//! `ClientApiError`: the error that every method of `ClientApi` returns.
//!
//! Its variant is the *class* of the error, which tells the caller how to react: retry, update, call an
//! operator, or change the request. Its `ErrorCode` names the exact cause.
//!
//! Invariant: every error has a code for programs and a message for people.

use std::error::Error;
use std::fmt;

use super::ErrorCode;

/// A result of [`ClientApi`](crate::ClientApi).
pub type ClientApiResult<T> = Result<T, ClientApiError>;

/// The reason why a call of [`ClientApi`](crate::ClientApi) failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientApiError {
    /// The store could not be reached, or did not respond in time. Retry, at the leader if there is a hint.
    /// The outcome of a write is unknown.
    Network {
        /// The cause, for programs.
        code: ErrorCode,
        /// The cause, for people.
        message: String,
        /// Milliseconds to wait before the next attempt, if the store gave them.
        retry_after_ms: Option<u64>,
        /// The probable leader.
        leader_hint: Option<LeaderHint>,
    },
    /// A response could not be understood. Update the client or the server.
    Protocol {
        /// The cause, for programs.
        code: ErrorCode,
        /// The cause, for people.
        message: String,
        /// The versions that the other side speaks, if it gave them.
        supported_versions: Option<Vec<String>>,
    },
    /// The disk is full or failed, or stored bytes are damaged. An operator must intervene.
    Storage {
        /// The cause, for programs.
        code: ErrorCode,
        /// The cause, for people.
        message: String,
    },
    /// The store refused the request and changed nothing. Change the request, or retry if the code says so.
    Business {
        /// The cause, for programs.
        code: ErrorCode,
        /// The cause, for people.
        message: String,
        /// The step that the caller has to take, if a single one helps.
        required_action: Option<String>,
    },
    /// Anything else.
    General {
        /// The cause, for programs.
        code: ErrorCode,
        /// The cause, for people.
        message: String,
        /// The step that the caller has to take, if a single one helps.
        required_action: Option<String>,
    },
}

/// The node that is probably the leader of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct LeaderHint {
    /// The id of the node.
    pub leader_id: u32,
    /// The address for clients.
    pub address: String,
}

impl ClientApiError {
    /// The cause, for programs.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::Network { code, .. }
            | Self::Protocol { code, .. }
            | Self::Storage { code, .. }
            | Self::Business { code, .. }
            | Self::General { code, .. } => *code,
        }
    }

    /// The cause, for people.
    pub fn message(&self) -> &str {
        match self {
            Self::Network { message, .. }
            | Self::Protocol { message, .. }
            | Self::Storage { message, .. }
            | Self::Business { message, .. }
            | Self::General { message, .. } => message,
        }
    }
}

impl fmt::Display for ClientApiError {
    /// Writes the class, the code and the message, and then any advice for the caller.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let class = match self {
            Self::Network { .. } => "network error",
            Self::Protocol { .. } => "protocol error",
            Self::Storage { .. } => "storage error",
            Self::Business { .. } => "request refused",
            Self::General { .. } => "error",
        };
        write!(f, "{class} {}: {}", self.code(), self.message())?;
        match self {
            Self::Network { retry_after_ms, leader_hint, .. } => {
                if let Some(leader) = leader_hint {
                    write!(f, "; the leader may be node {} at {}", leader.leader_id, leader.address)?;
                }
                if let Some(ms) = retry_after_ms {
                    write!(f, "; retry after {ms} ms")?;
                }
            }
            Self::Protocol { supported_versions: Some(versions), .. } => {
                write!(f, "; supported versions: {}", versions.join(", "))?;
            }
            Self::Business { required_action: Some(action), .. }
            | Self::General { required_action: Some(action), .. } => write!(f, "; {action}")?,
            Self::Protocol { .. } | Self::Storage { .. } | Self::Business { .. } | Self::General { .. } => {}
        }
        Ok(())
    }
}

impl Error for ClientApiError {}
