//! Reconstructs the state of a record log from its frames at open, or finds out why the log is invalid.
//!
//! Invariant: every accepted record and small record was verified, and records are consecutive. Nothing on
//! disk is changed meanwhile, so a refusal leaves the log as it was. A damaged record that was later purged,
//! truncated or replaced is no reason for a refusal, because nobody relies on it.
//!
//! The log may begin at any number, because its beginning may have been freed. The first record or truncation
//! determines where the records begin, and the final retention watermark must not be before that.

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
use crate::format::entry::{EntryHead, Layout, Place, Subject};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::log::recovery::Replay;
use crate::log::recovery::counter_limits::START_NUMBER_MAX;
use crate::log::segment::Segment;
use crate::log::segment_table::SegmentTable;

/// The state of a log while it is replayed.
#[derive(Clone, Debug)]
pub(super) struct ReplayState {
    segments: Arc<SegmentTable>,
    /// The number of the first record, once it is known.
    first: Option<u64>,
    positions: VecDeque<Address>,
    first_retained: u64,
    written: SegmentContents,
    /// The kind of the frame whose entries are being replayed.
    kind: FrameKind,
    fault: Option<Error>,
    /// Damaged records and small records that are still needed.
    corrupt: BTreeMap<u64, Error>,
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
    /// catalog.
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
            Some(first) if first > self.first_retained => {
                let text = format!("the records from {} to {} are missing", self.first_retained, first - 1);
                Err(Error::damaged(dir, 0, text))
            }
            _ => Ok(()),
        }
    }

    /// The final state of the log.
    pub(super) fn finish(self) -> (Index, SegmentContents) {
        let small = self.written.small.iter();
        let small: BTreeMap<Bytes, Bytes> =
            small.map(|(key, record)| (key.clone(), record.value.clone())).collect();
        (Index::new(self.first_retained, self.positions, small), self.written)
    }

    fn next(&self) -> Option<u64> {
        self.first.map(|first| first + self.positions.len() as u64)
    }

    fn purge_before(&mut self, first_retained: u64) {
        self.first_retained = self.first_retained.max(first_retained);
        self.corrupt = self.corrupt.split_off(&self.first_retained);
        let Some(first) = self.first else { return };
        let gone = self.first_retained.saturating_sub(first).min(self.positions.len() as u64);
        self.positions.drain(..usize::try_from(gone).unwrap_or(usize::MAX));
        self.first = Some(first.max(self.first_retained));
    }

    fn note_fault(&mut self, segment: &Segment, offset: u64, what: &str) {
        self.fault.get_or_insert_with(|| Error::damaged(&segment.path, offset, what));
    }

    /// Processes a record.
    fn record(&mut self, segment: &Segment, layout: &Layout, key: &[u8]) {
        if key.len() != 8 {
            return self.note_fault(segment, layout.start, "a record has no number");
        }
        let number = u64_at(key, 0);
        match self.next() {
            _ if number > START_NUMBER_MAX => {
                let what = format!("record {number} has a number that no log reaches");
                return self.note_fault(segment, layout.start, &what);
            }
            Some(next) if next != number => {
                let what = format!("found record {number}, expected record {next}");
                return self.note_fault(segment, layout.start, &what);
            }
            Some(_) => {}
            None => self.first = Some(number),
        }
        self.positions.push_back(segment.address(layout.start));
        let end = self.written.ends.entry(segment.id).or_default();
        *end = (*end).max(number + 1);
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

    fn entry(&mut self, segment: &Arc<Segment>, head: &EntryHead<'_>, layout: &Layout) {
        let (Subject::Key(key), Place::Inline { length, checksum }, None, None, None) =
            (head.subject, head.place, head.deadline, head.moved, head.revision)
        else {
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
        if self.kind == FrameKind::Records {
            self.record(segment, layout, key);
            if payload.is_none() && key.len() == 8 {
                let number = u64_at(key, 0);
                let what = format!("record {number} was acknowledged and fails its checksum");
                self.corrupt.insert(number, Error::damaged(&segment.path, layout.payload, what));
            }
        } else if let Some(payload) = payload {
            let record = SmallRecord { value: Bytes::copy_from_slice(payload), segment: segment.id };
            self.corrupt_small.remove(key);
            self.written.small.insert(Bytes::copy_from_slice(key), record);
        } else {
            let what = format!("the small record {} fails its checksum", crate::escape_key(key));
            let fault = Error::damaged(&segment.path, layout.payload, what);
            self.corrupt_small.insert(Bytes::copy_from_slice(key), fault);
        }
    }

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
            return self.purge_before(number);
        }
        // The frame is a truncation, which removes the records from `number` on.
        self.corrupt.split_off(&number);
        match (self.first, self.next()) {
            (Some(first), Some(next)) if (first..=next).contains(&number) => {
                self.positions.truncate(usize::try_from(number - first).unwrap_or(usize::MAX));
            }
            // The removed records were freed already, as far as they were before the first remaining one.
            (Some(first), _) if number < first && number >= self.first_retained => {
                self.positions.clear();
                self.first = Some(number);
            }
            (None, _) => self.first = Some(number),
            _ => self.note_fault(
                segment,
                0,
                &format!("a truncation to {number} is outside the stored records"),
            ),
        }
    }
}
