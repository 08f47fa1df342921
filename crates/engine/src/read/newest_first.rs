//! Lists all live entries of a snapshot in the reverse order of their writing: [`Snapshot::newest_first`].
//!
//! The index knows which entries are live, but not when they were written. The rank of an entry says that.
//! The listing takes these steps:
//!
//! 1. It collects the addresses of all live entries from the index.
//! 2. It walks over the frames of their segments to find the rank of each entry.
//! 3. It sorts the addresses by rank. The iterator then reads one entry at each call.
//!
//! Invariant: the entries belong to one consistent view. The iterator holds their segments, so entries that
//! compaction moves meanwhile stay readable at their old addresses.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;

use super::lookup::Hit;
use super::snapshot::{PinnedView, Snapshot};
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::entry::{EntryHeader, Layout, Subject};
use crate::format::keyspace::key_hash;
use crate::format::segment_header;
use crate::index::{Direction, IndexKey, KeyBuffer, Rank};
use crate::log::frame_entry::OwnedSubject;
use crate::log::frame_reader::FrameReader;
use crate::log::segment::Segment;
use crate::log::segment_table::Table;
use crate::numbers::Sequence;
use crate::state::store_state::StoreState;
use crate::value::Value;

/// An entry, as returned by [`Snapshot::newest_first`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Entry {
    /// The commit that wrote the entry.
    pub sequence: Sequence,
    /// Its key; `None` if it was stored under a hash alone.
    pub key: Option<Bytes>,
    /// The XXH3-64 hash of its key, or the hash that it was stored under.
    pub key_hash: u64,
    /// Its value, in place.
    pub value: Value,
}

/// All live entries, newest first; see [`Snapshot::newest_first`].
#[derive(Debug)]
pub struct Entries {
    pinned: PinnedView,
    /// The segments at the time when the addresses were collected.
    table: Arc<Table>,
    /// The entries that were not returned yet. The oldest is first, so that the next entry can be popped.
    remaining: Vec<(Rank, Address)>,
}

impl Snapshot {
    /// All live entries, newest first, whether stored with a key or under a hash alone. Within one commit the
    /// last operation comes first.
    ///
    /// To find the order, this reads the keys in the whole log once and takes 24 bytes of memory per entry.
    /// Values are read when their entry is taken. [`Snapshot::range`] has neither cost, but sorts by key.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::Closed`](crate::ErrorKind::Closed). [`ErrorKind::Damaged`](crate::ErrorKind::Damaged)
    /// when the commit of an entry can no longer be determined. A value that fails its checksum is an error
    /// of its own entry.
    pub fn newest_first(&self) -> Result<Entries> {
        let state = &self.pinned.state;
        state.prepare_scan(self.pinned.keyspace)?;
        // Keeps entries from moving while their addresses are collected.
        let _compacting = state.exclude_compaction();
        let table = state.log.segments.held();
        let mut remaining = self.unranked_entries();
        // In the order of addresses, the entries of each segment stand together.
        remaining.sort_unstable_by_key(|(_, address)| *address);
        for entries in
            remaining.chunk_by_mut(|(_, left), (_, right)| left.segment_slot() == right.segment_slot())
        {
            let (_, first_address) = entries[0];
            let slot = first_address.segment_slot();
            let segment = table.in_slot(slot).ok_or_else(|| state.lifecycle.closed_error())?;
            fill_in_ranks(state, segment, entries)?;
        }
        // The rank comes first in each pair, so this sorts by rank.
        remaining.sort_unstable();
        Ok(Entries { pinned: self.pinned.clone(), table, remaining })
    }

    /// The addresses of all live entries, keyed and hash-only. Each has a placeholder for its rank.
    fn unranked_entries(&self) -> Vec<(Rank, Address)> {
        let state = &self.pinned.state;
        let keyspace = self.pinned.keyspace;
        let view = self.pinned.view;
        let mut found = Vec::new();
        if !state.namespaces.is_visible(keyspace, view) {
            return found;
        }
        let (lower, upper) = keyspace.bounds((Bound::Unbounded, Bound::Unbounded));
        let bounds = (lower.as_ref().map(Vec::as_slice), upper.as_ref().map(Vec::as_slice));
        state.index.scan(keyspace.keys(), bounds, view, Direction::Forward, |address, _| {
            found.push((Rank::default(), address));
            ControlFlow::Continue(())
        });
        state.index.scan_hash_only(keyspace, view, |version| found.push((Rank::default(), version.address)));
        found
    }
}

/// Sets the rank of each of `entries`, which must lie in `segment` and be sorted by address. Walks over the
/// frames from the start of the segment, and decodes only those that contain one of the entries.
fn fill_in_ranks(state: &StoreState, segment: &Segment, entries: &mut [(Rank, Address)]) -> Result<()> {
    let map = segment.map()?;
    let segment_end = segment.end();
    let alignment = state.log.identity.alignment.bytes();
    let mut frames = FrameReader::up_to(segment, &map, alignment, segment_end);
    let read_error = |e| Error::io("read", &segment.path, &e);
    let mut unranked = entries.iter_mut().peekable();
    let mut frame_start = segment_header::LENGTH;
    while let Some((_, next_address)) = unranked.peek() {
        let entry_offset = next_address.offset();
        let header = match frames.header(frame_start).map_err(read_error)? {
            Some((header, _)) if frame_start < segment_end => header,
            _ => return Err(Error::damaged(&segment.path, frame_start, "a frame cannot be read any more")),
        };
        let frame_end = frame_start + header.frame_length();
        if entry_offset >= frame_end {
            frame_start = frame_end;
            continue;
        }

        if !segment.verify_frame(entry_offset, alignment) {
            return Err(Error::damaged(&segment.path, entry_offset, "an entry cannot be read any more"));
        }
        let mut ordinal = 0;
        let rank_entry = &mut |entry_header: &EntryHeader<'_>, layout: &Layout| {
            if let Some((rank, _)) = unranked.next_if(|(_, address)| address.offset() == layout.start) {
                *rank = match entry_header.moved {
                    // Compaction has moved the entry here, and has recorded its original rank.
                    Some(moved) => (moved.sequence, moved.ordinal),
                    None => (header.sequence, ordinal),
                };
            }
            ordinal += 1;
        };
        frames.entries(frame_start, &header, rank_entry).map_err(read_error)?;
        let has_missed_entry = unranked.peek().is_some_and(|(_, address)| address.offset() < frame_end);
        if has_missed_entry {
            let text = "an entry of this frame cannot be read any more";
            return Err(Error::damaged(&segment.path, frame_start, text));
        }
        frame_start = frame_end;
    }
    Ok(())
}

impl Entries {
    /// Reads the key and the value of the entry at `address`.
    fn read(&self, (sequence, _): Rank, address: Address) -> Result<Entry> {
        let state = &self.pinned.state;
        state.lifecycle.check_open()?;
        let segment =
            self.table.in_slot(address.segment_slot()).ok_or_else(|| state.lifecycle.closed_error())?;
        let map = segment.map()?;
        let subject = state.subject_in(segment, &map, address.offset())?;
        let (key, key_hash) = match subject {
            Subject::Key(key) => (Some(key), key_hash(key)),
            Subject::Hash(hash) | Subject::NamedHash(_, hash) => (None, hash),
            Subject::Named(full) => {
                let key = self.pinned.keyspace.strip(full);
                (Some(key), key_hash(key))
            }
            Subject::System(_) => {
                let text = "found a system entry, expected a user's entry";
                return Err(Error::damaged(&segment.path, address.offset(), text));
            }
        };
        let key = key.map(Bytes::copy_from_slice);
        let subject = OwnedSubject::from(subject);
        let value = match state.payload_in(segment, address.offset(), &subject) {
            // Compaction has replaced the segment. Holding the segment does not keep the separate files of
            // its short streamed values, so the value must be read from its new copy.
            Err(error) if state.log.segments.get(segment.id).is_none() => {
                self.moved_value(&subject)?.ok_or(error)?
            }
            payload => payload?.value()?,
        };
        Ok(Entry { sequence, key, key_hash, value })
    }

    /// Looks an entry up again in the pinned view, and reads its value at the new address.
    fn moved_value(&self, subject: &OwnedSubject) -> Result<Option<Value>> {
        let state = &self.pinned.state;
        let mut buffer = KeyBuffer::default();
        let IndexKey { space, key, hash } = IndexKey::of(subject.as_subject(), &mut buffer);
        let look_up = || {
            let version = state.index.find(space, key, hash, self.pinned.view);
            Ok(version.map(|version| Hit { version, subject: subject.clone(), hash }))
        };
        state.read_with_retry(look_up, |hit| state.value_of(hit))
    }
}

impl Iterator for Entries {
    type Item = Result<Entry>;

    fn next(&mut self) -> Option<Self::Item> {
        let (rank, address) = self.remaining.pop()?;
        Some(self.read(rank, address))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.remaining.len(), Some(self.remaining.len()))
    }
}

impl ExactSizeIterator for Entries {}
