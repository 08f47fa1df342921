//! The keys that a watch reports.

use std::ops::Bound::Unbounded;

use bytes::Bytes;
use pentad_core::turns::clip_key;

use crate::format::keyspace::Keyspace;
use crate::state::watched_keys::WatchedKeys;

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
        Self::Key(Bytes::copy_from_slice(clip_key(key.as_ref())))
    }

    /// The keys that start with `prefix`.
    pub fn prefix(prefix: impl AsRef<[u8]>) -> Self {
        Self::Prefix(Bytes::copy_from_slice(clip_key(prefix.as_ref())))
    }

    pub(super) fn into_keys(self, keyspace: Keyspace) -> WatchedKeys {
        let is_single = matches!(self, Self::Key(_));
        let prefix = match self {
            Self::All => Bytes::new(),
            Self::Key(prefix) | Self::Prefix(prefix) => prefix,
        };
        WatchedKeys { keyspace, prefix, is_single, bounds: (Unbounded, Unbounded) }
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
