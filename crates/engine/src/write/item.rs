//! [`Item`]: an entry that a commit will write.
//!
//! The evaluation of a batch creates the items; most blind puts need none. [`Item::entry`] gives the form of an item
//! for the log, and [`Item::name`], [`Item::kind`] and [`Item::size`] describe it to the index.
//!
//! The two forms name an entry differently. The log uses a `Subject`. The index uses key bytes in a `Space`,
//! which tells keys, hashes and system entries apart, and the store's own keyspace from the namespaces.
//!
//! Items borrow keys and values from the batch, for the lifetime `'g` of the group of commits. They own only
//! data that the evaluation has created or read.

use std::borrow::Cow;

use bytes::Bytes;

use crate::compression::expanded_length;
use crate::format::entry::{KeyRevision, Subject};
use crate::format::keyspace::Keyspace;
use crate::format::space::Space;
use crate::index::{IndexKey, KeyBuffer, VersionKind, size_in};
use crate::log::frame_entry::{FrameEntry, FrameValue, OwnedValue, PayloadBytes};
use crate::numbers::{SegmentId, Timestamp};
use crate::record_log::share::SharedValue;

/// An entry that a commit will write.
#[derive(Clone, Debug)]
pub(crate) struct Item<'g> {
    pub(crate) key: ItemKey<'g>,
    /// The hash under which the index finds the entry. It also depends on the keyspace.
    pub(crate) hash: u64,
    pub(crate) value: ItemValue<'g>,
    /// The store time at which the entry expires.
    pub(crate) deadline: Option<Timestamp>,
}

#[derive(Clone, Debug)]
pub(crate) enum ItemKey<'g> {
    /// A key of the store's own keyspace.
    Key(&'g [u8]),
    /// An owned key, as the index names it. The evaluation has found it in the store, or has built it as a
    /// full key because the batch holds only the key without its namespace.
    Found(Space, Bytes),
    /// The hash of an entry without a key, as 8 big-endian bytes. The index uses these bytes as its key.
    Hash([u8; 8]),
    /// The hash of an entry without a key in a namespace: the number of the namespace, followed by the hash.
    NamedHash([u8; 12]),
    /// The borrowed key of a system entry.
    System(&'g [u8]),
    /// The owned key of a system entry that the evaluation has added.
    OwnSystem(Vec<u8>),
}

#[derive(Clone, Debug)]
pub(crate) enum ItemValue<'g> {
    /// The entry deletes its key.
    Tombstone,
    /// A value that the batch holds.
    Borrowed(&'g [u8]),
    /// A value that the evaluation has computed, or has read from the store.
    Owned(PayloadBytes),
    /// The value of a stream, which the commit copies from its temporary file into the log.
    Streamed(PayloadBytes),
    /// A value that a record log has written already. The evaluation treats it like a borrowed value. The
    /// group leader decides whether to copy it or to link to it.
    Shared(&'g SharedValue),
    /// A value after its compression. Only a finished plan has such values.
    Compressed(PayloadBytes),
    /// A reference to a value that has a stream segment to itself.
    External { segment: SegmentId, length: u64, checksum: u32 },
}

impl Item<'_> {
    /// The entry in the form for the log.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn entry(&self) -> FrameEntry<'_> {
        let subject = match &self.key {
            ItemKey::Key(key) => Subject::Key(key),
            ItemKey::Found(space, key) => space.subject(key),
            // In the store's own keyspace, the hash in the index is the plain hash.
            ItemKey::Hash(_) => Subject::Hash(self.hash),
            ItemKey::NamedHash(key_buffer) => Space::NamedHashes.subject(key_buffer),
            ItemKey::System(key) => Subject::System(key),
            ItemKey::OwnSystem(key) => Subject::System(key),
        };
        let value = match &self.value {
            ItemValue::Tombstone => FrameValue::Tombstone,
            ItemValue::Borrowed(bytes) => FrameValue::Inline(bytes),
            ItemValue::Owned(bytes) | ItemValue::Streamed(bytes) => FrameValue::Inline(bytes),
            ItemValue::Shared(value) => FrameValue::Inline(&value.bytes),
            ItemValue::Compressed(bytes) => FrameValue::Compressed(bytes),
            ItemValue::External { segment, length, checksum } => {
                FrameValue::External { segment: *segment, length: *length, checksum: *checksum }
            }
        };
        FrameEntry { subject, value, deadline: self.deadline, moved: None, revision: None }
    }

    /// The entry in the form for the log, with the create revision and the version number of its key.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn entry_with(&self, revision: Option<KeyRevision>) -> FrameEntry<'_> {
        FrameEntry { revision, ..self.entry() }
    }

    /// The name of the item in the index.
    #[inline]
    pub(crate) fn name(&self) -> IndexKey<'_> {
        let (space, key): (_, &[u8]) = match &self.key {
            ItemKey::Key(key) => (Space::Keys, key),
            ItemKey::Found(space, key) => (*space, key),
            ItemKey::Hash(key) => (Space::Hashes, key),
            ItemKey::NamedHash(key_buffer) => (Space::NamedHashes, key_buffer),
            ItemKey::System(key) => (Space::System, key),
            ItemKey::OwnSystem(key) => (Space::System, key),
        };
        IndexKey { space, key, hash: self.hash }
    }

    /// The kind of version that the item creates.
    pub(crate) fn kind(&self) -> VersionKind {
        match self.value {
            ItemValue::Tombstone => VersionKind::Tombstone,
            _ => VersionKind::Value { deadline: self.deadline },
        }
    }

    /// The bytes with which the item [counts towards a size bound](crate::index::entry_size); 0 for a
    /// tombstone.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn size(&self) -> u64 {
        let length = match &self.value {
            ItemValue::Tombstone => return 0,
            ItemValue::Borrowed(bytes) => bytes.len() as u64,
            ItemValue::Owned(bytes) | ItemValue::Streamed(bytes) => bytes.len() as u64,
            ItemValue::Shared(value) => value.bytes.len() as u64,
            ItemValue::Compressed(bytes) => expanded_length(bytes).unwrap_or(bytes.len()) as u64,
            ItemValue::External { length, .. } => *length,
        };
        let IndexKey { space, key, .. } = self.name();
        size_in(space, key, length)
    }
}

impl<'g> ItemKey<'g> {
    /// The key of an entry that is stored under `hash` alone.
    #[inline]
    pub(crate) fn hash(keyspace: Keyspace, hash: u64) -> Self {
        if keyspace.is_own() {
            return Self::Hash(hash.to_be_bytes());
        }
        let mut key_buffer = KeyBuffer::default();
        IndexKey::encode(Subject::NamedHash(keyspace, hash), &mut key_buffer);
        Self::NamedHash(key_buffer)
    }

    /// The key for a `key` that the batch names. In a namespace, this allocates the full key.
    pub(crate) fn given(keyspace: Keyspace, key: &'g [u8]) -> Self {
        match keyspace.full(key) {
            Cow::Borrowed(key) => Self::Key(key),
            Cow::Owned(full) => Self::Found(Space::Named, full.into()),
        }
    }

    pub(crate) fn is_system(&self) -> bool {
        matches!(self, Self::System(_) | Self::OwnSystem(_))
    }
}

impl From<OwnedValue> for ItemValue<'_> {
    fn from(value: OwnedValue) -> Self {
        match value {
            OwnedValue::Tombstone => Self::Tombstone,
            OwnedValue::Inline(bytes) => Self::Owned(bytes),
            OwnedValue::Compressed(bytes) => Self::Compressed(bytes),
            OwnedValue::Linked(_) => unreachable!("only recovery writes a linked value again"),
            OwnedValue::External { segment, length, checksum } => {
                Self::External { segment, length, checksum }
            }
        }
    }
}
