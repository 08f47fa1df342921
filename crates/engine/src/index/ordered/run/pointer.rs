//! The entry pointer: the word that a sorted run keeps for each record, apart from the key. It has the
//! address of the entry in the log, and three flags. With these flags, a scan finds the newest version of
//! each key and recognizes tombstones without decoding a key.
//!
//! Invariant: when compaction moves an entry, it replaces only the address.
//!
//! | bits | contents |
//! | --- | --- |
//! | 0-47 | the address |
//! | 48 | the previous record has the same key |
//! | 49 | a tombstone |
//! | 50 | a value with a deadline |
//! | 51-63 | zero |

use std::ops::Range;

use crate::format::address::Address;
use crate::index::version::VersionKind;

const ADDRESS_MASK: u64 = (1 << Address::BITS) - 1;
const SAME_KEY: u64 = 1 << 48;
const TOMBSTONE: u64 = 1 << 49;
const EXPIRING: u64 = 1 << 50;

/// Whether a record has the key of the record before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyChange {
    New,
    Same,
}

/// An address with the flags of its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryPointer(pub(super) u64);

impl EntryPointer {
    #[inline]
    pub(super) fn new(address: Address, kind: VersionKind, key: KeyChange) -> Self {
        let kind_flag = match kind {
            VersionKind::Value { deadline: None } => 0,
            VersionKind::Value { .. } => EXPIRING,
            VersionKind::Tombstone => TOMBSTONE,
        };
        let same_key_flag = match key {
            KeyChange::New => 0,
            KeyChange::Same => SAME_KEY,
        };
        Self(address.get() | kind_flag | same_key_flag)
    }

    #[inline]
    pub(crate) fn address(self) -> Address {
        Address::new(self.0 & ADDRESS_MASK)
    }

    /// This pointer with another address.
    pub(crate) fn moved(self, to: Address) -> Self {
        Self((self.0 & !ADDRESS_MASK) | to.get())
    }

    /// Whether the previous record is a newer version of the same key.
    #[inline]
    pub(crate) fn is_same_key(self) -> bool {
        self.0 & SAME_KEY != 0
    }

    #[inline]
    pub(crate) fn is_tombstone(self) -> bool {
        self.0 & TOMBSTONE != 0
    }

    #[inline]
    pub(super) fn has_deadline(self) -> bool {
        self.0 & EXPIRING != 0
    }
}

/// The records in `within` that have the key of `record`. `pointer` returns the entry pointer of a record.
/// The versions of a key are adjacent, and all but the first have the same-key flag.
#[cfg_attr(optimized, inline(always))]
pub(super) fn versions(
    record: usize,
    within: &Range<usize>,
    pointer: impl Fn(usize) -> EntryPointer,
) -> Range<usize> {
    let mut versions = record..record + 1;
    while versions.start > within.start && pointer(versions.start).is_same_key() {
        versions.start -= 1;
    }
    while versions.end < within.end && pointer(versions.end).is_same_key() {
        versions.end += 1;
    }
    versions
}
