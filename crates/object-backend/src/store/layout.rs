//! The layout of a store in the rows of SlateDB: the keys and values of each kind of row, and their encoding.
//!
//! Invariants: the first byte of a key is the kind of the row. Numbers in keys are big-endian, so that rows
//! sort by them. Numbers in values are little-endian. A value that ends early is damage.
//!
//! | kind | rest of the key | value |
//! | --- | --- | --- |
//! | `s` | | the [`State`] |
//! | `k` | | the [`Retention`], if a writer has set one |
//! | `e` | key | the [`Entry`] of the key |
//! | `n` | key hash | the [`Entry`] that has no key |
//! | `h` | key hash, [`Position`] | the [`EntryKey`] of an entry with that hash |
//! | `r` | [`Position`] | the [`EntryKey`] of the entry written there |
//! | `i` | | the last row that the build of the [`Indexes`] has passed |
//! | `x` | deadline, [`Position`] | the [`EntryKey`] of the entry that expires then, in any namespace |
//! | `l` | sequence, number of the part | a part of the commit in the batch log, see `log.rs` |
//! | `o` | [`Position`] | the value of a removed entry, to which the batch log refers |
//! | `v` | id, number of the piece | a piece of a long value |
//! | `c` | id | how many entries and commits refer to a long value |
//! | `u` | id | nothing: the long value is being written and no commit refers to it |
//! | `q` | request id | the outcome of that request, see `writer/receipts.rs` |
//! | `m` | name | the number of the namespace, a [`Space`] |
//! | `t` | number of a namespace | how many entries it has, including expired ones that are not removed yet |
//! | `w` | number of a namespace, the key of a row `e`, `n`, `h` or `r` | as that row, for the namespace |
//! | `g` | number of a namespace | nothing: it was dropped, and its rows `w` are not all removed yet |
//!
//! `docs/reference/bucket-format.md` has the bytes of each row, and the kinds of each format.

use bytes::{BufMut as _, Bytes};

use super::deadlines::Watermark;
use crate::error::{Error, ErrorKind, Result};
use crate::options::Retention;

/// The counters of the store.
pub(super) const STATE: u8 = b's';
pub(super) const RETENTION: u8 = b'k';
pub(super) const ENTRY: u8 = b'e';
/// An entry without a key.
pub(super) const BARE: u8 = b'n';
/// The index by hash.
pub(super) const HASHED: u8 = b'h';
/// The index by age.
pub(super) const RECENT: u8 = b'r';
/// The progress of the build of those two indexes.
pub(super) const INDEXED: u8 = b'i';
/// The index by deadline.
pub(super) const EXPIRING: u8 = b'x';
pub(super) const LOG: u8 = b'l';
pub(super) const OLD_VALUE: u8 = b'o';
pub(super) const PIECE: u8 = b'v';
pub(super) const REFERENCES: u8 = b'c';
pub(super) const UNFINISHED: u8 = b'u';
pub(super) const RECEIPT: u8 = b'q';
/// The name of a namespace.
pub(super) const NAME: u8 = b'm';
/// The number of entries in a namespace.
pub(super) const TOTAL: u8 = b't';
/// The prefix of the entries and index rows of a namespace.
pub(super) const WITHIN: u8 = b'w';
/// The mark of a dropped namespace.
pub(super) const GARBAGE: u8 = b'g';

/// Both [`State`] and the marker name the format of a store.
pub(super) const FIRST_FORMAT: u8 = 1;
/// The first version with namespaces.
pub(super) const FORMAT_WITH_NAMESPACES: u8 = 2;
/// The version of a new store: it has compressed tables, optional [`Indexes`], and references in the batch
/// log.
pub(super) const FORMAT: u8 = 3;

/// The key of a row: its kind, then numbers or bytes.
pub(super) fn row(kind: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
    key.push(kind);
    for part in parts {
        key.extend_from_slice(part);
    }
    key
}

/// The key of a row that begins with a number.
pub(super) fn numbered(kind: u8, number: u64) -> Vec<u8> {
    row(kind, &[&number.to_be_bytes()])
}

/// The number of a namespace. Namespaces and long values draw from one counter, so no number is used twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Space(pub(super) u64);

impl Space {
    /// The main keyspace.
    pub(crate) const OWN: Self = Self(0);
    /// A namespace without rows. Views read it in place of a dropped one.
    pub(super) const DROPPED: Self = Self(u64::MAX);

    /// The key of a row of this namespace. Outside the main keyspace it begins with `w` and the number.
    pub(super) fn row(self, kind: u8, parts: &[&[u8]]) -> Vec<u8> {
        let inner = row(kind, parts);
        if self == Self::OWN { inner } else { row(WITHIN, &[&self.0.to_be_bytes(), &inner]) }
    }

    /// Undoes [`Space::row`]: returns the `parts` of a row, from its key without the first byte.
    ///
    /// ```text
    /// namespace   row of the entry "abc"   key                 result
    /// main        e abc                    abc                 abc
    /// number 7    w 7 (8 bytes) e abc      7 (8 bytes) e abc   abc
    /// ```
    pub(super) fn parts(self, key: Bytes) -> Bytes {
        const NUMBER_AND_KIND_BYTES: usize = size_of::<u64>() + 1;
        if self == Self::OWN { key } else { key.slice(NUMBER_AND_KIND_BYTES..) }
    }
}

/// The sequence of a commit, and the number of a change in it. Positions order everything that was ever
/// written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Position {
    pub(crate) sequence: u64,
    pub(crate) ordinal: u32,
}

impl Position {
    pub(super) fn to_bytes(self) -> [u8; 12] {
        let mut bytes = [0; 12];
        bytes[..8].copy_from_slice(&self.sequence.to_be_bytes());
        bytes[8..].copy_from_slice(&self.ordinal.to_be_bytes());
        bytes
    }
}

/// The identity of an entry: its namespace, and its key or the hash under which it was stored without a key.
///
/// [`Self::row`] encodes it as the key of the entry's row. The index rows have that encoding as their value,
/// which the description of the format calls an *owner*.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum EntryKey {
    Key(Space, Bytes),
    /// The entry was stored under a hash alone.
    Hash(Space, u64),
}

impl EntryKey {
    /// The key of the row that the entry is in.
    pub(super) fn row(&self) -> Vec<u8> {
        match self {
            Self::Key(space, key) => space.row(ENTRY, &[key]),
            Self::Hash(space, hash) => space.row(BARE, &[&hash.to_be_bytes()]),
        }
    }

    pub(super) fn space(&self) -> Space {
        let (Self::Key(space, _) | Self::Hash(space, _)) = self;
        *space
    }

    pub(crate) fn key_hash(&self) -> u64 {
        match self {
            Self::Key(_, key) => pentad_keyspace::key_hash(key),
            Self::Hash(_, hash) => *hash,
        }
    }

    /// The keys of the rows that index `entry` by hash and by age. Each has the entry key as its value.
    pub(super) fn index_rows(&self, entry: &Entry) -> [Vec<u8>; 2] {
        let space = self.space();
        let position = entry.position.to_bytes();
        let by_hash = space.row(HASHED, &[&self.key_hash().to_be_bytes(), &position]);
        let by_age = space.row(RECENT, &[&position]);
        [by_hash, by_age]
    }

    /// Decodes the result of [`Self::row`].
    pub(super) fn from_bytes(bytes: &Bytes) -> Result<Self> {
        let mut fields = Fields(bytes.clone());
        let (space, kind) = match fields.u8()? {
            WITHIN => (Space(u64::from_be_bytes(fields.array()?)), fields.u8()?),
            kind => (Space::OWN, kind),
        };
        match kind {
            ENTRY => Ok(Self::Key(space, fields.into_remaining())),
            BARE => Ok(Self::Hash(space, u64::from_be_bytes(fields.array()?))),
            kind => Err(damaged(format!("no entry belongs to a row of the kind {kind:#04x}"))),
        }
    }
}

/// The state of the indexes by hash and by age, in all namespaces. It only advances. A new store starts as
/// `Absent` (see `State::raised_to`), and the writer builds the indexes when it first needs them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Indexes {
    /// There are no index rows, and every entry has a key.
    Absent = 0,
    /// Writes maintain the index rows, but older entries can lack them.
    Partial = 1,
    /// Every entry has its index rows, as in all stores before [`FORMAT`].
    #[default]
    Complete = 2,
}

impl Indexes {
    fn from_byte(state: u8) -> Result<Self> {
        match state {
            0 => Ok(Self::Absent),
            1 => Ok(Self::Partial),
            2 => Ok(Self::Complete),
            _ => Err(damaged(format!("the indexes have the unknown state {state}"))),
        }
    }
}

/// The counters of the store. Every commit writes them in the same atomic write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    /// The version of the layout.
    pub(crate) format: u8,
    /// The last commit.
    pub(crate) sequence: u64,
    /// The first commit in the batch log; `sequence` + 1 if the log is empty.
    pub(crate) oldest: u64,
    /// The value that `tail` had after the commit `oldest`. A retention by bytes measures from there.
    pub(crate) oldest_end: u64,
    /// The *length of the log*: the bytes of all changes so far. Dropping old commits does not reduce it.
    pub(crate) tail: u64,
    /// The number of entries outside namespaces, including expired ones that are not removed yet.
    pub(crate) entries: u64,
    /// The latest store time, in nanoseconds since 1970.
    pub(crate) time_ns: u64,
    /// The first unused id for long values and namespaces.
    pub(crate) next_id: u64,
    /// The number of times that this row was written, so that no two states are equal. Unlike `sequence`, it
    /// also counts writes without a commit, such as a removal of expired entries.
    pub(crate) writes: u64,
    pub(crate) indexes: Indexes,
    /// How far the removal of expired entries has come. Older versions ignore it, and their writes reset it.
    pub(crate) swept: Watermark,
}

impl State {
    /// The counters of a store without writes.
    pub(super) fn empty() -> Self {
        Self { format: FIRST_FORMAT, oldest: 1, next_id: 1, ..Self::default() }
    }

    /// This state in `format`, unless it has a later format. A store that gets [`FORMAT`] before its first
    /// write starts without indexes. Any other store keeps the indexes that it has.
    pub(super) fn raised_to(self, format: u8) -> Self {
        let indexes = if format == FORMAT && self.writes == 0 { Indexes::Absent } else { self.indexes };
        Self { format: format.max(self.format), indexes, ..self }
    }

    pub(super) fn to_bytes(self) -> Vec<u8> {
        let mut bytes = vec![self.format];
        for number in [
            self.sequence,
            self.oldest,
            self.oldest_end,
            self.tail,
            self.entries,
            self.time_ns,
            self.next_id,
            self.writes,
        ] {
            bytes.put_u64_le(number);
        }
        if self.format == FORMAT {
            bytes.push(self.indexes as u8);
        }
        // The watermark is optional in every format.
        if self.swept != Watermark::default() {
            bytes.extend(self.swept.0);
        }
        bytes
    }

    pub(super) fn from_bytes(bytes: Bytes) -> Result<Self> {
        let mut fields = Fields(bytes);
        let format = fields.u8()?;
        if !matches!(format, FIRST_FORMAT..=FORMAT) {
            let text =
                format!("the store has format {format}, and this version reads formats up to {FORMAT}");
            return Err(Error::new(ErrorKind::NotAStore, text));
        }
        Ok(Self {
            format,
            sequence: fields.u64()?,
            oldest: fields.u64()?,
            oldest_end: fields.u64()?,
            tail: fields.u64()?,
            entries: fields.u64()?,
            time_ns: fields.u64()?,
            next_id: fields.u64()?,
            writes: fields.u64()?,
            indexes: if format == FORMAT { Indexes::from_byte(fields.u8()?)? } else { Indexes::Complete },
            swept: if fields.is_empty() { Watermark::default() } else { Watermark(fields.array()?) },
        })
    }
}

/// The first byte of an encoded [`Retention`].
const RETAIN_ALL: u8 = 0;
const RETAIN_COMMITS: u8 = 1;
const RETAIN_BYTES: u8 = 2;

impl Retention {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        let (kind, number) = match self {
            Self::All => (RETAIN_ALL, 0),
            Self::Commits(commits) => (RETAIN_COMMITS, commits),
            Self::Bytes(bytes) => (RETAIN_BYTES, bytes),
        };
        [&[kind][..], &number.to_le_bytes()].concat()
    }

    pub(super) fn from_bytes(bytes: Bytes) -> Result<Self> {
        let mut fields = Fields(bytes);
        Ok(match fields.u8()? {
            RETAIN_COMMITS => Self::Commits(fields.u64()?),
            RETAIN_BYTES => Self::Bytes(fields.u64()?),
            // An unknown kind of a later version also keeps everything.
            _ => Self::All,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Stored {
    /// A short value.
    Inline(Bytes),
    /// A long value in separate rows. Several entries and commits can refer to it.
    Long(Long),
}

/// A long value. Its `id` is in the keys of its pieces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Long {
    pub(crate) id: u64,
    pub(crate) length: u64,
}

// The first byte of a value in an entry, and in the batch log, is its encoding.
/// The bytes of the value follow.
pub(super) const INLINE: u8 = 0;
/// The id and the length of a long value follow.
const LONG: u8 = 1;
/// In an entry, the bytes of the value follow. In the batch log, only the ordinal of that entry follows.
pub(super) const REFERENCE: u8 = 2;

impl Long {
    pub(super) fn write(self, bytes: &mut Vec<u8>) {
        bytes.put_u8(LONG);
        bytes.put_u64_le(self.id);
        bytes.put_u64_le(self.length);
    }

    /// Reads the fields after the byte `encoding`.
    pub(super) fn read(encoding: u8, fields: &mut Fields) -> Result<Self> {
        if encoding != LONG {
            return Err(damaged(format!("a value has the unknown encoding {encoding}")));
        }
        Ok(Self { id: fields.u64()?, length: fields.u64()? })
    }
}

impl Stored {
    pub(crate) fn length(&self) -> u64 {
        match self {
            Self::Inline(bytes) => bytes.len() as u64,
            Self::Long(long) => long.length,
        }
    }
}

/// The length of an encoded entry up to and including the encoding of its value.
const ENTRY_HEADER_BYTES: usize = 45;
/// The length of the id and the length of a long value.
const LONG_BYTES: usize = 16;

/// The value of a row `e` or `n`: a user's value and its metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) position: Position,
    /// The value of `State::tail` before this entry was written. It is no position in any object.
    pub(crate) offset: u64,
    /// The commit that created the key.
    pub(crate) created: u64,
    /// The number of versions since the key was created, including this version.
    pub(crate) versions: u32,
    /// CRC-32 of the value.
    pub(crate) checksum: u32,
    /// The deadline in nanoseconds since 1970; [`NEVER`] if there is none.
    pub(crate) deadline_ns: u64,
    pub(crate) value: Stored,
    /// Whether its commit in the batch log refers to this short value, and has no copy. If such an entry is
    /// removed while the batch log has the commit, the value moves to a row `o`.
    pub(crate) is_referenced: bool,
}

/// A deadline that never comes.
pub(crate) const NEVER: u64 = u64::MAX;

impl Entry {
    /// The deadline in nanoseconds since 1970, if there is one.
    pub(crate) fn deadline(&self) -> Option<u64> {
        if self.deadline_ns == NEVER { None } else { Some(self.deadline_ns) }
    }

    /// The key of the row that indexes the deadline. It has the entry key as its value.
    pub(super) fn deadline_row(&self) -> Option<Vec<u8>> {
        Some(row(EXPIRING, &[&self.deadline()?.to_be_bytes(), &self.position.to_bytes()]))
    }

    pub(crate) fn is_live(&self, now_ns: u64) -> bool {
        self.deadline_ns == NEVER || self.deadline_ns > now_ns
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let value_bytes = if let Stored::Inline(value) = &self.value { value.len() } else { LONG_BYTES };
        let mut bytes = Vec::with_capacity(ENTRY_HEADER_BYTES + value_bytes);
        bytes.put_u64_le(self.position.sequence);
        bytes.put_u32_le(self.position.ordinal);
        bytes.put_u64_le(self.offset);
        bytes.put_u64_le(self.created);
        bytes.put_u32_le(self.versions);
        bytes.put_u32_le(self.checksum);
        bytes.put_u64_le(self.deadline_ns);
        match &self.value {
            Stored::Inline(value) => {
                bytes.put_u8(if self.is_referenced { REFERENCE } else { INLINE });
                bytes.extend_from_slice(value);
            }
            Stored::Long(long) => long.write(&mut bytes),
        }
        bytes
    }

    pub(super) fn from_bytes(bytes: Bytes) -> Result<Self> {
        let mut fields = Fields(bytes);
        let position = Position { sequence: fields.u64()?, ordinal: fields.u32()? };
        let offset = fields.u64()?;
        let created = fields.u64()?;
        let versions = fields.u32()?;
        let checksum = fields.u32()?;
        let deadline_ns = fields.u64()?;
        let encoding = fields.u8()?;
        let value = match encoding {
            INLINE | REFERENCE => Stored::Inline(fields.into_remaining()),
            _ => Stored::Long(Long::read(encoding, &mut fields)?),
        };
        let is_referenced = encoding == REFERENCE;
        Ok(Self { position, offset, created, versions, checksum, deadline_ns, value, is_referenced })
    }
}

/// A cursor that reads fields from the front of the unread bytes. It reads numbers as little-endian.
#[derive(Debug)]
pub(super) struct Fields(pub(super) Bytes);

impl Fields {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn remaining(&self) -> &[u8] {
        &self.0
    }

    fn into_remaining(self) -> Bytes {
        self.0
    }

    pub(super) fn take(&mut self, length: usize) -> Result<Bytes> {
        if length > self.0.len() {
            return Err(damaged(format!("a row ends {} bytes early", length - self.0.len())));
        }
        Ok(self.0.split_to(length))
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut array = [0; N];
        array.copy_from_slice(&self.take(N)?);
        Ok(array)
    }

    pub(super) fn u8(&mut self) -> Result<u8> {
        Ok(u8::from_le_bytes(self.array()?))
    }

    pub(super) fn u32(&mut self) -> Result<u32> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    pub(super) fn u64(&mut self) -> Result<u64> {
        Ok(u64::from_le_bytes(self.array()?))
    }
}

pub(super) fn damaged(text: impl Into<String>) -> Error {
    Error::new(ErrorKind::Damaged, text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_read_as_they_were_written() {
        let state = State {
            format: FORMAT,
            sequence: 1,
            oldest: 2,
            oldest_end: 3,
            tail: 4,
            entries: 5,
            time_ns: 6,
            next_id: 7,
            writes: 8,
            indexes: Indexes::Partial,
            swept: Watermark([9; 20]),
        };
        assert_eq!(State::from_bytes(state.to_bytes().into()).unwrap(), state);
        for value in [Stored::Inline(Bytes::from("v")), Stored::Long(Long { id: 3, length: 1 << 40 })] {
            let position = Position { sequence: 9, ordinal: 8 };
            // Only the short value can be referenced.
            let is_referenced = value.length() == 1;
            let entry = Entry {
                position,
                offset: 7,
                created: 6,
                versions: 5,
                checksum: 4,
                deadline_ns: 3,
                value,
                is_referenced,
            };
            assert_eq!(Entry::from_bytes(entry.to_bytes().into()).unwrap(), entry);
        }
        for space in [Space::OWN, Space(7)] {
            for entry_key in [
                EntryKey::Key(space, "k".into()),
                EntryKey::Key(space, Bytes::new()),
                EntryKey::Hash(space, 0x0102),
            ] {
                assert_eq!(EntryKey::from_bytes(&entry_key.row().into()).unwrap(), entry_key);
            }
        }
    }

    #[test]
    fn a_row_that_ends_early_is_damage_and_a_later_format_is_refused() {
        let state = State::empty().raised_to(FORMAT).to_bytes();
        for length in 0..state.len() {
            let cut = Bytes::copy_from_slice(&state[..length]);
            assert_eq!(State::from_bytes(cut).map_err(|error| error.kind()), Err(ErrorKind::Damaged));
        }
        let later = [&[FORMAT + 1], &state[1..]].concat();
        assert_eq!(State::from_bytes(later.into()).map_err(|error| error.kind()), Err(ErrorKind::NotAStore));
    }

    #[test]
    fn hashes_are_those_of_the_contract() {
        assert_eq!(pentad_keyspace::key_hash(b""), 0x2d06_8005_38d3_94c2);
        assert_eq!(pentad_keyspace::key_hash(b"a"), 0xe6c6_32b6_1e96_4e1f);
        assert_eq!(pentad_keyspace::key_hash(b"abc"), 0x78af_5f94_892f_3950);
    }

    #[test]
    fn positions_sort_as_bytes() {
        let positions = [(0, u32::MAX), (1, 0), (1, 1), (255, 9), (256, 0)];
        let rows = positions.map(|(sequence, ordinal)| Position { sequence, ordinal }.to_bytes());
        assert!(rows.is_sorted());
    }
}
