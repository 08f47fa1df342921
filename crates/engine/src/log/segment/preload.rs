//! Fills a cold page cache in long reads, for a store that fits into memory. Page faults read 4 KiB at a
//! time. Readers load the extents that they need, and a helper in `maintenance` loads the others.
//!
//! Invariant: each extent is loaded at most once after an open, and only when several pages of its segment
//! were needed. So a few gets read little, and memory pressure cannot cause endless reads.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::env::lock::OnceLock;
use crate::env::{EXTENT_BYTES, Trigger, extents};

/// A segment is read page by page as often as it has extents, and at least this often.
const PAGES_MIN: u64 = 8;

/// The first reads in a segment.
#[derive(Debug)]
pub(crate) struct Preload {
    length: u64,
    /// The first read decides this. It is false in a segment of long values: a lookup of their keys needs few
    /// pages, and a read of such a value requests all its pages itself.
    pub(in crate::log) is_worthwhile: OnceLock<bool>,
    /// The pages that are still read singly.
    pages_left: AtomicU64,
    /// Whether a thread has begun to load each extent.
    taken: Box<[AtomicBool]>,
    /// Wakes the task that loads the extents at which no reader has arrived yet.
    pub(crate) helper: Trigger,
}

impl Preload {
    pub(in crate::log) fn new(length: u64) -> Self {
        Self {
            length,
            is_worthwhile: OnceLock::new(),
            pages_left: AtomicU64::new((length / EXTENT_BYTES).max(PAGES_MIN)),
            taken: extents(length).map(|_| AtomicBool::new(false)).collect(),
            helper: Trigger::default(),
        }
    }

    pub(crate) fn is_in_demand(&self) -> bool {
        self.pages_left.load(Ordering::SeqCst) == 0
    }

    /// Notes that the page at `offset` is about to be read for the first time. Returns an extent to load.
    pub(in crate::log) fn note(&self, offset: u64) -> Option<Range<u64>> {
        match self.pages_left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)) {
            Err(_) => return self.take(offset),
            Ok(1) => self.helper.fire(),
            Ok(_) => {}
        }
        None
    }

    /// Whether nobody has begun to load the extent around `offset`.
    pub(crate) fn is_pending(&self, offset: u64) -> bool {
        let taken = usize::try_from(offset / EXTENT_BYTES).ok().and_then(|extent| self.taken.get(extent));
        self.is_worthwhile.get() != Some(&false) && taken.is_some_and(|taken| !taken.load(Ordering::Relaxed))
    }

    /// The extent around `offset`, for the first caller who asks.
    pub(crate) fn take(&self, offset: u64) -> Option<Range<u64>> {
        let taken = self.taken.get(usize::try_from(offset / EXTENT_BYTES).ok()?)?;
        let start = offset / EXTENT_BYTES * EXTENT_BYTES;
        // Relaxed: the flag protects no other memory.
        let is_first = !taken.load(Ordering::Relaxed) && !taken.swap(true, Ordering::Relaxed);
        is_first.then(|| start..self.length.min(start + EXTENT_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::{EXTENT_BYTES, PAGES_MIN, Preload};

    #[test]
    fn after_a_few_reads_each_needed_extent_is_loaded_once() {
        let length = 3 * EXTENT_BYTES + 40_000;
        let preload = Preload::new(length);
        assert!((0..PAGES_MIN).all(|page| !preload.is_in_demand() && preload.note(page * 4096).is_none()));
        assert!(preload.is_in_demand());
        let pages = (2 * EXTENT_BYTES..5 * EXTENT_BYTES).step_by(4096);
        let loaded: Vec<_> = pages.filter_map(|offset| preload.note(offset)).collect();
        assert_eq!(loaded, [2 * EXTENT_BYTES..3 * EXTENT_BYTES, 3 * EXTENT_BYTES..length]);
        assert_eq!([0, 2, 9].map(|extent| preload.is_pending(extent * EXTENT_BYTES)), [true, false, false]);
        assert_eq!((preload.take(0), preload.take(2 * EXTENT_BYTES)), (Some(0..EXTENT_BYTES), None));
    }
}
