//! Reads a run of a sort back, entry by entry.
//!
//! A sort first writes each input segment as a run. It then merges all runs, with one `SortedRun` for each.
//! The merge calls `SortedRun::advance` to learn the next key of a run, and `SortedRun::take` when that key
//! is the least.
//!
//! The reader follows the run's list of moved entries. For each entry, that list has its position in the run,
//! and its old address in the input, which the final output needs.
//!
//! The merge reads all runs in turn, so each reader copies its current frame to the heap. Otherwise the page
//! cache could evict the frame between two turns, and read it again and again.
//!
//! Invariant: an entry is returned only after its frame and its value were verified, because the copy gets
//! new checksums.

use super::output::{MovedEntry, Origin, Output};
use super::source::frames_of;
use crate::env::{StoreMap, will_read_now};
use crate::error::{Error, Result};
use crate::format::entry::{EntryHeader, HEADER_BYTES_MAX, Layout};
use crate::format::frame;
use crate::format::space::Space;
use crate::index::{IndexKey, KeyBuffer};
use crate::log::frame_entry::OwnedEntry;
use crate::log::frame_reader::{FrameStatus, VerifyDepth};
use crate::log::recovery::resume::owned_entry_of;
use crate::log::segment::Segment;
use crate::state::store_state::StoreState;

/// The read-ahead at the start of a frame: about that frame and the next one.
const FETCH_BYTES: u64 = 64 << 10;
/// The read-ahead in the list of moved entries, in entries.
const FETCH_ENTRIES: usize = 512;
/// A longer frame is not copied. It consists mostly of one value, which is read in one turn.
const COPIED_BYTES_MAX: u64 = 128 << 10;

/// A reader of one run.
#[derive(Debug)]
pub(super) struct SortedRun<'a> {
    state: &'a StoreState,
    run: &'a Output<'a>,
    /// The entries after the current frame.
    later: &'a [MovedEntry],
    frame: Option<Frame>,
    /// The entry that `advance` has reached, until `take` removes it.
    current: Option<(OwnedEntry, Origin)>,
}

/// A verified frame.
#[derive(Debug)]
struct Frame {
    /// A copy of the frame, or for a long frame the map of its whole segment.
    bytes: StoreMap,
    /// The offset in the segment at which `bytes` begin.
    base: u64,
    /// The offset in the segment at which the frame ends.
    end: u64,
    /// The entries of the frame that were not read yet.
    entries: std::vec::IntoIter<MovedEntry>,
}

fn damaged(segment: &Segment, offset: u64) -> Error {
    Error::damaged(&segment.path, offset, "a run of a sort cannot be read back")
}

impl<'a> SortedRun<'a> {
    /// A reader before the first entry. The list of moved entries must have all entries of `run`, so none may
    /// have the origin `Origin::Untracked`.
    pub(super) fn new(state: &'a StoreState, run: &'a Output<'a>) -> Self {
        Self { state, run, later: &run.moved, frame: None, current: None }
    }

    /// Goes to the next entry, writes its key to `key`, and returns the kind of that key; `None` at the end.
    pub(super) fn advance(&mut self, key: &mut Vec<u8>) -> Result<Option<Space>> {
        if self.frame.as_ref().is_none_or(|frame| frame.entries.len() == 0) {
            self.frame = self.next_frame()?;
        }
        let Some(Frame { bytes, base, end, entries }) = &mut self.frame else { return Ok(None) };
        let entry = entries.next().expect("a frame of a run has entries");
        let (segment, offset) = entry.new_position(self.run);

        let alignment = self.state.log.identity.alignment.bytes();
        let header_bytes = bytes.slice(offset - *base, HEADER_BYTES_MAX.min(*end - offset));
        let decoded = header_bytes.and_then(|encoded| EntryHeader::decode(encoded, offset, alignment).ok());
        let (entry_header, layout) = decoded.ok_or_else(|| damaged(segment, offset))?;
        let mut key_buffer = KeyBuffer::default();
        let (space, index_key) = IndexKey::encode(entry_header.subject, &mut key_buffer);
        index_key.clone_into(key);

        let origin = if entry.as_tombstone() {
            Origin::Tombstone(entry.from())
        } else {
            Origin::Indexed(entry.from())
        };
        // The layout has offsets in the segment, but the value is read from `bytes`.
        let layout_in_bytes = Layout { payload: layout.payload - *base, ..layout };
        self.current = Some((owned_entry_of(&entry_header, &layout_in_bytes, bytes), origin));
        Ok(Some(space))
    }

    /// Takes the current entry, with its address in the inputs of the sort.
    pub(super) fn take(&mut self) -> (OwnedEntry, Origin) {
        self.current.take().expect("each entry is taken once")
    }

    /// Verifies and loads the next frame, and takes its entries from `later`. Returns `None` at the end of
    /// the run.
    fn next_frame(&mut self) -> Result<Option<Frame>> {
        // The list may be in a file, where a page fault would read far more than one turn needs. So ask for
        // exactly the next part.
        let next_entries = &self.later[..self.later.len().min(FETCH_ENTRIES)];
        will_read_now(bytemuck::cast_slice(next_entries));

        let Some(first) = self.later.first() else { return Ok(None) };
        let (segment, offset) = first.new_position(self.run);
        // The first entry directly follows the header of its frame.
        let start = offset - frame::LENGTH;
        let unreadable = || damaged(segment, offset);
        let map = segment.kept_map().ok_or_else(unreadable)?;
        map.fetch(start, FETCH_BYTES);
        let status = frames_of(self.state, segment, map).verify(start, VerifyDepth::Payloads);
        let FrameStatus::Valid(header) = status.map_err(|e| Error::io("read", &segment.path, &e))? else {
            return Err(unreadable());
        };

        let length = header.frame_length();
        let (bytes, base) = if length <= COPIED_BYTES_MAX {
            let copy = map.slice(start, length).ok_or_else(unreadable)?.to_vec();
            (StoreMap::of_heap(copy), start)
        } else {
            (map.clone(), 0)
        };
        let entries = self.later.split_off(..header.entries as usize).ok_or_else(unreadable)?;
        Ok(Some(Frame { bytes, base, end: start + length, entries: Vec::from(entries).into_iter() }))
    }
}
