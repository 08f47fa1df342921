//! The interface that tells a merge which versions to drop.

use std::fmt::Debug;

use crate::format::address::Address;
use crate::index::version::View;

/// The views that can distinguish a version from absence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight {
    /// No view that is in use.
    Nobody,
    /// Views below the [parting view](Keep::parting) alone.
    Older,
    /// The parting view as well, or a later one.
    Present,
}

/// Decides which versions a merge drops, or sets apart for older views. Each call concerns versions of one
/// key.
pub(crate) trait Keep {
    /// The views that still see `older`. `newer` is the next newer version in the list, and may itself be
    /// dropped.
    fn superseded(&self, newer: Address, older: Address) -> Sight;

    /// The answer of [`Keep::superseded`] for every older version, if `newer` alone decides it.
    fn replaces(&self, _newer: Address) -> Option<Sight> {
        None
    }

    /// The views that can distinguish the version at `address` from absence, if its key has no older version.
    /// The version is a tombstone or a value that may have a deadline. The flag is true for a value without a
    /// deadline. Returns `None` if the segment is gone.
    fn ended(&self, address: Address) -> Option<(Sight, bool)>;

    /// The view from which on nobody sees what is set apart.
    fn parting(&self) -> View {
        View::default()
    }

    /// Whether a view below this one may be in use.
    fn is_read_below(&self, _view: View) -> bool {
        true
    }

    /// Ranges that were deleted as a whole, each from its first key to the first one behind it. [`Keep::is_deleted`] is asked of
    /// every version in them.
    fn deleted_ranges(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        std::iter::empty()
    }

    /// Whether nobody can see the version at `address`, nor an older one of its key, because its range was deleted.
    fn is_deleted(&self, _address: Address) -> bool {
        false
    }

    /// Whether the merge must end without a result, because the store is being closed.
    fn is_stopped(&self) -> bool {
        false
    }
}

/// Leaves nothing out.
#[cfg(test)]
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeepAll;

#[cfg(test)]
impl Keep for KeepAll {
    fn superseded(&self, _newer: Address, _older: Address) -> Sight {
        Sight::Present
    }

    fn ended(&self, _address: Address) -> Option<(Sight, bool)> {
        Some((Sight::Present, false))
    }
}
