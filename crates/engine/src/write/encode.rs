//! Encodes a group of evaluated commits into frames, and prepares the changes for the index.
//!
//! The group leader calls `encode` after it has reserved the disk space, and then writes the frames. Each entry is one
//! flat row, a `Change`, and four short loops pass over the rows:
//!
//! 1. `add_changes` creates them, from the blind puts of a batch and from the items of a plan.
//! 2. `Index::find_previous` finds the versions of their keys from before the group.
//! 3. `number_changes` determines their ranks and key revisions.
//! 4. `append_entries` appends them to the frame of their commit, and notes their addresses.
//!
//! After the write, the leader applies the same rows to the index.
//!
//! The step of a prune may get a small frame with the oldest retained sequence. Calls into `planted` are
//! deliberate bugs for the crash tests, and do nothing in an ordinary build.
//!
//! Invariant: `encode` changes neither a file nor the index, so it finds the versions from before the group.

mod rows;

use self::rows::{add_changes, number_changes};
use super::committer::Committer;
use super::evaluate::Plan;
use super::item::ItemValue;
use super::linking::Linking;
use super::planted;
use super::step::Step;
use crate::env::reserve_large;
use crate::format::address::Address;
use crate::format::entry::{KeyRevision, PlainName};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::space::Space;
use crate::index::{Change, CommitPosition, IndexKey, Repeats, Revisions, SpanSet, Version};
use crate::log::feature_flags::Feature;
use crate::log::frame_entry::{FrameEntry, FrameValue};
use crate::log::frame_writer::{FrameWriter, OpenFrame};
use crate::log::writer::LogWriter;
use crate::numbers::{LogOffset, SegmentId, Sequence, Timestamp};

/// The position of a written commit.
#[derive(Debug)]
pub(super) struct WrittenCommit {
    /// `None` if the commit has only system entries.
    pub(super) sequence: Option<Sequence>,
    /// The start of the commit's frame in its segment.
    pub(super) offset: u64,
    /// The end of the log after the commit.
    pub(super) tail: LogOffset,
}

/// The commits of a group, in the order of the log.
#[derive(Debug, Default)]
pub(super) struct Encoded {
    pub(super) commits: Vec<WrittenCommit>,
    /// The size of all entries.
    pub(super) bytes: u64,
    /// The streams to which the entries refer.
    pub(super) streams: Vec<SegmentId>,
    /// Finds the earlier change of a key that the group writes more than once.
    repeats: Repeats,
}

impl Encoded {
    /// Keeps the memory for the next group.
    #[inline]
    pub(super) fn clear(&mut self) {
        self.commits.clear();
        self.bytes = 0;
        self.streams.clear();
    }

    /// Appends the entries of `plan` to its frame, and gives its `changes` their places in the log.
    #[inline(never)]
    fn append_entries<'s>(
        &mut self,
        writer: &mut LogWriter,
        (frames, frame): (&mut FrameWriter<'s>, &mut OpenFrame),
        plan: &'s Plan<'_>,
        changes: &mut [Change<'s>],
        linking: Option<&Linking>,
    ) {
        let slot = writer.active.segment.slot();
        let base = writer.active.segment.base;
        for (ordinal, change) in changes.iter_mut().enumerate() {
            planted::split_frame(writer, frames, frame, plan, ordinal);
            // Here the form of the most common entry is a constant for the encoder.
            let (start, bytes) = if let Some(value) = change.value
                && change.space == Space::Keys
                && change.version.is_lasting()
                && let Some(position) = frames.append_plain(
                    frame,
                    PlainName::Key(change.key),
                    value,
                    None,
                    stored_revision(change),
                ) {
                (position.start, position.end - position.start)
            } else {
                self.append_any((frames, frame), change, plan, ordinal, linking)
            };
            change.version.address = Address::at(slot, start);
            change.version.bytes = bytes;
            change.version.commit_position = CommitPosition::Offset(LogOffset(base.0 + start));
            self.bytes += bytes;
        }
    }

    /// Appends the entry `ordinal` of `plan`, of any form. Returns its offset, and its bytes on the disk.
    #[inline(never)]
    fn append_any<'s>(
        &mut self,
        (frames, frame): (&mut FrameWriter<'s>, &mut OpenFrame),
        change: &Change<'s>,
        plan: &'s Plan<'_>,
        ordinal: usize,
        linking: Option<&Linking>,
    ) -> (u64, u64) {
        let revision = stored_revision(change);
        let entry = if let Some(value) = change.value {
            let value = FrameValue::Inline(value);
            FrameEntry {
                subject: change.subject(),
                value,
                deadline: change.version.deadline(),
                moved: None,
                revision,
            }
        } else {
            let item = &plan.items[ordinal - plan.blind_puts()];
            if let ItemValue::External { segment: stream, .. } = item.value {
                self.streams.push(stream);
            }
            match linking {
                Some(linking) if plan.has_shared => linking.entry(item, revision),
                _ => item.entry_with(revision),
            }
        };
        let position = frames.append(frame, &entry);
        (position.start, position.end - position.start + u64::from(position.linked_bytes))
    }
}

/// The first version of a key stores no key revision.
#[cfg_attr(optimized, inline(always))]
fn stored_revision(change: &Change<'_>) -> Option<KeyRevision> {
    (!change.revision.is_first()).then_some(change.revision)
}

impl Committer {
    /// Appends the frames of `steps` to `frames`, and fills `group` and `changes`, which must be empty. The
    /// frames have taken their numbers from `writer`, so the caller must write them, or poison the store.
    ///
    /// `time` is the store time of the group. `linking` is set if entries may refer to values in a record log
    /// instead of copying them.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn encode<'s>(
        &'s self,
        (group, changes): (&mut Encoded, &mut Vec<Change<'s>>),
        writer: &mut LogWriter,
        frames: &mut FrameWriter<'s>,
        steps: &'s [Step<'_>],
        time: Timestamp,
        linking: Option<&Linking>,
    ) {
        reserve_large(changes, steps.iter().map(Step::entries).sum());
        for plan in steps.iter().filter_map(Step::plan) {
            add_changes(plan, changes);
        }

        let is_in_deleted_range = self.deleted_ranges(steps);
        self.state.index.find_previous(changes, Revisions::Needed);
        if let Some(is_deleted) = is_in_deleted_range {
            for change in changes.iter_mut() {
                change.before = change.before.filter(|before| !is_deleted(&change.name(), before));
            }
        }

        // Only a group that may write a key twice needs `group.repeats`.
        let has_distinct_keys = matches!(steps, [Step::Commit(plan)] if plan.has_distinct_keys);
        group.repeats.reset(if has_distinct_keys { 0 } else { changes.len() });
        let records_revisions = self.state.log.feature_flags.is_enabled(Feature::KeyRevisions);
        let mut end = 0;
        for step in steps {
            if let Step::Prune { retention_watermark, needs_frame: true, .. } = step {
                let header = writer.next_header(FrameKind::RetentionWatermark, Sequence(0), time);
                frames.plain_frame(header, &retention_watermark.0.to_le_bytes());
                writer.state.retention_watermark = *retention_watermark;
            }
            let Some(plan) = step.plan().filter(|plan| plan.is_written()) else { continue };

            // A commit that has only system entries takes no sequence.
            let kind = if plan.sequence.is_some() { FrameKind::Commit } else { FrameKind::Metadata };
            let header = FrameHeader {
                records_revisions: records_revisions && kind == FrameKind::Commit,
                ..writer.next_header(kind, plan.sequence.unwrap_or_default(), plan.time)
            };
            let first = end;
            end += plan.entries();
            number_changes(&mut changes[..end], first, &header, plan.time, &mut group.repeats);

            let offset = frames.position();
            let mut frame = frames.open(header);
            group.append_entries(writer, (frames, &mut frame), plan, &mut changes[first..end], linking);
            frames.close(&mut frame);
            let tail = writer.active.segment.log_offset(frames.position());
            group.commits.push(WrittenCommit { sequence: plan.sequence, offset, tail });
        }
    }

    /// Returns a test of whether the previous version of a key was deleted with a range, by an earlier commit
    /// or by this group. Returns `None` if no range was deleted.
    ///
    /// Such a key counts as new, also for the commit that deletes the range. If that commit had put the key
    /// before it deleted the range, the key has a tombstone of its own.
    ///
    /// Call this before the lookups of the previous versions. A sweep removes the versions that a range
    /// tombstone hides, and then the tombstone. After a lookup, it could remove both before the test has seen
    /// the tombstone, and the version would count as live.
    #[cfg_attr(optimized, inline(always))]
    fn deleted_ranges(&self, steps: &[Step<'_>]) -> Option<impl Fn(&IndexKey<'_>, &Version) -> bool> {
        let tombstones = self.state.index.range_tombstones();
        // Only a group of one commit has ranges of its own.
        let group_ranges = steps.iter().find_map(Step::plan).map_or(&[][..], |plan| &plan.ranges);
        if tombstones.is_empty() && group_ranges.is_empty() {
            return None;
        }
        let group_spans = SpanSet::from_iter(group_ranges.iter().map(|range| &range.key.span));
        Some(move |name: &IndexKey<'_>, previous: &Version| {
            tombstones.hides_from_any(name.space, name.key, previous)
                || group_spans.holds(name.space, name.key)
        })
    }
}
