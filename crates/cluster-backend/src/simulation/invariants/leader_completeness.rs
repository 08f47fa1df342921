//! Leader completeness: a leader has every entry that was committed in an earlier term.

use super::Ledger;
use crate::raft::types::LogId;
use crate::simulation::executor::fail;

/// `first` is the first entry of a leader.
pub(super) fn check(ledger: &Ledger, first: LogId) {
    // Late votes can elect a leader whose successor has already committed more.
    let is_newest = ledger.leaders.last() < Some(&first.leader_id);
    if let Some((_, (committed, _))) = ledger.applied.last_key_value()
        && is_newest
        && !ledger.log(Some(first)).any(|id| id == *committed)
    {
        fail("leader completeness", format!("{} leads without the entry {committed}", first.leader_id));
    }
}
