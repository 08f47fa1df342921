//! The fast decoder and encoder for the most common entries, which reads and commits use. For any other
//! entry, the callers fall back on the general code in `EntryHeader`.
//!
//! An entry is laid out like this. Its flags select the fields in brackets:
//!
//! ```text
//! fixed part  [rank]  [deadline]  [original commit]  [key revision]  [codec]  [namespace]
//! key  padding  payload
//! ```
//!
//! A moved entry records its commit. Usually it is packed for that: its first 8 bytes have a denser encoding
//! that includes the commit, unless the commit needs the field `rank`. A moved entry that is not packed has
//! the field `original commit`.
//!
//! `Plain` is the decoder, and also reads tombstones, moved entries and compressed values. `PlainHeader` is
//! the encoder, and writes only new entries with an uncompressed value.
//!
//! Invariant: the decoder accepts only plain entries, and returns the same layout as the general decoder.

use super::packed::Packed;
use super::{
    CODEC, DEADLINE, FIXED, HASH_ONLY, KeyRevision, LZ4, Layout, MOVED, MOVED_BYTES, NAMESPACE,
    NAMESPACE_BYTES, PACKED_CODEC, PACKED_REVISION, REVISION, TOMBSTONE,
};
use crate::format::bytes::{copy_short, put_at, u16_at, u32_at};
use crate::format::keyspace::Keyspace;
use crate::format::{CHUNKED_ABOVE, NUMBERS_END, UNIT, align_up};
use crate::likely::likely_some;
use crate::numbers::{Sequence, Timestamp};

/// The flags that plain entries often have.
pub(super) const COMMON_FLAGS: u16 = DEADLINE | REVISION | NAMESPACE;
/// All flags that the decoder accepts.
const PLAIN_FLAGS: u16 = COMMON_FLAGS | TOMBSTONE | MOVED | CODEC;

/// A decoded plain entry, with offsets in its segment. Nearly every entry is *plain*: it has the key of a
/// user, and is either a tombstone or has its value as one unchunked payload in the frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plain {
    /// The offset of the full key, which begins with the namespace id if there is one. During decoding, this
    /// is the offset of the next unread field.
    pub(crate) key: u64,
    pub(crate) key_length: u64,
    /// The offset of the payload, which is the value as it is stored.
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

    /// The entry at `start` of its segment; `None` if it is not plain or not valid. `slice` returns the bytes
    /// of the segment at an offset and with a length. Payloads begin on multiples of `alignment`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn decode<'b>(
        slice: impl Fn(u64, u64) -> Option<&'b [u8]>,
        start: u64,
        alignment: u64,
    ) -> Option<Self> {
        let fixed = likely_some!(slice(start, Self::BYTES).and_then(<[u8]>::first_chunk));
        let mut plain = Self::of_fixed(fixed, start);
        if let Some(word) = Packed::of(fixed) {
            // `of_fixed` has misread the flags and the lengths of a packed entry. Only the checksum stays.
            plain.key_length = word.key_length();
            plain.payload_length = word.payload_length();
            let (sequence, _) = word.rank(|| word_at(&slice, plain.key))?;
            plain.sequence = Some(within_limit(sequence)?);
            plain.key += word.rank_bytes();
            // Two flag bits have a special meaning in a packed entry. Each `^=` replaces such a bit with the
            // ordinary flag. Without a payload, the bit of `PACKED_CODEC` marks a tombstone and stays.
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

    /// Reads the fixed part of an entry that is not packed. `with_payload` sets the offset of the payload
    /// later.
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

    /// Reads the optional fields, and moves `key` past them. Returns `None` if the entry is not plain or not
    /// valid.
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
        if self.has(!COMMON_FLAGS) {
            self.decode_uncommon(&slice)?;
        }
        if self.has(NAMESPACE) {
            let id = u32::from_be_bytes(*slice(self.key, NAMESPACE_BYTES)?.first_chunk()?);
            // This refuses the reserved ids, and with them the system entries.
            Keyspace::numbered(id)?;
            // The id is a part of the full key, so `key` stays where it is.
            self.key_length += NAMESPACE_BYTES;
        }
        Some(())
    }

    /// The part of `decode_optional` for the flags that are not in [`COMMON_FLAGS`].
    #[cfg_attr(optimized, inline(always))]
    fn decode_uncommon<'b>(&mut self, slice: &impl Fn(u64, u64) -> Option<&'b [u8]>) -> Option<()> {
        if self.has(!PLAIN_FLAGS) {
            return None;
        }
        let has_parts_of_value =
            self.payload_length != 0 || self.checksum != 0 || self.has(DEADLINE | REVISION);
        if self.has(TOMBSTONE) && has_parts_of_value {
            return None;
        }
        if self.has(MOVED) {
            // The fields of `MOVED` begin with the sequence and end with a key revision, so a second key
            // revision is invalid.
            if self.has(REVISION) {
                return None;
            }
            let sequence = Sequence(word_at(slice, self.key)?);
            self.sequence = Some(within_limit(sequence)?);
            self.key += MOVED_BYTES;
            self.revision = Some(self.key - KeyRevision::BYTES);
        }
        if self.has(CODEC) {
            let codec = u16::from_le_bytes(*slice(self.key, 2)?.first_chunk()?);
            if codec != LZ4 || self.payload_length == 0 {
                return None;
            }
            self.key += 2;
        }
        Some(())
    }

    /// Sets the offset of the payload, which follows the key and its padding. Returns `None` for a payload
    /// that is long enough to be chunked.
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

    /// Whether any of `flags` is set.
    #[cfg_attr(optimized, inline(always))]
    fn has(&self, flags: u16) -> bool {
        self.flags & flags != 0
    }

    /// Whether the key belongs to a namespace.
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

    /// The key revision, as `EntryHeader::revision` has it:
    ///
    /// - `Some(Some(_))` if the entry stores a revision, or is packed and implies one;
    /// - `Some(None)` if the entry is in the log and stores none;
    /// - `None` if the stored revision is invalid.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn key_revision<'b>(
        &self,
        slice: impl Fn(u64, u64) -> Option<&'b [u8]>,
    ) -> Option<Option<KeyRevision>> {
        // A packed value without a stored revision is the first version of its key.
        let implied =
            |sequence| if self.is_tombstone() { KeyRevision::UNKNOWN } else { KeyRevision::first(sequence) };
        match self.revision {
            None => Some(self.sequence.map(implied)),
            Some(offset) => {
                let stored = KeyRevision::decode(slice(offset, KeyRevision::BYTES)?.first_chunk()?)?;
                Some(Some(stored))
            }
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

    #[inline]
    pub(crate) fn end(&self) -> u64 {
        align_up(self.payload_end(), UNIT)
    }
}

/// The key of a [`PlainHeader`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum PlainName<'k> {
    Key(&'k [u8]),
    /// A full key of a namespace: the id in 4 big-endian bytes, then the key.
    Named(&'k [u8]),
    /// A hash in place of the key. The encoder supports such entries, although the decoder does not.
    Hash(u64),
}

/// The header of a new entry whose value is one unchunked, uncompressed payload. It encodes to the same bytes
/// as its `EntryHeader`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PlainHeader<'k> {
    pub(crate) name: PlainName<'k>,
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) revision: Option<KeyRevision>,
    pub(crate) payload_length: u32,
    pub(crate) checksum: u32,
}

impl PlainHeader<'_> {
    /// The length of everything before the padding.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn length(&self) -> usize {
        let name_length = match self.name {
            PlainName::Key(key) | PlainName::Named(key) => key.len(),
            PlainName::Hash(_) => 8,
        };
        let deadline_length = if self.deadline.is_some() { 8 } else { 0 };
        let revision_length = self.revision.map_or(0, |revision| revision.encode().len());
        FIXED + deadline_length + revision_length + name_length
    }

    /// Writes everything before the padding at the start of `bytes`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn encode(&self, mut bytes: &mut [u8]) {
        let (mut flags, key_length) = match self.name {
            PlainName::Key(key) => (0, key.len()),
            PlainName::Named(full) => (NAMESPACE, full.len() - Keyspace::BYTES),
            PlainName::Hash(_) => (HASH_ONLY, 0),
        };
        let Ok(key_length) = u16::try_from(key_length) else { unreachable!("key lengths are checked") };
        if self.deadline.is_some() {
            flags |= DEADLINE;
        }
        if self.revision.is_some() {
            flags |= REVISION;
        }
        let mut fixed = [0; FIXED];
        put_at(&mut fixed, 0, &flags.to_le_bytes());
        put_at(&mut fixed, 2, &key_length.to_le_bytes());
        put_at(&mut fixed, 4, &self.payload_length.to_le_bytes());
        put_at(&mut fixed, 8, &self.checksum.to_le_bytes());
        put_field(&mut bytes, fixed);
        if let Some(deadline) = self.deadline {
            put_field(&mut bytes, deadline.0.to_le_bytes());
        }
        if let Some(revision) = self.revision {
            put_field(&mut bytes, revision.encode());
        }
        match self.name {
            PlainName::Key(key) | PlainName::Named(key) => copy_short(bytes, key),
            PlainName::Hash(hash) => put_field(&mut bytes, hash.to_le_bytes()),
        }
    }
}

/// Writes a field at the start of `bytes`, and advances `bytes` past it.
#[cfg_attr(optimized, inline(always))]
fn put_field<const N: usize>(bytes: &mut &mut [u8], field: [u8; N]) {
    let (place, rest) = std::mem::take(bytes).split_first_chunk_mut().expect("the header fits");
    *place = field;
    *bytes = rest;
}

#[cfg_attr(optimized, inline(always))]
fn word_at<'b>(slice: &impl Fn(u64, u64) -> Option<&'b [u8]>, offset: u64) -> Option<u64> {
    Some(u64::from_le_bytes(*slice(offset, 8)?.first_chunk()?))
}

/// Returns `None` if the sequence exceeds the limit of the format.
#[cfg_attr(optimized, inline(always))]
fn within_limit(sequence: Sequence) -> Option<Sequence> {
    (sequence.0 < NUMBERS_END).then_some(sequence)
}
