//! Reads the changes of a commit from the log, as one event for a watch.
//!
//! 1. It walks over the frame of the commit, and collects the entries of the watched keys.
//! 2. It merges in the keys that range tombstones deleted, which the frame records in *lists of deleted
//!    keys*.
//! 3. It reads the values, and the previous values if the watch asks for them.
//!
//! A large commit may come in several events, its *parts*. The watch then says how many changes it has
//! reported, and each call returns the next *window* of the watched changes. A commit is split for one of two
//! reasons:
//!
//! - The watch asks for parts (`in_parts`), and not for previous values. The first window has 4,096 changes.
//! - The frame has lists of deleted keys, and the changes exceed `CHANGES_MAX`. Such a commit is split for
//!   every watch, because a range tombstone can delete any number of keys.
//!
//! Invariant: the events of a commit contain exactly the changes to watched keys that its frame contains.

use std::collections::HashMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::event::{WatchedChange, WatchedCommit};
use crate::error::{Error, Result};
use crate::format::keyspace::Keyspace;
use crate::format::limits::BATCH_OPERATIONS_MAX;
use crate::index::View;
use crate::log::commit_search::CommitLocation;
use crate::log::frame_reader::{FrameReader, MapSource};
use crate::log::segment::Segment;
use crate::numbers::{SegmentId, Sequence, Timestamp};
use crate::read::deleted_keys::{ALL_CHANGES, DeletedKeyLists, ListSource};
use crate::read::lookup::Target;
use crate::state::store_state::StoreState;
use crate::state::watched_keys::WatchedKeys;

/// The most changes in one event of a commit with range tombstones, which can delete any number of keys.
const CHANGES_MAX: usize = BATCH_OPERATIONS_MAX;
/// The changes in each of the first parts of a commit.
const PART_CHANGES: usize = 4_096;

/// The segment and the offset at which to look for the frame of a commit first: the end of the previous
/// commit.
pub(super) type PositionHint = (SegmentId, u64);

/// The form of the events of a watch.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EventOptions {
    /// Whether a large commit may come in several events.
    pub(super) in_parts: bool,
    /// Whether each change has the previous value of its key.
    pub(super) with_previous: bool,
}

/// The result of the lookup of a commit.
#[derive(Debug)]
pub(super) enum CommitLookup {
    /// The commit or its last part, and the position at which to look for the next commit first.
    Complete(WatchedCommit, PositionHint),
    /// A part of the commit. Further changes of this commit are left.
    Part(WatchedCommit),
    /// The commit is no longer retained.
    Pruned,
    /// The commit is retained, but the previous values are not.
    PreviousNotRetained,
}

/// A change whose value has not been read yet.
struct UnreadChange {
    key: Bytes,
    /// The offset of the entry in its segment; `None` for a delete.
    entry_offset: Option<u64>,
    deadline: Option<Timestamp>,
}

/// The result of one pass over the frame of a commit.
#[derive(Default)]
struct FrameScan {
    /// The entries of watched keys that the pass has kept.
    changes: Vec<UnreadChange>,
    /// For each of `changes`, the number of its entry in the frame.
    entry_numbers: Vec<u32>,
    /// The number of all entries of watched keys, kept or not.
    watched_entries: usize,
    /// Where the frame has its lists of deleted keys.
    lists: DeletedKeyLists,
}

/// Walks over the frame at `location`. Numbers the entries of watched keys from 0, and keeps those in `kept`.
fn scan_frame(
    frames: &mut FrameReader<MapSource<'_>>,
    location: &CommitLocation,
    keys: &WatchedKeys,
    kept: &Range<usize>,
) -> io::Result<FrameScan> {
    let mut scan = FrameScan::default();
    frames.entries(location.offset, &location.header, &mut |head, layout| {
        let entry_number = scan.lists.note(head, layout);
        let Some(key) = head.subject.key_in(keys.keyspace).filter(|key| keys.contains(key)) else {
            return;
        };
        if kept.contains(&scan.watched_entries) {
            let key = Bytes::copy_from_slice(key);
            let entry_offset = (!head.is_tombstone()).then_some(layout.start);
            scan.changes.push(UnreadChange { key, entry_offset, deadline: head.deadline });
            scan.entry_numbers.push(entry_number);
        }
        scan.watched_entries += 1;
    })?;
    Ok(scan)
}

/// The positions of the changes that form the next event of a commit, after the first `reported` ones.
fn next_window(reported: usize, in_parts: bool) -> Range<usize> {
    // Each part costs a pass over the whole commit, so later parts are longer.
    let length = if in_parts { PART_CHANGES.max(reported / 4) } else { CHANGES_MAX };
    // No window crosses a multiple of `CHANGES_MAX`.
    let end_max = (reported + 1).next_multiple_of(CHANGES_MAX);
    reported..(reported + length).min(end_max)
}

impl StoreState {
    /// Reads a published commit for a watch, beginning after the first `reported` changes.
    pub(super) fn watched_commit(
        &self,
        location: &CommitLocation,
        keys: &WatchedKeys,
        reported: usize,
        options: EventOptions,
    ) -> Result<CommitLookup> {
        #[cfg(any(test, feature = "sim"))]
        crate::env::sim::steps::count();
        // A commit with previous values is not split into small parts, because a previous value may come from
        // any earlier change of the same commit.
        let in_parts = options.in_parts && !options.with_previous;
        let Some(segment) = self.log.segments.get(location.segment) else { return Ok(CommitLookup::Pruned) };
        let (mut commit, has_more) = match self.changes_of(&segment, location, keys, reported, in_parts) {
            Ok(event) => event,
            // Holding `segment` does not keep the separate files of its streamed values. Compaction removes
            // such a file together with the last segment that refers to it, so the error is not damage.
            Err(_) if self.log.segments.get(location.segment).is_none() => return Ok(CommitLookup::Pruned),
            Err(error) => return Err(error),
        };
        if options.with_previous && !commit.changes.is_empty() {
            let are_retained = self.add_previous(keys.keyspace, &mut commit, location)?;
            if !are_retained {
                return Ok(CommitLookup::PreviousNotRetained);
            }
        }
        Ok(if has_more {
            CommitLookup::Part(commit)
        } else {
            CommitLookup::Complete(commit, (location.segment, location.end()))
        })
    }

    /// Reads the next event of a commit after the first `reported` changes. Also returns whether changes are
    /// left.
    fn changes_of(
        &self,
        segment: &Arc<Segment>,
        location: &CommitLocation,
        keys: &WatchedKeys,
        reported: usize,
        in_parts: bool,
    ) -> Result<(WatchedCommit, bool)> {
        let keyspace = keys.keyspace;
        let map = segment.map()?;
        let end = segment.end();
        let mut frames = FrameReader::up_to(segment, &map, self.log.identity.alignment.bytes(), end);
        let read_error = |e: io::Error| Error::io("read", &segment.path, &e);
        let window = next_window(reported, in_parts);

        // The first pass assumes that the frame has no lists of deleted keys. Such a frame is split only if
        // the watch asks for parts.
        let kept = if in_parts { window.clone() } else { ALL_CHANGES };
        let mut scan = scan_frame(&mut frames, location, keys, &kept).map_err(read_error)?;
        let has_more = if scan.lists.offsets.is_empty() {
            scan.watched_entries > kept.end
        } else {
            // The deleted keys shift the positions of the entries, so the merge needs all entries.
            if scan.changes.len() < scan.watched_entries {
                scan = scan_frame(&mut frames, location, keys, &ALL_CHANGES).map_err(read_error)?;
            }
            let source = ListSource { state: self, segment, keyspace };
            let is_wanted = |key: &[u8]| keys.contains(key);
            let to_delete = |key: Bytes| UnreadChange { key, entry_offset: None, deadline: None };
            scan.lists.merge_into(
                source,
                &mut scan.changes,
                &scan.entry_numbers,
                &window,
                is_wanted,
                to_delete,
            )?
        };

        let mut changes = Vec::with_capacity(scan.changes.len());
        for UnreadChange { key, entry_offset, deadline } in scan.changes {
            let subject = keyspace.keys().owned_subject(&keyspace.full(&key));
            let value = match entry_offset {
                Some(offset) => Some(self.payload_in(segment, offset, &subject)?.value()?),
                None => None,
            };
            changes.push(WatchedChange { key, value, deadline, previous: None });
        }
        let commit =
            WatchedCommit { sequence: location.header.sequence, time: location.header.time, changes };
        Ok((commit, has_more))
    }

    /// Adds the previous values to the changes of `commit`. Returns `false` if the *history*, the span of
    /// recent commits whose replaced versions are kept, no longer reaches that commit.
    fn add_previous(
        &self,
        keyspace: Keyspace,
        commit: &mut WatchedCommit,
        location: &CommitLocation,
    ) -> Result<bool> {
        // The state right before the commit, with the deadlines judged at the time of the commit.
        let view =
            View { sequence: Sequence(commit.sequence.0 - 1), tail: location.log_offset, time: commit.time };
        if self.pins.history().is_none() {
            // The group leader begins the history only after it has published the commit, so this watch may
            // come first. A trim to sequence 0 requests no move, and begins the history.
            self.trim_history(Sequence(0))?;
        }
        if !self.pins.pin_in_history(view, self.time.now()) {
            return Ok(false);
        }
        let added = self.add_previous_at(keyspace, commit, view);
        self.pins.unpin(view);
        added.map(|()| true)
    }

    /// Adds the previous values from `view`, which must be pinned.
    fn add_previous_at(&self, keyspace: Keyspace, commit: &mut WatchedCommit, view: View) -> Result<()> {
        // Maps each key to its latest change so far. If a commit changes a key twice, the first change made
        // the previous value of the second.
        let mut last_change: HashMap<Bytes, usize> = HashMap::new();
        for position in 0..commit.changes.len() {
            let key = commit.changes[position].key.clone();
            let earlier_position = last_change.insert(key.clone(), position);
            let previous = match earlier_position {
                Some(earlier_position) => {
                    let earlier = &commit.changes[earlier_position];
                    let is_live = earlier.deadline.is_none_or(|deadline| deadline > commit.time);
                    if is_live { earlier.value.clone() } else { None }
                }
                None => {
                    let look_up = || Ok(self.look_up(keyspace, Target::Key(&key), view));
                    self.read_with_retry(look_up, |hit| self.value_of(hit))?
                }
            };
            commit.changes[position].previous = previous;
        }
        Ok(())
    }
}
