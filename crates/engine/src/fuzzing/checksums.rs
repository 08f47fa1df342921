//! Corrects checksums after an edit, because a fuzzer cannot guess a CRC and would not reach the code behind
//! the check.
//!
//! Invariant: only checksum fields change, and only in files that are long enough.

use super::seeds::{Image, STORE};
use super::source::Source;
use crate::format::bytes::{put_at, u32_at, u64_at};
use crate::format::checksum::{Nonce, Salt, finish_salted, plain};
use crate::format::entry::{EntryHead, Place};
use crate::format::{identity, names, segment_header};
use crate::numbers::FrameNumber;

const FRAME: usize = crate::format::frame::BYTES;

/// Which checksums to correct.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sums {
    identity: bool,
    catalogs: bool,
    segment_headers: bool,
    frame_headers: bool,
    frame_bodies: bool,
    payloads: bool,
    alignment: u64,
}

impl Sums {
    /// The selection that the next byte makes; 0 selects none.
    pub(super) fn chosen(source: &mut Source<'_>, alignment: u64) -> Self {
        let choice = source.byte();
        let bit = |number: u8| choice >> number & 1 == 1;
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

    /// Follows the recorded lengths from frame to frame, as far as they make sense.
    fn fix_frames(self, bytes: &mut [u8]) {
        let nonce: Nonce = bytes[32..48].try_into().expect("the slice has the array's length");
        let mut at = segment_header::BYTES;
        // The ninth byte of a frame is the code of its kind. `FrameHeader::encode` has the offsets of all fields.
        while at + FRAME <= bytes.len() && matches!(bytes[at + 8], 1..=8) {
            let length = usize::try_from(u64_at(bytes, at + 48)).unwrap_or(usize::MAX);
            let end = (at + FRAME).saturating_add(length).min(bytes.len());
            let salt = Salt {
                nonce,
                epoch: u32_at(bytes, at + 56),
                number: FrameNumber(u64_at(bytes, at + 16)),
                offset: at as u64,
            };
            if self.frame_bodies || self.payloads {
                self.fix_body(bytes, at, end, salt);
            }
            if self.frame_headers {
                fix_frame_header(&mut bytes[at..at + FRAME], salt);
            }
            at = end.next_multiple_of(8);
        }
    }

    /// Corrects the value checksums of the frame at `at`, and then the checksum of its body, which covers
    /// everything but the values.
    fn fix_body(self, bytes: &mut [u8], at: usize, end: usize, salt: Salt) {
        let mut hasher = salt.hasher();
        let mut entry = at + FRAME;
        // The body of a retention watermark or a truncation is a number.
        if matches!(bytes[at + 8], 3 | 7) {
            hasher.update(&bytes[entry..end.min(entry + 8)]);
            entry = end;
        }
        while entry < end {
            let Ok((head, layout)) = EntryHead::decode(&bytes[entry..end], entry as u64, self.alignment)
            else {
                break;
            };
            let is_inline = matches!(head.place, Place::Inline { .. } | Place::Compressed { .. });
            let within_frame = |offset: u64| usize::try_from(offset).unwrap_or(usize::MAX).min(end);
            let payload = within_frame(layout.payload)..within_frame(layout.payload + layout.payload_length);
            if self.payloads && is_inline {
                let sum = plain(&bytes[payload.clone()]);
                put_at(bytes, entry + 8, &sum.to_le_bytes());
            }
            hasher.update(&bytes[entry..payload.start]);
            entry = within_frame(layout.end);
            hasher.update(&bytes[payload.end..entry]);
        }
        if self.frame_bodies {
            put_at(bytes, at + 4, &finish_salted(hasher).to_le_bytes());
        }
    }
}

/// Corrects the checksum of an identity of the right length.
pub(super) fn fix_identity(bytes: &mut [u8]) {
    let sum = plain(&bytes[..124]);
    put_at(bytes, 124, &sum.to_le_bytes());
}

/// Corrects the checksum of a catalog of any length.
pub(super) fn fix_catalog(bytes: &mut [u8]) {
    if let Some(end) = bytes.len().checked_sub(4) {
        let sum = plain(&bytes[..end]);
        put_at(bytes, end, &sum.to_le_bytes());
    }
}

/// Corrects the checksum of a segment header.
pub(super) fn fix_segment_header(bytes: &mut [u8]) {
    let sum = plain(&bytes[..124]);
    put_at(bytes, 124, &sum.to_le_bytes());
}

/// Corrects the checksum of a frame header.
pub(super) fn fix_frame_header(header: &mut [u8], salt: Salt) {
    let mut hasher = salt.hasher();
    hasher.update(&header[4..FRAME]);
    put_at(header, 0, &finish_salted(hasher).to_le_bytes());
}
