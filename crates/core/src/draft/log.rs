//! `Log`: the list of a transaction's writes, in memory. It has nothing to do with the log on disk.
//!
//! The keys and the short values share one buffer, so a write needs no allocation of its own. At the commit,
//! a batch of the engine takes that buffer over. After `put("a", "xy")` and `delete("bc")` the log is:
//!
//! ```text
//! bytes:    a x y b c
//! entries:  { key: 0..1, change: Copied(2, expiry) }, { key: 3..5, change: Delete }
//! ```
//!
//! Callers pass and get a `Write`, and the log stores it as a `Change`. A long value is *held*: it stays outside
//! the buffer. A held value may also be a stream, whose bytes are not in memory.
//!
//! In all types, `V` is a held value, and `E` is an expiry.

use std::ops::Range;

use bytes::Bytes;

use crate::draft::aligned::{aligned_copy, padding};

/// Owned values up to this length are copied, which is cheaper than keeping their allocations.
const COPIED_OWNED_MAX: usize = 512;
/// Longer borrowed values get their own allocation, so that the buffer does not have to move for them.
const COPIED_BORROWED_MAX: usize = 32 << 10;
/// The least capacity of the buffer, so that a few short writes need only one allocation.
const FIRST_BYTES: usize = 512;
/// The least capacity of a vector's first allocation, in elements.
const FIRST_CAPACITY_MIN: usize = 4;

/// A value outside the buffer.
pub trait HeldValue: Clone + From<Bytes> {
    /// The bytes; `None` for a stream.
    fn to_bytes(&self) -> Option<Bytes>;
}

impl HeldValue for Bytes {
    fn to_bytes(&self) -> Option<Bytes> {
        Some(self.clone())
    }
}

/// The value of a put.
#[derive(Debug)]
pub enum Value<'a, V> {
    /// The log copies these bytes.
    Borrowed(&'a [u8]),
    /// The log keeps this value.
    Held(V),
}

impl<'a, V: HeldValue> Value<'a, V> {
    /// The value for `bytes`: the log copies short bytes, and shares long ones.
    #[inline]
    pub fn of(bytes: &'a Bytes) -> Self {
        if bytes.len() <= COPIED_OWNED_MAX { Self::Borrowed(bytes) } else { Self::Held(bytes.clone().into()) }
    }

    /// The bytes; `None` for a stream.
    pub fn to_bytes(&self) -> Option<Bytes> {
        match self {
            Self::Borrowed(bytes) => Some(Bytes::copy_from_slice(bytes)),
            Self::Held(value) => value.to_bytes(),
        }
    }

    /// The length in memory; 0 for a stream.
    #[inline]
    pub fn length(&self) -> usize {
        match self {
            Self::Borrowed(bytes) => bytes.len(),
            Self::Held(value) => value.to_bytes().map_or(0, |bytes| bytes.len()),
        }
    }
}

/// A write of one key.
#[derive(Debug)]
pub enum Write<'a, V, E> {
    /// Stores a value.
    Put(Value<'a, V>, E),
    /// Changes the deadline of the stored value. It never follows a put or a delete of its key.
    SetExpiry(E),
    /// Deletes the key.
    Delete,
}

impl<V: HeldValue, E> Write<'_, V, E> {
    /// The length of a put's value in memory; 0 for other writes.
    #[inline]
    pub(crate) fn value_bytes(&self) -> usize {
        if let Self::Put(value, _) = self { value.length() } else { 0 }
    }
}

/// The result of reading a key that the transaction has put or deleted.
#[derive(Debug)]
pub enum OwnValue {
    /// The bytes of the put, with the alignment of the store; `None` for a stream.
    Put(Option<Bytes>),
    /// The key is absent.
    Deleted,
}

/// A [`Write`] as the log stores it.
#[derive(Debug)]
pub enum Change<V, E> {
    /// A put whose value follows its key in the buffer. The number is the length of the value.
    Copied(u16, E),
    /// A put whose value lies outside the buffer.
    Held(Box<V>, E),
    /// A new deadline.
    SetExpiry(E),
    /// A delete.
    Delete,
    /// A later write of the key, or a later delete of a range, has replaced the write.
    Cancelled,
}

/// An element of a [`Log`].
#[derive(Debug)]
pub struct Entry<V, E> {
    /// The position of the key in [`Log::bytes`].
    pub key: Range<usize>,
    /// The write of that key.
    pub change: Change<V, E>,
}

/// Writes in the order in which they apply.
#[derive(Debug)]
pub struct Log<V, E> {
    /// The keys and short values.
    pub bytes: Vec<u8>,
    /// The writes.
    pub entries: Vec<Entry<V, E>>,
    /// Whether each key is greater than the one before it. If so, no key is repeated.
    pub is_ascending: bool,
}

impl<V: HeldValue, E: Copy> Log<V, E> {
    pub(crate) fn new() -> Self {
        Self { bytes: Vec::new(), entries: Vec::new(), is_ascending: true }
    }

    /// The key of the entry at index `at`.
    #[inline]
    pub fn key(&self, at: usize) -> &[u8] {
        &self.bytes[self.entries[at].key.clone()]
    }

    /// The write of the entry at index `at`, unless it is cancelled.
    #[inline]
    pub fn write(&self, at: usize) -> Option<Write<'_, V, E>> {
        let Entry { key, change } = &self.entries[at];
        Some(match change {
            Change::Copied(length, expiry) => {
                Write::Put(Value::Borrowed(&self.bytes[key.end..][..usize::from(*length)]), *expiry)
            }
            Change::Held(value, expiry) => Write::Put(Value::Held(V::clone(value)), *expiry),
            Change::SetExpiry(expiry) => Write::SetExpiry(*expiry),
            Change::Delete => Write::Delete,
            Change::Cancelled => return None,
        })
    }

    /// The value that a read finds in the entry at index `at`; `None` unless the entry is a put or a delete.
    ///
    /// The bytes start at a multiple of `alignment`, like those of a stored value. A held value at another
    /// address is replaced by an aligned copy.
    #[inline]
    pub(crate) fn read(&mut self, at: usize, alignment: usize) -> Option<OwnValue> {
        let Entry { key, change } = &mut self.entries[at];
        match change {
            Change::Copied(length, _) => {
                let bytes = &self.bytes[key.end..][..usize::from(*length)];
                Some(OwnValue::Put(Some(aligned_copy(bytes, alignment))))
            }
            Change::Held(value, _) => {
                let Some(mut bytes) = value.to_bytes() else { return Some(OwnValue::Put(None)) };
                if padding(&bytes, alignment) != 0 {
                    bytes = aligned_copy(&bytes, alignment);
                    // Later reads share this copy.
                    **value = bytes.clone().into();
                }
                Some(OwnValue::Put(Some(bytes)))
            }
            Change::Delete => Some(OwnValue::Deleted),
            Change::SetExpiry(_) | Change::Cancelled => None,
        }
    }

    /// The keys and their writes, without the cancelled ones.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Write<'_, V, E>)> {
        (0..self.entries.len()).filter_map(|at| Some((self.key(at), self.write(at)?)))
    }

    /// Appends a write. `advise` gets the addresses of each new allocation, and may ask for huge pages.
    #[inline]
    pub(crate) fn push(&mut self, key: &[u8], write: Write<'_, V, E>, advise: fn(Range<usize>)) {
        if self.is_ascending && !self.entries.is_empty() {
            self.is_ascending = self.key(self.entries.len() - 1) < key;
        }

        let mut copied_value: &[u8] = &[];
        let change = match write {
            Write::Put(Value::Borrowed(bytes), expiry) if bytes.len() <= COPIED_BORROWED_MAX => {
                copied_value = bytes;
                Change::Copied(u16::try_from(bytes.len()).expect("the value is short"), expiry)
            }
            Write::Put(Value::Borrowed(bytes), expiry) => {
                Change::Held(Box::new(Bytes::copy_from_slice(bytes).into()), expiry)
            }
            Write::Put(Value::Held(value), expiry) => Change::Held(Box::new(value), expiry),
            Write::SetExpiry(expiry) => Change::SetExpiry(expiry),
            Write::Delete => Change::Delete,
        };

        let start = self.bytes.len();
        let needed_bytes = key.len() + copied_value.len();
        reserve(&mut self.bytes, needed_bytes.max(FIRST_BYTES.saturating_sub(start)), advise);
        reserve(&mut self.entries, 1, advise);
        self.bytes.extend_from_slice(key);
        self.bytes.extend_from_slice(copied_value);
        self.entries.push(Entry { key: start..start + key.len(), change });
    }
}

/// Makes room for `additional` elements. If that takes a new allocation, passes its addresses to `advise`.
#[inline]
fn reserve<T>(vector: &mut Vec<T>, additional: usize, advise: fn(Range<usize>)) {
    if vector.capacity() - vector.len() < additional {
        if vector.capacity() == 0 {
            *vector = Vec::with_capacity(additional.max(FIRST_CAPACITY_MIN));
        } else {
            vector.reserve(additional);
        }
        let start = vector.as_ptr().addr();
        advise(start..start + vector.capacity() * size_of::<T>());
    }
}
