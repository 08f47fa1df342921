//! Converts a write to a batch of the engine.

use std::time::Duration;

use pentad_client::wire::complete::{self as wire, condition, expiry::When, operation::Kind};
use pentad_engine::{Batch, Expect, Expiry, Sequence, SharedRecord, Store, Timestamp};

use super::long_put;
use crate::error::{Error, ErrorKind, Result};
use crate::requests::engine_bounds;

/// Finds the keyspace of a name. With `None` the batch stays in its keyspace.
type Find<'f> = &'f dyn Fn(&str) -> Result<Option<Store>>;

/// Converts `write` to a batch, which depends only on the write and on the namespaces that `find` returns.
/// Namespaces that the write creates must already exist. If the write was decoded from `record`, the store may
/// refer to its long values there.
///
/// # Errors
///
/// - Those of `find`;
/// - [`ErrorKind::Unsupported`] if a required field is missing. Kinds of operations or conditions from a
///   newer version look like this, so the write itself may be valid;
/// - [`ErrorKind::InvalidInput`] for contradictory bounds.
pub(crate) fn batch_of(write: &wire::Write, record: Option<&SharedRecord>, find: Find<'_>) -> Result<Batch> {
    let mut batch = Batch::with_capacity(write.operations.len(), 0);
    for condition in &write.conditions {
        match condition.expect.as_ref().ok_or_else(|| unknown("condition"))? {
            condition::Expect::Within(namespace) => select_namespace(&mut batch, namespace, find)?,
            expect => drop(batch.when(&condition.key, expect_of(expect)?)),
        }
    }
    let is_within =
        |condition: &wire::Condition| matches!(condition.expect, Some(condition::Expect::Within(_)));
    if write.conditions.iter().any(is_within) {
        // The namespaces of the conditions do not apply to the operations.
        select_namespace(&mut batch, &wire::Namespace::default(), find)?;
    }
    for operation in &write.operations {
        add(&mut batch, operation, record, find)?;
    }
    if write.previous {
        batch.with_previous();
    }
    if write.always {
        batch.always();
    }
    if let Some(keys_max) = write.keys_max {
        batch.limit_keys(keys_max);
    }
    Ok(batch)
}

/// Returns the error that [`batch_of`] would find in the write itself, without copying keys or values.
pub(crate) fn check_kinds(write: &wire::Write) -> Result<()> {
    if write.level() > 0 || write.conditions.iter().any(|condition| condition.expect.is_none()) {
        return Err(unknown("condition"));
    }
    write.operations.iter().try_for_each(|operation| {
        match operation.kind.as_ref().ok_or_else(|| unknown("operation"))? {
            Kind::Put(put) => expiry_of(put.expiry.as_ref()).map(drop),
            Kind::SetExpiry(set) => expiry_of(set.expiry.as_ref()).map(drop),
            Kind::DeleteRange(range) => Ok(engine_bounds(range.bounds.as_ref()).map(drop)?),
            Kind::Delete(_)
            | Kind::Increment(_)
            | Kind::Rename(_)
            | Kind::Within(_)
            | Kind::MakeNamespace(_)
            | Kind::DropNamespace(_) => Ok(()),
            _ => Err(unknown("operation")),
        }
    })
}

fn select_namespace(batch: &mut Batch, namespace: &wire::Namespace, find: Find<'_>) -> Result<()> {
    if let Some(keyspace) = find(&namespace.name)? {
        batch.in_namespace(&keyspace);
    }
    Ok(())
}

fn expect_of(expect: &condition::Expect) -> Result<Expect> {
    Ok(match expect {
        condition::Expect::Within(_) | condition::Expect::Range(_) | condition::Expect::StagedValue(_) => {
            return Err(unknown("condition"));
        }
        condition::Expect::Absent(_) => Expect::Absent,
        condition::Expect::Present(_) => Expect::Present,
        condition::Expect::Value(value) => Expect::Value(value.clone()),
        condition::Expect::UnmodifiedSince(sequence) => Expect::Unmodified(Sequence(*sequence)),
    })
}

fn add(
    batch: &mut Batch,
    operation: &wire::Operation,
    record: Option<&SharedRecord>,
    find: Find<'_>,
) -> Result<()> {
    match operation.kind.as_ref().ok_or_else(|| unknown("operation"))? {
        Kind::Put(put) => {
            let shared = record.zip(long_put(operation)).map(|(record, put)| record.part(&put.value));
            let value = shared.unwrap_or_else(|| (&put.value).into());
            batch.put_expiring(&put.key, value, expiry_of(put.expiry.as_ref())?)
        }
        Kind::Delete(delete) => batch.delete(&delete.key),
        Kind::DeleteRange(range) => batch.delete_range(engine_bounds(range.bounds.as_ref())?),
        Kind::Increment(increment) => batch.increment(&increment.key, increment.delta),
        Kind::SetExpiry(set) => batch.set_expiry(&set.key, expiry_of(set.expiry.as_ref())?),
        Kind::Rename(rename) => batch.rename(&rename.from, &rename.to),
        Kind::Within(namespace) => return select_namespace(batch, namespace, find),
        Kind::MakeNamespace(_) => batch,
        Kind::DropNamespace(namespace) => batch.drop_namespace(&namespace.name),
        _ => return Err(unknown("operation")),
    };
    Ok(())
}

fn expiry_of(expiry: Option<&wire::Expiry>) -> Result<Expiry> {
    let Some(expiry) = expiry else {
        return Ok(Expiry::Never);
    };
    Ok(match expiry.when.as_ref().ok_or_else(|| unknown("expiry"))? {
        When::AtNs(at) => Expiry::At(Timestamp(*at)),
        // Leaders never propose a duration. If an entry has one anyway, it counts from the time of the entry
        // on every node.
        When::AfterNs(after) => Expiry::After(Duration::from_nanos(*after)),
    })
}

fn unknown(what: &str) -> Error {
    Error::new(
        ErrorKind::Unsupported,
        format!("a write has an unknown kind of {what}; is the client newer than the node?"),
    )
}
