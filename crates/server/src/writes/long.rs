//! Recognises the writes that would occupy a worker of the runtime for too long.

use pentad_protocol::wire::{WriteRequest, call, operation::Kind, stage::Step};

/// Checking and converting this many operations and conditions takes about a millisecond.
pub(super) const SHORT_ITEMS_MAX: usize = 4_096;

/// Whether a call is a write with many operations, or a part of one.
pub fn is_long(kind: &call::Kind) -> bool {
    let call::Kind::Write(WriteRequest { write: Some(write), .. }) = kind else { return false };
    match write.kinds().next() {
        Some(Kind::Stage(stage)) => matches!(stage.step, Some(Step::Part(_))),
        Some(Kind::StagedWrite(_)) => true,
        _ => write.operations.len() + write.conditions.len() > SHORT_ITEMS_MAX,
    }
}
