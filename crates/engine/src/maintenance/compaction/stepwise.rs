//! Compacts a store in steps, when the disk has no space for a copy of all live data.
//!
//! A *step* is a partial compaction of about one segment. It writes into the space that the previous step has
//! freed. The [reserve](crate::log::reserve) pays for the first step. A `Pass` runs all steps of one
//! compaction, in up to four rounds:
//!
//! 1. It rewrites the compacted segments with garbage, and the log up to its last garbage. The garbage must
//!    exceed 1/64 of the copied segments, or one page while the full disk refuses puts.
//! 2. If the store compresses, it rewrites the segments that a dictionary shrinks.
//! 3. The steps so far had to keep tombstones, because other compacted segments may hold older entries of
//!    their keys. If these tombstones take over 1/32 of the compacted segments, the pass rewrites all
//!    compacted segments that are older than the pass. That drops the hidden entries.
//! 4. After round 3, it rewrites the segments with tombstones. These hide nothing any more, so they go.
//!
//! The copy of a log segment can be a little longer than its input. The reserve includes that growth for the
//! whole log, so a compaction reaches the garbage behind any number of live segments.
//!
//! A removed file keeps its blocks while it is mapped or linked. So no caller may hold a list of the inputs,
//! and a requested compaction waits up to ten seconds for the other processes of a shared store to release
//! the files.
//!
//! Invariant: a step drops the last tombstone of a deleted key only if the oldest snapshot at the start of
//! the pass includes it, and if this pass has written all compacted segments outside the step. These segments
//! hold no version that the tombstone hides.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use pentad_core::reports::CompactReport;

use super::picker::count_fitting;
use super::savings::Savings;
use super::scan::{OlderEntries, TombstoneRule};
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

/// A copy pays if it frees more than its input divided by this number. While puts are refused, more than one
/// page is enough.
const GAIN_DIVISOR: u64 = 64;
/// A rewrite of all compacted segments pays if their tombstones exceed their length divided by this number.
const TOMBSTONES_DIVISOR: u64 = 32;
/// A compacted segment is merged with others if it is shorter than a step divided by this number.
const SHORT_DIVISOR: u64 = 8;
/// Compression rarely shrinks short records by more than this factor.
const SHRINK_FACTOR_MAX: u64 = 4;
/// How often a step checks whether other processes have released its space: for ten seconds in all.
const RELEASE_CHECKS: u32 = 500;
const RELEASE_CHECK_PAUSE: Duration = Duration::from_millis(20);

/// The segments that a round has yet to rewrite, in order.
type Queue = VecDeque<Arc<Segment>>;

/// One compaction in steps.
struct Pass<'a, 'l> {
    maintenance: &'a Maintenance,
    limiter: &'a RateLimiter<'l>,
    /// The segments to skip. A step that finds damage adds its segment.
    damaged: &'a mut BTreeSet<SegmentId>,
    /// The sum of the finished steps.
    report: CompactReport,
    /// The oldest snapshot at the start of the pass.
    snapshot_at_start: View,
    /// This pass has written the compacted segments from this id on.
    first_new: SegmentId,
    /// The most bytes that a step copies, unless a single segment has more.
    step_bytes: u64,
}

impl Maintenance {
    /// Whether a copy of `inputs` fits into three quarters of the free space. The last quarter stays for the
    /// writes that arrive meanwhile.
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
        // Earlier compactions may have left their inputs on the disk for a checkpoint. Space comes first.
        self.commit_without_checkpoint()?;
        // The steps skip a segment without garbage, so even its shortest dead stream must count.
        self.has_lacked_space.store(true, Ordering::Relaxed);
        self.release_old_versions();
        let mut pass = Pass {
            maintenance: self,
            limiter,
            damaged,
            report: CompactReport::default(),
            snapshot_at_start: self.state.index.oldest_snapshot(),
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
    /// The segments of one kind that a compaction may take now.
    fn inputs(&self, kind: SegmentKind) -> Vec<Arc<Segment>> {
        let mut inputs = self.maintenance.inputs(self.damaged);
        inputs.retain(|segment| segment.kind == kind);
        inputs
    }

    /// Round 1: rewrites the compacted segments with enough garbage, and the log up to its last such garbage.
    /// Also merges short compacted segments, and rewrites those whose dictionary is one damage away from
    /// loss.
    fn free_garbage(&mut self, is_disk_full: bool) -> Result<()> {
        let mut logs = self.inputs(SegmentKind::Log);
        logs.truncate(paying_prefix_length(&logs, is_disk_full));

        let is_short = |segment: &Segment| segment.disk_bytes() < self.step_bytes / SHORT_DIVISOR;
        let mut compacted = self.inputs(SegmentKind::Compacted);
        let has_several_short = compacted.iter().filter(|segment| is_short(segment)).count() > 1;
        compacted.retain(|segment| {
            let has_garbage = copy_pays(garbage_bytes(segment), segment.disk_bytes(), is_disk_full);
            let should_merge = has_several_short && is_short(segment);
            has_garbage || should_merge || segment.has_fragile_dictionary()
        });
        self.rewrite(compacted, logs)
    }

    /// Round 2: rewrites the segments from before the pass that a dictionary shrinks.
    fn compress(&mut self) -> Result<()> {
        let mut inputs = self.maintenance.inputs(self.damaged);
        inputs.retain(|segment| segment.id < self.first_new);
        let chosen = self.maintenance.compressible_segments(&inputs, &mut Savings::new(), self.limiter)?;
        // This list would keep the replaced files mapped.
        drop(inputs);
        let (logs, compacted) = chosen.into_iter().partition(|segment| segment.kind == SegmentKind::Log);
        self.rewrite(compacted, logs)
    }

    /// Rounds 3 and 4: if tombstones take much space, rewrites the compacted segments from before the pass,
    /// and then the segments with tombstones.
    fn drop_tombstones(&mut self) -> Result<()> {
        let mut compacted = self.inputs(SegmentKind::Compacted);
        let bytes: u64 = compacted.iter().map(|segment| segment.disk_bytes()).sum();
        let hiding_bytes: u64 = compacted.iter().map(|segment| segment.hiding_bytes()).sum();
        // A damaged segment cannot be rewritten, so the tombstones would have to stay anyway.
        if hiding_bytes <= bytes / TOMBSTONES_DIVISOR || !self.damaged.is_empty() {
            return Ok(());
        }
        compacted.retain(|segment| segment.id < self.first_new);
        self.rewrite(compacted, Vec::new())?;

        let mut with_tombstones = self.inputs(SegmentKind::Compacted);
        with_tombstones.retain(|segment| segment.hiding_bytes() > 0);
        self.rewrite(with_tombstones, Vec::new())
    }

    /// Rewrites the compacted segments, the cheapest first, and then the log segments in order. If the next
    /// segment of one kind does not fit, the other kind may free the space for it.
    fn rewrite(&mut self, mut compacted: Vec<Arc<Segment>>, logs: Vec<Arc<Segment>>) -> Result<()> {
        compacted.sort_by_key(|segment| copy_bytes(segment));
        let mut compacted = Queue::from(compacted);
        let mut logs = Queue::from(logs);
        loop {
            if self.step(&mut compacted)? {
                continue;
            }
            if self.step(&mut logs)? {
                continue;
            }
            // Either both queues are empty, or none of their first segments fits on the disk.
            let first_segments = compacted.front().into_iter().chain(logs.front());
            let smallest_copy = first_segments.map(|segment| copy_bytes(segment)).min();
            let Some(needed) = smallest_copy else { return Ok(()) };
            let has_gained_space = self.wait_for_release(needed)?;
            if has_gained_space {
                continue;
            }
            let reserve = &self.maintenance.state.log.reserve;
            return Err(reserve.no_space(&format!(
                "compaction must copy {} KiB before it can free more; remove other files, close other users \
                 of the store, or delete the oldest entries",
                needed.div_ceil(1024)
            )));
        }
    }

    /// Waits for `needed` bytes of space, and returns whether they have come back.
    ///
    /// The other processes of a shared store keep the replaced files until they notice the compaction. A
    /// requested compaction waits for them; the background task tries again later.
    fn wait_for_release(&self, needed: u64) -> Result<bool> {
        let state = &self.maintenance.state;
        let has_space = || state.log.reserve.compaction_budget_bytes() >= needed;
        let is_requested = self.limiter.never_pauses();
        let may_wait = state.options.shared && state.environment.background && is_requested;
        // If the step has failed although the space seems to be there, no wait can help.
        if !may_wait || has_space() {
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

    /// Tries to rewrite the first segments of a queue. Returns `false` if there are none, or if the first one
    /// does not fit on the disk. Returns `true` if the caller should go on: after a success, and after a
    /// failure that the next step avoids.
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

        // Several segments share a step only if they take at most half of the available space.
        let count = count_fitting(&*queue, self.step_bytes.min(budget / 2), copy_bytes).max(1);
        let inputs = Vec::from_iter(queue.iter().take(count).cloned());
        let damaged_before = self.damaged.len();
        let rule = self.tombstone_rule(&inputs);
        match maintenance.compact_part_with(&inputs, rule, self.damaged, self.limiter) {
            Ok(part) => {
                self.report.add(&part);
                queue.drain(..inputs.len());
                // The next step needs the space of these inputs, so they cannot wait for a checkpoint.
                maintenance.commit_without_checkpoint()?;
            }
            // The step has found damage. Skip that segment, and any log segments that it holds back.
            Err(_) if self.damaged.len() > damaged_before => {
                let allowed_ids =
                    BTreeSet::from_iter(maintenance.inputs(self.damaged).iter().map(|input| input.id));
                queue.retain(|segment| allowed_ids.contains(&segment.id));
            }
            // The estimate can be too low: the free space says nothing about a quota, and the live bytes omit
            // the tombstones of the log. Try again with smaller steps.
            Err(error) if error.kind() == ErrorKind::DiskFull && inputs.len() > 1 => self.step_bytes /= 2,
            Err(error) if error.kind() == ErrorKind::DiskFull => return Ok(false),
            Err(error) => return Err(error),
        }
        // Unmapping the inputs frees their blocks. The reserve takes them at once, before another program
        // does.
        drop(inputs);
        reserve.replenish();
        Ok(true)
    }

    /// The rule for a step. It keeps the tombstones while a compacted segment from before the pass lies
    /// outside `inputs`.
    fn tombstone_rule(&self, inputs: &[Arc<Segment>]) -> TombstoneRule {
        let state = &self.maintenance.state;
        let table = state.log.segments.held();
        let mut older = table
            .all()
            .filter(|segment| segment.kind == SegmentKind::Compacted && segment.id < self.first_new);
        let has_older_outside = older.any(|segment| inputs.iter().all(|input| input.id != segment.id));
        if has_older_outside {
            TombstoneRule {
                older_entries: OlderEntries::Anywhere,
                oldest_snapshot: state.index.oldest_snapshot(),
            }
        } else {
            // Earlier steps may have kept versions for this snapshot, so the tombstones after it must stay.
            TombstoneRule { older_entries: OlderEntries::InInputs, oldest_snapshot: self.snapshot_at_start }
        }
    }
}

/// Whether it pays to rewrite segments of `bytes` in order to free `garbage` bytes.
fn copy_pays(garbage: u64, bytes: u64, is_disk_full: bool) -> bool {
    let share = bytes / GAIN_DIVISOR;
    let threshold = if is_disk_full { share.min(PAGE_BYTES) } else { share };
    garbage > threshold
}

/// How many of the oldest log segments to rewrite. The log must keep no gap, so a segment's garbage must also
/// pay for the copy of the segments before it that have not paid for themselves. For example, take four
/// segments of 64 MiB with 2, 0, 3 and 1 MiB of garbage, on a disk that is not full. The first pays for
/// itself, the third pays for the second too, and the fourth does not pay. The result is 3.
fn paying_prefix_length(logs: &[Arc<Segment>], is_disk_full: bool) -> usize {
    let mut length = 0;
    // The sums over the segments after the first `length`.
    let mut garbage = 0;
    let mut bytes = 0;
    for (position, segment) in logs.iter().enumerate() {
        garbage += garbage_bytes(segment);
        bytes += segment.disk_bytes();
        if copy_pays(garbage, bytes, is_disk_full) {
            garbage = 0;
            bytes = 0;
            length = position + 1;
        }
    }
    length
}

/// The bytes that a compaction of the segment copies, except for the tombstones of a log segment.
fn copy_bytes(segment: &Segment) -> u64 {
    segment.live_bytes() + segment.hiding_bytes()
}

/// The bytes that a compaction of the segment frees. Unlike the garbage of the picker, they exclude the
/// hiding tombstones, which a step usually has to copy.
pub(super) fn garbage_bytes(segment: &Segment) -> u64 {
    let unused = segment.input_bytes().saturating_sub(copy_bytes(segment));
    if segment.kind == SegmentKind::Log {
        // Opens and deletes on a full disk leave segments that are shorter than a page. Such a file still
        // takes a whole page of the disk.
        unused + PAGE_BYTES.saturating_sub(segment.end())
    } else {
        // The copy needs frame headers too, so they are no garbage. `input_bytes` has already left out the
        // two frames of a dictionary.
        let dictionary_frames = if segment.dictionary_bytes() > 0 { 2 } else { 0 };
        let frames = segment.frame_starts().all().len().saturating_sub(dictionary_frames);
        unused.saturating_sub(frames as u64 * frame::LENGTH)
    }
}
