//! The dictionary of a compacted segment (`docs/format.md` §5). The first and the last frame each hold a copy.
//!
//! Invariant: all entries lie between the copies. So one stretch of damage costs only the entries that it touches.

use super::catalog::SegmentRecord;
use super::checksum::{Nonce, finish_salted};
use super::frame::{self, FrameHeader, FrameKind};
use super::segment_header::{self, SegmentKind};

/// The length of a dictionary.
pub(crate) const BYTES: usize = COPY_BYTES - frame::BYTES;
/// A header and a dictionary. The first copy ends with a page.
pub(crate) const COPY_BYTES: usize = (16 << 10) - segment_header::BYTES;
pub(crate) const COPY_LENGTH: u64 = COPY_BYTES as u64;
/// The length of both copies.
pub(crate) const LENGTH: u64 = 2 * COPY_LENGTH;
/// The offset of the first copy.
pub(crate) const START: u64 = segment_header::LENGTH;
/// The value of [`SegmentRecord::payload_length`] for [`Placement::AtBothEnds`].
pub(crate) const RECORDED_LENGTH: u64 = 2 * BYTES as u64;

pub(crate) const ONE_IS_DAMAGED: &str =
    "one of the two copies of the dictionary is damaged; no data is lost, and `compact` replaces it";
pub(crate) const BOTH_ARE_DAMAGED: &str =
    "both copies of the dictionary are damaged, so the values that use it cannot be read";

/// Where a segment has the two copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    AtBothEnds,
    /// Both in the first frame, as version 0.1.1 wrote them.
    Adjacent,
}

/// The position of one copy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) offset: u64,
    /// The offset of its frame, which is part of the salt.
    pub(crate) frame: u64,
}

impl Placement {
    pub(crate) const ALL: [Self; 2] = [Self::AtBothEnds, Self::Adjacent];

    /// The placement that these fields of a [`SegmentRecord`] describe; `None` without a dictionary.
    pub(crate) fn recorded(kind: SegmentKind, payload_length: u64) -> Option<Self> {
        match (kind, payload_length) {
            (SegmentKind::Compacted, RECORDED_LENGTH) => Some(Self::AtBothEnds),
            (SegmentKind::Compacted, 1..) => Some(Self::Adjacent),
            _ => None,
        }
    }

    pub(crate) fn of_record(record: &SegmentRecord) -> Option<Self> {
        Self::recorded(record.kind, record.payload_length)
    }

    /// `None` unless this is a valid header of a dictionary.
    pub(crate) fn of_frame(header: &FrameHeader) -> Option<Self> {
        if header.kind != FrameKind::Dictionary || header.entries != 0 {
            return None;
        }
        Self::ALL.into_iter().find(|placement| placement.frame_length() == header.frame_length())
    }

    pub(crate) fn frame_length(self) -> u64 {
        match self {
            Self::AtBothEnds => COPY_LENGTH,
            Self::Adjacent => (32 << 10) - START,
        }
    }

    /// The copies in a segment of this length. In a file that was cut short, they may lie beyond its end.
    pub(crate) fn copies(self, end: u64) -> [Position; 2] {
        let last = end.saturating_sub(COPY_LENGTH).max(START + COPY_LENGTH);
        let second = match self {
            Self::AtBothEnds => Position { offset: last, frame: last },
            Self::Adjacent => Position { offset: START + COPY_LENGTH, frame: START },
        };
        [Position { offset: START, frame: START }, second]
    }
}

impl Position {
    /// The dictionary at the beginning of `bytes`, if it is valid.
    pub(crate) fn decode(self, bytes: &[u8], nonce: Nonce) -> Option<&[u8]> {
        let dictionary = bytes.get(frame::BYTES..COPY_BYTES)?;
        let (header, expected) = FrameHeader::decode(bytes, nonce, self.frame)?;
        (header.kind == FrameKind::Dictionary && checksum(&header, dictionary, nonce, self.frame) == expected)
            .then_some(dictionary)
    }
}

/// The frame of a copy at `offset`. `header` gives its number, time and epoch.
pub(crate) fn encode(header: FrameHeader, dictionary: &[u8], nonce: Nonce, offset: u64) -> Vec<u8> {
    let header = FrameHeader { kind: FrameKind::Dictionary, body_length: BYTES as u64, ..header };
    let mut bytes = vec![0; COPY_BYTES];
    header.encode(&mut bytes, checksum(&header, dictionary, nonce, offset), nonce, offset);
    bytes[frame::BYTES..].copy_from_slice(dictionary);
    bytes
}

fn checksum(header: &FrameHeader, dictionary: &[u8], nonce: Nonce, offset: u64) -> u32 {
    let mut hasher = header.salt(nonce, offset).hasher();
    hasher.update(dictionary);
    finish_salted(hasher)
}
