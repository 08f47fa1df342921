//! Encodes and decodes the header and the table of a checkpoint (`docs/format.md` §13). A checkpoint saves
//! the indexes as they were after one frame, so that an open replays only the later frames.
//!
//! ```text
//! header | section | section | ... | table
//! table = segment rows | section rows | chunk rows | stream ids
//! ```
//!
//! A *section* holds one part of the indexes; this file does not interpret its contents. It is cut into
//! *chunks*, which have a checksum each. The *table* locates the sections, and lists the *covered* segments,
//! whose entries the saved indexes include. The *header* locates the table and has its checksum.
//!
//! A *delta* is a checkpoint with a *parent*. It omits the large sections that its ancestors have; see
//! [`SectionKind::is_inherited`].
//!
//! The word "slot" has two meanings here. `Header::slots` and `SectionKind::Slots` are about the hash index,
//! whose cells are slots. `Header::next_slot` and `CoveredSegment::slot` are about segment slots, which stand
//! for segments in addresses.
//!
//! A writer writes the sections, and then gets the table and the final header from [`Header::seal`]. A reader
//! calls [`Header::decode`], and then [`Header::table`].
//!
//! Invariant: unless it was forged, a header or table that decodes was written by the encoder. Every section
//! lies inside the file, and every chunk inside its section.

use bytes::{Bytes, BytesMut};

use super::bytes::{array_at, is_zero, length_u64, put_at, u32_at, u64_at};
use super::checksum::{self, Nonce};
use super::{CHUNK_BYTES, NUMBERS_END, magic};
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};

const MAGIC: [u8; 16] = magic(b"CKPT");
/// The version of new checkpoints. All versions have the same header and table. Versions 1 and 2 lack the
/// section [`SectionKind::Sizes`], and the runs of version 1 hold no keys.
pub(crate) const VERSION: u32 = 4;
/// The oldest version whose indexes an open uses. It has longer chunks, no fences, and no parent.
pub(crate) const USABLE_VERSION_MIN: u32 = 3;
/// Length of the header; the sections follow it.
pub(crate) const HEADER_BYTES: usize = 256;
/// The alignment of sections.
pub(crate) const ALIGN: u64 = 64;
/// The offset of the header's checksum, which covers all bytes before it.
const HEADER_SUM_AT: usize = 252;
// The lengths of the four kinds of rows in the table.
const SEGMENT_ROW_BYTES: usize = 72;
const SECTION_ROW_BYTES: usize = 64;
const CHUNK_ROW_BYTES: usize = 8;
const STREAM_ID_BYTES: usize = 8;
/// The greatest length of a chunk.
const CHUNK_MAX: u64 = 2 * CHUNK_BYTES;

/// The beginning of a checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) version: u32,
    pub(crate) length: u64,
    /// The offset of the table, which reaches to the end of the file.
    pub(crate) table_at: u64,
    pub(crate) table_sum: u32,
    pub(crate) store_id: [u8; 16],
    /// The id of the checkpoint itself. Checkpoints and segments share one numbering.
    pub(crate) id: SegmentId,
    /// The generation of the catalog when the checkpoint was begun.
    pub(crate) generation: u64,
    /// The last covered frame.
    pub(crate) frame: FrameNumber,
    /// The last commit as of `frame`.
    pub(crate) sequence: Sequence,
    /// The greatest time as of `frame`.
    pub(crate) time: Timestamp,
    /// The epoch as of `frame`. Each open for writing increments the epoch.
    pub(crate) epoch: u32,
    /// The retention watermark as of `frame`: the oldest commit that can still be read by its sequence.
    pub(crate) retention_watermark: Sequence,
    /// The segment and offset at which `frame` ends.
    pub(crate) end: (SegmentId, u64),
    /// Every frame up to this one was durable when the file got its name.
    pub(crate) durable_watermark: FrameNumber,
    /// Two numbers about the hash index: its state, which encodes how far its pages have been split, and the
    /// number of its entries.
    pub(crate) slots: (u64, u64),
    /// The number of live keys in all keyspaces, including those with a deadline.
    pub(crate) live: u64,
    /// The segment slot at which the search for a free one continues.
    pub(crate) next_slot: u32,
    /// The number of covered segments in the table.
    pub(crate) segments: u32,
    /// The number of sections in the table.
    pub(crate) sections: u32,
    /// `None` unless the checkpoint is a delta.
    pub(crate) parent: Option<Parent>,
}

/// The checkpoint that a delta continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Parent {
    pub(crate) id: SegmentId,
    /// The checksum of its table. A copy of the store may have given the same id to another checkpoint.
    pub(crate) table_sum: u32,
}

/// The table at the end of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Table {
    /// Ascending by id.
    pub(crate) segments: Vec<CoveredSegment>,
    pub(crate) sections: Vec<Section>,
}

/// A log or compacted segment that the checkpoint covers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct CoveredSegment {
    pub(crate) id: SegmentId,
    pub(crate) nonce: Nonce,
    /// The number by which the addresses in the saved indexes refer to this segment.
    pub(crate) slot: u32,
    /// The end of the last covered frame.
    pub(crate) end: u64,
    /// The bytes of entries that may still be needed.
    pub(crate) live_bytes: u64,
    /// In a compacted segment: bytes of tombstones that must stay because they hide older entries.
    pub(crate) hiding_bytes: u64,
    /// The highest commit sequence in the segment.
    pub(crate) last_sequence: u64,
    /// How many offsets in the section [`SectionKind::FrameStarts`] belong to this segment.
    pub(crate) starts: u32,
    /// The stream and linked segments that hold values for entries of this segment.
    pub(crate) streams: Vec<SegmentId>,
    /// The end of its last value in a linked segment; 0 if it has none.
    pub(crate) linked_end: u32,
}

/// The contents of a section.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SectionKind {
    /// The pages of the hash index. Each chunk is a page, or a group of pages in version 3.
    Slots,
    /// A run of keys. Newer runs come first.
    KeyRun,
    /// A run of hash-only entries. Newer runs come first.
    HashRun,
    /// The deadline, the hash and the keyspace of each expiring key, ascending.
    Deadlines,
    /// The keys whose hashes collide: hash, address, sequence, and number within the commit.
    Collisions,
    /// The tombstones that only the views of that moment needed: hash and address. The saved hash index may
    /// still hold them, so an open queues them for garbage collection.
    Tombstones,
    /// The offsets at which some of the frames start, in units of 8 bytes, segment by segment.
    FrameStarts,
    /// A run of system entries. Newer runs come first.
    SystemRun,
    /// A run of full keys of namespaces. Newer runs come first.
    NamedRun,
    /// A run of hash-only entries in namespaces. Newer runs come first.
    NamedHashRun,
    /// For each keyspace with keys: its number, its keys, and its keys with a deadline.
    KeyCounts,
    /// The range tombstones that still hide entries in the runs or the hash index: sequence and number.
    HidingRanges,
    /// The checksums of the whole pages of the covered segments, segment by segment.
    PageSums,
    /// The sizes of the live entries of each keyspace.
    Sizes,
    /// A run with some of the keys of the run in the section before it, so that a seek need not read all of that run.
    Fences,
    /// The slots of the hash index that differ from the parent: the number of each in the table, and its word.
    SlotChanges,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) kind: SectionKind,
    pub(crate) offset: u64,
    pub(crate) length: u64,
    /// For a run, the first number counts its records. Only version 1 uses the other two numbers.
    pub(crate) shape: [u64; 3],
    pub(crate) chunks: Chunks,
}

/// The row of a chunk, exactly as it is stored in the table: two little-endian numbers.
#[derive(Clone, Copy, Debug, bytemuck::Pod, bytemuck::Zeroable)]
#[repr(C)]
pub(crate) struct Chunk {
    length: [u8; 4],
    sum: [u8; 4],
}

impl Chunk {
    pub(crate) fn length(&self) -> u64 {
        u32::from_le_bytes(self.length).into()
    }

    pub(crate) fn sum(&self) -> u32 {
        u32::from_le_bytes(self.sum)
    }
}

/// The chunk rows of a section. They stay in the bytes of the table, because their number grows with the
/// keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chunks(Bytes);

impl Chunks {
    /// Appends the row of a chunk with this length and checksum.
    pub(crate) fn push(&mut self, length: u32, sum: u32) {
        let mut rows = BytesMut::from(std::mem::take(&mut self.0));
        let row = Chunk { length: length.to_le_bytes(), sum: sum.to_le_bytes() };
        rows.extend_from_slice(bytemuck::bytes_of(&row));
        self.0 = rows.freeze();
    }
}

impl std::ops::Deref for Chunks {
    type Target = [Chunk];

    fn deref(&self) -> &[Chunk] {
        bytemuck::cast_slice(&self.0)
    }
}

impl SectionKind {
    /// Each kind with its code in the file.
    const ALL: [(Self, u32); 16] = [
        (Self::Slots, 1),
        (Self::KeyRun, 2),
        (Self::HashRun, 3),
        (Self::Deadlines, 4),
        (Self::Collisions, 5),
        (Self::Tombstones, 6),
        (Self::FrameStarts, 7),
        (Self::SystemRun, 8),
        (Self::NamedRun, 9),
        (Self::NamedHashRun, 10),
        (Self::KeyCounts, 11),
        (Self::HidingRanges, 12),
        (Self::PageSums, 13),
        (Self::Sizes, 14),
        (Self::Fences, 15),
        (Self::SlotChanges, 16),
    ];

    /// Whether the sections of this kind in the ancestors of a delta belong to the delta too.
    pub(crate) fn is_inherited(self) -> bool {
        match self {
            Self::Slots | Self::SlotChanges | Self::FrameStarts | Self::PageSums => true,
            Self::KeyRun | Self::HashRun | Self::NamedRun | Self::NamedHashRun | Self::Fences => true,
            Self::SystemRun | Self::Deadlines | Self::Collisions | Self::Tombstones => false,
            Self::KeyCounts | Self::HidingRanges | Self::Sizes => false,
        }
    }

    fn code(self) -> u32 {
        Self::ALL.iter().find(|(kind, _)| *kind == self).map_or(0, |(_, code)| *code)
    }

    fn from_code(code: u32) -> Option<Self> {
        Self::ALL.iter().find(|(_, kind_code)| *kind_code == code).map(|(kind, _)| *kind)
    }
}

impl Header {
    /// Encodes `table`, and fills in the fields of the header that depend on it. The caller must have set
    /// `table_at`. Returns the final header and the bytes of the table.
    pub(crate) fn seal(self, table: &Table) -> (Self, Bytes) {
        let bytes = table.encode();
        let header = Self {
            length: self.table_at + length_u64(bytes.len()),
            table_sum: checksum::plain(&bytes),
            segments: count_u32(table.segments.len()),
            sections: count_u32(table.sections.len()),
            ..self
        };
        (header, bytes.into())
    }

    /// A header that covers nothing yet.
    pub(crate) fn new(store_id: [u8; 16], id: SegmentId) -> Self {
        Self {
            version: VERSION,
            length: 0,
            table_at: 0,
            table_sum: 0,
            store_id,
            id,
            generation: 0,
            frame: FrameNumber(0),
            sequence: Sequence(0),
            time: Timestamp(0),
            epoch: 0,
            retention_watermark: Sequence(0),
            end: (SegmentId(0), 0),
            durable_watermark: FrameNumber(0),
            slots: (0, 0),
            live: 0,
            next_slot: 0,
            segments: 0,
            sections: 0,
            parent: None,
        }
    }

    /// Whether a reader can verify single pages and stripes of runs, and a delta can continue the checkpoint.
    pub(crate) fn has_short_parts(&self) -> bool {
        self.version >= 4
    }

    /// The name by which a delta refers to this checkpoint.
    pub(crate) fn as_parent(&self) -> Parent {
        Parent { id: self.id, table_sum: self.table_sum }
    }

    pub(crate) fn encode(&self) -> [u8; HEADER_BYTES] {
        let (end_segment, end_offset) = self.end;
        let (index_state, index_entries) = self.slots;
        let mut bytes = [0; HEADER_BYTES];
        put_at(&mut bytes, 0, &MAGIC);
        put_at(&mut bytes, 16, &self.version.to_le_bytes());
        put_at(&mut bytes, 20, &self.epoch.to_le_bytes());
        put_at(&mut bytes, 24, &self.length.to_le_bytes());
        put_at(&mut bytes, 32, &self.table_at.to_le_bytes());
        put_at(&mut bytes, 40, &self.store_id);
        put_at(&mut bytes, 56, &self.id.0.to_le_bytes());
        put_at(&mut bytes, 64, &self.generation.to_le_bytes());
        put_at(&mut bytes, 72, &self.frame.0.to_le_bytes());
        put_at(&mut bytes, 80, &self.sequence.0.to_le_bytes());
        put_at(&mut bytes, 88, &self.time.0.to_le_bytes());
        put_at(&mut bytes, 96, &self.retention_watermark.0.to_le_bytes());
        put_at(&mut bytes, 104, &end_segment.0.to_le_bytes());
        put_at(&mut bytes, 112, &end_offset.to_le_bytes());
        put_at(&mut bytes, 120, &self.durable_watermark.0.to_le_bytes());
        put_at(&mut bytes, 128, &index_state.to_le_bytes());
        put_at(&mut bytes, 136, &index_entries.to_le_bytes());
        put_at(&mut bytes, 144, &self.live.to_le_bytes());
        put_at(&mut bytes, 152, &self.next_slot.to_le_bytes());
        put_at(&mut bytes, 156, &self.segments.to_le_bytes());
        put_at(&mut bytes, 160, &self.sections.to_le_bytes());
        put_at(&mut bytes, 164, &self.table_sum.to_le_bytes());
        if let Some(parent) = self.parent {
            put_at(&mut bytes, 168, &parent.id.0.to_le_bytes());
            put_at(&mut bytes, 176, &parent.table_sum.to_le_bytes());
        }
        let sum = checksum::plain(&bytes[..HEADER_SUM_AT]);
        put_at(&mut bytes, HEADER_SUM_AT, &sum.to_le_bytes());
        bytes
    }

    /// Decodes a header; `None` if the bytes are not a valid one.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < HEADER_BYTES || bytes[..16] != MAGIC {
            return None;
        }
        let version = u32_at(bytes, 16);
        if !(1..=VERSION).contains(&version) {
            return None;
        }
        let has_valid_checksum = checksum::plain(&bytes[..HEADER_SUM_AT]) == u32_at(bytes, HEADER_SUM_AT);
        let reserved_bytes = &bytes[180..HEADER_SUM_AT];
        if !has_valid_checksum || !is_zero(reserved_bytes) {
            return None;
        }

        // Reads a number that must be within the limit of the format. Only the time may exceed that limit.
        let bounded_at = |at: usize| Some(u64_at(bytes, at)).filter(|&number| number < NUMBERS_END);
        let parent = Parent { id: SegmentId(bounded_at(168)?), table_sum: u32_at(bytes, 176) };
        let header = Self {
            parent: (parent.id.0 != 0).then_some(parent),
            version,
            epoch: u32_at(bytes, 20),
            length: bounded_at(24)?,
            table_at: bounded_at(32)?,
            store_id: array_at(bytes, 40),
            id: SegmentId(bounded_at(56)?),
            generation: bounded_at(64)?,
            frame: FrameNumber(bounded_at(72)?),
            sequence: Sequence(bounded_at(80)?),
            time: Timestamp(u64_at(bytes, 88)),
            retention_watermark: Sequence(bounded_at(96)?),
            end: (SegmentId(bounded_at(104)?), bounded_at(112)?),
            durable_watermark: FrameNumber(bounded_at(120)?),
            slots: (bounded_at(128)?, bounded_at(136)?),
            live: bounded_at(144)?,
            next_slot: u32_at(bytes, 152),
            segments: u32_at(bytes, 156),
            sections: u32_at(bytes, 160),
            table_sum: u32_at(bytes, 164),
        };
        let covers_only_durable_frames = header.frame <= header.durable_watermark;
        let table_is_inside_file = (length_u64(HEADER_BYTES)..=header.length).contains(&header.table_at);
        let is_newer_than_parent = header.parent.is_none_or(|parent| parent.id < header.id);
        (covers_only_durable_frames && table_is_inside_file && is_newer_than_parent).then_some(header)
    }

    /// Decodes the table of this header; `None` if the bytes do not match.
    pub(crate) fn table(&self, bytes: &Bytes) -> Option<Table> {
        if checksum::plain(bytes) != self.table_sum {
            return None;
        }
        let segment_count = usize::try_from(self.segments).ok()?;
        let section_count = usize::try_from(self.sections).ok()?;
        let table = Table::decode(bytes, segment_count, section_count)?;
        table.fits(self).then_some(table)
    }
}

/// A number of rows, in the type that the file uses.
fn count_u32(count: usize) -> u32 {
    u32::try_from(count).expect("fewer than 2^32")
}

/// Takes `count` rows of `row_bytes` each from the beginning of `unread`; `None` if it is too short.
fn take_rows<'a>(unread: &mut &'a [u8], count: usize, row_bytes: usize) -> Option<&'a [u8]> {
    let (rows, after) = unread.split_at_checked(count.checked_mul(row_bytes)?)?;
    *unread = after;
    Some(rows)
}

impl CoveredSegment {
    /// Appends the row of this segment. It has the number of the stream ids, but not the ids.
    fn encode_row(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.id.0.to_le_bytes());
        bytes.extend_from_slice(&self.nonce);
        for number in [self.end, self.live_bytes, self.hiding_bytes, self.last_sequence] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        for number in [self.slot, self.starts, count_u32(self.streams.len()), self.linked_end] {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
    }

    /// Decodes a segment row, and takes its stream ids from `unread`.
    fn decode(row: &[u8], unread: &mut &[u8]) -> Option<Self> {
        let stream_count = usize::try_from(u32_at(row, 64)).ok()?;
        let stream_ids = take_rows(unread, stream_count, STREAM_ID_BYTES)?;
        Some(Self {
            id: SegmentId(u64_at(row, 0)),
            nonce: array_at(row, 8),
            end: u64_at(row, 24),
            live_bytes: u64_at(row, 32),
            hiding_bytes: u64_at(row, 40),
            last_sequence: u64_at(row, 48),
            slot: u32_at(row, 56),
            starts: u32_at(row, 60),
            streams: stream_ids
                .as_chunks::<STREAM_ID_BYTES>()
                .0
                .iter()
                .map(|id| SegmentId(u64_at(id, 0)))
                .collect(),
            linked_end: u32_at(row, 68),
        })
    }
}

impl Section {
    /// Appends the row of this section. It has the number of the chunks, but not their rows.
    fn encode_row(&self, bytes: &mut Vec<u8>) {
        bytes.extend_from_slice(&self.kind.code().to_le_bytes());
        bytes.extend_from_slice(&count_u32(self.chunks.len()).to_le_bytes());
        for number in [self.offset, self.length].iter().chain(&self.shape) {
            bytes.extend_from_slice(&number.to_le_bytes());
        }
        let reserved_bytes = [0; 16];
        bytes.extend_from_slice(&reserved_bytes);
    }

    /// Decodes a section row, and takes its chunk rows from `unread`, which is a part of `table_bytes`.
    /// The section shares these rows with `table_bytes` instead of copying them.
    fn decode(row: &[u8], unread: &mut &[u8], table_bytes: &Bytes) -> Option<Self> {
        let reserved_bytes = &row[48..];
        if !is_zero(reserved_bytes) {
            return None;
        }
        let chunk_count = usize::try_from(u32_at(row, 4)).ok()?;
        let chunk_rows = take_rows(unread, chunk_count, CHUNK_ROW_BYTES)?;
        Some(Self {
            kind: SectionKind::from_code(u32_at(row, 0))?,
            offset: u64_at(row, 8),
            length: u64_at(row, 16),
            shape: [u64_at(row, 24), u64_at(row, 32), u64_at(row, 40)],
            chunks: Chunks(table_bytes.slice_ref(chunk_rows)),
        })
    }
}

impl Table {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        for segment in &self.segments {
            segment.encode_row(&mut bytes);
        }
        for section in &self.sections {
            section.encode_row(&mut bytes);
        }
        for section in &self.sections {
            bytes.extend_from_slice(&section.chunks.0);
        }
        for stream in self.segments.iter().flat_map(|segment| &segment.streams) {
            bytes.extend_from_slice(&stream.0.to_le_bytes());
        }
        bytes
    }

    fn decode(bytes: &Bytes, segment_count: usize, section_count: usize) -> Option<Self> {
        let mut unread: &[u8] = bytes;
        let segment_rows = take_rows(&mut unread, segment_count, SEGMENT_ROW_BYTES)?;
        let section_rows = take_rows(&mut unread, section_count, SECTION_ROW_BYTES)?;
        // The sections are decoded first, because their chunk rows come before the stream ids of the
        // segments.
        let mut table = Self::default();
        for row in section_rows.as_chunks::<SECTION_ROW_BYTES>().0 {
            table.sections.push(Section::decode(row, &mut unread, bytes)?);
        }
        for row in segment_rows.as_chunks::<SEGMENT_ROW_BYTES>().0 {
            table.segments.push(CoveredSegment::decode(row, &mut unread)?);
        }
        unread.is_empty().then_some(table)
    }

    /// Whether all parts lie where the format permits them.
    fn fits(&self, header: &Header) -> bool {
        self.sections_fit(header) && self.segments_are_valid()
    }

    /// Whether the sections lie in order between the header and the table, and their chunks fill them
    /// exactly.
    fn sections_fit(&self, header: &Header) -> bool {
        let mut previous_end = length_u64(HEADER_BYTES);
        for section in &self.sections {
            let end = section.offset.saturating_add(section.length);
            let is_in_order = section.offset >= previous_end && end <= header.table_at;
            if !is_in_order || !section.offset.is_multiple_of(ALIGN) {
                return false;
            }
            let chunk_bytes: u64 = section.chunks.iter().map(Chunk::length).sum();
            if chunk_bytes != section.length || section.chunks.iter().any(|chunk| chunk.length() > CHUNK_MAX)
            {
                return false;
            }
            previous_end = end;
        }
        true
    }

    /// Whether the segments ascend by id, have numbers within the limits, and share no slot.
    fn segments_are_valid(&self) -> bool {
        let is_within_limits = |segment: &CoveredSegment| {
            let numbers =
                [segment.id.0, segment.end, segment.live_bytes, segment.hiding_bytes, segment.last_sequence];
            numbers.iter().all(|number| *number < NUMBERS_END) && segment.slot < crate::format::address::SLOTS
        };
        let mut distinct_slots: Vec<u32> = self.segments.iter().map(|segment| segment.slot).collect();
        distinct_slots.sort_unstable();
        distinct_slots.dedup();
        self.segments.is_sorted_by(|one, next| one.id < next.id)
            && self.segments.iter().all(is_within_limits)
            && distinct_slots.len() == self.segments.len()
    }
}

#[cfg(test)]
mod tests;
