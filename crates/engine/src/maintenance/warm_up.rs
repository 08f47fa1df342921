//! Loads and maps segments in the background, so that readers avoid page faults and reads of single pages.
//!
//! This applies only to a store that fits into memory. All work is done in *extents*, the aligned pieces of 2
//! MiB of a segment. To *map* an extent means to enter its cached pages into the page table of the process.
//! There are three jobs:
//!
//! 1. The warm-up task maps each extent as the log completes it. Written pages are cached but not mapped, and
//!    the system evicts such pages first. A compaction or a sort maps its own output, and reads any evicted
//!    part again before the swap.
//! 2. The warm-up task *preloads* a segment once readers have missed enough of its pages. It loads the
//!    extents, verifies their keys, and moves them into huge pages; see [`Step`].
//! 3. The compactor task of a quiet store moves the newly written, sealed segments into huge pages.
//!
//! # When a preload begins
//!
//! Readers count the misses, also in a read-only store. After an open, the first read of a page counts as a
//! miss. Later, a thread that has read from a disk probes a sample of its pages. Once a segment has as many
//! misses as extents, readers load each extent that they need as a whole, which is noticeable on a slow disk.
//! The warm-up task loads the other extents. Readers load checkpoints and spilled runs in the same way,
//! without the task. Streams, segments of long values, and values in a node's Raft log are not preloaded.
//!
//! # Huge pages
//!
//! Huge pages save misses of the TLB, so they make random reads cheaper. Preloads read into them. Compacted
//! segments, long streams and checkpoints are written in steps of 2 MiB to get them. That needs a recent
//! Linux and a file system with large folios, and transparent huge pages must not be set to `never`. The log
//! is written in small pages, because a huge page slows down short appends. Moving it into huge pages later
//! needs a kernel with `CONFIG_READ_ONLY_THP_FOR_FS`.
//!
//! Invariant: only the speed depends on this module. It reads a byte only after the operating system has
//! mapped its page, so a bad block that no reader needs does not end the process.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::Ordering;

use super::rate_limiter::RateLimiter;
use super::tasks::Maintenance;
use crate::env::{EXTENT_BYTES, Pages, StoreMap, extents};
use crate::format::segment_header::SegmentKind;
use crate::log::segment::Segment;
use crate::numbers::{LogOffset, SegmentId};
use crate::progress::Wait;

/// [`Maintenance::move_into_huge_pages`] returns after this many extents, because compactions wait for it.
const EXTENTS_MAX: usize = 256;

/// The steps of a preload, the most urgent one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// Reads the extents from the disk.
    Load,
    /// Verifies the pages that the open has skipped, because a checkpoint covers them.
    Verify,
    /// Moves the extents into huge pages, if the segment is sealed.
    UseHugePages,
}

/// The state of the warm-up task. Only ids are kept, so that compaction can free the segments.
#[derive(Debug, Default)]
pub(super) struct WarmUp {
    /// The next step of each running preload.
    steps: BTreeMap<SegmentId, Step>,
    mapped: MapProgress,
}

/// How far the written bytes of each segment are mapped.
#[derive(Debug, Default)]
pub(super) struct MapProgress {
    /// For each segment, the offset of the next extent to map.
    ends: BTreeMap<SegmentId, u64>,
}

impl Maintenance {
    /// One run of the warm-up task: maps the new part of the log, and takes one step of a preload. Returns
    /// whether steps are left.
    ///
    /// The work ends early when `continues` returns `false`. A step that ends early still counts as taken.
    /// `wait` makes the pauses of the rate limiter.
    pub(super) fn warm_up(
        &self,
        warm_up: &mut WarmUp,
        continues: &dyn Fn() -> bool,
        wait: &Wait<'_>,
    ) -> bool {
        let segments = &self.state.log.segments;
        if !segments.now().fits_in_memory() {
            return false;
        }
        self.map_written(&mut warm_up.mapped, Pages::AsCached, continues);
        let steps = &mut warm_up.steps;
        for segment in segments.now().all() {
            // Readers report a demand when they have missed enough pages of the segment.
            if segment.take_demand() {
                steps.insert(segment.id, Step::Load);
            }
        }
        let most_urgent = steps.iter().min_by_key(|(_, step)| **step);
        let Some((&id, &step)) = most_urgent else { return false };
        match step {
            Step::Load => {
                self.each_extent(id, continues, |segment, _, extent| segment.preload_extent(extent.start));
                steps.insert(id, Step::Verify);
            }
            Step::Verify => {
                self.verify_covered_extents(id, continues);
                steps.insert(id, Step::UseHugePages);
            }
            Step::UseHugePages => {
                self.use_huge_pages_if_sealed(id, continues, wait);
                steps.remove(&id);
            }
        }
        !steps.is_empty()
    }

    /// Verifies the cached extents of a segment that a checkpoint covered at the open.
    fn verify_covered_extents(&self, id: SegmentId, continues: &dyn Fn() -> bool) {
        self.each_extent(id, continues, |segment, map, extent| {
            if extent.start >= segment.covered_end() {
                return;
            }
            let is_mapped = map.map_cached(extent.clone(), Pages::AsCached);
            if is_mapped {
                segment.verify_pages(extent);
            }
        });
    }

    fn use_huge_pages_if_sealed(&self, id: SegmentId, continues: &dyn Fn() -> bool, wait: &Wait<'_>) {
        let limiter = RateLimiter::new(&self.state, Some(wait));
        if self.is_sealed(id) {
            self.each_extent(id, continues, |_, map, extent| {
                map.map_cached(extent, Pages::Huge);
                limiter.step_uncancellable(EXTENT_BYTES);
            });
        }
    }

    /// Calls `work` for each extent of a segment. Stops when the store is closing, the segment is removed, or
    /// `continues` returns `false`.
    fn each_extent(
        &self,
        id: SegmentId,
        continues: &dyn Fn() -> bool,
        work: impl Fn(&Segment, &StoreMap, Range<u64>),
    ) {
        // The segment is looked up again for each extent, so that a compaction can free it meanwhile.
        let find_segment = || {
            let segment = self.state.log.segments.get(id)?;
            if self.state.lifecycle.closing.load(Ordering::Acquire) { None } else { Some(segment) }
        };
        let length = find_segment().map_or(0, |segment| segment.end());
        for extent in extents(length) {
            let Some(segment) = find_segment() else { return };
            if !continues() {
                return;
            }
            if let Some(map) = segment.kept_map() {
                work(&segment, map, extent);
            }
        }
    }

    /// Whether a segment is a compacted segment, or a log segment before the active one. Such a file is
    /// immutable. A linked segment does not count, because a record log may still write to it.
    fn is_sealed(&self, id: SegmentId) -> bool {
        self.state.log.segments.get(id).is_some_and(|segment| match segment.kind {
            SegmentKind::Log => self.state.log.segments.now().logs().last().is_some_and(|last| last.id != id),
            kind => kind == SegmentKind::Compacted,
        })
    }

    /// Moves the sealed segments that were written since the open into huge pages. Stops when the store gets busy.
    /// Returns whether it has finished.
    pub(super) fn move_into_huge_pages(&self, moved: &mut MapProgress, wait: &Wait<'_>) -> bool {
        let state = &self.state;
        if !state.log.segments.now().fits_in_memory() {
            return true;
        }
        let limiter = RateLimiter::new(state, Some(wait));
        let tail = state.published.tail();
        let mut extents_left = EXTENTS_MAX;
        self.map_written(moved, Pages::Huge, || {
            if extents_left == 0 || !self.is_quiet_since(tail) {
                return false;
            }
            extents_left -= 1;
            limiter.step(EXTENT_BYTES).is_ok()
        })
    }

    /// Maps the cached extents that no checkpoint covered at the open, from where `mapped` has left off. Asks
    /// `continues` before each extent, and returns whether it has finished.
    ///
    /// This does job 1 of the module's header with `Pages::AsCached`, and job 3 with `Pages::Huge`.
    fn map_written(
        &self,
        mapped: &mut MapProgress,
        pages: Pages,
        mut continues: impl FnMut() -> bool,
    ) -> bool {
        let table = self.state.log.segments.held();
        // Forgets the segments that compactions have removed.
        if mapped.ends.len() > table.all().count() {
            mapped.ends.retain(|id, _| self.state.log.segments.get(*id).is_some());
        }
        for segment in table.all().filter(|segment| segment.end() > segment.covered_end()) {
            let Some(map) = segment.kept_map() else { continue };
            let first_uncovered = segment.covered_end() / EXTENT_BYTES * EXTENT_BYTES;
            let start = mapped.ends.entry(segment.id).or_insert(first_uncovered);
            while *start < segment.end() {
                // A segment that may still grow gets no huge pages, and its last extent waits until it is
                // complete.
                let may_map_unsealed = pages == Pages::AsCached && *start + EXTENT_BYTES <= segment.end();
                if !may_map_unsealed && !self.is_sealed(segment.id) {
                    break;
                }
                if !continues() {
                    return false;
                }
                map.map_cached(*start..segment.end().min(*start + EXTENT_BYTES), pages);
                *start += EXTENT_BYTES;
            }
        }
        true
    }

    /// Whether the log has grown by at most 1/64 of a segment since it ended at `tail`.
    pub(super) fn is_quiet_since(&self, tail: LogOffset) -> bool {
        self.state.published.tail().0.saturating_sub(tail.0) <= self.state.options.segment_bytes / 64
    }
}
