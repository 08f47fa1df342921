//! The five kinds of key that an entry can have. The index keeps each kind in a separate *space*.
//!
//! Invariant: the space and the key alone determine the hash.

use super::entry::Subject;
use super::keyspace::{Keyspace, key_hash};

/// Which kind of key an entry has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Space {
    /// Ordinary keys of the store's own keyspace.
    Keys,
    /// Entries that were stored under a 64-bit key hash alone: their key is the hash as 8 big-endian bytes.
    /// They never show in ranges.
    Hashes,
    /// System entries. Only the newest version of each counts, for every view. A replaced version is dropped
    /// at once.
    System,
    /// Keys of namespaces, in their full form.
    Named,
    /// Hashes alone in namespaces: the id of the namespace and the hash, 12 big-endian bytes.
    NamedHashes,
}

impl Space {
    /// All spaces, in order.
    pub(crate) const ALL: [Self; 5] =
        [Self::Keys, Self::Hashes, Self::System, Self::Named, Self::NamedHashes];

    /// Whether views see older versions.
    #[inline]
    pub(crate) fn is_versioned(self) -> bool {
        self != Self::System
    }

    /// The hash by which a key is found.
    pub(crate) fn hash(self, key: &[u8]) -> u64 {
        // Bytes that do not encode a hash are not a key in a space of hashes.
        let decode = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes).unwrap_or_default();
        let namespace = Keyspace::of_full(key);
        match self {
            Self::Keys => key_hash(key),
            Self::Hashes => decode(key),
            Self::System => Keyspace::SYSTEM.hash(key),
            Self::Named => namespace.hash(namespace.strip(key)),
            Self::NamedHashes => namespace.mixed(decode(namespace.strip(key))),
        }
    }

    /// Which keyspace a key is in.
    pub(crate) fn keyspace(self, key: &[u8]) -> Keyspace {
        match self {
            Self::Keys | Self::Hashes => Keyspace::OWN,
            Self::System => Keyspace::SYSTEM,
            Self::Named | Self::NamedHashes => Keyspace::of_full(key),
        }
    }

    /// The subject under which an entry of this space is stored.
    pub(crate) fn subject(self, key: &[u8]) -> Subject<'_> {
        match self {
            Self::Keys => Subject::Key(key),
            Self::Hashes => Subject::Hash(self.hash(key)),
            Self::System => Subject::System(key),
            Self::Named => Subject::Named(key),
            Self::NamedHashes => {
                let namespace = Keyspace::of_full(key);
                Subject::NamedHash(namespace, namespace.mixed(self.hash(key)))
            }
        }
    }
}

impl Keyspace {
    /// The space of its keys.
    #[inline]
    pub(crate) fn keys(self) -> Space {
        if self.is_own() { Space::Keys } else { Space::Named }
    }

    /// The space of its hash-only entries.
    pub(crate) fn hashes(self) -> Space {
        if self.is_own() { Space::Hashes } else { Space::NamedHashes }
    }

    /// The index key of an entry that is stored under a hash alone.
    pub(crate) fn hash_key(self, hash: u64) -> Vec<u8> {
        self.full(&hash.to_be_bytes()).into_owned()
    }
}
