//! Tracks which parts of a segment have been verified since it was opened: one bit for each position at which
//! a value or the header of a frame can start.
//!
//! Long values have a bitmap of their own, with an eighth of the bits. It stays in the processor's cache, and
//! first reads take fewer page faults for it.
//!
//! Invariant: two parts never share a bit, because each bitmap takes only parts that are as long as its
//! granule.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::lock::OnceLock;
use crate::env::{prefetch, zeroed_words};
use crate::format::frame;

/// The length of the shortest entry, with its padding.
pub(crate) const SHORT_BYTES: u64 = 16;
const LONG_BYTES: u64 = 128;

/// The verified parts of a segment.
#[derive(Debug)]
pub(crate) struct VerifiedValues {
    long: Bitmap,
    short: Bitmap,
    /// The headers of frames.
    pub(in crate::log) headers: Bitmap,
}

impl VerifiedValues {
    /// Nothing is verified in a segment of `length` bytes whose values are at least `granule` bytes apart, a
    /// power of two.
    pub(crate) fn new(length: u64, granule: u64) -> Self {
        Self {
            long: Bitmap::new(length, granule.max(LONG_BYTES)),
            short: Bitmap::new(length, granule),
            headers: Bitmap::new(length, frame::LENGTH),
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn bitmap_of(&self, part: &Range<u64>) -> &Bitmap {
        if part.end - part.start >= LONG_BYTES { &self.long } else { &self.short }
    }

    /// Whether a part was verified: an entry up to the end of its value, or a chunk of a long value.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn contains(&self, part: Range<u64>) -> bool {
        self.bitmap_of(&part).contains(part.start)
    }

    /// Notes that a part was verified.
    pub(crate) fn insert(&self, part: Range<u64>) {
        let bitmap = self.bitmap_of(&part);
        bitmap.words.get_or_init(|| zeroed_words(bitmap.count));
        if let Some(word) = bitmap.word(part.start) {
            // A locked instruction would wait for the reads of a range. A race only repeats a verification.
            word.store(word.load(Ordering::Relaxed) | bitmap.bit(part.start), Ordering::Relaxed);
        }
    }

    /// Prefetches the word that [`Self::contains`] reads for the entry at `offset`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn prefetch(&self, offset: u64) {
        self.long.prefetch(offset);
        self.short.prefetch(offset);
    }

    /// Heap bytes, including untouched ones.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let bitmaps = [&self.long, &self.short, &self.headers];
        bitmaps.iter().filter_map(|bitmap| bitmap.words.get()).map(|words| size_of_val(&**words) as u64).sum()
    }
}

/// A bitmap by offset in one piece of memory, so that a test is a single load.
#[derive(Debug)]
pub(in crate::log) struct Bitmap {
    /// The base-2 logarithm of the bytes per bit.
    granule_log2: u32,
    /// The number of words in the bitmap.
    count: usize,
    /// Allocated at the first insert, because most segments of a large store are never read. The system
    /// provides zeroed pages as bits are set.
    words: OnceLock<Box<[AtomicU64]>>,
}

impl Bitmap {
    pub(super) fn new(length: u64, granule: u64) -> Self {
        let count =
            usize::try_from((length / granule + 1).div_ceil(64)).expect("a segment is mapped as a whole");
        Self { granule_log2: granule.ilog2(), count, words: OnceLock::new() }
    }

    #[cfg_attr(optimized, inline(always))]
    pub(in crate::log) fn contains(&self, offset: u64) -> bool {
        // Relaxed: the bit protects no other memory, because the verified bytes never change.
        self.word(offset).is_some_and(|word| word.load(Ordering::Relaxed) & self.bit(offset) != 0)
    }

    #[cfg_attr(optimized, inline(always))]
    fn prefetch(&self, offset: u64) {
        if let Some(word) = self.word(offset) {
            prefetch(word);
        }
    }

    pub(in crate::log) fn insert(&self, offset: u64) {
        self.words.get_or_init(|| zeroed_words(self.count));
        if let Some(word) = self.word(offset) {
            word.fetch_or(self.bit(offset), Ordering::Relaxed);
        }
    }

    #[cfg_attr(optimized, inline(always))]
    fn word(&self, offset: u64) -> Option<&AtomicU64> {
        self.words.get()?.get(usize::try_from((offset >> self.granule_log2) / 64).ok()?)
    }

    #[cfg_attr(optimized, inline(always))]
    fn bit(&self, offset: u64) -> u64 {
        1 << ((offset >> self.granule_log2) % 64)
    }
}

#[cfg(test)]
mod tests {
    use super::{SHORT_BYTES, VerifiedValues};
    use crate::format::entry::Plain;
    use crate::format::{UNIT, align_up};

    #[test]
    fn f03_a_verified_entry_proves_nothing_about_its_neighbours_of_any_length() {
        let lengths = || Plain::BYTES..160;
        for start in (128..256).step_by(8) {
            for (length, next_length) in lengths().flat_map(|first| lengths().map(move |next| (first, next)))
            {
                let next = align_up(start + length, UNIT);
                let verified_values = VerifiedValues::new(1024, SHORT_BYTES);
                verified_values.insert(start..start + length);
                assert!(verified_values.contains(start..start + length));
                assert!(!verified_values.contains(next..next + next_length), "{length} bytes at {start}");
                assert!(!verified_values.headers.contains(start));
            }
        }
    }

    #[test]
    fn long_values_take_one_bit_for_128_bytes() {
        let verified_values = VerifiedValues::new(1 << 20, SHORT_BYTES);
        verified_values.insert((1 << 20) - 136..(1 << 20) - 4);
        assert!(!verified_values.contains(1 << 40..(1 << 40) + 200), "past the end");
        assert_eq!(verified_values.memory_bytes(), (1 << 10) + 8);
    }
}
