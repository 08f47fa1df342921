//! All live entries, newest first.
//!
//! Invariant: the entries belong to one consistent view. The index finds them; the frames of their segments
//! give their order. The segments are held, so entries that compaction moves meanwhile stay readable at their
//! old addresses.

use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use bytes::Bytes;

use super::lookup::Hit;
use super::snapshot::{PinnedView, Snapshot};
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::entry::{EntryHead, Layout, Subject};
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
    table: Arc<Table>,
    /// Oldest first, so that the next entry can be popped.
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
        let mut remaining = self.addresses();
        // By address, because the segments are read one after the other.
        remaining.sort_unstable_by_key(|(_, address)| *address);
        let mut rest = &mut remaining[..];
        while let Some((_, first)) = rest.first() {
            let slot = first.segment_slot();
            let count = rest.partition_point(|(_, address)| address.segment_slot() == slot);
            let (of_segment, others) = rest.split_at_mut(count);
            let segment = table.in_slot(slot).ok_or_else(|| state.lifecycle.closed_error())?;
            rank(state, segment, of_segment)?;
            rest = others;
        }
        remaining.sort_unstable();
        Ok(Entries { pinned: self.pinned.clone(), table, remaining })
    }

    /// The addresses of all live entries, keyed and hash-only.
    fn addresses(&self) -> Vec<(Rank, Address)> {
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

/// Finds the rank of each of these entries of one segment. `places` is sorted by address.
fn rank(state: &StoreState, segment: &Segment, places: &mut [(Rank, Address)]) -> Result<()> {
    let map = segment.map()?;
    let end = segment.end();
    let alignment = state.log.identity.alignment.bytes();
    let mut frames = FrameReader::up_to(segment, &map, alignment, end);
    let io = |e| Error::io("read", &segment.path, &e);
    let mut remaining = places.iter_mut().peekable();
    let mut offset = segment_header::LENGTH;
    while let Some((_, next)) = remaining.peek() {
        let wanted = next.offset();
        let header = match frames.header(offset).map_err(io)? {
            Some((header, _)) if offset < end => header,
            _ => return Err(Error::damaged(&segment.path, offset, "a frame cannot be read any more")),
        };
        let frame_end = offset + header.frame_length();
        if wanted < frame_end {
            if !segment.verify_frame(wanted, alignment) {
                return Err(Error::damaged(&segment.path, wanted, "an entry cannot be read any more"));
            }
            let mut ordinal = 0;
            let visit = &mut |head: &EntryHead<'_>, layout: &Layout| {
                if let Some((rank, _)) = remaining.next_if(|(_, address)| address.offset() == layout.start) {
                    *rank = match head.moved {
                        Some(moved) => (moved.sequence, moved.ordinal),
                        None => (header.sequence, ordinal),
                    };
                }
                ordinal += 1;
            };
            frames.entries(offset, &header, visit).map_err(io)?;
            if remaining.peek().is_some_and(|(_, address)| address.offset() < frame_end) {
                let text = "an entry of this frame cannot be read any more";
                return Err(Error::damaged(&segment.path, offset, text));
            }
        }
        offset = frame_end;
    }
    Ok(())
}

impl Entries {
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
            Err(error) if state.log.segments.get(segment.id).is_none() => {
                self.moved_value(&subject)?.ok_or(error)?
            }
            payload => payload?.value()?,
        };
        Ok(Entry { sequence, key, key_hash, value })
    }

    /// Reads a value at its new address. Holding a segment does not keep the files of its short streams.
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
