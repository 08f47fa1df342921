//! An entry that is about to be written into a frame, in a borrowed and an owned form.
//!
//! The frame writer encodes the borrowed [`FrameEntry`]. Code that must keep its entries until the write,
//! such as compaction and recovery, holds each as an [`OwnedEntry`] and borrows it with
//! [`OwnedEntry::entry`].

use std::ops::Deref;

use bytes::Bytes;

use crate::format::entry::{EntryHeader, KeyRevision, LinkedPlace, Moved, Place, Subject};
use crate::format::keyspace::Keyspace;
use crate::format::{CHUNK_BYTES, CHUNKED_ABOVE, UNIT, checksum};
use crate::numbers::{SegmentId, Timestamp};
use crate::value::Value;

/// The bytes of a value, owned or in a memory map.
#[derive(Clone, Debug)]
pub(crate) enum PayloadBytes {
    Owned(Bytes),
    Mapped(Value),
}

impl Deref for PayloadBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Owned(bytes) => bytes,
            Self::Mapped(value) => value,
        }
    }
}

/// The owned key or hash of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum OwnedSubject {
    Key(Bytes),
    /// A key hash without its key.
    Hash(u64),
    /// A key in a namespace: the id of the namespace in 4 bytes, then the user key.
    Named(Bytes),
    /// A key hash without its key, in a namespace.
    NamedHash(Keyspace, u64),
    /// The key of a system entry.
    System(Bytes),
}

impl From<Subject<'_>> for OwnedSubject {
    fn from(subject: Subject<'_>) -> Self {
        match subject {
            Subject::Key(key) => Self::Key(Bytes::copy_from_slice(key)),
            Subject::Hash(hash) => Self::Hash(hash),
            Subject::Named(full) => Self::Named(Bytes::copy_from_slice(full)),
            Subject::NamedHash(namespace, hash) => Self::NamedHash(namespace, hash),
            Subject::System(key) => Self::System(Bytes::copy_from_slice(key)),
        }
    }
}

impl OwnedSubject {
    pub(crate) fn as_subject(&self) -> Subject<'_> {
        match self {
            Self::Key(key) => Subject::Key(key),
            Self::Hash(hash) => Subject::Hash(*hash),
            Self::Named(full) => Subject::Named(full),
            Self::NamedHash(namespace, hash) => Subject::NamedHash(*namespace, *hash),
            Self::System(key) => Subject::System(key),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum OwnedValue {
    Tombstone,
    /// The value is stored in the frame.
    Inline(PayloadBytes),
    /// The value is stored in the frame, and these are its compressed bytes.
    Compressed(PayloadBytes),
    /// The value fills a stream segment of its own.
    External {
        segment: SegmentId,
        length: u64,
        checksum: u32,
    },
    /// The value lies in a segment that the store has linked from a record log.
    Linked(LinkedPlace),
}

#[derive(Clone, Debug)]
pub(crate) struct OwnedEntry {
    pub(crate) subject: OwnedSubject,
    pub(crate) value: OwnedValue,
    pub(crate) deadline: Option<Timestamp>,
    /// The facts about its original commit, if compaction moves the entry.
    pub(crate) moved: Option<Moved>,
    /// The commit that created the key and the count of its versions, if the entry records them.
    pub(crate) revision: Option<KeyRevision>,
}

impl OwnedEntry {
    /// A tombstone that compaction moves or creates.
    pub(crate) fn moved_tombstone(subject: OwnedSubject, moved: Moved) -> Self {
        Self { subject, value: OwnedValue::Tombstone, deadline: None, moved: Some(moved), revision: None }
    }

    /// The borrowed form.
    pub(crate) fn entry(&self) -> FrameEntry<'_> {
        let value = match &self.value {
            OwnedValue::Tombstone => FrameValue::Tombstone,
            OwnedValue::Inline(bytes) => FrameValue::Inline(bytes),
            OwnedValue::Compressed(bytes) => FrameValue::Compressed(bytes),
            OwnedValue::External { segment, length, checksum } => {
                FrameValue::External { segment: *segment, length: *length, checksum: *checksum }
            }
            OwnedValue::Linked(place) => FrameValue::Linked(*place),
        };
        let Self { deadline, moved, revision, .. } = *self;
        FrameEntry { subject: self.subject.as_subject(), value, deadline, moved, revision }
    }
}

/// A borrowed entry to be written. The fields mean the same as in [`OwnedEntry`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameEntry<'a> {
    pub(crate) subject: Subject<'a>,
    pub(crate) value: FrameValue<'a>,
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) moved: Option<Moved>,
    pub(crate) revision: Option<KeyRevision>,
}

/// The value of a borrowed entry. The variants mean the same as in [`OwnedValue`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum FrameValue<'a> {
    Tombstone,
    Inline(&'a [u8]),
    Compressed(&'a [u8]),
    External { segment: SegmentId, length: u64, checksum: u32 },
    Linked(LinkedPlace),
}

// The lengths of the parts of an encoded entry (`docs/format.md` §6).
/// The flags, the lengths and the checksum of the value, which every entry has.
const FIXED_BYTES: u64 = 12;
const DEADLINE_BYTES: u64 = 8;
/// The fields of a moved entry.
const MOVED_BYTES: u64 = 32;
/// The reference to a value in a stream segment or a linked segment.
const REFERENCE_BYTES: u64 = 16;
const HASH_BYTES: u64 = 8;
const NAMESPACE_BYTES: u64 = 4;
/// The checksum of one chunk of a long value.
const CHUNK_SUM_BYTES: u64 = 4;

impl<'a> FrameEntry<'a> {
    /// The part of [`Self::bytes_max`] that an entry needs only if it is moved, or its value is in another
    /// segment. An entry that is not moved may have a key revision of 12 bytes, so only half of `MOVED_BYTES`
    /// counts as spare.
    pub(crate) const SPARE_BYTES_IF_INLINE: u64 = MOVED_BYTES / 2 + REFERENCE_BYTES;

    /// The first version of a key, without a deadline.
    #[inline]
    pub(crate) fn plain(key: &'a [u8], value: &'a [u8]) -> Self {
        let subject = Subject::Key(key);
        let value = FrameValue::Inline(value);
        Self { subject, value, deadline: None, moved: None, revision: None }
    }

    /// The header, with the checksum of the value.
    pub(crate) fn header(&self) -> EntryHeader<'a> {
        self.header_with(checksum::plain(self.inline_value()))
    }

    /// The header, for a caller that has already computed the `checksum` of the value in the frame.
    pub(super) fn header_with(&self, checksum: u32) -> EntryHeader<'a> {
        let place = match self.value {
            FrameValue::Tombstone => Place::None,
            FrameValue::Compressed(bytes) => Place::Compressed { length: bytes.len() as u64, checksum },
            FrameValue::Inline(bytes) => Place::Inline { length: bytes.len() as u64, checksum },
            FrameValue::External { segment, length, checksum } => {
                Place::External { segment, length, checksum }
            }
            FrameValue::Linked(place) => Place::Linked(place),
        };
        let Self { subject, deadline, moved, revision, .. } = *self;
        EntryHeader { subject, place, deadline, moved, revision }
    }

    /// Bytes of the key, and of the value if it is in the frame.
    #[inline]
    pub(crate) fn content_bytes(&self) -> u64 {
        let subject_bytes = match self.subject {
            Subject::Key(key) => key.len() as u64,
            Subject::Hash(_) => HASH_BYTES,
            Subject::Named(full) => full.len() as u64,
            Subject::NamedHash(..) => NAMESPACE_BYTES + HASH_BYTES,
            Subject::System(key) => NAMESPACE_BYTES + key.len() as u64,
        };
        subject_bytes + self.inline_value().len() as u64
    }

    /// The stored value if it is in the frame, and otherwise an empty slice.
    #[inline]
    pub(crate) fn inline_value(&self) -> &'a [u8] {
        match self.value {
            FrameValue::Inline(bytes) | FrameValue::Compressed(bytes) => bytes,
            FrameValue::External { .. } | FrameValue::Linked(_) | FrameValue::Tombstone => &[],
        }
    }

    /// The most bytes that the entry can take, at any position.
    #[inline]
    pub(crate) fn bytes_max(&self, alignment: u64) -> u64 {
        let value_bytes = self.inline_value().len() as u64;
        // A long value is followed by a padded table with the checksums of its chunks.
        let is_chunked = value_bytes > CHUNKED_ABOVE;
        let table_bytes =
            if is_chunked { CHUNK_SUM_BYTES * value_bytes.div_ceil(CHUNK_BYTES) + UNIT } else { 0 };
        // An entry has either the fields of a moved entry or a key revision, and the former are longer.
        let field_bytes = FIXED_BYTES + DEADLINE_BYTES + MOVED_BYTES + REFERENCE_BYTES;
        // The value is padded to `alignment` before its start, and to `UNIT` after its end.
        let padding_bytes = alignment + UNIT;
        field_bytes + self.content_bytes() + padding_bytes + table_bytes
    }
}
