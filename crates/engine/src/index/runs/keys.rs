//! The two queries that runs make of their owner: the key at an address, and the visibility of a version.
//!
//! The runs hold neither keys nor sequences. Both questions go to the owner of the log, and both are expensive
//! beside the work done here (a key read is a cache miss), so they are asked on ties alone.

use crate::env::Scratch;
use crate::format::address::Address;
use crate::index::version::View;

/// Why there is no key behind an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// Its segment has gone: it was moved, or nobody wants it any more.
    Gone,
    /// It cannot be read: the version is there, and whose it is nobody knows.
    Damaged,
}

/// The keys behind addresses.
pub(crate) trait Keys {
    /// The sizes for merges of these keys.
    fn tuning(&self) -> Tuning {
        Tuning { slice_records: 16_384, relocations_max: 65_536, tries_flat: |_| true }
    }

    /// Calls `read` with the key of the entry at `address`. An address that was moved is readable in its new place
    /// before [`Runs::relocate`](super::Runs::relocate) is called, and in its old one until every live entry of the
    /// segment was relocated.
    ///
    /// # Errors
    ///
    /// Without a call, when there is no key to be read.
    fn key<R>(&self, address: Address, read: impl FnOnce(&[u8]) -> R) -> Result<R, Missing>;

    /// The home of long arrays.
    fn scratch(&self) -> &Scratch {
        Scratch::unbounded()
    }

    /// The bytes that this thread has read from the disk so far.
    fn disk_bytes(&self) -> u64 {
        0
    }

    /// Something to call with addresses whose keys are read soon; an implementation may fetch them into the cache.
    fn toucher(&self) -> impl FnMut(Address) {
        |_| {}
    }
}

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

/// The parameters of merges. Tests choose small ones, so that a few records reach every path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    /// Records that are sorted at a time. They should fit into the second-level cache. Shorter merges never copy keys.
    pub(crate) slice_records: usize,
    /// Relocations that are noted during a merge before further ones wait for it.
    pub(crate) relocations_max: usize,
    /// Whether a merge of so many records first tries to sort them as numbers.
    pub(crate) tries_flat: fn(usize) -> bool,
}
