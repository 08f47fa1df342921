//! Tests that the decoder of checkpoints refuses a damaged header or table, and a table that has the right
//! checksum but contradicts the file.
//!
//! The sample checkpoint has its header at the offsets 0..256, two sections at 256..384 and 384..448, and
//! then its table. `Header::seal` encodes a table, and records its length and checksum in the header.

use super::{CHUNK_MAX, Chunks, CoveredSegment, HEADER_BYTES, Header, Parent, Section, SectionKind, Table};
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};

/// Chunk rows with these lengths, and an arbitrary checksum.
fn chunks(lengths: &[u32]) -> Chunks {
    let mut chunks = Chunks::default();
    for length in lengths {
        chunks.push(*length, 5);
    }
    chunks
}

/// A valid table: the segments 3 and 6 in the slots 1 and 0, and the two sections.
fn table() -> Table {
    let segment = |id, slot, streams: &[u64]| CoveredSegment {
        linked_end: slot * 1000,
        id: SegmentId(id),
        nonce: [7; 16],
        slot,
        end: 4096,
        live_bytes: 100,
        hiding_bytes: 7,
        last_sequence: 9,
        starts: 2,
        streams: streams.iter().copied().map(SegmentId).collect(),
    };
    let section = |kind, offset, lengths: &[u32]| Section {
        kind,
        offset,
        length: lengths.iter().map(|length| u64::from(*length)).sum(),
        shape: [1, 2, 3],
        chunks: chunks(lengths),
    };
    Table {
        segments: vec![segment(3, 1, &[4, 5]), segment(6, 0, &[])],
        sections: vec![
            section(SectionKind::Slots, 256, &[100, 28]),
            section(SectionKind::KeyRun, 384, &[64]),
        ],
    }
}

/// A valid header that covers the log up to frame 12.
fn header() -> Header {
    Header {
        table_at: 448,
        generation: 11,
        frame: FrameNumber(12),
        sequence: Sequence(10),
        time: Timestamp(u64::MAX),
        epoch: 4,
        retention_watermark: Sequence(2),
        end: (SegmentId(6), 4096),
        durable_watermark: FrameNumber(13),
        slots: (2, 5),
        live: 4,
        next_slot: 2,
        parent: Some(Parent { id: SegmentId(7), table_sum: 5 }),
        ..Header::new([9; 16], SegmentId(8))
    }
}

#[test]
fn f04_every_flipped_bit_is_noticed() {
    let (header, table_bytes) = header().seal(&table());
    let header_bytes = header.encode();
    assert_eq!(Header::decode(&header_bytes), Some(header.clone()));
    assert_eq!(header.table(&table_bytes), Some(table()));

    assert_eq!(Header::decode(&header_bytes[..HEADER_BYTES - 1]), None);
    for bit in 0..header_bytes.len() * 8 {
        let mut bad = header_bytes;
        bad[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(Header::decode(&bad), None, "bit {bit} of the header");
    }
    for bit in 0..table_bytes.len() * 8 {
        let mut bad = table_bytes.to_vec();
        bad[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(header.table(&bad.into()), None, "bit {bit} of the table");
    }
}

#[test]
fn f04_a_table_that_leads_out_of_its_file_is_none() {
    let defects: [fn(&mut Table); 9] = [
        // A section begins inside the header.
        |table| table.sections[0].offset = 192,
        // A section is not aligned.
        |table| table.sections[0].offset = 257,
        // Two sections overlap.
        |table| table.sections[1].offset = 320,
        // The end of an aligned section overflows.
        |table| table.sections[1].offset = u64::MAX - 63,
        // A section reaches into the table.
        |table| table.sections[1].length = 128,
        // The chunks do not fill their section.
        |table| table.sections[1].chunks = chunks(&[63]),
        // Two segments have the same slot.
        |table| table.segments[0].slot = 0,
        // Two segments have the same id.
        |table| table.segments[1].id = SegmentId(3),
        // A number exceeds the limit of the format.
        |table| table.segments[1].end = u64::MAX,
    ];
    for (number, spoil) in defects.iter().enumerate() {
        let mut table = table();
        spoil(&mut table);
        let (header, bytes) = header().seal(&table);
        assert_eq!(header.table(&bytes), None, "number {number}");
    }

    // The table moves far back, so that the section fits and only the length of its chunk is wrong.
    let mut long = table();
    let length = u32::try_from(CHUNK_MAX + 64).unwrap();
    long.sections[1].chunks = chunks(&[length]);
    long.sections[1].length = u64::from(length);
    let (header, bytes) = Header { table_at: 1 << 20, ..header() }.seal(&long);
    assert_eq!(header.table(&bytes), None, "a chunk that is too long");
}

/// An open would follow such a chain of parents for ever.
#[test]
fn a_header_that_is_its_own_parent_is_none() {
    let (header, _) = Header { parent: Some(header().as_parent()), ..header() }.seal(&table());
    assert_eq!(Header::decode(&header.encode()), None);
}

#[test]
fn a_header_that_covers_more_than_was_durable_is_none() {
    let (header, _) = Header { durable_watermark: FrameNumber(11), ..header() }.seal(&table());
    assert_eq!(Header::decode(&header.encode()), None);
}
