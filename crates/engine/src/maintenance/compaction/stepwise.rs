//! Compacts a store in steps, when the disk has no space for a copy of all live data. Each step copies about one
//! segment into the space that the previous step freed. The [reserve](crate::log::reserve) pays for the first.
//!
//! A pass rewrites only the segments that free space or that compression shrinks, and the log segments before them.
//! If tombstones then take much space, it also rewrites the other compacted segments, and finally those with
//! tombstones.
//!
//! | round | rewrites | condition |
//! | --- | --- | --- |
//! | 1 | compacted segments with garbage, and the log up to its last garbage | The garbage is 1/64 of the input, or one page while puts are refused. |
//! | 2 | the segments that a dictionary shrinks | The store compresses. |
//! | 3 | all other compacted segments | Tombstones take 1/32 of the compacted segments. |
//! | 4 | the segments with tombstones | As in round 3. No segment has a version that these tombstones hide any more, so they go. |
//!
//! The copy of a log segment can be a little longer than its input. The reserve includes that growth for the
//! whole log, so a compaction reaches the garbage behind any number of live segments.
//!
//! A replaced file keeps its blocks while it is mapped or linked. So a requested compaction waits up to ten
//! seconds for the other processes of a shared store, and a node takes a snapshot between the steps.
//!
//! Invariant: a step drops a tombstone only if the oldest snapshot at the start of the pass includes it, and if
//! this pass has written all other compacted segments. These segments hold no version that the tombstone hides.
//!
//! A removed file keeps its blocks while it is mapped, so no caller may hold a list of the inputs.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::picker::count_fitting;
use super::rewrite::CompactReport;
use super::savings::Savings;
use super::scan::TombstoneRule;
use crate::compression::Compression;
use crate::error::{ErrorKind, Result};
use crate::format::frame;
use crate::format::segment_header::SegmentKind;
use crate::index::View;
use crate::log::segment::Segment;
use crate::log::writer::PAGE_BYTES;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;

/// A copy pays if it frees this fraction of its input. While puts are refused, one page is enough.
const GAIN_DIVISOR: u64 = 64;
/// A rewrite of all compacted segments pays if their tombstones take this fraction of them.
const TOMBSTONES_DIVISOR: u64 = 32;
/// A compacted segment below this fraction of a step is merged with others.
const SHORT_DIVISOR: u64 = 8;
/// Short records rarely shrink by more than this factor.
const SHRINK_FACTOR_MAX: u64 = 4;
/// How often a step checks whether other processes have released its space: for ten seconds in all.
const RELEASE_CHECKS: u32 = 500;
const RELEASE_CHECK_PAUSE: Duration = Duration::from_millis(20);

type Queue = VecDeque<Arc<Segment>>;

/// One compaction in steps.
struct Pass<'a, 'l> {
    maintenance: &'a Maintenance,
    limiter: &'a RateLimiter<'l>,
    damaged: &'a mut BTreeSet<SegmentId>,
    report: CompactReport,
    /// The oldest snapshot at the start.
    view: View,
    /// This pass has written the compacted segments from this id on.
    first_new: SegmentId,
    /// The most bytes that a step copies, unless a single segment has more.
    step_bytes: u64,
}

impl Maintenance {
    /// Whether the disk has space for a copy of `inputs`, and for the writes that arrive meanwhile.
    pub(super) fn has_space_for_copy(&self, inputs: &[Arc<Segment>]) -> bool {
        let live_bytes = self.sizes(inputs).live_bytes;
        self.state.log.reserve.free_bytes().is_none_or(|free| live_bytes <= free - free / 4)
    }

    /// Frees the garbage in steps.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::DiskFull`] if a step does not fit. The earlier steps stay.
    pub(super) fn compact_in_steps(
        &self,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<CompactReport> {
        let context = self.committer.context.as_ref().ok_or_else(|| self.state.lifecycle.closed_error())?;
        self.commit_without_checkpoint()?;
        let mut pass = Pass {
            maintenance: self,
            limiter,
            damaged,
            report: CompactReport::default(),
            view: self.state.index.oldest_snapshot(),
            first_new: SegmentId(context.next_segment.load(Ordering::Relaxed)),
            step_bytes: context.reserve.ordinary().segment_bytes,
        };
        pass.free_garbage(context.reserve.disk_space().is_full)?;
        pass.compress()?;
        pass.drop_tombstones()?;
        Ok(pass.report)
    }
}

impl Pass<'_, '_> {
    fn inputs(&self, kind: SegmentKind) -> Vec<Arc<Segment>> {
        let mut inputs = self.maintenance.inputs(self.damaged);
        inputs.retain(|segment| segment.kind == kind);
        inputs
    }

    /// Rewrites the compacted segments with enough garbage, and the log up to its last such garbage.
    fn free_garbage(&mut self, is_full: bool) -> Result<()> {
        let pays = |garbage: u64, bytes: u64| {
            let share = bytes / GAIN_DIVISOR;
            garbage > if is_full { share.min(PAGE_BYTES) } else { share }
        };
        let mut logs = self.inputs(SegmentKind::Log);
        let mut garbage = 0;
        let mut bytes = 0;
        let mut count = 0;
        for (at, segment) in logs.iter().enumerate() {
            garbage += garbage_bytes(segment);
            bytes += segment.disk_bytes();
            if pays(garbage, bytes) {
                garbage = 0;
                bytes = 0;
                count = at + 1;
            }
        }
        logs.truncate(count);
        let is_short = |segment: &Segment| segment.disk_bytes() < self.step_bytes / SHORT_DIVISOR;
        let mut compacted = self.inputs(SegmentKind::Compacted);
        let merges = compacted.iter().filter(|segment| is_short(segment)).count() > 1;
        compacted.retain(|segment| {
            pays(garbage_bytes(segment), segment.disk_bytes())
                || (merges && is_short(segment))
                || segment.has_fragile_dictionary()
        });
        self.rewrite(compacted, logs)
    }

    /// Rewrites the segments that a dictionary shrinks.
    fn compress(&mut self) -> Result<()> {
        let mut inputs = self.maintenance.inputs(self.damaged);
        inputs.retain(|segment| segment.id < self.first_new);
        let chosen = self.maintenance.compressible_segments(&inputs, &mut Savings::new(), self.limiter)?;
        drop(inputs);
        let (logs, compacted) = chosen.into_iter().partition(|segment| segment.kind == SegmentKind::Log);
        self.rewrite(compacted, logs)
    }

    /// If tombstones take much space, rewrites the older compacted segments, and then the segments with tombstones.
    fn drop_tombstones(&mut self) -> Result<()> {
        let mut compacted = self.inputs(SegmentKind::Compacted);
        let bytes: u64 = compacted.iter().map(|segment| segment.disk_bytes()).sum();
        let hiding_bytes: u64 = compacted.iter().map(|segment| segment.hiding_bytes()).sum();
        if hiding_bytes <= bytes / TOMBSTONES_DIVISOR || !self.damaged.is_empty() {
            return Ok(());
        }
        compacted.retain(|segment| segment.id < self.first_new);
        self.rewrite(compacted, Vec::new())?;
        let mut compacted = self.inputs(SegmentKind::Compacted);
        compacted.retain(|segment| segment.hiding_bytes() > 0);
        self.rewrite(compacted, Vec::new())
    }

    /// Rewrites the compacted segments, the cheapest first, and then the log segments in order. If the next of one
    /// kind does not fit, the other kind may free the space for it.
    fn rewrite(&mut self, mut compacted: Vec<Arc<Segment>>, logs: Vec<Arc<Segment>>) -> Result<()> {
        compacted.sort_by_key(|segment| copy_bytes(segment));
        let mut compacted = Queue::from(compacted);
        let mut logs = Queue::from(logs);
        loop {
            if self.step(&mut compacted)? || self.step(&mut logs)? {
                continue;
            }
            let next = compacted.front().into_iter().chain(logs.front());
            let Some(needed) = next.map(|segment| copy_bytes(segment)).min() else { return Ok(()) };
            if self.wait_for_release(needed)? {
                continue;
            }
            let reserve = &self.maintenance.state.log.reserve;
            return Err(reserve.no_space(&format!(
                "compaction must copy {} KiB before it can free more; remove other files, close other users of \
                 the store, or delete the oldest entries",
                needed.div_ceil(1024)
            )));
        }
    }

    /// Waits for `needed` bytes of space, and returns whether they have come back.
    ///
    /// The other processes of a shared store keep the replaced files until they notice the compaction. A requested
    /// compaction waits for them; the background task tries again later.
    fn wait_for_release(&self, needed: u64) -> Result<bool> {
        let state = &self.maintenance.state;
        let has_space = || state.log.reserve.compaction_budget_bytes() >= needed;
        if !state.options.shared
            || !state.environment.background
            || !self.limiter.never_pauses()
            || has_space()
        {
            return Ok(false);
        }
        for _ in 0..RELEASE_CHECKS {
            state.environment.clock.sleep(RELEASE_CHECK_PAUSE);
            self.limiter.check_cancelled()?;
            state.log.catalog.remove_unpinned();
            if has_space() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Rewrites the first segments of a queue. Returns `false` if there are none, or if they do not fit.
    fn step(&mut self, queue: &mut Queue) -> Result<bool> {
        let maintenance = self.maintenance;
        let reserve = &maintenance.state.log.reserve;
        let budget = reserve.compaction_budget_bytes();
        // Only the attempt shows how far compression shrinks a copy.
        let may_fit = |first: &Arc<Segment>| match maintenance.state.compression {
            Compression::None => copy_bytes(first) <= budget,
            Compression::Lz4 => copy_bytes(first) / SHRINK_FACTOR_MAX <= budget,
        };
        if !queue.front().is_some_and(may_fit) {
            return Ok(false);
        }
        let count = count_fitting(&*queue, self.step_bytes.min(budget / 2), copy_bytes).max(1);
        let inputs = Vec::from_iter(queue.iter().take(count).cloned());
        let damaged_before = self.damaged.len();
        match maintenance.compact_part_with(&inputs, self.tombstone_rule(&inputs), self.damaged, self.limiter)
        {
            Ok(part) => {
                self.report.add(&part);
                queue.drain(..inputs.len());
                maintenance.commit_without_checkpoint()?;
            }
            Err(_) if self.damaged.len() > damaged_before => {
                let sound = BTreeSet::from_iter(maintenance.inputs(self.damaged).iter().map(|it| it.id));
                queue.retain(|segment| sound.contains(&segment.id));
            }
            // The free space says nothing about a quota, and the live bytes omit the tombstones of the log.
            Err(error) if error.kind() == ErrorKind::DiskFull && inputs.len() > 1 => self.step_bytes /= 2,
            Err(error) if error.kind() == ErrorKind::DiskFull => return Ok(false),
            Err(error) => return Err(error),
        }
        // The maps of the inputs keep their blocks, and other programs must not get these.
        drop(inputs);
        reserve.replenish();
        Ok(true)
    }

    /// The rule for a step. It keeps the tombstones while a compacted segment from before the pass lies outside
    /// `inputs`.
    fn tombstone_rule(&self, inputs: &[Arc<Segment>]) -> TombstoneRule {
        let state = &self.maintenance.state;
        let table = state.log.segments.held();
        let mut older = table.all().filter(|it| it.kind == SegmentKind::Compacted && it.id < self.first_new);
        if older.any(|segment| inputs.iter().all(|input| input.id != segment.id)) {
            TombstoneRule { keeps_tombstones: true, oldest_snapshot: state.index.oldest_snapshot() }
        } else {
            TombstoneRule { keeps_tombstones: false, oldest_snapshot: self.view }
        }
    }
}

/// The bytes that a compaction of the segment copies, except for the tombstones of a log segment.
fn copy_bytes(segment: &Segment) -> u64 {
    segment.live_bytes() + segment.hiding_bytes()
}

/// The bytes that a compaction of the segment frees.
pub(super) fn garbage_bytes(segment: &Segment) -> u64 {
    let unused = segment.input_bytes().saturating_sub(copy_bytes(segment));
    if segment.kind == SegmentKind::Log {
        // Opens and deletes on a full disk leave segments that are shorter than their page.
        unused + PAGE_BYTES.saturating_sub(segment.end())
    } else {
        // The length of a dictionary includes the headers of its two frames.
        let dictionary_frames = if segment.dictionary_bytes() > 0 { 2 } else { 0 };
        let frames = segment.frame_starts().all().len().saturating_sub(dictionary_frames);
        unused.saturating_sub(frames as u64 * frame::LENGTH)
    }
}
