//! Brings a segment into the page cache in long reads, once readers have missed enough of its pages.
//!
//! A page fault reads only 4 KiB. A *preload* reads the file in *extents*, aligned parts of 2 MiB:
//!
//! 1. Readers report the pages that they are about to read, and [`Preload`] counts the misses. Two kinds of
//!    reads count: the first read of a page that the open has left unverified because a checkpoint covers it,
//!    and a *cold* read of a page that is missing from the page cache.
//! 2. Enough misses begin a preload. The reader then wakes the helper, which is the warm-up task in
//!    `maintenance/warm_up.rs`.
//! 3. Each reader loads the extent that it needs, and the helper loads the others. One preload loads each
//!    extent at most once.
//!
//! Readers report through two functions:
//!
//! - `before_first_read` reports an unverified page. The page counts even if it is cached, but only until the
//!   first preload begins, and only if the open has called `allow_preload`. The open does that if the store
//!   fits into memory.
//! - `before_read` reports any page. A test of the page cache costs time, so the report goes on to
//!   `before_cold_read` only in a thread that has read from a disk lately.
//!
//! Invariant: nothing after the published end is loaded, because a huge page there would slow down short
//! appends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Segment;
use crate::env::lock::OnceLock;
use crate::env::{EXTENT_BYTES, Preload, Trigger, if_reading_from_disk};

#[derive(Debug)]
pub(super) struct SegmentPreload {
    /// Counts the misses, and tracks the extents that the current preload has yet to load.
    rounds: Preload,
    /// Whether first reads count as misses. Relaxed, because the open sets it before any read.
    counts_first_reads: AtomicBool,
    /// The cached result of [`Segment::has_short_values`], for the first reads.
    had_short_values: OnceLock<bool>,
    /// Whether a preload has begun that the helper has not seen yet.
    is_in_demand: AtomicBool,
    /// Wakes the helper. It is set when the segment enters the segment table.
    helper: OnceLock<Arc<Trigger>>,
}

impl SegmentPreload {
    pub(super) fn new(map_bytes: u64) -> Self {
        Self {
            rounds: Preload::new(map_bytes),
            counts_first_reads: AtomicBool::new(false),
            had_short_values: OnceLock::new(),
            is_in_demand: AtomicBool::new(false),
            helper: OnceLock::new(),
        }
    }

    #[cold]
    pub(super) fn wake_helper(&self) {
        if let Some(helper) = self.helper.get() {
            helper.fire();
        }
    }
}

impl Segment {
    pub(in crate::log) fn set_preload_helper(&self, helper: &Arc<Trigger>) {
        self.preload.helper.get_or_init(|| Arc::clone(helper));
    }

    /// Lets the first reads after an open begin a preload, even if their pages are cached. This affects only
    /// a segment that the open took from a checkpoint.
    pub(crate) fn allow_preload(&self) {
        self.preload.counts_first_reads.store(self.is_covered(), Ordering::Relaxed);
    }

    /// Whether a few more first reads will begin a preload.
    pub(crate) fn expects_preload(&self) -> bool {
        self.preload.counts_first_reads.load(Ordering::Relaxed)
            && !self.preload.rounds.has_begun()
            && *self.preload.had_short_values.get_or_init(|| self.has_short_values())
    }

    /// Whether the segment is worth a preload. Long values need none: a lookup of their keys needs few pages,
    /// and a read of such a value requests all its pages itself.
    ///
    /// The inner pages of a long value have no checksum, so dense page checksums indicate short values.
    fn has_short_values(&self) -> bool {
        self.page_sums().are_dense()
    }

    /// Notes that the page at `offset` is about to be read for the first time since the open.
    #[cold]
    pub(super) fn before_first_read(&self, offset: u64) {
        if self.expects_preload() {
            let begins_preload = self.preload.rounds.count_first_read(self.end());
            if begins_preload {
                self.call_helper();
            }
        }
        self.preload_extent(offset);
    }

    /// Notes that a thread which has read from a disk lately is about to read the page at `offset`.
    #[cold]
    pub(crate) fn before_cold_read(&self, offset: u64) {
        // While first reads count, `before_first_read` handles the part that the checkpoint covers.
        if offset < self.covered_end() && self.expects_preload() {
            return;
        }
        let Some(map) = self.kept_map() else { return };
        let Some(addresses) = map.addresses(offset..offset + 1) else { return };
        let is_worthwhile = || self.has_short_values();
        let begins_preload = self.preload.rounds.count_read(addresses.start, self.end(), is_worthwhile);
        if begins_preload {
            self.call_helper();
        }
        self.preload_extent(offset);
    }

    /// Notes that the page at `offset` is about to be read.
    #[inline]
    pub(crate) fn before_read(&self, offset: u64) {
        if_reading_from_disk(move || self.before_cold_read(offset));
    }

    /// Asks the helper to complete the preload that has just begun.
    fn call_helper(&self) {
        // A segment of a single extent needs no helper, because the reader loads that extent itself.
        if self.end() > EXTENT_BYTES {
            self.preload.is_in_demand.store(true, Ordering::SeqCst);
            self.preload.wake_helper();
        }
    }

    /// Returns whether a preload waits for the helper, and clears that request. The helper calls this.
    pub(crate) fn take_demand(&self) -> bool {
        if !self.is_in_demand() {
            return false;
        }
        self.preload.is_in_demand.swap(false, Ordering::SeqCst)
    }

    /// Whether a preload waits for the helper.
    pub(crate) fn is_in_demand(&self) -> bool {
        self.preload.is_in_demand.load(Ordering::SeqCst)
    }

    /// Loads the extent around `offset`, if a preload still lacks it.
    pub(crate) fn preload_extent(&self, offset: u64) {
        if let Some(map) = self.kept_map()
            && let Some(extent) = self.preload.rounds.take(offset, self.end())
        {
            map.load(extent);
        }
    }

    /// Maps the pages of a segment that was just written. A write fills the page cache but maps no page, and
    /// the system evicts unmapped pages first.
    pub(crate) fn keep_in_memory(&self) {
        if let Some(map) = self.kept_map() {
            map.keep_in_memory(self.end());
        }
    }
}
