//! Converts a [`Failure`], the error of a call, to the errors of `ClientApi`, `KvBackend` and a keyspace.
//!
//! The kind of a failure selects the error of `KvBackend` and of a keyspace. The thousands of its code select the
//! variant of `ClientApiError`:
//!
//! | code | variant |
//! | --- | --- |
//! | 1xxx | `Network` |
//! | 2xxx | `Protocol` |
//! | 3xxx | `Storage` |
//! | 4xxx | `Business` |
//! | others | `General` |
//!
//! A code 4xxx has two exceptions. A failure with a leader or a retry time becomes `Network`, the only
//! variant with fields for them. A node that shuts down is `Network` too, as the trait demands. But the trait
//! also demands `Business` for `NotLeader`, so there the leader goes into the required action.
//!
//! Invariant: a write with an unknown outcome becomes `Network` with `ConnectionTimeout` in `ClientApi`,
//! whatever the failure's code is. In `KvBackend` the text of `Storage` says that the outcome is unknown.

use pentad_keyspace::ErrorKind;
use pentad_traits::{ClientApiError, ErrorCode, KvError, LeaderHint};

use crate::wire::{Failure, FailureKind};

// The classes of codes. The class is the code divided by 1,000.
const NETWORK_CLASS: i32 = 1;
const PROTOCOL_CLASS: i32 = 2;
const STORAGE_CLASS: i32 = 3;
const BUSINESS_CLASS: i32 = 4;

impl From<Failure> for ClientApiError {
    fn from(failure: Failure) -> Self {
        let is_stopped = failure.kind() == FailureKind::Stopped;
        let Failure { message, retry_after_ms, leader, required_action, supported_versions, .. } = failure;
        let leader_hint = leader.map(|leader| LeaderHint { leader_id: leader.id, address: leader.address });
        let code = ErrorCode::try_from(failure.code).unwrap_or(ErrorCode::Uncategorized);
        let network =
            |code, message, leader_hint| Self::Network { code, message, retry_after_ms, leader_hint };
        if failure.outcome_unknown {
            let message = format!("{message}; whether the write took place is not known");
            return network(ErrorCode::ConnectionTimeout, message, leader_hint);
        }
        let has_hint = leader_hint.is_some() || retry_after_ms.is_some();
        let class = i32::from(code) / 1000;
        match class {
            NETWORK_CLASS => network(code, message, leader_hint),
            PROTOCOL_CLASS => {
                let versions = (!supported_versions.is_empty()).then_some(supported_versions);
                Self::Protocol { code, message, supported_versions: versions }
            }
            STORAGE_CLASS => Self::Storage { code, message },
            BUSINESS_CLASS if code == ErrorCode::NotLeader => {
                let ask_leader =
                    |leader: LeaderHint| format!("ask node {} at {}", leader.leader_id, leader.address);
                let required_action = required_action.or(leader_hint.map(ask_leader));
                Self::Business { code, message, required_action }
            }
            BUSINESS_CLASS if has_hint || is_stopped => network(code, message, leader_hint),
            BUSINESS_CLASS => Self::Business { code, message, required_action },
            _ => Self::General { code, message, required_action },
        }
    }
}

impl From<Failure> for KvError {
    fn from(failure: Failure) -> Self {
        match failure.kind() {
            FailureKind::KeyNotFound => Self::NotFound,
            FailureKind::LimitExceeded => Self::QuotaExceeded,
            _ => Self::Storage(failure.to_string()),
        }
    }
}

impl From<Failure> for pentad_keyspace::Error {
    /// Wraps the failure, so that [`cause`](Self::cause) returns it.
    fn from(failure: Failure) -> Self {
        // A denied permission has no kind of its own, so only the code shows it.
        let is_denied = failure.code == i32::from(ErrorCode::StoragePermissionDenied);
        let kind = match failure.kind() {
            FailureKind::InvalidInput => ErrorKind::InvalidInput,
            FailureKind::LimitExceeded => ErrorKind::LimitExceeded,
            FailureKind::KeyNotFound => ErrorKind::KeyNotFound,
            FailureKind::WrongType => ErrorKind::WrongType,
            FailureKind::NotLeader
            | FailureKind::Unavailable
            | FailureKind::LeaseNotHeld
            | FailureKind::TimedOut
            | FailureKind::Overloaded
            | FailureKind::Stopped
            | FailureKind::RequestForgotten => ErrorKind::Unavailable,
            FailureKind::Pruned => ErrorKind::NotRetained,
            FailureKind::DiskFull => ErrorKind::DiskFull,
            FailureKind::Damaged => ErrorKind::Damaged,
            FailureKind::Io => ErrorKind::Io,
            FailureKind::Unsupported => ErrorKind::Unsupported,
            FailureKind::Unspecified if is_denied => ErrorKind::PermissionDenied,
            FailureKind::Unspecified | FailureKind::Mismatch => ErrorKind::Other,
        };
        Self::wrap(kind, failure.clone())
            .with_unknown_outcome(failure.outcome_unknown)
            .with_io_kind(is_denied.then_some(std::io::ErrorKind::PermissionDenied))
            .with_client_api_error(failure.into())
    }
}

impl From<pentad_keyspace::Error> for Failure {
    /// Returns the failure from which `error` was made. Any other error becomes a new failure with the
    /// error's message and `ClientApi` code.
    fn from(error: pentad_keyspace::Error) -> Self {
        if let Some(failure) = error.cause::<Self>() {
            return failure.clone();
        }
        let kind = match error.kind() {
            ErrorKind::InvalidInput => FailureKind::InvalidInput,
            ErrorKind::LimitExceeded => FailureKind::LimitExceeded,
            ErrorKind::Closed => FailureKind::Stopped,
            _ => FailureKind::Unspecified,
        };
        let failure =
            Self { outcome_unknown: error.is_outcome_unknown(), ..Self::new(kind, error.to_string()) };
        failure.with_code(ClientApiError::from(error).code())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_class_of_codes_is_an_error_of_its_own() {
        let error = |kind| ClientApiError::from(Failure::new(kind, "text"));
        std::assert_matches!(error(FailureKind::TimedOut), ClientApiError::Network { .. });
        std::assert_matches!(error(FailureKind::Mismatch), ClientApiError::Protocol { .. });
        std::assert_matches!(error(FailureKind::Io), ClientApiError::Storage { .. });
        std::assert_matches!(error(FailureKind::InvalidInput), ClientApiError::Business { .. });
        std::assert_matches!(error(FailureKind::Unspecified), ClientApiError::General { .. });
        // No `ErrorCode` has the number 12.
        let unknown_code = Failure { code: 12, ..Failure::default() };
        assert_eq!(ClientApiError::from(unknown_code).code(), ErrorCode::Uncategorized);
    }

    #[test]
    fn f19_an_unknown_outcome_is_a_timeout_whatever_the_code() {
        let failure =
            Failure { outcome_unknown: true, ..Failure::new(FailureKind::NotLeader, "it went away") };
        let error = ClientApiError::from(failure.clone());
        std::assert_matches!(
            &error,
            ClientApiError::Network { code: ErrorCode::ConnectionTimeout, .. },
            "{error}"
        );
        let KvError::Storage(text) = KvError::from(failure) else { panic!("not Storage") };
        assert_eq!(text, "it went away; whether the write took place is not known");
    }

    #[test]
    fn a_hint_of_the_leader_arrives() {
        let leader = crate::wire::LeaderHint { id: 3, address: "host:1".to_owned() };
        let failure =
            Failure::new(FailureKind::Unavailable, "").with_leader(Some(leader)).with_retry_after_ms(50);
        let hint = LeaderHint { leader_id: 3, address: "host:1".to_owned() };
        let expected = ClientApiError::Network {
            code: ErrorCode::ClusterUnavailable,
            message: String::new(),
            retry_after_ms: Some(50),
            leader_hint: Some(hint),
        };
        assert_eq!(ClientApiError::from(failure), expected);
    }

    /// The trait fixes the variants of these two failures. A program that was written for the trait would
    /// otherwise give up on a node that restarts.
    #[test]
    fn shutting_down_is_of_the_network_and_not_leading_is_of_the_business() {
        let error = |failure| ClientApiError::from(pentad_keyspace::Error::from(failure));
        let stopped = error(Failure::new(FailureKind::Stopped, ""));
        std::assert_matches!(
            stopped,
            ClientApiError::Network { code: ErrorCode::RetryRequired, .. },
            "{stopped}"
        );

        let leader = Some(crate::wire::LeaderHint { id: 3, address: "host:1".to_owned() });
        let follower =
            error(Failure::new(FailureKind::NotLeader, "").with_leader(leader).with_retry_after_ms(50));
        let required_action = Some("ask node 3 at host:1".to_owned());
        let expected =
            ClientApiError::Business { code: ErrorCode::NotLeader, message: String::new(), required_action };
        assert_eq!(follower, expected);
    }
}
