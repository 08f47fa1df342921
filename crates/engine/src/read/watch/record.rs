//! Reads the changes of a commit from the log for a watch.
//!
//! Invariant: an event contains exactly what the frame of the commit contains. Nothing is cached between
//! watches.

use std::collections::HashMap;

use bytes::Bytes;

use super::event::{WatchedChange, WatchedCommit};
use super::filter::WatchFilter;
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

/// The most changes in one event of a commit with range tombstones, which can delete any number of keys.
const CHANGES_MAX: usize = BATCH_OPERATIONS_MAX;

/// The position of the frame after a commit.
pub(super) type PositionHint = (SegmentId, u64);

/// The result of the lookup of a commit.
#[derive(Debug)]
pub(super) enum CommitLookup {
    /// The commit, and the position at which to look for the next one first; no position if changes of this
    /// one are left.
    Commit(WatchedCommit, Option<PositionHint>),
    /// The commit is no longer retained.
    Pruned,
    /// The commit is retained, but the previous values are not.
    PreviousNotRetained,
}

impl StoreState {
    /// Reads a published commit for a watch, beginning after the first `reported` changes.
    pub(super) fn watched_commit(
        &self,
        (keyspace, filter): (Keyspace, &WatchFilter),
        (sequence, reported): (Sequence, usize),
        hint: Option<PositionHint>,
        (with_values, with_previous): (bool, bool),
    ) -> Result<CommitLookup> {
        let Some(place) = self.find_commit(sequence, hint)? else { return Ok(CommitLookup::Pruned) };
        let Some(segment) = self.log.segments.get(place.segment) else { return Ok(CommitLookup::Pruned) };
        let (mut commit, has_more) =
            match self.changes_of(&segment, &place, (keyspace, filter), reported, with_values) {
                Ok(commit) => commit,
                // A stream segment is removed together with the last segment that refers to it.
                Err(_) if self.log.segments.get(place.segment).is_none() => return Ok(CommitLookup::Pruned),
                Err(error) => return Err(error),
            };
        if with_previous && !commit.changes.is_empty() && !self.add_previous(keyspace, &mut commit, &place)? {
            return Ok(CommitLookup::PreviousNotRetained);
        }
        let hint = (!has_more).then(|| (place.segment, place.end()));
        Ok(CommitLookup::Commit(commit, hint))
    }

    fn changes_of(
        &self,
        segment: &std::sync::Arc<Segment>,
        place: &CommitLocation,
        (keyspace, filter): (Keyspace, &WatchFilter),
        reported: usize,
        with_values: bool,
    ) -> Result<(WatchedCommit, bool)> {
        let map = segment.map()?;
        let end = segment.end();
        let mut frames = FrameReader::up_to(segment, &map, self.log.identity.alignment.bytes(), end);
        let (mut found, mut numbers, mut lists) = (Vec::new(), Vec::new(), DeletedKeyLists::default());
        frames
            .entries(place.offset, &place.header, &mut |head, layout| {
                let number = lists.note(head, layout);
                if let Some(key) = head.subject.key_in(keyspace)
                    && filter.matches(key)
                {
                    let at = (with_values && !head.is_tombstone()).then_some(layout.start);
                    found.push((Bytes::copy_from_slice(key), at, head.deadline));
                    numbers.push(number);
                }
            })
            .map_err(|e| Error::io("read", &segment.path, &e))?;
        let (of, window) = ((self, segment, keyspace), reported..reported + CHANGES_MAX);
        let is_wanted = |key: &[u8]| filter.matches(key);
        let has_more = lists.add_to(of, &mut found, &numbers, &window, is_wanted, |key| (key, None, None))?;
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
                    earlier.value.clone().filter(|_| earlier.deadline.is_none_or(|at| at > commit.time))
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
