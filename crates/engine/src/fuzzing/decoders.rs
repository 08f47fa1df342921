//! The fuzz target for the decoders of the format. It passes the input to one decoder, either as it is or
//! with a corrected checksum, because a fuzzer cannot guess a CRC.
//!
//! Properties: no decoder panics. If a decoder accepts bytes, its encoder writes the same bytes again. So two
//! different byte strings never have the same meaning, and no part of a file is ignored.

use super::checksums::{fix_catalog, fix_frame_header, fix_identity, fix_segment_header, salt_of};
use super::source::Source;
use crate::compression::{expand, expanded_length, uses_dictionary};
use crate::format::catalog::Catalog;
use crate::format::entry::{EntryHeader, Layout, Place};
use crate::format::frame::{self, FrameHeader};
use crate::format::identity::Identity;
use crate::format::limits::Alignment;
use crate::format::segment_header::SegmentHeader;
use crate::format::{CHUNK_BYTES, CHUNKED_ABOVE, UNIT, align_up, identity, names, segment_header};

/// The limit on the offset of a frame or an entry in these tests.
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
        0 => check_identity(&mut source, corrects_checksum),
        1 => check_catalog(&mut source, corrects_checksum),
        2 => check_segment_header(&mut source, corrects_checksum),
        3 => check_frame_header(&mut source, corrects_checksum),
        4 => check_entry(&mut source),
        _ => check_segment_name(&mut source),
    }
}

fn check_identity(source: &mut Source<'_>, corrects_checksum: bool) {
    let mut bytes = source.rest().to_vec();
    if corrects_checksum {
        bytes.resize(identity::LENGTH, 0);
        fix_identity(&mut bytes);
    }
    if let Ok(identity) = Identity::decode(&bytes) {
        assert_eq!(identity.encode()[..], bytes[..], "{identity:?}");
    }
}

fn check_catalog(source: &mut Source<'_>, corrects_checksum: bool) {
    let mut bytes = source.rest().to_vec();
    if corrects_checksum {
        fix_catalog(&mut bytes);
    }
    let claimed_length = Catalog::claimed_length(&bytes);
    if let Some(catalog) = Catalog::decode(&bytes) {
        assert_eq!(claimed_length, Some(bytes.len() as u64), "{catalog:?}");
        assert_eq!(catalog.encoded_length(), bytes.len() as u64, "{catalog:?}");
        assert_eq!(catalog.encode(), bytes, "{catalog:?}");
    }
}

fn check_segment_header(source: &mut Source<'_>, corrects_checksum: bool) {
    let mut bytes = source.rest().to_vec();
    if corrects_checksum {
        bytes.resize(segment_header::BYTES, 0);
        fix_segment_header(&mut bytes);
    }
    if let Some(header) = SegmentHeader::decode(&bytes) {
        assert_eq!(header.encode()[..], bytes[..segment_header::BYTES], "{header:?}");
    }
}

fn check_frame_header(source: &mut Source<'_>, corrects_checksum: bool) {
    let nonce = [source.byte(); 16];
    let offset = source.number() % OFFSET_MAX;
    let mut bytes = source.rest().to_vec();
    if corrects_checksum {
        bytes.resize(frame::BYTES, 0);
        let salt = salt_of(&bytes, nonce, offset);
        fix_frame_header(&mut bytes, salt);
    }
    if let Some((header, body_checksum)) = FrameHeader::decode(&bytes, nonce, offset) {
        let mut encoded_again = [0; frame::BYTES];
        header.encode(&mut encoded_again, body_checksum, nonce, offset);
        assert_eq!(encoded_again[..], bytes[..frame::BYTES], "{header:?}");
        assert_eq!(header.frame_length() % UNIT, 0, "{header:?}");
    }
}

/// Decodes the header of an entry. The header has no checksum of its own, because the frame covers it.
fn check_entry(source: &mut Source<'_>) {
    let is_compact = source.byte().is_multiple_of(2);
    let alignment = if is_compact { Alignment::Compact.bytes() } else { Alignment::CacheLine.bytes() };
    let start = align_up(source.number() % OFFSET_MAX, UNIT);
    let bytes = source.rest();
    // The same bytes also serve as input for the decompressor.
    check_compressed_value(bytes, alignment);

    let claimed_length = EntryHeader::header_length_of(bytes);
    let Ok((entry_header, layout)) = EntryHeader::decode(bytes, start, alignment) else { return };
    let length = entry_header.header_length();
    assert_eq!(claimed_length, Ok(length), "{entry_header:?}");
    let mut encoded_again = Vec::new();
    entry_header.encode(&mut encoded_again);
    assert_eq!(encoded_again, bytes[..encoded_again.len()], "{entry_header:?}");

    // The header, the value and the end of the entry come in this order, and are aligned.
    assert_eq!(layout, entry_header.layout(start, alignment), "{entry_header:?}");
    assert!(start + length <= layout.payload && layout.payload + layout.payload_length <= layout.end);
    assert!(layout.end % UNIT == 0 && (layout.payload_length == 0 || layout.payload % alignment == 0));
    check_chunk_table(&entry_header, &layout);
}

/// Checks that exactly the long values in a frame have a table, with a checksum of 4 bytes for each chunk.
fn check_chunk_table(entry_header: &EntryHeader<'_>, layout: &Layout) {
    let (Place::Inline { length, .. } | Place::Compressed { length, .. }) = entry_header.place else {
        // The entry is a tombstone, or its value is in another file.
        assert_eq!((layout.table, layout.payload_length), (None, 0));
        return;
    };
    if let Some(table_start) = layout.table {
        let table_end = table_start + 4 * length.div_ceil(CHUNK_BYTES);
        assert!(length > CHUNKED_ABOVE && table_end <= layout.end, "{entry_header:?}");
    } else {
        assert!(length <= CHUNKED_ABOVE, "{entry_header:?}");
    }
}

/// Decompresses `stored`. Many compressed forms give the same value, so only the length can be checked. If
/// `stored` asks for a dictionary, it serves as that dictionary too.
fn check_compressed_value(stored: &[u8], alignment: u64) {
    let dictionary = if uses_dictionary(stored) { stored } else { &[] };
    if let Some(value) = expand(stored, dictionary, alignment) {
        assert_eq!(expanded_length(stored), Some(value.len()));
    }
}

fn check_segment_name(source: &mut Source<'_>) {
    let Ok(name) = str::from_utf8(source.rest()) else { return };
    if let Some((id, kind)) = names::parse_segment(name) {
        assert_eq!(names::segment(id, kind), name);
        assert!(names::is_known(name), "{name}");
    }
}
