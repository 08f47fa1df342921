//! `Batch`: a builder for conditional transactions, which [`Keys::commit`](crate::Keys::commit) sends.
//!
//! A batch wraps the message [`Write`]. That message has two separate lists, the conditions and the
//! operations, and most methods append to one of them.
//!
//! [`Expect`] and [`Expiry`] each exist in three forms: the public enum here, the enum of `pentad_keyspace`,
//! and the message. The builder converts the public form to that of the keyspace. The functions at the end of
//! the file convert that form to the message; they also serve the batches of a keyspace.

use std::time::Duration;

use bytes::Bytes;
use pentad_keyspace as keyspace;
use pentad_keyspace::limits::clip_key;

use crate::limits::{KEY_BYTES_MAX, check_expected_value, check_key, check_value};
use crate::wire::{self, Condition, Failure, Operation, Write, condition, expiry::When, operation};

/// The state of a key that a condition requires.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Expect {
    /// The key is absent or expired.
    Absent,
    /// The key exists.
    Present,
    /// The key has exactly this value.
    Value(Bytes),
    /// The key exists and was last written by the commit with this sequence.
    Unmodified(u64),
}

/// The deadline of a written entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expiry {
    /// No deadline, as for a plain write.
    #[default]
    Never,
    /// This long after the write is accepted; saturates.
    After(Duration),
    /// At this store time in nanoseconds since 1970-01-01 UTC.
    AtNs(u64),
}

impl Expiry {
    fn to_keyspace(self) -> keyspace::Expiry {
        match self {
            Self::Never => keyspace::Expiry::Never,
            Self::After(time) => keyspace::Expiry::After(time),
            Self::AtNs(time) => keyspace::Expiry::At(time),
        }
    }
}

/// Operations that are applied together or not at all, and the conditions for them.
///
/// The operations are applied in the given order, so the last one on a key wins. All conditions are judged at
/// the same instant.
///
/// ```
/// # use pentad_protocol::{Batch, Expect};
/// let mut batch = Batch::new();
/// batch.require("lock", Expect::Absent).put("lock", "me").delete("request");
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Batch {
    write: Write,
    /// The failure for the first key or value that no message can hold. The batch has not copied it.
    refusal: Option<Failure>,
}

impl Batch {
    /// An empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// A compare-and-swap: sets `key` to `new` if its value is `expected`. If `expected` is `None`, the key
    /// must be absent or expired.
    pub fn swapping(key: &[u8], expected: Option<&[u8]>, new: &[u8]) -> Self {
        let mut batch = Self::new();
        let expect = match expected {
            Some(value) => Expect::Value(batch.copy(value, check_expected_value)),
            None => Expect::Absent,
        };
        batch.require(key, expect).put(key, new);
        batch
    }

    /// Stores `value` under `key` and clears the deadline of the key.
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> &mut Self {
        self.put_expiring(key, value, Expiry::Never)
    }

    /// Stores `value` under `key` with a deadline.
    pub fn put_expiring(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        expiry: Expiry,
    ) -> &mut Self {
        let key = self.copy(key, check_key);
        let value = self.copy(value, check_value);
        self.put_bytes(key, value, expiry.to_keyspace())
    }

    /// Adds a put without copying the key or the value.
    pub(crate) fn put_bytes(&mut self, key: Bytes, value: Bytes, expiry: keyspace::Expiry) -> &mut Self {
        self.push_operation(operation::Kind::Put(wire::Put { key, value, expiry: expiry_of(expiry) }))
    }

    /// Deletes `key` if it exists.
    pub fn delete(&mut self, key: impl AsRef<[u8]>) -> &mut Self {
        let key = self.copy(key, check_key);
        self.push_operation(operation::Kind::Delete(wire::Delete { key }))
    }

    /// Deletes every key in `bounds`.
    pub fn delete_range(&mut self, bounds: wire::Bounds) -> &mut Self {
        self.push_operation(operation::Kind::DeleteRange(wire::DeleteRange { bounds: Some(bounds) }))
    }

    /// Deletes every key that starts with `prefix`.
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) -> &mut Self {
        self.delete_range(wire::Bounds::prefix(prefix))
    }

    /// Adds `delta` to the decimal number at `key`, saturating. A missing key counts as 0. The result has the
    /// sum in `counter`.
    pub fn increment(&mut self, key: impl AsRef<[u8]>, delta: i64) -> &mut Self {
        let key = self.copy(key, check_key);
        self.push_operation(operation::Kind::Increment(wire::Increment { key, delta }))
    }

    /// Sets the deadline of `key` and keeps its value.
    pub fn set_expiry(&mut self, key: impl AsRef<[u8]>, expiry: Expiry) -> &mut Self {
        let key = self.copy(key, check_key);
        let set = wire::SetExpiry { key, expiry: expiry_of(expiry.to_keyspace()) };
        self.push_operation(operation::Kind::SetExpiry(set))
    }

    /// Moves the entry of `from` to `to` with its deadline, and replaces an existing entry at `to`.
    pub fn rename(&mut self, from: impl AsRef<[u8]>, to: impl AsRef<[u8]>) -> &mut Self {
        let from = self.copy(from, check_key);
        let to = self.copy(to, check_key);
        self.push_operation(operation::Kind::Rename(wire::Rename { from, to }))
    }

    /// Applies the following operations and conditions to the namespace `name`, which must exist; an empty
    /// name means the default keyspace. Operations before the first call go to the default keyspace, or to
    /// the namespace of [`Keys::in_namespace`](crate::Keys::in_namespace) if the batch is committed through
    /// it.
    pub fn in_namespace(&mut self, name: &str) -> &mut Self {
        let namespace = wire::Namespace { name: name.to_owned() };
        // Conditions and operations are separate lists, so each list gets an element that selects the
        // namespace.
        let selection = condition::Expect::Within(namespace.clone());
        self.write.conditions.push(Condition { key: Bytes::new(), expect: Some(selection) });
        self.push_operation(operation::Kind::Within(namespace))
    }

    /// Creates a namespace if it does not exist. This happens before everything else, also if the conditions
    /// fail, and takes no sequence.
    pub fn make_namespace(&mut self, name: &str) -> &mut Self {
        self.push_operation(operation::Kind::MakeNamespace(wire::Namespace { name: name.to_owned() }))
    }

    /// Drops a namespace with its contents. If it existed, it counts as one in `deleted` of the result. Later
    /// operations of the batch must not use it.
    pub fn drop_namespace(&mut self, name: &str) -> &mut Self {
        self.push_operation(operation::Kind::DropNamespace(wire::Namespace { name: name.to_owned() }))
    }

    /// Applies the batch only if `key` was in the state `expect` before it.
    pub fn require(&mut self, key: impl AsRef<[u8]>, expect: Expect) -> &mut Self {
        let expect = match expect {
            Expect::Absent => keyspace::Expect::Absent,
            Expect::Present => keyspace::Expect::Present,
            Expect::Value(value) => keyspace::Expect::Value(value),
            Expect::Unmodified(sequence) => keyspace::Expect::Unmodified(sequence),
        };
        let key = self.copy(key, check_key);
        self.condition(key, expect)
    }

    /// Adds a condition without copying the key.
    pub(crate) fn condition(&mut self, key: Bytes, expect: keyspace::Expect) -> &mut Self {
        self.write.conditions.push(Condition { key, expect: Some(expect_of(expect)) });
        self
    }

    /// Requests the values that puts and deletes replace; the result has them in `previous`.
    pub fn with_previous(&mut self) -> &mut Self {
        self.write.previous = true;
        self
    }

    /// Takes a sequence and an entry in the batch log even if nothing changes.
    pub fn always(&mut self) -> &mut Self {
        self.write.always = true;
        self
    }

    /// Refuses the batch if it would add keys and leave more than `keys` live keys.
    pub fn limit_keys(&mut self, keys: u64) -> &mut Self {
        self.write.keys_max = Some(keys);
        self
    }

    /// The number of operations. Calls of [`Batch::in_namespace`] do not count.
    pub fn len(&self) -> usize {
        let is_selection = |operation: &Operation| matches!(operation.kind, Some(operation::Kind::Within(_)));
        self.write.operations.iter().filter(|operation| !is_selection(operation)).count()
    }

    /// Whether there are no operations.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Copies a key or a value. If `check` refuses it, this notes the failure and returns no bytes.
    fn copy(&mut self, bytes: impl AsRef<[u8]>, check: impl Fn(&[u8]) -> Result<(), Failure>) -> Bytes {
        match check(bytes.as_ref()) {
            Ok(()) => Bytes::copy_from_slice(bytes.as_ref()),
            Err(failure) => {
                self.refusal.get_or_insert(failure);
                Bytes::new()
            }
        }
    }

    /// The message, unless a key or a value was too long for it.
    pub(crate) fn into_write(self) -> Result<Write, Failure> {
        match self.refusal {
            Some(failure) => Err(failure),
            None => Ok(self.write),
        }
    }

    fn push_operation(&mut self, kind: operation::Kind) -> &mut Self {
        self.write.operations.push(Operation { kind: Some(kind) });
        self
    }
}

impl From<Batch> for Write {
    fn from(batch: Batch) -> Self {
        batch.into_write().unwrap_or_else(|_| {
            // The conversion cannot fail, so it makes a write that every client and node refuses.
            let key = vec![0; KEY_BYTES_MAX + 1].into();
            let delete = operation::Kind::Delete(wire::Delete { key });
            Self { operations: vec![Operation { kind: Some(delete) }], ..Self::default() }
        })
    }
}

impl wire::Bounds {
    /// Every key.
    pub fn all() -> Self {
        Self::default()
    }

    /// Every key that starts with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self { start: searched_key(prefix), prefix: true, ..Self::default() }
    }

    /// The keys from `start` to `end`, both inclusive. Without `end` there is no upper bound.
    pub fn inclusive(start: impl AsRef<[u8]>, end: Option<impl AsRef<[u8]>>) -> Self {
        // In the message, an empty end that is not inclusive means no upper bound.
        let end_inclusive = end.is_some();
        Self {
            start: searched_key(start),
            end: end.map(searched_key).unwrap_or_default(),
            end_inclusive,
            ..Self::default()
        }
    }
}

/// The message for a condition.
pub(crate) fn expect_of(expect: keyspace::Expect) -> condition::Expect {
    match expect {
        keyspace::Expect::Absent => condition::Expect::Absent(wire::Nothing {}),
        keyspace::Expect::Present => condition::Expect::Present(wire::Nothing {}),
        keyspace::Expect::Value(value) => condition::Expect::Value(value),
        keyspace::Expect::Unmodified(sequence) => condition::Expect::UnmodifiedSince(sequence),
    }
}

/// The message for a deadline. An entry that never expires has no such message.
pub(crate) fn expiry_of(expiry: keyspace::Expiry) -> Option<wire::Expiry> {
    let when = match expiry {
        keyspace::Expiry::Never => return None,
        keyspace::Expiry::After(time) => When::AfterNs(u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)),
        keyspace::Expiry::At(deadline) => When::AtNs(deadline),
    };
    Some(wire::Expiry { when: Some(when) })
}

/// Copies the key of a read, or the bound of a range, for a message.
pub(crate) fn searched_key(key: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(clip_key(key.as_ref()))
}
