//! Reads the changes of a commit from the log, as one event for a watch.
//!
//! 1. It walks over the frame of the commit, and collects the entries of the watched keys.
//! 2. It merges in the keys that range tombstones deleted, which the frame records in lists of deleted keys.
//! 3. It reads the values, and the previous values if the watch asks for them.
//!
//! A program's watch gets each commit as one event, so that it can resume after any event. A range tombstone
//! can delete any number of keys, and a server must bound its memory. So the watch of a server may ask for
//! *parts* (`in_parts`). It then says how many changes it has reported, and each call returns the next
//! *window* of the watched changes.
//!
//! Invariant: the events of a commit contain exactly the changes to watched keys that its frame contains.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

use super::event::{WatchedChange, WatchedCommit};
use super::replaced::ReplacedVersions;
use crate::error::{Error, Result};
use crate::format::entry::Subject;
use crate::format::keyspace::{Keyspace, key_hash};
use crate::index::{UserKey, View};
use crate::log::commit_search::CommitLocation;
use crate::log::frame_reader::FrameReader;
use crate::log::segment::Segment;
use crate::numbers::{SegmentId, Sequence, Timestamp};
use crate::read::deleted_keys::{DeletedKeyLists, ListSource, MergedChange};
use crate::read::lookup::Target;
use crate::state::log_entries::plain_header;
use crate::state::store_state::StoreState;
use crate::state::watched_keys::WatchedKeys;
use crate::value::Value;

/// The changes in each of the first parts of a commit.
const PART_CHANGES_MIN: usize = 4_096;
/// The most changes in a later part.
const PART_CHANGES_MAX: usize = 1 << 20;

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

/// The state of a key before a change, as far as the entry of that change shows it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Before {
    Absent,
    /// With the position of the change for [`ReplacedVersions`].
    Live(usize),
    Unknown,
}

/// A change whose value has not been read yet.
struct UnreadChange {
    key: Bytes,
    /// The offset of the entry in its segment; `None` for a delete.
    entry_offset: Option<u64>,
    deadline: Option<Timestamp>,
    before: Before,
    /// The number of its entry in the frame; 0 for a key from a list of deleted keys.
    entry_number: u32,
}

impl UnreadChange {
    fn position(&self) -> Option<usize> {
        if let Before::Live(position) = self.before { Some(position) } else { None }
    }
}

/// The result of one pass over the frame of a commit.
#[derive(Default)]
struct FrameScan {
    /// The entries of watched keys that the pass has kept.
    changes: Vec<UnreadChange>,
    /// The number of all entries of watched keys, kept or not.
    watched_entries: usize,
    /// Where the frame has its lists of deleted keys.
    lists: DeletedKeyLists,
}

/// The values that the earlier parts of a commit have left in the keys of a later part; `None` for a key
/// that they have left absent.
type EarlierValues = HashMap<Bytes, Option<Value>>;

/// The previous values that the frame of a commit tells by itself, and that need no lookup.
#[derive(Default)]
struct KnownPrevious {
    earlier_values: EarlierValues,
    /// The changes of the event, which has taken their keys.
    unread: Vec<UnreadChange>,
}

/// The next event of a commit, without previous values.
struct NextEvent {
    commit: WatchedCommit,
    known: KnownPrevious,
    /// Whether further changes of the commit are left.
    has_more: bool,
}

/// Reads the changes of one commit to the watched keys. They are numbered from 0, in the order of the batch.
struct ChangeReader<'a> {
    state: &'a StoreState,
    segment: &'a Arc<Segment>,
    location: &'a CommitLocation,
    keys: &'a WatchedKeys,
}

/// The numbers of the changes that form the next part of a commit, after the first `reported` ones.
fn next_window(reported: usize) -> Range<usize> {
    // Each part costs a pass over the whole commit, so later parts are longer.
    let length = (reported / 4).clamp(PART_CHANGES_MIN, PART_CHANGES_MAX);
    reported..reported + length
}

impl ChangeReader<'_> {
    /// Reads the next event after the first `reported` changes.
    fn next_event(&self, reported: usize, options: EventOptions) -> Result<NextEvent> {
        let window = if options.in_parts { next_window(reported) } else { 0..usize::MAX };
        let (unread, change_count) = self.select(|number, _| window.contains(&number))?;
        let mut known = KnownPrevious { unread, ..KnownPrevious::default() };
        if options.with_previous && reported > 0 {
            known.earlier_values = self.earlier_values(reported, &known.unread)?;
        }
        let mut changes = Vec::with_capacity(known.unread.len());
        for change in &mut known.unread {
            let value = self.value_of(change)?;
            let key = std::mem::take(&mut change.key);
            changes.push(WatchedChange { key, value, deadline: change.deadline, previous: None });
        }
        let header = &self.location.header;
        let commit = WatchedCommit { sequence: header.sequence, time: header.time, changes };
        Ok(NextEvent { commit, known, has_more: change_count > window.end })
    }

    /// Returns the changes whose number and key `is_kept` accepts, and the count of all changes.
    fn select(&self, is_kept: impl Fn(usize, &[u8]) -> bool) -> Result<(Vec<UnreadChange>, usize)> {
        // The first pass assumes that the frame has no lists of deleted keys.
        let mut scan = self.scan_frame(&is_kept)?;
        if scan.lists.offsets.is_empty() {
            return Ok((scan.changes, scan.watched_entries));
        }
        // The deleted keys shift the numbers of the entries, so the merge needs all entries.
        if scan.changes.len() < scan.watched_entries {
            scan = self.scan_frame(|_, _| true)?;
        }
        let source = ListSource { state: self.state, segment: self.segment, keyspace: self.keys.keyspace };
        let mut kept = Vec::new();
        let mut change_count = 0;
        let entry_numbers = Vec::from_iter(scan.changes.iter().map(|change| change.entry_number));
        scan.lists.merge(source, scan.changes, &entry_numbers, |change| {
            match change {
                MergedChange::Deleted(key) if !self.keys.contains(key) => return,
                MergedChange::Deleted(key) if is_kept(change_count, key) => {
                    let key = Bytes::copy_from_slice(key);
                    kept.push(UnreadChange {
                        key,
                        entry_offset: None,
                        deadline: None,
                        before: Before::Unknown,
                        entry_number: 0,
                    });
                }
                MergedChange::Ordinary(change) if is_kept(change_count, &change.key) => {
                    // A put within a range tombstone of its own commit stores no key revision, even if it comes first.
                    kept.push(UnreadChange { before: Before::Unknown, ..change });
                }
                MergedChange::Deleted(_) | MergedChange::Ordinary(_) => {}
            }
            change_count += 1;
        })?;
        Ok((kept, change_count))
    }

    /// Walks over the frame. Numbers the entries of watched keys from 0, and keeps those that `is_kept`
    /// accepts.
    fn scan_frame(&self, is_kept: impl Fn(usize, &[u8]) -> bool) -> Result<FrameScan> {
        let Self { state, segment, location, keys } = *self;
        let map = segment.borrowed_map()?;
        let alignment = state.log.identity.alignment.bytes();
        let mut frames = FrameReader::up_to(segment, &map, alignment, segment.end());
        let mut scan = FrameScan::default();
        let mut replacements = 0;
        let walked = frames.entries(location.offset, &location.header, &mut |entry_header, layout| {
            let entry_number = scan.lists.note(entry_header, layout);
            // A first version stores no key revision, and only a live key gets a tombstone.
            let replaces = entry_header.revision.is_some() || entry_header.is_tombstone();
            let position = replacements;
            replacements += usize::from(replaces && !matches!(entry_header.subject, Subject::System(_)));
            let Some(key) = entry_header.subject.key_in(keys.keyspace).filter(|key| keys.contains(key))
            else {
                return;
            };
            if is_kept(scan.watched_entries, key) {
                let key = Bytes::copy_from_slice(key);
                let entry_offset = (!entry_header.is_tombstone()).then_some(layout.start);
                let before = match replaces {
                    _ if !location.header.records_revisions => Before::Unknown,
                    true => Before::Live(position),
                    false => Before::Absent,
                };
                scan.changes.push(UnreadChange {
                    key,
                    entry_offset,
                    deadline: entry_header.deadline,
                    before,
                    entry_number,
                });
            }
            scan.watched_entries += 1;
        });
        walked.map_err(|error| Error::io("read", &segment.path, &error))?;
        Ok(scan)
    }

    /// Finds the values that the first `reported` changes have left in the keys of `part`.
    fn earlier_values(&self, reported: usize, part: &[UnreadChange]) -> Result<EarlierValues> {
        let part_keys: HashSet<&[u8]> = part.iter().map(|change| &change.key[..]).collect();
        let (earlier_changes, _) = self.select(|number, key| number < reported && part_keys.contains(key))?;
        let mut values = HashMap::new();
        // Only the last change of each key counts.
        for change in earlier_changes.into_iter().rev() {
            if values.contains_key(&change.key) {
                continue;
            }
            let is_live = change.deadline.is_none_or(|deadline| deadline > self.location.header.time);
            let value = if is_live { self.value_of(&change)? } else { None };
            values.insert(change.key, value);
        }
        Ok(values)
    }

    /// The new value; `None` for a delete.
    fn value_of(&self, change: &UnreadChange) -> Result<Option<Value>> {
        let Some(offset) = change.entry_offset else { return Ok(None) };
        let alignment = self.state.log.identity.alignment.bytes();
        if let Some((_, mapped)) = plain_header(self.segment, offset, alignment)
            && let Some(value) = mapped.to_value(self.state.options.verify_reads.get(), alignment)
        {
            return Ok(Some(value.with_key_hash(key_hash(&change.key))));
        }
        let keyspace = self.keys.keyspace;
        let subject = keyspace.keys().owned_subject(&keyspace.full(&change.key));
        self.state.payload_in(self.segment, offset, &subject)?.value().map(Some)
    }
}

impl StoreState {
    /// Reads a published commit for a watch, beginning after the first `reported` changes.
    pub(super) fn watched_commit(
        &self,
        location: &CommitLocation,
        keys: &WatchedKeys,
        reported: usize,
        (options, replaced): (EventOptions, &mut ReplacedVersions),
    ) -> Result<CommitLookup> {
        #[cfg(any(test, feature = "sim"))]
        crate::env::sim::steps::count();
        let Some(segment) = self.log.segments.get(location.segment) else { return Ok(CommitLookup::Pruned) };
        let reader = ChangeReader { state: self, segment: &segment, location, keys };
        let NextEvent { mut commit, known, has_more } = match reader.next_event(reported, options) {
            Ok(event) => event,
            // Holding `segment` does not keep the separate files of its streamed values. Compaction removes
            // such a file together with the last segment that refers to it, so the error is not damage.
            Err(_) if self.log.segments.get(location.segment).is_none() => return Ok(CommitLookup::Pruned),
            Err(error) => return Err(error),
        };
        if options.with_previous && !commit.changes.is_empty() {
            let are_retained = self.add_previous(keys.keyspace, &mut commit, (known, replaced), location)?;
            if !are_retained {
                return Ok(CommitLookup::PreviousNotRetained);
            }
        }
        Ok(if has_more {
            CommitLookup::Part(commit)
        } else {
            replaced.forget_before(commit.sequence.next());
            CommitLookup::Complete(commit, (location.segment, location.end()))
        })
    }

    /// Adds the previous values to the changes of `commit`. Returns `false` if the history no longer reaches
    /// that commit.
    fn add_previous(
        &self,
        keyspace: Keyspace,
        commit: &mut WatchedCommit,
        sources: (KnownPrevious, &mut ReplacedVersions),
        location: &CommitLocation,
    ) -> Result<bool> {
        // The state right before the commit, with the deadlines judged at the time of the commit.
        let view =
            View { sequence: Sequence(commit.sequence.0 - 1), tail: location.log_offset, time: commit.time };
        let pin = || self.pins.pin_in_history(view, self.time.coarse().unwrap_or_else(|| self.time.now()));
        let mut is_pinned = pin();
        if !is_pinned {
            if self.pins.history().is_none() {
                // The group leader begins the history only after it has published the commit, so this watch may
                // come first. A trim to sequence 0 requests no move, and begins the history.
                self.trim_history(Sequence(0))?;
            }
            is_pinned = pin();
        }
        if !is_pinned {
            let is_replayed = self.replays_for_feed(commit.sequence);
            let Some(replayed) = is_replayed.then(|| self.replayed.cached(commit.sequence)).flatten() else {
                return Ok(false);
            };
            return replayed.add_previous(keyspace, commit, sources, location);
        }
        let added = self.add_previous_at(keyspace, commit, sources, view);
        self.pins.unpin(view);
        added.map(|()| true)
    }

    /// Adds the previous values from `view`, which must be pinned.
    fn add_previous_at(
        &self,
        keyspace: Keyspace,
        commit: &mut WatchedCommit,
        (mut known, replaced): (KnownPrevious, &mut ReplacedVersions),
        view: View,
    ) -> Result<()> {
        // Maps each key to its latest change so far. If a commit changes a key twice, the first change made
        // the previous value of the second.
        let has_several = commit.changes.len() > 1;
        let mut last_change = HashMap::with_capacity(if has_several { commit.changes.len() } else { 0 });
        let table = self.log.segments.now();
        replaced.prepare((self, &table), view, known.unread.iter().filter_map(UnreadChange::position));
        for (change, &UnreadChange { before, .. }) in commit.changes.iter_mut().zip(&known.unread) {
            let WatchedChange { key, value, deadline, previous } = change;
            let earlier = if has_several { last_change.insert(&key[..], (&*value, *deadline)) } else { None };
            *previous = if let Some((earlier_value, earlier_deadline)) = earlier {
                let is_live = earlier_deadline.is_none_or(|deadline| deadline > commit.time);
                if is_live { earlier_value.clone() } else { None }
            } else if !known.earlier_values.is_empty()
                && let Some(earlier_value) = known.earlier_values.remove(&key[..])
            {
                earlier_value
            } else if before == Before::Absent {
                debug_assert!(
                    self.look_up(keyspace, Target::Key(key), view).is_none(),
                    "a first version has no previous one"
                );
                None
            } else if let Before::Live(position) = before
                && let Some(value) = replaced.value((self, &table), view, UserKey { keyspace, key }, position)
            {
                Some(value.with_key_hash(key_hash(key)))
            } else {
                let look_up = || Ok(self.look_up(keyspace, Target::Key(key), view));
                self.read_with_retry(look_up, |hit| self.value_of(hit))?
            };
        }
        Ok(())
    }
}
