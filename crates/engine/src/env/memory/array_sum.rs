//! Checksums for arrays of 64-bit words that the indexes keep in mapped files. The system may evict a page of
//! such an array and read it from the disk again at any time, so the array can go bad while it is in use.
//!
//! [`ArraySum`] is the checksum. It adds up the words, each multiplied by a weight that depends on its
//! position. So the sums of two parts add up to the sum of the whole, and a change of one word updates the
//! sum in constant time. Compaction needs that, because it changes addresses in place.
//!
//! [`BlockSums`] keeps one checksum for each block of an array that threads share. All these checksums exist
//! only in memory.
//!
//! Invariant: an update adds the difference between the new and the old word, so it never hides earlier
//! damage. That matters in a private map, where a change makes the system copy the page, with any damage in
//! it.

use std::ops::Range;
use std::sync::PoisonError;

use crate::env::lock::{Mutex, MutexGuard, OnceLock};

/// The words that share a checksum and a lock: 64 KiB.
const BLOCK_WORDS: usize = 8192;
const WORD_BYTES: usize = 8;
/// 2^64 divided by the golden ratio. Multiples of it are spread evenly over all 64-bit numbers.
const WEIGHT_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// The checksum of some parts of an array. Any change within one word changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ArraySum(u128);

impl ArraySum {
    /// The checksum of the little-endian `word` at index `position` of the array.
    #[inline]
    pub(super) fn of_word(position: usize, word: u64) -> Self {
        // The weight is a hash of the position. It is never 0, and the product has 128 bits, so every change
        // of the word changes the product.
        let spread = (position as u64 + 1).wrapping_mul(WEIGHT_MULTIPLIER);
        let weight = spread ^ (spread >> 29);
        Self(u128::from(u64::from_le(word)) * u128::from(weight))
    }

    /// The checksum of `bytes`, which begin at byte `offset` of the array. They need not be whole words.
    pub(super) fn of_bytes(mut offset: usize, mut bytes: &[u8]) -> Self {
        let mut sum = Self::default();
        while let Some(first_byte) = bytes.first() {
            let (word, length) = match bytes.first_chunk() {
                Some(whole_word) if offset.is_multiple_of(WORD_BYTES) => {
                    (u64::from_le_bytes(*whole_word), WORD_BYTES)
                }
                // A single byte counts as its word with zeros in all other bytes.
                _ => {
                    let shift_bits = offset % WORD_BYTES * 8;
                    (u64::from(*first_byte) << shift_bits, 1)
                }
            };
            sum = sum.plus(Self::of_word(offset / WORD_BYTES, word.to_le()));
            offset += length;
            bytes = &bytes[length..];
        }
        sum
    }

    #[inline]
    pub(super) fn plus(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }

    pub(super) fn minus(self, other: Self) -> Self {
        Self(self.0.wrapping_sub(other.0))
    }
}

/// Gets the first checksum that was computed for a whole array, and decides whether the array had its
/// original contents at that time.
type FirstCheck = Box<dyn FnOnce(ArraySum) -> bool + Send>;

/// The checksums of an array that threads share. They are computed at their first use, so an open reads
/// nothing for them.
///
/// This type does not own the array. So its methods take the `length` of the array in words, and a function
/// `sum` that computes the present checksum of a range of positions.
pub(super) struct BlockSums {
    /// Taken and called once, when the checksums are computed.
    first_check: Mutex<Option<FirstCheck>>,
    /// The expected checksum of each block. Unset before the first use, and `None` if the first check has
    /// failed. A word changes only under the lock of its block.
    blocks: OnceLock<Option<Box<[Mutex<ArraySum>]>>>,
}

impl BlockSums {
    pub(super) fn new(first_check: impl FnOnce(ArraySum) -> bool + Send + 'static) -> Self {
        Self { first_check: Mutex::new(Some(Box::new(first_check))), blocks: OnceLock::new() }
    }

    /// Computes the checksums, once. Returns `None` if the array was damaged before.
    pub(super) fn prepare(
        &self,
        length: usize,
        sum: impl Fn(Range<usize>) -> ArraySum,
    ) -> Option<&[Mutex<ArraySum>]> {
        let compute = || {
            let sums = Vec::from_iter(blocks(length).map(sum));
            let total = sums.iter().copied().fold(ArraySum::default(), ArraySum::plus);
            let first_check = lock(&self.first_check).take()?;
            if !first_check(total) {
                return None;
            }
            Some(sums.into_iter().map(Mutex::new).collect())
        };
        self.blocks.get_or_init(compute).as_deref()
    }

    /// Reads the whole array, and returns whether it matches its checksums.
    pub(super) fn verify(&self, length: usize, sum: impl Fn(Range<usize>) -> ArraySum) -> bool {
        let was_prepared = self.blocks.get().is_some();
        let Some(expected_sums) = self.prepare(length, &sum) else { return false };
        if !was_prepared {
            // `prepare` has just read and checked the whole array.
            return true;
        }
        for (block, expected) in blocks(length).zip(expected_sums) {
            // The lock keeps the words of the block unchanged while they are summed.
            let expected = lock(expected);
            if *expected != sum(block) {
                return false;
            }
        }
        true
    }

    /// Locks the checksum of the block with the word at `position`; `None` unless [`Self::prepare`] has
    /// succeeded.
    pub(super) fn lock_at(&self, position: usize) -> Option<MutexGuard<'_, ArraySum>> {
        let sums = self.blocks.get()?.as_ref()?;
        Some(lock(&sums[position / BLOCK_WORDS]))
    }
}

/// The positions of each block in an array of `length` words.
fn blocks(length: usize) -> impl Iterator<Item = Range<usize>> {
    (0..length).step_by(BLOCK_WORDS).map(move |start| start..length.min(start + BLOCK_WORDS))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
