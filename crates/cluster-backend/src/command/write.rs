//! Converts a write to a batch of the engine, and the outcome of the batch to a message. Every replica does
//! this when it applies a write from the Raft log.
//!
//! A write has a list of conditions and a list of operations. `batch_of` adds the conditions, then the
//! operations, and then sets the options of the write. Each list begins in the main keyspace. An item
//! `Within` selects another namespace for the items after it in its list.
//!
//! A value that is too long for one log entry arrives as an upload in earlier entries, and the write names
//! only the id of that upload. A whole write can be uploaded in parts too. The replica joins those parts
//! first, and passes the joined write to `batch_of`.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use pentad_engine::replica::SharedRecord;
use pentad_engine::{Batch, Expect, Expiry, Outcome, Sequence, StagedStream, Store, Timestamp};
use pentad_protocol::not_alone;
use pentad_protocol::wire::expiry::When;
use pentad_protocol::wire::operation::Kind;
use pentad_protocol::wire::{self, Previous, WriteResult, condition};
use pentad_server::reads::range_of;
use pentad_server::writes::unknown;

use super::long_put;
use crate::error::{Error, ErrorKind, Result};

/// Returns the keyspace with the given name; the empty name means the main keyspace. A replica fails for a
/// missing namespace, and never returns `None`. With `None`, the batch stays in its present keyspace.
type FindKeyspace<'f> = &'f dyn Fn(&str) -> Result<Option<Store>>;

/// The values of the uploads that a write refers to, by the id of the upload.
#[derive(Default)]
pub(crate) struct StagedValues {
    /// The values that the write stores. The number is the index in a pack.
    pub(crate) streams: BTreeMap<(Bytes, u32), StagedStream>,
    /// The values that its conditions compare with.
    pub(crate) expected: BTreeMap<Bytes, Bytes>,
}

impl StagedValues {
    fn stream(&self, staged: Option<&wire::Staged>) -> Result<StagedStream> {
        let stream = staged.and_then(|staged| self.streams.get(&(staged.upload.clone(), staged.index)));
        stream.cloned().ok_or_else(no_upload)
    }

    fn expected(&self, staged: &wire::Staged) -> Result<Bytes> {
        self.expected.get(&staged.upload).cloned().ok_or_else(no_upload)
    }
}

fn no_upload() -> Error {
    Error::new(ErrorKind::InvalidInput, "a put of a staged value names no upload")
}

/// Converts `write` to a batch, which depends only on the write, its uploads and the results of
/// `find_keyspace`. Namespaces that the write creates must already exist.
///
/// `record` is the record of the Raft log that the write was decoded from, if the store may share it. The
/// store can then point to the long values in that record instead of copying them.
///
/// # Errors
///
/// - The errors of `find_keyspace`;
/// - [`ErrorKind::Unsupported`] if a required field is missing. Kinds of operations or conditions from a
///   newer version look like this, so the write itself may be valid;
/// - [`ErrorKind::InvalidInput`] for contradictory bounds.
pub(crate) fn batch_of(
    write: &wire::Write,
    record: Option<&SharedRecord>,
    staged: &StagedValues,
    find_keyspace: FindKeyspace<'_>,
) -> Result<Batch> {
    let mut batch = Batch::with_capacity(write.operations.len(), 0);
    // This lowers the limit on the number of operations to that of older versions, because all replicas must
    // refuse the same writes.
    batch.limit_operations();
    for condition in &write.conditions {
        add_condition(&mut batch, condition, staged, find_keyspace)?;
    }
    let is_within =
        |condition: &wire::Condition| matches!(condition.expect, Some(condition::Expect::Within(_)));
    if write.conditions.iter().any(is_within) {
        // The operations begin in the main keyspace again, whose name is empty.
        select_namespace(&mut batch, &wire::Namespace::default(), find_keyspace)?;
    }
    for operation in &write.operations {
        add_operation(&mut batch, operation, record, staged, find_keyspace)?;
    }
    apply_options(&mut batch, write);
    Ok(batch)
}

fn apply_options(batch: &mut Batch, write: &wire::Write) {
    if write.previous {
        batch.with_previous();
    }
    if write.merges_hashes {
        // A key and its hash name the same entry.
        batch.merge_hashes();
    }
    if write.always {
        // The commit takes a sequence even if it changes nothing.
        batch.always();
    }
    if let Some(keys_max) = write.keys_max {
        batch.limit_keys(keys_max);
    }
}

/// Directs the next conditions or operations of `batch` to `namespace`.
fn select_namespace(
    batch: &mut Batch,
    namespace: &wire::Namespace,
    find_keyspace: FindKeyspace<'_>,
) -> Result<()> {
    if let Some(keyspace) = find_keyspace(&namespace.name)? {
        batch.in_namespace(&keyspace);
    }
    Ok(())
}

fn add_condition(
    batch: &mut Batch,
    condition: &wire::Condition,
    staged: &StagedValues,
    find_keyspace: FindKeyspace<'_>,
) -> Result<()> {
    // The first two kinds are complete by themselves. The others are expectations about `condition.key`.
    let expect = match condition.expect.as_ref().ok_or_else(|| unknown("condition"))? {
        condition::Expect::Within(namespace) => return select_namespace(batch, namespace, find_keyspace),
        condition::Expect::Range(range) => {
            // The range must have `keys` keys, and none of them may be newer than the commit `since`.
            batch.when_range(range_of(range.bounds.as_ref())?, range.keys, Sequence(range.since));
            return Ok(());
        }
        condition::Expect::Absent(_) => Expect::Absent,
        condition::Expect::Present(_) => Expect::Present,
        condition::Expect::Value(value) => Expect::Value(value.clone()),
        condition::Expect::StagedValue(value) => Expect::Value(staged.expected(value)?),
        condition::Expect::UnmodifiedSince(sequence) => Expect::Unmodified(Sequence(*sequence)),
    };
    batch.when(&condition.key, expect);
    Ok(())
}

fn add_operation(
    batch: &mut Batch,
    operation: &wire::Operation,
    record: Option<&SharedRecord>,
    staged: &StagedValues,
    find_keyspace: FindKeyspace<'_>,
) -> Result<()> {
    // The methods of `Batch` return the batch for chaining, so that is the type of every arm. It is not used.
    match operation.kind.as_ref().ok_or_else(|| unknown("operation"))? {
        Kind::Put(put) => {
            let value = match (record, long_put(operation)) {
                // The store can point to a long value in the Raft log, so that it is written only once. Here
                // "long" means 8 KiB or more; such a value still fits into one entry, unlike a staged one.
                (Some(record), Some(_)) => record.part(&put.value),
                _ => (&put.value).into(),
            };
            batch.put_expiring(&put.key, value, expiry_of(put.expiry.as_ref())?)
        }
        Kind::Delete(delete) => batch.delete(&delete.key),
        Kind::DeleteRange(range) => batch.delete_range(range_of(range.bounds.as_ref())?),
        Kind::Increment(increment) => batch.saturating_increment(&increment.key, increment.delta),
        Kind::CheckedIncrement(increment) => {
            batch.increment_expiring(&increment.key, increment.delta, expiry_of(increment.expiry.as_ref())?)
        }
        Kind::SetExpiry(set) => batch.set_expiry(&set.key, expiry_of(set.expiry.as_ref())?),
        Kind::Rename(rename) => batch.rename(&rename.from, &rename.to),
        Kind::Within(namespace) => return select_namespace(batch, namespace, find_keyspace),
        // These add nothing to the batch. The namespace exists already, and `Tail` only asks for a field in
        // the result.
        Kind::MakeNamespace(_) | Kind::Tail(_) => batch,
        Kind::DropNamespace(namespace) => batch.drop_namespace(&namespace.name),
        Kind::PutStaged(put) => {
            batch.put_expiring(&put.key, staged.stream(put.value.as_ref())?, expiry_of(put.expiry.as_ref())?)
        }
        Kind::PutHashed(put) if put.staged.is_some() => {
            batch.put_hashed(put.hash, staged.stream(put.staged.as_ref())?)
        }
        Kind::PutHashed(put) => batch.put_hashed(put.hash, &put.value),
        Kind::DeleteWithHashed(delete) => batch.delete_with_hashed(&delete.key),
        Kind::DeleteHashed(hash) => batch.delete_hashed(*hash),
        // A step of an upload, or the application of an uploaded write, must be the only operation of its
        // write. The replica handles such a write without this function.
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
        // The leader has replaced durations by deadlines, except in a write that was uploaded in parts. These
        // durations count from the time of the log entry, which is the same on every node.
        When::AfterNs(after) => Expiry::After(Duration::from_nanos(*after)),
        When::Keep(_) => Expiry::Keep,
    })
}

/// The result of a write. It omits the fields of `outcome` that differ between nodes, such as the end of the
/// store's own log.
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
