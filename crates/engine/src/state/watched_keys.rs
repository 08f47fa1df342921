//! `WatchedKeys`: the keys of one watch.

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;
use pentad_core::WatchFilter;

use crate::format::keyspace::{Bounds, Keyspace};

/// The keys of a keyspace that begin with `prefix` and lie within `bounds`.
#[derive(Clone, Debug)]
pub(crate) struct WatchedKeys {
    pub(crate) keyspace: Keyspace,
    pub(crate) prefix: Bytes,
    /// Whether the prefix is the only key.
    pub(crate) is_single: bool,
    pub(crate) bounds: Bounds,
}

impl WatchedKeys {
    pub(crate) fn new(keyspace: Keyspace, filter: WatchFilter) -> Self {
        let is_single = matches!(filter, WatchFilter::Key(_));
        let prefix = match filter {
            WatchFilter::All => Bytes::new(),
            WatchFilter::Key(prefix) | WatchFilter::Prefix(prefix) => prefix,
        };
        Self { keyspace, prefix, is_single, bounds: (Bound::Unbounded, Bound::Unbounded) }
    }

    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        // `memcmp` is slow on the dangling pointer of an empty prefix.
        let has_prefix = self.prefix.is_empty() || key.starts_with(&self.prefix);
        let has_length = !self.is_single || key.len() == self.prefix.len();
        let (lower, upper) = &self.bounds;
        let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
        has_prefix && has_length && RangeBounds::<[u8]>::contains(&bounds, key)
    }

    /// Whether `key` is below all watched keys.
    pub(crate) fn begin_after(&self, key: &[u8]) -> bool {
        let (lower, _) = &self.bounds;
        let lower = lower.as_ref().map(Vec::as_slice);
        key < &self.prefix[..] || !RangeBounds::<[u8]>::contains(&(lower, Bound::Unbounded), key)
    }
}
