//! Decides when a compaction is due, and picks its input segments.
//!
//! The bytes of a segment are of three kinds. *Live* bytes belong to entries that a reader can still reach.
//! *Hiding* bytes belong to tombstones that stay only to hide older entries in other segments. All other
//! bytes are *dead*. Dead and hiding bytes are the *garbage*.
//!
//! 1. `Maintenance::inputs` lists the segments that any compaction may take.
//! 2. `Maintenance::garbage` adds up their garbage. A compaction is due when that exceeds a
//!    `GarbageLimit`, or when too many nearly empty log segments have piled up.
//! 3. `Maintenance::choose` picks the segments with the largest share of dead bytes, up to about one segment
//!    of live data, and no more than the page cache holds. The compaction calls it again after each such part.
//!
//! Step 3 has three exceptions. If the hiding bytes exceed the dead ones, `choose` asks for a full
//! compaction. If there are too many nearly empty log segments, it takes the oldest log segments, whatever
//! their garbage. If the best part includes the active segment, it asks for a new segment first.
//!
//! A compaction also merges four or more short compacted segments, if they fit into its output and take at
//! most half of the bytes that it frees.
//!
//! Invariant: the picked log segments are a prefix of the log. They are sealed, and lie wholly below the
//! retention watermark. Recovery and `verify` detect a missing segment by a gap in the frames, so a damaged
//! log segment holds back all later ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::scan::OlderEntries;
use super::sort::SortState;
use super::stepwise::garbage_bytes;
use crate::env::memory_limit;
use crate::error::Result;
use crate::format::segment_header;
use crate::format::segment_header::SegmentKind;
use crate::log::sealing::compaction_delay::CompactionBacklog;
use crate::log::segment::Segment;
use crate::log::writer::{PAGE_BYTES, WritePurpose};
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::planted::{Bug, planted};
use crate::state::retention::SHORT_DIVISOR;

/// A compaction merges short compacted segments once there are this many.
const SHORT_SEGMENTS_MIN: usize = 4;
/// A store tolerates this many nearly empty log segments. Each open after a kill may leave one.
const SHORT_LOGS_MAX: usize = 16;
/// A store tolerates this many more for each other log segment, which a compaction might have to copy first.
const SHORT_LOGS_PER_LONG: usize = 4;
/// Garbage that the last compaction could not free must grow by a segment's length divided by this number
/// before the next compaction is due.
const NEW_GARBAGE_DIVISOR: u64 = 64;
/// The inputs of a part have at most this many bytes, because the part frees nothing until its end.
const PART_BYTES_MAX: u64 = 256 << 20;
/// The inputs of a part also take at most one part in this many of the memory. The part passes over them
/// several times, and only the first pass should read the disk.
const PART_MEMORY_DIVISOR: u64 = 4;

/// How much garbage a store tolerates before it compacts. Other maintenance, such as checkpoints, also uses
/// this type to tell a busy store from an idle one.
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
    /// The tolerated bytes of garbage in a store with `live` bytes. Unless space is scarce, a small store
    /// tolerates at least a fraction of a segment.
    fn bytes(self, live: u64, segment_bytes: u64) -> u64 {
        match self {
            Self::Busy => (live / 2).max(segment_bytes / 8),
            Self::Idle => (live / 8).max(segment_bytes / 64),
            Self::Scarce => live / 32,
        }
    }

    /// The least dead bytes for which a segment of length `bytes` is compacted: a quarter during writes, and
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
    /// The number of nearly empty log segments if they are too many, and otherwise 0.
    surplus_files: u64,
    /// The configured length of a segment.
    segment_bytes: u64,
}

impl Garbage {
    /// The bytes that no reader needs. Each surplus file adds the length below which a segment counts as
    /// nearly empty.
    pub(crate) fn bytes(&self) -> u64 {
        self.dead_bytes + self.hiding_bytes + self.surplus_files * (self.segment_bytes / SHORT_DIVISOR)
    }

    /// Whether the store has more garbage than `limit` tolerates, or too many nearly empty log segments.
    pub(crate) fn exceeds(&self, limit: GarbageLimit) -> bool {
        self.surplus_files > 0 || self.bytes() > limit.bytes(self.live_bytes, self.segment_bytes)
    }

    /// The report to the writer's throttle before a compaction that frees `part_bytes`.
    pub(super) fn backlog(&self, part_bytes: u64) -> CompactionBacklog {
        let Self { live_bytes, segment_bytes, .. } = *self;
        CompactionBacklog { live_bytes, garbage_bytes: self.bytes(), part_bytes, segment_bytes }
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
    /// The garbage that remained after the last compaction for a busy store; 0 if it was within that limit.
    unfreed_busy: u64,
    /// The garbage that remained after the last compaction for an idle store; 0 if it was within that limit.
    unfreed_idle: u64,
    pub(super) sorts: SortState,
}

impl CompactionState {
    fn unfreed_bytes(&self, limit: GarbageLimit) -> u64 {
        match limit {
            GarbageLimit::Busy => self.unfreed_busy,
            GarbageLimit::Idle | GarbageLimit::Scarce => self.unfreed_idle,
        }
    }

    /// Records the garbage that a compaction under `limit` could not free, from the garbage `before` and
    /// `after` it, and the bytes that were `written` meanwhile. A requested compaction has no limit. Its result counts
    /// for both a busy and an idle store, as does the result under `Scarce`.
    pub(super) fn record_unfreed(
        &mut self,
        before: Garbage,
        after: Garbage,
        written: u64,
        limit: Option<GarbageLimit>,
    ) {
        // Entries that have died during the compaction are new garbage, which the next one can free.
        let new_bytes = (before.live_bytes + written).saturating_sub(after.live_bytes);
        let old_bytes = after.bytes().saturating_sub(new_bytes);
        let unfreed = |tolerated| if after.exceeds(tolerated) { old_bytes } else { 0 };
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
    /// No compaction pays.
    Nothing,
    /// The best inputs include the active segment, so the log has to begin a new segment first.
    Roll,
    /// A partial compaction of these segments.
    Part(Vec<Arc<Segment>>),
    /// A full compaction, because most of the garbage consists of tombstones.
    Whole,
}

/// The size of some segments together.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    /// The bytes that a compaction either copies or frees.
    pub(super) total_bytes: u64,
    pub(super) live_bytes: u64,
}

/// Segments that can only be compacted together: one compacted segment, or a prefix of the log.
struct Candidate {
    segments: Vec<Arc<Segment>>,
    /// The bytes that a compaction either copies or frees.
    total_bytes: u64,
    dead_bytes: u64,
}

impl Candidate {
    fn new(segments: Vec<Arc<Segment>>) -> Self {
        let total_bytes: u64 = segments.iter().map(|segment| segment.input_bytes()).sum();
        let kept_bytes: u64 =
            segments.iter().map(|segment| segment.live_bytes() + segment.hiding_bytes()).sum();
        Self { segments, total_bytes, dead_bytes: total_bytes.saturating_sub(kept_bytes) }
    }

    /// Whether the share of dead bytes is worth a compaction under `limit`.
    fn pays(&self, limit: GarbageLimit) -> bool {
        self.dead_bytes > 0 && self.dead_bytes >= limit.dead_bytes_min(self.total_bytes)
    }

    /// Compares two candidates by their share of dead bytes. Cross-multiplication avoids a division.
    fn compare_dead_share(&self, other: &Self) -> std::cmp::Ordering {
        let own_share = u128::from(self.dead_bytes) * u128::from(other.total_bytes);
        let other_share = u128::from(other.dead_bytes) * u128::from(self.total_bytes);
        own_share.cmp(&other_share)
    }
}

impl Maintenance {
    /// Whether there is enough garbage for a compaction. This first releases old versions, which turns them
    /// into garbage. Returns `false` while another thread holds the compaction lock.
    pub(crate) fn compaction_is_due(&self, limit: GarbageLimit) -> bool {
        let Ok(_compacting) = self.state.compaction_lock.try_lock() else { return false };
        let compaction_state = self.compaction_state();
        self.release_old_versions();
        let garbage = self.garbage();
        let new_bytes_min = self.state.segment_bytes() / NEW_GARBAGE_DIVISOR;
        let has_new_garbage = garbage.bytes() > compaction_state.unfreed_bytes(limit) + new_bytes_min;
        garbage.exceeds(limit) && has_new_garbage
    }

    /// Releases the data that only time has made obsolete: commits that have left the retention, expired
    /// entries, and the versions of dropped snapshots.
    pub(super) fn release_old_versions(&self) {
        let state = &self.state;
        state.renew_feed_holds();
        state.apply_retention(state.published.tail());
        state.background_errors.record("releasing old streams", self.release_old_streams());
        state.collect(state.oldest_snapshot());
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
            segment_bytes: self.state.segment_bytes(),
        }
    }

    /// The number of nearly empty log segments among `segments` if they are too many, and otherwise 0.
    pub(crate) fn surplus_files(&self, segments: &[Arc<Segment>]) -> u64 {
        let logs = || segments.iter().filter(|segment| segment.kind == SegmentKind::Log);
        let short_logs = logs().filter(|log| self.state.is_short(log)).count();
        let long_logs = logs().count() - short_logs;
        let tolerated = SHORT_LOGS_MAX + SHORT_LOGS_PER_LONG * long_logs;
        if short_logs > tolerated { short_logs as u64 } else { 0 }
    }

    /// Chooses a part that reduces the number of files: the oldest log segments, and then the nearly empty
    /// compacted ones, up to one segment of live data.
    fn choose_for_fewer_files(&self, mut inputs: Vec<Arc<Segment>>) -> Choice {
        inputs.retain(|segment| segment.kind == SegmentKind::Log || self.state.is_short(segment));
        // The log segments come first. The sort is stable, so they stay in the order of the log.
        inputs.sort_by_key(|segment| segment.kind != SegmentKind::Log);
        inputs.truncate(part_length(&inputs, self.state.segment_bytes(), memory_limit()));
        Choice::Part(inputs)
    }

    /// The active segment, if it could be compacted once it is sealed. It must have frames but no retained
    /// commit, and all earlier log segments must be in `inputs`.
    pub(super) fn compactable_active(&self, inputs: &[Arc<Segment>]) -> Option<Arc<Segment>> {
        let table = self.state.log.segments.held();
        let (active, earlier_logs) = table.logs().split_last()?;
        let continues_inputs = count_logs(inputs) == earlier_logs.len();
        let is_unretained = active.last_sequence() < self.state.batches.oldest_or_next().0;
        let has_frames = active.end() > segment_header::LENGTH;
        if is_unretained && continues_inputs && has_frames { Some(Arc::clone(active)) } else { None }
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
            // A full compaction drops these tombstones only if it skips no segment.
            return if damaged.is_empty() { Choice::Whole } else { Choice::Nothing };
        }
        let available = self.inputs(damaged);
        if self.surplus_files(&available) > 0 {
            return self.choose_for_fewer_files(available);
        }

        let active = self.compactable_active(&available);
        self.choose_by_dead_share(limit, available, active)
    }

    /// Chooses like [`Self::choose`], for a compaction that has just begun a new active segment. Only on a
    /// full disk does it ask for another roll.
    pub(super) fn choose_after_roll(&self, limit: GarbageLimit, damaged: &BTreeSet<SegmentId>) -> Choice {
        match self.choose(limit, damaged) {
            // A sync marker or a commit may have reached the new active segment already. The sealed segments
            // must not wait for that one, because an idle store would never try them again.
            Choice::Roll if !self.state.log.reserve.disk_space().is_full => {
                self.choose_by_dead_share(limit, self.inputs(damaged), None)
            }
            choice => choice,
        }
    }

    /// Chooses one part among the `available` segments and the `active` one.
    fn choose_by_dead_share(
        &self,
        limit: GarbageLimit,
        available: Vec<Arc<Segment>>,
        active: Option<Arc<Segment>>,
    ) -> Choice {
        let (mut logs, compacted): (Vec<_>, Vec<_>) =
            available.into_iter().partition(|segment| segment.kind == SegmentKind::Log);
        let sealed_logs = logs.len();
        logs.extend(active);
        let candidates = rank_candidates(&compacted, &logs, limit);
        let mut inputs = Vec::from_iter(candidates.into_iter().flat_map(|candidate| candidate.segments));
        inputs.truncate(part_length(&inputs, self.state.segment_bytes(), memory_limit()));
        if inputs.is_empty() {
            return Choice::Nothing;
        }
        let includes_active = count_logs(&inputs) > sealed_logs;
        if includes_active {
            return Choice::Roll;
        }
        self.add_short_segments(&mut inputs, compacted);
        Choice::Part(inputs)
    }

    /// Adds the shortest of `compacted` to `inputs`, if enough of them fit. A compaction of hot data leaves a
    /// short file without dead bytes, and such files would pile up.
    fn add_short_segments(&self, inputs: &mut Vec<Arc<Segment>>, mut compacted: Vec<Arc<Segment>>) {
        // The extra copy must fit into the same output segment, and may take half of the freed bytes.
        let Candidate { total_bytes, dead_bytes, .. } = Candidate::new(inputs.clone());
        let space_in_output = self.state.segment_bytes().saturating_sub(total_bytes - dead_bytes);
        let budget = (dead_bytes / 2).min(space_in_output);
        compacted.retain(|segment| inputs.iter().all(|input| input.id != segment.id));
        compacted.sort_by_key(|segment| segment.disk_bytes());
        compacted.truncate(count_fitting(&compacted, budget, Segment::disk_bytes));
        if compacted.len() >= SHORT_SEGMENTS_MIN {
            inputs.extend(compacted);
        }
    }

    /// Where the older entries of the keys that `inputs` delete may be.
    pub(super) fn older_entries(&self, inputs: &[Arc<Segment>]) -> OlderEntries {
        let table = self.state.log.segments.held();
        let mut compacted = table.all().filter(|segment| segment.kind == SegmentKind::Compacted);
        let has_other = compacted.any(|segment| inputs.iter().all(|input| input.id != segment.id));
        if has_other { OlderEntries::Anywhere } else { OlderEntries::InInputs }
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

    /// Whether a full compaction would change anything. It would if there is a log segment, any garbage, a
    /// dictionary whose copies need a rewrite, or a short stream whose file can be freed. Even one deleted
    /// entry counts, because it may be a secret.
    pub(super) fn is_worthwhile(&self, inputs: &[Arc<Segment>]) -> bool {
        inputs.iter().any(|segment| segment.kind == SegmentKind::Log)
            || inputs.iter().any(|segment| garbage_bytes(segment) + segment.hiding_bytes() > 0)
            || inputs.iter().any(|segment| segment.has_fragile_dictionary())
            || self.packable_bytes(inputs) > 0
    }

    /// Seals the full segments, and the active one if it has no retained commit, so that they can be
    /// compacted.
    pub(super) fn roll_if_compactable(&self) -> Result<()> {
        self.committer.seal_full_segments()?;
        let retention_watermark = self.state.batches.oldest_or_next();
        // Each roll causes a sync marker in the new segment, which would be the reason for the next roll. On
        // a full disk, the retries of a failed compaction would thus use up the reserve, page by page. So an
        // active segment of one page stays there, unless it refers to streams.
        let kept_bytes = if self.state.log.reserve.disk_space().is_full { PAGE_BYTES } else { 0 };
        self.committer.with_log_writer(|writer| {
            let is_unretained = writer.state.last_sequence < retention_watermark;
            let has_frames = writer.active.tail > segment_header::LENGTH;
            if !is_unretained || !has_frames {
                return Ok(());
            }
            let pays = writer.active.tail > kept_bytes || !writer.active.segment.streams().is_empty();
            // The new segment needs space for no particular write.
            if pays { writer.roll(0, WritePurpose::Maintenance) } else { Ok(()) }
        })
    }

    /// The segments that a compaction or a sort may take, ascending by id: the compacted segments, and the
    /// oldest sealed log segments that have no retained commit and that no backup holds. Leaves out the
    /// `damaged` ones. The list is empty while compaction waits for the undo of a range delete, or for a feed.
    pub(super) fn inputs(&self, damaged: &BTreeSet<SegmentId>) -> Vec<Arc<Segment>> {
        let state = &self.state;
        // A compaction would drop entries that they may still need.
        if state.waits_for_history() {
            return Vec::new();
        }
        let retention_watermark = state.batches.oldest_or_next();
        let sealed: BTreeSet<SegmentId> = {
            let catalog = state.log.catalog.current();
            catalog
                .segments
                .iter()
                .filter(|description| description.sealed.is_some())
                .map(|description| description.id)
                .collect()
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
        let from_first_damage = logs.iter().skip_while(|segment| !is_damaged(segment));
        from_first_damage.filter(|segment| !is_damaged(segment)).count() as u64
    }
}

/// The length of the longest prefix of `segments` that has at most `bytes_max` in all. `bytes_of` gives the
/// size of one segment.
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

/// How many of the first `segments` form one part. They have at most one segment's worth of live data, because
/// compaction sorts the kept entries in memory. The very first segment is taken whatever its size.
pub(super) fn part_length(segments: &[Arc<Segment>], segment_bytes: u64, memory_bytes: u64) -> usize {
    let input_bytes_max = PART_BYTES_MAX.min(memory_bytes / PART_MEMORY_DIVISOR);
    let by_input = count_fitting(segments, input_bytes_max, Segment::end);
    let by_output = count_fitting(segments, segment_bytes, Segment::live_bytes);
    by_input.min(by_output).max(1)
}

fn count_logs(segments: &[Arc<Segment>]) -> usize {
    segments.iter().filter(|segment| segment.kind == SegmentKind::Log).count()
}

/// The candidates that are worth a compaction under `limit`, with the largest share of dead bytes first.
fn rank_candidates(compacted: &[Arc<Segment>], logs: &[Arc<Segment>], limit: GarbageLimit) -> Vec<Candidate> {
    let mut candidates: Vec<Candidate> =
        compacted.iter().map(|segment| Candidate::new(vec![Arc::clone(segment)])).collect();
    candidates.extend(best_prefix(logs));
    candidates.retain(|candidate| candidate.pays(limit));
    candidates.sort_by(|left, right| right.compare_dead_share(left));
    candidates
}

/// The prefix of the log with the largest share of dead bytes. The longest one wins a tie.
fn best_prefix(logs: &[Arc<Segment>]) -> Option<Candidate> {
    let prefixes = (1..=logs.len()).map(|count| Candidate::new(logs[..count].to_vec()));
    prefixes.max_by(Candidate::compare_dead_share)
}

#[cfg(test)]
mod tests {
    use super::{CompactionState, Garbage, GarbageLimit};

    const MIB: u64 = 1 << 20;

    #[test]
    fn overwrites_during_a_compaction_do_not_count_as_garbage_that_cannot_be_freed() {
        let garbage =
            Garbage { live_bytes: 8 * MIB, dead_bytes: 4 * MIB, segment_bytes: MIB, ..Garbage::default() };
        let unfreed_after = |written| {
            let mut state = CompactionState::default();
            state.record_unfreed(garbage, garbage, written, Some(GarbageLimit::Idle));
            state.unfreed_bytes(GarbageLimit::Idle)
        };
        assert_eq!(unfreed_after(0), 4 * MIB);
        assert_eq!(unfreed_after(4 * MIB), 0);
    }
}
