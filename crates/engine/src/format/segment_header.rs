//! The header of a segment file (`docs/format.md` §4). Segments are the files that hold the data of a store.
//!
//! The catalog repeats most fields of each header. If both copies of the catalog are lost, the headers still
//! identify the segments and their order.
//!
//! Invariant: every number in a header that decodes is below `NUMBERS_END`, so that a sum of a few of them
//! cannot overflow.

use super::bytes::{array_at, is_zero, put_at, u32_at, u64_at};
use super::checksum::{self, Nonce};
use super::{CHUNK_BYTES, NUMBERS_END, UNIT, VERSION, align_up, magic};
use crate::numbers::{FrameNumber, LogOffset, SegmentId};

/// The length of the header in bytes. The first frame, or the value of a stream, follows it.
pub(crate) const LENGTH: u64 = BYTES as u64;
/// The length of the header in bytes, as a length in memory.
pub(crate) const BYTES: usize = 128;
const MAGIC: [u8; 16] = magic(b"SEGM");

// The offsets of the fields that follow the magic.
const VERSION_AT: usize = 16;
const KIND_AT: usize = 20;
const ID_AT: usize = 24;
const NONCE_AT: usize = 32;
const STORE_ID_AT: usize = 48;
const BASE_AT: usize = 64;
const FIRST_FRAME_AT: usize = 72;
const ZEROS_AT: usize = 80;
/// The checksum covers all bytes before it.
const CHECKSUM_AT: usize = 124;

/// The contents of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SegmentKind {
    /// Frames in the order in which they were written.
    Log,
    /// A single value.
    Stream,
    /// Entries in key order, which compaction has moved from log segments.
    Compacted,
    /// A hard link to a segment of a record log, whose records hold values of the store. Only the catalog and
    /// the file name say `Linked`, because the record log wrote the header.
    Linked,
}

impl SegmentKind {
    pub(crate) const ALL: [Self; 4] = [Self::Log, Self::Stream, Self::Compacted, Self::Linked];

    /// Whether the segment holds frames of the store. The other kinds hold only values.
    pub(crate) fn has_frames(self) -> bool {
        matches!(self, Self::Log | Self::Compacted)
    }

    /// The extension of the file name.
    pub(crate) fn extension(self) -> &'static str {
        match self {
            Self::Log => "log",
            Self::Stream => "stream",
            Self::Compacted => "compacted",
            Self::Linked => "linked",
        }
    }

    /// The byte that stands for this kind in a header and in the catalog.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Log => 1,
            Self::Stream => 2,
            Self::Compacted => 3,
            Self::Linked => 4,
        }
    }

    pub(crate) fn from_code(code: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.code() == code)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SegmentHeader {
    pub(crate) kind: SegmentKind,
    pub(crate) id: SegmentId,
    /// A random value that goes into the checksum of each frame, so that a frame verifies in no other
    /// segment.
    pub(crate) nonce: Nonce,
    pub(crate) store_id: [u8; 16],
    /// The offset of the segment's first byte in the log as a whole.
    pub(crate) base: LogOffset,
    pub(crate) first_frame: FrameNumber,
}

impl SegmentHeader {
    pub(crate) fn encode(&self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        put_at(&mut bytes, 0, &MAGIC);
        put_at(&mut bytes, VERSION_AT, &VERSION.to_le_bytes());
        bytes[KIND_AT] = self.kind.code();
        put_at(&mut bytes, ID_AT, &self.id.0.to_le_bytes());
        put_at(&mut bytes, NONCE_AT, &self.nonce);
        put_at(&mut bytes, STORE_ID_AT, &self.store_id);
        put_at(&mut bytes, BASE_AT, &self.base.0.to_le_bytes());
        put_at(&mut bytes, FIRST_FRAME_AT, &self.first_frame.0.to_le_bytes());
        let sum = checksum::plain(&bytes[..CHECKSUM_AT]);
        put_at(&mut bytes, CHECKSUM_AT, &sum.to_le_bytes());
        bytes
    }

    /// Decodes a header; `None` if the bytes are not a valid one.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < BYTES {
            return None;
        }
        let is_known_format = bytes[..MAGIC.len()] == MAGIC && u32_at(bytes, VERSION_AT) == VERSION;
        if !is_known_format || checksum::plain(&bytes[..CHECKSUM_AT]) != u32_at(bytes, CHECKSUM_AT) {
            return None;
        }
        let has_zero_padding = is_zero(&bytes[KIND_AT + 1..ID_AT]) && is_zero(&bytes[ZEROS_AT..CHECKSUM_AT]);
        if !has_zero_padding {
            return None;
        }
        let header = Self {
            kind: SegmentKind::from_code(bytes[KIND_AT])?,
            id: SegmentId(u64_at(bytes, ID_AT)),
            nonce: array_at(bytes, NONCE_AT),
            store_id: array_at(bytes, STORE_ID_AT),
            base: LogOffset(u64_at(bytes, BASE_AT)),
            first_frame: FrameNumber(u64_at(bytes, FIRST_FRAME_AT)),
        };
        let numbers = [header.id.0, header.base.0, header.first_frame.0];
        numbers.iter().all(|&number| number < NUMBERS_END).then_some(header)
    }
}

/// The file length of a stream segment with a value of `payload` bytes.
pub(crate) fn stream_file_length(payload: u64) -> u64 {
    let padded_value_end = align_up(LENGTH + payload, UNIT);
    // A checksum of 4 bytes for each chunk of the value follows.
    padded_value_end + 4 * payload.div_ceil(CHUNK_BYTES)
}

#[cfg(test)]
mod tests {
    use super::{SegmentHeader, SegmentKind};
    use crate::numbers::{FrameNumber, LogOffset, SegmentId};

    #[test]
    fn f04_every_flipped_bit_is_noticed() {
        let header = SegmentHeader {
            kind: SegmentKind::Log,
            id: SegmentId(7),
            nonce: [8; 16],
            store_id: [9; 16],
            base: LogOffset(1 << 40),
            first_frame: FrameNumber(11),
        };
        let good = header.encode();
        assert_eq!(SegmentHeader::decode(&good), Some(header));
        assert_eq!(SegmentHeader::decode(&good[..127]), None, "one byte short");
        for bit in 0..good.len() * 8 {
            let mut bad = good;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(SegmentHeader::decode(&bad), None, "bit {bit}");
        }
    }

    /// If both catalogs are lost, segments are found by their headers. A header that claimed to begin at the
    /// greatest log offset once made the sum of base and length overflow. Found by fuzzing.
    #[test]
    fn f03_a_header_with_a_number_that_no_store_reaches_is_none() {
        let sound = SegmentHeader {
            kind: SegmentKind::Log,
            id: SegmentId(7),
            nonce: [8; 16],
            store_id: [9; 16],
            base: LogOffset(1 << 40),
            first_frame: FrameNumber(11),
        };
        // `1 << 62` is `NUMBERS_END`, the first number that is too large.
        for header in [
            SegmentHeader { id: SegmentId(1 << 62), ..sound },
            SegmentHeader { base: LogOffset(u64::MAX), ..sound },
            SegmentHeader { first_frame: FrameNumber(1 << 62), ..sound },
        ] {
            assert_eq!(SegmentHeader::decode(&header.encode()), None, "{header:?}");
        }
    }
}
