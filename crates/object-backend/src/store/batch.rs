//! `Batch`: the operations that a program commits together through a `Store`, and their `Outcome`.
//!
//! The public types here wrap or mirror those of `pentad_keyspace`, which the rest of the crate uses. There a
//! batch is a list of *steps*: operations and conditions. The functions at the end of the file work on such
//! steps: [`check`] enforces the limits, and [`weight`] estimates the memory of a batch for the commit queue.
//!
//! Invariant: a batch beyond a limit is refused before any of it is sent.

use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace::{self as keyspace, Content, KeyRange, Step, escape_key};

use super::stream::Staged;
use crate::error::{Error, ErrorKind, Result};
use crate::options::{Durability, Limits};

/// Most operations in a batch.
pub(super) const BATCH_OPERATIONS_MAX: usize = 1_048_576;
/// Most bytes of keys and values in a batch, without streams.
const BATCH_BYTES_MAX: u64 = 1 << 30;
/// The approximate memory of a step, without its key and value.
const STEP_OVERHEAD_BYTES: u64 = 64;

/// The condition on a key for [`Batch::when`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expect {
    /// The key does not exist, or has expired.
    Absent,
    /// The key exists.
    Present,
    /// The key has exactly this value.
    Value(Bytes),
    /// The commit with this sequence was the last one to write the key.
    Unmodified(u64),
}

/// When an entry expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expiry {
    /// Never, as with a plain write.
    #[default]
    Never,
    /// This long after the commit is accepted, in store time.
    After(Duration),
    /// At this store time, in nanoseconds since 1970.
    AtNs(u64),
}

impl From<Expect> for keyspace::Expect {
    fn from(expect: Expect) -> Self {
        match expect {
            Expect::Absent => Self::Absent,
            Expect::Present => Self::Present,
            Expect::Value(value) => Self::Value(value),
            Expect::Unmodified(sequence) => Self::Unmodified(sequence),
        }
    }
}

impl From<Expiry> for keyspace::Expiry {
    fn from(expiry: Expiry) -> Self {
        match expiry {
            Expiry::Never => Self::Never,
            Expiry::After(time) => Self::After(time),
            Expiry::AtNs(deadline_ns) => Self::At(deadline_ns),
        }
    }
}

/// Operations that are committed together. All of them become visible and durable with one sequence, or none.
///
/// The store applies them in their order, so the last operation on a key wins. A batch that changes nothing
/// takes no sequence.
///
/// ```
/// use pentad_object_backend::{Batch, Expect, ObjectBackend};
///
/// let backend = ObjectBackend::open("memory:///")?;
/// let mut batch = Batch::new();
/// batch.when("lock", Expect::Absent).put("lock", "me").delete("request");
/// assert!(backend.store().commit(batch)?.applied);
/// # Ok::<(), pentad_object_backend::Error>(())
/// ```
#[derive(Debug, Default)]
pub struct Batch {
    pub(super) inner: keyspace::Batch,
    /// How many of its steps are conditions.
    conditions: usize,
}

/// The outcome of a batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Outcome {
    /// Whether the conditions of [`Batch::when`] held. If not, nothing has changed.
    pub applied: bool,
    /// The sequence that the commit took; `None` when it changed nothing.
    pub sequence: Option<u64>,
    /// The *length of the log* after the commit: a count of the bytes of all changes so far. Dropping old
    /// commits does not reduce it.
    pub tail: u64,
    /// How many live entries the operations deleted.
    pub deleted: u64,
    /// How many live entries got another expiry by [`Batch::set_expiry`].
    pub renewed: u64,
    /// The result of the last increment.
    pub counter: Option<i64>,
}

impl Outcome {
    pub(super) fn of(outcome: keyspace::Outcome) -> Self {
        let keyspace::Outcome { applied, sequence, tail, deleted, renewed, counter, previous: _ } = outcome;
        Self { applied, sequence, tail, deleted, renewed, counter }
    }
}

impl Batch {
    /// A batch without operations.
    pub fn new() -> Self {
        Self::default()
    }

    /// How many operations it has.
    pub fn len(&self) -> usize {
        self.inner.steps.len() - self.conditions
    }

    /// Whether it has no operation.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Applies the batch only if the condition on `key` holds. [`Outcome::applied`] tells whether it did.
    pub fn when(&mut self, key: impl AsRef<[u8]>, expect: Expect) -> &mut Self {
        self.conditions += 1;
        self.inner.when(key, expect.into());
        self
    }

    /// Stores `value` under `key` without a deadline.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> &mut Self {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// Stores `value` under `key` until it expires.
    pub fn put_expiring(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
        expiry: Expiry,
    ) -> &mut Self {
        self.inner.put_content(key, Content::Bytes(value.into()), expiry);
        self
    }

    /// Stores the value of a [`Stream`](crate::Stream) under `key` until it expires.
    pub fn put_staged(&mut self, key: impl AsRef<[u8]>, value: Staged, expiry: Expiry) -> &mut Self {
        self.inner.put_content(key, value.into_receipt(), expiry);
        self
    }

    /// Deletes `key`; a missing one is no error.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        self.inner.delete(key);
        self
    }

    /// Deletes every key in `bounds`, 1,048,576 at most.
    pub fn delete_range(&mut self, bounds: super::KeyBounds) -> &mut Self {
        self.inner.delete_range(KeyRange::new(bounds));
        self
    }

    /// Deletes every key that begins with `prefix`, 1,048,576 at most.
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) -> &mut Self {
        self.inner.delete_prefix(prefix);
        self
    }

    /// Moves the entry of `from` to `to`, with its deadline. The whole batch fails if `from` does not exist,
    /// or equals `to`.
    pub fn rename(&mut self, from: impl AsRef<[u8]>, to: impl AsRef<[u8]>) -> &mut Self {
        self.inner.rename(from, to);
        self
    }

    /// Adds `by` to the decimal number at `key`, and clears its deadline. A missing key counts as 0, and the
    /// sum saturates.
    pub fn increment(&mut self, key: impl AsRef<[u8]>, by: i64) -> &mut Self {
        self.inner.increment(key, by);
        self
    }

    /// Changes the deadline of `key`, and keeps its value.
    pub fn set_expiry(&mut self, key: impl AsRef<[u8]>, expiry: Expiry) -> &mut Self {
        self.inner.set_expiry(key, expiry);
        self
    }

    /// Makes the commit take a sequence even if the batch changes nothing.
    pub fn always(&mut self) -> &mut Self {
        self.inner.always = true;
        self
    }

    /// Replaces the durability of the store's options for this batch.
    pub fn durability(&mut self, durability: Durability) -> &mut Self {
        self.inner.durability = match durability {
            Durability::Memory => keyspace::Durability::Deferred,
            Durability::Disk => keyspace::Durability::Durable,
        };
        self
    }
}

/// The key and the value that a step stores; `None` if the step brings no new key or value. A put by hash
/// stores its value without a key, so it has the empty key here. A rename and an increment have no value,
/// because the writer takes it from the store.
pub(super) fn stored_by(step: &Step) -> Option<(&[u8], Option<&Content>)> {
    match step {
        Step::Put { key, value, .. } => Some((key, Some(value))),
        Step::PutHashed { value, .. } => Some((&[], Some(value))),
        Step::Rename { to: key, .. } | Step::Increment { key, .. } => Some((key, None)),
        Step::InNamespace(_)
        | Step::When { .. }
        | Step::WhenRange { .. }
        | Step::Delete { .. }
        | Step::DeleteWithHashed { .. }
        | Step::DeleteHashed { .. }
        | Step::DeleteRange { .. }
        | Step::SetExpiry { .. }
        | Step::DropNamespace(_) => None,
    }
}

/// The length of a value that the batch holds in memory. A staged value was streamed beforehand, and counts
/// as 0.
fn bytes_in_memory(value: Option<&Content>) -> u64 {
    match value {
        Some(Content::Bytes(value)) => value.len() as u64,
        Some(Content::Staged(_)) | None => 0,
    }
}

/// Refuses a batch that exceeds a limit. Only the keys that it stores are measured, because the other steps
/// create no key.
pub(super) fn check(batch: &keyspace::Batch, limits: &Limits) -> Result<()> {
    let operations = batch.len();
    if operations > BATCH_OPERATIONS_MAX {
        return Err(too_large(
            "a batch",
            "number of operations",
            operations as u64,
            BATCH_OPERATIONS_MAX as u64,
        ));
    }
    let mut bytes = 0;
    for (key, value) in batch.steps.iter().filter_map(stored_by) {
        if let Some(Content::Staged(staged)) = value {
            staged.check().map_err(|error| Error::new(ErrorKind::InvalidInput, error.to_string()))?;
        }
        check_length("the key", key, key.len() as u64, limits.key_bytes_max as u64)?;
        check_length("the value of", key, bytes_in_memory(value), limits.value_bytes_max)?;
        bytes += key.len() as u64 + bytes_in_memory(value);
    }
    // A single operation is exempt, so that the longest value still fits beside its key.
    if operations > 1 && bytes > BATCH_BYTES_MAX {
        return Err(too_large("a batch", "length in bytes", bytes, BATCH_BYTES_MAX));
    }
    Ok(())
}

/// The approximate number of bytes of a batch in memory.
pub(super) fn weight(batch: &keyspace::Batch) -> u64 {
    let payload_bytes: u64 = batch.steps.iter().map(key_and_value_bytes).sum();
    STEP_OVERHEAD_BYTES * batch.steps.len() as u64 + payload_bytes
}

/// The approximate length of the key and the value that a step holds in memory.
fn key_and_value_bytes(step: &Step) -> u64 {
    match step {
        Step::When { key, expect: keyspace::Expect::Value(value) } => (key.len() + value.len()) as u64,
        Step::When { key, .. }
        | Step::Delete { key }
        | Step::DeleteWithHashed { key }
        | Step::SetExpiry { key, .. } => key.len() as u64,
        step => stored_by(step).map_or(0, |(key, value)| key.len() as u64 + bytes_in_memory(value)),
    }
}

/// Refuses a `length` above `limit`. The message begins with `what` and the key.
fn check_length(what: &str, key: &[u8], length: u64, limit: u64) -> Result<()> {
    if length <= limit {
        return Ok(());
    }
    Err(too_large(&format!("{what} {}", escape_key(key)), "length in bytes", length, limit))
}

/// The error for a batch, a key or a value whose `measure` exceeds its limit.
fn too_large(what: &str, measure: &str, actual: u64, limit: u64) -> Error {
    let text = format!(
        "{what} is too large: its {measure} is {actual}, and the limit is {limit}; nothing was written"
    );
    Error::new(ErrorKind::InvalidInput, text)
}
