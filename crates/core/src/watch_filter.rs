//! The keys that a watch reports.

use bytes::Bytes;

use crate::limits::clip_key;

/// The keys whose changes a watch reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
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

    /// Whether the filter includes `key`.
    #[inline]
    pub fn matches(&self, key: &[u8]) -> bool {
        match self {
            Self::All => true,
            Self::Key(only) => key == only,
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}
