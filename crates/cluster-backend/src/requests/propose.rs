//! Turns a change into entries of the log, on the leader.
//!
//! Invariant: an error before the last entry of a write has a known outcome, because only that entry changes keys.

use std::time::Duration;

use bytes::Bytes;
use pentad_protocol::wire::complete::{self as wire, command, command_result, operation, reply, stage::Step};
use prost::Message as _;
use tokio::sync::oneshot;

use super::write::Change;
use crate::command::{convert_deadlines, fix_times, may_delete_many};
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::Group;
use crate::{env, random};

/// How long a write waits for disk space. It is refused before its call ends, so the client learns the cause.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(7);
/// A write with more operations and conditions is staged. The task that sends the heartbeats also encodes and decodes
/// the entries, and it passes the parts of a staged write on as plain bytes.
pub(super) const ENTRY_ITEMS_MAX: usize = 16_384;
/// The level of staged writes.
const STAGING_LEVEL: u32 = 1;
/// The level of writes that merge hashes.
const MERGING_LEVEL: u32 = 3;

/// Proposes a change on this node.
pub(crate) async fn propose(group: &Group, change: Box<Change>) -> Result<reply::Kind> {
    let Change { kind, request, turn, deadline, .. } = *change;
    let command::Kind::Write(write) = kind else { return append(group, kind, request).await };
    // Others wait for the write of a turn, so it passes the backlog.
    let _admitted = match deadline {
        Some(deadline) if turn.is_none() => {
            let patience = async { env::sleep((deadline - env::now()) / 2).await };
            Some(group.admission.admit(&write, request.as_ref(), patience).await?)
        }
        _ => None,
    };
    if should_stage(group, &write)? {
        return Box::pin(append_staged(group, write, request)).await;
    }
    append(group, command::Kind::Write(write), request).await
}

fn should_stage(group: &Group, write: &wire::Write) -> Result<bool> {
    if write.operations.len() + write.conditions.len() <= ENTRY_ITEMS_MAX {
        return Ok(false);
    }
    // The parts need disk space, which a write of deletes may be about to free.
    Ok(group.space().has_plenty_for(write.encoded_len() as u64) && group.all_know(STAGING_LEVEL)?)
}

/// Appends the parts of `write`, and then the entry that commits them.
async fn append_staged(
    group: &Group,
    mut write: wire::Write,
    request: Option<wire::RequestId>,
) -> Result<reply::Kind> {
    let merges_hashes = std::mem::take(&mut write.merges_hashes);
    let alone = |kind: operation::Kind| {
        command::Kind::Write(wire::Write {
            operations: vec![kind.into()],
            merges_hashes,
            ..Default::default()
        })
    };
    let upload = Bytes::from(random::id()?.to_vec());
    let step = |offset, step| {
        alone(operation::Kind::Stage(wire::Stage { upload: upload.clone(), offset, step: Some(step) }))
    };
    // A refused, repeated or cancelled write leaves its parts behind. If their discard fails too, they expire.
    let (mut ended, _running) = oneshot::channel::<()>();
    let owner = group.clone();
    let discard = step(0, Step::Discard(wire::Nothing {}));
    env::spawn(async move {
        ended.closed().await;
        drop(append(&owner, discard, None).await);
    });
    let mut length = 0;
    for part in write.into_parts() {
        let offset = length;
        length += part.len() as u64;
        append(group, step(offset, Step::Part(part)), None).await.map_err(|error| part_error(&error))?;
    }
    let staged = wire::Staged { upload, length, keep: false };
    append(group, alone(operation::Kind::StagedWrite(staged)), request).await
}

/// The error for a write whose part has failed. That failure says nothing about earlier attempts, so the error
/// must not look like a refusal of the write itself.
fn part_error(error: &Error) -> Error {
    let kind = match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::LimitExceeded => ErrorKind::Unavailable,
        kind => kind,
    };
    Error::new(kind, error.to_string())
}

/// Proposes one entry, after replacing all durations by times.
async fn append(
    group: &Group,
    mut kind: command::Kind,
    request: Option<wire::RequestId>,
) -> Result<reply::Kind> {
    let level = if let command::Kind::Write(write) = &kind { write.level() } else { 0 };
    if level > 0 {
        Box::pin(group.require_level(level)).await?;
    }
    // A node that is not the leader refuses the change for that reason, so it needs no space.
    let _space = match group.is_leader() && needs_space(&kind) {
        true => Some(group.space().admit_or_wait(bytes_of(&kind) as u64, SPACE_WAIT_MAX).await?),
        false => None,
    };
    let time_ns = group.time_now();
    if let command::Kind::Write(write) = &mut kind {
        if planted(Bug::FirstConditionOnly) {
            write.conditions.truncate(1);
        }
        let store = group.view().store();
        convert_deadlines(write, &store);
        fix_times(write, time_ns);
        // Beside an older member the write keeps its older meaning, so that an upgrade refuses no call.
        write.merges_hashes = write.merges_hashes && group.all_know(MERGING_LEVEL)?;
        if write.merges_hashes {
            kind = command::Kind::MergingWrite(std::mem::take(write));
        } else if level > 0 {
            kind = command::Kind::ExtendedWrite(std::mem::take(write));
        } else if may_delete_many(&store, write) {
            kind = command::Kind::LargeWrite(std::mem::take(write));
        }
    }
    let result =
        group.propose(wire::Command { time_ns, request, kind: Some(kind), known_level: None }).await?;
    reply_of(group, result)
}

/// The reply to a command that was applied with `result`.
#[inline]
fn reply_of(group: &Group, result: Option<command_result::Result>) -> Result<reply::Kind> {
    match result {
        Some(command_result::Result::Write(mut write)) => {
            // A lagging replica may still have the key that a delete found absent, so the writer needs a position.
            if write.sequence.is_none() && write.last_sequence == 0 {
                write.last_sequence = group.view().store().sequence().0;
            }
            Ok(reply::Kind::Write(write))
        }
        Some(command_result::Result::PruneBatches(pruned)) => Ok(reply::Kind::PruneBatches(pruned)),
        Some(command_result::Result::Clock(_)) => Ok(reply::Kind::Write(wire::WriteResult::default())),
        Some(command_result::Result::Failure(failure)) => Err(failure.into()),
        // The command was applied, with an unknown result.
        None => Err(Error::new(ErrorKind::Unsupported, "the command got no result").with_unknown_outcome()),
    }
}

/// Whether a change needs disk space beyond its log entry. Deletes, prunes and clock entries do not.
fn needs_space(kind: &command::Kind) -> bool {
    use operation::Kind;
    let frees_space = |operation: &wire::Operation| {
        matches!(
            operation.kind,
            Some(
                Kind::Delete(_)
                    | Kind::DeleteWithHashed(_)
                    | Kind::DeleteHashed(_)
                    | Kind::DeleteRange(_)
                    | Kind::DropNamespace(_)
                    | Kind::Within(_)
                    | Kind::Tail(_)
                    | Kind::Stage(wire::Stage { step: Some(wire::stage::Step::Discard(_)), .. })
            )
        )
    };
    match kind {
        command::Kind::Write(write)
        | command::Kind::LargeWrite(write)
        | command::Kind::ExtendedWrite(write)
        | command::Kind::MergingWrite(write) => !write.operations.iter().all(frees_space),
        command::Kind::Clock(_) | command::Kind::PruneBatches(_) | command::Kind::Commands(_) => false,
    }
}

fn bytes_of(kind: &command::Kind) -> usize {
    match kind {
        command::Kind::Write(write)
        | command::Kind::LargeWrite(write)
        | command::Kind::ExtendedWrite(write)
        | command::Kind::MergingWrite(write) => write.encoded_len(),
        command::Kind::Clock(_) | command::Kind::PruneBatches(_) | command::Kind::Commands(_) => 0,
    }
}
