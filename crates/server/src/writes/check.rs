//! Refuses an invalid write before it enters any log. The backends call `check_write` for each write of the
//! wire protocol.
//!
//! Protobuf decodes a kind of condition, operation or expiry that this version does not know as `None`. Such
//! a write is refused as unsupported.
//!
//! Each `Stage` operation of an upload adds a piece of a value or a part of a write. A final `StagedWrite`
//! operation applies such a write, whose parts `join_parts` puts together.

use bytes::Bytes;
use pentad_protocol::wire::{self, condition::Expect, operation::Kind, stage::Step};
use pentad_protocol::{decode_part, not_alone};

use crate::error::{Failure, FailureKind, Result};
use crate::reads::range_of;

const UPLOAD_ID_BYTES: usize = 16;

/// Refuses a write beyond a limit, with an unknown kind, or with contradictory fields. Copies no key or
/// value.
pub fn check_write(write: &wire::Write) -> Result<()> {
    write.check_limits()?;
    for condition in &write.conditions {
        let expect = condition.expect.as_ref().ok_or_else(|| unknown("condition"))?;
        if let Expect::Range(range) = expect {
            // The conversion fails for contradictory bounds.
            range_of(range.bounds.as_ref())?;
        }
    }
    for operation in &write.operations {
        let kind = operation.kind.as_ref().ok_or_else(|| unknown("operation"))?;
        check_operation(kind, write)?;
    }
    Ok(())
}

fn check_operation(kind: &Kind, write: &wire::Write) -> Result<()> {
    match kind {
        Kind::Put(wire::Put { expiry, .. })
        | Kind::PutStaged(wire::PutStaged { expiry, .. })
        | Kind::CheckedIncrement(wire::CheckedIncrement { expiry, .. })
        | Kind::SetExpiry(wire::SetExpiry { expiry, .. }) => {
            if expiry.is_some_and(|expiry| expiry.when.is_none()) { Err(unknown("expiry")) } else { Ok(()) }
        }
        Kind::DeleteRange(range) => range_of(range.bounds.as_ref()).map(drop),
        Kind::PutHashed(put) if put.staged.is_some() && !put.value.is_empty() => {
            Err(Failure::invalid("a put has both a value and an upload"))
        }
        Kind::Stage(_) | Kind::StagedWrite(_) if !is_lone_operation(write) => Err(not_alone()),
        Kind::Stage(stage) => check_stage(stage),
        Kind::Delete(_)
        | Kind::Increment(_)
        | Kind::Rename(_)
        | Kind::Within(_)
        | Kind::MakeNamespace(_)
        | Kind::DropNamespace(_)
        | Kind::PutHashed(_)
        | Kind::DeleteWithHashed(_)
        | Kind::DeleteHashed(_)
        | Kind::StagedWrite(_)
        | Kind::Tail(_) => Ok(()),
    }
}

/// Whether a write has exactly one operation, no flag that affects its result, and no condition other than
/// fences.
///
/// A fence can stand beside a lone operation, because the two never reach the log together: the leader
/// removes the fence if the lock has held, and the operation if not.
fn is_lone_operation(write: &wire::Write) -> bool {
    let wire::Write { conditions, operations, previous, always, keys_max, merges_hashes: _ } = write;
    let mut unfenced = wire::Write { conditions: conditions.clone(), ..wire::Write::default() };
    unfenced.take_fences();
    let has_flags = *previous || *always || keys_max.is_some();
    unfenced.conditions.is_empty() && operations.len() == 1 && !has_flags
}

/// Checks one step of an upload. A part of a write is checked like a whole write.
fn check_stage(stage: &wire::Stage) -> Result<()> {
    if stage.upload.len() != UPLOAD_ID_BYTES {
        let text = format!("the id of an upload has {UPLOAD_ID_BYTES} bytes, not {}", stage.upload.len());
        return Err(Failure::invalid(text));
    }
    match stage.step.as_ref().ok_or_else(|| unknown("step"))? {
        Step::Part(part) => check_write(&decode_part(part)?),
        Step::Pack(step) => pentad_protocol::decode_pack(step).map(drop),
        Step::Piece(_) | Step::Discard(_) => Ok(()),
    }
}

/// Joins the parts of a staged write into one write; `None` if there are no parts.
pub fn join_parts<E: From<Failure>>(
    mut parts: impl Iterator<Item = Result<wire::Write, E>>,
) -> Result<Option<wire::Write>, E> {
    let flags = |write: &wire::Write| (write.previous, write.always, write.keys_max);
    let Some(mut whole) = parts.next().transpose()? else { return Ok(None) };
    for part in parts {
        let part = part?;
        // The client's rights were checked for each part with its own flags, so a part must not get other
        // flags.
        if flags(&part) != flags(&whole) {
            return Err(Failure::invalid("the parts of a staged write differ in their flags").into());
        }
        // Each part begins in the main keyspace, whichever namespace the previous part has ended in.
        let main_keyspace = wire::Namespace::default;
        whole
            .conditions
            .push(wire::Condition { key: Bytes::new(), expect: Some(Expect::Within(main_keyspace())) });
        whole.conditions.extend(part.conditions);
        whole.operations.push(Kind::Within(main_keyspace()).into());
        whole.operations.extend(part.operations);
    }
    Ok(Some(whole))
}

/// The refusal of a write with a kind of `what`, such as "operation", that this version does not know.
pub fn unknown(what: &str) -> Failure {
    let text = format!("a write has an unknown kind of {what}; is the client newer than the node?");
    Failure::new(FailureKind::Unsupported, text)
}
