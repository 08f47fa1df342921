//! Sequences have no holes: each commit gets the next number, and only its repetitions get that number too.

use pentad_protocol::wire::complete::{
    Command, Write, command, command_result, operation::Kind, stage::Step,
};
use prost::Message as _;

use super::{Changes, Ledger};
use crate::command::unbundle;
use crate::raft::types::{CommandResults, Entry, Payload};
use crate::simulation::executor::{count, fail};

pub(super) fn check(ledger: &mut Ledger, entry: &Entry, results: &CommandResults) {
    let Payload::Normal(command) = &entry.payload else { return };
    let Some(command::Kind::Commands(bundle)) = &command.message.kind else {
        return check_one(ledger, entry, &command.message, &results[0]);
    };
    for (command, result) in unbundle(bundle).expect("a bundle").iter().zip(results) {
        count("bundled writes");
        check_one(ledger, entry, command, result);
    }
}

fn check_one(ledger: &mut Ledger, entry: &Entry, command: &Command, result: &command_result::Result) {
    let Some(
        command::Kind::Write(write)
        | command::Kind::ExtendedWrite(write)
        | command::Kind::MergingWrite(write),
    ) = &command.kind
    else {
        return;
    };
    let command_result::Result::Write(result) = result else { return };
    if let Some(Kind::Stage(stage)) = write.kinds().next()
        && let Some(Step::Piece(bytes) | Step::Part(bytes)) = &stage.step
    {
        let upload = ledger.uploads.entry(stage.upload.clone()).or_default();
        // A repeated step gets its first result.
        if upload.len() as u64 == stage.offset {
            upload.extend_from_slice(bytes);
        }
    }
    let Some(sequence) = result.sequence else { return };
    let changes = changes(ledger, write);
    let next = ledger.commits.len() as u64 + 1;
    // The repetition of a commit under a lock has kept its fence, and has lost its operations.
    if write.has_fence() && command.request.is_some() && sequence < next {
        return count("repeated commits under a lock");
    }
    if sequence == next {
        ledger.commits.insert(sequence, changes);
    } else if ledger.commits.get(&sequence) != Some(&changes) {
        fail("sequences", format!("{} gets the sequence {sequence} instead of {next}", entry.log_id));
    }
}

fn changes(ledger: &Ledger, write: &Write) -> Changes {
    let mut all = Changes::new();
    for kind in write.kinds().cloned() {
        match kind {
            Kind::Put(put) => {
                all.insert(put.key, Some(put.value));
            }
            Kind::PutStaged(put) => {
                count("committed uploads");
                all.insert(put.key, put.value.map(|staged| ledger.uploads[&staged.upload].clone().into()));
            }
            Kind::StagedWrite(staged) => {
                count("committed uploads");
                let joined = Write::decode(&*ledger.uploads[&staged.upload]).expect("a write");
                all.extend(changes(ledger, &joined));
            }
            Kind::Delete(delete) | Kind::DeleteWithHashed(delete) => {
                all.insert(delete.key, None);
            }
            Kind::PutHashed(_) | Kind::DeleteHashed(_) | Kind::Tail(_) => {}
            other => unreachable!("no workload sends {other:?}"),
        }
    }
    all
}
