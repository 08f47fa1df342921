//! The header of a frame (`docs/format.md` §5). A frame is the atomic unit of the log: a commit, a sync
//! marker, or another [`FrameKind`]. It has a header of 64 bytes and then a body.
//!
//! The header begins with two checksums: one of the header itself, and one of the body. The latter omits the
//! values, because each entry has a checksum of its value. Both are *salted*: they also cover the nonce of
//! the segment, the epoch, and the number and the offset of the frame. So stale bytes, or a copy of a frame
//! inside a value, cannot pass for a frame.
//!
//! Invariant: a header verifies only in the segment and at the offset where it was written.

use super::bytes::{put_at, u16_at, u32_at, u64_at};
use super::checksum::{Nonce, Salt};
use super::entry::Subject;
use super::identity::LogKind;
use super::{NUMBERS_END, UNIT};
use crate::likely::{likely_some, require};
use crate::numbers::{FrameNumber, Sequence, Timestamp};

pub(crate) const LENGTH: u64 = BYTES as u64;
/// The length of a header in bytes, as a length in memory.
pub(crate) const BYTES: usize = 64;
/// Flag: the entries of the frame record key revisions. No other flag may be set.
const KEY_REVISIONS: u8 = 1 << 1;
/// The value of the field in which a header records its own length.
const RECORDED_LENGTH: u16 = 64;

// The offsets of the fields in a header.
const HEADER_CHECKSUM_AT: usize = 0;
const BODY_CHECKSUM_AT: usize = 4;
const KIND_AT: usize = 8;
const FLAGS_AT: usize = 9;
const HEADER_LENGTH_AT: usize = 10;
const ENTRIES_AT: usize = 12;
const NUMBER_AT: usize = 16;
const SEQUENCE_AT: usize = 24;
const TIME_AT: usize = 32;
const DURABLE_WATERMARK_AT: usize = 40;
const BODY_LENGTH_AT: usize = 48;
const EPOCH_AT: usize = 56;
/// This field is reserved, and must be 0.
const GROUP_ID_AT: usize = 60;

/// The contents of a frame. A store and a record log use the same frames, but most kinds occur in only one of
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FrameKind {
    /// The entries of one commit.
    Commit,
    /// No contents: the header carries the durable watermark and the time.
    SyncMarker,
    /// A new retention watermark: the oldest commit of a store, or the oldest record, that stays readable.
    RetentionWatermark,
    /// The system entries of a commit that changes nothing else and has no sequence.
    Metadata,
    /// Numbered records of a record log.
    Records,
    /// Entries that compaction has moved.
    Moved,
    /// A truncation of a record log: the number of the first removed record.
    Truncate,
    /// Small records of a record log, each with its key.
    Small,
    /// The [dictionary](super::dictionary) of a compacted segment.
    Dictionary,
}

impl FrameKind {
    const ALL: [Self; 9] = [
        Self::Commit,
        Self::SyncMarker,
        Self::RetentionWatermark,
        Self::Metadata,
        Self::Records,
        Self::Moved,
        Self::Truncate,
        Self::Small,
        Self::Dictionary,
    ];

    /// Whether the body consists of entries.
    pub(crate) fn has_entries(self) -> bool {
        matches!(self, Self::Commit | Self::Metadata | Self::Moved | Self::Records | Self::Small)
    }

    /// Whether the body is a single number of 8 bytes.
    pub(crate) fn has_number(self) -> bool {
        matches!(self, Self::RetentionWatermark | Self::Truncate)
    }

    /// Whether such frames are valid in a log of this kind.
    pub(crate) fn belongs_in(self, log: LogKind) -> bool {
        match self {
            Self::SyncMarker | Self::RetentionWatermark => true,
            Self::Commit | Self::Metadata | Self::Moved | Self::Dictionary => log == LogKind::Commits,
            Self::Small | Self::Records | Self::Truncate => log == LogKind::Records,
        }
    }

    /// The byte that stands for this kind in a header.
    fn code(self) -> u8 {
        match self {
            Self::Commit => 1,
            Self::SyncMarker => 2,
            Self::RetentionWatermark => 3,
            Self::Metadata => 4,
            Self::Records => 5,
            Self::Moved => 6,
            Self::Truncate => 7,
            Self::Small => 8,
            Self::Dictionary => 9,
        }
    }

    fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

/// The header of a frame without its checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FrameHeader {
    pub(crate) kind: FrameKind,
    /// The number of entries in the body.
    pub(crate) entries: u32,
    /// Frames of all kinds are numbered consecutively. A compacted segment numbers its own frames from 1.
    pub(crate) number: FrameNumber,
    /// 0 unless the frame is a commit.
    pub(crate) sequence: Sequence,
    /// The store time when the frame was written.
    pub(crate) time: Timestamp,
    /// Every frame up to this one was durable when this frame was written.
    pub(crate) durable_watermark: FrameNumber,
    pub(crate) body_length: u64,
    /// Identifies the writable open that wrote the frame. Each such open increments the epoch, which is never
    /// 0.
    pub(crate) epoch: u32,
    /// Whether the entries record key revisions. An entry without one is then the first version of its key.
    /// Set for commits only.
    pub(crate) records_revisions: bool,
}

/// The rank that orders the versions of a key, for an entry in the frame with this `number` and `sequence`.
/// The rank is the sequence of the commit. A system entry uses the frame number, because its frame may have
/// no sequence.
pub(crate) fn rank_in(number: FrameNumber, sequence: Sequence, subject: Subject<'_>) -> Sequence {
    match subject {
        Subject::System(_) => Sequence(number.0),
        Subject::Key(_) | Subject::Hash(_) | Subject::Named(_) | Subject::NamedHash(..) => sequence,
    }
}

impl FrameHeader {
    /// The rank that orders the versions of a key, for an entry of this frame; see [`rank_in`].
    pub(crate) fn rank_of(&self, subject: Subject<'_>) -> Sequence {
        rank_in(self.number, self.sequence, subject)
    }

    /// The length of the whole frame in bytes.
    pub(crate) fn frame_length(&self) -> u64 {
        LENGTH + self.body_length
    }

    /// The salt of this frame at `offset` of a segment.
    pub(crate) fn salt(&self, nonce: Nonce, offset: u64) -> Salt {
        Salt { nonce, epoch: self.epoch, number: self.number, offset }
    }

    /// Writes the header at the start of `bytes`, for a frame at `offset` of the segment with `nonce`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn encode(&self, bytes: &mut [u8], body_checksum: u32, nonce: Nonce, offset: u64) {
        let bytes: &mut [u8; BYTES] = bytes.first_chunk_mut().expect("the header fits");
        put_at(bytes, BODY_CHECKSUM_AT, &body_checksum.to_le_bytes());
        bytes[KIND_AT] = self.kind.code();
        bytes[FLAGS_AT] = if self.records_revisions { KEY_REVISIONS } else { 0 };
        put_at(bytes, HEADER_LENGTH_AT, &RECORDED_LENGTH.to_le_bytes());
        put_at(bytes, ENTRIES_AT, &self.entries.to_le_bytes());
        put_at(bytes, NUMBER_AT, &self.number.0.to_le_bytes());
        put_at(bytes, SEQUENCE_AT, &self.sequence.0.to_le_bytes());
        put_at(bytes, TIME_AT, &self.time.0.to_le_bytes());
        put_at(bytes, DURABLE_WATERMARK_AT, &self.durable_watermark.0.to_le_bytes());
        put_at(bytes, BODY_LENGTH_AT, &self.body_length.to_le_bytes());
        put_at(bytes, EPOCH_AT, &self.epoch.to_le_bytes());
        put_at(bytes, GROUP_ID_AT, &0u32.to_le_bytes());

        // The checksum of the header covers all other fields.
        let covered = bytes[BODY_CHECKSUM_AT..].first_chunk().expect("it was just written");
        let header_checksum = self.salt(nonce, offset).sum_of_header(covered);
        put_at(bytes, HEADER_CHECKSUM_AT, &header_checksum.to_le_bytes());
    }

    /// Decodes the header at `offset` of a segment, and returns it with the checksum of the body. Returns
    /// `None` if a field is invalid or the checksum of the header fails.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn decode(bytes: &[u8], nonce: Nonce, offset: u64) -> Option<(Self, u32)> {
        // The fields come first, because the salt needs the epoch and the frame number.
        let header = Self::decode_verified(bytes)?;
        let covered = bytes[BODY_CHECKSUM_AT..].first_chunk()?;
        if header.salt(nonce, offset).sum_of_header(covered) != u32_at(bytes, HEADER_CHECKSUM_AT) {
            return None;
        }
        Some((header, u32_at(bytes, BODY_CHECKSUM_AT)))
    }

    /// Decodes a header without computing its checksum; `None` if a field is invalid. This function verifies
    /// no checksum despite its name: the caller has verified this header before, or does so next, as `decode`
    /// does.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn decode_verified(bytes: &[u8]) -> Option<Self> {
        require!(bytes.len() as u64 >= LENGTH);
        let kind = likely_some!(FrameKind::from_code(bytes[KIND_AT]));
        let header = Self {
            kind,
            entries: u32_at(bytes, ENTRIES_AT),
            number: FrameNumber(u64_at(bytes, NUMBER_AT)),
            sequence: Sequence(u64_at(bytes, SEQUENCE_AT)),
            time: Timestamp(u64_at(bytes, TIME_AT)),
            durable_watermark: FrameNumber(u64_at(bytes, DURABLE_WATERMARK_AT)),
            body_length: u64_at(bytes, BODY_LENGTH_AT),
            epoch: u32_at(bytes, EPOCH_AT),
            records_revisions: bytes[FLAGS_AT] == KEY_REVISIONS,
        };

        // A search for frames tries every eighth byte. These checks reject most such places without a
        // checksum.
        let has_valid_flags = bytes[FLAGS_AT] == 0 || (header.records_revisions && kind == FrameKind::Commit);
        require!(has_valid_flags);
        require!(u16_at(bytes, HEADER_LENGTH_AT) == RECORDED_LENGTH && u32_at(bytes, GROUP_ID_AT) == 0);
        require!(header.has_valid_numbers());
        Some(header)
    }

    /// Whether a writer could have produced the numbers of this header.
    #[inline]
    fn has_valid_numbers(&self) -> bool {
        let has_sequence = self.sequence.0 != 0;
        self.epoch != 0
            && self.body_length.is_multiple_of(UNIT)
            && self.durable_watermark < self.number
            && has_sequence == (self.kind == FrameKind::Commit)
            && [self.number.0, self.sequence.0, self.body_length].iter().all(|&number| number < NUMBERS_END)
    }
}

#[cfg(test)]
mod tests {
    use super::{FrameHeader, FrameKind};
    use crate::numbers::{FrameNumber, Sequence, Timestamp};

    const BODY_CHECKSUM: u32 = 42;
    const NONCE: [u8; 16] = [1; 16];
    const OFFSET: u64 = 256;

    fn sample() -> FrameHeader {
        FrameHeader {
            kind: FrameKind::Commit,
            entries: 3,
            number: FrameNumber(10),
            sequence: Sequence(8),
            time: Timestamp(77),
            durable_watermark: FrameNumber(9),
            body_length: 128,
            epoch: 2,
            records_revisions: true,
        }
    }

    #[test]
    fn f03_every_flipped_bit_is_noticed() {
        let mut good = [0; 64];
        sample().encode(&mut good, BODY_CHECKSUM, NONCE, OFFSET);
        assert_eq!(FrameHeader::decode(&good, NONCE, OFFSET), Some((sample(), BODY_CHECKSUM)));
        for bit in 0..good.len() * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(FrameHeader::decode(&bad, NONCE, OFFSET), None, "bit {bit}");
        }
    }

    #[test]
    fn a_frame_verifies_only_where_it_was_written() {
        let mut good = [0; 64];
        sample().encode(&mut good, BODY_CHECKSUM, NONCE, OFFSET);
        assert_eq!(FrameHeader::decode(&good, [2; 16], OFFSET), None, "another segment");
        assert_eq!(FrameHeader::decode(&good, NONCE, OFFSET + 8), None, "another offset");
        assert_eq!(FrameHeader::decode(&[0; 64], NONCE, OFFSET), None, "zeros");
    }
}
