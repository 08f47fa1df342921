//! Encodes and decodes the catalog, the manifest of a store (`docs/format.md` §3). It lists the segments, and
//! records the state of the log at the time when it was written. A store keeps two copies of the catalog, and
//! an open starts from one of them.
//!
//! ```text
//! header (256 bytes) | one description (96 bytes) for each segment | 4 zeros | checksum of all bytes before
//! ```
//!
//! Besides log segments and linked segments there are *compacted* ones, which compaction writes, and *stream
//! segments* with one long value each.
//!
//! Invariant: a catalog that decodes has ascending ids and at most one active segment, the last of the log.

use super::bytes::{array_at, is_zero, length_u64, put_at, u32_at, u64_at};
use super::checksum::{self, Nonce};
use super::identity;
use super::segment_header::{self, SegmentHeader, SegmentKind, stream_file_length};
use super::{NUMBERS_END, VERSION, magic};
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};

const MAGIC: [u8; 16] = magic(b"CATL");
// The lengths of the parts of the file, in bytes. The footer is four zeros and the checksum.
const HEADER: usize = 256;
const DESCRIPTION: usize = 96;
const FOOTER: usize = 8;
const CHECKSUM_BYTES: usize = 4;
/// The only flag in the header: the store was closed cleanly.
const CLOSED: u32 = 1;
// The values of the state byte in a segment description.
const STATE_ACTIVE: u8 = 0;
const STATE_SEALED: u8 = 1;

/// One generation of the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Catalog {
    /// Grows with every catalog that is written. An open uses the valid copy with the higher generation.
    pub(crate) generation: u64,
    /// A copy of the identity file.
    pub(crate) identity: [u8; identity::LENGTH],
    /// Grows with every open for writing.
    pub(crate) epoch: u32,
    /// Whether the store was closed cleanly. If so, the active segment ends at `active_end` and is durable.
    pub(crate) closed: bool,
    pub(crate) last_frame: FrameNumber,
    pub(crate) last_sequence: Sequence,
    /// The greatest store time so far.
    pub(crate) time: Timestamp,
    /// Every frame up to this one was durable.
    pub(crate) durable_watermark: FrameNumber,
    /// The offset at which the last frame of the active segment ends, if `closed` is set; otherwise 0.
    pub(crate) active_end: u64,
    /// The oldest commit that the batch log retains.
    pub(crate) retention_watermark: Sequence,
    pub(crate) next_segment: SegmentId,
    /// The commit at which reads of older states begin: the state right before it, and every later state, can
    /// still be read completely. 0 if unknown. This bound is about the versions of keys, wherever they lie,
    /// and `retention_watermark` is about whole commits in the log.
    pub(crate) history: Sequence,
    /// Ascending by id.
    pub(crate) segments: Vec<SegmentDescription>,
}

/// The description of one segment in the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SegmentDescription {
    pub(crate) id: SegmentId,
    pub(crate) kind: SegmentKind,
    /// The random value that salts the checksums of the segment's frames.
    pub(crate) nonce: Nonce,
    /// The offset of the segment's first byte in the whole log.
    pub(crate) base: LogOffset,
    pub(crate) first_frame: FrameNumber,
    /// `None` while the segment is active.
    pub(crate) sealed: Option<Sealed>,
    /// The checksum of the value of a stream segment. Other segments do not set it.
    pub(crate) payload_checksum: u32,
    /// In a stream segment, the length of its value. In a compacted segment, a number that tells
    /// [where its dictionary is](super::dictionary::Placement), or 0 if it has none.
    pub(crate) payload_length: u64,
}

/// The facts about a complete segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sealed {
    /// The length in bytes, with the header. The file may be longer. For a linked segment this is only a
    /// minimum, because the record log may have appended to the file.
    pub(crate) length: u64,
    pub(crate) last_frame: FrameNumber,
    /// The highest commit sequence in the segment. This field and `last_frame` are 0 for a stream.
    pub(crate) last_sequence: Sequence,
}

impl Catalog {
    /// How many bytes [`Catalog::claimed_length`] needs.
    pub(crate) const HEADER_BYTES: u64 = HEADER as u64;

    /// The file length that a catalog with this beginning claims; `None` if it is not a catalog.
    pub(crate) fn claimed_length(header: &[u8]) -> Option<u64> {
        if header.len() < HEADER || header[..16] != MAGIC {
            return None;
        }
        Some(u64_at(header, 32))
    }

    pub(crate) fn encoded_length(&self) -> u64 {
        Self::length_with(self.segments.len())
    }

    /// The length of a catalog that lists this many segments.
    pub(crate) fn length_with(segments: usize) -> u64 {
        length_u64(HEADER + DESCRIPTION * segments + FOOTER)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let length = HEADER + DESCRIPTION * self.segments.len() + FOOTER;
        let mut bytes = vec![0; length];
        let count = u32::try_from(self.segments.len()).expect("fewer than 2^32 segments");
        let flags = if self.closed { CLOSED } else { 0 };
        put_at(&mut bytes, 0, &MAGIC);
        put_at(&mut bytes, 16, &VERSION.to_le_bytes());
        put_at(&mut bytes, 20, &count.to_le_bytes());
        put_at(&mut bytes, 24, &self.generation.to_le_bytes());
        put_at(&mut bytes, 32, &length_u64(length).to_le_bytes());
        put_at(&mut bytes, 40, &self.identity);
        put_at(&mut bytes, 168, &self.epoch.to_le_bytes());
        put_at(&mut bytes, 172, &flags.to_le_bytes());
        put_at(&mut bytes, 176, &self.last_frame.0.to_le_bytes());
        put_at(&mut bytes, 184, &self.last_sequence.0.to_le_bytes());
        put_at(&mut bytes, 192, &self.time.0.to_le_bytes());
        put_at(&mut bytes, 200, &self.durable_watermark.0.to_le_bytes());
        put_at(&mut bytes, 208, &self.active_end.to_le_bytes());
        put_at(&mut bytes, 216, &self.retention_watermark.0.to_le_bytes());
        put_at(&mut bytes, 224, &self.next_segment.0.to_le_bytes());
        put_at(&mut bytes, 232, &self.history.0.to_le_bytes());
        let (descriptions, _) = bytes[HEADER..].as_chunks_mut::<DESCRIPTION>();
        for (description, segment) in descriptions.iter_mut().zip(&self.segments) {
            segment.encode(description);
        }
        let sum_at = length - CHECKSUM_BYTES;
        let sum = checksum::plain(&bytes[..sum_at]);
        put_at(&mut bytes, sum_at, &sum.to_le_bytes());
        bytes
    }

    /// Decodes a catalog file; `None` if it is incomplete or damaged.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let descriptions = Self::verified_descriptions(bytes)?;
        let flags = u32_at(bytes, 172);
        let has_unknown_flags = flags & !CLOSED != 0;
        if has_unknown_flags {
            return None;
        }
        let (descriptions, _) = descriptions.as_chunks::<DESCRIPTION>();
        let segments =
            descriptions.iter().map(|bytes| SegmentDescription::decode(bytes)).collect::<Option<Vec<_>>>()?;
        let catalog = Self {
            generation: u64_at(bytes, 24),
            identity: array_at(bytes, 40),
            epoch: u32_at(bytes, 168),
            closed: flags & CLOSED != 0,
            last_frame: FrameNumber(u64_at(bytes, 176)),
            last_sequence: Sequence(u64_at(bytes, 184)),
            time: Timestamp(u64_at(bytes, 192)),
            durable_watermark: FrameNumber(u64_at(bytes, 200)),
            active_end: u64_at(bytes, 208),
            retention_watermark: Sequence(u64_at(bytes, 216)),
            next_segment: SegmentId(u64_at(bytes, 224)),
            history: Sequence(u64_at(bytes, 232)),
            segments,
        };
        catalog.is_valid().then_some(catalog)
    }

    /// Checks the magic, the version, the length, the checksum and the reserved zeros of a catalog file.
    /// Returns the bytes of its segment descriptions.
    fn verified_descriptions(bytes: &[u8]) -> Option<&[u8]> {
        if bytes.len() < HEADER + FOOTER {
            return None;
        }
        let has_known_format = bytes[..16] == MAGIC && u32_at(bytes, 16) == VERSION;
        let has_claimed_length = u64_at(bytes, 32) == length_u64(bytes.len());
        if !has_known_format || !has_claimed_length {
            return None;
        }

        let footer_at = bytes.len() - FOOTER;
        let descriptions = &bytes[HEADER..footer_at];
        let claimed_count = usize::try_from(u32_at(bytes, 20)).ok()?;
        if !descriptions.len().is_multiple_of(DESCRIPTION)
            || descriptions.len() / DESCRIPTION != claimed_count
        {
            return None;
        }

        let sum_at = bytes.len() - CHECKSUM_BYTES;
        if checksum::plain(&bytes[..sum_at]) != u32_at(bytes, sum_at) {
            return None;
        }
        let reserved_bytes_are_zero = is_zero(&bytes[240..HEADER]) && is_zero(&bytes[footer_at..sum_at]);
        reserved_bytes_are_zero.then_some(descriptions)
    }

    /// Whether the decoded fields agree with each other, and are small enough to calculate with.
    fn is_valid(&self) -> bool {
        let ids_ascend = self.segments.windows(2).all(|pair| pair[0].id < pair[1].id);
        let ids_are_below_next = self.segments.last().is_none_or(|last| last.id < self.next_segment);
        let unsealed_count = self.segments.iter().filter(|segment| segment.sealed.is_none()).count();
        let only_active_is_unsealed = unsealed_count == usize::from(self.active().is_some());
        let numbers_are_small = are_below_limit(&[
            self.last_frame.0,
            self.last_sequence.0,
            self.durable_watermark.0,
            self.retention_watermark.0,
            self.history.0,
            self.next_segment.0,
        ]);
        ids_ascend
            && ids_are_below_next
            && only_active_is_unsealed
            && numbers_are_small
            && self.segments.iter().all(SegmentDescription::is_valid)
    }

    /// The segments of one kind, ascending by id.
    pub(crate) fn of_kind(&self, kind: SegmentKind) -> impl DoubleEndedIterator<Item = &SegmentDescription> {
        self.segments.iter().filter(move |s| s.kind == kind)
    }

    /// The active segment: the last log segment, unless it is sealed.
    pub(crate) fn active(&self) -> Option<&SegmentDescription> {
        self.of_kind(SegmentKind::Log).next_back().filter(|last| last.sealed.is_none())
    }

    /// Seals the active segment, and makes `successor` the active one.
    pub(crate) fn seal_log(&mut self, sealed: Sealed, successor: SegmentDescription) {
        if let Some(active) = self.segments.iter_mut().rfind(|description| description.sealed.is_none()) {
            active.sealed = Some(sealed);
        }
        self.add(successor);
    }

    pub(crate) fn segment(&self, id: SegmentId) -> Option<&SegmentDescription> {
        self.segments.binary_search_by_key(&id, |s| s.id).ok().map(|at| &self.segments[at])
    }

    pub(crate) fn segment_mut(&mut self, id: SegmentId) -> Option<&mut SegmentDescription> {
        self.segments.binary_search_by_key(&id, |s| s.id).ok().map(|at| &mut self.segments[at])
    }

    /// Adds a segment, keeping the order by id. Raises `next_segment` above its id.
    pub(crate) fn add(&mut self, description: SegmentDescription) {
        self.next_segment = self.next_segment.max(description.id.next());
        let at = self.segments.partition_point(|s| s.id < description.id);
        self.segments.insert(at, description);
    }
}

impl SegmentDescription {
    /// The description of the segment with this header, before it is sealed.
    pub(crate) fn active(header: &SegmentHeader) -> Self {
        let SegmentHeader { id, kind, nonce, base, first_frame, .. } = *header;
        Self { id, kind, nonce, base, first_frame, sealed: None, payload_checksum: 0, payload_length: 0 }
    }

    /// The description of a linked segment to which no entry refers yet.
    pub(crate) fn linked(id: SegmentId, nonce: Nonce) -> Self {
        Self {
            id,
            kind: SegmentKind::Linked,
            nonce,
            base: LogOffset(0),
            first_frame: FrameNumber(0),
            sealed: Some(Sealed { length: segment_header::LENGTH, ..Sealed::default() }),
            payload_checksum: 0,
            payload_length: 0,
        }
    }

    /// Whether `header` belongs to this segment in the store with this id.
    pub(crate) fn has_header(&self, header: &SegmentHeader, store_id: [u8; 16]) -> bool {
        let is_own = header.id == self.id && header.store_id == store_id;
        // The header of a linked segment has the ids of its record log, so only the nonce can agree.
        header.nonce == self.nonce && (is_own || self.kind == SegmentKind::Linked)
    }

    /// Whether the numbers do not contradict each other and are small enough to calculate with.
    pub(crate) fn is_valid(&self) -> bool {
        if !are_below_limit(&[self.base.0, self.first_frame.0, self.payload_length]) {
            return false;
        }
        // Frame numbers begin at 1.
        let has_first_frame = self.first_frame.0 > 0;
        let Some(sealed) = self.sealed else { return has_first_frame };
        if !are_below_limit(&[sealed.length, sealed.last_frame.0, sealed.last_sequence.0]) {
            return false;
        }
        let holds_header = sealed.length >= segment_header::LENGTH;
        match self.kind {
            SegmentKind::Stream => sealed.length == stream_file_length(self.payload_length),
            SegmentKind::Linked => holds_header,
            SegmentKind::Log | SegmentKind::Compacted => {
                // In a segment without frames, the last frame is the one before the first.
                let frames_are_in_order = sealed.last_frame.0 + 1 >= self.first_frame.0;
                holds_header && has_first_frame && frames_are_in_order
            }
        }
    }

    /// Writes the description into `bytes`, which must be [`DESCRIPTION`] zeros.
    fn encode(&self, bytes: &mut [u8]) {
        let sealed = self.sealed.unwrap_or_default();
        put_at(bytes, 0, &self.id.0.to_le_bytes());
        bytes[8] = self.kind.code();
        bytes[9] = if self.sealed.is_some() { STATE_SEALED } else { STATE_ACTIVE };
        put_at(bytes, 16, &sealed.length.to_le_bytes());
        put_at(bytes, 24, &self.nonce);
        put_at(bytes, 40, &self.base.0.to_le_bytes());
        put_at(bytes, 48, &self.first_frame.0.to_le_bytes());
        put_at(bytes, 56, &sealed.last_frame.0.to_le_bytes());
        put_at(bytes, 64, &sealed.last_sequence.0.to_le_bytes());
        put_at(bytes, 72, &self.payload_checksum.to_le_bytes());
        put_at(bytes, 80, &self.payload_length.to_le_bytes());
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let reserved_bytes_are_zero =
            is_zero(&bytes[10..16]) && is_zero(&bytes[76..80]) && is_zero(&bytes[88..]);
        if !reserved_bytes_are_zero {
            return None;
        }
        let sealed_fields = Sealed {
            length: u64_at(bytes, 16),
            last_frame: FrameNumber(u64_at(bytes, 56)),
            last_sequence: Sequence(u64_at(bytes, 64)),
        };
        let sealed = match bytes[9] {
            STATE_SEALED => Some(sealed_fields),
            // An active segment must have zeros in these fields.
            STATE_ACTIVE if sealed_fields == Sealed::default() => None,
            _ => return None,
        };
        Some(Self {
            id: SegmentId(u64_at(bytes, 0)),
            kind: SegmentKind::from_code(bytes[8])?,
            nonce: array_at(bytes, 24),
            base: LogOffset(u64_at(bytes, 40)),
            first_frame: FrameNumber(u64_at(bytes, 48)),
            sealed,
            payload_checksum: u32_at(bytes, 72),
            payload_length: u64_at(bytes, 80),
        })
    }
}

/// Whether all numbers are below the limit of the format, so that sums of a few of them cannot overflow.
fn are_below_limit(numbers: &[u64]) -> bool {
    numbers.iter().all(|&number| number < NUMBERS_END)
}

#[cfg(test)]
mod tests {
    use super::{Catalog, Sealed, SegmentDescription};
    use crate::format::segment_header::SegmentKind;
    use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};

    /// A catalog with a sealed log segment and an active one.
    fn sample() -> Catalog {
        let log = |id: u64, sealed| SegmentDescription {
            id: SegmentId(id),
            kind: SegmentKind::Log,
            nonce: [3; 16],
            base: LogOffset(id * 1000),
            first_frame: FrameNumber(id),
            sealed,
            payload_checksum: 0,
            payload_length: 0,
        };
        let sealed = Some(Sealed { length: 4096, last_frame: FrameNumber(4), last_sequence: Sequence(3) });
        Catalog {
            generation: 12,
            identity: [5; 128],
            epoch: 2,
            closed: true,
            last_frame: FrameNumber(9),
            last_sequence: Sequence(7),
            time: Timestamp(1 << 60),
            durable_watermark: FrameNumber(9),
            active_end: 640,
            retention_watermark: Sequence(2),
            next_segment: SegmentId(6),
            history: Sequence(3),
            segments: vec![log(1, sealed), log(5, None)],
        }
    }

    #[test]
    fn f04_every_flipped_bit_is_noticed() {
        let good = sample().encode();
        // Header and footer, and two descriptions.
        assert_eq!(good.len(), 264 + 2 * 96);
        assert_eq!(Catalog::decode(&good), Some(sample()));
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(Catalog::decode(&bad), None, "bit {bit}");
        }
        for length in 0..good.len() {
            assert_eq!(Catalog::decode(&good[..length]), None, "cut at {length}");
        }
    }

    /// If the decoder ignored these fields of an active segment, two different files would have the same
    /// meaning, and an open would write back other bytes than it has read.
    #[test]
    fn a_length_or_an_end_of_an_active_segment_is_refused() {
        let good = sample().encode();
        // The active segment has the last description, which the footer follows.
        let active_at = good.len() - 8 - 96;
        // The offsets of the length, the last frame and the last sequence in a description.
        for field in [16, 56, 64] {
            let mut bad = good.clone();
            bad[active_at + field] = 1;
            // The checksum is made to match, so that only the field is wrong.
            let end = bad.len() - 4;
            let sum = crate::format::checksum::plain(&bad[..end]);
            bad[end..].copy_from_slice(&sum.to_le_bytes());
            assert_eq!(Catalog::decode(&bad), None, "field at {field}");
        }
    }

    /// An open that continued from the sequence 2^64 - 1 would overflow.
    #[test]
    fn a_sequence_that_no_store_reaches_is_not_sound() {
        let mut catalog = sample();
        catalog.segments[0].sealed.as_mut().unwrap().last_sequence = Sequence(u64::MAX);
        assert_eq!(Catalog::decode(&catalog.encode()), None);
    }

    #[test]
    fn two_active_segments_are_not_sound() {
        let mut catalog = sample();
        catalog.segments[0].sealed = None;
        assert_eq!(Catalog::decode(&catalog.encode()), None);
    }
}
