//! Builds the indexes at open, from the whole log or from a checkpoint and the frames after it.
//!
//! Recovery passes each frame and each entry to an [`IndexBuilder`], which only collects them. At the end,
//! [`IndexBuilder::finish`] builds the indexes in one of two ways:
//!
//! - Without a checkpoint, the builder has all entries of the store, and sorts them into a new index.
//! - With a checkpoint, it has only the [`Tail`], the entries after the checkpoint. It applies them to the
//!   index of the checkpoint.
//!
//! A reader that follows a writer also collects new entries in a builder, and takes the tail again and again.
//!
//! On the way, the builder fills in the statistics of each segment, and notes where its frames start.

use std::sync::Arc;

use super::tail::Tail;
use crate::env::Scratch;
use crate::format::address::Address;
use crate::format::entry::{EntryHeader, Layout, Place};
use crate::format::frame::{FrameHeader, rank_in};
use crate::index::{Index, IndexKey, KeyBuffer, ScannedEntries, ScannedEntry, VersionKind, View};
use crate::log::checkpoint::page_sums::PAGE;
use crate::log::recovery::Replay;
use crate::log::segment::Segment;
use crate::log::segment_table::SegmentTable;
use crate::numbers::{FrameNumber, SegmentId, Sequence};
use crate::state::log_entries::{LogEntries, entry_of};

/// Collects the replayed frames and entries.
#[derive(Debug)]
pub(super) struct IndexBuilder {
    /// The random number with which the hash index mixes its hashes.
    secret: u64,
    scratch: Scratch,
    /// The entries, if there is no checkpoint. An address names its segment by a slot in the segment table,
    /// which does not exist yet. So these addresses hold a position in `segment_ids` instead.
    scanned: ScannedEntries,
    segment_ids: Vec<SegmentId>,
    /// The number and the sequence of the current frame.
    frame_number: FrameNumber,
    frame_sequence: Sequence,
    /// How many entries of the current frame have been replayed.
    entries_in_frame: u32,
    /// The entries, if the index will be based on a checkpoint.
    tail: Option<Tail>,
    /// The total length of the frames so far.
    pub(super) replayed_bytes: u64,
}

impl IndexBuilder {
    pub(super) fn new(secret: u64, scratch: &Scratch) -> Self {
        Self {
            secret,
            scratch: scratch.clone(),
            scanned: ScannedEntries::new(scratch),
            segment_ids: Vec::new(),
            frame_number: FrameNumber(0),
            frame_sequence: Sequence(0),
            entries_in_frame: 0,
            tail: None,
            replayed_bytes: 0,
        }
    }

    /// Prepares for the frames after a checkpoint, whose index has everything before them.
    pub(super) fn after_checkpoint(self) -> Self {
        Self { tail: Some(Tail::new(&self.scratch)), ..self }
    }

    /// Builds the indexes as of `now`, and counts the live bytes of each segment. The caller passes a
    /// `checkpoint_index` exactly if it has called `after_checkpoint`.
    ///
    /// Without a checkpoint, the indexes serve views at the commit `oldest` and later. With one, they
    /// continue its index and serve only the view `now`.
    pub(super) fn finish(
        self,
        checkpoint_index: Option<Index<LogEntries>>,
        (oldest, now): (Sequence, View),
        segments: &Arc<SegmentTable>,
        alignment: u64,
    ) -> Index<LogEntries> {
        if let (Some(index), Some(tail)) = (checkpoint_index, &self.tail) {
            tail.apply(&index, segments, now);
            return index;
        }
        // Turns each position in `segment_ids` into the real slot. A segment that recovery has replaced has
        // no slot. Its entries are dropped, because they were replayed again from the new segment.
        let slots: Vec<Option<u32>> =
            self.segment_ids.iter().map(|id| segments.get(*id).map(|segment| segment.slot())).collect();
        let readdress = |scanned: Address| {
            let slot = slots[scanned.segment_slot()]?;
            Some(Address::at(slot, scanned.offset()))
        };
        let table = segments.now();
        let entries = LogEntries::new(Arc::clone(segments), alignment, self.scratch);
        // The closure gets each version that the new index keeps.
        Index::rebuild(self.secret, entries, (self.scanned, readdress), (oldest, now.time), &mut |version| {
            if let Some(segment) = table.in_slot(version.address.segment_slot()) {
                segment.count_live(version.bytes.cast_signed());
            }
        })
    }

    /// Takes the entries since the last call, for a reader that follows the log.
    pub(super) fn take_tail(&mut self) -> Tail {
        self.tail.replace(Tail::new(&self.scratch)).expect("the builder continues an index")
    }

    /// The position of a segment in `segment_ids`, to which this adds a new segment. The replay visits one
    /// segment after the other, so only the last id needs a comparison.
    fn position_of(&mut self, segment: SegmentId) -> u32 {
        if self.segment_ids.last() != Some(&segment) {
            self.segment_ids.push(segment);
        }
        u32::try_from(self.segment_ids.len() - 1).expect("a store has at most 2^20 segments")
    }
}

impl Replay for IndexBuilder {
    fn frame(&mut self, segment: &Arc<Segment>, offset: u64, header: &FrameHeader) {
        self.frame_number = header.number;
        self.frame_sequence = header.sequence;
        self.entries_in_frame = 0;
        self.replayed_bytes += header.frame_length();
        // A segment notes the offsets at which its frames start, and a checksum for each page. A close leaves
        // an empty frame after the checkpoint. To note that frame, a segment that the checkpoint covers would
        // have to load both lists from the checkpoint, which slows down the open. So the builder skips such a
        // frame within the first page of the replay.
        let is_first_page = self.replayed_bytes < PAGE;
        let is_left_by_close = header.entries == 0 && is_first_page && segment.is_covered();
        if is_left_by_close {
            return;
        }
        segment.frame_starts().note(offset);
        // The page checksums read every byte of the frame. The open has not read the pages of long values, so
        // frames with more than a page for each entry get none.
        let has_short_values = header.body_length <= u64::from(header.entries.max(1)) * PAGE;
        if has_short_values
            && let Some(frame) = segment.kept_map().and_then(|map| map.slice(offset, header.frame_length()))
        {
            segment.page_sums().append(offset, frame);
        }
    }

    fn entry(&mut self, segment: &Arc<Segment>, entry_header: &EntryHeader<'_>, layout: &Layout) {
        let mut key_buffer = KeyBuffer::default();
        let (space, key) = IndexKey::encode(entry_header.subject, &mut key_buffer);
        // The value may lie in another file: in a stream, or in a linked segment of a record log.
        match entry_header.place {
            Place::External { segment: stream, .. } => segment.refer(stream),
            Place::Linked(place) => {
                segment.refer(place.segment);
                segment.raise_linked_end(place.end());
            }
            Place::None | Place::Inline { .. } | Place::Compressed { .. } => {}
        }

        // The versions of a key are ordered by a sequence, and then by their position in the commit. An entry
        // that compaction has moved carries both from its original frame.
        let sequence_of_frame = rank_in(self.frame_number, self.frame_sequence, entry_header.subject);
        let position = self.entries_in_frame;
        self.entries_in_frame += 1;
        let (sequence, ordinal) = match entry_header.moved {
            Some(moved) => (moved.sequence, moved.ordinal),
            None => (sequence_of_frame, position),
        };
        // Compaction has kept this tombstone because it may hide an entry in another segment.
        if entry_header.moved.is_some() && entry_header.is_tombstone() {
            segment.count_hiding(layout.end - layout.start);
        }
        if space.is_versioned() {
            segment.raise_last_sequence(sequence.0);
        }

        if let Some(tail) = &mut self.tail {
            let index_key = IndexKey { space, key, hash: space.hash(key) };
            // A tail has only log segments, and moved entries lie in compacted segments. So `position` equals
            // `ordinal` here.
            tail.push(segment, entry_header, layout, index_key, (sequence, position));
            return;
        }
        let address = Address::at(self.position_of(segment.id), layout.start);
        let bytes = entry_header.disk_bytes(layout);
        let kind = VersionKind::of(entry_header);
        let size = entry_of(segment, (space, key), entry_header, layout).size();
        self.scanned.push(space, key, ScannedEntry { address, sequence, ordinal, bytes, size, kind });
    }
}
