//! The merge filter: tells a merge which views can still see a version, like a compaction filter in an LSM tree.
//!
//! Invariant: runs hold no sequences, so every decision about visibility comes from the
//! filter.

use std::fmt::Debug;

use crate::format::address::Address;
use crate::index::version::{VersionKind, View};

/// The views that can distinguish a version from absence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SeenBy {
    /// No view in use.
    Nobody,
    /// Only views before the [cutoff view](MergeFilter::cutoff).
    Older,
    /// The cutoff view or a later view, and perhaps older views too.
    Current,
}

/// Decides which versions a merge drops, and which it moves to a history run. Each call concerns versions of
/// one key.
pub(crate) trait MergeFilter {
    /// The views that still see `older`. `newer` is the next newer version in the list, and may itself be
    /// dropped.
    fn superseded(&self, newer: Address, older: Address) -> SeenBy;

    /// The views that can distinguish the version at `address` from absence, if its key has no older version.
    /// Returns `None` if the segment is gone.
    fn ended(&self, address: Address, kind: VersionKind) -> Option<SeenBy>;

    /// The cutoff view: no view at or after it needs the versions that move to a history run.
    fn cutoff(&self) -> View {
        View::default()
    }

    /// Whether a view before this one may be in use.
    fn is_read_below(&self, _view: View) -> bool {
        true
    }

    /// Whether a range delete hides the version at `address`, and all older versions of its key, from every
    /// view. The key may be cut.
    fn is_deleted(&self, _key: &[u8], _address: Address) -> bool {
        false
    }

    /// Whether the merge must end without a result, because the store is being closed.
    fn is_stopped(&self) -> bool {
        false
    }
}

/// A filter that keeps every version.
#[cfg(test)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeepAll;

#[cfg(test)]
impl MergeFilter for KeepAll {
    fn superseded(&self, _newer: Address, _older: Address) -> SeenBy {
        SeenBy::Current
    }

    fn ended(&self, _address: Address, _kind: VersionKind) -> Option<SeenBy> {
        Some(SeenBy::Current)
    }
}
