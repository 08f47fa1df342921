//! Encodes a group of evaluated commits into frames, and prepares the changes for the index.
//!
//! The group leader calls `encode` after it has reserved the disk space, and then writes the frames. Each entry is one
//! flat row, a `Change`, and four short loops pass over the rows:
//!
//! 1. `add_changes` creates them, from the blind puts and the items of each commit.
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
use super::evaluate::Rows;
use super::item::ItemValue;
use super::leader::group::Group;
use super::linking::Linking;
use super::planted;
use super::step::Step;
use crate::env::reserve_large;
use crate::format::UNIT;
use crate::format::address::Address;
use crate::format::entry::{KeyRevision, PlainName};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::limits::KEY_BYTES_MAX;
use crate::format::space::Space;
use crate::index::{Change, CommitPosition, IndexKey, Repeats, Revisions, SpanSet, Version};
use crate::likely::{likely_some, require};
use crate::log::feature_flags::Feature;
use crate::log::frame_entry::{FrameEntry, FrameValue};
use crate::log::frame_writer::{EntryPosition, FrameWriter, OpenFrame};
use crate::log::writer::LogWriter;
use crate::numbers::{LogOffset, SegmentId, Sequence};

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

    /// Appends the frame of a commit. Its changes are those from `first` on, and the earlier ones belong to its group.
    #[cfg_attr(optimized, inline(always))]
    fn append_commit<'s>(
        &mut self,
        (writer, frames): (&mut LogWriter, &mut FrameWriter<'s>),
        rows: &Rows<'s>,
        (changes, first): (&mut [Change<'s>], usize),
        records_revisions: bool,
        linking: Option<&Linking>,
    ) {
        // A commit that has only system entries takes no sequence.
        let kind = if rows.sequence.is_some() { FrameKind::Commit } else { FrameKind::Metadata };
        let header = FrameHeader {
            records_revisions: records_revisions && kind == FrameKind::Commit,
            ..writer.next_header(kind, rows.sequence.unwrap_or_default(), rows.time)
        };
        number_changes(changes, first, &header, rows.time, &mut self.repeats);

        let offset = frames.position();
        let mut frame = frames.open(header);
        self.append_entries(writer, (frames, &mut frame), rows, &mut changes[first..], linking);
        frames.close(&mut frame);
        let tail = writer.active.segment.log_offset(frames.position());
        self.commits.push(WrittenCommit { sequence: rows.sequence, offset, tail });
    }

    /// Appends the entries of a commit to its frame, and gives its `changes` their places in the log.
    #[cfg_attr(optimized, inline(always))]
    fn append_entries<'s>(
        &mut self,
        writer: &mut LogWriter,
        (frames, frame): (&mut FrameWriter<'s>, &mut OpenFrame),
        rows: &Rows<'s>,
        changes: &mut [Change<'s>],
        linking: Option<&Linking>,
    ) {
        let slot = writer.active.segment.slot();
        let base = writer.active.segment.base;
        for (ordinal, change) in changes.iter_mut().enumerate() {
            planted::split_frame(writer, frames, frame, rows, ordinal);
            let (start, bytes) = if let Some(position) = append_common(frames, frame, change) {
                (position.start, position.end - position.start)
            } else {
                self.append_any((frames, frame), change, rows, ordinal, linking)
            };
            change.version.address = Address::at(slot, start);
            change.version.bytes = bytes;
            change.version.commit_position = CommitPosition::Offset(LogOffset(base.0 + start));
            self.bytes += bytes;
        }
    }

    /// Appends the entry `ordinal` of `rows`, of any form. Returns its offset, and its bytes on the disk.
    #[inline(never)]
    fn append_any<'s>(
        &mut self,
        (frames, frame): (&mut FrameWriter<'s>, &mut OpenFrame),
        change: &Change<'s>,
        rows: &Rows<'s>,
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
            let item = &rows.items[ordinal - rows.blind_puts];
            if let ItemValue::External { segment: stream, .. } = item.value {
                self.streams.push(stream);
            }
            match linking {
                Some(linking) if rows.has_shared => linking.entry(item, revision),
                _ => item.entry_with(revision),
            }
        };
        let position = frames.append(frame, &entry);
        (position.start, position.end - position.start + u64::from(position.linked_bytes))
    }
}

/// Appends the entry of `change` if it has one of the two most common forms, which are constants for the encoder here.
#[cfg_attr(optimized, inline(always))]
fn append_common(
    frames: &mut FrameWriter<'_>,
    frame: &mut OpenFrame,
    change: &Change<'_>,
) -> Option<EntryPosition> {
    let value = likely_some!(change.value);
    require!(change.space == Space::Keys && change.version.is_lasting());
    require!(frames.alignment() == UNIT);
    // This always holds. It tells the compiler that no length overflows, which saves most bounds checks.
    require!(change.key.len() <= KEY_BYTES_MAX);
    let name = PlainName::Key(change.key);
    match stored_revision(change) {
        None => frames.append_plain(frame, name, value, None, None),
        Some(revision) => frames.append_plain(frame, name, value, None, Some(revision)),
    }
}

/// The first version of a key stores no key revision.
#[cfg_attr(optimized, inline(always))]
fn stored_revision(change: &Change<'_>) -> Option<KeyRevision> {
    (!change.revision.is_first()).then_some(change.revision)
}

impl Committer {
    /// Appends the frames of `group` to `frames`, and fills `encoded` and `changes`, which must be empty. The
    /// frames have taken their numbers from `writer`, so the caller must write them, or poison the store.
    ///
    /// `linking` is set if entries may refer to values in a record log instead of copying them.
    #[cfg_attr(optimized, inline(always))]
    pub(super) fn encode<'s>(
        &'s self,
        (encoded, changes): (&mut Encoded, &mut Vec<Change<'s>>),
        writer: &mut LogWriter,
        frames: &mut FrameWriter<'s>,
        group: &Group<'s>,
        linking: Option<&Linking>,
    ) {
        let Group { steps, unconditional, time, entries, .. } = *group;
        reserve_large(changes, entries);
        if let Some(rows) = &unconditional {
            add_changes(rows, changes);
        }
        for plan in steps.iter().filter_map(Step::plan) {
            add_changes(&plan.rows(), changes);
        }

        let is_in_deleted_range = self.deleted_ranges(steps);
        self.state.index.find_previous(changes, Revisions::Needed);
        if let Some(is_deleted) = is_in_deleted_range {
            for change in changes.iter_mut() {
                change.before = change.before.filter(|before| !is_deleted(&change.name(), before));
            }
        }

        // Only a group that may write a key twice needs `encoded.repeats`.
        let has_distinct_keys = match steps {
            [Step::Commit(plan)] => plan.has_distinct_keys,
            _ => unconditional.is_some_and(|rows| rows.has_distinct_keys),
        };
        encoded.repeats.reset(if has_distinct_keys { 0 } else { changes.len() });
        let records_revisions = self.state.log.feature_flags.is_enabled(Feature::KeyRevisions);
        if let Some(rows) = &unconditional {
            encoded.append_commit((writer, frames), rows, (changes, 0), records_revisions, linking);
        }
        let mut end = 0;
        for step in steps {
            if let Step::Prune { retention_watermark, needs_frame: true, .. } = step {
                let header = writer.next_header(FrameKind::RetentionWatermark, Sequence(0), time);
                frames.plain_frame(header, &retention_watermark.0.to_le_bytes());
                writer.state.retention_watermark = *retention_watermark;
            }
            let Some(plan) = step.plan().filter(|plan| plan.is_written()) else { continue };
            let first = end;
            end += plan.entries();
            let changes = (&mut changes[..end], first);
            encoded.append_commit((writer, frames), &plan.rows(), changes, records_revisions, linking);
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
