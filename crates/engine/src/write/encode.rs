//! Encodes a group of evaluated commits into frames, and prepares the changes for the index in the same pass.
//!
//! The group leader calls `encode` after it has reserved the disk space, and then writes the frames. For each
//! item of a commit, the pass:
//!
//! 1. finds the version of its key from before the group,
//! 2. determines its key revision,
//! 3. appends the entry to the frame of its commit,
//! 4. records a `Change`, with which the leader updates the index after the write.
//!
//! The step of a prune may get a small frame with the oldest retained sequence. Calls into `planted` are
//! deliberate bugs for the crash tests, and do nothing in an ordinary build.
//!
//! Invariant: the pass changes neither a file nor the index, so it finds the versions from before the group.

mod revision;

use self::revision::revision_of;
use super::committer::Committer;
use super::item::ItemValue;
use super::linking::Linking;
use super::planted;
use super::step::Step;
use crate::env::{push_in_place, reserve_large};
use crate::format::entry::KeyRevision;
use crate::format::frame::{FrameHeader, FrameKind};
use crate::index::{Change, CommitPosition, IndexKey, PreviousVersion, Repeats, SpanSet, Version};
use crate::log::feature_flags::Feature;
use crate::log::frame_writer::FrameWriter;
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
    /// The key revision of each change, in their order. Empty if the group cannot write a key twice.
    revisions: Vec<KeyRevision>,
}

impl Encoded {
    /// Keeps the memory for the next group.
    #[inline]
    pub(super) fn clear(&mut self) {
        self.commits.clear();
        self.bytes = 0;
        self.streams.clear();
        self.revisions.clear();
    }
}

impl Committer {
    /// Appends the frames of `steps` to `frames`, and fills `group` and `changes`, which must be empty. The
    /// frames have taken their numbers from `writer`, so the caller must write them, or poison the store.
    ///
    /// `time` is the store time of the group. `linking` is set if entries may refer to values in a record log
    /// instead of copying them.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn encode<'s>(
        &self,
        (group, changes): (&mut Encoded, &mut Vec<Change<'s>>),
        writer: &mut LogWriter,
        frames: &mut FrameWriter<'s>,
        steps: &'s [Step<'_>],
        time: Timestamp,
        linking: Option<&Linking>,
    ) {
        let index = &self.state.index;
        let item_count = steps.iter().map(|step| step.items().len()).sum();
        reserve_large(changes, item_count);
        let records_revisions = self.state.log.feature_flags.is_enabled(Feature::KeyRevisions);
        let is_in_deleted_range = self.deleted_ranges(steps);
        // The resolver finds the previous versions. It gets the hashes of all items, so that it can prefetch.
        let hashes = steps.iter().flat_map(Step::items).map(|item| item.hash);
        let mut resolver = index.resolver(hashes, item_count);
        // Only a group that may write a key twice needs `group.repeats` and `group.revisions`.
        let has_distinct_keys = matches!(steps, [Step::Commit(plan)] if plan.has_distinct_keys);
        let may_repeat = item_count > 1 && !has_distinct_keys;
        group.repeats.reset(if may_repeat { item_count } else { 0 });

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
            let offset = frames.position();
            let mut frame = frames.open(header);
            for (item, ordinal) in plan.items.iter().zip(0..) {
                planted::split_frame(writer, frames, &mut frame, plan, ordinal);

                // Find the version from before the group. A version in a deleted range does not count.
                let name = item.name();
                let mut previous = resolver.previous(&name);
                if let Some(is_deleted) = &is_in_deleted_range {
                    previous = previous.filter(|previous| !is_deleted(&name, previous));
                }

                // The revision continues that of the last change of this key in the group, or else that of
                // the stored version.
                let stored_revision = || {
                    let live = previous.as_ref().filter(|previous| previous.version.is_live_at(plan.time))?;
                    Some(resolver.revision(&name, live))
                };
                // The rank orders the versions of a key: the sequence of the commit, or the number of the
                // frame for a system entry. `note` hides an earlier change of the same key and rank from the
                // index.
                let commit_rank = header.rank_of(item.entry().subject);
                let earlier_position = group.repeats.note(&name, commit_rank, changes);
                let earlier = earlier_position.map(|at| (&changes[at], group.revisions[at]));
                // `None` stands for the first version of a key, and for an entry that has no revision.
                let revision =
                    if records_revisions { revision_of(item, plan, earlier, stored_revision) } else { None };
                if may_repeat {
                    group.revisions.push(revision.unwrap_or_else(|| KeyRevision::first(header.sequence)));
                }

                // Append the entry. Each case has its own call, because a common call would make the compiler
                // pass the usual, unlinked entry through memory.
                let position = match linking {
                    Some(linking) if plan.has_shared => {
                        frames.append(&mut frame, &linking.entry(item, revision))
                    }
                    _ => frames.append(&mut frame, &item.entry_with(revision)),
                };

                // Record the change for the index.
                let segment = &writer.active.segment;
                let version = Version {
                    address: segment.address(position.start),
                    bytes: position.end - position.start + u64::from(position.linked_bytes),
                    size: item.size(),
                    kind: item.kind(),
                    commit_position: CommitPosition::Offset(segment.log_offset(position.start)),
                };
                group.bytes += version.bytes;
                if let ItemValue::External { segment: stream, .. } = item.value {
                    group.streams.push(stream);
                }
                let change = push_in_place(changes, || Change::new(name, version, (commit_rank, ordinal)));
                change.set_previous(previous);
            }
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
    fn deleted_ranges(&self, steps: &[Step<'_>]) -> Option<impl Fn(&IndexKey<'_>, &PreviousVersion) -> bool> {
        let tombstones = self.state.index.range_tombstones();
        // Only a group of one commit has ranges of its own.
        let group_ranges = steps.iter().find_map(Step::plan).map_or(&[][..], |plan| &plan.ranges);
        if tombstones.is_empty() && group_ranges.is_empty() {
            return None;
        }
        let group_spans = SpanSet::from_iter(group_ranges.iter().map(|range| &range.key.span));
        Some(move |name: &IndexKey<'_>, previous: &PreviousVersion| {
            tombstones.hides_from_any(name.space, name.key, &previous.version)
                || group_spans.holds(name.space, name.key)
        })
    }
}
