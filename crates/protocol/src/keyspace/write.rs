//! Commits the batches of a keyspace through a [`CompleteCaller`].
//!
//! A batch is one list of steps, but the message `Write` has one list of conditions and one of operations.
//! [`commit`] works in three steps:
//!
//! 1. It sorts the steps into these two lists. Each list selects its namespaces itself.
//! 2. It sends the write, and converts the result.
//! 3. A put may name an *upload*: a value that the cluster has received in advance. A *lease* keeps each
//!    upload from expiring. If the commit has removed an upload, its lease is ended.
//!
//! Invariant: a write uses the newer conditions and operations, those of *level 1*, only for steps that need
//! them. So older nodes take all other batches.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::effects::Effects as _;
use pentad_keyspace::turns::turn_of_thread;
use pentad_keyspace::{Batch, Content, Keyspace, Outcome, Result, Step};

pub use super::upload::upload;
use super::upload::{Lease, Value};
use crate::batch::{expect_of, expiry_of};
use crate::caller::CompleteCaller;
use crate::staging;
use crate::wire::{self, Failure, FailureKind, Write, WriteRequest, WriteResult, condition, operation::Kind};

/// [`Keyspace::commit`] of `keyspace`.
pub async fn commit(caller: &impl CompleteCaller, keyspace: &dyn Keyspace, batch: Batch) -> Result<Outcome> {
    let Batch { steps, is_ensured, previous, tail, always, keys_max, merges_hashes, turn, .. } = batch;
    let write = Write {
        operations: Vec::with_capacity(steps.len()),
        previous,
        always,
        keys_max,
        merges_hashes,
        ..Write::default()
    };
    let mut conversion = Conversion { keyspace, write, pending_selection: None, leases: Vec::new() };
    if !keyspace.name().is_empty() {
        conversion.select(keyspace.name().to_owned());
    }
    for step in steps {
        conversion.add(step)?;
    }
    if tail {
        // This operation changes nothing. It asks for the end of the log in the result.
        conversion.write.operations.push(Kind::Tail(wire::Nothing {}).into());
    }
    let (write, last_used_leases) = conversion.finish();

    // A batch that names no turn commits under the turn that this thread holds, if any.
    let turn = turn.or_else(turn_of_thread);
    let WriteResult { applied, sequence, deleted, counter, renewed, previous, tail, .. } =
        send(caller, write, turn).await?;
    if applied {
        for lease in &last_used_leases {
            lease.end();
        }
    }
    let previous = previous.into_iter().map(|previous| previous.value).collect();
    Outcome { applied, sequence, tail, deleted, renewed, counter, previous }.ensured(is_ensured)
}

/// Sends a write. If a member is too old for it, this sends its fallback, if it has one.
async fn send(caller: &impl CompleteCaller, write: Write, turn: Option<u64>) -> Result<WriteResult, Failure> {
    let fallback = fallback_for_older_members(&write);
    let request = |write| WriteRequest { write: Some(write), turn, ..WriteRequest::default() };
    match (staging::write(caller, request(write)).await, fallback) {
        (Err(failure), Some(fallback))
            if failure.kind() == FailureKind::Unsupported && !failure.outcome_unknown =>
        {
            Box::pin(staging::write(caller, request(fallback))).await
        }
        (result, _) => result,
    }
}

/// A copy of `write` with plain deletes in place of `DeleteWithHashed`, which also deletes the entry under
/// the hash of its key. `None` if the write has no such delete, or needs level 1 for another step.
///
/// A cluster with a member below level 1 has never stored an entry under a hash, so both deletes do the same
/// there.
fn fallback_for_older_members(write: &Write) -> Option<Write> {
    if !write.kinds().any(|kind| matches!(kind, Kind::DeleteWithHashed(_))) {
        return None;
    }
    let mut narrowed = write.clone();
    narrowed.narrow_to_keys();
    (narrowed.level() == 0).then_some(narrowed)
}

/// Builds a write from the steps of a batch.
struct Conversion<'k> {
    keyspace: &'k dyn Keyspace,
    write: Write,
    /// The namespace that the operations have selected, but the conditions have not yet.
    pending_selection: Option<wire::Namespace>,
    /// The leases of the uploads that the write puts, each once.
    leases: Vec<Arc<Lease>>,
}

impl Conversion<'_> {
    /// Appends `step` to the conditions or to the operations.
    fn add(&mut self, step: Step) -> Result<()> {
        let kind = match step {
            Step::InNamespace(name) => {
                self.select(name);
                return Ok(());
            }
            Step::When { key, expect } => {
                self.require(key, expect_of(expect));
                return Ok(());
            }
            Step::WhenRange { range, keys, since } => {
                let range = wire::RangeUnchanged { bounds: Some(range.into()), keys, since };
                self.require(Bytes::new(), condition::Expect::Range(range));
                return Ok(());
            }
            Step::Put { key, value, expiry } => {
                let (value, staged) = self.bytes_or_upload(value)?;
                let expiry = expiry_of(expiry);
                if staged.is_some() {
                    Kind::PutStaged(wire::PutStaged { key, value: staged, expiry })
                } else {
                    Kind::Put(wire::Put { key, value, expiry })
                }
            }
            Step::PutHashed { hash, value } => {
                let (value, staged) = self.bytes_or_upload(value)?;
                Kind::PutHashed(wire::PutHashed { hash, value, staged })
            }
            Step::Delete { key } => Kind::Delete(wire::Delete { key }),
            Step::DeleteWithHashed { key } => Kind::DeleteWithHashed(wire::Delete { key }),
            Step::DeleteHashed { hash } => Kind::DeleteHashed(hash),
            Step::DeleteRange { range } => {
                Kind::DeleteRange(wire::DeleteRange { bounds: Some(range.into()) })
            }
            Step::Increment { key, delta } => Kind::Increment(wire::Increment { key, delta }),
            Step::SetExpiry { key, expiry } => {
                Kind::SetExpiry(wire::SetExpiry { key, expiry: expiry_of(expiry) })
            }
            Step::Rename { from, to } => Kind::Rename(wire::Rename { from, to }),
            Step::DropNamespace(name) => Kind::DropNamespace(wire::Namespace { name }),
        };
        self.write.operations.push(kind.into());
        Ok(())
    }

    /// Selects the namespace of the next steps. The conditions select it only if a condition follows, so that
    /// a write without conditions keeps an empty list.
    fn select(&mut self, name: String) {
        self.pending_selection = Some(wire::Namespace { name: name.clone() });
        self.write.operations.push(Kind::Within(wire::Namespace { name }).into());
    }

    /// Appends a condition, after the selection of its namespace if that is still pending.
    fn require(&mut self, key: Bytes, expect: condition::Expect) {
        if let Some(namespace) = self.pending_selection.take() {
            let within = Some(condition::Expect::Within(namespace));
            self.write.conditions.push(wire::Condition { key: Bytes::new(), expect: within });
        }
        self.write.conditions.push(wire::Condition { key, expect: Some(expect) });
    }

    /// The bytes of a value, or else empty bytes and the reference to its upload. Keeps the lease of an
    /// upload.
    fn bytes_or_upload(&mut self, content: Content) -> Result<(Bytes, Option<wire::Staged>)> {
        let value = match content {
            Content::Bytes(bytes) => Value::Bytes(bytes),
            Content::Staged(staged) => Value::of(&staged, self.keyspace)?,
        };
        Ok(match value {
            Value::Bytes(bytes) => (bytes, None),
            Value::Uploaded(staged, lease) => {
                if !self.leases.iter().any(|kept| Arc::ptr_eq(kept, &lease)) {
                    self.leases.push(lease);
                }
                (Bytes::new(), Some(staged))
            }
        })
    }

    /// Returns the write, and the leases of the uploads that its commit removes. An upload is removed if the
    /// user has no clone of its value left, and so cannot put it again.
    fn finish(mut self) -> (Write, Vec<Arc<Lease>>) {
        // The steps of the batch are consumed, so any further owner of a lease is a clone outside the batch.
        self.leases.retain(|lease| Arc::strong_count(lease) == 1);
        if !self.leases.is_empty() {
            for operation in &mut self.write.operations {
                if let Some(
                    Kind::PutStaged(wire::PutStaged { value: Some(staged), .. })
                    | Kind::PutHashed(wire::PutHashed { staged: Some(staged), .. }),
                ) = &mut operation.kind
                {
                    let is_last_use = self.leases.iter().any(|lease| lease.id == staged.upload);
                    staged.keep = !is_last_use;
                }
            }
        }
        (self.write, self.leases)
    }
}
