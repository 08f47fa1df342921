//! Bundles: several short writes in one entry of the log.
//!
//! A bundle takes puts below 8 KiB, deletes and increments, with their conditions, in writes of up to 64 KiB.
//! Any other write gets its own entry, and so does one that asks for previous values or limits the keys.
//!
//! Invariant: a bundled write has a request id, and the bytes that it writes and returns follow from its own length.

use bytes::Bytes;
use pentad_protocol::wire::{self, command::Kind, condition::Expect, operation};
use prost::Message as _;

use super::long_put;

/// The longest write in a bundle.
const WRITE_BYTES_MAX: usize = 64 << 10;

/// The length of a command, if it may join a bundle.
pub(crate) fn bundled_bytes(command: &wire::Command) -> Option<usize> {
    use operation::Kind::{
        CheckedIncrement, Delete, DeleteHashed, DeleteWithHashed, Increment, Put, PutHashed, Tail, Within,
    };
    let Some(
        Kind::Write(write)
        | Kind::ExtendedWrite(write)
        | Kind::MergingWrite(write)
        | Kind::Level5Write(write),
    ) = &command.kind
    else {
        return None;
    };
    let is_short = |operation: &wire::Operation| match &operation.kind {
        Some(Put(_)) => long_put(operation).is_none(),
        Some(PutHashed(put)) => put.staged.is_none(),
        Some(
            Delete(_) | DeleteHashed(_) | DeleteWithHashed(_) | Increment(_) | CheckedIncrement(_) | Tail(_)
            | Within(_),
        ) => true,
        _ => false,
    };
    let fits = command.request.is_some()
        && !write.previous
        && write.keys_max.is_none()
        // This bounds the time of the checks below.
        && write.operations.len() + write.conditions.len() <= WRITE_BYTES_MAX
        && write.operations.iter().all(is_short)
        && !write.conditions.iter().any(|condition| matches!(condition.expect, Some(Expect::StagedValue(_))));
    if !fits {
        return None;
    }
    let bytes = command.encoded_len();
    (bytes <= WRITE_BYTES_MAX).then_some(bytes)
}

/// The command of an entry: a lone command itself, or else a bundle.
pub(crate) fn join(commands: Vec<wire::Command>) -> wire::Command {
    match <[_; 1]>::try_from(commands) {
        Ok([only]) => only,
        Err(commands) => bundle(commands),
    }
}

/// The bundle of these commands, at the time of the latest.
pub(crate) fn bundle(mut commands: Vec<wire::Command>) -> wire::Command {
    let time_ns = commands.iter_mut().map(|command| std::mem::take(&mut command.time_ns)).max().unwrap_or(0);
    let kind = Kind::Commands(wire::Commands { commands }.encode_to_vec().into());
    wire::Command { time_ns, kind: Some(kind), ..wire::Command::default() }
}

/// The commands of a bundle. They share its bytes.
pub(crate) fn unbundle(bytes: &Bytes) -> std::io::Result<Vec<wire::Command>> {
    Ok(wire::Commands::decode(bytes.clone())?.commands)
}
