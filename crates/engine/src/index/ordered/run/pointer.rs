//! The second word of a record: the address of an entry, and sixteen bits of flags.
//!
//! Invariant: a relocation replaces only the address. The flags are fixed when the record is written.
//!
//! | bits | |
//! | --- | --- |
//! | 0-47 | the address |
//! | 48-51 | the length code of the partial key, see [`Window::tail`] |
//! | 52 | the previous record of the run has the same key |
//! | 53 | a tombstone |
//! | 54 | a value without a deadline; older releases did not set it |
//! | 55-63 | zero |

use super::partial_key::Window;
use crate::format::address::Address;

const ADDRESS_MASK: u64 = (1 << Address::BITS) - 1;
const TAIL_MASK: u64 = 15 << Address::BITS;
const SAME: u64 = 1 << 52;
const TOMBSTONE: u64 = 1 << 53;
const LASTS: u64 = 1 << 54;

/// The kind of a version, as its record stores it. It lets a merge skip the log for most values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Mark {
    /// A value without a deadline.
    Value,
    /// A value that may have a deadline.
    Ending,
    /// A delete.
    Tombstone,
}

/// An address with the flags of its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cell(u64);

impl Cell {
    /// A pointer whose length code and same-key flag are not set yet.
    pub(crate) fn new(address: Address, mark: Mark) -> Self {
        let mark = match mark {
            Mark::Value => LASTS,
            Mark::Ending => 0,
            Mark::Tombstone => TOMBSTONE,
        };
        Self(address.get() | mark)
    }

    /// This pointer with the length code of a partial key and the same-key flag.
    pub(crate) fn placed(self, window: Window, same_as_before: bool) -> Self {
        let same = if same_as_before { SAME } else { 0 };
        Self(self.0 & !(TAIL_MASK | SAME) | u64::from(window.tail()) << Address::BITS | same)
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
    pub(crate) fn tail(self) -> u8 {
        ((self.0 & TAIL_MASK) >> Address::BITS) as u8
    }

    #[inline]
    pub(crate) fn same_as_before(self) -> bool {
        self.0 & SAME != 0
    }

    /// This pointer, flagged as a value without a deadline.
    pub(crate) fn lasting(self) -> Self {
        Self(self.0 | LASTS)
    }

    #[inline]
    pub(crate) fn mark(self) -> Mark {
        match self.0 & (TOMBSTONE | LASTS) {
            0 => Mark::Ending,
            LASTS => Mark::Value,
            _ => Mark::Tombstone,
        }
    }
}
