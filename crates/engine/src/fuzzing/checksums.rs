//! Corrects checksums after a fuzz target has edited a file. A fuzzer cannot guess a CRC, and would otherwise
//! never reach the code behind the check.
//!
//! The input selects the kinds of checksum to correct, so that the fuzzer also tries wrong ones. Within a
//! frame the order matters, because each checksum covers the previous one: first the values, then the body,
//! then the header. The fields of a header are read by their offsets (`docs/format.md`), because an edited
//! header may not decode.
//!
//! Invariant: only checksum fields change, and only in files that are long enough.

use std::ops::{Range, RangeInclusive};

use crc32fast::Hasher;

use super::seeds::{Image, STORE};
use super::source::Source;
use crate::format::bytes::{put_at, u32_at, u64_at};
use crate::format::checksum::{Nonce, Salt, finish_salted, plain};
use crate::format::entry::{EntryHeader, Place};
use crate::format::{identity, names, segment_header};
use crate::numbers::FrameNumber;

const FRAME_HEADER_BYTES: usize = crate::format::frame::BYTES;

// The offsets of fields in a frame header. The checksum of the header itself is at offset 0.
const BODY_CHECKSUM_AT: usize = 4;
const KIND_AT: usize = 8;
const NUMBER_AT: usize = 16;
const BODY_LENGTH_AT: usize = 48;
const EPOCH_AT: usize = 56;

// The codes of the two kinds of frame whose body is one number of 8 bytes.
const RETENTION_WATERMARK: u8 = 3;
const TRUNCATION: u8 = 7;
/// The codes of the kinds of frame that are corrected: all but dictionaries.
const CORRECTED_KINDS: RangeInclusive<u8> = 1..=8;

/// The offset of the value's checksum in an entry.
const PAYLOAD_CHECKSUM_AT: usize = 8;
/// The nonce in a segment header: a random value that goes into the checksums of the frames.
const NONCE_FIELD: Range<usize> = 32..48;
/// An identity and a segment header both have their checksum here. It covers the bytes before it.
const FINAL_CHECKSUM_AT: usize = 124;

/// Which checksums to correct.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sums {
    identity: bool,
    catalogs: bool,
    segment_headers: bool,
    frame_headers: bool,
    frame_bodies: bool,
    /// The checksums of the values inside frames.
    payloads: bool,
    /// The alignment of values in the store, which determines where each entry ends.
    alignment: u64,
}

impl Sums {
    /// Takes one byte from `source`, whose bits select the kinds of checksum; 0 selects none.
    pub(super) fn chosen(source: &mut Source<'_>, alignment: u64) -> Self {
        let choice = source.byte();
        let bit = |number: u8| (choice >> number) & 1 == 1;
        Self {
            identity: bit(0),
            catalogs: bit(1),
            segment_headers: bit(2),
            frame_headers: bit(3),
            frame_bodies: bit(4),
            payloads: bit(5),
            alignment,
        }
    }

    /// Corrects the selected checksums in all files.
    pub(super) fn fix(self, image: &mut Image) {
        for (path, bytes) in image.iter_mut() {
            let name = path.strip_prefix(STORE).ok().and_then(|name| name.to_str()).unwrap_or_default();
            if name == names::IDENTITY && self.identity && bytes.len() == identity::LENGTH {
                fix_identity(bytes);
            } else if names::CATALOGS.contains(&name) && self.catalogs {
                fix_catalog(bytes);
            } else if names::parse_segment(name).is_some() && bytes.len() >= segment_header::BYTES {
                if self.segment_headers {
                    fix_segment_header(bytes);
                }
                self.fix_frames(bytes);
            }
        }
    }

    /// Corrects the frames of a segment. Follows the recorded lengths from frame to frame, until the file
    /// ends or a header has another kind.
    fn fix_frames(self, segment: &mut [u8]) {
        let nonce: Nonce = segment[NONCE_FIELD].try_into().expect("the slice has the array's length");
        let mut start = segment_header::BYTES;
        while let Some(header) = segment.get(start..start + FRAME_HEADER_BYTES) {
            if !CORRECTED_KINDS.contains(&header[KIND_AT]) {
                break;
            }
            let body_start = start + FRAME_HEADER_BYTES;
            let body_length = usize::try_from(u64_at(header, BODY_LENGTH_AT)).unwrap_or(usize::MAX);
            let end = body_start.saturating_add(body_length).min(segment.len());
            let salt = salt_of(header, nonce, start as u64);
            if self.frame_bodies || self.payloads {
                self.fix_body(segment, start, end, salt);
            }
            if self.frame_headers {
                fix_frame_header(&mut segment[start..body_start], salt);
            }
            start = end.next_multiple_of(8);
        }
    }

    /// Corrects the value checksums of the frame from `start` to `end`, and then the checksum of its body,
    /// which covers everything but the values.
    fn fix_body(self, segment: &mut [u8], start: usize, end: usize, salt: Salt) {
        let mut hasher = salt.hasher();
        let body_start = start + FRAME_HEADER_BYTES;
        if matches!(segment[start + KIND_AT], RETENTION_WATERMARK | TRUNCATION) {
            hasher.update(&segment[body_start..end.min(body_start + 8)]);
        } else {
            self.fix_entries(segment, body_start, end, &mut hasher);
        }
        if self.frame_bodies {
            put_at(segment, start + BODY_CHECKSUM_AT, &finish_salted(hasher).to_le_bytes());
        }
    }

    /// Walks the entries from `body_start` to `end`, as far as they decode. Corrects the checksums of their
    /// values if those are selected, and feeds all bytes but the values to `body_hasher`.
    fn fix_entries(self, segment: &mut [u8], body_start: usize, end: usize, body_hasher: &mut Hasher) {
        // An edited length may point beyond the frame.
        let within_frame = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(end);
        let mut entry_start = body_start;
        while entry_start < end {
            let decoded = EntryHeader::decode(&segment[entry_start..end], entry_start as u64, self.alignment);
            let Ok((entry_header, layout)) = decoded else { break };
            let is_inline = matches!(entry_header.place, Place::Inline { .. } | Place::Compressed { .. });
            let payload_start = within_frame(layout.payload);
            let payload_end = within_frame(layout.payload + layout.payload_length);
            let entry_end = within_frame(layout.end);
            if self.payloads && is_inline {
                let sum = plain(&segment[payload_start..payload_end]);
                put_at(segment, entry_start + PAYLOAD_CHECKSUM_AT, &sum.to_le_bytes());
            }
            body_hasher.update(&segment[entry_start..payload_start]);
            body_hasher.update(&segment[payload_end..entry_end]);
            entry_start = entry_end;
        }
    }
}

/// The salt of the frame with this header at `offset`: the values that tie its checksums to that position.
pub(super) fn salt_of(header: &[u8], nonce: Nonce, offset: u64) -> Salt {
    Salt { nonce, epoch: u32_at(header, EPOCH_AT), number: FrameNumber(u64_at(header, NUMBER_AT)), offset }
}

/// Corrects the checksum of an identity of the right length.
pub(super) fn fix_identity(bytes: &mut [u8]) {
    let sum = plain(&bytes[..FINAL_CHECKSUM_AT]);
    put_at(bytes, FINAL_CHECKSUM_AT, &sum.to_le_bytes());
}

/// Corrects the checksum of a catalog of any length, which is in its last 4 bytes.
pub(super) fn fix_catalog(bytes: &mut [u8]) {
    if let Some(end) = bytes.len().checked_sub(4) {
        let sum = plain(&bytes[..end]);
        put_at(bytes, end, &sum.to_le_bytes());
    }
}

/// Corrects the checksum of a segment header.
pub(super) fn fix_segment_header(bytes: &mut [u8]) {
    let sum = plain(&bytes[..FINAL_CHECKSUM_AT]);
    put_at(bytes, FINAL_CHECKSUM_AT, &sum.to_le_bytes());
}

/// Corrects the checksum of a frame header.
pub(super) fn fix_frame_header(header: &mut [u8], salt: Salt) {
    let mut hasher = salt.hasher();
    hasher.update(&header[BODY_CHECKSUM_AT..FRAME_HEADER_BYTES]);
    put_at(header, 0, &finish_salted(hasher).to_le_bytes());
}
