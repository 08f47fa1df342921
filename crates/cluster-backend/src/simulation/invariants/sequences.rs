//! Sequences have no holes: each commit gets the next number, and only its repetitions get that number too.
//!
//! The simulation calls `check` for each Raft entry, when the first node has applied it. For each write in
//! the entry that has committed, the check works out the changed keys from the command itself, without a
//! store. It records them under their sequence in the ledger. The workloads compare their reads and watches
//! with it.

use bytes::Bytes;
use pentad_protocol::wire::{
    Command, Pack, PutStaged, Write, command, command_result, operation::Kind, stage::Step,
};
use prost::Message as _;

use super::{Changes, Ledger};
use crate::command::unbundle;
use crate::raft::types::{CommandResults, Entry, Payload};
use crate::simulation::executor::{count, fail};

/// Checks the commands of an applied entry. An entry has one command, or a bundle of several writes.
pub(super) fn check(ledger: &mut Ledger, entry: &Entry, results: &CommandResults) {
    let Payload::Normal(command) = &entry.payload else { return };
    let Some(command::Kind::Commands(bundle)) = &command.message.kind else {
        return check_command(ledger, entry, &command.message, &results[0]);
    };
    for (command, result) in unbundle(bundle).expect("a bundle").iter().zip(results) {
        count("bundled writes");
        check_command(ledger, entry, command, result);
    }
}

/// Checks the sequence of one command, and records its changes. Ignores a command that has committed nothing.
fn check_command(ledger: &mut Ledger, entry: &Entry, command: &Command, result: &command_result::Result) {
    let Some(
        command::Kind::Write(write)
        | command::Kind::ExtendedWrite(write)
        | command::Kind::MergingWrite(write)
        | command::Kind::Level5Write(write),
    ) = &command.kind
    else {
        return;
    };
    let command_result::Result::Write(result) = result else { return };
    record_upload_step(ledger, write);

    let Some(sequence) = result.sequence else { return };
    let changes = changes_of(ledger, write);
    let next = ledger.commits.len() as u64 + 1;
    // A commit under a lock has a fence, which the leader removes while the lock is intact. When the client
    // repeats the commit, the lock has ended. The leader then keeps the fence and drops the operations, so
    // the changes of the repetition cannot be compared.
    let is_repeated = command.request.is_some() && sequence < next;
    if is_repeated && write.has_fence() {
        return count("repeated commits under a lock");
    }
    if sequence == next {
        ledger.commits.insert(sequence, changes);
    } else if ledger.commits.get(&sequence) != Some(&changes) {
        fail("sequences", format!("{} gets the sequence {sequence} instead of {next}", entry.log_id));
    }
}

/// If `write` adds bytes to an upload, adds them to the ledger's copy. A later write commits the upload.
fn record_upload_step(ledger: &mut Ledger, write: &Write) {
    if let Some(Kind::Stage(stage)) = write.kinds().next()
        && let Some(Step::Piece(bytes) | Step::Part(bytes) | Step::Pack(bytes)) = &stage.step
    {
        let upload = ledger.uploads.entry(stage.upload.clone()).or_default();
        // A repeated step has an older offset, and adds nothing.
        if upload.len() as u64 == stage.offset {
            upload.extend_from_slice(bytes);
        }
    }
}

/// The keys that `write` changes, each with its new value or with `None` for a delete.
fn changes_of(ledger: &Ledger, write: &Write) -> Changes {
    let mut changes = Changes::new();
    for kind in write.kinds().cloned() {
        match kind {
            Kind::Put(put) => {
                changes.insert(put.key, Some(put.value));
            }
            // The workloads never put the first value of a pack. Its steps together are one encoded pack.
            Kind::PutStaged(PutStaged { key, value: Some(staged), .. }) if staged.index > 0 => {
                count("committed packs");
                let mut pack = Pack::decode(&*ledger.uploads[&staged.upload]).expect("a pack");
                changes.insert(key, Some(pack.values.swap_remove(staged.index as usize)));
            }
            Kind::PutStaged(put) => {
                count("committed uploads");
                let value = put.value.map(|staged| Bytes::from(ledger.uploads[&staged.upload].clone()));
                changes.insert(put.key, value);
            }
            Kind::StagedWrite(staged) => {
                count("committed uploads");
                // The parts of the upload together are one encoded write.
                let joined = Write::decode(&*ledger.uploads[&staged.upload]).expect("a write");
                changes.extend(changes_of(ledger, &joined));
            }
            Kind::Delete(delete) | Kind::DeleteWithHashed(delete) => {
                changes.insert(delete.key, None);
            }
            // These operations name no key.
            Kind::PutHashed(_) | Kind::DeleteHashed(_) | Kind::Tail(_) => {}
            other => unreachable!("no workload sends {other:?}"),
        }
    }
    changes
}
