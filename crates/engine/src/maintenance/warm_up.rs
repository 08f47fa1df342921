//! Loads and maps segments in the background, so that readers avoid page faults and reads of single pages.
//!
//! This applies only to a store that fits into memory. After an open from a checkpoint, a segment is
//! preloaded once readers have needed enough of its pages. After writes, the pages are cached but not mapped,
//! so this module maps them. Finally it moves sealed segments into huge pages, which make random reads
//! cheaper.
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
use crate::log::segment::preload::Preload;
use crate::numbers::{LogOffset, SegmentId};
use crate::progress::Wait;

/// [`Maintenance::map_written`] returns after this many extents, because compactions wait for it.
const EXTENTS_MAX: usize = 256;

/// The steps of a preload, the most urgent one first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Load,
    Verify,
    UseHugePages,
    /// The segment is not in demand yet.
    Wait,
}

/// The next step of each segment's preload. Only ids are kept, so that compaction can free the segments.
#[derive(Debug)]
pub(super) struct PreloadProgress(Vec<(Step, SegmentId)>);

/// How far [`Maintenance::map_written`] has come in each segment.
#[derive(Debug, Default)]
pub(super) struct MapProgress(BTreeMap<(SegmentId, Pages), u64>);

impl Maintenance {
    /// The segments whose preload is worth a task, if any. Readers load a single extent themselves.
    pub(super) fn plan_preload(&self) -> Option<PreloadProgress> {
        let table = self.state.log.segments.now();
        let long = table.all().filter(|segment| segment.preload().is_some() && segment.end() > EXTENT_BYTES);
        let steps: Vec<_> = long.map(|segment| (Step::Wait, segment.id)).collect();
        (!steps.is_empty()).then_some(PreloadProgress(steps))
    }

    /// Preloads the segments that are in demand. Returns early when `continues` returns `false`.
    pub(super) fn preload(
        &self,
        progress: &mut PreloadProgress,
        continues: &dyn Fn() -> bool,
        wait: &Wait<'_>,
    ) {
        let (state, steps) = (&self.state, &mut progress.0);
        while continues() {
            for (step, id) in steps.iter_mut().filter(|(step, _)| *step == Step::Wait) {
                let segment = state.log.segments.get(*id);
                if segment.as_deref().and_then(Segment::preload).is_none_or(Preload::is_in_demand) {
                    *step = Step::Load;
                }
            }
            let Some(next) = steps.iter_mut().min() else { return };
            match *next {
                (Step::Wait, _) => return,
                (Step::Load, id) => {
                    self.each_extent(id, continues, |segment, map, extent| {
                        let untaken = segment.preload().and_then(|preload| preload.take(extent.start));
                        untaken.into_iter().for_each(|extent| map.load(extent));
                    });
                    next.0 = Step::Verify;
                }
                (Step::Verify, id) => {
                    self.each_extent(id, continues, |segment, map, extent| {
                        if map.map_cached(extent.clone(), Pages::AsCached) {
                            segment.verify_pages(extent);
                        }
                    });
                    next.0 = Step::UseHugePages;
                }
                (Step::UseHugePages, id) => {
                    let limiter = RateLimiter::new(state, Some(wait));
                    if self.is_sealed(id) {
                        self.each_extent(id, continues, |_, map, extent| {
                            map.map_cached(extent, Pages::Huge);
                            limiter.step_uncancellable(EXTENT_BYTES);
                        });
                    }
                    steps.retain(|(_, other)| *other != id);
                }
            }
        }
    }

    /// Calls `work` for each extent of a segment. Stops when the store is closed or the segment is removed.
    fn each_extent(
        &self,
        id: SegmentId,
        continues: &dyn Fn() -> bool,
        work: impl Fn(&Segment, &StoreMap, Range<u64>),
    ) {
        let segment = || {
            self.state.log.segments.get(id).filter(|_| !self.state.lifecycle.closing.load(Ordering::Acquire))
        };
        for extent in extents(segment().map_or(0, |segment| segment.end())) {
            let Some(segment) = segment().filter(|_| continues()) else { return };
            segment.kept_map().into_iter().for_each(|map| work(&segment, map, extent.clone()));
        }
    }

    /// Whether the file of a segment is immutable. A record log may still write to a linked segment.
    fn is_sealed(&self, id: SegmentId) -> bool {
        self.state.log.segments.get(id).is_some_and(|segment| match segment.kind {
            SegmentKind::Log => self.state.log.segments.now().logs().last().is_some_and(|last| last.id != id),
            kind => kind == SegmentKind::Compacted,
        })
    }

    /// Maps the cached pages of a segment that compaction has just written.
    pub(super) fn map_output(&self, segment: &Segment) {
        if let Some(map) = segment.kept_map().filter(|_| self.state.log.segments.now().fits_in_memory()) {
            for extent in extents(segment.end()) {
                map.map_cached(extent, Pages::AsCached);
            }
        }
    }

    /// Maps the cached pages of the segments that no checkpoint covered at the open, because a write does not
    /// map its page. Stops when the store gets busy. Returns whether it has finished.
    pub(super) fn map_written(&self, mapped: &mut MapProgress, wait: &Wait<'_>) -> bool {
        let state = &self.state;
        let table = state.log.segments.held();
        mapped.0.retain(|(id, _), _| state.log.segments.get(*id).is_some());
        if !table.fits_in_memory() {
            return true;
        }
        let (limiter, tail) = (RateLimiter::new(state, Some(wait)), state.published.tail());
        let mut budget = 0..EXTENTS_MAX;
        // Mapping all pages takes less time than moving a tenth of them, so it comes first.
        for pages in [Pages::AsCached, Pages::Huge] {
            for segment in table.all().filter(|segment| !segment.is_covered()) {
                let is_due = pages == Pages::AsCached || self.is_sealed(segment.id);
                let Some(map) = segment.kept_map().filter(|_| is_due) else { continue };
                let start = mapped.0.entry((segment.id, pages)).or_default();
                while *start + EXTENT_BYTES <= segment.end() {
                    if budget.next().is_none()
                        || !self.is_quiet_since(tail)
                        || limiter.step(EXTENT_BYTES).is_err()
                    {
                        return false;
                    }
                    map.map_cached(*start..*start + EXTENT_BYTES, pages);
                    *start += EXTENT_BYTES;
                }
            }
        }
        true
    }

    /// Whether the log has grown by at most 1/64 of a segment since it ended at `tail`.
    pub(super) fn is_quiet_since(&self, tail: LogOffset) -> bool {
        self.state.published.tail().0.saturating_sub(tail.0) <= self.state.options.segment_bytes / 64
    }
}
