//! Reads the changes of a commit from the log for a watch.
//!
//! Invariant: an event contains exactly what the frame of the commit contains.

use std::collections::HashMap;
use std::ops::Range;

use bytes::Bytes;

use super::event::{WatchedChange, WatchedCommit};
use crate::error::{Error, Result};
use crate::format::keyspace::Keyspace;
use crate::format::limits::BATCH_OPERATIONS_MAX;
use crate::index::View;
use crate::log::commit_search::CommitLocation;
use crate::log::frame_reader::FrameReader;
use crate::log::segment::Segment;
use crate::numbers::{SegmentId, Sequence};
use crate::read::deleted_keys::DeletedKeyLists;
use crate::read::lookup::Target;
use crate::state::store_state::StoreState;
use crate::state::watched_keys::WatchedKeys;

/// The most changes in one event of a commit with range tombstones, which can delete any number of keys.
const CHANGES_MAX: usize = BATCH_OPERATIONS_MAX;
/// The changes in each of the first parts of a commit.
const PART_CHANGES: usize = 4_096;

/// The position of the frame after a commit.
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

/// The changes of a commit that form the event after the first `reported` ones. Each part costs a pass over the
/// commit, so later parts are longer.
fn next_window(reported: usize, in_parts: bool) -> Range<usize> {
    let length = if in_parts { PART_CHANGES.max(reported / 4) } else { CHANGES_MAX };
    reported..(reported + length).min((reported + 1).next_multiple_of(CHANGES_MAX))
}

impl StoreState {
    /// Reads a published commit for a watch, beginning after the first `reported` changes.
    pub(super) fn watched_commit(
        &self,
        place: &CommitLocation,
        keys: &WatchedKeys,
        reported: usize,
        options: EventOptions,
    ) -> Result<CommitLookup> {
        #[cfg(any(test, feature = "sim"))]
        crate::env::sim::steps::count();
        // The previous value of a change may come from any earlier change of its commit.
        let in_parts = options.in_parts && !options.with_previous;
        let Some(segment) = self.log.segments.get(place.segment) else { return Ok(CommitLookup::Pruned) };
        let (mut commit, has_more) = match self.changes_of(&segment, place, keys, reported, in_parts) {
            Ok(commit) => commit,
            // A stream segment is removed together with the last segment that refers to it.
            Err(_) if self.log.segments.get(place.segment).is_none() => return Ok(CommitLookup::Pruned),
            Err(error) => return Err(error),
        };
        if options.with_previous && !commit.changes.is_empty() {
            let are_retained = self.add_previous(keys.keyspace, &mut commit, place)?;
            if !are_retained {
                return Ok(CommitLookup::PreviousNotRetained);
            }
        }
        Ok(if has_more {
            CommitLookup::Part(commit)
        } else {
            CommitLookup::Complete(commit, (place.segment, place.end()))
        })
    }

    /// Reads the next event of a commit after the first `reported` changes. Also returns whether changes are left.
    fn changes_of(
        &self,
        segment: &std::sync::Arc<Segment>,
        place: &CommitLocation,
        keys: &WatchedKeys,
        reported: usize,
        in_parts: bool,
    ) -> Result<(WatchedCommit, bool)> {
        let keyspace = keys.keyspace;
        let map = segment.map()?;
        let end = segment.end();
        let mut frames = FrameReader::up_to(segment, &map, self.log.identity.alignment.bytes(), end);
        let mut found = Vec::new();
        let mut numbers = Vec::new();
        let window = next_window(reported, in_parts);
        // The window also counts the keys in lists of deleted keys. A frame with such lists may need a second pass.
        let mut kept = if in_parts { window.clone() } else { 0..usize::MAX };
        let has_more = loop {
            let mut lists = DeletedKeyLists::default();
            let mut count = 0;
            let read = frames.entries(place.offset, &place.header, &mut |head, layout| {
                let number = lists.note(head, layout);
                let Some(key) = head.subject.key_in(keyspace).filter(|key| keys.contains(key)) else {
                    return;
                };
                if kept.contains(&count) {
                    let at = (!head.is_tombstone()).then_some(layout.start);
                    found.push((Bytes::copy_from_slice(key), at, head.deadline));
                    numbers.push(number);
                }
                count += 1;
            });
            read.map_err(|e| Error::io("read", &segment.path, &e))?;
            if lists.offsets.is_empty() {
                break count > kept.end;
            }
            if found.len() == count {
                let is_wanted = |key: &[u8]| keys.contains(key);
                let of = (self, segment, keyspace);
                break lists.add_to(of, &mut found, &numbers, &window, is_wanted, |key| (key, None, None))?;
            }
            kept = 0..usize::MAX;
            found.clear();
            numbers.clear();
        };
        let changes = found.into_iter().map(|(key, at, deadline)| {
            let subject = keyspace.keys().owned_subject(&keyspace.full(&key));
            let value = at.map(|at| self.payload_in(segment, at, &subject)?.value()).transpose()?;
            Ok(WatchedChange { key, value, deadline, previous: None })
        });
        let changes = changes.collect::<Result<_>>()?;
        let commit = WatchedCommit { sequence: place.header.sequence, time: place.header.time, changes };
        Ok((commit, has_more))
    }

    /// Adds the previous values; `false` if they are no longer kept.
    fn add_previous(
        &self,
        keyspace: Keyspace,
        commit: &mut WatchedCommit,
        place: &CommitLocation,
    ) -> Result<bool> {
        let view =
            View { sequence: Sequence(commit.sequence.0 - 1), tail: place.log_offset, time: commit.time };
        if self.pins.history().is_none() {
            // The group leader begins the history only after it has published the commit.
            self.trim_history(Sequence(0))?;
        }
        if !self.pins.pin_in_history(view, self.time.now()) {
            return Ok(false);
        }
        let added = self.add_previous_at(keyspace, commit, view);
        self.pins.unpin(view);
        added.map(|()| true)
    }

    fn add_previous_at(&self, keyspace: Keyspace, commit: &mut WatchedCommit, view: View) -> Result<()> {
        // If a commit changes a key twice, the first change made the previous value of the second.
        let mut last_change: HashMap<Bytes, usize> = HashMap::new();
        for at in 0..commit.changes.len() {
            let key = commit.changes[at].key.clone();
            let previous = match last_change.insert(key.clone(), at) {
                Some(earlier) => {
                    let earlier = &commit.changes[earlier];
                    let is_live = earlier.deadline.is_none_or(|deadline| deadline > commit.time);
                    if is_live { earlier.value.clone() } else { None }
                }
                None => {
                    let look_up = || Ok(self.look_up(keyspace, Target::Key(&key), view));
                    self.read_with_retry(look_up, |hit| self.value_of(hit))?
                }
            };
            commit.changes[at].previous = previous;
        }
        Ok(())
    }
}
