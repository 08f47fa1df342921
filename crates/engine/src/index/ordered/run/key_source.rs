//! The interface through which runs read whole keys from the log.
//!
//! Invariant: a run holds no whole keys. A read of a key costs a cache miss or a disk read, so runs read keys
//! only where partial keys tie.

use std::fmt::Debug;

use crate::env::Scratch;
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::{Entries, LogReader};

/// Why the key at an address is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Missing {
    /// The segment was removed: the entry was moved, or no view needs it.
    Gone,
    /// The entry is unreadable: the version exists, but its key is unknown.
    Damaged,
}

/// Reads the keys of entries by their addresses.
pub(crate) trait Keys {
    /// The parameters for merges of these keys.
    fn tuning(&self) -> Tuning {
        Tuning { slice_records: 16_384, relocations_max: 65_536, tries_sorting: |_| true }
    }

    /// Calls `read` with the key of the entry at `address`. A moved entry is readable at its new address
    /// before the runs learn that address. It stays readable at its old address until all live entries of its
    /// segment are relocated.
    ///
    /// # Errors
    ///
    /// If the key is unavailable. `read` is then not called.
    fn key<R>(&self, address: Address, read: impl FnOnce(&[u8]) -> R) -> Result<R, Missing>;

    /// The allocator of large arrays.
    fn scratch(&self) -> &Scratch {
        Scratch::unbounded()
    }

    /// The bytes that this thread has read from the disk so far.
    fn disk_bytes(&self) -> u64 {
        0
    }

    /// Returns a function that may prefetch the key at an address.
    fn prefetcher(&self) -> impl FnMut(Address) {
        |_| {}
    }
}

/// The parameters of merges. Tests choose small ones, so that a few records reach every path.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tuning {
    /// Records that are sorted at a time. They should fit into the second-level cache. Shorter merges never
    /// copy keys.
    pub(crate) slice_records: usize,
    /// The number of relocations that a merge logs. Further relocations wait for the merge.
    pub(crate) relocations_max: usize,
    /// Whether a merge of this many records first tries to sort them as numbers.
    pub(crate) tries_sorting: fn(usize) -> bool,
}

/// Reads the keys of one space from the log.
#[derive(Debug)]
pub(crate) struct SpaceKeys<'a, E> {
    pub(crate) entries: &'a E,
    pub(crate) space: Space,
}

impl<E: Entries> Keys for SpaceKeys<'_, E> {
    fn key<R>(&self, address: Address, read: impl FnOnce(&[u8]) -> R) -> Result<R, Missing> {
        let shown = self.entries.show(address, |entry| {
            if entry.is_damaged {
                return Err(Missing::Damaged);
            }
            debug_assert!(entry.space == self.space, "{address:?} belongs to another space");
            Ok(read(entry.key))
        });
        shown.unwrap_or(Err(Missing::Gone))
    }

    fn scratch(&self) -> &Scratch {
        self.entries.scratch()
    }

    fn disk_bytes(&self) -> u64 {
        self.entries.disk_bytes()
    }

    fn prefetcher(&self) -> impl FnMut(Address) {
        let mut reader = self.entries.reader();
        move |address| {
            if !reader.is_current() {
                reader.renew();
            }
            reader.fetch(address);
        }
    }
}
