//! Decides when a compaction is due, and picks its input segments.
//!
//! Invariant: the picked log segments are a prefix of the log. They are sealed, and lie wholly below the
//! retention watermark. Recovery and `verify` detect a missing segment by a gap in the frames, so a damaged
//! log segment holds back all later ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::sort::SortState;
use super::stepwise::garbage_bytes;
use crate::error::Result;
use crate::format::segment_header;
use crate::format::segment_header::SegmentKind;
use crate::log::segment::Segment;
use crate::log::writer::{PAGE_BYTES, WritePurpose};
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::planted::{Bug, planted};
use crate::state::retention::SHORT_DIVISOR;

/// A compaction merges short compacted segments once there are this many.
const SHORT_SEGMENTS_MIN: usize = 4;
/// A store tolerates this many short log segments, and more for each long one that would have to move first.
const SHORT_LOGS_MAX: usize = 16;
const SHORT_LOGS_PER_LONG: usize = 4;

/// How much garbage a store tolerates before it compacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GarbageLimit {
    /// During writes: half of the live bytes.
    Busy,
    /// Without writes: an eighth of the live bytes.
    Idle,
    /// While a write waits for space on the disk: a thirty-second of the live bytes.
    Scarce,
}

impl GarbageLimit {
    /// The tolerated bytes of garbage in a store with `live` bytes.
    fn bytes(self, live: u64, segment_bytes: u64) -> u64 {
        match self {
            Self::Busy => (live / 2).max(segment_bytes / 8),
            Self::Idle => (live / 8).max(segment_bytes / 64),
            Self::Scarce => live / 32,
        }
    }

    /// The least garbage for which a segment of this length is compacted: a quarter during writes, and
    /// less otherwise. So data that does not change stays in place.
    fn dead_bytes_min(self, bytes: u64) -> u64 {
        match self {
            Self::Busy => bytes / 4,
            Self::Idle => bytes / 8,
            Self::Scarce => bytes / 32,
        }
    }
}

/// The live and dead bytes of the segments that could be compacted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Garbage {
    live_bytes: u64,
    dead_bytes: u64,
    /// Tombstones that hide older entries. Only a full compaction drops them.
    hiding_bytes: u64,
    /// The number of short log segments, if they are too many.
    surplus_files: u64,
    segment_bytes: u64,
}

impl Garbage {
    /// The bytes that no reader needs. A surplus file counts like the longest short segment.
    pub(crate) fn bytes(&self) -> u64 {
        self.dead_bytes + self.hiding_bytes + self.surplus_files * (self.segment_bytes / SHORT_DIVISOR)
    }

    pub(crate) fn exceeds(&self, limit: GarbageLimit) -> bool {
        self.surplus_files > 0 || self.bytes() > limit.bytes(self.live_bytes, self.segment_bytes)
    }

    /// Whether a busy store has twice the tolerated garbage. The rate limiter then stops pausing.
    pub(crate) fn is_urgent(&self, limit: GarbageLimit) -> bool {
        limit == GarbageLimit::Busy && self.bytes() > 2 * limit.bytes(self.live_bytes, self.segment_bytes)
    }
}

/// Remembers the results of earlier compactions, so that futile work is not repeated.
///
/// Garbage that the last compaction under a limit could not free does not start another compaction.
#[derive(Debug, Default)]
pub(crate) struct CompactionState {
    unfreed_busy: u64,
    unfreed_idle: u64,
    /// The state of sorting.
    pub(super) sorts: SortState,
}

impl CompactionState {
    fn unfreed_bytes(&self, limit: GarbageLimit) -> u64 {
        match limit {
            GarbageLimit::Busy => self.unfreed_busy,
            GarbageLimit::Idle | GarbageLimit::Scarce => self.unfreed_idle,
        }
    }

    /// Records the garbage that remains after a compaction.
    pub(super) fn record_unfreed(&mut self, garbage: Garbage, limit: Option<GarbageLimit>) {
        let unfreed = |of| if garbage.exceeds(of) { garbage.bytes() } else { 0 };
        if limit != Some(GarbageLimit::Idle) {
            self.unfreed_busy = unfreed(GarbageLimit::Busy);
        }
        // A busy compaction skips segments that an idle one would take, so it says nothing about those.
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
    /// A partial compaction of these segments.
    Part(Vec<Arc<Segment>>),
    /// A full compaction, because most of the garbage consists of tombstones.
    Whole,
}

/// The size of some segments together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    pub(super) total_bytes: u64,
    pub(super) live_bytes: u64,
}

/// Segments that can only be compacted together.
struct Candidate {
    segments: Vec<Arc<Segment>>,
    bytes: u64,
    dead: u64,
}

impl Maintenance {
    /// Whether there is enough garbage for a compaction.
    pub(crate) fn compaction_is_due(&self, limit: GarbageLimit) -> bool {
        let Ok(_compacting) = self.state.compaction_lock.try_lock() else { return false };
        let compaction_state = self.compaction_state();
        self.release_old_versions();
        let garbage = self.garbage();
        garbage.exceeds(limit)
            && garbage.bytes() > compaction_state.unfreed_bytes(limit) + self.state.options.segment_bytes / 64
    }

    /// Releases the data that only time has made obsolete: commits that have left the retention, expired
    /// entries, and the versions of dropped snapshots.
    pub(super) fn release_old_versions(&self) {
        let state = &self.state;
        state.apply_retention(state.published.tail());
        state.background_errors.record("releasing old streams", self.release_old_streams());
        state.index.collect(state.oldest_snapshot(), &mut |version| state.count_dead(version));
    }

    /// The garbage in all segments that could be compacted, including the active one.
    pub(crate) fn garbage(&self) -> Garbage {
        let mut inputs = self.inputs(&BTreeSet::new());
        let surplus_files = self.surplus_files(&inputs);
        inputs.extend(self.compactable_active(&inputs));
        let Sizes { total_bytes, live_bytes } = self.sizes(&inputs);
        let hiding_bytes = inputs.iter().map(|segment| segment.hiding_bytes()).sum();
        let dead_bytes = total_bytes.saturating_sub(live_bytes).saturating_sub(hiding_bytes);
        Garbage {
            live_bytes,
            dead_bytes,
            hiding_bytes,
            surplus_files,
            segment_bytes: self.state.options.segment_bytes,
        }
    }

    /// The number of short log segments among `segments` if they are too many, and otherwise 0.
    pub(crate) fn surplus_files(&self, segments: &[Arc<Segment>]) -> u64 {
        let logs = || segments.iter().filter(|segment| segment.kind == SegmentKind::Log);
        let short = logs().filter(|log| self.state.is_short(log)).count();
        let tolerated = SHORT_LOGS_MAX + SHORT_LOGS_PER_LONG * (logs().count() - short);
        if short > tolerated { short as u64 } else { 0 }
    }

    /// The oldest log segments and the short compacted ones, up to one segment of live data.
    fn choose_for_fewer_files(&self, mut inputs: Vec<Arc<Segment>>) -> Choice {
        inputs.retain(|segment| segment.kind == SegmentKind::Log || self.state.is_short(segment));
        inputs.sort_by_key(|segment| segment.kind != SegmentKind::Log);
        let count = count_fitting(&inputs, self.state.options.segment_bytes, Segment::live_bytes).max(1);
        inputs.truncate(count);
        Choice::Part(inputs)
    }

    /// The active segment, if it has no retained commit and all earlier log segments are in `inputs`.
    pub(super) fn compactable_active(&self, inputs: &[Arc<Segment>]) -> Option<Arc<Segment>> {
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
        if self.surplus_files(&inputs) > 0 {
            return self.choose_for_fewer_files(inputs);
        }
        let active = self.compactable_active(&inputs);
        let (logs, compacted): (Vec<_>, Vec<_>) =
            inputs.into_iter().partition(|segment| segment.kind == SegmentKind::Log);
        let sealed = logs.len();
        let mut candidates: Vec<Candidate> =
            compacted.iter().map(|segment| candidate(vec![Arc::clone(segment)])).collect();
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
            self.add_short_segments(&mut inputs, compacted);
            Choice::Part(inputs)
        }
    }

    /// Adds the shortest of `compacted` to `inputs`. A compaction of hot data leaves a short file without dead
    /// bytes, and those would pile up. The extra copy takes at most half of the bytes that `inputs` free.
    fn add_short_segments(&self, inputs: &mut Vec<Arc<Segment>>, mut compacted: Vec<Arc<Segment>>) {
        let Candidate { bytes, dead, .. } = candidate(inputs.clone());
        let budget = (dead / 2).min(self.state.options.segment_bytes.saturating_sub(bytes - dead));
        compacted.retain(|segment| inputs.iter().all(|input| input.id != segment.id));
        compacted.sort_by_key(|segment| segment.disk_bytes());
        compacted.truncate(count_fitting(&compacted, budget, Segment::disk_bytes));
        if compacted.len() >= SHORT_SEGMENTS_MIN {
            inputs.extend(compacted);
        }
    }

    /// Whether a compacted segment exists outside `inputs`.
    pub(super) fn has_other_compacted(&self, inputs: &[Arc<Segment>]) -> bool {
        let table = self.state.log.segments.held();
        let mut compacted = table.all().filter(|segment| segment.kind == SegmentKind::Compacted);
        compacted.any(|segment| inputs.iter().all(|input| input.id != segment.id))
    }

    /// Reports to the statistics how much a compaction of `inputs` will write.
    pub(super) fn report_start(&self, inputs: &[Arc<Segment>]) {
        let Sizes { total_bytes, live_bytes } = self.sizes(inputs);
        self.state.counters.compaction_began(total_bytes, live_bytes);
    }

    pub(super) fn sizes(&self, segments: &[Arc<Segment>]) -> Sizes {
        Sizes {
            total_bytes: segments.iter().map(|segment| segment.input_bytes()).sum(),
            live_bytes: segments.iter().map(|segment| segment.live_bytes()).sum(),
        }
    }

    /// Whether a full compaction would change anything. Even one deleted entry counts, because it may be a secret.
    pub(super) fn is_worthwhile(&self, inputs: &[Arc<Segment>]) -> bool {
        inputs.iter().any(|segment| segment.kind == SegmentKind::Log)
            || inputs.iter().any(|segment| garbage_bytes(segment) + segment.hiding_bytes() > 0)
            || inputs.iter().any(|segment| segment.has_fragile_dictionary())
            || self.packable_bytes(inputs) > 0
    }

    /// Seals the full segments, and the active one if it has no retained commit, so that they can be compacted.
    pub(super) fn roll_if_compactable(&self) -> Result<()> {
        self.committer.seal_full_segments()?;
        let retention_watermark = self.state.batches.oldest_or_next();
        // Each roll causes a sync marker. So the retries of a failed compaction would use up the reserve, page by page.
        let kept_bytes = if self.state.log.reserve.disk_space().is_full { PAGE_BYTES } else { 0 };
        self.committer.with_log_writer(|writer| {
            let compactable = writer.state.last_sequence < retention_watermark
                && writer.active.tail > segment_header::LENGTH
                && (writer.active.tail > kept_bytes || !writer.active.segment.streams().is_empty());
            if compactable { writer.roll(0, WritePurpose::Maintenance) } else { Ok(()) }
        })
    }

    /// The segments to compact: compacted ones, and the oldest log segments without a retained commit. Every rewrite
    /// chooses among these.
    pub(super) fn inputs(&self, damaged: &BTreeSet<SegmentId>) -> Vec<Arc<Segment>> {
        let state = &self.state;
        if state.waits_for_undo() {
            return Vec::new();
        }
        let retention_watermark = state.batches.oldest_or_next();
        let sealed: BTreeSet<SegmentId> = {
            let catalog = state.log.catalog.current();
            catalog.segments.iter().filter(|record| record.sealed.is_some()).map(|record| record.id).collect()
        };
        let mut is_in_prefix = true;
        let mut inputs = state.log.segments.all();
        inputs.retain(|segment| match segment.kind {
            SegmentKind::Stream | SegmentKind::Linked => false,
            SegmentKind::Compacted => !damaged.contains(&segment.id),
            SegmentKind::Log => {
                // The prefix ends at the first skipped segment, because the log must have no gap.
                is_in_prefix &= sealed.contains(&segment.id)
                    && segment.last_sequence() < retention_watermark.0
                    && !damaged.contains(&segment.id)
                    && !state.is_held_for_backup(segment);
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

    /// The number of sound log segments that a damaged one holds back.
    pub(super) fn count_held_back(&self, damaged: &BTreeSet<SegmentId>) -> u64 {
        // One list for the whole count, because a prune or a roll can change the inputs between two calls.
        let mut logs = self.inputs(&BTreeSet::new());
        logs.retain(|segment| segment.kind == SegmentKind::Log);
        let is_damaged = |segment: &Arc<Segment>| damaged.contains(&segment.id);
        let later = logs.iter().skip_while(|segment| !is_damaged(segment));
        later.filter(|segment| !is_damaged(segment)).count() as u64
    }
}

/// How many of the first segments have at most `bytes_max` together, if each counts as `bytes_of` says.
pub(super) fn count_fitting<'s>(
    segments: impl IntoIterator<Item = &'s Arc<Segment>>,
    bytes_max: u64,
    bytes_of: impl Fn(&Segment) -> u64,
) -> usize {
    let mut bytes = 0;
    let mut count = 0;
    for segment in segments {
        bytes += bytes_of(segment);
        if bytes > bytes_max {
            break;
        }
        count += 1;
    }
    count
}

fn candidate(segments: Vec<Arc<Segment>>) -> Candidate {
    let bytes: u64 = segments.iter().map(|segment| segment.input_bytes()).sum();
    let kept: u64 = segments.iter().map(|segment| segment.live_bytes() + segment.hiding_bytes()).sum();
    Candidate { segments, bytes, dead: bytes.saturating_sub(kept) }
}

/// Compares two candidates by their share of dead bytes.
fn compare_dead_share(one: &Candidate, other: &Candidate) -> std::cmp::Ordering {
    let cross = |dead: u64, bytes: u64| u128::from(dead) * u128::from(bytes);
    cross(one.dead, other.bytes).cmp(&cross(other.dead, one.bytes))
}

/// The prefix of the log with the largest share of dead bytes. The longest one wins a tie.
fn best_prefix(logs: Vec<Arc<Segment>>) -> Option<Candidate> {
    let prefixes = (1..=logs.len()).map(|count| candidate(logs[..count].to_vec()));
    prefixes.max_by(compare_dead_share)
}
