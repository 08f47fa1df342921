//! The owned and the borrowed form of an entry to be written.

use std::ops::Deref;

use bytes::Bytes;

use crate::format::entry::{EntryHead, KeyRevision, LinkedPlace, Moved, Place, Subject};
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
    Hash(u64),
    Named(Bytes),
    NamedHash(Keyspace, u64),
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

/// The value of an owned entry.
#[derive(Clone, Debug)]
pub(crate) enum OwnedValue {
    Tombstone,
    Inline(PayloadBytes),
    Compressed(PayloadBytes),
    External { segment: SegmentId, length: u64, checksum: u32 },
    Linked(LinkedPlace),
}

/// An owned entry to be written.
#[derive(Clone, Debug)]
pub(crate) struct OwnedEntry {
    pub(crate) subject: OwnedSubject,
    pub(crate) value: OwnedValue,
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) moved: Option<Moved>,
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

/// A borrowed entry to be written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FrameEntry<'a> {
    pub(crate) subject: Subject<'a>,
    pub(crate) value: FrameValue<'a>,
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) moved: Option<Moved>,
    pub(crate) revision: Option<KeyRevision>,
}

/// The value of an entry to be written.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FrameValue<'a> {
    Tombstone,
    Inline(&'a [u8]),
    Compressed(&'a [u8]),
    External { segment: SegmentId, length: u64, checksum: u32 },
    Linked(LinkedPlace),
}

impl<'a> FrameEntry<'a> {
    /// The part of [`Self::bytes_max`] that an entry needs only if it is moved, or its value is in another segment.
    pub(crate) const SPARE_BYTES_IF_INLINE: u64 = 16 + 16;

    /// The first version of a key, without a deadline.
    #[inline]
    pub(crate) fn plain(key: &'a [u8], value: &'a [u8]) -> Self {
        let subject = Subject::Key(key);
        let value = FrameValue::Inline(value);
        Self { subject, value, deadline: None, moved: None, revision: None }
    }

    /// The head, with the checksum of the value.
    pub(crate) fn head(&self) -> EntryHead<'a> {
        self.head_with(checksum::plain(self.inline_value()))
    }

    /// The head, if the value in the frame has this checksum.
    pub(super) fn head_with(&self, checksum: u32) -> EntryHead<'a> {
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
        EntryHead { subject, place, deadline, moved, revision }
    }

    /// Bytes of the key, and of the value if it is in the frame.
    #[inline]
    pub(crate) fn content_bytes(&self) -> u64 {
        let key = match self.subject {
            Subject::Key(key) => key.len() as u64,
            Subject::Hash(_) => 8,
            Subject::Named(full) => full.len() as u64,
            Subject::NamedHash(..) => 12,
            Subject::System(key) => 4 + key.len() as u64,
        };
        key + self.inline_value().len() as u64
    }

    /// The stored value, if it is in the frame.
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
        let payload = self.inline_value().len() as u64;
        let table = if payload > CHUNKED_ABOVE { 4 * payload.div_ceil(CHUNK_BYTES) + UNIT } else { 0 };
        // An entry has either the fields of a moved entry or a key revision, and the former are longer.
        12 + 8 + 32 + 16 + self.content_bytes() + alignment + UNIT + table
    }
}
