//! Fuzzes every decoder of the format, with the given checksums or with corrected ones.
//!
//! Properties: no decoder panics. If a decoder accepts bytes, its encoder writes the same bytes again. So two
//! different byte strings never have the same meaning, and no part of a file is ignored.

use super::checksums::{fix_catalog, fix_frame_header, fix_identity, fix_segment_header};
use super::source::Source;
use crate::compression::{expand, expanded_length, uses_dictionary};
use crate::format::bytes::{u32_at, u64_at};
use crate::format::catalog::Catalog;
use crate::format::checksum::Salt;
use crate::format::entry::{EntryHead, Place};
use crate::format::frame::{self, FrameHeader};
use crate::format::identity::Identity;
use crate::format::limits::Alignment;
use crate::format::segment_header::SegmentHeader;
use crate::format::{CHUNK_BYTES, CHUNKED_ABOVE, UNIT, align_up, identity, names, segment_header};
use crate::numbers::FrameNumber;

/// The greatest offset of an entry in these tests.
const OFFSET_MAX: u64 = 1 << 40;

/// Decodes `input`. Its first byte selects the decoder, and its second whether the checksum is corrected
/// first.
///
/// # Panics
///
/// When a decoder panics, or accepts bytes that its encoder would not write.
pub fn decoders(input: &[u8]) {
    let mut source = Source::new(input);
    let decoder = source.byte() % 6;
    let corrects_checksum = source.byte() % 2 == 1;
    match decoder {
        0 => identity(&mut source, corrects_checksum),
        1 => catalog(&mut source, corrects_checksum),
        2 => segment_header(&mut source, corrects_checksum),
        3 => frame_header(&mut source, corrects_checksum),
        4 => entry(&mut source),
        _ => name(&mut source),
    }
}

fn identity(source: &mut Source<'_>, corrects_checksum: bool) {
    let mut bytes = source.rest().to_vec();
    if corrects_checksum {
        bytes.resize(identity::LENGTH, 0);
        fix_identity(&mut bytes);
    }
    if let Ok(identity) = Identity::decode(&bytes) {
        assert_eq!(identity.encode()[..], bytes[..], "{identity:?}");
    }
}

fn catalog(source: &mut Source<'_>, corrects_checksum: bool) {
    let mut bytes = source.rest().to_vec();
    if corrects_checksum {
        fix_catalog(&mut bytes);
    }
    let claimed = Catalog::claimed_length(&bytes);
    if let Some(catalog) = Catalog::decode(&bytes) {
        assert_eq!(claimed, Some(bytes.len() as u64), "{catalog:?}");
        assert_eq!(catalog.encoded_length(), bytes.len() as u64, "{catalog:?}");
        assert_eq!(catalog.encode(), bytes, "{catalog:?}");
    }
}

fn segment_header(source: &mut Source<'_>, corrects_checksum: bool) {
    let mut bytes = source.rest().to_vec();
    if corrects_checksum {
        bytes.resize(segment_header::BYTES, 0);
        fix_segment_header(&mut bytes);
    }
    if let Some(header) = SegmentHeader::decode(&bytes) {
        assert_eq!(header.encode()[..], bytes[..segment_header::BYTES], "{header:?}");
    }
}

fn frame_header(source: &mut Source<'_>, corrects_checksum: bool) {
    let nonce = [source.byte(); 16];
    let offset = source.number() % OFFSET_MAX;
    let mut bytes = source.rest().to_vec();
    if corrects_checksum {
        bytes.resize(frame::BYTES, 0);
        let salt = Salt { nonce, epoch: u32_at(&bytes, 56), number: FrameNumber(u64_at(&bytes, 16)), offset };
        fix_frame_header(&mut bytes, salt);
    }
    if let Some((header, body_checksum)) = FrameHeader::decode(&bytes, nonce, offset) {
        let mut again = [0; frame::BYTES];
        header.encode(&mut again, body_checksum, nonce, offset);
        assert_eq!(again[..], bytes[..frame::BYTES], "{header:?}");
        assert_eq!(header.frame_length() % UNIT, 0, "{header:?}");
    }
}

fn entry(source: &mut Source<'_>) {
    let alignment =
        if source.byte().is_multiple_of(2) { Alignment::Compact } else { Alignment::CacheLine }.bytes();
    let start = align_up(source.number() % OFFSET_MAX, UNIT);
    let bytes = source.rest();
    compressed_value(bytes, alignment);
    let claimed = EntryHead::head_length_of(bytes);
    let Ok((head, layout)) = EntryHead::decode(bytes, start, alignment) else { return };
    let length = head.head_length();
    assert_eq!(claimed, Ok(length), "{head:?}");
    let mut again = Vec::new();
    head.encode(&mut again);
    assert_eq!(again, bytes[..again.len()], "{head:?}");
    assert_eq!(layout, head.layout(start, alignment), "{head:?}");
    assert!(start + length <= layout.payload && layout.payload + layout.payload_length <= layout.end);
    assert!(layout.end % UNIT == 0 && (layout.payload_length == 0 || layout.payload % alignment == 0));
    match (head.place, layout.table) {
        (Place::Inline { length, .. } | Place::Compressed { length, .. }, Some(table)) => {
            assert!(
                length > CHUNKED_ABOVE && table + 4 * length.div_ceil(CHUNK_BYTES) <= layout.end,
                "{head:?}"
            );
        }
        (Place::Inline { length, .. } | Place::Compressed { length, .. }, None) => {
            assert!(length <= CHUNKED_ABOVE, "{head:?}")
        }
        (Place::None | Place::External { .. } | Place::Linked(_), table) => {
            assert_eq!((table, layout.payload_length), (None, 0))
        }
    }
}

/// A value has many stored forms, so only its length can be checked. The bytes are their own dictionary.
fn compressed_value(stored: &[u8], alignment: u64) {
    let dictionary = if uses_dictionary(stored) { stored } else { &[] };
    if let Some(value) = expand(stored, dictionary, alignment) {
        assert_eq!(expanded_length(stored), Some(value.len()));
    }
}

fn name(source: &mut Source<'_>) {
    let Ok(name) = str::from_utf8(source.rest()) else { return };
    if let Some((id, kind)) = names::parse_segment(name) {
        assert_eq!(names::segment(id, kind), name);
        assert!(names::is_known(name), "{name}");
    }
}
