//! Builds the indexes at open, from the whole log or from a checkpoint and the frames after it.

use std::sync::Arc;

use super::tail::Tail;
use crate::env::Scratch;
use crate::format::address::Address;
use crate::format::entry::{EntryHead, Layout, Place};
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
    secret: u64,
    scratch: Scratch,
    /// The entries. The slots in their addresses are positions in `segments`.
    scanned: ScannedEntries,
    segments: Vec<SegmentId>,
    /// The number and the sequence of the current frame.
    number: FrameNumber,
    sequence: Sequence,
    /// How many entries of the current frame have been replayed.
    entries: u32,
    /// The entries after the checkpoint on which the index will be based.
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
            segments: Vec::new(),
            number: FrameNumber(0),
            sequence: Sequence(0),
            entries: 0,
            tail: None,
            replayed_bytes: 0,
        }
    }

    /// Prepares for the frames after a checkpoint, whose index has everything before them.
    pub(super) fn after_checkpoint(self) -> Self {
        Self { tail: Some(Tail::new(&self.scratch)), ..self }
    }

    /// Builds the indexes as of `now`, and counts the live bytes of each segment.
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
        // Entries of a segment that recovery has replaced were replayed again from the new one.
        let slots: Vec<Option<u32>> =
            self.segments.iter().map(|id| segments.get(*id).map(|segment| segment.slot())).collect();
        let readdress =
            |scanned: Address| Some(Address::at(slots[scanned.segment_slot()]?, scanned.offset()));
        let table = segments.now();
        let entries = LogEntries::new(Arc::clone(segments), alignment, self.scratch);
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

    /// The position of a segment in `segments`. The replay visits one segment after the other.
    fn position_of(&mut self, segment: SegmentId) -> u32 {
        if self.segments.last() != Some(&segment) {
            self.segments.push(segment);
        }
        u32::try_from(self.segments.len() - 1).expect("a store has at most 2^20 segments")
    }
}

impl Replay for IndexBuilder {
    fn frame(&mut self, segment: &Arc<Segment>, offset: u64, header: &FrameHeader) {
        self.number = header.number;
        self.sequence = header.sequence;
        self.entries = 0;
        self.replayed_bytes += header.frame_length();
        // A close leaves an empty frame after the checkpoint. Noting it would load the segment's sections.
        if header.entries == 0 && self.replayed_bytes < PAGE && segment.is_covered() {
            return;
        }
        segment.frame_starts().note(offset);
        // The open has not read the pages of long values.
        if header.body_length <= u64::from(header.entries.max(1)) * PAGE
            && let Some(frame) = segment.kept_map().and_then(|map| map.slice(offset, header.frame_length()))
        {
            segment.page_sums().append(offset, frame);
        }
    }

    fn entry(&mut self, segment: &Arc<Segment>, head: &EntryHead<'_>, layout: &Layout) {
        let mut key_buffer = KeyBuffer::default();
        let (space, key) = IndexKey::encode(head.subject, &mut key_buffer);
        match head.place {
            Place::External { segment: stream, .. } => segment.refer(stream),
            Place::Linked(place) => {
                segment.refer(place.segment);
                segment.raise_linked_end(place.end());
            }
            Place::None | Place::Inline { .. } | Place::Compressed { .. } => {}
        }
        let rank = rank_in(self.number, self.sequence, head.subject);
        let position = self.entries;
        self.entries += 1;
        let (sequence, ordinal) =
            head.moved.map_or((rank, position), |moved| (moved.sequence, moved.ordinal));
        if head.moved.is_some() && head.is_tombstone() {
            segment.count_hiding(layout.end - layout.start);
        }
        if space.is_versioned() {
            segment.raise_last_sequence(sequence.0);
        }
        if let Some(tail) = &mut self.tail {
            tail.push(
                segment,
                head,
                layout,
                IndexKey { space, key, hash: space.hash(key) },
                (sequence, position),
            );
            return;
        }
        let address = Address::at(self.position_of(segment.id), layout.start);
        let bytes = head.disk_bytes(layout);
        let kind = VersionKind::of(head);
        let size = entry_of(segment, (space, key), head, layout).size();
        self.scanned.push(space, key, ScannedEntry { address, sequence, ordinal, bytes, size, kind });
    }
}
