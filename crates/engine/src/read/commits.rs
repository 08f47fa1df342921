//! Reads past commits for programs: one commit by its sequence, or all in order with [`Commits`].
//!
//! Compaction leaves the batch log alone, whose commits are *retained*. A commit that has left it is
//! *pruned*, and compaction may then remove its segment. A read takes these steps:
//!
//! 1. It finds the frame of the commit.
//! 2. If all entries of the frame are plain values of the store's own keyspace, the fast path returns their
//!    keys and values in place, without a copy.
//! 3. Otherwise the general path decodes each entry, adds the keys that range tombstones deleted, and reads
//!    the values.
//!
//! Invariant: a commit that is pruned and compacted during the read counts as not retained, never as damage.

use std::sync::Arc;

use bytes::Bytes;

use super::deleted_keys::{DeletedKeyLists, ListSource, MergedChange};
use crate::error::{Error, ErrorKind, Result};
use crate::format::frame;
use crate::format::keyspace::{Keyspace, key_hash};
use crate::likely::{likely_some, require};
use crate::log::commit_search::CommitLocation;
use crate::log::frame_reader::{FrameReader, MapSource};
use crate::log::segment::Segment;
use crate::numbers::{SegmentId, Sequence, Timestamp};
use crate::state::log_entries::plain_header;
use crate::state::store_state::StoreState;
use crate::value::{FromMap, Value};

/// A retained commit.
#[derive(Clone, Debug)]
pub struct CommitRecord {
    /// The sequence of the commit.
    pub sequence: Sequence,
    /// The store time of the commit.
    pub time: Timestamp,
    /// Its changes to keys of the requested keyspace, in the caller's order; `None` for a delete. Without
    /// hash-only entries. The key of a value may be in place like the value.
    pub changes: Vec<(Bytes, Option<Value>)>,
}

/// The changes that a read of a commit returns.
#[derive(Clone, Copy, Debug)]
struct ChangeFilter {
    keyspace: Keyspace,
    /// Whether to include the keys that range tombstones deleted.
    with_range_deletes: bool,
}

/// The segment and the offset at which the frame of a commit ends. A search for the next commit looks there
/// first.
type PositionHint = (SegmentId, u64);

impl StoreState {
    /// The puts of a retained commit; `None` if it is not retained or does not exist yet.
    pub(crate) fn puts_of<V: FromMap>(
        &self,
        keyspace: Keyspace,
        sequence: Sequence,
    ) -> Result<Option<Vec<(Bytes, V)>>> {
        let filter = ChangeFilter { keyspace, with_range_deletes: false };
        let found = self.find_changes(filter, sequence, None, |key, value| Some((key, value?)))?;
        Ok(found.map(|(puts, _location)| puts))
    }

    /// Reads a retained commit, and returns its changes with its location. `hint` is the end of the previous commit.
    /// `convert` makes the caller's form of a change, or leaves it out.
    fn find_changes<V: FromMap, T>(
        &self,
        filter: ChangeFilter,
        sequence: Sequence,
        hint: Option<PositionHint>,
        convert: impl Fn(Bytes, Option<V>) -> Option<T>,
    ) -> Result<Option<(Vec<T>, CommitLocation)>> {
        self.lifecycle.check_open()?;
        if sequence > self.published.sequence() {
            return Ok(None);
        }
        let Some(location) = self.find_commit(sequence, hint)? else { return Ok(None) };
        let Some(segment) = self.log.segments.get(location.segment) else {
            // The commit was pruned and compacted since it was found.
            return Ok(None);
        };
        let changes = self.read_retained(filter, &segment, &location, convert)?;
        Ok(changes.map(|changes| (changes, location)))
    }

    /// Reads a commit from its segment; `None` if the commit was pruned and compacted meanwhile.
    fn read_retained<V: FromMap, T>(
        &self,
        filter: ChangeFilter,
        segment: &Arc<Segment>,
        location: &CommitLocation,
        convert: impl Fn(Bytes, Option<V>) -> Option<T>,
    ) -> Result<Option<Vec<T>>> {
        match self.read_changes(filter, segment, location, convert) {
            // Holding `segment` does not keep the separate files of its streamed values. Compaction removes
            // such a file together with the last segment that refers to it, so the error is not damage.
            Err(_) if self.log.segments.get(segment.id).is_none() => Ok(None),
            read => read.map(Some),
        }
    }

    /// Checks the frame of a commit, and reads its changes by the fast path or else by the general path.
    fn read_changes<V: FromMap, T>(
        &self,
        filter: ChangeFilter,
        segment: &Arc<Segment>,
        location: &CommitLocation,
        convert: impl Fn(Bytes, Option<V>) -> Option<T>,
    ) -> Result<Vec<T>> {
        let alignment = self.log.identity.alignment.bytes();
        let map = segment.map()?;
        let mut frames = FrameReader::up_to(segment, &map, alignment, segment.end());
        location.check(segment, alignment)?;
        if filter.keyspace.is_own()
            && let Some(changes) = self.plain_changes(segment, location, &convert)
        {
            return Ok(changes);
        }
        let changes = self.decoded_changes(filter, segment, location, &mut frames)?;
        Ok(changes.into_iter().filter_map(|(key, value)| convert(key, value.map(V::from))).collect())
    }

    /// The general path: the changes of a frame with entries of any kind.
    fn decoded_changes(
        &self,
        filter: ChangeFilter,
        segment: &Arc<Segment>,
        location: &CommitLocation,
        frames: &mut FrameReader<MapSource<'_>>,
    ) -> Result<Vec<(Bytes, Option<Value>)>> {
        let ChangeFilter { keyspace, with_range_deletes } = filter;
        // Each changed key, with the offset of its entry, or with `None` for a delete.
        let mut changed_keys: Vec<(Bytes, Option<u64>)> = Vec::new();
        let mut entry_numbers = Vec::new();
        let mut lists = DeletedKeyLists::default();
        frames
            .entries(location.offset, &location.header, &mut |entry_header, layout| {
                let entry_number = lists.note(entry_header, layout);
                if let Some(key) = entry_header.subject.key_in(keyspace) {
                    let entry_offset = (!entry_header.is_tombstone()).then_some(layout.start);
                    changed_keys.push((Bytes::copy_from_slice(key), entry_offset));
                    entry_numbers.push(entry_number);
                }
            })
            .map_err(|e| Error::io("read", &segment.path, &e))?;

        if !lists.offsets.is_empty() {
            let source = ListSource { state: self, segment, keyspace };
            let ordinary = std::mem::take(&mut changed_keys);
            lists.merge(source, ordinary, &entry_numbers, |change| match change {
                MergedChange::Ordinary(change) => changed_keys.push(change),
                MergedChange::Deleted(key) if with_range_deletes => {
                    changed_keys.push((Bytes::copy_from_slice(key), None));
                }
                MergedChange::Deleted(_) => {}
            })?;
        }

        let with_value = |(key, entry_offset): (Bytes, Option<u64>)| -> Result<(Bytes, Option<Value>)> {
            let Some(entry_offset) = entry_offset else { return Ok((key, None)) };
            let subject = keyspace.keys().owned_subject(&keyspace.full(&key));
            let value = self.payload_in(segment, entry_offset, &subject)?.value()?;
            Ok((key, Some(value)))
        };
        changed_keys.into_iter().map(with_value).collect()
    }

    /// The fast path: the keys and values in place. `None` unless every entry is a plain value in the store's
    /// own keyspace, has no deadline, and passes its checksum.
    fn plain_changes<V: FromMap, T>(
        &self,
        segment: &Segment,
        location: &CommitLocation,
        convert: impl Fn(Bytes, Option<V>) -> Option<T>,
    ) -> Option<Vec<T>> {
        let entries = usize::try_from(location.header.entries).ok()?;
        // The first entry follows the header of the frame.
        let mut offset = location.offset + frame::LENGTH;
        let mut changes = Vec::with_capacity(entries);
        let alignment = self.log.identity.alignment.bytes();
        let policy = self.options.verify_reads.get();
        for _ in 0..entries {
            let (plain, mapped) = likely_some!(plain_header(segment, offset, alignment));
            let is_in_namespace = plain.is_named();
            require!(!is_in_namespace && !plain.is_tombstone() && plain.deadline.is_none());
            likely_some!(mapped.verified(policy));
            let key = mapped.map.share(plain.key, plain.key_length);
            let value = V::from_map(mapped.map, mapped.start, mapped.length).with_hash(|| key_hash(&key));
            if let Some(change) = convert(key, Some(value)) {
                changes.push(change);
            }
            offset = plain.end();
        }
        Some(changes)
    }
}

/// Retained commits in order; see [`Store::commits`](crate::Store::commits).
#[derive(Debug)]
pub struct Commits {
    state: Arc<StoreState>,
    keyspace: Keyspace,
    /// The commits `next..=last` are still to be returned.
    next: Sequence,
    last: Sequence,
    /// The end of the commit before `next`, if this iterator has read that commit.
    hint: Option<PositionHint>,
}

impl Commits {
    pub(crate) fn new(state: Arc<StoreState>, keyspace: Keyspace, next: Sequence, last: Sequence) -> Self {
        Self { state, keyspace, next, last, hint: None }
    }

    /// Reads a commit that existed when the iterator was made. If it is missing, it must have been pruned.
    fn read(&mut self, sequence: Sequence) -> Result<CommitRecord> {
        let filter = ChangeFilter { keyspace: self.keyspace, with_range_deletes: true };
        let found =
            self.state.find_changes(filter, sequence, self.hint.take(), |key, value| Some((key, value)))?;
        let Some((changes, location)) = found else {
            let oldest = self.state.batches.oldest_or_next();
            let text = format!("commit {sequence} was pruned; the oldest is {oldest}");
            return Err(Error::new(ErrorKind::NotRetained, text));
        };
        self.hint = Some((location.segment, location.end()));
        Ok(CommitRecord { sequence: location.header.sequence, time: location.header.time, changes })
    }
}

impl Iterator for Commits {
    type Item = Result<CommitRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.next > self.last {
            return None;
        }
        let sequence = self.next;
        self.next = sequence.next();
        Some(self.read(sequence))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::ChangeFilter;
    use crate::format::keyspace::Keyspace;
    use crate::numbers::Sequence;
    use crate::options::{Options, Retention};

    /// A reader has found the frame of a commit with a stream. Then the commit is pruned, and compaction
    /// removes the frame and the stream. The reader once reported a damaged store instead of a missing
    /// commit.
    #[test]
    fn f12_a_commit_that_is_pruned_while_it_is_read_is_not_damage() {
        let dir = tempfile::tempdir().unwrap();
        let options = Options::new().retention(Retention::All).auto_compact(false).stream_files_above(0);
        let store = options.open(dir.path().join("store")).unwrap();
        let mut stream = store.stream().unwrap();
        stream.write_all(b"streamed").unwrap();
        store.put("key", stream.finish().unwrap()).unwrap();
        store.delete("key").unwrap();

        // The reader finds the commit of the stream, and holds its segment.
        let state = &store.locked().state;
        let location = state.find_commit(Sequence(1), None).unwrap().unwrap();
        let segment = state.log.segments.get(location.segment).unwrap();
        let filter = ChangeFilter { keyspace: Keyspace::OWN, with_range_deletes: true };
        let read =
            || state.read_retained(filter, &segment, &location, |_, value: Option<bytes::Bytes>| value);
        assert!(read().unwrap().is_some());

        // Both commits are pruned, and their files are removed.
        store.prune(Sequence(3)).unwrap();
        store.compact().unwrap();
        assert!(read().unwrap().is_none());
        assert!(state.find_commit(Sequence(1), None).unwrap().is_none());
    }
}
