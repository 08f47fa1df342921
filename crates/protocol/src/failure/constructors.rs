//! Constructors of [`Failure`], the error of a call, and its text for an operator.
//!
//! A failure is classified twice. Its *kind* is Pentad's own class, to which programs react. Its *code* is
//! the `ErrorCode` that the trait `ClientApi` reports. [`Failure::new`] derives the code from the kind, so
//! the two agree. [`Failure::with_code`] replaces the code where a more precise code exists.

use std::fmt;

use pentad_traits::ErrorCode;

use crate::wire::{Failure, FailureKind, LeaderHint};

impl Failure {
    /// A failure of `kind`, with a message for an operator.
    pub fn new(kind: FailureKind, message: impl Into<String>) -> Self {
        Self { code: code_of(kind).into(), message: message.into(), kind: kind.into(), ..Self::default() }
    }

    /// The arguments are invalid.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(FailureKind::InvalidInput, message)
    }

    /// The other side sent a message that no version of the protocol allows.
    pub fn malformed(message: impl Into<String>) -> Self {
        Self { code: ErrorCode::InvalidResponse.into(), message: message.into(), ..Self::default() }
    }

    /// A reply that does not have the kind of its call.
    pub fn wrong_reply() -> Self {
        Self::malformed("the kind of the reply does not match the call")
    }

    /// A [wrong reply](Self::wrong_reply) to a write, which leaves its outcome unknown.
    pub(crate) fn wrong_reply_to_write() -> Self {
        Self { outcome_unknown: true, ..Self::wrong_reply() }
    }

    /// The deadline passed or the connection broke, and the outcome of the write is unknown.
    pub fn unknown_outcome(message: impl Into<String>) -> Self {
        Self { outcome_unknown: true, ..Self::new(FailureKind::TimedOut, message) }
    }

    /// Replaces the code that was derived from the kind.
    #[must_use]
    pub fn with_code(mut self, code: ErrorCode) -> Self {
        self.code = code.into();
        self
    }

    /// Adds the probable leader.
    #[must_use]
    pub fn with_leader(mut self, leader: Option<LeaderHint>) -> Self {
        self.leader = leader;
        self
    }

    /// Adds the pause before the next attempt.
    #[must_use]
    pub fn with_retry_after_ms(mut self, milliseconds: u64) -> Self {
        self.retry_after_ms = Some(milliseconds);
        self
    }

    /// Adds the step that the caller has to take first.
    #[must_use]
    pub fn with_action(mut self, action: impl Into<String>) -> Self {
        self.required_action = Some(action.into());
        self
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if self.outcome_unknown {
            f.write_str("; whether the write took place is not known")?;
        }
        if let Some(action) = &self.required_action {
            write!(f, "; {action}")?;
        }
        Ok(())
    }
}

impl std::error::Error for Failure {}

/// The `ClientApi` code that a new failure of `kind` gets.
fn code_of(kind: FailureKind) -> ErrorCode {
    match kind {
        FailureKind::Unspecified => ErrorCode::General,
        FailureKind::InvalidInput | FailureKind::LimitExceeded | FailureKind::WrongType => {
            ErrorCode::InvalidRequest
        }
        FailureKind::KeyNotFound => ErrorCode::KeyNotExist,
        FailureKind::NotLeader => ErrorCode::NotLeader,
        FailureKind::Unavailable => ErrorCode::ClusterUnavailable,
        FailureKind::Pruned => ErrorCode::StaleOperation,
        FailureKind::DiskFull => ErrorCode::DiskFull,
        FailureKind::Damaged => ErrorCode::DataCorruption,
        FailureKind::Io => ErrorCode::StorageIoError,
        FailureKind::Mismatch | FailureKind::Unsupported => ErrorCode::VersionMismatch,
        FailureKind::LeaseNotHeld | FailureKind::Stopped => ErrorCode::RetryRequired,
        FailureKind::TimedOut | FailureKind::RequestForgotten => ErrorCode::ConnectionTimeout,
        FailureKind::Overloaded => ErrorCode::RateLimited,
    }
}
