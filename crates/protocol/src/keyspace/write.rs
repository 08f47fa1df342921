//! Commits the batches of a keyspace through a [`Transport`].
//!
//! A batch is one list of steps, but the message `Write` has one list of conditions and one of operations.
//! [`commit`] works in three steps:
//!
//! 1. It sorts the steps into these two lists. Each list selects its namespaces itself.
//! 2. It sends the write, and converts the result.
//! 3. If the commit has removed an upload, it ends the lease that has kept the upload from expiring.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use pentad_keyspace::older_servers::commit_in_transaction;
use pentad_keyspace::turns::turn_of_thread;
use pentad_keyspace::{Batch, Content, ErrorKind, Expect, Expiry, Keyspace, Outcome, Result, Step};

pub use super::upload::upload;
use super::upload::{Lease, Value};
use crate::spool::Unsent;
use crate::staging::{self, INLINE_BYTES_MAX, SpooledPut};
use crate::transport::Transport;
use crate::wire::{self, Write, WriteRequest, WriteResult, condition, expiry::When, operation::Kind};

/// [`Keyspace::commit`] of `keyspace`.
pub async fn commit(transport: &impl Transport, keyspace: &dyn Keyspace, batch: Batch) -> Result<Outcome> {
    batch.check_no_request()?;
    let has_increment = batch.steps.iter().any(|step| matches!(step, Step::Increment { .. }));
    // A node of 0.1.3 refuses increments, and the batch then needs a second attempt.
    let copy = has_increment.then(|| Box::new(batch.clone()));
    match (send(transport, keyspace, batch).await, copy) {
        (Err(error), Some(batch))
            if error.kind() == ErrorKind::Unsupported && !error.is_outcome_unknown() =>
        {
            Box::pin(commit_in_transaction(keyspace, *batch, error)).await
        }
        (result, _) => result,
    }
}

async fn send(transport: &impl Transport, keyspace: &dyn Keyspace, batch: Batch) -> Result<Outcome> {
    let is_ensured = batch.is_ensured;
    // A batch that names no turn commits under the turn that this thread holds, if any.
    let turn = batch.turn.or_else(turn_of_thread);
    let Converted { write, spooled, leases } = convert(batch, keyspace.name(), &|| keyspace.store_id())?;
    let request = WriteRequest { write: Some(write), turn, ..WriteRequest::default() };
    let WriteResult { applied, sequence, deleted, counter, renewed, previous, tail, .. } =
        staging::write(transport, request, &spooled).await?;
    if applied {
        for lease in &leases {
            lease.end();
        }
    }
    let previous = previous.into_iter().map(|previous| previous.value).collect();
    Outcome { applied, sequence, tail, deleted, renewed, counter, previous }.ensured(is_ensured)
}

/// The message for a batch of the main keyspace that puts no upload.
pub fn message_of(batch: Batch) -> Result<Write> {
    Ok(convert(batch, "", &Vec::new)?.write)
}

/// A batch as a message, and the values that lie outside it.
struct Converted {
    write: Write,
    spooled: Vec<SpooledPut>,
    /// The leases of the uploads that the commit removes.
    leases: Vec<Arc<Lease>>,
}

/// Converts a batch that begins in `namespace`.
fn convert(batch: Batch, namespace: &str, store_id: &dyn Fn() -> Vec<u8>) -> Result<Converted> {
    let Batch { steps, previous, tail, always, keys_max, merges_hashes, .. } = batch;
    let write = Write {
        operations: Vec::with_capacity(steps.len()),
        previous,
        always,
        keys_max,
        merges_hashes,
        ..Write::default()
    };
    let mut conversion = Conversion {
        store_id,
        write,
        pending_selection: None,
        inline_stream_bytes: 0,
        spooled: Vec::new(),
        leases: BTreeMap::new(),
    };
    if !namespace.is_empty() {
        conversion.select(namespace.to_owned());
    }
    for step in steps {
        conversion.add(step)?;
    }
    if tail {
        // This operation changes nothing. It asks for the end of the log in the result.
        conversion.write.operations.push(Kind::Tail(wire::Nothing {}).into());
    }
    Ok(conversion.finish())
}

/// Builds a write from the steps of a batch.
struct Conversion<'k> {
    /// The store that gets the write. Only a write with uploads asks for it.
    store_id: &'k dyn Fn() -> Vec<u8>,
    write: Write,
    /// The namespace that the operations have selected, but the conditions have not yet.
    pending_selection: Option<wire::Namespace>,
    /// The bytes of the streams that travel in ordinary puts. The message copies them, so they are bounded.
    inline_stream_bytes: usize,
    spooled: Vec<SpooledPut>,
    /// The leases of the uploads that the write puts, by their ids.
    leases: BTreeMap<Bytes, Arc<Lease>>,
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
            Step::Increment { key, delta, expiry } => {
                Kind::CheckedIncrement(wire::CheckedIncrement { key, delta, expiry: expiry_of(expiry) })
            }
            Step::SaturatingIncrement { key, delta } => Kind::Increment(wire::Increment { key, delta }),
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

    /// The value of the next operation: its bytes, or else empty bytes and the reference to its upload. A
    /// spooled value gets neither yet.
    fn bytes_or_upload(&mut self, content: Content) -> Result<(Bytes, Option<wire::Staged>)> {
        let staged = match content {
            Content::Bytes(bytes) => return Ok((bytes, None)),
            Content::Staged(staged) => staged,
        };
        Ok(match Value::of(&staged, &(self.store_id)())? {
            Value::Short(Unsent::InMemory(bytes), _)
                if self.inline_stream_bytes + bytes.len() <= INLINE_BYTES_MAX =>
            {
                self.inline_stream_bytes += bytes.len();
                (bytes, None)
            }
            Value::Short(value, origin) => {
                self.spooled.push(SpooledPut { position: self.write.operations.len(), value, origin });
                (Bytes::new(), None)
            }
            Value::Uploaded(staged, lease) => {
                self.leases.insert(staged.upload.clone(), lease);
                (Bytes::new(), Some(staged))
            }
        })
    }

    /// Decides which uploads the commit removes: those of whose value the user has no clone left to put again.
    fn finish(mut self) -> Converted {
        // The steps of the batch are consumed, so any further owner of a lease is a clone outside the batch.
        self.leases.retain(|_, lease| Arc::strong_count(lease) == 1);
        if !self.leases.is_empty() {
            for operation in &mut self.write.operations {
                if let Some(
                    Kind::PutStaged(wire::PutStaged { value: Some(staged), .. })
                    | Kind::PutHashed(wire::PutHashed { staged: Some(staged), .. }),
                ) = &mut operation.kind
                {
                    let is_last_use = self.leases.contains_key(&staged.upload);
                    staged.keep = !is_last_use;
                }
            }
        }
        Converted { write: self.write, spooled: self.spooled, leases: self.leases.into_values().collect() }
    }
}

/// The message for a condition.
fn expect_of(expect: Expect) -> condition::Expect {
    match expect {
        Expect::Absent => condition::Expect::Absent(wire::Nothing {}),
        Expect::Present => condition::Expect::Present(wire::Nothing {}),
        Expect::Value(value) => condition::Expect::Value(value),
        Expect::Unmodified(sequence) => condition::Expect::UnmodifiedSince(sequence),
    }
}

/// The message for a deadline. An entry that never expires has no such message.
fn expiry_of(expiry: Expiry) -> Option<wire::Expiry> {
    let when = match expiry {
        Expiry::Never => return None,
        Expiry::After(time) => When::AfterNs(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)),
        Expiry::At(deadline) => When::AtNs(deadline),
        Expiry::Keep => When::Keep(wire::Nothing {}),
    };
    Some(wire::Expiry { when: Some(when) })
}
