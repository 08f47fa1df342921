//! The last step of a group: the leader adds the written entries to the indexes and publishes them.
//!
//! Invariant: the indexes and the batch log know a commit before its sequence is published.
//!
//! Retention, expiries and garbage follow the bytes of the log, so most short commits skip them.

use super::committer::Committer;
use super::encode::Encoded;
use super::evaluate::{Plan, RangeDelete};
use super::item::{Item, ItemKey, ItemValue};
use super::planted;
use super::step::Step;
use crate::index::Change;
use crate::index::{Extent, RangeTombstone, View};
use crate::log::writer::LogWriter;
use crate::numbers::{LogOffset, Sequence, Timestamp};
use crate::state::namespaces::registration;

impl Committer {
    /// Adds the group to the indexes and publishes it.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn make_visible(
        &self,
        writer: &mut LogWriter,
        steps: &[Step<'_>],
        (group, changes): (&Encoded, &[Change<'_>]),
        began: Timestamp,
    ) {
        let state = &*self.state;
        let segment = &writer.active.segment;
        segment.set_end(writer.active.tail);
        let Encoded { commits: written, bytes, streams, .. } = group;
        streams.iter().for_each(|stream| segment.refer(*stream));
        let mut commits = 0;
        for written in written {
            segment.frame_starts().note(written.offset);
            if let Some(sequence) = written.sequence {
                state.batches.push(sequence);
                commits += 1;
            }
        }
        segment.count_live(bytes.cast_signed());
        let mut dead = DeadBytes::default();
        if state.wakeups.has_watches() {
            // Reports pending expiries before this group writes their keys again.
            state.index.reap(writer.state.time);
            state.watch_window.note_write(*bytes);
        }
        if !changes.is_empty() {
            for (step, written) in steps.iter().filter(|step| step.is_written()).zip(written) {
                if let Some(plan) = step.plan()
                    && !plan.ranges.is_empty()
                {
                    self.note_ranges(plan, segment.log_offset(written.offset));
                }
            }
            state.index.apply(changes, &mut |version| dead.note(version));
        }
        for plan in steps.iter().filter_map(Step::plan) {
            if let Some(by) = plan.sequence {
                plan.dropped.iter().for_each(|(keyspace, _)| state.namespaces.mark_dropped(*keyspace, by));
            } else if let [Item { key: ItemKey::System(key), value: ItemValue::Borrowed(value), .. }] =
                plan.items[..]
                && let Some((name, keyspace)) = registration(key, value)
            {
                // Before the next group, which may have a commit of another process in this namespace.
                state.namespaces.register(name, keyspace);
            }
        }
        writer.active.is_full |= !streams.is_empty() && writer.context.streams_fill(segment);
        // Also on a stopped clock: a visible commit took place no later than now.
        let now = began.max(writer.state.time);
        if now > began {
            state.time.raise(now);
        }
        let tail_before = state.published.tail();
        if let Some(last) = written.last() {
            // Users see a tail that only commits and system entries advance, not sync markers and retention
            // watermarks.
            state.publish(writer.state.last_sequence, last.tail);
        }
        let mut is_pruned = false;
        for step in steps {
            if let Step::Prune { retention_watermark, .. } = step {
                state.batches.prune(*retention_watermark);
                is_pruned = true;
            }
        }
        state.counters.group(commits, writer.syncs);
        if is_pruned || state.is_retention_due(tail_before, writer.tail()) {
            state.apply_retention(writer.tail());
            state.note_expiries_at(now);
            let oldest_snapshot = planted::oldest_snapshot_past_readers(state, steps)
                .unwrap_or_else(|| state.oldest_snapshot_at(now));
            state.index.collect(oldest_snapshot, &mut |version| dead.note(version));
        } else if state.wakeups.has_watches() {
            state.note_expiries_at(now);
        }
        self.count_dead_bytes(dead);
    }

    /// Makes the index hide the keys that a commit deletes with range tombstones. The commit's frame starts
    /// at `offset`.
    fn note_ranges(&self, plan: &Plan<'_>, offset: LogOffset) {
        for RangeDelete { key, losses, .. } in &plan.ranges {
            // The losses omit expired keys. After a put of such a key, nothing could find its size any more.
            self.state.note_expiries_at(plan.time);
            let before =
                View { sequence: Sequence(key.id.0.0 - 1), tail: offset, time: Timestamp::default() };
            let tombstone =
                RangeTombstone { id: key.id, span: key.span.clone(), before, bytes: 0, is_swept: false };
            self.state.index.delete_range(tombstone, losses.take());
            self.range_tombstones.push(key);
        }
    }

    /// Subtracts the collected bytes from the live bytes of their segments.
    fn count_dead_bytes(&self, dead: DeadBytes) {
        if dead.by_slot.is_empty() {
            return;
        }
        let table = self.state.log.segments.now();
        for (slot, bytes) in dead.by_slot {
            if let Some(segment) = table.in_slot(slot) {
                segment.count_live(-bytes.cast_signed());
            }
        }
    }
}

/// Dead bytes by slot. A group affects few segments.
#[derive(Debug, Default)]
struct DeadBytes {
    by_slot: Vec<(usize, u64)>,
    /// The last used element. The next entry is often in the same segment.
    last: usize,
}

impl DeadBytes {
    /// Adds an entry that no reader can reach any more.
    fn note(&mut self, version: &Extent) {
        let slot = version.address.segment_slot();
        if self.by_slot.get(self.last).is_none_or(|(last, _)| *last != slot) {
            let known = self.by_slot.iter().position(|(known, _)| *known == slot);
            self.last = known.unwrap_or(self.by_slot.len());
            if known.is_none() {
                self.by_slot.push((slot, 0));
            }
        }
        self.by_slot[self.last].1 += version.bytes;
    }
}
