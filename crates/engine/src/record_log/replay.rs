//! Reconstructs the state of a record log from its frames at open, or finds out why the log is invalid.
//!
//! Recovery calls the methods of `Replay` in the order of the log. Four kinds of frames matter:
//!
//! | frame | effect |
//! | --- | --- |
//! | records | appends records, each with its number as its key |
//! | small | sets small records, which have arbitrary keys |
//! | retention watermark | a purge: drops the records before a number |
//! | truncate | removes the records from a number on |
//!
//! These methods cannot fail, so they note what is wrong. [`ReplayState::check`] then accepts or refuses the
//! log.
//!
//! Invariant: every accepted record and small record was verified, and records are consecutive. Nothing on
//! disk is changed meanwhile, so a refusal leaves the log as it was. A damaged record that was later purged,
//! truncated or replaced is no reason for a refusal, because nobody relies on it.
//!
//! The log may begin at any number, because its beginning may have been freed. The first record or truncation
//! determines where the records begin, and the final retention watermark must not be before that.
//!
//! For example, if the oldest segment begins with record 100, then `first` is 100 while `first_retained` is
//! still 0. A later frame must purge at least the records before 100; otherwise records are missing. So in an
//! accepted log with records, `first` and `first_retained` end up equal.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use super::index::Index;
use super::writer::{SegmentContents, SmallRecord};
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::bytes::u64_at;
use crate::format::checksum;
use crate::format::entry::{EntryHeader, Layout, Place, Subject};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::log::recovery::Replay;
use crate::log::recovery::counter_limits::START_NUMBER_MAX;
use crate::log::segment::Segment;
use crate::log::segment_table::SegmentTable;

/// The key of a record is its number, as a little-endian `u64`.
const NUMBER_BYTES: usize = 8;

/// The state of a log while it is replayed.
#[derive(Clone, Debug)]
pub(super) struct ReplayState {
    segments: Arc<SegmentTable>,
    /// The number of the record at the front of `positions`. It is `None` until the first record or
    /// truncation.
    first: Option<u64>,
    /// The addresses of the records from `first` on.
    positions: VecDeque<Address>,
    /// The highest retention watermark so far: the records before it are purged.
    first_retained: u64,
    /// The contents of each segment. The writer needs them to free segments later.
    written: SegmentContents,
    /// The kind of the frame whose entries are being replayed.
    kind: FrameKind,
    /// The first fault that no later frame can make harmless.
    fault: Option<Error>,
    /// The errors of the records that fail their checksum, by number. A purge or a truncation removes them.
    corrupt: BTreeMap<u64, Error>,
    /// The errors of the small records that fail their checksum, by key. A later valid record of the key
    /// removes its error.
    corrupt_small: BTreeMap<Bytes, Error>,
}

impl ReplayState {
    pub(super) fn new(segments: Arc<SegmentTable>) -> Self {
        Self {
            segments,
            first: None,
            positions: VecDeque::new(),
            first_retained: 0,
            written: SegmentContents::default(),
            kind: FrameKind::SyncMarker,
            fault: None,
            corrupt: BTreeMap::new(),
            corrupt_small: BTreeMap::new(),
        }
    }

    /// Refuses the log if the replayed frames are invalid. `first_retained` is the retention watermark in the
    /// catalog, whereas `self.first_retained` comes from the frames. The catalog may lag, but never lead.
    pub(super) fn check(&self, dir: &Path, first_retained: u64) -> Result<()> {
        let mut corrupt = self.corrupt.values().chain(self.corrupt_small.values());
        if let Some(fault) = self.fault.as_ref().or_else(|| corrupt.next()) {
            return Err(fault.clone());
        }
        if first_retained > self.first_retained {
            let text = format!(
                "the catalog says that the records before {first_retained} were purged, but no frame records that"
            );
            return Err(Error::damaged(dir, 0, text));
        }
        match self.first {
            // The stored records begin later than any purge explains.
            Some(first) if first > self.first_retained => {
                let text = format!("the records from {} to {} are missing", self.first_retained, first - 1);
                Err(Error::damaged(dir, 0, text))
            }
            _ => Ok(()),
        }
    }

    /// The final state of the log: the index for the readers, and the contents of the segments for the
    /// writer.
    pub(super) fn finish(self) -> (Index, SegmentContents) {
        let small = self.written.small.iter();
        let small: BTreeMap<Bytes, Bytes> =
            small.map(|(key, record)| (key.clone(), record.value.clone())).collect();
        (Index::new(self.first_retained, self.positions, small), self.written)
    }

    /// The number that the next record must have, once the beginning is known.
    fn next(&self) -> Option<u64> {
        self.first.map(|first| first + self.positions.len() as u64)
    }

    /// Replays a purge of the records before `first_retained`.
    fn purge_before(&mut self, first_retained: u64) {
        self.first_retained = self.first_retained.max(first_retained);
        // Only the errors of retained records stay.
        self.corrupt = self.corrupt.split_off(&self.first_retained);
        let Some(first) = self.first else { return };
        let purged = self.first_retained.saturating_sub(first).min(self.positions.len() as u64);
        self.positions.drain(..usize::try_from(purged).unwrap_or(usize::MAX));
        self.first = Some(first.max(self.first_retained));
    }

    /// Replays a truncation in `segment`, which removes the records from `number` on.
    fn truncate_from(&mut self, segment: &Segment, number: u64) {
        // The errors of the removed records are split off and dropped.
        self.corrupt.split_off(&number);
        let Some(first) = self.first else {
            self.first = Some(number);
            return;
        };
        let next = first + self.positions.len() as u64;
        if (first..=next).contains(&number) {
            self.positions.truncate(usize::try_from(number - first).unwrap_or(usize::MAX));
        } else if (self.first_retained..first).contains(&number) {
            // The truncation begins among records whose segments have been freed, and removes all stored
            // ones.
            self.positions.clear();
            self.first = Some(number);
        } else {
            self.note_fault(segment, 0, &format!("a truncation to {number} is outside the stored records"));
        }
    }

    fn note_fault(&mut self, segment: &Segment, offset: u64, what: &str) {
        self.fault.get_or_insert_with(|| Error::damaged(&segment.path, offset, what));
    }

    /// Adds the address of a record, or notes a fault if its key is not the next number.
    fn add_record(&mut self, segment: &Segment, layout: &Layout, key: &[u8]) {
        if key.len() != NUMBER_BYTES {
            return self.note_fault(segment, layout.start, "a record has no number");
        }
        let number = u64_at(key, 0);
        if number > START_NUMBER_MAX {
            let what = format!("record {number} has a number that no log reaches");
            return self.note_fault(segment, layout.start, &what);
        }
        match self.next() {
            Some(next) if next != number => {
                let what = format!("found record {number}, expected record {next}");
                return self.note_fault(segment, layout.start, &what);
            }
            Some(_) => {}
            None => self.first = Some(number),
        }
        self.positions.push_back(segment.address(layout.start));
        // The segment can be freed once all numbers before this end are purged.
        let end = self.written.ends.entry(segment.id).or_default();
        *end = (*end).max(number + 1);
    }

    /// Replays a small record. `payload` is `None` if it fails its checksum.
    fn set_small(&mut self, segment: &Segment, layout: &Layout, key: &[u8], payload: Option<&[u8]>) {
        if let Some(payload) = payload {
            let record = SmallRecord { value: Bytes::copy_from_slice(payload), segment: segment.id };
            self.corrupt_small.remove(key);
            self.written.small.insert(Bytes::copy_from_slice(key), record);
        } else {
            let what = format!("the small record {} fails its checksum", crate::escape_key(key));
            let fault = Error::damaged(&segment.path, layout.payload, what);
            self.corrupt_small.insert(Bytes::copy_from_slice(key), fault);
        }
    }
}

impl Replay for ReplayState {
    fn frame(&mut self, segment: &Arc<Segment>, _offset: u64, header: &FrameHeader) {
        // Addresses refer to slots of the segment table, so the segment must be in it.
        if segment.known_slot().is_none() {
            self.segments.change([Arc::clone(segment)], &[]);
        }
        self.kind = header.kind;
    }

    fn entry(&mut self, segment: &Arc<Segment>, entry_header: &EntryHeader<'_>, layout: &Layout) {
        // A record has a key and an inline value, and none of the extras of a store's entries.
        let (Subject::Key(key), Place::Inline { length, checksum }, None, None, None) = (
            entry_header.subject,
            entry_header.place,
            entry_header.deadline,
            entry_header.moved,
            entry_header.revision,
        ) else {
            return self.note_fault(segment, layout.start, "an entry is not a valid record");
        };
        let map = match segment.map() {
            Ok(map) => map,
            Err(error) => {
                self.fault.get_or_insert(error);
                return;
            }
        };
        let payload =
            map.slice(layout.payload, length).filter(|payload| checksum::plain(payload) == checksum);
        // Only frames of records and frames of small records have entries.
        if self.kind != FrameKind::Records {
            return self.set_small(segment, layout, key, payload);
        }
        // A damaged record takes its place too, because a later purge or truncation may remove it.
        self.add_record(segment, layout, key);
        if payload.is_none() && key.len() == NUMBER_BYTES {
            let number = u64_at(key, 0);
            let what = format!("record {number} was acknowledged and fails its checksum");
            self.corrupt.insert(number, Error::damaged(&segment.path, layout.payload, what));
        }
    }

    /// Replays a frame that holds only a number: a purge or a truncation.
    fn number(&mut self, segment: &Arc<Segment>, kind: FrameKind, number: u64) {
        if number > START_NUMBER_MAX {
            return self.note_fault(
                segment,
                0,
                "it has a purge or a truncation with a number that no log reaches",
            );
        }
        if kind == FrameKind::RetentionWatermark {
            self.written.watermark_segment = Some(segment.id);
            self.purge_before(number);
        } else {
            self.truncate_from(segment, number);
        }
    }
}
