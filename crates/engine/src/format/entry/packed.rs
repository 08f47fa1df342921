//! The packed form of an entry that compaction has moved (`docs/format.md` §6).
//!
//! A moved entry has to record its rank: the sequence of its commit, and its *ordinal*, its number within
//! that commit. The first 8 bytes of its fixed part usually hold the flags, the key length and the payload
//! length. Most lengths are short. So a packed entry stores each number in few bits, and puts the rank into
//! the bits that are left. The entry is then as long as it was in the log.
//!
//! | bits | contents |
//! | --- | --- |
//! | 0-4 | the flags |
//! | 5-13 | three codes: the widths of the key length, the payload length and the ordinal |
//! | 14 | set if the rank does not fit, and follows the fixed part instead |
//! | 15 | set in every packed entry |
//! | 16-63 | from the lowest bit: the key length, the payload length, the ordinal, the sequence |
//!
//! For example, a key of 16 bytes takes 5 bits, a value of 100 bytes takes 7, and an ordinal below 1,000
//! takes at most 10. That leaves 26 bits for the sequence, enough for 67 million commits.
//!
//! Bits 1, 3 and 4 are the usual flags for a deadline, a namespace and a hash in place of the key. The other
//! two flags have a special meaning, because the usual flags for a codec and a key revision lie above bit 4:
//!
//! | bit | usual meaning | in a packed entry |
//! | --- | --- | --- |
//! | 0 | a tombstone | with a payload, `PACKED_CODEC`: it is compressed; without one, a tombstone |
//! | 2 | moved | `PACKED_REVISION`: the entry stores a key revision |
//!
//! The first version of a key stores no key revision, because its rank implies it.
//!
//! Invariant: each number takes the narrowest width that holds it, so an entry has one packed form.

use super::{
    CODEC, EntryHeader, KeyRevision, MOVED, PACKED_CODEC, PACKED_REVISION, Place, REVISION, Subject,
};
use crate::format::CHUNKED_ABOVE;
use crate::format::bytes::u64_at;
use crate::numbers::Sequence;

/// The bit that distinguishes a packed entry from all others.
const PACKED: u16 = 1 << 15;
/// The rank comes after the fixed part, because the word has no space for it.
const WIDE: u64 = 1 << 14;
/// The bits that remain flags.
const FLAGS: u64 = 0x1f;
/// The widths in bits that a number can have, by their codes.
const WIDTHS: [u32; 8] = [0, 3, 5, 7, 10, 13, 16, 21];
/// The first bit of the three codes, and the width of each.
const CODES_AT: u32 = 5;
const CODE_BITS: u32 = 3;
const CODE_MASK: u64 = (1 << CODE_BITS) - 1;
/// The index of the code for each number.
const KEY_FIELD: u32 = 0;
const PAYLOAD_FIELD: u32 = 1;
const ORDINAL_FIELD: u32 = 2;
/// The first bit of the numbers.
const NUMBERS_AT: u32 = 16;

/// The first 8 bytes of a packed entry: the flags, the lengths and, if it fits, the rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Packed(u64);

impl Packed {
    /// Packs the numbers of an entry. `flags` are the five bits as they are stored. Also returns the rank, as
    /// one number with the sequence above the ordinal, if the word has no space for it. `None` if a number is
    /// too large for a packed entry.
    pub(super) fn new(
        flags: u16,
        key_length: u64,
        payload_length: u64,
        sequence: Sequence,
        ordinal: u32,
    ) -> Option<(Self, Option<u64>)> {
        let mut word = u64::from(PACKED | flags);
        // Stores the code of the narrowest width for `number`, and returns that width.
        let mut choose_width = |field: u32, number: u64| {
            let (code, width) = (0_u64..).zip(WIDTHS).find(|(_, width)| number >> width == 0)?;
            word |= code << (CODES_AT + field * CODE_BITS);
            Some(width)
        };
        let payload_at = NUMBERS_AT + choose_width(KEY_FIELD, key_length)?;
        let rank_at = payload_at + choose_width(PAYLOAD_FIELD, payload_length)?;
        let ordinal_width = choose_width(ORDINAL_FIELD, ordinal.into())?;
        // The sequence goes above the ordinal. Unlike a shift, the multiplication detects an overflow.
        let rank = sequence.0.checked_mul(1 << ordinal_width)? | u64::from(ordinal);
        word |= key_length << NUMBERS_AT | payload_length << payload_at;
        // The rank fits if the shift to its position drops only zeros.
        if rank.leading_zeros() >= rank_at {
            Some((Self(word | rank << rank_at), None))
        } else {
            Some((Self(word | WIDE), Some(rank)))
        }
    }

    /// The word at the beginning of a fixed part, if the entry is packed.
    #[inline]
    pub(super) fn of(fixed: &[u8]) -> Option<Self> {
        let word = u64_at(fixed, 0);
        let is_packed = word & u64::from(PACKED) != 0;
        is_packed.then_some(Self(word))
    }

    pub(super) fn encode(self) -> [u8; 8] {
        self.0.to_le_bytes()
    }

    /// The five flag bits as they are stored. Two of them have a special meaning in a packed entry.
    #[inline]
    pub(super) fn flags(self) -> u16 {
        (self.0 & FLAGS) as u16
    }

    /// The flags, with those two bits translated to the flags of an entry that is not packed.
    #[inline]
    pub(super) fn unpacked_flags(self) -> u16 {
        let mut flags = self.flags();
        // Each `^=` clears the packed flag and sets its counterpart.
        if flags & PACKED_REVISION != 0 {
            flags ^= PACKED_REVISION | REVISION;
        }
        // Without a payload, this bit marks a tombstone.
        if flags & PACKED_CODEC != 0 && self.payload_length() > 0 {
            flags ^= PACKED_CODEC | CODEC;
        }
        flags
    }

    /// The length of the rank after the fixed part: 0 or 8 bytes.
    #[inline]
    pub(super) fn rank_bytes(self) -> u64 {
        if self.0 & WIDE == 0 { 0 } else { 8 }
    }

    #[inline]
    pub(super) fn key_length(self) -> u64 {
        low_bits(self.0 >> NUMBERS_AT, self.width(KEY_FIELD))
    }

    #[inline]
    pub(super) fn payload_length(self) -> u64 {
        let payload_at = NUMBERS_AT + self.width(KEY_FIELD);
        low_bits(self.0 >> payload_at, self.width(PAYLOAD_FIELD))
    }

    /// The sequence of the entry's commit, and its ordinal. `read_wide_rank` must read the 8 bytes after the
    /// fixed part. It is called only if the rank is there.
    #[inline]
    pub(super) fn rank(self, read_wide_rank: impl FnOnce() -> Option<u64>) -> Option<(Sequence, u32)> {
        let rank_at = NUMBERS_AT + self.width(KEY_FIELD) + self.width(PAYLOAD_FIELD);
        let rank = if self.0 & WIDE == 0 { self.0 >> rank_at } else { read_wide_rank()? };
        let ordinal_width = self.width(ORDINAL_FIELD);
        let ordinal = u32::try_from(low_bits(rank, ordinal_width)).ok()?;
        Some((Sequence(rank >> ordinal_width), ordinal))
    }

    /// The width in bits of one of the three numbers.
    #[inline]
    fn width(self, field: u32) -> u32 {
        let code_at = CODES_AT + field * CODE_BITS;
        WIDTHS[(self.0 >> code_at & CODE_MASK) as usize]
    }
}

/// The lowest `width` bits.
#[inline]
fn low_bits(word: u64, width: u32) -> u64 {
    word & ((1 << width) - 1)
}

/// The parts of a header that only a packed entry has.
pub(super) struct Packing {
    pub(super) word: Packed,
    /// The rank, if the word has no space for it.
    pub(super) rank: Option<u64>,
    /// The key revision, if it has to be stored.
    pub(super) revision: Option<KeyRevision>,
}

impl EntryHeader<'_> {
    /// Whether the entry is a value of a user. Tombstones and system entries have no meaningful key revision.
    fn counts_versions(&self) -> bool {
        !self.is_tombstone() && !matches!(self.subject, Subject::System(_))
    }

    /// The key revision of a packed entry that stores none. A value is then the first version of its key,
    /// which its own commit `sequence` has created.
    #[inline]
    pub(super) fn implied_revision(&self, sequence: Sequence) -> KeyRevision {
        if self.counts_versions() { KeyRevision::first(sequence) } else { KeyRevision::UNKNOWN }
    }

    /// The packed form, if the entry has one. The entry must be moved, and any value must be an unchunked
    /// payload in the frame.
    #[inline]
    pub(super) fn packing(&self) -> Option<Packing> {
        let moved = self.moved?;
        // The packed form has no field for the time of the commit, and its sequence is never 0.
        if moved.time.is_some() || moved.sequence.0 == 0 {
            return None;
        }
        let payload_length = match self.place {
            Place::None => 0,
            Place::Inline { length, .. } | Place::Compressed { length, .. } => length,
            Place::External { .. } | Place::Linked(_) => return None,
        };
        if payload_length > CHUNKED_ABOVE {
            return None;
        }

        let revision = self.revision.unwrap_or(KeyRevision::UNKNOWN);
        let stores_revision = self.counts_versions() && revision != KeyRevision::first(moved.sequence);
        let mut flags = self.flags() & !MOVED;
        if stores_revision {
            flags |= PACKED_REVISION;
        }
        if flags & CODEC != 0 {
            flags ^= CODEC | PACKED_CODEC;
        }
        let key_length = self.bare_key().len() as u64;
        let (word, rank) = Packed::new(flags, key_length, payload_length, moved.sequence, moved.ordinal)?;
        Some(Packing { word, rank, revision: stores_revision.then_some(revision) })
    }
}
