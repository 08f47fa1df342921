//! The fast decoder and encoder for the most common entries.
//!
//! Invariant: it accepts only plain entries, and returns the same layout as the general decoder.

use super::packed::Packed;
use super::{
    CODEC, DEADLINE, FIXED, HASH_ONLY, KeyRevision, LZ4, Layout, MOVED, MOVED_BYTES, NAMESPACE,
    NAMESPACE_BYTES, PACKED_CODEC, PACKED_REVISION, REVISION, TOMBSTONE,
};
use crate::format::bytes::{put_at, u16_at, u32_at};
use crate::format::keyspace::Keyspace;
use crate::format::{CHUNKED_ABOVE, NUMBERS_END, UNIT, align_up};
use crate::likely::likely_some;
use crate::numbers::{Sequence, Timestamp};

/// The facts of a plain entry, with offsets in its segment. Nearly every entry is plain: a tombstone or a value in one
/// piece, under a user's key. This decoder exists for speed; `EntryHead::decode` returns the same facts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plain {
    /// The offset of the full key.
    pub(crate) key: u64,
    pub(crate) key_length: u64,
    pub(crate) payload: u64,
    pub(crate) payload_length: u64,
    pub(crate) checksum: u32,
    /// The flags, with the meanings that they have in an entry that is not packed.
    flags: u16,
    pub(crate) deadline: Option<Timestamp>,
    /// The commit, if compaction has moved the entry here.
    pub(crate) sequence: Option<Sequence>,
    /// The offset of the key revision, if the entry records it.
    revision: Option<u64>,
}

impl Plain {
    /// The length of the fixed part.
    pub(crate) const BYTES: u64 = FIXED as u64;

    /// The entry at `start` of its segment, if it is plain. `slice` takes an offset and a length.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn decode<'b>(
        slice: impl Fn(u64, u64) -> Option<&'b [u8]>,
        start: u64,
        alignment: u64,
    ) -> Option<Self> {
        let fixed = likely_some!(slice(start, Self::BYTES).and_then(<[u8]>::first_chunk));
        let mut plain = Self::of_fixed(fixed, start);
        if let Some(word) = Packed::of(fixed) {
            plain.key_length = word.key_length();
            plain.payload_length = word.payload_length();
            let (sequence, _) = word.rank(|| word_at(&slice, plain.key))?;
            plain.sequence = Some(valid(sequence)?);
            plain.key += word.rank_bytes();
            plain.flags = word.flags();
            if plain.has(PACKED_REVISION) {
                plain.flags ^= PACKED_REVISION | REVISION;
            }
            if plain.has(PACKED_CODEC) && plain.payload_length > 0 {
                plain.flags ^= PACKED_CODEC | CODEC;
            }
        }
        if plain.flags != 0 {
            likely_some!(plain.decode_optional(slice));
        }
        plain.with_payload(alignment)
    }

    #[cfg_attr(optimized, inline(always))]
    fn of_fixed(fixed: &[u8; FIXED], start: u64) -> Self {
        Self {
            key: start + Self::BYTES,
            key_length: u16_at(fixed, 2).into(),
            payload: 0,
            payload_length: u32_at(fixed, 4).into(),
            checksum: u32_at(fixed, 8),
            flags: u16_at(fixed, 0),
            deadline: None,
            sequence: None,
            revision: None,
        }
    }

    /// Moves `key` past the optional fields.
    #[cfg_attr(optimized, inline(always))]
    fn decode_optional<'b>(&mut self, slice: impl Fn(u64, u64) -> Option<&'b [u8]>) -> Option<()> {
        if self.has(DEADLINE) {
            self.deadline = Some(Timestamp(word_at(&slice, self.key)?));
            self.key += 8;
        }
        if self.has(REVISION) {
            self.revision = Some(self.key);
            self.key += KeyRevision::BYTES;
        }
        if self.has(!(DEADLINE | REVISION | NAMESPACE)) {
            let has_value = self.payload_length != 0 || self.checksum != 0 || self.has(DEADLINE | REVISION);
            if self.has(!(DEADLINE | REVISION | NAMESPACE | TOMBSTONE | MOVED | CODEC))
                || (self.has(TOMBSTONE) && has_value)
                || (self.has(MOVED) && self.has(REVISION))
            {
                return None;
            }
            if self.has(MOVED) {
                self.sequence = Some(valid(Sequence(word_at(&slice, self.key)?))?);
                self.key += MOVED_BYTES;
                self.revision = Some(self.key - KeyRevision::BYTES);
            }
            if self.has(CODEC) {
                if *slice(self.key, 2)?.first_chunk()? != LZ4.to_le_bytes() || self.payload_length == 0 {
                    return None;
                }
                self.key += 2;
            }
        }
        if self.has(NAMESPACE) {
            Keyspace::numbered(u32::from_be_bytes(*slice(self.key, NAMESPACE_BYTES)?.first_chunk()?))?;
            self.key_length += NAMESPACE_BYTES;
        }
        Some(())
    }

    #[cfg_attr(optimized, inline(always))]
    fn with_payload(self, alignment: u64) -> Option<Self> {
        let payload =
            align_up(self.key + self.key_length, if self.payload_length == 0 { UNIT } else { alignment });
        if self.payload_length > CHUNKED_ABOVE {
            std::hint::cold_path();
            return None;
        }
        Some(Self { payload, ..self })
    }

    #[cfg_attr(optimized, inline(always))]
    fn has(&self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    #[inline]
    pub(crate) fn is_named(&self) -> bool {
        self.has(NAMESPACE)
    }

    #[inline]
    pub(crate) fn is_tombstone(&self) -> bool {
        self.has(TOMBSTONE)
    }

    #[inline]
    pub(crate) fn is_compressed(&self) -> bool {
        self.has(CODEC)
    }

    /// The value of `EntryHead::revision` for this entry. The outer `None` means that the recorded revision is invalid.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn key_revision<'b>(
        &self,
        slice: impl Fn(u64, u64) -> Option<&'b [u8]>,
    ) -> Option<Option<KeyRevision>> {
        let implied =
            |sequence| if self.is_tombstone() { KeyRevision::UNKNOWN } else { KeyRevision::first(sequence) };
        match self.revision {
            None => Some(self.sequence.map(implied)),
            Some(at) => KeyRevision::decode(slice(at, KeyRevision::BYTES)?.first_chunk()?).map(Some),
        }
    }

    /// Decodes an entry without any flag, such as the first version of a key, from its fixed part alone.
    #[inline]
    pub(crate) fn decode_first(fixed: &[u8], start: u64, alignment: u64) -> Option<Self> {
        let plain = Self::of_fixed(fixed.first_chunk()?, start);
        if plain.flags == 0 { plain.with_payload(alignment) } else { None }
    }

    /// The general layout of this entry, which starts at `start`.
    #[inline]
    pub(crate) fn layout(&self, start: u64) -> Layout {
        let Self { payload, payload_length, .. } = *self;
        Layout { start, payload, payload_length, table: None, end: self.end() }
    }

    /// The end of the value, without padding.
    #[inline]
    pub(crate) fn payload_end(&self) -> u64 {
        self.payload + self.payload_length
    }

    /// The end of the entry.
    #[inline]
    pub(crate) fn end(&self) -> u64 {
        align_up(self.payload_end(), UNIT)
    }
}

/// How an entry in a [`PlainHead`] is named.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PlainName<'k> {
    Key(&'k [u8]),
    /// A full key of a namespace.
    Named(&'k [u8]),
    Hash(u64),
}

/// The head of a value in one piece that was not moved. It encodes to the same bytes as its `EntryHead`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlainHead<'k> {
    pub(crate) name: PlainName<'k>,
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) revision: Option<KeyRevision>,
    pub(crate) payload_length: u32,
    pub(crate) checksum: u32,
}

impl PlainHead<'_> {
    /// Appends everything before the padding.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn encode(&self, buffer: &mut Vec<u8>) {
        let (mut flags, key_length) = match self.name {
            PlainName::Key(key) => (0, key.len()),
            PlainName::Named(full) => (NAMESPACE, full.len() - Keyspace::BYTES),
            PlainName::Hash(_) => (HASH_ONLY, 0),
        };
        flags |= self.deadline.map_or(0, |_| DEADLINE) | self.revision.map_or(0, |_| REVISION);
        let mut fixed = [0; FIXED];
        put_at(&mut fixed, 0, &flags.to_le_bytes());
        put_at(&mut fixed, 2, &u16::try_from(key_length).expect("key lengths are checked").to_le_bytes());
        put_at(&mut fixed, 4, &self.payload_length.to_le_bytes());
        put_at(&mut fixed, 8, &self.checksum.to_le_bytes());
        buffer.extend_from_slice(&fixed);
        if let Some(deadline) = self.deadline {
            buffer.extend_from_slice(&deadline.0.to_le_bytes());
        }
        if let Some(revision) = self.revision {
            buffer.extend_from_slice(&revision.encode());
        }
        match self.name {
            PlainName::Key(key) | PlainName::Named(key) => buffer.extend_from_slice(key),
            PlainName::Hash(hash) => buffer.extend_from_slice(&hash.to_le_bytes()),
        }
    }
}

#[cfg_attr(optimized, inline(always))]
fn word_at<'b>(slice: &impl Fn(u64, u64) -> Option<&'b [u8]>, offset: u64) -> Option<u64> {
    Some(u64::from_le_bytes(*slice(offset, 8)?.first_chunk()?))
}

#[cfg_attr(optimized, inline(always))]
fn valid(sequence: Sequence) -> Option<Sequence> {
    (sequence.0 < NUMBERS_END).then_some(sequence)
}
