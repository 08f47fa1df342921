//! Checksums for arrays in mapped files. The system may read their pages from the disk again at any time.
//!
//! The checksum adds up the words, each multiplied by a weight that depends on its position. So a change of one
//! word updates the checksum in constant time. It exists only in memory.
//!
//! Compaction changes addresses in place, and the system then copies their page with any damage.
//!
//! Invariant: an update adds the difference between two values, so it never hides earlier damage.

use std::ops::Range;
use std::sync::PoisonError;

use crate::env::lock::{Mutex, MutexGuard, OnceLock};

/// The words that share a checksum and a lock: 64 KiB.
const BLOCK_WORDS: usize = 8192;

/// The checksum of some parts of an array. Any change within one word changes it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ArraySum(u128);

impl ArraySum {
    #[inline]
    pub(super) fn of_word(position: usize, word: u64) -> Self {
        let spread = (position as u64 + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let weight = spread ^ spread >> 29;
        Self(u128::from(u64::from_le(word)) * u128::from(weight))
    }

    /// The checksum of the bytes from `offset` on.
    pub(super) fn of_bytes(mut offset: usize, mut bytes: &[u8]) -> Self {
        let mut sum = Self::default();
        while let Some(first) = bytes.first() {
            let (word, length) = match bytes.first_chunk() {
                Some(word) if offset.is_multiple_of(8) => (u64::from_le_bytes(*word), 8),
                _ => (u64::from(*first) << (offset % 8 * 8), 1),
            };
            sum = sum.plus(Self::of_word(offset / 8, word.to_le()));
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

/// Decides whether an array that has this checksum still has its original contents.
type FirstCheck = Box<dyn FnOnce(ArraySum) -> bool + Send>;

/// The checksums of an array that threads share. They are computed at their first use, so an open costs no more.
///
/// The methods take the length of the array, and a function that sums a range of its present words.
pub(super) struct BlockSums {
    first_check: Mutex<Option<FirstCheck>>,
    /// `None` if the first check has failed. A word changes only under the lock of its block.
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
            first_check(total).then(|| sums.into_iter().map(Mutex::new).collect())
        };
        self.blocks.get_or_init(compute).as_deref()
    }

    /// Reads the whole array, and returns whether it matches its checksums.
    pub(super) fn verify(&self, length: usize, sum: impl Fn(Range<usize>) -> ArraySum) -> bool {
        let is_first = self.blocks.get().is_none();
        let Some(expected) = self.prepare(length, &sum) else { return false };
        let matches = |(block, expected)| {
            let expected: MutexGuard<'_, ArraySum> = lock(expected);
            *expected == sum(block)
        };
        is_first || blocks(length).zip(expected).all(matches)
    }

    /// Locks the checksum of the block that has a word; `None` unless [`Self::prepare`] has succeeded.
    pub(super) fn lock_at(&self, position: usize) -> Option<MutexGuard<'_, ArraySum>> {
        Some(lock(&self.blocks.get()?.as_ref()?[position / BLOCK_WORDS]))
    }
}

fn blocks(length: usize) -> impl Iterator<Item = Range<usize>> {
    (0..length).step_by(BLOCK_WORDS).map(move |start| start..length.min(start + BLOCK_WORDS))
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
