//! Front coding: a key omits the bytes that it shares with the previous key.
//!
//! | bytes | contents |
//! | --- | --- |
//! | 1 | the number of shared bytes; 0 for the first key of a block |
//! | 1 | the length of the suffix, plus 128 if a deadline follows |
//! | 0 to 127 | the suffix |
//! | 0 or 8 | the deadline, little-endian |
//!
//! Invariant: decoding never panics, because a mapped page can go bad after its verification.

use crate::env::{Slab, prefetch};
use crate::numbers::Timestamp;

/// The number of records in a block. The last block of a run may have fewer.
pub(super) const BLOCK: usize = 16;
/// A run stores this many bytes of a key. The number also serves as the mask of both lengths.
pub(crate) const KEY_BYTES_MAX: usize = 127;
const HAS_DEADLINE: u8 = 128;
/// A suffix of at most this length is copied with a fixed length, which needs no call.
const SHORT_SUFFIX: usize = 32;
const BYTES_AHEAD: usize = 256;

/// The part of a key that a run stores.
#[inline]
pub(crate) fn stored(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES_MAX)]
}

/// Whether other keys can have the same stored part.
#[inline]
pub(crate) fn is_long(key: &[u8]) -> bool {
    key.len() >= KEY_BYTES_MAX
}

/// The length of the common prefix.
#[inline]
pub(crate) fn shared(left: &[u8], right: &[u8]) -> usize {
    let mut done = 0;
    for (ours, theirs) in left.as_chunks().0.iter().zip(right.as_chunks().0) {
        let differing = u64::from_le_bytes(*ours) ^ u64::from_le_bytes(*theirs);
        if differing != 0 {
            return done + differing.trailing_zeros() as usize / 8;
        }
        done += 8;
    }
    done + left[done..].iter().zip(&right[done..]).take_while(|(ours, theirs)| ours == theirs).count()
}

/// Eight bytes of a key from `depth` on, padded with zeros. A smaller word means a smaller key.
#[inline]
pub(crate) fn key_word(key: &[u8], depth: usize) -> u64 {
    let rest = key.get(depth..).unwrap_or_default();
    match rest.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        None => rest.iter().rev().fold(0, |word, byte| word >> 8 | u64::from(*byte) << 56),
    }
}

/// Appends the stored part of a key.
#[cfg_attr(optimized, inline(always))]
#[expect(clippy::cast_possible_truncation, reason = "the stored part has at most 127 bytes")]
pub(super) fn encode(key: &[u8], shared: usize, deadline: Option<Timestamp>, out: &mut Vec<u8>) {
    let shared = shared.min(KEY_BYTES_MAX);
    let suffix = &stored(key)[shared..];
    out.extend_from_slice(&[shared as u8, suffix.len() as u8 | deadline.map_or(0, |_| HAS_DEADLINE)]);
    out.extend_from_slice(suffix);
    if let Some(deadline) = deadline {
        out.extend_from_slice(&deadline.0.to_le_bytes());
    }
}

/// The whole length of a stored key with this second byte.
#[cfg_attr(optimized, inline(always))]
fn coded_bytes(length: u8) -> usize {
    if length < HAS_DEADLINE {
        return 2 + usize::from(length);
    }
    // With a branch, the next key does not wait for this arithmetic.
    std::hint::cold_path();
    2 + usize::from(length - HAS_DEADLINE) + size_of::<u64>()
}

/// One key as it is stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Coded<'a> {
    pub(super) shared: usize,
    suffix_len: usize,
    /// All bytes from the suffix on.
    rest: &'a [u8],
}

impl<'a> Coded<'a> {
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn suffix(self) -> &'a [u8] {
        self.rest.get(..self.suffix_len).unwrap_or_default()
    }
}

/// The keys of a run.
#[derive(Debug, Default)]
pub(super) struct CodedKeys {
    /// The coded keys, padded to whole words.
    pub(super) words: Slab<u64>,
    /// The offset of each block in bytes.
    pub(super) starts: Slab<u64>,
}

impl CodedKeys {
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn bytes(&self) -> &[u8] {
        bytemuck::cast_slice(&self.words)
    }

    /// The offset of a block, or of the end.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn start(&self, block: usize) -> usize {
        let end = self.bytes().len();
        self.starts
            .get(block)
            .and_then(|start| usize::try_from(*start).ok())
            .map_or(end, |start| start.min(end))
    }

    /// Reads the key at `offset`, and advances `offset` to the next key.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn take(&self, offset: &mut usize) -> Coded<'_> {
        let Some([shared, length, rest @ ..]) = self.bytes().get(*offset..) else {
            return Coded { shared: 0, suffix_len: 0, rest: &[] };
        };
        let suffix_len = usize::from(*length) & KEY_BYTES_MAX;
        *offset += coded_bytes(*length);
        Coded { shared: usize::from(*shared) & KEY_BYTES_MAX, suffix_len, rest }
    }

    /// Moves `offset` past the keys that share more than `bytes` bytes with their predecessors, and returns their number.
    /// It stops at the end of a block, because the first key of the next one shares nothing.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn skip_sharing(&self, offset: &mut usize, bytes: usize) -> usize {
        let coded = self.bytes();
        let end = coded.len().saturating_sub(1);
        let mut skipped = 0;
        while *offset < end && usize::from(coded[*offset]) > bytes {
            *offset += coded_bytes(coded[*offset + 1]);
            skipped += 1;
        }
        skipped
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn first_key(&self, block: usize) -> &[u8] {
        self.take(&mut self.start(block)).suffix()
    }

    /// The deadline of a record that has one.
    pub(super) fn deadline(&self, record: usize) -> Option<Timestamp> {
        let mut offset = self.start(record / BLOCK);
        for _ in 0..=record % BLOCK {
            self.take(&mut offset);
        }
        Some(Timestamp(u64::from_le_bytes(*self.bytes().get(..offset)?.last_chunk()?)))
    }
}

/// Restores the keys of one run. It is fastest for ascending records.
#[derive(Debug)]
pub(crate) struct KeyDecoder {
    /// Long enough for any two lengths.
    bytes: [u8; 2 * KEY_BYTES_MAX + 2],
    len: u8,
    /// The next record, and its offset.
    next: usize,
    offset: usize,
}

impl Default for KeyDecoder {
    fn default() -> Self {
        Self { bytes: [0; _], len: 0, next: 0, offset: 0 }
    }
}

#[expect(clippy::cast_possible_truncation, reason = "both lengths have seven bits")]
impl KeyDecoder {
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn key(&self) -> &[u8] {
        &self.bytes[..self.len.into()]
    }

    /// Sixteen bytes of the key from `depth` on, padded with zeros. A smaller word means a smaller key.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn double_word(&self, depth: usize) -> u128 {
        let depth = depth.min(KEY_BYTES_MAX);
        let word = self.bytes[depth..].first_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes));
        let bits = 8 * u32::from(self.len.saturating_sub(depth as u8));
        word & !u128::MAX.unbounded_shr(bits)
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn decode(&mut self, keys: &CodedKeys, record: usize) {
        if record < self.next || record / BLOCK != self.next / BLOCK {
            self.next = record / BLOCK * BLOCK;
            self.offset = keys.start(record / BLOCK);
        }
        while self.next <= record {
            self.step(keys);
        }
    }

    /// Whether `record` is coded against the current key.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn is_followed_by(&self, record: usize) -> bool {
        record == self.next && !record.is_multiple_of(BLOCK)
    }

    /// Decodes the next record. Returns the number of bytes that its coded key omits.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn step(&mut self, keys: &CodedKeys) -> usize {
        let coded = keys.take(&mut self.offset);
        if let Some(ahead) = coded.rest.get(BYTES_AHEAD) {
            prefetch(ahead);
        }
        let place = &mut self.bytes[coded.shared..];
        match coded.rest.first_chunk::<SHORT_SUFFIX>() {
            Some(bytes) if coded.suffix_len <= SHORT_SUFFIX => {
                *place.first_chunk_mut().expect("half of the buffer is left") = *bytes;
            }
            _ => place[..coded.suffix().len()].copy_from_slice(coded.suffix()),
        }
        self.len = (coded.shared + coded.suffix_len) as u8;
        self.next += 1;
        coded.shared
    }

    /// Calls `change`, and returns the number of bytes that the new key shares with the previous key.
    #[inline]
    pub(super) fn compare_after(&mut self, change: impl FnOnce(&mut Self)) -> usize {
        let old_len = stored(self.key()).len();
        let old: [u8; KEY_BYTES_MAX + 1] = *self.bytes.first_chunk().expect("the buffer has two keys");
        change(self);
        shared(&old[..old_len], self.key())
    }

    /// Takes the stored part of a key that is not coded.
    #[inline]
    pub(super) fn set(&mut self, key: &[u8]) {
        let key = stored(key);
        self.bytes[..key.len()].copy_from_slice(key);
        self.len = key.len() as u8;
    }
}
