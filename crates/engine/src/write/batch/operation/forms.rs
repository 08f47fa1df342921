//! The forms in which a batch stores its operations and their values.

use std::fmt;
use std::ops::Bound;
use std::sync::Arc;

use bytes::Bytes;

use crate::format::keyspace::Keyspace;
use crate::record_log::share::SharedValue;
use crate::value::Value;
use crate::write::batch::{Expiry, Outcome};
use crate::write::stream::StagedStream;

/// A range of bytes in the buffer of a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(in crate::write::batch) start: usize,
    pub(in crate::write::batch) length: usize,
}

impl Span {
    /// The spans of a key at `start`, and of its value right after it.
    #[inline]
    pub(super) fn of_row(start: usize, key: &[u8], value: &[u8]) -> (Self, Self) {
        (Self { start, length: key.len() }, Self { start: start + key.len(), length: value.len() })
    }
}

/// The value of a put.
#[derive(Clone, Debug)]
pub(crate) enum Content {
    /// A short value in the buffer of the batch.
    Copied(Span),
    /// A value that the caller has handed over, or the copy of a long borrowed value.
    Bytes(Bytes),
    /// A value whose bytes the batch does not hold itself. The two other kinds are plain.
    Stored(Box<StoredValue>),
}

impl Content {
    #[inline]
    pub(super) fn plain_length(&self) -> Option<usize> {
        match self {
            Self::Copied(span) => Some(span.length),
            Self::Bytes(bytes) => Some(bytes.len()),
            Self::Stored(_) => None,
        }
    }
}

/// A value that the store or a record log holds.
#[derive(Clone, Debug)]
pub(crate) enum StoredValue {
    /// A value that was read from a store.
    Value(Value),
    /// A value that was written in pieces, and waits for its commit.
    Stream(StagedStream),
    /// A part of a record in a record log.
    Shared(SharedValue),
}

/// One step of a batch. It applies to the keyspace of the last `Enter` before it, or else to that of the
/// committing handle.
#[derive(Clone, Debug)]
pub(crate) enum Operation {
    Put {
        key: Span,
        value: Content,
        expiry: Expiry,
    },
    /// Puts a hash-only entry.
    PutHash {
        hash: HashKey,
        value: Content,
    },
    Delete {
        key: Span,
    },
    /// Deletes the entry of the key, and the hash-only entry under its hash.
    DeleteAny {
        key: Span,
    },
    /// Deletes every entry whose key has this hash.
    DeleteHash {
        hash: u64,
    },
    Rename {
        from: Span,
        to: Span,
    },
    /// Keeps the deadline. Only a new counter gets `expiry`.
    Increment {
        key: Span,
        delta: i64,
        expiry: Expiry,
    },
    /// Clears the deadline.
    SaturatingIncrement {
        key: Span,
        delta: i64,
    },
    /// Deletes all keys between the bounds.
    DeleteRange {
        lower: Bound<Span>,
        upper: Bound<Span>,
    },
    SetExpiry {
        key: Span,
        expiry: Expiry,
    },
    /// The following operations apply to another keyspace.
    Enter(StoreKeyspace),
    DropNamespace {
        name: Span,
    },
}

/// A hash in 8 big-endian bytes, which the index takes as the key of a hash-only entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashKey(pub(crate) [u8; 8]);

impl HashKey {
    #[inline]
    pub(crate) fn get(self) -> u64 {
        u64::from_be_bytes(self.0)
    }
}

/// A keyspace of a particular store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct StoreKeyspace {
    /// The random id of the store, so that a commit can refuse the namespace of another store.
    pub(crate) incarnation: [u8; 16],
    pub(crate) keyspace: Keyspace,
}

/// An operation on a system entry.
#[derive(Clone, Debug)]
pub(crate) struct SystemOperation {
    pub(crate) key: Span,
    pub(crate) value: SystemValue,
}

#[derive(Clone, Debug)]
pub(crate) enum SystemValue {
    Given(Content),
    Computed(Computed),
    Delete,
}

/// Computes a value from the outcome of its batch.
#[derive(Clone)]
pub(crate) struct Computed(pub(super) Arc<MakeValue>);

pub(super) type MakeValue = dyn Fn(&Outcome) -> Vec<u8> + Send + Sync;

impl Computed {
    pub(crate) fn of(&self, outcome: &Outcome) -> Vec<u8> {
        (self.0)(outcome)
    }
}

impl fmt::Debug for Computed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Computed")
    }
}
