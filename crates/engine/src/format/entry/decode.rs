//! The general decoder of an entry's header: first its fixed part, and then the fields that its flags select.
//!
//! Invariant: it refuses every header that the encoder would not write.

use super::packed::Packed;
use super::plain::COMMON_FLAGS;
use super::{
    CHUNKED, CODEC, DEADLINE, EXTERNAL, EntryFault, EntryHeader, FIXED, HASH_ONLY, KNOWN_FLAGS, KeyRevision,
    LINKED, LZ4, Layout, LinkedPlace, MOVED, MOVED_BYTES, Moved, NAMESPACE, NAMESPACE_BYTES, Place, REVISION,
    Subject, TOMBSTONE,
};
use crate::format::bytes::{array_at, u16_at, u32_at, u64_at};
use crate::format::keyspace::Keyspace;
use crate::format::{CHUNKED_ABOVE, NUMBERS_END};
use crate::numbers::{SegmentId, Sequence, Timestamp};

/// The fixed part of an entry, packed or not.
#[derive(Clone, Copy)]
pub(crate) struct Fixed {
    /// The flags, with their meanings in an entry that is not packed. A packed entry never has [`MOVED`].
    flags: u16,
    key_length: u16,
    payload_length: u64,
    packed: Option<Packed>,
}

impl Fixed {
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, EntryFault> {
        if bytes.len() < FIXED {
            return Err(EntryFault::Short);
        }
        if let Some(word) = Packed::of(bytes) {
            let flags = word.unpacked_flags();
            let key_length = u16::try_from(word.key_length()).map_err(|_| EntryFault::Malformed)?;
            return Ok(Self { flags, key_length, payload_length: word.payload_length(), packed: Some(word) });
        }
        let flags = u16_at(bytes, 0);
        if flags & !KNOWN_FLAGS != 0 {
            return Err(EntryFault::Unknown);
        }
        let key_length = u16_at(bytes, 2);
        Ok(Self { flags, key_length, payload_length: u32_at(bytes, 4).into(), packed: None })
    }

    /// The same part, if it has only common flags. The compiler then drops the code for the others from its caller.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn common(self) -> Option<Self> {
        let is_common = self.packed.is_none() && !self.has(!COMMON_FLAGS);
        is_common.then_some(Self { flags: self.flags & COMMON_FLAGS, packed: None, ..self })
    }

    /// Whether any of `flags` is set.
    #[cfg_attr(optimized, inline(always))]
    fn has(self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn header_length(self) -> u64 {
        let field = |flags: u16, length: u64| if self.has(flags) { length } else { 0 };
        FIXED as u64
            + self.packed.map_or(0, Packed::rank_bytes)
            + field(DEADLINE, 8)
            + field(MOVED, MOVED_BYTES)
            + field(REVISION, KeyRevision::BYTES)
            + field(HASH_ONLY, 8)
            + field(EXTERNAL | LINKED, 16)
            + field(CODEC, 2)
            + field(NAMESPACE, NAMESPACE_BYTES)
            + u64::from(self.key_length)
    }

    /// Whether the fixed part has a combination that the encoder never writes.
    #[cfg_attr(optimized, inline(always))]
    fn contradicts_itself(self, checksum: u32) -> bool {
        let has_payload = self.payload_length != 0;
        let is_long = self.payload_length > CHUNKED_ABOVE;
        let has_value = has_payload || checksum != 0 || self.has(EXTERNAL | LINKED);
        self.has(CHUNKED) != is_long
            || (self.has(TOMBSTONE) && (has_value || self.has(DEADLINE)))
            || (self.has(EXTERNAL | LINKED) && has_payload)
            || (self.has(CODEC) && (!has_payload || is_long))
            || (self.has(HASH_ONLY) && self.key_length != 0)
            || (self.has(REVISION) && self.has(MOVED | TOMBSTONE))
            || (self.has(LINKED) && self.has(EXTERNAL | MOVED))
    }

    /// The position of the value; `None` if it is invalid. `reference` is the field for an external or linked
    /// value: the segment, and then a length of 8 bytes (external), or a start and a length of 4 (linked).
    #[cfg_attr(optimized, inline(always))]
    fn place(self, reference: Option<[u8; 16]>, checksum: u32) -> Option<Place> {
        let Some(reference) = reference else {
            return Some(if self.has(TOMBSTONE) {
                Place::None
            } else if self.has(CODEC) {
                Place::Compressed { length: self.payload_length, checksum }
            } else {
                Place::Inline { length: self.payload_length, checksum }
            });
        };
        let segment = SegmentId(u64_at(&reference, 0));
        if self.has(LINKED) {
            let start = u32_at(&reference, 8);
            let place = LinkedPlace { segment, start, length: u32_at(&reference, 12), checksum };
            return place.is_valid().then_some(Place::Linked(place));
        }
        let length = u64_at(&reference, 8);
        let is_within_limits = segment.0 < NUMBERS_END && length < NUMBERS_END;
        is_within_limits.then_some(Place::External { segment, length, checksum })
    }
}

impl<'a> EntryHeader<'a> {
    /// The length of the header, from its first [`FIXED`] bytes.
    pub(crate) fn header_length_of(fixed: &[u8]) -> Result<u64, EntryFault> {
        Ok(Fixed::decode(fixed)?.header_length())
    }

    /// Decodes the entry at `start` of its segment. `bytes` begin there and contain at least the header.
    pub(crate) fn decode(bytes: &'a [u8], start: u64, alignment: u64) -> Result<(Self, Layout), EntryFault> {
        Self::decode_after(Fixed::decode(bytes)?, bytes, start, alignment)
    }

    /// [`Self::decode`] for a caller that has decoded the fixed part of `bytes`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn decode_after(
        fixed: Fixed,
        bytes: &'a [u8],
        start: u64,
        alignment: u64,
    ) -> Result<(Self, Layout), EntryFault> {
        let header_length = fixed.header_length();
        if (bytes.len() as u64) < header_length {
            return Err(EntryFault::Short);
        }
        let header_end = usize::try_from(header_length).map_err(|_| EntryFault::Malformed)?;
        let checksum = u32_at(bytes, 8);

        // Read the optional fields in their order. `take` returns the offset of the next field, and moves
        // past it.
        let mut at = FIXED;
        let mut take = |length: usize| {
            at += length;
            at - length
        };
        // `rank` is `Some` only in a packed entry. `Packed::rank` calls the closure, and so consumes 8 bytes,
        // only if the entry has the field `rank`.
        let rank = fixed.packed.and_then(|word| word.rank(|| Some(u64_at(bytes, take(8)))));
        let deadline = if fixed.has(DEADLINE) { Some(Timestamp(u64_at(bytes, take(8)))) } else { None };
        let moved = if fixed.has(MOVED) {
            let field = take(20);
            let sequence = Sequence(u64_at(bytes, field));
            let time = Some(Timestamp(u64_at(bytes, field + 8)));
            Some(Moved { sequence, time, ordinal: u32_at(bytes, field + 16) })
        } else {
            rank.map(|(sequence, ordinal)| Moved { sequence, time: None, ordinal })
        };
        let has_revision = fixed.has(MOVED | REVISION);
        let revision = if has_revision { KeyRevision::decode(&array_at(bytes, take(12))) } else { None };
        let hash = if fixed.has(HASH_ONLY) { Some(u64_at(bytes, take(8))) } else { None };
        let reference = if fixed.has(EXTERNAL | LINKED) { Some(array_at(bytes, take(16))) } else { None };
        let codec = if fixed.has(CODEC) { Some(u16_at(bytes, take(2))) } else { None };
        if codec.is_some_and(|id| id != LZ4) {
            return Err(EntryFault::Unknown);
        }
        let full_key = &bytes[at..header_end];
        let namespace = fixed.has(NAMESPACE).then(|| Keyspace::of_full(full_key));
        let key = &bytes[header_end - usize::from(fixed.key_length)..header_end];

        // Refuse what the encoder never writes. The store's own keyspace is stored without a namespace id.
        let has_bad_namespace = match namespace {
            Some(Keyspace::OWN) => true,
            Some(Keyspace::SYSTEM) => fixed.has(HASH_ONLY | DEADLINE | EXTERNAL | LINKED | CODEC | REVISION),
            _ => false,
        };
        let has_bad_revision = has_revision && revision.is_none();
        let has_bad_sequence = moved.is_some_and(|moved| moved.sequence.0 >= NUMBERS_END);
        if fixed.contradicts_itself(checksum) || has_bad_namespace || has_bad_revision || has_bad_sequence {
            return Err(EntryFault::Malformed);
        }

        let place = fixed.place(reference, checksum).ok_or(EntryFault::Malformed)?;
        let subject = match (namespace, hash) {
            (None, None) => Subject::Key(key),
            (None, Some(hash)) => Subject::Hash(hash),
            (Some(Keyspace::SYSTEM), _) => Subject::System(key),
            (Some(_), None) => Subject::Named(full_key),
            (Some(namespace), Some(hash)) => Subject::NamedHash(namespace, hash),
        };
        let mut header = Self { subject, place, deadline, moved, revision };
        if let Some((sequence, _)) = rank {
            header.revision = Some(revision.unwrap_or(header.implied_revision(sequence)));
            // Only the shortest packed form is valid, which is the form that the encoder chooses.
            if header.packing().map(|packing| packing.word) != fixed.packed {
                return Err(EntryFault::Malformed);
            }
        }
        let layout =
            Layout::new(start, start + header_length, fixed.payload_length, fixed.has(CHUNKED), alignment);
        Ok((header, layout))
    }
}
