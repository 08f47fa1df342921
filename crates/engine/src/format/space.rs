//! The five kinds of key that an entry can have. The index keeps each kind in a separate *space*.
//!
//! A user stores an entry under a key, or under the 64-bit hash of a key alone. So the own keyspace has two
//! spaces, and all namespaces share two more. The fifth space is for the system entries.
//!
//! The log names an entry by its [`Subject`]. The index names it by a space and a byte string, and every
//! `key` in this file is such a byte string.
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
    /// Keys of namespaces, in their full form: the number of the namespace in 4 big-endian bytes, then the
    /// key.
    Named,
    /// Entries of namespaces that were stored under a hash alone: their key is the number of the namespace
    /// and the hash, 12 big-endian bytes.
    NamedHashes,
}

impl Space {
    /// All spaces, in order.
    pub(crate) const ALL: [Self; 5] =
        [Self::Keys, Self::Hashes, Self::System, Self::Named, Self::NamedHashes];

    /// Whether older versions of a key stay readable for older snapshots.
    #[inline]
    pub(crate) fn is_versioned(self) -> bool {
        self != Self::System
    }

    /// The hash under which the hash index finds a key. Outside the own keyspace, the number of the keyspace
    /// is mixed into it.
    pub(crate) fn hash(self, key: &[u8]) -> u64 {
        // Bytes of another length than 8 are no key in a space of hashes, so any result will do for them.
        let decode_hash = |bytes: &[u8]| bytes.try_into().map(u64::from_be_bytes).unwrap_or_default();
        // Only the two spaces of namespaces use this.
        let namespace = Keyspace::of_full(key);
        match self {
            Self::Keys => key_hash(key),
            Self::Hashes => decode_hash(key),
            Self::System => Keyspace::SYSTEM.hash(key),
            Self::Named => namespace.hash(namespace.strip(key)),
            Self::NamedHashes => namespace.mixed(decode_hash(namespace.strip(key))),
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
                // The log stores the unmixed hash. Mixing a second time undoes the mixing in `hash`.
                Subject::NamedHash(namespace, namespace.mixed(self.hash(key)))
            }
        }
    }
}

impl Keyspace {
    /// The space that holds the keys of this keyspace.
    #[inline]
    pub(crate) fn keys(self) -> Space {
        if self.is_own() { Space::Keys } else { Space::Named }
    }

    /// The space that holds the entries of this keyspace that were stored under a hash alone.
    pub(crate) fn hashes(self) -> Space {
        if self.is_own() { Space::Hashes } else { Space::NamedHashes }
    }

    /// The index key of an entry that is stored under a hash alone.
    pub(crate) fn hash_key(self, hash: u64) -> Vec<u8> {
        self.full(&hash.to_be_bytes()).into_owned()
    }
}
