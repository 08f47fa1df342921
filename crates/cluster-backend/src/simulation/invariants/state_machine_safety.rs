//! State machine safety: all nodes apply the same entry at an index, with the same result, also in a replay.

use super::Ledger;
use crate::raft::types::{CommandResults, Entry};
use crate::simulation::executor::fail;

pub(super) fn check(ledger: &Ledger, entry: &Entry, result: &CommandResults) {
    let id = entry.log_id;
    if let Some((first, first_result)) = ledger.applied.get(&id.index)
        && (*first != id || first_result != result)
    {
        fail("state machine safety", format!("{first} gave {first_result:?}, and {id} gives {result:?}"));
    }
}
