//! The keys that a watch reports.

use bytes::Bytes;

use crate::format::keyspace::Keyspace;
use crate::state::idle_watches::Interest;

/// The keys whose changes a [`Watch`](crate::Watch) reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum WatchFilter {
    /// Every key.
    #[default]
    All,
    /// One key.
    Key(Bytes),
    /// The keys that start with this prefix.
    Prefix(Bytes),
}

impl WatchFilter {
    /// One key.
    pub fn key(key: impl AsRef<[u8]>) -> Self {
        Self::Key(Bytes::copy_from_slice(key.as_ref()))
    }

    /// The keys that start with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self::Prefix(Bytes::copy_from_slice(prefix.as_ref()))
    }

    /// `None` for a watch of all keys, which every commit wakes.
    pub(super) fn interest(&self, keyspace: Keyspace) -> Option<Interest> {
        match self {
            Self::All => None,
            Self::Key(key) => Some((keyspace.hash(key), None)),
            Self::Prefix(prefix) => Some((keyspace.hash(prefix), Some(prefix.len()))),
        }
    }

    /// Whether the filter includes `key`.
    pub fn matches(&self, key: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Key(only) => key == only,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}
