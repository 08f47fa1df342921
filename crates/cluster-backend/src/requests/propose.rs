//! Turns a change into entries of the Raft log, on the leader. Client writes and the node's own commands both
//! come through `propose`.
//!
//! 1. A client's write waits for admission, which limits the writes that are under way.
//! 2. A write with very many operations is staged: its parts go into the log as an upload, one entry each,
//!    and a last entry commits them (`append_staged`). Every other change takes one entry.
//! 3. For each entry, `append` checks that all members understand the command, and reserves disk space. It
//!    fixes the time of the entry, proposes it, and converts the result once this node has applied the entry.
//!
//! Every write arrives here as `Kind::Write`, and enters the log as the first of these kinds that fits
//! (`finalize_write`):
//!
//! | kind | for a write that |
//! | --- | --- |
//! | `Level5Write` | is a step of a pack, or keeps a deadline |
//! | `MergingWrite` | asks to merge hashes, so that a key and its hash name the same entry |
//! | `ExtendedWrite` | has an operation or a condition of level 1 |
//! | `LargeWrite` | may delete more keys by ranges than the replicas allow in a plain `Write` |
//! | `Write` | is none of these |
//!
//! Invariant: an error before the last entry of a write has a known outcome, because only that entry changes
//! keys.
//!
//! `planted` switches on a deliberate bug in a test of the simulation. Read each call as `false`.

use std::time::Duration;

use bytes::Bytes;
use pentad_protocol::LEVEL_5;
use pentad_protocol::wire::{self, command, command_result, operation, reply, stage::Step};
use prost::Message as _;
use tokio::sync::oneshot;

use super::write::Change;
use crate::command::{convert_deadlines, fix_times, may_delete_many};
use crate::error::{Error, ErrorKind, Result};
use crate::planted::{Bug, planted};
use crate::raft::{Group, LEVEL_MIN};
use crate::{env, random};

/// How long a write waits for disk space. It is refused before its call ends, so the client learns the cause.
const SPACE_WAIT_MAX: Duration = Duration::from_secs(7);
/// A write with more operations and conditions is staged. The task that sends the heartbeats also encodes and
/// decodes the entries, and so many operations would delay it. The parts of a staged write pass through that
/// task as plain bytes.
pub(super) const ENTRY_ITEMS_MAX: usize = 16_384;

/// Proposes a change on this node, and returns its reply after this node has applied it.
pub(crate) async fn propose(group: &Group, change: Box<Change>) -> Result<reply::Kind> {
    let Change { kind, request, turn, deadline, .. } = *change;
    let command::Kind::Write(write) = kind else { return append(group, kind, request).await };
    // Only the write of a client has a deadline, and it waits for admission for at most half of its time. A
    // write that holds a turn skips the wait, because other writes are waiting for it.
    let _admitted = match deadline {
        Some(deadline) if turn.is_none() => {
            let patience = async { env::sleep((deadline - env::now()) / 2).await };
            Some(group.admission.admit(&write, request.as_ref(), patience).await?)
        }
        _ => None,
    };
    if should_stage(group, &write) {
        return Box::pin(append_staged(group, write, request)).await;
    }
    append(group, command::Kind::Write(write), request).await
}

/// Whether a write is too long for one entry, and the disk has space to stage it.
fn should_stage(group: &Group, write: &wire::Write) -> bool {
    if write.operations.len() + write.conditions.len() <= ENTRY_ITEMS_MAX {
        return false;
    }
    // The parts need disk space. On a tight disk the write stays whole, because its deletes may be what frees
    // space.
    group.space().has_plenty_for(write.encoded_len() as u64)
}

/// Appends the parts of `write`, and then the entry that commits them. Only that last entry carries the
/// `request` id. So a repeated write uploads its parts again under a new id, and then gets its first result.
async fn append_staged(
    group: &Group,
    mut write: wire::Write,
    request: Option<wire::RequestId>,
) -> Result<reply::Kind> {
    // The flag travels in the entries themselves, and not in the encoded parts.
    let merges_hashes = std::mem::take(&mut write.merges_hashes);
    let write_of = |kind: operation::Kind| {
        command::Kind::Write(wire::Write {
            operations: vec![kind.into()],
            merges_hashes,
            ..Default::default()
        })
    };
    let upload = Bytes::from(random::id()?.to_vec());
    let upload_step = |offset, step| {
        write_of(operation::Kind::Stage(wire::Stage { upload: upload.clone(), offset, step: Some(step) }))
    };

    // A refused, repeated or cancelled write leaves its parts behind. So a task discards the upload when this
    // call ends in any way, which drops `_while_call_runs`. After a success the upload is gone already, and
    // the discard changes nothing. If the discard fails, the parts expire.
    let (mut call_end, _while_call_runs) = oneshot::channel::<()>();
    let group_for_cleanup = group.clone();
    let discard = upload_step(0, Step::Discard(wire::Nothing {}));
    env::spawn(async move {
        call_end.closed().await;
        drop(append(&group_for_cleanup, discard, None).await);
    });

    let mut length = 0;
    for part in write.into_parts() {
        let offset = length;
        length += part.len() as u64;
        append(group, upload_step(offset, Step::Part(part)), None)
            .await
            .map_err(|error| part_error(&error))?;
    }
    let staged = wire::Staged { upload, length, ..Default::default() };
    append(group, write_of(operation::Kind::StagedWrite(staged)), request).await
}

/// The error for a write whose part has failed. An earlier attempt of the same write may have been applied,
/// so the error must not look like a final refusal of the write itself.
fn part_error(error: &Error) -> Error {
    let kind = match error.kind() {
        ErrorKind::InvalidInput | ErrorKind::LimitExceeded => ErrorKind::Unavailable,
        kind => kind,
    };
    Error::new(kind, error.to_string())
}

/// Proposes one entry, and returns its reply after this node has applied it.
async fn append(
    group: &Group,
    mut kind: command::Kind,
    request: Option<wire::RequestId>,
) -> Result<reply::Kind> {
    let level = if let command::Kind::Write(write) = &kind { write.level() } else { 0 };
    if level > LEVEL_MIN {
        Box::pin(group.require_level(level)).await?;
    }
    // A node that is not the leader reserves no space, because it will refuse the change anyway.
    let _space = if group.is_leader() && needs_space(&kind) {
        Some(group.space().admit_or_wait(bytes_of(&kind) as u64, SPACE_WAIT_MAX).await?)
    } else {
        None
    };
    let time_ns = group.time_now();
    finalize_write(group, &mut kind, level, time_ns);
    let result =
        group.propose(wire::Command { time_ns, request, kind: Some(kind), known_level: None }).await?;
    reply_of(group, result)
}

/// Gives a write of this `level` the form in which the log stores it. Leaves other commands as they are.
#[inline]
fn finalize_write(group: &Group, kind: &mut command::Kind, level: u32, time_ns: u64) {
    let command::Kind::Write(write) = kind else { return };
    if planted(Bug::FirstConditionOnly) {
        write.conditions.truncate(1);
    }

    // All replicas must store the same deadlines, so every expiry becomes a fixed store time here.
    let store = group.replica().store();
    convert_deadlines(write, &store);
    fix_times(write, time_ns);

    // The kind tells the replicas which rules apply to the write, and which level the cluster has used.
    if level >= LEVEL_5 {
        *kind = command::Kind::Level5Write(std::mem::take(write));
    } else if write.merges_hashes {
        *kind = command::Kind::MergingWrite(std::mem::take(write));
    } else if level > 0 {
        *kind = command::Kind::ExtendedWrite(std::mem::take(write));
    } else if may_delete_many(&store, write) {
        *kind = command::Kind::LargeWrite(std::mem::take(write));
    }
}

/// The reply to a command that was applied with `result`.
#[inline]
fn reply_of(group: &Group, result: Option<command_result::Result>) -> Result<reply::Kind> {
    match result {
        Some(command_result::Result::Write(mut write)) => {
            // A write that has changed nothing has no sequence. Its client still needs a position to wait for
            // in later reads, because a lagging replica may still have the key that a delete found absent.
            if write.sequence.is_none() && write.last_sequence == 0 {
                write.last_sequence = group.replica().store().sequence().0;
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
    let stores_nothing = |operation: &wire::Operation| {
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
        | command::Kind::MergingWrite(write)
        | command::Kind::Level5Write(write) => !write.operations.iter().all(stores_nothing),
        command::Kind::Clock(_) | command::Kind::PruneBatches(_) | command::Kind::Commands(_) => false,
    }
}

fn bytes_of(kind: &command::Kind) -> usize {
    match kind {
        command::Kind::Write(write)
        | command::Kind::LargeWrite(write)
        | command::Kind::ExtendedWrite(write)
        | command::Kind::MergingWrite(write)
        | command::Kind::Level5Write(write) => write.encoded_len(),
        command::Kind::Clock(_) | command::Kind::PruneBatches(_) | command::Kind::Commands(_) => 0,
    }
}
