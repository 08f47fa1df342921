//! The dictionary of a compacted segment (`docs/format.md` §5). It is the first frame, and holds two copies of its own
//! header and of the dictionary.
//!
//! Invariant: a copy shares no page with the other copy or with an entry. So one damaged page costs no data.

use super::bytes::is_zero;
use super::checksum::{Nonce, finish_salted};
use super::frame::{self, FrameHeader, FrameKind};
use super::segment_header;

/// The length of a dictionary.
pub(crate) const BYTES: usize = COPY_BYTES - frame::BYTES;
/// A header and a dictionary.
const COPY_BYTES: usize = (16 << 10) - segment_header::BYTES;
/// Both copies, and zeros up to the end of the page.
const FRAME_BYTES: usize = (32 << 10) - segment_header::BYTES;
pub(crate) const FRAME_LENGTH: u64 = FRAME_BYTES as u64;
/// The offsets of the two copies in the segment.
pub(crate) const START: u64 = segment_header::LENGTH;
pub(crate) const SECOND_START: u64 = START + COPY_BYTES as u64;

/// The whole frame. `header` gives its number, time and epoch.
pub(crate) fn encode(header: FrameHeader, dictionary: &[u8], nonce: Nonce) -> Vec<u8> {
    let header =
        FrameHeader { kind: FrameKind::Dictionary, body_length: FRAME_LENGTH - frame::LENGTH, ..header };
    let mut bytes = vec![0; FRAME_BYTES];
    for copy in bytes.chunks_exact_mut(COPY_BYTES) {
        header.encode(copy, checksum(&header, dictionary, nonce), nonce, START);
        copy[frame::BYTES..].copy_from_slice(dictionary);
    }
    bytes
}

/// The dictionary in a frame, if one of its copies is valid.
pub(crate) fn decode(frame: &[u8], nonce: Nonce) -> Option<&[u8]> {
    decode_copy(frame, 0, nonce).or_else(|| decode_copy(frame, 1, nonce))
}

/// The offset and the description of any damage in a frame.
pub(crate) fn damage(frame: &[u8], nonce: Nonce) -> Option<(u64, &'static str)> {
    const ONE: &str =
        "one of the two copies of the dictionary is damaged; no data is lost, and `compact` replaces it";
    const BOTH: &str = "both copies of the dictionary are damaged, so the values that use it cannot be read";
    match [0, 1].map(|number| decode_copy(frame, number, nonce).is_some()) {
        [false, false] => Some((START, BOTH)),
        [false, true] => Some((START, ONE)),
        [true, true] if is_zero(&frame[2 * COPY_BYTES..]) => None,
        [true, _] => Some((SECOND_START, ONE)),
    }
}

fn decode_copy(frame: &[u8], number: usize, nonce: Nonce) -> Option<&[u8]> {
    let copy = frame.chunks_exact(COPY_BYTES).nth(number)?;
    let (header, expected) = FrameHeader::decode(copy, nonce, START)?;
    let dictionary = &copy[frame::BYTES..];
    (header.kind == FrameKind::Dictionary && checksum(&header, dictionary, nonce) == expected)
        .then_some(dictionary)
}

fn checksum(header: &FrameHeader, dictionary: &[u8], nonce: Nonce) -> u32 {
    let mut hasher = header.salt(nonce, START).hasher();
    hasher.update(dictionary);
    finish_salted(hasher)
}
