//! Refuses an invalid write before it enters any log.

use bytes::Bytes;
use pentad_protocol::wire::complete::{self as wire, condition::Expect, operation::Kind, stage::Step};
use pentad_protocol::{decode_part, not_alone};

use crate::error::{Failure, FailureKind, Result};
use crate::reads::range_of;

/// The length of the id of an upload.
const UPLOAD_ID_BYTES: usize = 16;

/// Refuses a write beyond a limit, with an unknown kind, or with contradictory fields. Copies no key or value.
pub fn check_write(write: &wire::Write) -> Result<()> {
    write.check_limits()?;
    for condition in &write.conditions {
        if let Expect::Range(range) = condition.expect.as_ref().ok_or_else(|| unknown("condition"))? {
            range_of(range.bounds.as_ref())?;
        }
    }
    for operation in &write.operations {
        check_operation(operation.kind.as_ref().ok_or_else(|| unknown("operation"))?, write)?;
    }
    Ok(())
}

fn check_operation(kind: &Kind, write: &wire::Write) -> Result<()> {
    match kind {
        Kind::Put(wire::Put { expiry, .. })
        | Kind::PutStaged(wire::PutStaged { expiry, .. })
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

/// Whether a write has exactly one operation, no condition other than fences, and no flag that affects its result.
fn is_lone_operation(write: &wire::Write) -> bool {
    let wire::Write { conditions, operations, previous, always, keys_max, merges_hashes: _ } = write;
    // The leader removes either a fence or the operation.
    let mut unfenced = wire::Write { conditions: conditions.clone(), ..wire::Write::default() };
    unfenced.take_fences();
    unfenced.conditions.is_empty() && operations.len() == 1 && !previous && !always && keys_max.is_none()
}

fn check_stage(stage: &wire::Stage) -> Result<()> {
    if stage.upload.len() != UPLOAD_ID_BYTES {
        let text = format!("the id of an upload has {UPLOAD_ID_BYTES} bytes, not {}", stage.upload.len());
        return Err(Failure::invalid(text));
    }
    match stage.step.as_ref().ok_or_else(|| unknown("step"))? {
        Step::Part(part) => check_write(&decode_part(part)?),
        Step::Piece(_) | Step::Discard(_) => Ok(()),
    }
}

/// Joins the parts of a staged write; `None` if there are none.
pub fn join_parts<E: From<Failure>>(
    mut parts: impl Iterator<Item = Result<wire::Write, E>>,
) -> Result<Option<wire::Write>, E> {
    let flags = |write: &wire::Write| (write.previous, write.always, write.keys_max);
    let Some(mut whole) = parts.next().transpose()? else { return Ok(None) };
    for part in parts {
        let part = part?;
        // The token of each part was checked against the flags of that part.
        if flags(&part) != flags(&whole) {
            return Err(Failure::invalid("the parts of a staged write differ in their flags").into());
        }
        // Each part begins in the main keyspace, whichever namespace the previous part has ended in.
        let default = wire::Namespace::default;
        whole.conditions.push(wire::Condition { key: Bytes::new(), expect: Some(Expect::Within(default())) });
        whole.conditions.extend(part.conditions);
        whole.operations.push(Kind::Within(default()).into());
        whole.operations.extend(part.operations);
    }
    Ok(Some(whole))
}

pub fn unknown(what: &str) -> Failure {
    let text = format!("a write has an unknown kind of {what}; is the client newer than the node?");
    Failure::new(FailureKind::Unsupported, text)
}
