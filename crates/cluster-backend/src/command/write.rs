//! Converts a write to a batch of the engine, and the outcome of the batch to a message.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use pentad_engine::{Batch, Expect, Expiry, Outcome, Sequence, SharedRecord, StagedStream, Store, Timestamp};
use pentad_protocol::not_alone;
use pentad_protocol::wire::complete as wire;
use pentad_protocol::wire::complete::expiry::When;
use pentad_protocol::wire::complete::operation::Kind;
use pentad_protocol::wire::complete::{Previous, WriteResult, condition};
use pentad_server::reads::range_of;
use pentad_server::writes::unknown;

use super::long_put;
use crate::error::{Error, ErrorKind, Result};

/// Finds the keyspace of a name. With `None` the batch stays in its keyspace.
type Find<'f> = &'f dyn Fn(&str) -> Result<Option<Store>>;

/// The values of the uploads that a write refers to, by id.
#[derive(Default)]
pub(crate) struct StagedValues {
    pub(crate) streams: BTreeMap<Bytes, StagedStream>,
    pub(crate) expected: BTreeMap<Bytes, Bytes>,
}

/// Converts `write` to a batch, which depends only on the write, its uploads and the namespaces that `find` returns.
/// Namespaces that the write creates must already exist. If the write was decoded from `record`, the store may
/// refer to its long values there.
///
/// # Errors
///
/// - The errors of `find`;
/// - [`ErrorKind::Unsupported`] if a required field is missing. Kinds of operations or conditions from a
///   newer version look like this, so the write itself may be valid;
/// - [`ErrorKind::InvalidInput`] for contradictory bounds.
pub(crate) fn batch_of(
    write: &wire::Write,
    record: Option<&SharedRecord>,
    staged: &StagedValues,
    find: Find<'_>,
) -> Result<Batch> {
    let mut batch = Batch::with_capacity(write.operations.len(), 0);
    batch.limit_operations();
    for condition in &write.conditions {
        add_condition(&mut batch, condition, staged, find)?;
    }
    let is_within =
        |condition: &wire::Condition| matches!(condition.expect, Some(condition::Expect::Within(_)));
    if write.conditions.iter().any(is_within) {
        // The namespaces of the conditions do not apply to the operations.
        select_namespace(&mut batch, &wire::Namespace::default(), find)?;
    }
    for operation in &write.operations {
        add_operation(&mut batch, operation, record, staged, find)?;
    }
    if write.previous {
        batch.with_previous();
    }
    if write.merges_hashes {
        batch.merge_hashes();
    }
    if write.always {
        batch.always();
    }
    if let Some(keys_max) = write.keys_max {
        batch.limit_keys(keys_max);
    }
    Ok(batch)
}

fn select_namespace(batch: &mut Batch, namespace: &wire::Namespace, find: Find<'_>) -> Result<()> {
    if let Some(keyspace) = find(&namespace.name)? {
        batch.in_namespace(&keyspace);
    }
    Ok(())
}

fn add_condition(
    batch: &mut Batch,
    condition: &wire::Condition,
    staged: &StagedValues,
    find: Find<'_>,
) -> Result<()> {
    let expect = match condition.expect.as_ref().ok_or_else(|| unknown("condition"))? {
        condition::Expect::Within(namespace) => return select_namespace(batch, namespace, find),
        condition::Expect::Range(range) => {
            batch.when_range(range_of(range.bounds.as_ref())?, range.keys, Sequence(range.since));
            return Ok(());
        }
        condition::Expect::Absent(_) => Expect::Absent,
        condition::Expect::Present(_) => Expect::Present,
        condition::Expect::Value(value) => Expect::Value(value.clone()),
        condition::Expect::StagedValue(value) => Expect::Value(staged_value(&staged.expected, Some(value))?),
        condition::Expect::UnmodifiedSince(sequence) => Expect::Unmodified(Sequence(*sequence)),
    };
    batch.when(&condition.key, expect);
    Ok(())
}

fn staged_value<T: Clone>(values: &BTreeMap<Bytes, T>, staged: Option<&wire::Staged>) -> Result<T> {
    let value = staged.and_then(|staged| values.get(&staged.upload)).cloned();
    value.ok_or_else(|| Error::new(ErrorKind::InvalidInput, "a put of a staged value names no upload"))
}

fn add_operation(
    batch: &mut Batch,
    operation: &wire::Operation,
    record: Option<&SharedRecord>,
    staged: &StagedValues,
    find: Find<'_>,
) -> Result<()> {
    match operation.kind.as_ref().ok_or_else(|| unknown("operation"))? {
        Kind::Put(put) => {
            let shared = record.zip(long_put(operation)).map(|(record, put)| record.part(&put.value));
            let value = shared.unwrap_or_else(|| (&put.value).into());
            batch.put_expiring(&put.key, value, expiry_of(put.expiry.as_ref())?)
        }
        Kind::Delete(delete) => batch.delete(&delete.key),
        Kind::DeleteRange(range) => batch.delete_range(range_of(range.bounds.as_ref())?),
        Kind::Increment(increment) => batch.increment(&increment.key, increment.delta),
        Kind::SetExpiry(set) => batch.set_expiry(&set.key, expiry_of(set.expiry.as_ref())?),
        Kind::Rename(rename) => batch.rename(&rename.from, &rename.to),
        Kind::Within(namespace) => return select_namespace(batch, namespace, find),
        Kind::MakeNamespace(_) | Kind::Tail(_) => batch,
        Kind::DropNamespace(namespace) => batch.drop_namespace(&namespace.name),
        Kind::PutStaged(put) => batch.put_expiring(
            &put.key,
            staged_value(&staged.streams, put.value.as_ref())?,
            expiry_of(put.expiry.as_ref())?,
        ),
        Kind::PutHashed(put) if put.staged.is_some() => {
            batch.put_hashed(put.hash, staged_value(&staged.streams, put.staged.as_ref())?)
        }
        Kind::PutHashed(put) => batch.put_hashed(put.hash, &put.value),
        Kind::DeleteWithHashed(delete) => batch.delete_with_hashed(&delete.key),
        Kind::DeleteHashed(hash) => batch.delete_hashed(*hash),
        Kind::Stage(_) | Kind::StagedWrite(_) => return Err(not_alone().into()),
    };
    Ok(())
}

fn expiry_of(expiry: Option<&wire::Expiry>) -> Result<Expiry> {
    let Some(expiry) = expiry else {
        return Ok(Expiry::Never);
    };
    Ok(match expiry.when.as_ref().ok_or_else(|| unknown("expiry"))? {
        When::AtNs(at) => Expiry::At(Timestamp(*at)),
        // Only the parts of a staged write have durations. They count from the time of the entry on every node.
        When::AfterNs(after) => Expiry::After(Duration::from_nanos(*after)),
    })
}

/// The result of a write. It omits everything that differs between nodes, such as the tail of the log.
pub(crate) fn write_result(outcome: &Outcome) -> WriteResult {
    WriteResult {
        applied: outcome.applied,
        sequence: outcome.sequence.map(u64::from),
        deleted: outcome.deleted,
        counter: outcome.counter,
        renewed: outcome.renewed,
        previous: outcome.previous.iter().map(|value| Previous { value: value.clone() }).collect(),
        ..WriteResult::default()
    }
}
