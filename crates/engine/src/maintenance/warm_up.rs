//! Loads and maps segments in the background, so that readers avoid page faults and reads of single pages.
//!
//! This applies only to a store that fits into memory. A segment is preloaded whenever readers have missed enough of
//! its pages. Written pages are cached but not mapped, and the system evicts such pages first, so this module maps
//! them. Finally it moves sealed segments into huge pages, which make random reads cheaper.
//!
//! The warm-up task maps each *extent* of 2 MiB as the log completes it. A compaction or a sort maps each
//! segment that it finishes, and reads any evicted part again before the swap.
//!
//! Missed pages begin a preload, also in a read-only store. After an open, the first read of a page counts as
//! a miss. Later, a thread that has read from a disk probes a sample of its pages. After one miss for each
//! extent of a segment, readers load the extents that they need, which is noticeable on a slow disk. The
//! warm-up task loads the others, and verifies their keys. Readers load checkpoints and spilled runs in the
//! same way, without the task. Streams, segments of long values, and values in a node's Raft log are not
//! preloaded.
//!
//! Huge pages save misses of the TLB. Preloads read into them. Compacted segments, long streams and
//! checkpoints are written in steps of 2 MiB to get them. That needs a recent Linux and a file system with
//! large folios, and transparent huge pages must not be set to `never`. The log is written in small pages,
//! because a huge page slows down short appends. A quiet store moves its sealed segments into huge pages, if
//! the kernel has `CONFIG_READ_ONLY_THP_FOR_FS`.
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
    Load,
    Verify,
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
    ends: BTreeMap<SegmentId, u64>,
}

impl Maintenance {
    /// Maps the new part of the log, and takes one step of a preload. Returns whether steps are left. Returns early
    /// when `continues` returns `false`.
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
            if segment.take_demand() {
                steps.insert(segment.id, Step::Load);
            }
        }
        let Some((&id, &step)) = steps.iter().min_by_key(|(_, step)| **step) else { return false };
        match step {
            Step::Load => {
                self.each_extent(id, continues, |segment, _, extent| segment.preload_extent(extent.start));
                steps.insert(id, Step::Verify);
            }
            Step::Verify => {
                self.each_extent(id, continues, |segment, map, extent| {
                    if extent.start < segment.covered_end() && map.map_cached(extent.clone(), Pages::AsCached)
                    {
                        segment.verify_pages(extent);
                    }
                });
                steps.insert(id, Step::UseHugePages);
            }
            Step::UseHugePages => {
                let limiter = RateLimiter::new(&self.state, Some(wait));
                if self.is_sealed(id) {
                    self.each_extent(id, continues, |_, map, extent| {
                        map.map_cached(extent, Pages::Huge);
                        limiter.step_uncancellable(EXTENT_BYTES);
                    });
                }
                steps.remove(&id);
            }
        }
        !steps.is_empty()
    }

    /// Calls `work` for each extent of a segment. Stops when the store is closed or the segment is removed.
    fn each_extent(
        &self,
        id: SegmentId,
        continues: &dyn Fn() -> bool,
        work: impl Fn(&Segment, &StoreMap, Range<u64>),
    ) {
        let segment = || {
            let segment = self.state.log.segments.get(id)?;
            if self.state.lifecycle.closing.load(Ordering::Acquire) { None } else { Some(segment) }
        };
        for extent in extents(segment().map_or(0, |segment| segment.end())) {
            let Some(segment) = segment() else { return };
            if !continues() {
                return;
            }
            if let Some(map) = segment.kept_map() {
                work(&segment, map, extent);
            }
        }
    }

    /// Whether the file of a segment is immutable. A record log may still write to a linked segment.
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
        let mut budget = 0..EXTENTS_MAX;
        self.map_written(moved, Pages::Huge, || {
            budget.next().is_some() && self.is_quiet_since(tail) && limiter.step(EXTENT_BYTES).is_ok()
        })
    }

    /// Maps the cached extents that no checkpoint covered at the open. Asks `continues` before each one, and returns
    /// whether it has finished.
    fn map_written(
        &self,
        mapped: &mut MapProgress,
        pages: Pages,
        mut continues: impl FnMut() -> bool,
    ) -> bool {
        let table = self.state.log.segments.held();
        if mapped.ends.len() > table.all().count() {
            mapped.ends.retain(|id, _| self.state.log.segments.get(*id).is_some());
        }
        for segment in table.all().filter(|segment| segment.end() > segment.covered_end()) {
            let Some(map) = segment.kept_map() else { continue };
            let start =
                mapped.ends.entry(segment.id).or_insert(segment.covered_end() / EXTENT_BYTES * EXTENT_BYTES);
            while *start < segment.end() {
                let is_complete = pages == Pages::AsCached && *start + EXTENT_BYTES <= segment.end();
                if !is_complete && !self.is_sealed(segment.id) {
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
