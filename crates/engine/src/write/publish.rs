//! The last step of a group: the leader adds the written entries to the indexes and publishes them.
//!
//! Invariant: the indexes and the batch log know a commit before its sequence is published.

use std::sync::Arc;

use super::committer::Committer;
use super::evaluate::RangeDelete;
use super::item::{Item, ItemKey, ItemValue};
use super::planted;
use super::step::Step;
use crate::env::large_vec;
use crate::format::entry::KeyRevision;
use crate::format::frame::rank_in;
use crate::index::{
    Change, CommitPosition, Extent, IndexKey, PreviousVersion, RangeTombstone, Version, View,
};
use crate::log::frame_writer::EntryPosition;
use crate::log::writer::LogWriter;
use crate::numbers::{FrameNumber, LogOffset, Sequence, Timestamp};
use crate::state::namespaces::registration;

/// The position of a written commit.
#[derive(Debug)]
pub(super) struct Written {
    pub(super) frame: FrameNumber,
    pub(super) sequence: Option<Sequence>,
    pub(super) offset: u64,
    /// The end of the log after the commit.
    pub(super) tail: LogOffset,
}

/// Data about the entries of a group, in the order of the log.
#[derive(Debug, Default)]
pub(super) struct GroupEntries {
    /// The version before each entry, as found before the group was written.
    pub(super) before: Vec<Option<PreviousVersion>>,
    /// The key revision of each entry, if it must be written.
    pub(super) revisions: Vec<Option<KeyRevision>>,
    /// The new position of each entry.
    pub(super) positions: Vec<EntryPosition>,
}

impl Committer {
    /// Adds the group to the indexes and publishes it.
    pub(super) fn make_visible(
        &self,
        writer: &mut LogWriter,
        steps: &[Step<'_>],
        written: &[Written],
        entries: &GroupEntries,
        began: Timestamp,
    ) {
        let state = &*self.state;
        // Other processes come first. No catalog may then depend on a commit that they cannot see.
        writer.publish();
        let segment = Arc::clone(&writer.active.segment);
        segment.set_end(writer.active.tail);
        let mut changes = large_vec(entries.positions.len());
        let mut placed = entries.positions.iter().zip(&entries.before);
        let (mut live, mut commits) = (0, 0);
        let mut has_streams = false;
        for (step, written) in steps.iter().filter(|step| step.is_written()).zip(written) {
            for ((item, (position, before)), ordinal) in step.items().iter().zip(placed.by_ref()).zip(0..) {
                if let ItemValue::External { segment: stream, .. } = item.value {
                    segment.refer(stream);
                    has_streams = true;
                }
                let bytes = position.end - position.start + u64::from(position.linked_bytes);
                live += bytes;
                let commit_position = CommitPosition::Offset(segment.log_offset(position.start));
                let address = segment.address(position.start);
                let version = Version { address, bytes, kind: item.kind(), commit_position };
                let IndexKey { space, key, hash } = item.name();
                let sequence = written.sequence.unwrap_or_default();
                let rank = (rank_in(written.frame, sequence, item.entry().subject), ordinal);
                changes.push(Change {
                    space,
                    key,
                    hash,
                    version,
                    rank,
                    before: before.as_ref().map(|before| &before.version),
                });
            }
            segment.frame_starts().note(written.offset);
            if let Some(sequence) = written.sequence {
                state.batches.push(sequence);
                commits += 1;
            }
        }
        segment.count_live(live.cast_signed());
        let mut dead = DeadBytes::default();
        if state.wakeups.has_watches() {
            // Reports pending expiries before this group writes their keys again.
            state.index.reap(writer.state.time);
        }
        if !changes.is_empty() {
            // At most the time of the group, because its commits may become the first ones in the history.
            let oldest_snapshot = state.oldest_snapshot_at(began);
            for (step, written) in steps.iter().filter(|step| step.is_written()).zip(written) {
                self.note_ranges(step, segment.log_offset(written.offset));
            }
            state.index.apply(&changes, oldest_snapshot, &mut |version| dead.note(version));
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
        writer.active.is_full |= has_streams && writer.context.streams_fill(&segment);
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
        if is_pruned || state.is_retention_due(tail_before, writer.tail()) {
            state.apply_retention(writer.tail());
        }
        state.counters.group(commits, writer.syncs);
        state.note_expiries_at(now);
        let oldest_snapshot = planted::oldest_snapshot_past_readers(state, steps)
            .unwrap_or_else(|| state.oldest_snapshot_at(now));
        state.index.collect(oldest_snapshot, &mut |version| dead.note(version));
        self.count_dead_bytes(dead);
    }

    /// Makes the index hide the keys that a commit deletes with range tombstones. The commit's frame starts
    /// at `offset`.
    fn note_ranges(&self, step: &Step<'_>, offset: LogOffset) {
        for RangeDelete { key, losses, .. } in step.plan().into_iter().flat_map(|plan| &plan.ranges) {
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
