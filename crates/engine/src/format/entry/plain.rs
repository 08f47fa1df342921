//! The fast decoder and encoder for the most common entries.
//!
//! Invariant: it accepts only plain entries, and returns the same layout as the general decoder.

use super::packed::Packed;
use super::{FIXED, KeyRevision, Layout, MOVED, MOVED_BYTES, PACKED_CODEC, PACKED_REVISION, REVISION};
use crate::format::bytes::{put_at, u16_at, u32_at};
use crate::format::{CHUNKED_ABOVE, NUMBERS_END, UNIT, align_up};
use crate::numbers::Sequence;

/// The offsets of the parts of a plain entry in its segment. Nearly every entry is plain: a value in one
/// piece under a user key, without a deadline. A packed one may be compressed. This decoder exists for speed;
/// `EntryHead::decode` returns the same facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plain {
    pub(crate) key: u64,
    pub(crate) key_length: u64,
    pub(crate) payload: u64,
    pub(crate) payload_length: u64,
    pub(crate) checksum: u32,
    pub(crate) is_compressed: bool,
    commit: Commit,
    /// The offset of the key revision, if the entry records it.
    pub(crate) revision: Option<u64>,
}

/// Where a plain entry records its commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Commit {
    /// Nowhere: the entry is in the frame of its commit.
    Frame,
    /// After the fixed part.
    Field,
    Packed(Packed),
}

impl Plain {
    /// How many bytes [`Plain::decode`] needs.
    pub(crate) const BYTES: u64 = FIXED as u64;

    /// The layout of the entry at `start` of its segment, if the entry is plain.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn decode(fixed: &[u8], start: u64, alignment: u64) -> Option<Self> {
        let fixed = fixed.first_chunk::<FIXED>()?;
        let flags = u16_at(fixed, 0);
        let mut key_length = u64::from(u16_at(fixed, 2));
        let mut payload_length = u64::from(u32_at(fixed, 4));
        let mut is_compressed = false;
        let optional = start + FIXED as u64;
        let (key, commit, revision) = match flags {
            0 => (optional, Commit::Frame, None),
            REVISION => (optional + KeyRevision::BYTES, Commit::Frame, Some(optional)),
            MOVED => {
                (optional + MOVED_BYTES, Commit::Field, Some(optional + MOVED_BYTES - KeyRevision::BYTES))
            }
            _ => {
                let word = Packed::of(fixed)?;
                (key_length, payload_length) = (word.key_length(), word.payload_length());
                let behind = optional + word.rank_bytes();
                match word.flags() {
                    0 => (behind, Commit::Packed(word), None),
                    PACKED_REVISION => (behind + KeyRevision::BYTES, Commit::Packed(word), Some(behind)),
                    flags if flags & !PACKED_REVISION == PACKED_CODEC && payload_length > 0 => {
                        is_compressed = true;
                        let revision = (flags != PACKED_CODEC).then_some(behind);
                        let codec = behind + revision.map_or(0, |_| KeyRevision::BYTES);
                        (codec + 2, Commit::Packed(word), revision)
                    }
                    _ => return None,
                }
            }
        };
        if payload_length > CHUNKED_ABOVE {
            return None;
        }
        let payload = align_up(key + key_length, if payload_length == 0 { UNIT } else { alignment });
        Some(Self {
            key,
            key_length,
            payload,
            payload_length,
            checksum: u32_at(fixed, 8),
            is_compressed,
            commit,
            revision,
        })
    }

    /// Whether compaction has moved the entry here. Without a recorded key revision it is then the first
    /// version of its key.
    #[inline]
    pub(crate) fn is_moved(&self) -> bool {
        self.commit != Commit::Frame
    }

    /// The commit of a moved entry, if it is valid. `behind` reads the word after the fixed part.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn sequence(&self, behind: impl FnOnce() -> Option<u64>) -> Option<Sequence> {
        let sequence = match self.commit {
            Commit::Frame => return None,
            Commit::Field => Sequence(behind()?),
            Commit::Packed(word) => word.rank(behind)?.0,
        };
        (sequence.0 < NUMBERS_END).then_some(sequence)
    }

    /// The same, but only if there are no optional fields, which could contradict each other. This is the
    /// first version of a key.
    #[inline]
    pub(crate) fn decode_first(fixed: &[u8], start: u64, alignment: u64) -> Option<Self> {
        Self::decode(fixed, start, alignment).filter(|plain| plain.revision.is_none() && !plain.is_moved())
    }

    /// The general layout of this entry, which starts at `start`.
    #[inline]
    pub(crate) fn layout(&self, start: u64) -> Layout {
        let Self { payload, payload_length, .. } = *self;
        Layout { start, payload, payload_length, table: None, end: self.end() }
    }

    /// Encodes everything before the key, for an entry that was not moved and has these lengths. Returns its
    /// layout.
    #[inline]
    pub(crate) fn encode(
        (start, alignment): (u64, u64),
        revision: Option<KeyRevision>,
        (key_length, payload_length, checksum): (u16, u32, u32),
        buffer: &mut Vec<u8>,
    ) -> Self {
        let mut fixed = [0; FIXED];
        put_at(&mut fixed, 0, &(if revision.is_some() { REVISION } else { 0 }).to_le_bytes());
        put_at(&mut fixed, 2, &key_length.to_le_bytes());
        put_at(&mut fixed, 4, &payload_length.to_le_bytes());
        put_at(&mut fixed, 8, &checksum.to_le_bytes());
        let plain = Self::decode(&fixed, start, alignment).expect("it was made one");
        buffer.reserve(usize::try_from(plain.end() - start).expect("it fits a buffer"));
        buffer.extend_from_slice(&fixed);
        if let Some(revision) = revision {
            buffer.extend_from_slice(&revision.encode());
        }
        plain
    }

    /// The end of the value, without padding.
    #[inline]
    pub(crate) fn payload_end(&self) -> u64 {
        self.payload + self.payload_length
    }

    /// The end of the entry.
    #[inline]
    pub(crate) fn end(&self) -> u64 {
        align_up(self.payload_end(), UNIT)
    }
}
