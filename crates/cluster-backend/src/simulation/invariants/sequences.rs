//! Sequences have no holes: each commit gets the next number, and only its repetitions get that number too.

use pentad_client::wire::complete::{command, command_result, operation};

use super::{Changes, Ledger};
use crate::raft::types::{CommandResult, Entry, Payload};
use crate::simulation::executor::fail;

pub(super) fn check(ledger: &mut Ledger, entry: &Entry, result: &CommandResult) {
    let Payload::Normal(command) = &entry.payload else { return };
    let Some(command::Kind::Write(write)) = &command.0.kind else { return };
    let Some(command_result::Result::Write(result)) = &result.0.result else { return };
    let Some(sequence) = result.sequence else { return };
    let change = |kind| match kind {
        Some(operation::Kind::Put(put)) => (put.key, Some(put.value)),
        Some(operation::Kind::Delete(delete)) => (delete.key, None),
        other => unreachable!("no workload sends {other:?}"),
    };
    let changes: Changes = write.operations.iter().map(|operation| change(operation.kind.clone())).collect();
    let next = ledger.commits.len() as u64 + 1;
    if sequence == next {
        ledger.commits.insert(sequence, changes);
    } else if ledger.commits.get(&sequence) != Some(&changes) {
        fail("sequences", format!("{} gets the sequence {sequence} instead of {next}", entry.log_id));
    }
}
