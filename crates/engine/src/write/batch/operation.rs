//! `Contents`: the operations and conditions of a batch, with their keys and values.
//!
//! The methods of `Batch` append to it, and the group leader reads it when it commits the batch. Each append
//! does three things:
//!
//! 1. It copies the key, and a short borrowed value, into one buffer. So an operation needs no allocation of
//!    its own, and the leader reads the bytes sequentially.
//! 2. It updates the `Summary`, so that nobody has to iterate over the operations to check a limit.
//! 3. It pushes an `Operation`, which refers to the buffer with `Span`s.
//!
//! The methods that take a `Span` skip the copy of the key, which is in the buffer already. Bytes beyond
//! a limit are not copied either ([`omission`]).
//!
//! One batch can write to several keyspaces. A `place` names one of them, and `None` stands for the keyspace
//! of the handle that commits the batch. An `Enter` operation switches the place of the operations after it.
//! Conditions are in lists of their own, so each condition stores its place.
//!
//! Invariant: a [`Span`] is only valid for the [`Contents`] that created it.

mod forms;
mod loads;
mod omission;
mod summary;

use std::ops::Bound;
use std::sync::Arc;

use pentad_core::limits::clip_key;

use self::forms::{Computed, HashKey, MakeValue, SystemOperation};
pub(crate) use self::forms::{Content, Operation, Span, StoreKeyspace, StoredValue, SystemValue};
use self::omission::is_short_row;
use self::summary::Summary;
use super::buffer_pool::{self, POOLED_BYTES_MIN};
use super::condition::{Condition, IfUnmet};
use super::payload::{Payload, PayloadSource};
use super::reads::{RangeCondition, bytes_of};
use super::{Expect, Expiry};
use crate::env::{push_in_place, reserve_large};
use crate::format::keyspace::Bounds;
use crate::format::limits::KEY_BYTES_MAX;
use crate::numbers::Sequence;
use crate::write::stream::Staged;

/// Longer borrowed values get their own allocation, so that the buffer does not have to move for them.
const COPIED_BORROWED_MAX: usize = 32 << 10;

/// Extra capacity after the first key, so that a short value needs no second allocation.
const EXTRA_CAPACITY_BYTES: usize = 256;

/// A cleared batch keeps its memory only if its buffer and its vectors are within these two capacities.
const KEPT_BYTES_MAX: usize = 8 << 10;
const KEPT_OPERATIONS_MAX: usize = 64;

/// A hash counts this many bytes in place of a key.
const HASH_BYTES: u64 = 8;

/// The operations of a batch with their keys and values, and a summary.
#[derive(Clone, Debug, Default)]
pub(crate) struct Contents {
    buffer: Vec<u8>,
    /// Whether `buffer` comes from the buffer pool, and so goes back there. Any other buffer returns to the
    /// allocator, which hands it out again while it is still in the processor's cache.
    is_pooled: bool,
    /// The keys of the puts in namespaces, each behind the number of its namespace. Empty unless
    /// `prepare_full_keys` has built them.
    full_keys: Vec<u8>,
    pub(crate) operations: Vec<Operation>,
    pub(crate) conditions: Vec<Condition>,
    pub(crate) range_conditions: Vec<RangeCondition>,
    pub(crate) system: Vec<SystemOperation>,
    /// The keyspace of the next operation, if one was named.
    pub(super) place: Option<StoreKeyspace>,
    pub(crate) summary: Summary,
    /// The store's limit on the length of a value, if the batch is filled for a known store.
    pub(crate) value_bytes_max: Option<u64>,
}

impl Contents {
    pub(super) fn with_capacity(operations: usize, bytes: usize) -> Self {
        Self {
            buffer: Vec::with_capacity(bytes),
            operations: Vec::with_capacity(operations),
            ..Self::default()
        }
    }

    /// Removes the contents. Keeps the memory, unless it is large.
    #[inline]
    pub(super) fn clear(&mut self) {
        let Self {
            buffer,
            full_keys,
            operations,
            conditions,
            range_conditions,
            system,
            place,
            summary,
            value_bytes_max,
            ..
        } = self;
        if !summary.owns_values {
            // This saves a pass over the operations, which own nothing.
            std::mem::forget(operations.drain(..));
        }
        let vector_capacity =
            operations.capacity() + conditions.capacity() + range_conditions.capacity() + system.capacity();
        if buffer.capacity() > KEPT_BYTES_MAX || vector_capacity > KEPT_OPERATIONS_MAX {
            let large = std::mem::take(self);
            if large.is_pooled {
                buffer_pool::keep(large.buffer);
            }
            return;
        }
        buffer.clear();
        full_keys.clear();
        operations.clear();
        // Most batches never had any of these.
        if vector_capacity > operations.capacity() {
            conditions.clear();
            range_conditions.clear();
            system.clear();
        }
        *place = None;
        *value_bytes_max = None;
        *summary = Summary::default();
    }

    pub(super) fn reserve(&mut self, operations: usize, bytes: usize) {
        reserve_large(&mut self.operations, operations);
        self.reserve_bytes(bytes);
    }

    #[inline]
    fn reserve_bytes(&mut self, bytes: usize) {
        if self.buffer.capacity() - self.buffer.len() < bytes {
            self.grow_buffer(bytes);
        }
    }

    /// Makes room for `bytes` more in the buffer. An empty buffer that needs many bytes is replaced by one
    /// from the pool.
    fn grow_buffer(&mut self, bytes: usize) {
        if self.buffer.is_empty() && bytes >= POOLED_BYTES_MIN {
            self.buffer = buffer_pool::take(bytes);
            self.is_pooled = true;
        } else if self.buffer.capacity() == 0 {
            self.buffer = Vec::with_capacity(bytes + EXTRA_CAPACITY_BYTES);
        } else {
            reserve_large(&mut self.buffer, bytes);
        }
    }

    /// Appends the keys and values of later operations to the buffer, and returns the position at which they
    /// begin. An empty buffer is replaced by `bytes` without a copy.
    pub(super) fn append_buffer(&mut self, bytes: Vec<u8>) -> usize {
        if !self.buffer.is_empty() {
            return self.copy(&bytes).start;
        }
        self.buffer = bytes;
        self.is_pooled = false;
        0
    }

    #[inline]
    pub(crate) fn bytes(&self, span: Span) -> &[u8] {
        &self.buffer[span.start..span.start + span.length]
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn put(&mut self, key: &[u8], value: Payload<'_>, expiry: Expiry) {
        match value.0 {
            PayloadSource::Borrowed(bytes) if is_short_row(key.len(), bytes.len()) => {
                // It owns nothing, but its drop would be a call.
                std::mem::forget(value);
                self.reserve_bytes(key.len() + bytes.len());
                let (key, value) = self.copy_row(key, bytes);
                self.put_buffered(key, value, expiry);
            }
            _ => {
                let key = self.copy_key(key);
                self.put_counted(key, value, expiry);
            }
        }
    }

    /// Copies a short key and its value into the buffer.
    #[cfg_attr(optimized, inline(always))]
    fn copy_row(&mut self, key: &[u8], value: &[u8]) -> (Span, Span) {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(key);
        self.buffer.extend_from_slice(value);
        Span::of_row(start, key, value)
    }

    /// Adds a put whose key and value are in the buffer already.
    #[inline]
    pub(super) fn put_buffered(&mut self, key: Span, value: Span, expiry: Expiry) {
        self.count_key(key.length);
        self.count_value(value.length);
        match expiry {
            Expiry::Keep => self.note_kept_deadline(),
            _ => self.summary.note_plain_put(key.length + value.length),
        }
        push_in_place(&mut self.operations, || Operation::Put { key, value: Content::Copied(value), expiry });
    }

    /// Adds a put of any kind of value, whose key is in the buffer already.
    #[inline]
    pub(super) fn put_any(&mut self, key: Span, value: Payload<'_>, expiry: Expiry) {
        self.count_key(key.length);
        self.put_counted(key, value, expiry);
    }

    /// Adds a put of any kind of value, whose key is in the buffer and in the summary already.
    #[inline]
    fn put_counted(&mut self, key: Span, value: Payload<'_>, expiry: Expiry) {
        let value = self.store_value(value);
        match (value.plain_length(), expiry) {
            (_, Expiry::Keep) => self.note_kept_deadline(),
            (Some(length), _) => self.summary.note_plain_put(key.length + length),
            (None, _) => {}
        }
        self.operations.push(Operation::Put { key, value, expiry });
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn put_hash(&mut self, hash: u64, value: Payload<'_>) {
        let value = self.store_value(value);
        self.summary.bytes += HASH_BYTES;
        self.summary.hash_puts += 1;
        if let Some(length) = value.plain_length() {
            self.summary.plain_hash_puts += 1;
            self.summary.plain_bytes += HASH_BYTES + length as u64;
        }
        let hash = HashKey(hash.to_be_bytes());
        self.operations.extend(std::iter::once_with(|| Operation::PutHash { hash, value }));
    }

    pub(super) fn delete(&mut self, key: &[u8]) {
        let key = self.copy_key(key);
        self.note_delete();
        self.operations.push(Operation::Delete { key });
    }

    #[inline]
    pub(super) fn delete_buffered(&mut self, key: Span) {
        self.count_key(key.length);
        self.note_delete();
        self.operations.push(Operation::Delete { key });
    }

    pub(super) fn delete_any(&mut self, key: &[u8]) {
        let key = self.copy_key(key);
        self.note_delete();
        self.operations.push(Operation::DeleteAny { key });
    }

    pub(super) fn delete_hash(&mut self, hash: u64) {
        self.summary.bytes += HASH_BYTES;
        self.note_delete();
        self.operations.push(Operation::DeleteHash { hash });
    }

    pub(super) fn rename(&mut self, from: &[u8], to: &[u8]) {
        let from = self.copy_key(from);
        let to = self.copy_key(to);
        self.summary.reads_state = true;
        self.operations.push(Operation::Rename { from, to });
    }

    pub(super) fn increment(&mut self, key: &[u8], delta: i64, expiry: Expiry) {
        let key = self.copy_key(key);
        self.note_kept_deadline();
        self.operations.push(Operation::Increment { key, delta, expiry });
    }

    pub(super) fn saturating_increment(&mut self, key: &[u8], delta: i64) {
        let key = self.copy_key(key);
        self.summary.reads_state = true;
        self.operations.push(Operation::SaturatingIncrement { key, delta });
    }

    pub(super) fn delete_range(&mut self, lower: Bound<&[u8]>, upper: Bound<&[u8]>) {
        self.summary.has_ranges = true;
        let lower = lower.map(|key| self.copy_bound(key));
        let upper = upper.map(|key| self.copy_bound(key));
        self.note_delete();
        self.operations.push(Operation::DeleteRange { lower, upper });
    }

    pub(super) fn set_expiry(&mut self, key: &[u8], expiry: Expiry) {
        let key = self.copy_key(key);
        self.push_set_expiry(key, expiry);
    }

    pub(super) fn set_expiry_buffered(&mut self, key: Span, expiry: Expiry) {
        self.count_key(key.length);
        self.push_set_expiry(key, expiry);
    }

    fn push_set_expiry(&mut self, key: Span, expiry: Expiry) {
        self.summary.reads_state = true;
        self.summary.keeps_deadlines |= expiry == Expiry::Keep;
        self.operations.push(Operation::SetExpiry { key, expiry });
    }

    /// Adds a condition on a key.
    pub(super) fn require(&mut self, key: &[u8], expect: Expect, if_unmet: IfUnmet) {
        let expected_value_bytes = match &expect {
            Expect::Value(value) => value.len(),
            Expect::Absent | Expect::Present | Expect::Unmodified(_) => 0,
        };
        self.summary.condition_bytes += (key.len() + expected_value_bytes) as u64;
        self.summary.reads_state = true;
        // The lower limit of a store does not apply, because the store may have longer keys from before.
        let key = if key.len() > KEY_BYTES_MAX { self.copy_key(key) } else { self.copy(key) };
        self.conditions.push(Condition { place: self.place, key, expect, if_unmet });
    }

    /// Adds the condition that `bounds` hold exactly `keys` live keys, and that no commit after `since` has
    /// written one of them.
    pub(super) fn require_range(&mut self, bounds: Bounds, keys: u64, since: Sequence) {
        self.summary.has_ranges = true;
        self.summary.condition_bytes += bytes_of(&bounds);
        self.summary.reads_state = true;
        self.range_conditions.push(RangeCondition { place: self.place, bounds, keys, since });
    }

    /// Notes whether the key that a user has given for a system entry is reserved.
    pub(super) fn note_system_key(&mut self, key: &[u8]) {
        self.summary.is_reserved |= key.starts_with(b"pentad/");
    }

    /// Makes the following operations and conditions apply to the keyspace `place`.
    pub(crate) fn enter(&mut self, place: StoreKeyspace) {
        if self.place != Some(place) {
            self.place = Some(place);
            self.summary.keyspace_switches += 1;
            self.operations.push(Operation::Enter(place));
        }
    }

    pub(super) fn drop_namespace(&mut self, name: &str) {
        self.summary.has_ranges = true;
        let name = self.copy_key(name.as_bytes());
        self.note_delete();
        self.operations.push(Operation::DropNamespace { name });
    }

    pub(crate) fn put_system(&mut self, key: &[u8], value: Payload<'_>) {
        let key = self.copy_key(key);
        let value = SystemValue::Given(self.store_value(value));
        self.system.push(SystemOperation { key, value });
    }

    pub(super) fn put_system_with(&mut self, key: &[u8], make: Arc<MakeValue>) {
        let key = self.copy_key(key);
        let value = SystemValue::Computed(Computed(make));
        self.system.push(SystemOperation { key, value });
    }

    pub(crate) fn delete_system(&mut self, key: &[u8]) {
        let key = self.copy_key(key);
        self.system.push(SystemOperation { key, value: SystemValue::Delete });
    }

    /// The number of operations, including those on system entries.
    pub(crate) fn entries(&self) -> usize {
        self.operations.len() - self.summary.keyspace_switches + self.system.len()
    }

    fn note_kept_deadline(&mut self) {
        self.summary.keeps_deadlines = true;
        self.summary.reads_state = true;
    }

    fn note_delete(&mut self) {
        self.summary.deletes += 1;
        self.summary.reads_state = true;
    }

    /// Copies the bound of a range. It does not count as a key, because a bound may be longer than any key.
    fn copy_bound(&mut self, bound: &[u8]) -> Span {
        self.summary.bytes += bound.len() as u64;
        self.copy(clip_key(bound))
    }

    /// Copies a key into the buffer, and counts it in the summary.
    #[inline]
    fn copy_key(&mut self, key: &[u8]) -> Span {
        self.count_key(key.len());
        self.copy(clip_key(key))
    }

    #[inline]
    fn count_key(&mut self, length: usize) {
        self.summary.bytes += length as u64;
        self.summary.longest_key = self.summary.longest_key.max(length);
    }

    /// Converts a value to the form in which the batch holds it, and counts it in the summary.
    #[cfg_attr(optimized, inline(always))]
    fn store_value(&mut self, value: Payload<'_>) -> Content {
        let (length, content) = match value.0 {
            PayloadSource::Borrowed(bytes) if bytes.len() <= COPIED_BORROWED_MAX => {
                (bytes.len(), Content::Copied(self.copy(bytes)))
            }
            PayloadSource::Borrowed(bytes) if self.is_refused_with(bytes.len() as u64) => {
                (bytes.len(), Content::Copied(Span::OMITTED))
            }
            PayloadSource::Borrowed(bytes) => (bytes.len(), Content::Bytes(buffer_pool::copy_of(bytes))),
            PayloadSource::Bytes(bytes) => (bytes.len(), Content::Bytes(bytes)),
            PayloadSource::Value(value) => {
                (value.len(), Content::Stored(Box::new(StoredValue::Value(value))))
            }
            PayloadSource::Shared(value) => {
                self.summary.has_shared = true;
                (value.bytes.len(), Content::Stored(Box::new(StoredValue::Shared(*value))))
            }
            PayloadSource::Stream(stream) => {
                match stream.place() {
                    Staged::Short(_) => self.summary.bytes += stream.length(),
                    Staged::File(file) => {
                        self.summary.has_stream_file = true;
                        self.summary.has_spool |= file.is_spooled();
                    }
                    Staged::Spooled(_) => {
                        self.summary.has_stream_file = true;
                        self.summary.has_spool = true;
                    }
                }
                // The length 0 exempts a stream from the limit on the length of a value.
                (0, Content::Stored(Box::new(StoredValue::Stream(stream))))
            }
        };
        self.count_value(length);
        self.summary.owns_values |= !matches!(content, Content::Copied(_));
        content
    }

    #[inline]
    fn count_value(&mut self, length: usize) {
        self.summary.bytes += length as u64;
        self.summary.longest_value = self.summary.longest_value.max(length as u64);
    }

    #[inline]
    fn copy(&mut self, bytes: &[u8]) -> Span {
        let start = self.make_room(bytes.len());
        self.buffer.extend_from_slice(bytes);
        Span { start, length: bytes.len() }
    }

    /// Reserves `length` more bytes in the buffer, and returns the position at which they will start.
    #[cfg_attr(optimized, inline(always))]
    fn make_room(&mut self, length: usize) -> usize {
        self.reserve_bytes(length);
        self.buffer.len()
    }
}
