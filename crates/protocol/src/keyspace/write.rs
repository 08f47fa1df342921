//! Commits the batches of a keyspace through a [`CompleteCaller`].
//!
//! Invariant: a batch uses commands of level 1 only for steps that need them, so older nodes take all others.

use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::effects::Effects as _;
use pentad_keyspace::turns::turn_of_thread;
use pentad_keyspace::{Batch, Content, Keyspace, Outcome, Result, Step};

pub use super::upload::upload;
use super::upload::{Lease, Value};
use crate::batch::{expect_of, expiry_of};
use crate::complete::CompleteCaller;
use crate::staging;
use crate::wire::complete::{
    self as wire, Failure, FailureKind, Write, WriteRequest, WriteResult, condition, operation::Kind,
};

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
    let mut conversion = Conversion { keyspace, write, selection: None, leases: Vec::new() };
    if !keyspace.name().is_empty() {
        conversion.select(keyspace.name().to_owned());
    }
    for step in steps {
        conversion.add(step)?;
    }
    if tail {
        conversion.write.operations.push(Kind::Tail(wire::Nothing {}).into());
    }
    let (write, used_up) = conversion.finish();
    let WriteResult { applied, sequence, deleted, counter, renewed, previous, tail, .. } =
        send(caller, write, turn.or_else(turn_of_thread)).await?;
    if applied {
        for lease in &used_up {
            lease.end();
        }
    }
    let previous = previous.into_iter().map(|previous| previous.value).collect();
    Outcome { applied, sequence, tail, deleted, renewed, counter, previous }.ensured(is_ensured)
}

/// Sends a write. If a member is too old for deletes that cover prehashed entries, this sends them as deletes by key
/// alone. Such a cluster has taken no prehashed write, so both do the same there.
async fn send(caller: &impl CompleteCaller, write: Write, turn: Option<u64>) -> Result<WriteResult, Failure> {
    let has_deletes = write.kinds().any(|kind| matches!(kind, Kind::DeleteWithHashed(_)));
    let mut plain = None;
    if has_deletes {
        let mut narrowed = write.clone();
        narrowed.narrow_to_keys();
        plain = (narrowed.level() == 0).then_some(narrowed);
    }
    let request = |write| WriteRequest { write: Some(write), turn, ..WriteRequest::default() };
    match (staging::write(caller, request(write)).await, plain) {
        (Err(failure), Some(plain))
            if failure.kind() == FailureKind::Unsupported && !failure.outcome_unknown =>
        {
            Box::pin(staging::write(caller, request(plain))).await
        }
        (result, _) => result,
    }
}

/// A batch on its way to a write.
struct Conversion<'k> {
    keyspace: &'k dyn Keyspace,
    write: Write,
    /// The namespace that the next condition has to select.
    selection: Option<wire::Namespace>,
    /// The uploads that the write puts, each once.
    leases: Vec<Arc<Lease>>,
}

impl Conversion<'_> {
    fn add(&mut self, step: Step) -> Result<()> {
        let kind = match step {
            Step::InNamespace(name) => {
                self.select(name);
                return Ok(());
            }
            Step::When { key, expect } => {
                self.require(key, expect_of(expect).into());
                return Ok(());
            }
            Step::WhenRange { range, keys, since } => {
                let range = wire::RangeUnchanged { bounds: Some(range.into()), keys, since };
                self.require(Bytes::new(), condition::Expect::Range(range));
                return Ok(());
            }
            Step::Put { key, value, expiry } => match self.value(value)? {
                (value, None) => Kind::Put(wire::Put { key, value, expiry: expiry_of(expiry) }),
                (_, value) => Kind::PutStaged(wire::PutStaged { key, value, expiry: expiry_of(expiry) }),
            },
            Step::PutHashed { hash, value } => {
                let (value, staged) = self.value(value)?;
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

    fn select(&mut self, name: String) {
        self.selection = Some(wire::Namespace { name: name.clone() });
        self.write.operations.push(Kind::Within(wire::Namespace { name }).into());
    }

    fn require(&mut self, key: Bytes, expect: condition::Expect) {
        if let Some(namespace) = self.selection.take() {
            let within = Some(condition::Expect::Within(namespace));
            self.write.conditions.push(wire::Condition { key: Bytes::new(), expect: within });
        }
        self.write.conditions.push(wire::Condition { key, expect: Some(expect) });
    }

    /// The bytes of a value, or its upload.
    fn value(&mut self, content: Content) -> Result<(Bytes, Option<wire::Staged>)> {
        let value = match content {
            Content::Bytes(bytes) => Value::Bytes(bytes),
            Content::Staged(staged) => Value::of(&staged, self.keyspace)?,
        };
        Ok(match value {
            Value::Bytes(bytes) => (bytes, None),
            Value::Uploaded(staged, lease) => {
                if !self.leases.iter().any(|known| Arc::ptr_eq(known, &lease)) {
                    self.leases.push(lease);
                }
                (Bytes::new(), Some(staged))
            }
        })
    }

    /// The write, and the uploads that it removes, because no clone of their values is left.
    fn finish(mut self) -> (Write, Vec<Arc<Lease>>) {
        self.leases.retain(|lease| Arc::strong_count(lease) == 1);
        if !self.leases.is_empty() {
            for operation in &mut self.write.operations {
                if let Some(
                    Kind::PutStaged(wire::PutStaged { value: Some(staged), .. })
                    | Kind::PutHashed(wire::PutHashed { staged: Some(staged), .. }),
                ) = &mut operation.kind
                {
                    staged.keep = !self.leases.iter().any(|lease| lease.id == staged.upload);
                }
            }
        }
        (self.write, self.leases)
    }
}
