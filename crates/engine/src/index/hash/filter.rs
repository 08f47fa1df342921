//! A filter for each page, an eighth of its size. It answers nine of ten lookups of absent keys, and stays in
//! the cache when the pages do not.
//!
//! Each line has a word. An entry sets the bit that the first six bits of its fingerprint choose, in the word
//! of its home line. The filter is derived from the slots, so checkpoints do not store it.
//!
//! Invariant: the bit of an entry is set before its slot is stored, and every later value of the word has it.
//! A split rewrites the filter together with its page, and the same states protect the readers.

use super::page::{LINES, Lines, Page, Words, before};
use super::slot::{FAR, Fingerprint};
use crate::env::prefetch;
use crate::env::sync::atomic::{AtomicU64, Ordering};

/// The filter of one page.
#[derive(Debug)]
#[cfg_attr(not(loom), derive(bytemuck::Zeroable))]
pub(super) struct Filter([AtomicU64; LINES]);

impl Filter {
    #[cfg(loom)]
    pub(super) fn new() -> Self {
        Self(std::array::from_fn(|_| AtomicU64::new(0)))
    }

    #[inline]
    pub(super) fn prefetch(&self, home: usize) {
        prefetch(&self.0[home]);
    }

    /// Whether the page may have an entry with this home and fingerprint.
    #[inline]
    pub(super) fn may_have(&self, home: usize, fingerprint: Fingerprint) -> bool {
        self.0[home].load(Ordering::Acquire) & fingerprint.filter_bit() != 0
    }

    /// Adds an entry. Only the writer may call this, like all changes.
    #[inline]
    pub(super) fn insert(&self, home: usize, fingerprint: Fingerprint) {
        self.0[home]
            .store(self.0[home].load(Ordering::Relaxed) | fingerprint.filter_bit(), Ordering::Release);
    }

    /// Recomputes one word after a removal.
    pub(super) fn renew(&self, home: usize, page: &Page) {
        let mut bits = 0;
        for (distance, words) in page.probe(home) {
            let ours = words.iter().filter(|slot| slot.distance() == distance.min(FAR));
            bits = ours.fold(bits, |bits, slot| bits | slot.filter_bits());
        }
        self.0[home].store(bits, Ordering::Release);
    }

    /// Recomputes all words from the slots of the page.
    pub(super) fn fill(&self, page: &[Words; LINES]) {
        // A far entry does not know its home, so it counts for every line.
        let (mut near, mut far) = ([0; LINES], 0);
        for (line, words) in page.iter().enumerate() {
            for slot in words {
                let bits =
                    if slot.distance() == FAR { &mut far } else { &mut near[before(line, slot.distance())] };
                *bits |= slot.filter_bits();
            }
        }
        self.0.iter().zip(near).for_each(|(word, bits)| word.store(bits | far, Ordering::Release));
    }
}
