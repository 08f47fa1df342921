//! Remembers which values of a segment were verified since the open, so that only the first read of a value
//! has to compute its checksum.
//!
//! The unit of verification is a part: an entry from its start to the end of its value, or one chunk of a
//! long value. A `Bitmap` divides the segment into *granules* of equal length, with one bit for each. A part
//! uses the bit of the granule in which it starts. For example, with granules of 16 bytes, the part at offset
//! 200 uses bit 12.
//!
//! Parts of 128 bytes or more have a bitmap of their own, with an eighth of the bits. That bitmap stays in
//! the processor's cache, and first reads take fewer page faults for it. A third bitmap tracks frame headers.
//!
//! Invariant: two parts never share a bit, because each bitmap takes only parts that are at least as long as
//! its granule.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::lock::OnceLock;
use crate::env::{prefetch, zeroed_words};
use crate::format::frame;

/// The length of the shortest entry, with its padding.
pub(crate) const SHORT_BYTES: u64 = 16;
/// A part of at least this length uses the bitmap for long parts.
pub(crate) const LONG_BYTES: u64 = 128;
const WORD_BITS: u64 = 64;

/// The verified parts of a segment.
#[derive(Debug)]
pub(crate) struct VerifiedValues {
    /// The verified parts of at least `LONG_BYTES`.
    long: Bitmap,
    /// The verified parts that are shorter.
    short: Bitmap,
    /// The verified frame headers.
    pub(in crate::log) headers: Bitmap,
}

impl VerifiedValues {
    /// An empty set for a segment of `length` bytes. Its parts must start at least `granule` bytes apart,
    /// and `granule` must be a power of two.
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

    /// [`Self::contains`] for an entry. A segment with entries has the granule [`SHORT_BYTES`].
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn contains_entry(&self, part: Range<u64>) -> bool {
        // With a branch, the load of the bit need not wait for the length of the entry.
        if part.end - part.start >= LONG_BYTES {
            std::hint::black_box(());
            return self.contains_long_entry(part.start);
        }
        self.short.contains_with_granule::<SHORT_BYTES>(part.start)
    }

    /// [`Self::contains_entry`] for the entry at `offset`, provided that it has at least [`LONG_BYTES`].
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn contains_long_entry(&self, offset: u64) -> bool {
        self.long.contains_with_granule::<LONG_BYTES>(offset)
    }

    /// Notes that a part was verified.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn insert(&self, part: Range<u64>) {
        let bitmap = self.bitmap_of(&part);
        let words = bitmap.words.get_or_init(|| zeroed_words(bitmap.count));
        if let Some(word) = word_in(words, part.start >> bitmap.granule_log2) {
            // This avoids `fetch_or`, because a locked instruction would wait for the pending memory reads of
            // a range scan. A race may lose a bit, which only repeats a verification.
            let bits = word.load(Ordering::Relaxed) | bitmap.bit(part.start);
            word.store(bits, Ordering::Relaxed);
        }
    }

    /// Prefetches the word that [`Self::contains`] reads for the entry at `offset`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn prefetch(&self, offset: u64) {
        self.long.prefetch(offset);
        self.short.prefetch(offset);
    }

    /// The heap bytes of the allocated bitmaps, including their pages in which no bit was set yet.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let bitmaps = [&self.long, &self.short, &self.headers];
        let allocated = bitmaps.iter().filter_map(|bitmap| bitmap.words.get());
        allocated.map(|words| size_of_val(&**words) as u64).sum()
    }
}

/// One bit for each granule of a segment. The bits lie in one piece of memory, so that a test is a single
/// load.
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
    /// An empty bitmap for the offsets up to `length`, with one bit for each `granule` bytes.
    pub(super) fn new(length: u64, granule: u64) -> Self {
        let bits = length / granule + 1;
        let count = usize::try_from(bits.div_ceil(WORD_BITS)).expect("a segment is mapped as a whole");
        Self { granule_log2: granule.ilog2(), count, words: OnceLock::new() }
    }

    #[cfg_attr(optimized, inline(always))]
    pub(in crate::log) fn contains(&self, offset: u64) -> bool {
        // Relaxed: the bit protects no other memory, because the verified bytes never change.
        self.word(offset).is_some_and(|word| word.load(Ordering::Relaxed) & self.bit(offset) != 0)
    }

    /// [`Self::contains`] for a caller that knows the granule.
    #[cfg_attr(optimized, inline(always))]
    fn contains_with_granule<const BYTES: u64>(&self, offset: u64) -> bool {
        debug_assert_eq!(BYTES.ilog2(), self.granule_log2, "the granule");
        let granule_number = offset / BYTES;
        let has_bit =
            |word: &AtomicU64| word.load(Ordering::Relaxed) >> (granule_number % WORD_BITS) & 1 == 1;
        self.word_of(granule_number).is_some_and(has_bit)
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

    /// The word that holds the bit of `offset`; `None` before the first insert, and beyond the bitmap.
    #[cfg_attr(optimized, inline(always))]
    fn word(&self, offset: u64) -> Option<&AtomicU64> {
        self.word_of(offset >> self.granule_log2)
    }

    #[cfg_attr(optimized, inline(always))]
    fn word_of(&self, granule_number: u64) -> Option<&AtomicU64> {
        word_in(self.words.get()?, granule_number)
    }

    /// The mask that selects the bit of `offset` in its word.
    #[cfg_attr(optimized, inline(always))]
    fn bit(&self, offset: u64) -> u64 {
        let granule_number = offset >> self.granule_log2;
        1 << (granule_number % WORD_BITS)
    }
}

/// The word that holds the bit of a granule.
#[cfg_attr(optimized, inline(always))]
fn word_in(words: &[AtomicU64], granule_number: u64) -> Option<&AtomicU64> {
    words.get(usize::try_from(granule_number / WORD_BITS).ok()?)
}

#[cfg(test)]
mod tests {
    use super::{SHORT_BYTES, VerifiedValues};
    use crate::format::entry::Plain;
    use crate::format::{UNIT, align_up};

    #[test]
    fn f03_a_verified_entry_proves_nothing_about_its_neighbours_of_any_length() {
        // The lengths lie on both sides of `LONG_BYTES`. The starts take every position in a long granule.
        let lengths = || Plain::BYTES..160;
        let length_pairs = || lengths().flat_map(|first| lengths().map(move |next| (first, next)));
        for start in (128..256).step_by(8) {
            for (length, next_length) in length_pairs() {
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
        // A part of 132 bytes is long, so this allocates only the bitmap for long parts.
        verified_values.insert((1 << 20) - 136..(1 << 20) - 4);
        assert!(!verified_values.contains(1 << 40..(1 << 40) + 200), "past the end");
        // 1 MiB needs 8,192 bits, which are 1 KiB. The offset at the very end takes one more word.
        assert_eq!(verified_values.memory_bytes(), (1 << 10) + 8);
    }
}
