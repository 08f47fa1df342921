//! Reads the batch log: one retained commit by its sequence, or all in order.
//!
//! Invariant: a commit that is pruned and compacted during the read counts as not retained, never as damage.

use std::sync::Arc;

use bytes::Bytes;

use super::deleted_keys::DeletedKeyLists;
use crate::error::{Error, ErrorKind, Result};
use crate::format::frame;
use crate::format::keyspace::{Keyspace, key_hash};
use crate::log::commit_search::CommitLocation;
use crate::log::frame_reader::FrameReader;
use crate::log::segment::Segment;
use crate::numbers::{SegmentId, Sequence, Timestamp};
use crate::state::log_entries::plain_parts;
use crate::state::store_state::StoreState;
use crate::value::Value;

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

/// The position of the frame after a commit, at which a search for the next commit looks first.
type PositionHint = (SegmentId, u64);

impl StoreState {
    /// Reads a retained commit, without the keys that range tombstones deleted. `None` if it is not retained
    /// or does not exist yet.
    pub(crate) fn commit_record(
        &self,
        keyspace: Keyspace,
        sequence: Sequence,
    ) -> Result<Option<CommitRecord>> {
        let filter = ChangeFilter { keyspace, with_range_deletes: false };
        Ok(self.commit_record_with_hint(filter, sequence, None)?.map(|(record, _)| record))
    }

    /// Reads a retained commit, and returns it with its end. `hint` is the end of the previous commit.
    fn commit_record_with_hint(
        &self,
        filter: ChangeFilter,
        sequence: Sequence,
        hint: Option<PositionHint>,
    ) -> Result<Option<(CommitRecord, PositionHint)>> {
        self.lifecycle.check_open()?;
        if sequence > self.published.sequence() {
            return Ok(None);
        }
        let Some(place) = self.find_commit(sequence, hint)? else { return Ok(None) };
        let Some(segment) = self.log.segments.get(place.segment) else {
            // The commit was dropped and compacted since it was found.
            return Ok(None);
        };
        let record = self.read_retained(filter, &segment, &place)?;
        Ok(record.map(|record| (record, (place.segment, place.end()))))
    }

    /// Reads a commit from its segment; `None` if it was dropped and compacted meanwhile.
    fn read_retained(
        &self,
        filter: ChangeFilter,
        segment: &Arc<Segment>,
        place: &CommitLocation,
    ) -> Result<Option<CommitRecord>> {
        match self.read_commit(filter, segment, place) {
            // A stream segment is removed together with the last segment that refers to it.
            Err(_) if self.log.segments.get(segment.id).is_none() => Ok(None),
            read => read.map(Some),
        }
    }

    fn read_commit(
        &self,
        ChangeFilter { keyspace, with_range_deletes }: ChangeFilter,
        segment: &Arc<Segment>,
        place: &CommitLocation,
    ) -> Result<CommitRecord> {
        let map = segment.map()?;
        let end = segment.end();
        let mut frames = FrameReader::up_to(segment, &map, self.log.identity.alignment.bytes(), end);
        place.check(segment, self.log.identity.alignment.bytes())?;
        let record =
            |changes| CommitRecord { sequence: place.header.sequence, time: place.header.time, changes };
        if keyspace.is_own()
            && let Some(changes) = self.plain_changes(segment, place)
        {
            return Ok(record(changes));
        }
        let mut found = Vec::new();
        let mut numbers = Vec::new();
        let mut lists = DeletedKeyLists::default();
        frames
            .entries(place.offset, &place.header, &mut |head, layout| {
                let number = lists.note(head, layout);
                if let Some(key) = head.subject.key_in(keyspace) {
                    let live = (!head.is_tombstone()).then_some(layout.start);
                    found.push((Bytes::copy_from_slice(key), live));
                    numbers.push(number);
                }
            })
            .map_err(|e| Error::io("read", &segment.path, &e))?;
        let of = (self, segment, keyspace);
        lists.add_to(
            of,
            &mut found,
            &numbers,
            &(0..usize::MAX),
            |_| with_range_deletes,
            |key| (key, None),
        )?;
        let with_value = |(key, offset): (Bytes, Option<u64>)| {
            let Some(offset) = offset else { return Ok((key, None)) };
            let subject = keyspace.keys().owned_subject(&keyspace.full(&key));
            let value = self.payload_in(segment, offset, &subject)?.value()?;
            Ok((key, Some(value)))
        };
        found.into_iter().map(with_value).collect::<Result<_>>().map(record)
    }

    /// The fast path: the keys and values in place, if every entry is a plain value that passes its checksum.
    fn plain_changes(
        &self,
        segment: &Segment,
        place: &CommitLocation,
    ) -> Option<Vec<(Bytes, Option<Value>)>> {
        let entries = usize::try_from(place.header.entries).ok()?;
        let mut at = place.offset + frame::LENGTH;
        let mut changes = Vec::with_capacity(entries);
        for _ in 0..entries {
            let (plain, entry) = plain_parts(segment, at, self.log.identity.alignment.bytes())?;
            if plain.is_named() || plain.deadline.is_some() {
                return None;
            }
            let value = entry.value?;
            value.verified(self.options.verify_reads)?;
            let key = value.map.share(plain.key, plain.key_length);
            let value = Value::new(value.map, value.start, value.length).with_key_hash(key_hash(&key));
            changes.push((key, Some(value)));
            at = plain.end();
        }
        Some(changes)
    }
}

/// Retained commits in order; see [`Store::commits`](crate::Store::commits).
#[derive(Debug)]
pub struct Commits {
    state: Arc<StoreState>,
    keyspace: Keyspace,
    next: Sequence,
    last: Sequence,
    /// The end of the last commit.
    hint: Option<PositionHint>,
}

impl Commits {
    pub(crate) fn new(state: Arc<StoreState>, keyspace: Keyspace, next: Sequence, last: Sequence) -> Self {
        Self { state, keyspace, next, last, hint: None }
    }

    /// Reads a commit that existed when the iterator was made.
    fn read(&mut self, sequence: Sequence) -> Result<CommitRecord> {
        let filter = ChangeFilter { keyspace: self.keyspace, with_range_deletes: true };
        let Some((record, hint)) = self.state.commit_record_with_hint(filter, sequence, self.hint.take())?
        else {
            let oldest = self.state.batches.oldest_or_next();
            let text = format!("commit {sequence} was pruned; the oldest is {oldest}");
            return Err(Error::new(ErrorKind::NotRetained, text));
        };
        self.hint = Some(hint);
        Ok(record)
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
        let state = &store.locked().state;
        let place = state.find_commit(Sequence(1), None).unwrap().unwrap();
        let segment = state.log.segments.get(place.segment).unwrap();
        assert!(
            state
                .read_retained(
                    super::ChangeFilter {
                        keyspace: crate::format::keyspace::Keyspace::OWN,
                        with_range_deletes: true
                    },
                    &segment,
                    &place
                )
                .unwrap()
                .is_some()
        );
        store.prune(Sequence(3)).unwrap();
        store.compact().unwrap();
        assert!(
            state
                .read_retained(
                    super::ChangeFilter {
                        keyspace: crate::format::keyspace::Keyspace::OWN,
                        with_range_deletes: true
                    },
                    &segment,
                    &place
                )
                .unwrap()
                .is_none()
        );
        assert!(state.find_commit(Sequence(1), None).unwrap().is_none());
    }
}
