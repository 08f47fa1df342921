//! The two inputs of the index: an [`IndexKey`] names a key, and a [`Change`] gives a key a new version.
//!
//! The index turns the subject of each entry into a byte string in one of five spaces, one for each kind of
//! subject. A key stays as it is. A hash becomes its big-endian bytes, after the number of its namespace if
//! it has one.
//!
//! The keys of a namespace begin with its number, which front coding stores once for each block.
//!
//! Invariant: the caller computes the hash of a key, and must always compute the same hash. The hash index
//! copies only the keys in collision buckets.

use super::entries::Rank;
use super::hash::SlotHint;
use super::version::Version;
use crate::format::entry::{KeyRevision, Subject};
use crate::format::space::Space;
use crate::log::frame_entry::OwnedSubject;

/// A key with its space and its hash.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexKey<'a> {
    pub(crate) space: Space,
    pub(crate) key: &'a [u8],
    /// The hash under which the hash index finds the key, from [`Space::hash`].
    pub(crate) hash: u64,
}

/// A buffer for the encoded key of a hash-only entry: 4 bytes for a namespace, and 8 for the hash.
pub(crate) type KeyBuffer = [u8; 12];

impl<'a> IndexKey<'a> {
    /// The index key of a subject. If the subject is a hash, its bytes are written into `buffer`.
    pub(crate) fn of(subject: Subject<'a>, buffer: &'a mut KeyBuffer) -> Self {
        let (space, key) = Self::encode(subject, buffer);
        Self { space, key, hash: space.hash(key) }
    }

    /// The space and the key bytes of a subject, as in [`Self::of`], but without the cost of hashing them.
    pub(crate) fn encode(subject: Subject<'a>, buffer: &'a mut KeyBuffer) -> (Space, &'a [u8]) {
        match subject {
            Subject::Key(key) => (Space::Keys, key),
            Subject::Hash(hash) => {
                buffer[..8].copy_from_slice(&hash.to_be_bytes());
                (Space::Hashes, &buffer[..8])
            }
            Subject::System(key) => (Space::System, key),
            Subject::Named(key_with_namespace) => (Space::Named, key_with_namespace),
            Subject::NamedHash(namespace, hash) => {
                buffer[..4].copy_from_slice(&namespace.number().to_be_bytes());
                buffer[4..].copy_from_slice(&hash.to_be_bytes());
                (Space::NamedHashes, buffer)
            }
        }
    }
}

/// A new version of a key. It is also the row that a commit passes through its loops (`write/encode.rs`).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Change<'a> {
    pub(crate) space: Space,
    pub(crate) key: &'a [u8],
    /// The hash under which the hash index finds the key, from [`Space::hash`].
    pub(crate) hash: u64,
    pub(crate) version: Version,
    /// The write order of the version: its commit, and its position in that commit.
    pub(crate) rank: Rank,
    /// The previous version, as [`Index::find_previous`](super::Index::find_previous) found it. The commit derives the
    /// key revision from it. If it is stale when the change is applied, the index only pays for another lookup.
    pub(crate) before: Option<Version>,
    /// The slot of the key in the hash index. The hint saves a search when the change is applied.
    pub(crate) slot: SlotHint<'a>,
    /// Whether a later change of the same commit has the same key, so that no view sees this change.
    /// [`Repeats`](super::Repeats) sets this.
    pub(crate) is_hidden: bool,
    /// The key revision of `before`, until the commit advances it to that of this change.
    pub(crate) revision: KeyRevision,
    /// The value that the commit has yet to encode, if it lies in the batch. The index does not read it.
    pub(crate) value: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    /// A change whose previous version is not known.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn new(IndexKey { space, key, hash }: IndexKey<'a>, version: Version, rank: Rank) -> Self {
        Self {
            space,
            key,
            hash,
            version,
            rank,
            before: None,
            slot: SlotHint::NONE,
            is_hidden: false,
            revision: KeyRevision::UNKNOWN,
            value: None,
        }
    }

    /// Whether the change continues the key revision of a live key. Tombstones and system entries have none.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn counts_versions(&self) -> bool {
        !self.version.is_tombstone() && self.space.is_versioned()
    }

    /// The name of the key in the log.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn subject(&self) -> Subject<'a> {
        match self.space {
            Space::Keys => Subject::Key(self.key),
            Space::Named => Subject::Named(self.key),
            Space::Hashes => Subject::Hash(self.hash),
            space => space.subject(self.key),
        }
    }

    /// The key that this change writes.
    #[inline]
    pub(crate) fn name(&self) -> IndexKey<'a> {
        IndexKey { space: self.space, key: self.key, hash: self.hash }
    }
}

impl Space {
    /// The reverse of [`IndexKey::encode`]: the subject of a key in this space, as an owned value.
    pub(crate) fn owned_subject(self, key: &[u8]) -> OwnedSubject {
        OwnedSubject::from(self.subject(key))
    }
}
