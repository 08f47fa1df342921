//! Which segments a compaction takes in, and when one is due.
//!
//! Invariant: log segments are taken oldest first without a gap, sealed, and wholly below the floor of the
//! batch log; a segment that is left alone because of damage holds back those of the log behind it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::sort::SortState;
use crate::error::Result;
use crate::format::segment_header::SegmentKind;
use crate::format::{UNIT, segment_header};
use crate::log::segment::Segment;
use crate::log::writer::{PAGE_BYTES, WritePurpose};
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::planted::{Bug, planted};

/// Where the disk is full, a segment is copied for so small a part of its length.
const FULL_DISK_GAIN_DIVISOR: u64 = 64;

/// How much garbage may lie about before a compaction is worth its work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GarbageLimit {
    /// While there are writes: half as much as what is alive.
    Busy,
    /// When there are none: an eighth.
    Idle,
}

impl GarbageLimit {
    /// Bytes of garbage that are none too many beside so many live ones.
    fn bytes(self, live: u64, segment_bytes: u64) -> u64 {
        match self {
            Self::Busy => (live / 2).max(segment_bytes / 8),
            Self::Idle => (live / 8).max(segment_bytes / 64),
        }
    }

    /// Of so many bytes, how many have to be dead to make them worth a compaction.
    fn dead_bytes_min(self, bytes: u64) -> u64 {
        match self {
            Self::Busy => bytes / 4,
            Self::Idle => bytes / 8,
        }
    }
}

/// The live and dead bytes of the segments that could be compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Garbage {
    live_bytes: u64,
    dead_bytes: u64,
    /// Of what no reader wants, tombstones that hide older entries; they go only when all goes into one.
    hiding_bytes: u64,
    segment_bytes: u64,
}

impl Garbage {
    /// Bytes that no reader wants.
    pub(crate) fn bytes(&self) -> u64 {
        self.dead_bytes + self.hiding_bytes
    }

    fn exceeds(&self, limit: GarbageLimit) -> bool {
        self.bytes() > limit.bytes(self.live_bytes, self.segment_bytes)
    }

    /// Whether there is so much more that compaction has to make haste.
    pub(crate) fn is_urgent(&self, limit: GarbageLimit) -> bool {
        limit == GarbageLimit::Busy && self.bytes() > 2 * limit.bytes(self.live_bytes, self.segment_bytes)
    }
}

/// Bytes of garbage that the last compaction under each limit could do nothing about, which is no reason for
/// another one.
#[derive(Debug, Default)]
pub(crate) struct CompactionState {
    unfreed_busy: u64,
    unfreed_idle: u64,
    /// The same for sorts: they do not repeat work either.
    pub(super) sorts: SortState,
}

impl CompactionState {
    fn unfreed_bytes(&self, limit: GarbageLimit) -> u64 {
        match limit {
            GarbageLimit::Busy => self.unfreed_busy,
            GarbageLimit::Idle => self.unfreed_idle,
        }
    }

    /// Notes what is left behind a compaction.
    pub(super) fn record_unfreed(&mut self, garbage: Garbage, limit: Option<GarbageLimit>) {
        let unfreed = |of| if garbage.exceeds(of) { garbage.bytes() } else { 0 };
        if limit != Some(GarbageLimit::Idle) {
            self.unfreed_busy = unfreed(GarbageLimit::Busy);
        }
        // One for the time of writes says nothing of what is worth its work in idle times.
        if limit != Some(GarbageLimit::Busy) {
            self.unfreed_idle = unfreed(GarbageLimit::Idle);
        }
    }
}

/// The next compaction step.
#[derive(Debug)]
pub(super) enum Choice {
    Nothing,
    /// The log has to begin a new segment first.
    Roll,
    Part(Vec<Arc<Segment>>),
    /// All that is not retained: too much of it are tombstones.
    Whole,
}

/// Segments that can only go together.
struct Candidate {
    segments: Vec<Arc<Segment>>,
    bytes: u64,
    dead: u64,
}

impl Maintenance {
    /// Whether there is garbage enough to be worth the work.
    pub(crate) fn compaction_is_due(&self, limit: GarbageLimit) -> bool {
        let Ok(_compacting) = self.state.compaction_lock.try_lock() else { return false };
        let compaction_state = self.compaction_state();
        self.release_old_versions();
        let garbage = self.garbage();
        garbage.exceeds(limit)
            && garbage.bytes() > compaction_state.unfreed_bytes(limit) + self.state.options.segment_bytes / 64
    }

    /// Lets go of what nobody needs any more for no other reason than that time has passed: commits that have
    /// left the window, entries that have expired, what snapshots alone held that were dropped.
    pub(super) fn release_old_versions(&self) {
        let state = &self.state;
        state.apply_retention(state.published.tail());
        state.index.collect(state.oldest_snapshot(), &mut |version| state.count_dead(version));
    }

    /// How much garbage there is in what could be compacted, the active segment included.
    pub(super) fn garbage(&self) -> Garbage {
        let mut inputs = self.inputs(&BTreeSet::new());
        inputs.extend(self.compactable_active(&inputs));
        let (bytes, live_bytes) = self.sizes(&inputs);
        let hiding_bytes = inputs.iter().map(|segment| segment.hiding_bytes()).sum();
        let dead_bytes = bytes.saturating_sub(live_bytes).saturating_sub(hiding_bytes);
        Garbage { live_bytes, dead_bytes, hiding_bytes, segment_bytes: self.state.options.segment_bytes }
    }

    /// The segment that is being written to, if nothing in it is retained, and nothing behind these inputs.
    fn compactable_active(&self, inputs: &[Arc<Segment>]) -> Option<Arc<Segment>> {
        let table = self.state.log.segments.held();
        let (last, sealed) = table.logs().split_last()?;
        let before = inputs.iter().filter(|segment| segment.kind == SegmentKind::Log).count();
        let is_unretained = last.last_sequence() < self.state.batches.oldest_or_next().0;
        (is_unretained && before == sealed.len() && last.end() > segment_header::LENGTH)
            .then(|| Arc::clone(last))
    }

    /// Chooses the next compaction, so that the garbage falls to `limit` or below.
    ///
    /// Prefers the segments with the largest dead share, so that hot data does not cause repeated rewrites of
    /// cold data (M. Rosenblum and J. Ousterhout, "The Design and Implementation of a Log-Structured File
    /// System", 1992). From the log it takes only a prefix, of the most profitable length; old entries there
    /// have had time to die.
    pub(super) fn choose(&self, limit: GarbageLimit, damaged: &BTreeSet<SegmentId>) -> Choice {
        let garbage = self.garbage();
        if !garbage.exceeds(limit) {
            return Choice::Nothing;
        }
        if garbage.hiding_bytes > garbage.dead_bytes {
            return if damaged.is_empty() { Choice::Whole } else { Choice::Nothing };
        }
        let inputs = self.inputs(damaged);
        let active = self.compactable_active(&inputs);
        let (logs, compacted): (Vec<_>, Vec<_>) =
            inputs.into_iter().partition(|segment| segment.kind == SegmentKind::Log);
        let sealed = logs.len();
        let mut candidates: Vec<Candidate> =
            compacted.into_iter().map(|segment| candidate(vec![segment])).collect();
        candidates.extend(best_prefix(logs.into_iter().chain(active).collect()));
        candidates.retain(|candidate| {
            candidate.dead > 0 && candidate.dead >= limit.dead_bytes_min(candidate.bytes)
        });
        candidates.sort_by(|one, other| compare_dead_share(other, one));
        let mut inputs: Vec<Arc<Segment>> = Vec::new();
        let mut live = 0;
        for segment in candidates.into_iter().flat_map(|candidate| candidate.segments) {
            live += segment.live_bytes();
            // Take one segment's worth of live data at a time, because compaction sorts the kept entries in
            // memory.
            if !inputs.is_empty() && live > self.state.options.segment_bytes {
                break;
            }
            inputs.push(segment);
        }
        let logs = inputs.iter().filter(|segment| segment.kind == SegmentKind::Log).count();
        if inputs.is_empty() {
            Choice::Nothing
        } else if logs > sealed {
            Choice::Roll
        } else {
            Choice::Part(inputs)
        }
    }

    /// Whether there is a compacted segment that is not one of these.
    pub(super) fn has_other_compacted(&self, inputs: &[Arc<Segment>]) -> bool {
        let table = self.state.log.segments.held();
        let mut compacted = table.all().filter(|segment| segment.kind == SegmentKind::Compacted);
        compacted.any(|segment| inputs.iter().all(|input| input.id != segment.id))
    }

    /// Says in the statistics how much a compaction of these will write.
    pub(super) fn report_start(&self, inputs: &[Arc<Segment>]) {
        let (bytes, live) = self.sizes(inputs);
        self.state.counters.compaction_began(bytes, live);
    }

    /// Bytes of segments, and how many of them are alive.
    pub(super) fn sizes(&self, segments: &[Arc<Segment>]) -> (u64, u64) {
        let total = segments.iter().map(|segment| segment.disk_bytes() - segment_header::LENGTH).sum();
        (total, segments.iter().map(|segment| segment.live_bytes()).sum())
    }

    pub(super) fn is_worthwhile(&self, inputs: &[Arc<Segment>]) -> bool {
        let (total, live) = self.sizes(inputs);
        inputs.iter().any(|segment| segment.kind == SegmentKind::Log) || total > live + total / 8
    }

    /// Chooses a single segment when the disk has no room for all live data. Prefers the compacted segment
    /// that needs the least room; if none is worthwhile, takes the first log segment. Returns `None` if that
    /// segment does not fit either, or would free no space.
    pub(super) fn choose_single(&self, damaged: &BTreeSet<SegmentId>) -> Option<Arc<Segment>> {
        let free_bytes = self.committer.shared.as_ref()?.reserve.maintenance_budget_bytes();
        let (logs, compacted): (Vec<_>, Vec<_>) =
            self.inputs(damaged).into_iter().partition(|segment| segment.kind == SegmentKind::Log);
        let is_worthwhile = |segment: &Arc<Segment>| {
            let Candidate { bytes, dead, .. } = candidate(vec![Arc::clone(segment)]);
            dead >= PAGE_BYTES.max(bytes / FULL_DISK_GAIN_DIVISOR) && bytes - dead <= free_bytes
        };
        let smallest = compacted.into_iter().filter(is_worthwhile).min_by_key(|segment| segment.live_bytes());
        smallest.or_else(|| logs.first().filter(|_| self.frees_space(&logs, free_bytes)).cloned())
    }

    /// Whether copying these log segments in turn eventually frees space. Each copy must fit into the room
    /// that the earlier copies left. Deleted entries may lie far behind live ones.
    fn frees_space(&self, logs: &[Arc<Segment>], mut free_bytes: u64) -> bool {
        let state = &self.state;
        let entries = state.len_at(state.time.now()).max(1);
        let entry_bytes = (state.live_bytes() / entries).max(1);
        let (mut before, mut after) = (0, 0);
        for segment in logs {
            let live = segment.live_bytes();
            // A packed entry may need a word more for its rank.
            let copy = live + live / entry_bytes * UNIT;
            if copy > free_bytes {
                return false;
            }
            free_bytes = free_bytes.saturating_add(segment.disk_bytes()) - copy;
            (before, after) = (before + segment.disk_bytes(), after + copy);
            if before >= after + PAGE_BYTES.max(before / FULL_DISK_GAIN_DIVISOR) {
                return true;
            }
        }
        false
    }

    /// Lets the active segment be compacted if nothing in it is retained.
    pub(super) fn roll_if_compactable(&self) -> Result<()> {
        let retention_watermark = self.state.batches.oldest_or_next();
        self.committer.with_log_writer(|writer| {
            let compactable = writer.state.last_sequence < retention_watermark
                && writer.active.tail > segment_header::LENGTH;
            if compactable { writer.roll(0, WritePurpose::Maintenance) } else { Ok(()) }
        })
    }

    /// The segments to compact: compacted ones, and the oldest log segments without a retained commit.
    pub(super) fn inputs(&self, damaged: &BTreeSet<SegmentId>) -> Vec<Arc<Segment>> {
        let state = &self.state;
        let retention_watermark = state.batches.oldest_or_next();
        let sealed: BTreeSet<SegmentId> = state
            .log
            .catalog
            .current()
            .segments
            .iter()
            .filter(|s| s.sealed.is_some())
            .map(|s| s.id)
            .collect();
        let mut is_in_prefix = true;
        let mut inputs = state.log.segments.all();
        inputs.retain(|segment| match segment.kind {
            SegmentKind::Stream | SegmentKind::Linked => false,
            SegmentKind::Compacted => !damaged.contains(&segment.id),
            SegmentKind::Log => {
                // Behind one that is left alone nothing goes, or else the log would have a hole.
                is_in_prefix &= sealed.contains(&segment.id)
                    && segment.last_sequence() < retention_watermark.0
                    && !damaged.contains(&segment.id);
                is_in_prefix
            }
        });
        if planted(Bug::ExpiredUncoversOlder)
            && inputs.len() > 1
            && let Some(older) = inputs.iter().position(|segment| segment.kind == SegmentKind::Compacted)
        {
            inputs.remove(older);
        }
        inputs
    }

    /// How many log segments only wait for those that are left alone.
    pub(super) fn count_held_back(&self, damaged: &BTreeSet<SegmentId>) -> u64 {
        // Asked once: a prune or a roll in between would make two answers of two moments, and the later one
        // the larger.
        let mut logs = self.inputs(&BTreeSet::new());
        logs.retain(|segment| segment.kind == SegmentKind::Log);
        let is_damaged = |segment: &Arc<Segment>| damaged.contains(&segment.id);
        let later = logs.iter().skip_while(|segment| !is_damaged(segment));
        later.filter(|segment| !is_damaged(segment)).count() as u64
    }
}

fn candidate(segments: Vec<Arc<Segment>>) -> Candidate {
    let bytes: u64 = segments.iter().map(|segment| segment.disk_bytes() - segment_header::LENGTH).sum();
    let wanted: u64 = segments.iter().map(|segment| segment.live_bytes() + segment.hiding_bytes()).sum();
    Candidate { segments, bytes, dead: bytes.saturating_sub(wanted) }
}

/// Compares by the share that is dead.
fn compare_dead_share(one: &Candidate, other: &Candidate) -> std::cmp::Ordering {
    let cross = |dead: u64, bytes: u64| u128::from(dead) * u128::from(bytes);
    cross(one.dead, other.bytes).cmp(&cross(other.dead, one.bytes))
}

/// Of all beginnings of the log, the one of which the largest share is dead; of equal ones the longest.
fn best_prefix(logs: Vec<Arc<Segment>>) -> Option<Candidate> {
    let prefixes = (1..=logs.len()).map(|count| candidate(logs[..count].to_vec()));
    prefixes.max_by(compare_dead_share)
}
