//! The two queries that runs make of their owner: the key at an address, and the visibility of a version.
//!
//! The runs hold neither keys nor sequences. Both questions go to the owner of the log, and both are expensive
//! beside the work done here (a key read is a cache miss), so they are asked on ties alone.

use std::fmt::Debug;

use crate::env::Scratch;
use crate::format::address::Address;
use crate::format::space::Space;
use crate::index::entries::{Entries, Look};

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
    /// before [`Runs::relocate`](crate::index::ordered::list::Runs::relocate) is called, and in its old one until every live entry of the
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

/// The keys of one space.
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
            debug_assert!(entry.space == self.space, "{address:?} is of the other space");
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

    fn toucher(&self) -> impl FnMut(Address) {
        let mut look = self.entries.look();
        move |address| {
            if !look.is_current() {
                look.renew();
            }
            look.fetch(address);
        }
    }
}
