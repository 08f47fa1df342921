//! Log matching: two logs that hold an entry with the same id are equal up to that entry.
//!
//! By induction it is enough that the entry has the same contents and the same predecessor in both.

use super::Ledger;
use super::ledger::AppendedEntry;
use crate::raft::types::{Entry, LogId};
use crate::simulation::executor::fail;

pub(super) fn check(ledger: &Ledger, previous: Option<LogId>, entry: &Entry) {
    let id = entry.log_id;
    let AppendedEntry { previous: first_previous, payload } = &ledger.entries[&id];
    if *payload != entry.payload {
        fail("log matching", format!("two different entries have the id {id}"));
    } else if *first_previous != previous {
        fail(
            "log matching",
            format!("{id} follows {first_previous:?} in one log, and {previous:?} in another"),
        );
    }
}
