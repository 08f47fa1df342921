//! The compression dictionary of a compacted segment (`docs/format.md` §5): where it is, and how it is
//! encoded.
//!
//! The compressed values of the segment may refer to its dictionary, and cannot be read without it. So the
//! segment stores it twice. A *copy* is a frame header followed by the dictionary. There are two placements:
//!
//! ```text
//! AtBothEnds   segment header | copy | frames with entries | copy
//! Adjacent     segment header | copy, copy, padding | frames with entries
//! ```
//!
//! Invariant: with `AtBothEnds`, which new segments use, all entries lie between the copies. So one stretch
//! of damage costs only the entries that it touches.

use super::catalog::SegmentDescription;
use super::checksum::{Nonce, finish_salted};
use super::frame::{self, FrameHeader, FrameKind};
use super::segment_header::{self, SegmentKind};

/// The length of a dictionary.
pub(crate) const BYTES: usize = COPY_BYTES - frame::BYTES;
/// The length of a copy. It is chosen so that the first copy ends at 16 KiB, on a page boundary.
pub(crate) const COPY_BYTES: usize = (16 << 10) - segment_header::BYTES;
/// [`COPY_BYTES`] in the type of file offsets.
pub(crate) const COPY_LENGTH: u64 = COPY_BYTES as u64;
/// The length of both copies.
pub(crate) const LENGTH: u64 = 2 * COPY_LENGTH;
/// The offset of the first copy.
pub(crate) const START: u64 = segment_header::LENGTH;
/// The catalog records the placement in [`SegmentDescription::payload_length`]. This value means
/// [`Placement::AtBothEnds`], 0 means no dictionary, and any other value means [`Placement::Adjacent`].
pub(crate) const RECORDED_LENGTH: u64 = 2 * BYTES as u64;

pub(crate) const ONE_IS_DAMAGED: &str =
    "one of the two copies of the dictionary is damaged; no data is lost, and `compact` replaces it";
pub(crate) const BOTH_ARE_DAMAGED: &str =
    "both copies of the dictionary are damaged, so the values that use it cannot be read";

/// Where a segment has the two copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    /// The first and the last frame of the segment are one copy each.
    AtBothEnds,
    /// The first frame contains both copies, which are identical, and ends at 32 KiB. Version 0.1.1 writes
    /// this.
    Adjacent,
}

/// The position of one copy.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Position {
    pub(crate) offset: u64,
    /// The offset of the frame that contains the copy. The checksums of the copy are salted with it.
    pub(crate) frame: u64,
}

impl Placement {
    pub(crate) const ALL: [Self; 2] = [Self::AtBothEnds, Self::Adjacent];

    /// The placement that these fields of a [`SegmentDescription`] describe; `None` without a dictionary.
    pub(crate) fn recorded(kind: SegmentKind, payload_length: u64) -> Option<Self> {
        match (kind, payload_length) {
            (SegmentKind::Compacted, RECORDED_LENGTH) => Some(Self::AtBothEnds),
            (SegmentKind::Compacted, 1..) => Some(Self::Adjacent),
            _ => None,
        }
    }

    pub(crate) fn of_segment(description: &SegmentDescription) -> Option<Self> {
        Self::recorded(description.kind, description.payload_length)
    }

    /// The placement that the length of a dictionary frame implies; `None` if `header` is not a valid header
    /// of such a frame.
    pub(crate) fn of_frame(header: &FrameHeader) -> Option<Self> {
        if header.kind != FrameKind::Dictionary || header.entries != 0 {
            return None;
        }
        Self::ALL.into_iter().find(|placement| placement.frame_length() == header.frame_length())
    }

    /// The length of a dictionary frame, with its header.
    pub(crate) fn frame_length(self) -> u64 {
        match self {
            Self::AtBothEnds => COPY_LENGTH,
            Self::Adjacent => (32 << 10) - START,
        }
    }

    /// The two copies in a segment of `segment_length` bytes. In a file that was cut short, they may lie
    /// beyond its end.
    pub(crate) fn copies(self, segment_length: u64) -> [Position; 2] {
        let end_of_first = START + COPY_LENGTH;
        let second = match self {
            Self::AtBothEnds => {
                // Even in a short file, the second copy does not overlap the first.
                let offset = segment_length.saturating_sub(COPY_LENGTH).max(end_of_first);
                Position { offset, frame: offset }
            }
            Self::Adjacent => Position { offset: end_of_first, frame: START },
        };
        [Position { offset: START, frame: START }, second]
    }
}

impl Position {
    /// Verifies the copy at this position, and returns its dictionary if it is valid. `bytes` begin with the
    /// copy, and `nonce` is that of the segment.
    pub(crate) fn decode(self, bytes: &[u8], nonce: Nonce) -> Option<&[u8]> {
        let dictionary = bytes.get(frame::BYTES..COPY_BYTES)?;
        let (header, stored_checksum) = FrameHeader::decode(bytes, nonce, self.frame)?;
        if header.kind != FrameKind::Dictionary {
            return None;
        }
        let is_intact = body_checksum(&header, dictionary, nonce, self.frame) == stored_checksum;
        is_intact.then_some(dictionary)
    }
}

/// Encodes the frame of a copy that will be written at `offset`. `template` gives its number, time and epoch.
pub(crate) fn encode(template: FrameHeader, dictionary: &[u8], nonce: Nonce, offset: u64) -> Vec<u8> {
    let header = FrameHeader { kind: FrameKind::Dictionary, body_length: BYTES as u64, ..template };
    let mut bytes = vec![0; COPY_BYTES];
    header.encode(&mut bytes, body_checksum(&header, dictionary, nonce, offset), nonce, offset);
    bytes[frame::BYTES..].copy_from_slice(dictionary);
    bytes
}

/// The checksum of the dictionary, salted with the position of its frame.
fn body_checksum(header: &FrameHeader, dictionary: &[u8], nonce: Nonce, offset: u64) -> u32 {
    let mut hasher = header.salt(nonce, offset).hasher();
    hasher.update(dictionary);
    finish_salted(hasher)
}
