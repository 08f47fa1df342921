//! Checkpoints of the indexes: the head, and the table of covered segments and sections (`docs/format.md`
//! §13).
//!
//! Invariant: unless it was forged, a head or table that decodes was written by the encoder. Every section
//! lies inside the file, and every chunk inside its section. The contents of the sections are defined
//! elsewhere.

use bytes::{Bytes, BytesMut};

use super::bytes::{array_at, is_zero, length_u64, put_at, u32_at, u64_at};
use super::checksum::{self, Nonce};
use super::{CHUNK_BYTES, NUMBERS_END, magic};
use crate::numbers::{FrameNumber, SegmentId, Sequence, Timestamp};

const MAGIC: [u8; 16] = magic(b"CKPT");
/// The version of new checkpoints. All versions have the same head and table. Version 2 lacks the sizes, and the runs
/// of version 1 hold no keys.
pub(crate) const VERSION: u32 = 3;
/// Length of the head; the sections follow it.
pub(crate) const HEAD_BYTES: usize = 256;
/// The alignment of sections.
pub(crate) const ALIGN: u64 = 64;
const SEGMENT: usize = 72;
const SECTION: usize = 64;
const CHUNK: usize = 8;
/// The greatest length of a chunk.
const CHUNK_MAX: u64 = 2 * CHUNK_BYTES;

/// The beginning of a checkpoint file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Head {
    pub(crate) version: u32,
    /// Length of the file.
    pub(crate) length: u64,
    /// The offset of the table, which reaches to the end of the file.
    pub(crate) table_at: u64,
    pub(crate) table_sum: u32,
    pub(crate) store_id: [u8; 16],
    pub(crate) id: SegmentId,
    /// The generation of the catalog when the checkpoint was begun.
    pub(crate) generation: u64,
    /// The last covered frame.
    pub(crate) frame: FrameNumber,
    /// The last commit as of `frame`.
    pub(crate) sequence: Sequence,
    /// The greatest time as of `frame`.
    pub(crate) time: Timestamp,
    /// The epoch as of `frame`.
    pub(crate) epoch: u32,
    /// The retention watermark as of `frame`.
    pub(crate) retention_watermark: Sequence,
    /// The segment and offset at which `frame` ends.
    pub(crate) end: (SegmentId, u64),
    /// Every frame up to this one was durable when the file got its name.
    pub(crate) durable_watermark: FrameNumber,
    /// The state of the hash index, and the number of its entries.
    pub(crate) slots: (u64, u64),
    /// The number of live keys in all keyspaces, including those with a deadline.
    pub(crate) live: u64,
    /// The next slot to assign in the segment table.
    pub(crate) next_slot: u32,
    /// The number of covered segments in the table.
    pub(crate) segments: u32,
    /// The number of sections in the table.
    pub(crate) sections: u32,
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
    /// The slot of the segment in the segment table, to which addresses refer.
    pub(crate) slot: u32,
    /// The end of the last covered frame.
    pub(crate) end: u64,
    pub(crate) live_bytes: u64,
    /// In a compacted segment: bytes of tombstones that must stay because they hide older entries.
    pub(crate) hiding_bytes: u64,
    pub(crate) last_sequence: u64,
    /// How many of the frame starts belong to this segment.
    pub(crate) starts: u32,
    /// The stream and linked segments to which entries in this segment refer.
    pub(crate) streams: Vec<SegmentId>,
    /// The end of its last value in a linked segment; 0 if it has none.
    pub(crate) linked_end: u32,
}

/// The contents of a section.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SectionKind {
    /// The pages of the hash index. Each chunk is a group of pages.
    Slots,
    /// A run of keys. Newer runs come first.
    KeyRun,
    /// A run of hash-only entries. Newer runs come first.
    HashRun,
    /// The deadline, the hash and the keyspace of each expiring key, ascending.
    Deadlines,
    /// The keys whose hashes collide: hash, address, sequence, and number within the commit.
    Collisions,
    /// Tombstones in the hash index that are no longer needed: hash and address.
    Tombstones,
    /// Offsets of frame starts in units of 8 bytes, segment by segment.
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
}

/// A section of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) kind: SectionKind,
    pub(crate) offset: u64,
    pub(crate) length: u64,
    /// For a run, the number of its records comes first. Only version 1 uses the other two.
    pub(crate) shape: [u64; 3],
    pub(crate) chunks: Chunks,
}

/// A part of a section with its own checksum.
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

/// The chunk records of a section. They stay in the bytes of the table, because their number grows with the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Chunks(Bytes);

impl Chunks {
    pub(crate) fn push(&mut self, length: u32, sum: u32) {
        let mut records = BytesMut::from(std::mem::take(&mut self.0));
        records.extend_from_slice([length, sum].map(u32::to_le_bytes).as_flattened());
        self.0 = records.freeze();
    }
}

impl std::ops::Deref for Chunks {
    type Target = [Chunk];

    fn deref(&self) -> &[Chunk] {
        bytemuck::cast_slice(&self.0)
    }
}

impl SectionKind {
    const ALL: [(Self, u32); 14] = [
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
    ];

    fn code(self) -> u32 {
        Self::ALL.iter().find(|(kind, _)| *kind == self).map_or(0, |(_, code)| *code)
    }

    fn from_code(code: u32) -> Option<Self> {
        Self::ALL.iter().find(|(_, known)| *known == code).map(|(kind, _)| *kind)
    }
}

impl Head {
    /// Completes the head for a table at `table_at`, and returns it with the encoded table.
    pub(crate) fn seal(self, table: &Table) -> (Self, Bytes) {
        let bytes = table.encode();
        let count = |length: usize| u32::try_from(length).expect("fewer than 2^32");
        let head = Self {
            length: self.table_at + length_u64(bytes.len()),
            table_sum: checksum::plain(&bytes),
            segments: count(table.segments.len()),
            sections: count(table.sections.len()),
            ..self
        };
        (head, bytes.into())
    }

    /// A head that covers nothing yet.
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
        }
    }

    pub(crate) fn encode(&self) -> [u8; HEAD_BYTES] {
        let mut bytes = [0; HEAD_BYTES];
        put_at(&mut bytes, 0, &MAGIC);
        put_at(&mut bytes, 16, &self.version.to_le_bytes());
        put_at(&mut bytes, 20, &self.epoch.to_le_bytes());
        put_at(&mut bytes, 24, &self.length.to_le_bytes());
        put_at(&mut bytes, 32, &self.table_at.to_le_bytes());
        put_at(&mut bytes, 40, &self.store_id);
        let (end_segment, end_offset) = self.end;
        let (index_state, index_entries) = self.slots;
        let numbers = [
            self.id.0,
            self.generation,
            self.frame.0,
            self.sequence.0,
            self.time.0,
            self.retention_watermark.0,
            end_segment.0,
            end_offset,
            self.durable_watermark.0,
            index_state,
            index_entries,
            self.live,
        ];
        for (index, number) in numbers.iter().enumerate() {
            put_at(&mut bytes, 56 + 8 * index, &number.to_le_bytes());
        }
        put_at(&mut bytes, 152, &self.next_slot.to_le_bytes());
        put_at(&mut bytes, 156, &self.segments.to_le_bytes());
        put_at(&mut bytes, 160, &self.sections.to_le_bytes());
        put_at(&mut bytes, 164, &self.table_sum.to_le_bytes());
        let sum = checksum::plain(&bytes[..252]);
        put_at(&mut bytes, 252, &sum.to_le_bytes());
        bytes
    }

    /// Decodes a head; `None` if the bytes are not a valid one.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        if bytes.len() < HEAD_BYTES || bytes[..16] != MAGIC || !(1..=VERSION).contains(&u32_at(bytes, 16)) {
            return None;
        }
        if checksum::plain(&bytes[..252]) != u32_at(bytes, 252) || !is_zero(&bytes[168..252]) {
            return None;
        }
        let number = |index: usize| u64_at(bytes, 56 + 8 * index);
        let head = Self {
            version: u32_at(bytes, 16),
            epoch: u32_at(bytes, 20),
            length: u64_at(bytes, 24),
            table_at: u64_at(bytes, 32),
            store_id: array_at(bytes, 40),
            id: SegmentId(number(0)),
            generation: number(1),
            frame: FrameNumber(number(2)),
            sequence: Sequence(number(3)),
            time: Timestamp(number(4)),
            retention_watermark: Sequence(number(5)),
            end: (SegmentId(number(6)), number(7)),
            durable_watermark: FrameNumber(number(8)),
            slots: (number(9), number(10)),
            live: number(11),
            next_slot: u32_at(bytes, 152),
            segments: u32_at(bytes, 156),
            sections: u32_at(bytes, 160),
            table_sum: u32_at(bytes, 164),
        };
        // Only the time may be greater than `NUMBERS_END`.
        const TIME_INDEX: usize = 4;
        let is_small = |index: usize| index == TIME_INDEX || number(index) < NUMBERS_END;
        let is_whole = (0..12).all(is_small)
            && head.durable_watermark >= head.frame
            && head.length < NUMBERS_END
            && (length_u64(HEAD_BYTES)..=head.length).contains(&head.table_at);
        is_whole.then_some(head)
    }

    /// Decodes the table of this head; `None` if the bytes do not match.
    pub(crate) fn table(&self, bytes: &Bytes) -> Option<Table> {
        if checksum::plain(bytes) != self.table_sum {
            return None;
        }
        Table::decode(bytes, usize::try_from(self.segments).ok()?, usize::try_from(self.sections).ok()?)
            .filter(|table| table.fits(self))
    }
}

impl Table {
    fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let count = |length: usize| u32::try_from(length).expect("fewer than 2^32").to_le_bytes();
        for segment in &self.segments {
            bytes.extend_from_slice(&segment.id.0.to_le_bytes());
            bytes.extend_from_slice(&segment.nonce);
            for number in [segment.end, segment.live_bytes, segment.hiding_bytes, segment.last_sequence] {
                bytes.extend_from_slice(&number.to_le_bytes());
            }
            bytes.extend_from_slice(&segment.slot.to_le_bytes());
            bytes.extend_from_slice(&segment.starts.to_le_bytes());
            bytes.extend_from_slice(&count(segment.streams.len()));
            bytes.extend_from_slice(&segment.linked_end.to_le_bytes());
        }
        for section in &self.sections {
            bytes.extend_from_slice(&section.kind.code().to_le_bytes());
            bytes.extend_from_slice(&count(section.chunks.len()));
            for number in [section.offset, section.length].iter().chain(&section.shape) {
                bytes.extend_from_slice(&number.to_le_bytes());
            }
            bytes.extend_from_slice(&[0; 16]);
        }
        for section in &self.sections {
            bytes.extend_from_slice(&section.chunks.0);
        }
        for stream in self.segments.iter().flat_map(|segment| &segment.streams) {
            bytes.extend_from_slice(&stream.0.to_le_bytes());
        }
        bytes
    }

    fn decode(bytes: &Bytes, segments: usize, sections: usize) -> Option<Self> {
        let (records, rest) = bytes.split_at_checked(segments.checked_mul(SEGMENT)?)?;
        let (parts, mut rest) = rest.split_at_checked(sections.checked_mul(SECTION)?)?;
        let mut table = Self::default();
        for part in parts.chunks_exact(SECTION) {
            let count = usize::try_from(u32_at(part, 4)).ok()?;
            let (chunks, behind) = rest.split_at_checked(count.checked_mul(CHUNK)?)?;
            rest = behind;
            table.sections.push(Section {
                kind: SectionKind::from_code(u32_at(part, 0))?,
                offset: u64_at(part, 8),
                length: u64_at(part, 16),
                shape: [u64_at(part, 24), u64_at(part, 32), u64_at(part, 40)],
                chunks: Chunks(bytes.slice_ref(chunks)),
            });
            if !is_zero(&part[48..]) {
                return None;
            }
        }
        for record in records.chunks_exact(SEGMENT) {
            let count = usize::try_from(u32_at(record, 64)).ok()?;
            let (streams, behind) = rest.split_at_checked(count.checked_mul(8)?)?;
            rest = behind;
            table.segments.push(CoveredSegment {
                id: SegmentId(u64_at(record, 0)),
                nonce: array_at(record, 8),
                end: u64_at(record, 24),
                live_bytes: u64_at(record, 32),
                hiding_bytes: u64_at(record, 40),
                last_sequence: u64_at(record, 48),
                slot: u32_at(record, 56),
                starts: u32_at(record, 60),
                streams: streams.chunks_exact(8).map(|stream| SegmentId(u64_at(stream, 0))).collect(),
                linked_end: u32_at(record, 68),
            });
        }
        rest.is_empty().then_some(table)
    }

    /// Whether all parts lie where the format permits them.
    fn fits(&self, head: &Head) -> bool {
        self.sections_fit(head) && self.segments_are_valid()
    }

    /// Whether the sections lie in order between the head and the table, and their chunks fill them exactly.
    fn sections_fit(&self, head: &Head) -> bool {
        let mut end = length_u64(HEAD_BYTES);
        for section in &self.sections {
            let chunk_bytes: u64 = section.chunks.iter().map(Chunk::length).sum();
            let is_in_order = section.offset >= end && section.offset.is_multiple_of(ALIGN);
            end = section.offset.saturating_add(section.length);
            let fits = is_in_order
                && end <= head.table_at
                && chunk_bytes == section.length
                && section.chunks.iter().all(|chunk| chunk.length() <= CHUNK_MAX);
            if !fits {
                return false;
            }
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
        let mut slots: Vec<u32> = self.segments.iter().map(|segment| segment.slot).collect();
        slots.sort_unstable();
        slots.dedup();
        self.segments.is_sorted_by(|one, next| one.id < next.id)
            && self.segments.iter().all(is_within_limits)
            && slots.len() == self.segments.len()
    }
}

#[cfg(test)]
mod tests;
