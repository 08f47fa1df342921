//! Fills a cold page cache in long reads, for a store that fits into memory. Page faults read 4 KiB at a time.
//!
//! Invariant: each extent is requested at most once after an open, and only when several of its pages were
//! needed. So a few gets read little, and memory pressure cannot cause endless reads.

use std::sync::atomic::{AtomicU32, Ordering};

pub(super) const EXTENT_BYTES: u64 = 1 << 20;
/// This many reads of single pages take about a third of the time of reading their extent.
const PAGES_MIN: u32 = 8;

/// Counts the pages that were read in each extent of a segment.
#[derive(Debug)]
pub(super) struct Preload(Box<[AtomicU32]>);

impl Preload {
    pub(super) fn new(length: u64) -> Self {
        Self((0..length.div_ceil(EXTENT_BYTES)).map(|_| AtomicU32::new(0)).collect())
    }

    /// Notes the first read of the page at `offset`. Returns the start of an extent to request.
    pub(super) fn note(&self, offset: u64) -> Option<u64> {
        let extent = offset / EXTENT_BYTES;
        let before = self.0.get(usize::try_from(extent).ok()?)?.fetch_add(1, Ordering::Relaxed);
        (before == PAGES_MIN - 1).then_some(extent * EXTENT_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::{EXTENT_BYTES, Preload};

    #[test]
    fn only_extents_with_several_reads_are_requested_and_each_once() {
        let preload = Preload::new(2 * EXTENT_BYTES + 40_000);
        let requested: Vec<u64> = (250..1000).filter_map(|page| preload.note(page * 4096)).collect();
        assert_eq!(requested, [EXTENT_BYTES, 2 * EXTENT_BYTES]);
    }
}
