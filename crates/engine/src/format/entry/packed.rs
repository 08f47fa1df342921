//! The first word of a packed entry (`docs/format.md` §6).
//!
//! A moved entry has to record its *rank*: the sequence of its commit, and its number within that commit.
//! Most lengths are short, so the rank fits into the bits that the lengths leave free, and the entry is as
//! long as it was in the log.
//!
//! | bits | contents |
//! | --- | --- |
//! | 0-4 | the flags |
//! | 5-13 | three codes: the widths of the key length, the payload length and the number within the commit |
//! | 14 | set if the rank follows the fixed part |
//! | 15 | set in every packed entry |
//! | 16-63 | the key length, the payload length, and the rank if it fits |
//!
//! Keys of 16 bytes with values of 100, in batches of 1,000, leave enough bits for 67 million commits.
//!
//! Invariant: each number takes the narrowest width that holds it, so an entry has one packed form.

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
/// The index of the code for each number.
const KEY_FIELD: u32 = 0;
const PAYLOAD_FIELD: u32 = 1;
const ORDINAL_FIELD: u32 = 2;
/// The first bit of the numbers.
const NUMBERS_AT: u32 = 16;

/// The word with the flags, the lengths and, if it fits, the rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Packed(u64);

impl Packed {
    /// Packs the numbers of an entry. Also returns the rank if the word has no space for it. `None` if a
    /// number is too large for a packed entry.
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
        let rank = sequence.0.checked_mul(1 << ordinal_width)? | u64::from(ordinal);
        word |= key_length << NUMBERS_AT | payload_length << payload_at;
        Some(if rank.leading_zeros() >= rank_at {
            (Self(word | rank << rank_at), None)
        } else {
            (Self(word | WIDE), Some(rank))
        })
    }

    /// The word at the beginning of a fixed part, if the entry is packed.
    #[inline]
    pub(super) fn of(fixed: &[u8]) -> Option<Self> {
        Some(Self(u64_at(fixed, 0))).filter(|word| word.0 & u64::from(PACKED) != 0)
    }

    pub(super) fn encode(self) -> [u8; 8] {
        self.0.to_le_bytes()
    }

    #[inline]
    pub(super) fn flags(self) -> u16 {
        (self.0 & FLAGS) as u16
    }

    /// The length of the rank after the fixed part: 0 or 8 bytes.
    #[inline]
    pub(super) fn rank_bytes(self) -> u64 {
        if self.0 & WIDE == 0 { 0 } else { 8 }
    }

    #[inline]
    pub(super) fn key_length(self) -> u64 {
        low(self.0 >> NUMBERS_AT, self.width(KEY_FIELD))
    }

    #[inline]
    pub(super) fn payload_length(self) -> u64 {
        low(self.0 >> (NUMBERS_AT + self.width(KEY_FIELD)), self.width(PAYLOAD_FIELD))
    }

    /// The sequence of the entry's commit, and its number there. `behind` reads the word after the fixed
    /// part.
    #[inline]
    pub(super) fn rank(self, behind: impl FnOnce() -> Option<u64>) -> Option<(Sequence, u32)> {
        let rank_at = NUMBERS_AT + self.width(KEY_FIELD) + self.width(PAYLOAD_FIELD);
        let rank = if self.0 & WIDE == 0 { self.0 >> rank_at } else { behind()? };
        let ordinal_width = self.width(ORDINAL_FIELD);
        let ordinal = u32::try_from(low(rank, ordinal_width)).ok()?;
        Some((Sequence(rank >> ordinal_width), ordinal))
    }

    #[inline]
    fn width(self, field: u32) -> u32 {
        WIDTHS[(self.0 >> (CODES_AT + field * CODE_BITS) & 7) as usize]
    }
}

/// The lowest `width` bits.
#[inline]
fn low(word: u64, width: u32) -> u64 {
    word & ((1 << width) - 1)
}
