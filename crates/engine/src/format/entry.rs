//! Entries: the fixed part, the optional fields that its flags select, and the key (`docs/format.md` §6).
//! This module does not touch values. [`plain`] is the fast path for common entries, and [`packed`] is the
//! short form of moved ones.
//!
//! A head has these parts, in this order. Each part in brackets depends on a flag.
//!
//! ```text
//! fixed part  [rank]  [deadline]  [original commit]  [key revision]  [hash]  [external or linked value]  [codec]
//! [namespace]  key
//! ```
//!
//! Invariant: a head whose fields contradict each other does not decode.

mod packed;
mod plain;

use self::packed::Packed;
pub(crate) use self::plain::{Plain, PlainHead, PlainName};
use super::bytes::{array_at, put_at, u16_at, u32_at, u64_at};
use super::keyspace::Keyspace;
use super::{CHUNK_BYTES, NUMBERS_END, UNIT, align_up};
use crate::numbers::{SegmentId, Sequence, Timestamp};

const FIXED: usize = 12;
const TOMBSTONE: u16 = 1;
const DEADLINE: u16 = 1 << 1;
const MOVED: u16 = 1 << 2;
const NAMESPACE: u16 = 1 << 3;
const HASH_ONLY: u16 = 1 << 4;
const EXTERNAL: u16 = 1 << 5;
const CHUNKED: u16 = 1 << 6;
const CODEC: u16 = 1 << 7;
const REVISION: u16 = 1 << 11;
const LINKED: u16 = 1 << 12;
/// The only codec id.
const LZ4: u16 = 1;
/// A tombstone has no payload. So in a packed entry with a payload, the flag [`TOMBSTONE`] means a codec.
const PACKED_CODEC: u16 = TOMBSTONE;
/// Every packed entry is a moved one, so there the flag [`MOVED`] means a key revision instead.
const PACKED_REVISION: u16 = MOVED;
/// The length of the fields of a moved entry that is not packed. The key revision is at their end.
const MOVED_BYTES: u64 = 32;
const KNOWN: u16 =
    TOMBSTONE | DEADLINE | MOVED | NAMESPACE | HASH_ONLY | EXTERNAL | CHUNKED | CODEC | REVISION | LINKED;

/// The most bytes of an entry before the padding of its value: fixed part, optional fields and key.
pub(crate) const HEAD_BYTES_MAX: u64 = 12 + 8 + 32 + 8 + 16 + 4 + 65_535;

/// Length of a namespace id in bytes.
const NAMESPACE_BYTES: u64 = Keyspace::BYTES as u64;

/// The key or hash of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject<'a> {
    /// A user key.
    Key(&'a [u8]),
    /// A key hash alone.
    Hash(u64),
    /// A full key of a namespace: the id in 4 big-endian bytes, then the key.
    Named(&'a [u8]),
    /// A key hash alone, in a namespace.
    NamedHash(Keyspace, u64),
    /// The key of a system entry.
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
        self.segment.0 < NUMBERS_END && self.length > 0 && u32::try_from(self.end()).is_ok()
    }
}

/// The facts about its original commit that a moved entry carries.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Moved {
    pub(crate) sequence: Sequence,
    /// The time of the commit. Without it the entry is packed, if its numbers allow that.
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

    /// The key revision of the next version.
    pub(crate) fn next(self) -> Self {
        let versions = if self.versions == 0 { 0 } else { self.versions.saturating_add(1) };
        Self { versions, ..self }
    }

    /// The commit that created the key, and the number of versions up to this one.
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

    /// Decodes a key revision; `None` if its two fields contradict each other.
    #[inline]
    pub(crate) fn decode(bytes: &[u8; 12]) -> Option<Self> {
        let revision = Self { created: Sequence(u64_at(bytes, 0)), versions: u32_at(bytes, 8) };
        let agrees = (revision.created.0 == 0) == (revision.versions == 0);
        (agrees && revision.created.0 < NUMBERS_END).then_some(revision)
    }
}

/// An entry without the bytes of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EntryHead<'a> {
    pub(crate) subject: Subject<'a>,
    pub(crate) place: Place,
    pub(crate) deadline: Option<Timestamp>,
    pub(crate) moved: Option<Moved>,
    /// The recorded key revision. If there is none, in a log segment whose frame keeps key revisions, the
    /// entry is the first version of its key. A moved entry always has one.
    pub(crate) revision: Option<KeyRevision>,
}

/// The offsets of the parts of an entry in its segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    pub(crate) start: u64,
    pub(crate) payload: u64,
    pub(crate) payload_length: u64,
    /// The chunk checksums of a chunked value.
    pub(crate) table: Option<u64>,
    pub(crate) end: u64,
}

impl Layout {
    /// The layout of an entry whose head ends at `head_end`.
    pub(crate) fn new(start: u64, head_end: u64, inline: u64, chunked: bool, alignment: u64) -> Self {
        let payload = align_up(head_end, if inline == 0 { UNIT } else { alignment });
        let payload_end = align_up(payload + inline, UNIT);
        let (table, end) = if chunked {
            (Some(payload_end), align_up(payload_end + 4 * inline.div_ceil(CHUNK_BYTES), UNIT))
        } else {
            (None, payload_end)
        };
        Self { start, payload, payload_length: inline, table, end }
    }
}

/// Why bytes are not a valid entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EntryFault {
    /// The head is incomplete.
    Short,
    /// The fields contradict each other.
    Malformed,
    /// A flag is unknown to this version.
    Unknown,
}

/// The fixed part of an entry, packed or not.
struct Fixed {
    /// The optional fields. A packed entry has none for [`MOVED`].
    flags: u16,
    key_length: u16,
    inline: u64,
    packed: Option<Packed>,
}

impl Fixed {
    #[inline]
    fn decode(bytes: &[u8]) -> Result<Self, EntryFault> {
        if bytes.len() < FIXED {
            return Err(EntryFault::Short);
        }
        if let Some(word) = Packed::of(bytes) {
            let revision = if word.flags() & PACKED_REVISION == 0 { 0 } else { REVISION };
            let mut flags = word.flags() & !PACKED_REVISION | revision;
            if flags & PACKED_CODEC != 0 && word.payload_length() > 0 {
                flags ^= PACKED_CODEC | CODEC;
            }
            let key_length = u16::try_from(word.key_length()).map_err(|_| EntryFault::Malformed)?;
            return Ok(Self { flags, key_length, inline: word.payload_length(), packed: Some(word) });
        }
        let flags = u16_at(bytes, 0);
        if flags & !KNOWN != 0 {
            return Err(EntryFault::Unknown);
        }
        Ok(Self { flags, key_length: u16_at(bytes, 2), inline: u32_at(bytes, 4).into(), packed: None })
    }

    #[inline]
    fn head_length(&self) -> u64 {
        let has = |flag: u16, length: u64| if self.flags & flag != 0 { length } else { 0 };
        FIXED as u64
            + self.packed.map_or(0, Packed::rank_bytes)
            + has(DEADLINE, 8)
            + has(MOVED, MOVED_BYTES)
            + has(REVISION, KeyRevision::BYTES)
            + has(HASH_ONLY, 8)
            + has(EXTERNAL | LINKED, 16)
            + has(CODEC, 2)
            + has(NAMESPACE, NAMESPACE_BYTES)
            + u64::from(self.key_length)
    }
}

/// The parts of a head that only a packed entry has.
struct Packing {
    word: Packed,
    /// The rank, if the word has no space for it.
    rank: Option<u64>,
    /// The key revision, unless it is the implied one.
    revision: Option<KeyRevision>,
}

impl<'a> EntryHead<'a> {
    /// The key without its namespace.
    fn bare_key(&self) -> &'a [u8] {
        match self.subject {
            Subject::Key(key) | Subject::System(key) => key,
            Subject::Named(full) => full.get(Keyspace::BYTES..).unwrap_or_default(),
            Subject::Hash(_) | Subject::NamedHash(..) => b"",
        }
    }

    /// Whether the entry is a value of a user, which alone has a key revision.
    fn counts_versions(&self) -> bool {
        !self.is_tombstone() && !matches!(self.subject, Subject::System(_))
    }

    /// The packed form, if the entry has one.
    fn packing(&self) -> Option<Packing> {
        let moved = self.moved.filter(|moved| moved.time.is_none() && moved.sequence.0 > 0)?;
        let inline = match self.place {
            Place::None => 0,
            Place::Inline { length, .. } | Place::Compressed { length, .. }
                if length <= super::CHUNKED_ABOVE =>
            {
                length
            }
            Place::Inline { .. } | Place::Compressed { .. } | Place::External { .. } | Place::Linked(_) => {
                return None;
            }
        };
        let revision = self.revision.unwrap_or(KeyRevision::UNKNOWN);
        let is_recorded = self.counts_versions() && revision != KeyRevision::first(moved.sequence);
        let revision = is_recorded.then_some(revision);
        let mut flags = self.flags(false) & !MOVED;
        if is_recorded {
            flags |= PACKED_REVISION;
        }
        if flags & CODEC != 0 {
            flags ^= CODEC | PACKED_CODEC;
        }
        let (word, rank) =
            Packed::new(flags, self.bare_key().len() as u64, inline, moved.sequence, moved.ordinal)?;
        Some(Packing { word, rank, revision })
    }

    fn flags(&self, chunked: bool) -> u16 {
        let mut flags = 0;
        let mut set = |condition: bool, flag: u16| {
            if condition {
                flags |= flag;
            }
        };
        set(self.place == Place::None, TOMBSTONE);
        set(self.deadline.is_some(), DEADLINE);
        set(self.moved.is_some(), MOVED);
        let (has_namespace, has_hash) = match self.subject {
            Subject::Key(_) => (false, false),
            Subject::Hash(_) => (false, true),
            Subject::NamedHash(..) => (true, true),
            Subject::Named(_) | Subject::System(_) => (true, false),
        };
        set(has_namespace, NAMESPACE);
        set(has_hash, HASH_ONLY);
        set(matches!(self.place, Place::External { .. }), EXTERNAL);
        set(matches!(self.place, Place::Linked(_)), LINKED);
        set(chunked, CHUNKED);
        set(matches!(self.place, Place::Compressed { .. }), CODEC);
        set(self.revision.is_some() && self.moved.is_none(), REVISION);
        flags
    }

    /// The length of the head in bytes: fixed part, optional fields and key.
    #[cfg(any(test, feature = "fuzz"))]
    pub(crate) fn head_length(&self) -> u64 {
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
    #[cfg(any(test, feature = "fuzz"))]
    pub(crate) fn layout(&self, start: u64, alignment: u64) -> Layout {
        let inline = match self.place {
            Place::Inline { length, .. } | Place::Compressed { length, .. } => length,
            Place::None | Place::External { .. } | Place::Linked(_) => 0,
        };
        Layout::new(start, start + self.head_length(), inline, inline > super::CHUNKED_ABOVE, alignment)
    }

    /// Appends the head to `buffer`.
    pub(crate) fn encode(&self, buffer: &mut Vec<u8>) {
        let (inline, checksum) = match self.place {
            Place::None => (0, 0),
            Place::Inline { length, checksum } | Place::Compressed { length, checksum } => (length, checksum),
            Place::External { checksum, .. } | Place::Linked(LinkedPlace { checksum, .. }) => (0, checksum),
        };
        let key = self.bare_key();
        let mut fixed = [0; FIXED];
        put_at(&mut fixed, 0, &self.flags(inline > super::CHUNKED_ABOVE).to_le_bytes());
        put_at(&mut fixed, 2, &u16::try_from(key.len()).expect("key lengths are checked").to_le_bytes());
        put_at(&mut fixed, 4, &u32::try_from(inline).expect("value lengths are checked").to_le_bytes());
        put_at(&mut fixed, 8, &checksum.to_le_bytes());
        let packing = self.packing();
        if let Some(Packing { word, .. }) = packing {
            put_at(&mut fixed, 0, &word.encode());
        }
        buffer.extend_from_slice(&fixed);
        if let Some(Packing { rank: Some(rank), .. }) = packing {
            buffer.extend_from_slice(&rank.to_le_bytes());
        }
        if let Some(deadline) = self.deadline {
            buffer.extend_from_slice(&deadline.0.to_le_bytes());
        }
        if let Some(Packing { revision, .. }) = packing {
            buffer.extend(revision.into_iter().flat_map(KeyRevision::encode));
        } else if let Some(moved) = self.moved {
            buffer.extend_from_slice(&moved.sequence.0.to_le_bytes());
            buffer.extend_from_slice(&moved.time.unwrap_or_default().0.to_le_bytes());
            buffer.extend_from_slice(&moved.ordinal.to_le_bytes());
            buffer.extend_from_slice(&self.revision.unwrap_or(KeyRevision::UNKNOWN).encode());
        } else if let Some(revision) = self.revision {
            buffer.extend_from_slice(&revision.encode());
        }
        if let Subject::Hash(hash) | Subject::NamedHash(_, hash) = self.subject {
            buffer.extend_from_slice(&hash.to_le_bytes());
        }
        if let Place::External { segment, length, .. } = self.place {
            buffer.extend_from_slice(&segment.0.to_le_bytes());
            buffer.extend_from_slice(&length.to_le_bytes());
        }
        if let Place::Linked(LinkedPlace { segment, start, length, .. }) = self.place {
            buffer.extend_from_slice(&segment.0.to_le_bytes());
            buffer.extend([start, length].into_iter().flat_map(u32::to_le_bytes));
        }
        if let Place::Compressed { .. } = self.place {
            buffer.extend_from_slice(&LZ4.to_le_bytes());
        }
        match self.subject {
            Subject::Key(_) | Subject::Hash(_) => {}
            Subject::Named(full) => buffer.extend_from_slice(&full[..Keyspace::BYTES.min(full.len())]),
            Subject::NamedHash(namespace, _) => buffer.extend_from_slice(&namespace.number().to_be_bytes()),
            Subject::System(_) => buffer.extend_from_slice(&Keyspace::SYSTEM.number().to_be_bytes()),
        }
        buffer.extend_from_slice(key);
    }

    /// The length of the head, from its first [`FIXED`] bytes.
    pub(crate) fn head_length_of(fixed: &[u8]) -> Result<u64, EntryFault> {
        Ok(Fixed::decode(fixed)?.head_length())
    }

    /// Decodes the entry at `start` of its segment. `bytes` begin there and contain at least the head.
    pub(crate) fn decode(bytes: &'a [u8], start: u64, alignment: u64) -> Result<(Self, Layout), EntryFault> {
        let fixed = Fixed::decode(bytes)?;
        let head_length = fixed.head_length();
        if (bytes.len() as u64) < head_length {
            return Err(EntryFault::Short);
        }
        let has = |flag: u16| fixed.flags & flag != 0;
        let key_length = usize::from(fixed.key_length);
        let inline = fixed.inline;
        let checksum = u32_at(bytes, 8);
        let head_end = usize::try_from(head_length).map_err(|_| EntryFault::Malformed)?;
        // Read the optional fields in their order. `field` returns the offset of the next one, and moves past it.
        let mut at = FIXED;
        let mut field = |length: usize| {
            let here = at;
            at += length;
            here
        };
        let rank = fixed.packed.and_then(|word| word.rank(|| Some(u64_at(bytes, field(8)))));
        let deadline = has(DEADLINE).then(|| Timestamp(u64_at(bytes, field(8))));
        let moved = has(MOVED).then(|| {
            let here = field(20);
            Moved {
                sequence: Sequence(u64_at(bytes, here)),
                time: Some(Timestamp(u64_at(bytes, here + 8))),
                ordinal: u32_at(bytes, here + 16),
            }
        });
        let moved = moved.or(rank.map(|(sequence, ordinal)| Moved { sequence, time: None, ordinal }));
        let revision =
            (has(MOVED) || has(REVISION)).then(|| KeyRevision::decode(&array_at(bytes, field(12))));
        let hash = has(HASH_ONLY).then(|| u64_at(bytes, field(8)));
        let external = has(EXTERNAL | LINKED).then(|| {
            let here = field(16);
            (SegmentId(u64_at(bytes, here)), u64_at(bytes, here + 8))
        });
        if has(CODEC) && u16_at(bytes, field(2)) != LZ4 {
            return Err(EntryFault::Unknown);
        }
        let full = &bytes[at..head_end];
        let namespace = has(NAMESPACE).then(|| Keyspace::of_full(full));
        let key = &bytes[head_end - key_length..head_end];
        let chunked = inline > super::CHUNKED_ABOVE;
        // Refuse the combinations that the encoder never writes.
        let contradicts = has(CHUNKED) != chunked
            || (has(TOMBSTONE) && (inline != 0 || checksum != 0 || external.is_some() || deadline.is_some()))
            || (external.is_some() && inline != 0)
            || (has(CODEC) && (inline == 0 || chunked || namespace == Some(Keyspace::SYSTEM)))
            || (hash.is_some() && key_length != 0)
            || (namespace == Some(Keyspace::OWN))
            || (namespace == Some(Keyspace::SYSTEM)
                && (hash.is_some() || deadline.is_some() || external.is_some() || has(REVISION)))
            || (has(REVISION) && (has(MOVED) || has(TOMBSTONE)))
            || revision == Some(None)
            || moved.is_some_and(|moved| moved.sequence.0 >= NUMBERS_END)
            || (has(LINKED) && has(EXTERNAL | MOVED))
            || (has(EXTERNAL)
                && external.is_some_and(|(segment, length)| segment.0.max(length) >= NUMBERS_END));
        if contradicts {
            return Err(EntryFault::Malformed);
        }
        let place = match external {
            _ if has(TOMBSTONE) => Place::None,
            Some((segment, word)) if has(LINKED) => {
                let word = word.to_le_bytes();
                let place =
                    LinkedPlace { segment, start: u32_at(&word, 0), length: u32_at(&word, 4), checksum };
                if !place.is_valid() {
                    return Err(EntryFault::Malformed);
                }
                Place::Linked(place)
            }
            Some((segment, length)) => Place::External { segment, length, checksum },
            None if has(CODEC) => Place::Compressed { length: inline, checksum },
            None => Place::Inline { length: inline, checksum },
        };
        let subject = match (namespace, hash) {
            (None, None) => Subject::Key(key),
            (None, Some(hash)) => Subject::Hash(hash),
            (Some(Keyspace::SYSTEM), _) => Subject::System(key),
            (Some(_), None) => Subject::Named(full),
            (Some(namespace), Some(hash)) => Subject::NamedHash(namespace, hash),
        };
        let layout = Layout::new(start, start + head_length, inline, chunked, alignment);
        let mut head = Self { subject, place, deadline, moved, revision: revision.flatten() };
        if let Some((sequence, _)) = rank {
            let implied =
                if head.counts_versions() { KeyRevision::first(sequence) } else { KeyRevision::UNKNOWN };
            head.revision.get_or_insert(implied);
            // Only the shortest form is valid.
            if head.packing().map(|packing| packing.word) != fixed.packed {
                return Err(EntryFault::Malformed);
            }
        }
        Ok((head, layout))
    }

    /// The bytes that the entry keeps on disk, with a value in a linked segment.
    pub(crate) fn disk_bytes(&self, layout: &Layout) -> u64 {
        let linked = if let Place::Linked(place) = self.place { place.length } else { 0 };
        layout.end - layout.start + u64::from(linked)
    }

    /// Whether the entry is a tombstone.
    pub(crate) fn is_tombstone(&self) -> bool {
        self.place == Place::None
    }
}

#[cfg(all(test, not(loom)))]
mod tests;
