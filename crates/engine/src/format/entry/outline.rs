//! `Outline`: what the first word of a common entry says about its layout. Reads and overwrites use it.
//!
//! Invariant: it accepts only entries whose header ends in this order, and gives the same offsets as `EntryHeader`.
//!
//! ```text
//! fixed part  [rank]  [deadline]  [key revision]  [hash]  [namespace]  key
//! ```

use super::packed::Packed;
use super::{DEADLINE, FIXED, HASH_ONLY, KeyRevision, NAMESPACE, NAMESPACE_BYTES, REVISION, TOMBSTONE};
use crate::format::bytes::u64_at;
use crate::likely::likely_some;

/// The flags of an entry, and its lengths.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Outline {
    /// With the meanings that they have in an entry that is not packed.
    flags: u16,
    /// From the start of the entry to its optional fields.
    fields_at: u64,
    /// Without the namespace.
    pub(crate) key_length: u64,
    pub(crate) payload_length: u64,
}

/// How an entry names its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u16)]
pub(crate) enum Naming {
    Key = 0,
    NamespaceAndKey = NAMESPACE,
    Hash = HASH_ONLY,
}

impl Outline {
    /// The length of the fixed part.
    pub(crate) const BYTES: u64 = FIXED as u64;
    /// A key begins within this many bytes: after a rank, a deadline, a key revision and a namespace.
    pub(crate) const KEY_AT_MAX: u64 = Self::BYTES + 8 + 8 + KeyRevision::BYTES + NAMESPACE_BYTES;
    /// The offset of the checksum of the value.
    pub(crate) const CHECKSUM_AT: u64 = 8;

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn of(fixed: &[u8]) -> Self {
        match Packed::of(fixed) {
            Some(word) => Self {
                flags: word.unpacked_flags(),
                fields_at: Self::BYTES + word.rank_bytes(),
                key_length: word.key_length(),
                payload_length: word.payload_length(),
            },
            None => Self::of_logged(fixed),
        }
    }

    /// [`Self::of`] for an entry that is not packed.
    #[cfg_attr(optimized, inline(always))]
    fn of_logged(fixed: &[u8]) -> Self {
        let word = u64_at(fixed, 0);
        let flags = (word & 0xffff) as u16;
        let key_length = word >> 16 & 0xffff;
        Self { flags, fields_at: Self::BYTES, key_length, payload_length: word >> 32 }
    }

    /// [`Self::of`] in one comparison, if the entry has this naming, no other flag and a key of this length.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn of_first_version(fixed: &[u8], naming: Naming, key_length: usize) -> Option<Self> {
        let word = u64_at(fixed, 0);
        let flags = naming as u16;
        let key_length = u64::from(likely_some!(u16::try_from(key_length).ok()));
        let outline = Self { flags, fields_at: Self::BYTES, key_length, payload_length: word >> 32 };
        (word & 0xffff_ffff == key_length << 16 | u64::from(flags)).then_some(outline)
    }

    /// [`Self::of_first_version`], but the entry may also have a key revision.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn of_lasting(fixed: &[u8], naming: Naming, key_length: usize) -> Option<Self> {
        let word = u64_at(fixed, 0);
        let first_version = (word & !u64::from(REVISION)).to_le_bytes();
        let outline = Self::of_first_version(&first_version, naming, key_length)?;
        Some(Self { flags: outline.flags | (word & 0xffff) as u16 & REVISION, ..outline })
    }

    /// From the start of the entry to its hash, namespace or key. `None` unless the entry has this `naming`, and is a
    /// tombstone or has an uncompressed value in one piece.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn name_at(self, naming: Naming) -> Option<u64> {
        let others = self.flags ^ naming as u16;
        if others == 0 {
            return Some(self.fields_at);
        }
        let field = |flag: u16, length: u64| if others & flag == 0 { 0 } else { length };
        let is_common =
            others & !(DEADLINE | REVISION) == 0 || (others == TOMBSTONE && self.payload_length == 0);
        is_common.then(|| self.fields_at + field(DEADLINE, 8) + field(REVISION, KeyRevision::BYTES))
    }

    /// Whether the entry is a value without a deadline.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn is_lasting(self) -> bool {
        self.flags & (TOMBSTONE | DEADLINE) == 0
    }

    /// From the start of the entry to its deadline, if it has one.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn deadline_at(self) -> Option<u64> {
        (self.flags & DEADLINE != 0).then_some(self.fields_at)
    }

    /// Whether the entry records its key revision, which then ends where its name begins.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn has_revision(self) -> bool {
        self.flags & REVISION != 0
    }
}
