//! Encodes and decodes the header of an entry, which is everything before its value (`docs/format.md` §6).
//!
//! The *fixed part* has the flags (2 bytes), the key length (2), the payload length (4) and the checksum of
//! the value (4). The flags select the optional fields, which are in brackets here:
//!
//! ```text
//! fixed part  [rank]  [deadline]  [original commit]  [key revision]  [hash]  [external or linked value]
//! [codec]  [namespace]  key
//! ```
//!
//! An entry has one of three forms, which store the rank of a moved entry and the key revision differently:
//!
//! | form | rank | field `key revision` |
//! | --- | --- | --- |
//! | in the log | follows from its position | only with the flag `REVISION` |
//! | moved and [`packed`] | in the first 8 bytes, or else in `rank` | only if it is not the implied one |
//! | moved, not packed | in `original commit`, with the time | always, as a part of `MOVED` |
//!
//! Most moved entries are packed. `EntryHeader` handles all forms, and [`plain`] is a faster path for the
//! common entries.
//!
//! Invariant: a header whose fields contradict each other does not decode.

mod decode;
mod outline;
mod packed;
mod plain;

pub(crate) use self::decode::Fixed;
pub(crate) use self::outline::{Naming, Outline};
use self::packed::Packing;
pub(crate) use self::plain::{Plain, PlainHeader, PlainName};
use super::bytes::{put_at, u32_at, u64_at};
use super::keyspace::Keyspace;
use super::{CHUNK_BYTES, NUMBERS_END, UNIT, align_up};
use crate::numbers::{SegmentId, Sequence, Timestamp};

/// The length of the fixed part.
const FIXED: usize = 12;

// The flags.
const TOMBSTONE: u16 = 1;
const DEADLINE: u16 = 1 << 1;
const MOVED: u16 = 1 << 2;
const NAMESPACE: u16 = 1 << 3;
/// The entry has a hash in place of its key.
const HASH_ONLY: u16 = 1 << 4;
/// The value has a file of its own, a stream segment.
const EXTERNAL: u16 = 1 << 5;
/// The payload is longer than `CHUNKED_ABOVE` (1 MiB), so the checksums of its chunks follow it.
const CHUNKED: u16 = 1 << 6;
/// The payload is compressed.
const CODEC: u16 = 1 << 7;
const REVISION: u16 = 1 << 11;
/// The value is in a linked segment, a file that the store shares with a record log.
const LINKED: u16 = 1 << 12;
const KNOWN_FLAGS: u16 =
    TOMBSTONE | DEADLINE | MOVED | NAMESPACE | HASH_ONLY | EXTERNAL | CHUNKED | CODEC | REVISION | LINKED;

/// A packed entry has only five flag bits, and reuses two. A tombstone has no payload, so in a packed entry
/// with a payload, the bit of [`TOMBSTONE`] means [`CODEC`].
const PACKED_CODEC: u16 = TOMBSTONE;
/// Every packed entry is a moved one, so there the bit of [`MOVED`] means [`REVISION`].
const PACKED_REVISION: u16 = MOVED;

/// The only codec id.
const LZ4: u16 = 1;
/// The length of the original commit (20 bytes) and the key revision, which [`MOVED`] adds together.
const MOVED_BYTES: u64 = 32;

/// The most bytes of a header: fixed part, deadline, moved fields, hash, external value, namespace and key.
pub(crate) const HEADER_BYTES_MAX: u64 = 12 + 8 + 32 + 8 + 16 + 4 + 65_535;

/// Length of a namespace id in bytes.
const NAMESPACE_BYTES: u64 = Keyspace::BYTES as u64;

/// The key or hash of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject<'a> {
    Key(&'a [u8]),
    /// A key hash alone.
    Hash(u64),
    /// A full key of a namespace: the id in 4 big-endian bytes, then the key.
    Named(&'a [u8]),
    /// A key hash alone, in a namespace.
    NamedHash(Keyspace, u64),
    /// The key of a system entry, which holds metadata and belongs to no keyspace of a user.
    System(&'a [u8]),
}

impl<'a> Subject<'a> {
    /// The key, if it belongs to this keyspace.
    pub(crate) fn key_in(self, keyspace: Keyspace) -> Option<&'a [u8]> {
        match self {
            Self::Key(key) if keyspace.is_own() => Some(key),
            Self::Named(full) if Keyspace::of_full(full) == keyspace => Some(keyspace.strip(full)),
            _ => None,
        }
    }
}

/// The position of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    /// The entry is a tombstone.
    None,
    /// In the frame.
    Inline { length: u64, checksum: u32 },
    /// In the frame, compressed. The length and the checksum are those of the stored bytes.
    Compressed { length: u64, checksum: u32 },
    /// In a stream segment.
    External { segment: SegmentId, length: u64, checksum: u32 },
    /// In a linked segment.
    Linked(LinkedPlace),
}

/// The position of a value in a linked segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LinkedPlace {
    pub(crate) segment: SegmentId,
    pub(crate) start: u32,
    pub(crate) length: u32,
    pub(crate) checksum: u32,
}

impl LinkedPlace {
    /// The offset after the value.
    pub(crate) fn end(&self) -> u64 {
        u64::from(self.start) + u64::from(self.length)
    }

    fn is_valid(&self) -> bool {
        let ends_within_4_gib = u32::try_from(self.end()).is_ok();
        self.segment.0 < NUMBERS_END && self.length > 0 && ends_within_4_gib
    }
}

/// The facts about its original commit that a moved entry carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moved {
    pub(crate) sequence: Sequence,
    /// The time of the commit. The packed form has no time, so `None` asks the encoder for that form. If the
    /// entry cannot be packed, the encoder writes the time 0.
    pub(crate) time: Option<Timestamp>,
    /// The number of the entry within its commit, from 0.
    pub(crate) ordinal: u32,
}

/// The key revision of an entry: the commit that created its key, and the number of versions since. They are
/// `create_revision` and `version` in etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyRevision {
    /// The commit that created the key; 0 if unknown.
    created: Sequence,
    /// The number of versions up to this one; 0 if unknown.
    versions: u32,
}

impl KeyRevision {
    /// The length of an encoded key revision.
    pub(crate) const BYTES: u64 = 12;
    /// The key revision is unknown, because this entry or an earlier version was written by a program that
    /// did not record it.
    pub(crate) const UNKNOWN: Self = Self { created: Sequence(0), versions: 0 };

    /// The key revision of a first version that this commit wrote.
    pub(crate) fn first(created: Sequence) -> Self {
        Self { created, versions: 1 }
    }

    /// Whether this is a first version, whose entry in the log records no key revision.
    #[inline]
    pub(crate) fn is_first(self) -> bool {
        self.versions == 1
    }

    /// The key revision of the next version. An unknown revision stays unknown.
    pub(crate) fn next(self) -> Self {
        let versions = if self.versions == 0 { 0 } else { self.versions.saturating_add(1) };
        Self { versions, ..self }
    }

    /// The commit that created the key, and the number of versions up to this one; `None` if they are
    /// unknown.
    pub(crate) fn known(self) -> Option<(Sequence, u32)> {
        (self != Self::UNKNOWN).then_some((self.created, self.versions))
    }

    #[inline]
    fn encode(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        put_at(&mut bytes, 0, &self.created.0.to_le_bytes());
        put_at(&mut bytes, 8, &self.versions.to_le_bytes());
        bytes
    }

    /// Decodes a key revision; `None` if only one of its fields is 0, or the sequence is too large.
    #[inline]
    pub(crate) fn decode(bytes: &[u8; 12]) -> Option<Self> {
        let revision = Self { created: Sequence(u64_at(bytes, 0)), versions: u32_at(bytes, 8) };
        let agrees = (revision.created.0 == 0) == (revision.versions == 0);
        (agrees && revision.created.0 < NUMBERS_END).then_some(revision)
    }
}

/// An entry without the bytes of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryHeader<'a> {
    pub(crate) subject: Subject<'a>,
    pub(crate) place: Place,
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) moved: Option<Moved>,
    /// The key revision. A moved entry always has one. In the log, the first version of a key omits it; the
    /// header of the frame says whether the frame records key revisions at all.
    pub(crate) revision: Option<KeyRevision>,
}

/// The offsets of the parts of an entry in its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) start: u64,
    pub(crate) payload: u64,
    pub(crate) payload_length: u64,
    /// The offset of the chunk checksums, which follow a chunked payload.
    pub(crate) table: Option<u64>,
    pub(crate) end: u64,
}

impl Layout {
    /// The layout of an entry whose header ends at `header_end`. A payload begins on a multiple of
    /// `alignment`.
    #[inline]
    pub(crate) fn new(
        start: u64,
        header_end: u64,
        payload_length: u64,
        chunked: bool,
        alignment: u64,
    ) -> Self {
        let payload = align_up(header_end, if payload_length == 0 { UNIT } else { alignment });
        let payload_end = align_up(payload + payload_length, UNIT);
        let (table, end) = if chunked {
            let checksums_length = 4 * payload_length.div_ceil(CHUNK_BYTES);
            (Some(payload_end), align_up(payload_end + checksums_length, UNIT))
        } else {
            (None, payload_end)
        };
        Self { start, payload, payload_length, table, end }
    }
}

/// Why bytes are not a valid entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryFault {
    /// The header is incomplete.
    Short,
    /// The fields contradict each other.
    Malformed,
    /// A flag is unknown to this version.
    Unknown,
}

impl<'a> EntryHeader<'a> {
    /// The key without its namespace.
    fn bare_key(&self) -> &'a [u8] {
        match self.subject {
            Subject::Key(key) | Subject::System(key) => key,
            Subject::Named(full) => full.get(Keyspace::BYTES..).unwrap_or_default(),
            Subject::Hash(_) | Subject::NamedHash(..) => b"",
        }
    }

    /// The flags that the entry has if it is not packed, except [`CHUNKED`].
    fn flags(&self) -> u16 {
        let mut flags = match self.subject {
            Subject::Key(_) => 0,
            Subject::Hash(_) => HASH_ONLY,
            Subject::NamedHash(..) => NAMESPACE | HASH_ONLY,
            Subject::Named(_) | Subject::System(_) => NAMESPACE,
        };
        flags |= match self.place {
            Place::None => TOMBSTONE,
            Place::Inline { .. } => 0,
            Place::Compressed { .. } => CODEC,
            Place::External { .. } => EXTERNAL,
            Place::Linked(_) => LINKED,
        };
        if self.deadline.is_some() {
            flags |= DEADLINE;
        }
        // `MOVED` includes a key revision.
        if self.moved.is_some() {
            flags |= MOVED;
        } else if self.revision.is_some() {
            flags |= REVISION;
        }
        flags
    }

    /// The length of the header in bytes: fixed part, optional fields and key.
    #[cfg(any(all(test, not(loom)), feature = "fuzz"))]
    pub(crate) fn header_length(&self) -> u64 {
        let key = match self.subject {
            Subject::Key(key) => key.len() as u64,
            Subject::Hash(_) => 8,
            Subject::Named(full) => full.len() as u64,
            Subject::NamedHash(..) => 8 + NAMESPACE_BYTES,
            Subject::System(key) => NAMESPACE_BYTES + key.len() as u64,
        };
        let deadline = if self.deadline.is_some() { 8 } else { 0 };
        let commit_and_revision = match (self.moved, self.revision) {
            (Some(_), _) => self.packing().map_or(MOVED_BYTES, |packing| {
                packing.word.rank_bytes() + packing.revision.map_or(0, |_| KeyRevision::BYTES)
            }),
            (None, Some(_)) => KeyRevision::BYTES,
            (None, None) => 0,
        };
        let value_fields = match self.place {
            Place::External { .. } | Place::Linked(_) => 16,
            Place::Compressed { .. } => 2,
            Place::None | Place::Inline { .. } => 0,
        };
        FIXED as u64 + deadline + commit_and_revision + value_fields + key
    }

    /// The layout of the entry if it starts at `start` of its segment.
    #[cfg(any(all(test, not(loom)), feature = "fuzz"))]
    pub(crate) fn layout(&self, start: u64, alignment: u64) -> Layout {
        let length = match self.place {
            Place::Inline { length, .. } | Place::Compressed { length, .. } => length,
            Place::None | Place::External { .. } | Place::Linked(_) => 0,
        };
        Layout::new(start, start + self.header_length(), length, length > super::CHUNKED_ABOVE, alignment)
    }

    pub(crate) fn encode(&self, buffer: &mut Vec<u8>) {
        self.encode_with(|field| buffer.extend_from_slice(field));
    }

    /// Passes the encoded fields to `append`, in order.
    #[inline]
    pub(crate) fn encode_with(&self, mut append: impl FnMut(&[u8])) {
        let key = self.bare_key();
        let mut fixed = self.encode_fixed(key.len());
        let packing = self.packing();
        if let Some(Packing { word, .. }) = packing {
            // The packed word replaces the flags and both lengths. The checksum stays.
            put_at(&mut fixed, 0, &word.encode());
        }
        append(&fixed);
        if let Some(Packing { rank: Some(rank), .. }) = packing {
            append(&rank.to_le_bytes());
        }
        if let Some(deadline) = self.deadline {
            append(&deadline.0.to_le_bytes());
        }

        let mut stored_revision = self.revision;
        if let Some(Packing { revision, .. }) = packing {
            stored_revision = revision;
        } else if let Some(moved) = self.moved {
            append(&moved.sequence.0.to_le_bytes());
            append(&moved.time.unwrap_or_default().0.to_le_bytes());
            append(&moved.ordinal.to_le_bytes());
            stored_revision = Some(self.revision.unwrap_or(KeyRevision::UNKNOWN));
        }
        if let Some(revision) = stored_revision {
            append(&revision.encode());
        }

        if let Subject::Hash(hash) | Subject::NamedHash(_, hash) = self.subject {
            append(&hash.to_le_bytes());
        }
        match self.place {
            Place::None | Place::Inline { .. } => {}
            Place::Compressed { .. } => append(&LZ4.to_le_bytes()),
            Place::External { segment, length, .. } => {
                append(&segment.0.to_le_bytes());
                append(&length.to_le_bytes());
            }
            Place::Linked(LinkedPlace { segment, start, length, .. }) => {
                append(&segment.0.to_le_bytes());
                append(&start.to_le_bytes());
                append(&length.to_le_bytes());
            }
        }
        // The namespace id is big-endian and directly precedes the key, so the two form the full key.
        match self.subject {
            Subject::Key(_) | Subject::Hash(_) => {}
            Subject::Named(full) => append(&full[..Keyspace::BYTES.min(full.len())]),
            Subject::NamedHash(namespace, _) => append(&namespace.number().to_be_bytes()),
            Subject::System(_) => append(&Keyspace::SYSTEM.number().to_be_bytes()),
        }
        append(key);
    }

    /// The fixed part, in the form that is not packed.
    #[inline]
    fn encode_fixed(&self, key_length: usize) -> [u8; FIXED] {
        let (length, checksum) = match self.place {
            Place::None => (0, 0),
            Place::Inline { length, checksum } | Place::Compressed { length, checksum } => (length, checksum),
            Place::External { checksum, .. } | Place::Linked(LinkedPlace { checksum, .. }) => (0, checksum),
        };
        let chunked_flag = if length > super::CHUNKED_ABOVE { CHUNKED } else { 0 };
        let mut fixed = [0; FIXED];
        put_at(&mut fixed, 0, &(self.flags() | chunked_flag).to_le_bytes());
        put_at(&mut fixed, 2, &u16::try_from(key_length).expect("key lengths are checked").to_le_bytes());
        put_at(&mut fixed, 4, &u32::try_from(length).expect("value lengths are checked").to_le_bytes());
        put_at(&mut fixed, 8, &checksum.to_le_bytes());
        fixed
    }

    /// The bytes that the entry occupies on disk, including its value if that is in a linked segment.
    pub(crate) fn disk_bytes(&self, layout: &Layout) -> u64 {
        let linked = if let Place::Linked(place) = self.place { place.length } else { 0 };
        layout.end - layout.start + u64::from(linked)
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.place == Place::None
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
