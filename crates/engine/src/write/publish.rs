//! The last step of a group of commits: the group leader makes the written entries visible.
//!
//! [`Committer::make_visible`] runs after the frames are written, and synced if a commit asked for that:
//!
//! 1. It records the frames in their segment, and the sequences in the batch log.
//! 2. It applies the range deletes and the entries to the indexes, and updates the namespaces.
//! 3. It publishes the new sequence and the new end of the log. From then on, readers see the commits.
//! 4. It applies prunes, retention and expiries, and collects the versions that no reader can reach any more.
//!    With the default retention, this work is due only after a certain amount of log, so most short commits
//!    skip it.
//!
//! Two ends of the log appear here. The published tail ends after the last commit. The tail of the writer
//! also includes later frames that are not commits.
//!
//! Invariant: the indexes and the batch log know a commit before its sequence is published.

use super::committer::Committer;
use super::encode::{Encoded, WrittenCommit};
use super::evaluate::{Plan, RangeDelete};
use super::item::{Item, ItemKey, ItemValue};
use super::planted;
use super::step::Step;
use crate::index::{Change, Extent, RangeTombstone, View};
use crate::log::segment::Segment;
use crate::log::writer::LogWriter;
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::state::namespaces::registration;

impl Committer {
    /// Adds a written group to the indexes and publishes it. `changes` has one change of the index for each
    /// entry. `group_time` is the store time at which the leader began to evaluate the group.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn make_visible(
        &self,
        writer: &mut LogWriter,
        steps: &[Step<'_>],
        group: &Encoded,
        changes: &[Change<'_>],
        group_time: Timestamp,
    ) {
        let state = &*self.state;
        let segment = &writer.active.segment;
        segment.set_end(writer.active.tail);
        let commit_count = self.record_frames(segment, group);

        let mut dead = DeadBytes::default();
        if state.wakeups.has_watches() {
            // Reports pending expiries before this group writes their keys again. The encoding of the frames
            // has already advanced the time and the last sequence in `writer.state` to those of this group.
            state.index.reap(writer.state.time);
            state.watch_window.note_write(group.bytes);
        }
        if !changes.is_empty() {
            self.apply_range_deletes(segment, steps, &group.commits);
            state.index.apply(changes, &mut |version| dead.note(version));
        }
        self.update_namespaces(steps);
        // The file of a long stream stays as long as a segment refers to it. A segment ends early if its
        // streams are as long as a whole segment. A later commit in it would keep all these streams on the
        // disk for its own retention.
        if !group.streams.is_empty() && writer.context.streams_fill(segment) {
            writer.active.is_full = true;
        }

        // A commit may bring a time of its own. Store time must reach that time before the commit is visible,
        // even on a stopped clock.
        let now = group_time.max(writer.state.time);
        if now > group_time {
            state.time.raise(now);
        }
        let tail_before = state.published.tail();
        if let Some(last) = group.commits.last() {
            // Users see the end of the last commit as the tail. So sync markers and the frames of prunes do
            // not advance it.
            state.publish(writer.state.last_sequence, last.tail);
        }

        let has_prune = self.prune_batch_log(steps);
        state.counters.group(commit_count, writer.syncs);
        if has_prune || state.is_retention_due(tail_before, writer.tail()) {
            self.collect_garbage(writer, steps, now, &mut dead);
        } else if state.wakeups.has_watches() {
            state.note_expiries_at(now);
        }
        self.count_dead_bytes(dead);
    }

    /// Records the frames, streams and live bytes of a group in its segment, and its sequences in the batch
    /// log. Returns the number of commits that have a sequence.
    #[cfg_attr(optimized, inline(always))]
    fn record_frames(&self, segment: &Segment, group: &Encoded) -> u64 {
        for stream in &group.streams {
            segment.refer(*stream);
        }
        let mut commit_count = 0;
        for commit in &group.commits {
            segment.frame_starts().note(commit.offset);
            if let Some(sequence) = commit.sequence {
                self.state.batches.push(sequence);
                commit_count += 1;
            }
        }
        segment.count_live(group.bytes.cast_signed());
        commit_count
    }

    /// Gives the range tombstones of a group to the index. `commits` has one element for each written step.
    #[cfg_attr(optimized, inline(always))]
    fn apply_range_deletes(&self, segment: &Segment, steps: &[Step<'_>], commits: &[WrittenCommit]) {
        let written_steps = steps.iter().filter(|step| step.is_written());
        for (step, commit) in written_steps.zip(commits) {
            if let Some(plan) = step.plan()
                && !plan.ranges.is_empty()
            {
                self.apply_range_tombstones(plan, segment.log_offset(commit.offset));
            }
        }
    }

    /// Marks the namespaces that a group drops, and registers the namespaces that it creates.
    #[cfg_attr(optimized, inline(always))]
    fn update_namespaces(&self, steps: &[Step<'_>]) {
        let namespaces = &self.state.namespaces;
        for plan in steps.iter().filter_map(Step::plan) {
            if let Some(sequence) = plan.sequence {
                for (keyspace, _) in &plan.dropped {
                    namespaces.mark_dropped(*keyspace, sequence);
                }
            } else if let [Item { key: ItemKey::System(key), value: ItemValue::Borrowed(value), .. }] =
                plan.items[..]
                && let Some((name, keyspace)) = registration(key, value)
            {
                // A batch without a sequence and with this single system entry creates a namespace. The
                // leader registers it at once, because the next group may have a commit of another process in
                // it.
                namespaces.register(name, keyspace);
            }
        }
    }

    /// Applies the prune jobs of a group to the batch log. Returns whether the group has such a job.
    #[cfg_attr(optimized, inline(always))]
    fn prune_batch_log(&self, steps: &[Step<'_>]) -> bool {
        let mut has_prune = false;
        for step in steps {
            if let Step::Prune { retention_watermark, .. } = step {
                self.state.batches.prune(*retention_watermark);
                has_prune = true;
            }
        }
        has_prune
    }

    /// Applies the retention and the expiries, and adds the versions that no reader can reach any more to
    /// `dead`.
    #[cfg_attr(optimized, inline(always))]
    fn collect_garbage(&self, writer: &LogWriter, steps: &[Step<'_>], now: Timestamp, dead: &mut DeadBytes) {
        let state = &*self.state;
        state.apply_retention(writer.tail());
        state.note_expiries_at(now);
        // The first call is a deliberate bug for the crash tests, and returns `None` in an ordinary build.
        let oldest_snapshot = planted::oldest_snapshot_past_readers(state, steps)
            .unwrap_or_else(|| state.oldest_snapshot_at(now));
        state.index.collect(oldest_snapshot, &mut |version| dead.note(version));
    }

    /// Makes the index hide the keys that a commit deletes with range tombstones. The commit's frame starts
    /// at `offset`.
    fn apply_range_tombstones(&self, plan: &Plan<'_>, offset: LogOffset) {
        for RangeDelete { key, losses, .. } in &plan.ranges {
            // `losses` has the counts and sizes of the deleted live keys. It omits expired keys, so those
            // must leave the counts first. After a later put of such a key, nothing could find its size any
            // more.
            self.state.note_expiries_at(plan.time);
            // The tombstone hides exactly the versions that the view just before the commit includes. Only
            // the position of that view matters, not its time.
            let previous_sequence = Sequence(key.sequence().0 - 1);
            let before = View { sequence: previous_sequence, tail: offset, time: Timestamp::default() };
            let tombstone =
                RangeTombstone { id: key.id, span: key.span.clone(), before, bytes: 0, is_swept: false };
            self.state.index.delete_range(tombstone, losses.take());
            self.range_tombstones.push(key);
        }
    }

    /// Subtracts the collected bytes from the live bytes of their segments.
    #[cfg_attr(optimized, inline(always))]
    fn count_dead_bytes(&self, dead: DeadBytes) {
        if dead.by_slot.is_empty() {
            return;
        }
        let table = self.state.log.segments.now();
        for SlotBytes { slot, bytes } in dead.by_slot {
            if let Some(segment) = table.in_slot(slot) {
                segment.count_live(-bytes.cast_signed());
            }
        }
    }
}

/// The bytes of the versions that no reader can reach any more, by segment. A list is enough, because a group
/// affects few segments.
#[derive(Debug, Default)]
struct DeadBytes {
    by_slot: Vec<SlotBytes>,
    /// The index in `by_slot` that was used last. The next entry is often in the same segment.
    last: usize,
}

/// The dead bytes of the segment in one slot of the segment table.
#[derive(Debug)]
struct SlotBytes {
    slot: usize,
    bytes: u64,
}

impl DeadBytes {
    /// Adds an entry that no reader can reach any more.
    fn note(&mut self, version: &Extent) {
        let slot = version.address.segment_slot();
        let is_last_slot = self.by_slot.get(self.last).is_some_and(|last| last.slot == slot);
        if !is_last_slot {
            self.last = self.find_or_add(slot);
        }
        self.by_slot[self.last].bytes += version.bytes;
    }

    /// The index of `slot` in `by_slot`. A new slot begins with no bytes.
    fn find_or_add(&mut self, slot: usize) -> usize {
        if let Some(index) = self.by_slot.iter().position(|counted| counted.slot == slot) {
            return index;
        }
        self.by_slot.push(SlotBytes { slot, bytes: 0 });
        self.by_slot.len() - 1
    }
}
