//! Encodes and decodes the keys of a sorted run, with *front coding*: a key omits the bytes that it shares
//! with the previous key. After `user:17`, the key `user:20` is stored as 5 shared bytes and the suffix `20`.
//!
//! The first key in each block omits nothing, so decoding can begin at any block. [`CodedKeys`] holds the
//! bytes, and a [`KeyDecoder`] restores one key after another. Only the stored part of a key is kept.
//!
//! A coded key has these fields:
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
/// The flag in the second byte of a coded key.
const HAS_DEADLINE: u8 = 128;
/// A suffix of at most this length is copied with this fixed length, which needs no call of `memcpy`.
const SHORT_SUFFIX: usize = 32;
/// The decoder prefetches the coded keys this far ahead.
const BYTES_AHEAD: usize = 256;

/// The part of a key that a run stores.
#[inline]
pub(crate) fn stored(key: &[u8]) -> &[u8] {
    &key[..key.len().min(KEY_BYTES_MAX)]
}

/// Whether a key fills its stored part, so that other keys can have the same stored part.
#[inline]
pub(crate) fn is_long(key: &[u8]) -> bool {
    key.len() >= KEY_BYTES_MAX
}

/// The length of the common prefix.
#[inline]
pub(crate) fn shared(left: &[u8], right: &[u8]) -> usize {
    // Compare eight bytes at a time. In little-endian words, the lowest differing bit is in the first
    // differing byte.
    let mut equal_bytes = 0;
    for (left_word, right_word) in left.as_chunks().0.iter().zip(right.as_chunks().0) {
        let differing = u64::from_le_bytes(*left_word) ^ u64::from_le_bytes(*right_word);
        if differing != 0 {
            return equal_bytes + differing.trailing_zeros() as usize / 8;
        }
        equal_bytes += 8;
    }
    let remaining_pairs = left[equal_bytes..].iter().zip(&right[equal_bytes..]);
    equal_bytes + remaining_pairs.take_while(|(left_byte, right_byte)| left_byte == right_byte).count()
}

/// Eight bytes of a key from `depth` on, padded with zeros. A smaller word means a smaller key.
#[inline]
pub(crate) fn key_word(key: &[u8], depth: usize) -> u64 {
    let rest = key.get(depth..).unwrap_or_default();
    match rest.first_chunk() {
        Some(bytes) => u64::from_be_bytes(*bytes),
        // Shift the few bytes in from the top, the last byte first, so that the first byte ends up highest.
        None => rest.iter().rev().fold(0, |word, byte| word >> 8 | u64::from(*byte) << 56),
    }
}

/// Appends the stored part of a key, without its first `shared` bytes.
#[cfg_attr(optimized, inline(always))]
#[expect(clippy::cast_possible_truncation, reason = "the stored part has at most 127 bytes")]
pub(super) fn encode(key: &[u8], shared: usize, deadline: Option<Timestamp>, out: &mut Vec<u8>) {
    let shared = shared.min(KEY_BYTES_MAX);
    let suffix = &stored(key)[shared..];
    let deadline_flag = if deadline.is_some() { HAS_DEADLINE } else { 0 };
    out.extend_from_slice(&[shared as u8, suffix.len() as u8 | deadline_flag]);
    out.extend_from_slice(suffix);
    if let Some(deadline) = deadline {
        out.extend_from_slice(&deadline.0.to_le_bytes());
    }
}

/// The size of a coded key with all its fields, from its second byte.
#[cfg_attr(optimized, inline(always))]
fn coded_bytes(length_byte: u8) -> usize {
    if length_byte < HAS_DEADLINE {
        return 2 + usize::from(length_byte);
    }
    // This is a branch on purpose. The processor predicts it, so the offset of the next key does not wait for
    // the arithmetic on the flag.
    std::hint::cold_path();
    2 + usize::from(length_byte - HAS_DEADLINE) + size_of::<u64>()
}

/// One key as it is stored.
#[derive(Clone, Copy, Debug)]
pub(super) struct Coded<'a> {
    /// The number of bytes that the key shares with the previous key.
    pub(super) shared: usize,
    suffix_len: usize,
    /// The bytes from the start of the suffix to the end of the run.
    rest: &'a [u8],
}

impl<'a> Coded<'a> {
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn suffix(self) -> &'a [u8] {
        self.rest.get(..self.suffix_len).unwrap_or_default()
    }
}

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

    /// The offset of a block. For a block beyond the run, or a damaged offset, it is at most the end of the
    /// keys.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn start(&self, block: usize) -> usize {
        let end = self.bytes().len();
        let Some(start) = self.starts.get(block) else { return end };
        usize::try_from(*start).map_or(end, |start| start.min(end))
    }

    /// Reads the key at `offset`, and advances `offset` to the next key. Beyond the end, it returns an empty
    /// key.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn take(&self, offset: &mut usize) -> Coded<'_> {
        let Some([shared, length, rest @ ..]) = self.bytes().get(*offset..) else {
            return Coded { shared: 0, suffix_len: 0, rest: &[] };
        };
        let suffix_len = usize::from(*length) & KEY_BYTES_MAX;
        *offset += coded_bytes(*length);
        Coded { shared: usize::from(*shared) & KEY_BYTES_MAX, suffix_len, rest }
    }

    /// Moves `offset` past the keys that share more than `bytes` bytes with their predecessors, and returns
    /// their number. It stops at the end of a block, because the first key of the next one shares nothing.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn skip_sharing(&self, offset: &mut usize, bytes: usize) -> usize {
        let coded = self.bytes();
        // The loop reads two bytes of each key.
        let end = coded.len().saturating_sub(1);
        let mut skipped = 0;
        while *offset < end && usize::from(coded[*offset]) > bytes {
            *offset += coded_bytes(coded[*offset + 1]);
            skipped += 1;
        }
        skipped
    }

    /// The stored part of the first key of a block. That key omits nothing, so its suffix is all of it.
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
        // `offset` is now at the end of the record, whose last field is the deadline.
        let deadline = self.bytes().get(..offset)?.last_chunk::<8>()?;
        Some(Timestamp(u64::from_le_bytes(*deadline)))
    }
}

/// Restores the keys of one run. It is fastest for ascending records.
#[derive(Debug)]
pub(crate) struct KeyDecoder {
    /// The current key, followed by arbitrary bytes. Any shared length plus any suffix fits, even if both are
    /// damaged.
    bytes: [u8; 2 * KEY_BYTES_MAX + 2],
    /// The length of the current key.
    len: u8,
    /// The number of the record that `step` decodes next.
    next: usize,
    /// The offset of that record in the coded keys.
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
        // Clear the bytes after the end of the key.
        let key_bits = 8 * u32::from(self.len.saturating_sub(depth as u8));
        word & !u128::MAX.unbounded_shr(key_bits)
    }

    /// Makes the key of `record` the current key.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn decode(&mut self, keys: &CodedKeys, record: usize) {
        // Start again at the block of the record, unless the record lies ahead in the decoder's block.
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
        // The shared bytes are already in place. The fixed copy may write beyond the key, which does no harm.
        let after_shared = &mut self.bytes[coded.shared..];
        match coded.rest.first_chunk::<SHORT_SUFFIX>() {
            Some(bytes) if coded.suffix_len <= SHORT_SUFFIX => {
                *after_shared.first_chunk_mut().expect("half of the buffer is left") = *bytes;
            }
            _ => after_shared[..coded.suffix().len()].copy_from_slice(coded.suffix()),
        }
        self.len = (coded.shared + coded.suffix_len) as u8;
        self.next += 1;
        coded.shared
    }

    /// Calls `change`, which gives the decoder another key. Returns the number of bytes that the new key
    /// shares with the old key.
    #[inline]
    pub(super) fn compare_after(&mut self, change: impl FnOnce(&mut Self)) -> usize {
        let old_len = stored(self.key()).len();
        let old: [u8; KEY_BYTES_MAX + 1] = *self.bytes.first_chunk().expect("the buffer has two keys");
        change(self);
        shared(&old[..old_len], self.key())
    }

    /// Makes the stored part of a plain key the current key. The keys of the write buffer are not coded.
    #[inline]
    pub(super) fn set(&mut self, key: &[u8]) {
        let key = stored(key);
        self.bytes[..key.len()].copy_from_slice(key);
        self.len = key.len() as u8;
    }
}
