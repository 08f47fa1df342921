//! Lets a client read its own writes, although its eventual gets go to any node.
//!
//! Invariant: a get returns no reply that is older than a write which this client had finished before. The client
//! repeats such a get as a linearizable one. Only values are checked, because the traits have no other eventual read.

use pentad_protocol::wire::{Consistency, Failure, FailureKind, WithinRequest, call, reply, within_request};

/// Whether the answer to a get may come from a replica without the commit `written`.
pub(super) fn may_be_stale(answer: &Result<reply::Kind, Failure>, written: u64) -> bool {
    match answer {
        Ok(reply::Kind::Get(reply)) => reply.applied_sequence < written,
        Ok(reply::Kind::GetMulti(reply)) => reply.applied_sequence < written,
        Ok(_) => false,
        // The replica may lack a new namespace.
        Err(failure) => failure.kind() == FailureKind::KeyNotFound,
    }
}

/// Makes a get of current values linearizable, and leaves all other calls unchanged.
pub(super) fn make_get_linearizable(kind: &mut call::Kind) {
    match kind {
        call::Kind::Get(get)
        | call::Kind::Within(WithinRequest { kind: Some(within_request::Kind::Get(get)), .. })
            if get.at_sequence.is_none() =>
        {
            get.set_consistency(Consistency::Linearizable);
        }
        call::Kind::GetMulti(get)
        | call::Kind::Within(WithinRequest { kind: Some(within_request::Kind::GetMulti(get)), .. })
            if get.at_sequence.is_none() && !get.keys.is_empty() =>
        {
            get.set_consistency(Consistency::Linearizable);
        }
        _ => {}
    }
}
