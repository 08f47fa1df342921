//! Converts a `Failure` of Pentad so that the client library of d-engine reports the matching error.
//!
//! A failure can reach that client in two forms:
//!
//! - As a gRPC status (`status`). The client keeps the message, but understands only a few status codes.
//! - As an error code in a successful gRPC response (`in_response`). The client understands every such code,
//!   but drops the message. Only reads and writes have such a response.
//!
//! So a failure becomes a status wherever the client understands one, and otherwise goes into the response.
//!
//! Invariant: a write with an unknown outcome reaches the program as `ConnectionTimeout`, never as a refusal.
//! The client gives that error for the status `CANCELLED`.

use pentad_protocol::{ErrorCode, Failure, FailureKind};
use tonic::{Code, Status};

use crate::wire::{ClientResponse, ErrorMetadata};

/// The status code that the client turns into the error for `failure`, if there is one.
fn understood_code(failure: &Failure) -> Option<Code> {
    if failure.outcome_unknown {
        return Some(Code::Cancelled);
    }
    if is_denied(failure) {
        return None;
    }
    match failure.kind() {
        FailureKind::TimedOut => Some(Code::Cancelled),
        FailureKind::NotLeader if failure.leader.is_some() => Some(Code::FailedPrecondition),
        FailureKind::NotLeader
        | FailureKind::LeaseNotHeld
        | FailureKind::Unavailable
        | FailureKind::Stopped => Some(Code::Unavailable),
        FailureKind::InvalidInput | FailureKind::LimitExceeded => Some(Code::InvalidArgument),
        _ => None,
    }
}

/// Whether the failure says that a permission is missing.
fn is_denied(failure: &Failure) -> bool {
    failure.code == i32::from(ErrorCode::StoragePermissionDenied)
}

/// Puts a failure into a response. Returns the failure itself if it should become a status instead.
pub(crate) fn in_response(failure: impl Into<Failure>) -> Result<ClientResponse, Failure> {
    let failure = failure.into();
    let would_read_as_success = failure.code == i32::from(ErrorCode::Success);
    if understood_code(&failure).is_some() || would_read_as_success {
        return Err(failure);
    }
    let metadata =
        ErrorMetadata { retry_after_ms: failure.retry_after_ms, debug_message: Some(failure.message) };
    Ok(ClientResponse { error: failure.code, success: None, metadata: Some(metadata) })
}

/// The status for a failure. If the failure names a leader, the status has a hint with the leader's id.
///
/// The hint names `address`, which the client has dialled, in place of the leader's own address. Every node
/// forwards calls to the leader.
pub(crate) fn status(failure: Failure, address: &str) -> Status {
    // A denial becomes UNAUTHENTICATED, because the client would read PERMISSION_DENIED as "not the leader".
    let denied_code = is_denied(&failure).then_some(Code::Unauthenticated);
    let code = understood_code(&failure).or(denied_code);
    let leader_id = failure.leader.as_ref().map(|leader| leader.id);
    let hint = leader_id.map(|id| format!(r#"{{"leader_id":"{id}","address":"{address}"}}"#));

    // Pentad's own status supplies the message, and the code for all other failures.
    let native = Status::from(failure);
    let mut status = Status::new(code.unwrap_or(native.code()), native.message());
    if let Some(hint) = hint.and_then(|hint| hint.parse().ok()) {
        status.metadata_mut().insert("x-raft-leader", hint);
    }
    status
}

#[cfg(test)]
mod tests {
    use pentad_protocol::wire::LeaderHint;

    use super::*;

    #[test]
    fn f19_an_unknown_outcome_is_cancelled_whatever_its_cause() {
        for kind in [FailureKind::Unavailable, FailureKind::Io] {
            let failure = Failure { outcome_unknown: true, ..Failure::new(kind, "") };
            assert_eq!(status(in_response(failure).unwrap_err(), "host:1").code(), Code::Cancelled);
        }
    }

    #[test]
    fn a_hint_has_the_id_of_the_leader_and_the_dialled_address() {
        let leader = LeaderHint { id: 3, address: "other:7420".to_owned() };
        let status = status(Failure::new(FailureKind::NotLeader, "").with_leader(Some(leader)), "host:1");
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(
            status.metadata().get("x-raft-leader").unwrap(),
            r#"{"leader_id":"3","address":"host:1"}"#
        );
    }

    #[test]
    fn a_full_disk_keeps_its_code_and_no_failure_reads_as_success() {
        // 3001 is the error code of a full disk.
        assert_eq!(in_response(Failure::new(FailureKind::DiskFull, "")).unwrap().error, 3001);
        // The default failure has the code of a success.
        assert!(in_response(Failure::default()).is_err());
    }
}
