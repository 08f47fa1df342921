//! Reports the reads of a segment to its [`Preload`]. Readers load the extents that they need, and a helper in
//! `maintenance` loads the others.
//!
//! Invariant: nothing after the published end is loaded, because a huge page there would slow down short appends.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use super::Segment;
use crate::env::lock::OnceLock;
use crate::env::{EXTENT_BYTES, Preload, Trigger, if_reading_from_disk};

/// The preloads of one segment.
#[derive(Debug)]
pub(super) struct SegmentPreload {
    rounds: Preload,
    /// Whether first reads count as misses. Relaxed, because the open sets it before any read.
    counts_first_reads: AtomicBool,
    /// [`Segment::has_short_values`] at the first read.
    had_short_values: OnceLock<bool>,
    /// Whether a round has begun that the helper has not seen.
    is_in_demand: AtomicBool,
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

    /// Lets the first reads after an open begin a preload, even if their pages are cached.
    pub(crate) fn allow_preload(&self) {
        self.preload.counts_first_reads.store(self.is_covered(), Ordering::Relaxed);
    }

    /// Whether a few more first reads will begin a preload.
    pub(crate) fn expects_preload(&self) -> bool {
        self.preload.counts_first_reads.load(Ordering::Relaxed)
            && !self.preload.rounds.has_begun()
            && *self.preload.had_short_values.get_or_init(|| self.has_short_values())
    }

    /// Long values need no preload: a lookup of their keys needs few pages, and a read of such a value requests all
    /// its pages itself.
    fn has_short_values(&self) -> bool {
        self.page_sums().are_dense()
    }

    /// Notes that the page at `offset` is about to be read for the first time since the open.
    #[cold]
    pub(super) fn before_first_read(&self, offset: u64) {
        if self.expects_preload() && self.preload.rounds.count_first_read(self.end()) {
            self.call_helper();
        }
        self.preload_extent(offset);
    }

    /// Notes that a thread which has read from a disk lately is about to read the page at `offset`.
    #[cold]
    pub(crate) fn before_cold_read(&self, offset: u64) {
        // `before_first_read` counts this read.
        if offset < self.covered_end() && self.expects_preload() {
            return;
        }
        let Some(byte) = self.kept_map().and_then(|map| map.addresses(offset..offset + 1)) else { return };
        if self.preload.rounds.count_read(byte.start, self.end(), || self.has_short_values()) {
            self.call_helper();
        }
        self.preload_extent(offset);
    }

    /// Notes that the page at `offset` is about to be read.
    #[inline]
    pub(crate) fn before_read(&self, offset: u64) {
        if_reading_from_disk(move || self.before_cold_read(offset));
    }

    fn call_helper(&self) {
        // The reader loads a single extent itself.
        if self.end() > EXTENT_BYTES {
            self.preload.is_in_demand.store(true, Ordering::SeqCst);
            self.preload.wake_helper();
        }
    }

    /// Whether a preload has begun since the last call.
    pub(crate) fn take_demand(&self) -> bool {
        self.is_in_demand() && self.preload.is_in_demand.swap(false, Ordering::SeqCst)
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

    /// Maps a segment that was just written, because a write maps no page.
    pub(crate) fn keep_in_memory(&self) {
        if let Some(map) = self.kept_map() {
            map.keep_in_memory(self.end());
        }
    }
}
