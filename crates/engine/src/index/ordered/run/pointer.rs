//! The second word of a record: the address of an entry, and sixteen bits of flags.
//!
//! Invariant: a relocation replaces only the address. The flags are fixed when the record is written.
//!
//! | bits | |
//! | --- | --- |
//! | 0-47 | the address |
//! | 48-51 | the length code of the partial key, see [`PartialKey::length_code`] |
//! | 52 | the previous record of the run has the same key |
//! | 53 | a tombstone |
//! | 54 | a value without a deadline; older releases did not set it |
//! | 55-63 | zero |

use super::partial_key::PartialKey;
use crate::format::address::Address;

const ADDRESS_MASK: u64 = (1 << Address::BITS) - 1;
const LENGTH_MASK: u64 = 15 << Address::BITS;
const SAME: u64 = 1 << 52;
const TOMBSTONE: u64 = 1 << 53;
const PERMANENT: u64 = 1 << 54;

/// The kind of a version, as its record stores it. It lets a merge skip the log for most values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RecordKind {
    /// A value without a deadline.
    Value,
    /// A value that may have a deadline.
    Expiring,
    /// A delete.
    Tombstone,
}

/// An address with the flags of its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryPointer(u64);

impl EntryPointer {
    /// A pointer whose length code and same-key flag are not set yet.
    pub(crate) fn new(address: Address, record_kind: RecordKind) -> Self {
        let record_kind = match record_kind {
            RecordKind::Value => PERMANENT,
            RecordKind::Expiring => 0,
            RecordKind::Tombstone => TOMBSTONE,
        };
        Self(address.get() | record_kind)
    }

    /// This pointer with the length code of a partial key and the same-key flag.
    pub(crate) fn placed(self, partial_key: PartialKey, same_as_before: bool) -> Self {
        let same = if same_as_before { SAME } else { 0 };
        Self(self.0 & !(LENGTH_MASK | SAME) | u64::from(partial_key.length_code()) << Address::BITS | same)
    }

    #[inline]
    pub(super) fn of_bits(bits: u64) -> Self {
        Self(bits)
    }

    #[inline]
    pub(crate) fn bits(self) -> u64 {
        self.0
    }

    /// The address of the entry.
    #[inline]
    pub(crate) fn address(self) -> Address {
        Address::new(self.0 & ADDRESS_MASK)
    }

    /// This pointer with another address.
    pub(crate) fn moved(self, to: Address) -> Self {
        Self(self.0 & !ADDRESS_MASK | to.get())
    }

    #[inline]
    pub(crate) fn length_code(self) -> u8 {
        ((self.0 & LENGTH_MASK) >> Address::BITS) as u8
    }

    #[inline]
    pub(crate) fn same_as_before(self) -> bool {
        self.0 & SAME != 0
    }

    /// This pointer, flagged as a value without a deadline.
    pub(crate) fn permanent(self) -> Self {
        Self(self.0 | PERMANENT)
    }

    #[inline]
    pub(crate) fn record_kind(self) -> RecordKind {
        match self.0 & (TOMBSTONE | PERMANENT) {
            0 => RecordKind::Expiring,
            PERMANENT => RecordKind::Value,
            _ => RecordKind::Tombstone,
        }
    }
}
