//! Lets entries refer to values in the segments of a record log, so that the store does not write them again.
//!
//! Invariants:
//! - The link is durable, and in both copies of the catalog, before a frame refers to it.
//! - A log segment refers to one linked segment at most, and only the active one begins to refer to it. So
//!   the two together are about as large as an ordinary segment, and compaction removes them together.
//! - Copying is always possible. Space is reserved as for a copy, and a refused link fails no commit.

use std::path::Path;
use std::sync::Arc;

use super::committer::Committer;
use super::item::{Item, ItemValue};
use crate::compression::Compression;
use crate::env::{Access, uninterrupted};
use crate::error::Error;
use crate::format::catalog::SegmentRecord;
use crate::format::checksum::Nonce;
use crate::format::entry::{KeyRevision, LinkedPlace};
use crate::format::limits::Alignment;
use crate::format::segment_header::{SegmentHeader, SegmentKind};
use crate::format::{checksum, names, segment_header};
use crate::log::create::discard;
use crate::log::feature_flags::Feature;
use crate::log::frame_entry::{FrameEntry, FrameValue};
use crate::log::segment::Segment;
use crate::log::writer::{LogWriter, WriteFailure, WritePurpose};
use crate::planted::{Bug, planted};
use crate::record_log::share::SharedValue;

/// The name of this work in [`Stats::upkeep_failures`](crate::Stats::upkeep_failures).
const LINKING: &str = "linking long values, which are written twice instead";

/// The linked segment to which the entries of a group may refer.
#[derive(Debug)]
pub(super) struct Linking {
    /// The active segment, which gets the entries.
    log: Arc<Segment>,
    linked: Arc<Segment>,
}

impl Linking {
    /// The entry of an item, which is about to be written.
    pub(super) fn entry<'i>(&self, item: &'i Item<'_>, revision: Option<KeyRevision>) -> FrameEntry<'i> {
        let entry = item.entry_with(revision);
        let Some(value) = offer_in(item).filter(|value| self.reaches(value)) else { return entry };
        let place = LinkedPlace {
            segment: self.linked.id,
            start: value.start,
            length: u32::try_from(value.bytes.len()).expect("its end has 32 bits"),
            checksum: checksum::plain(&value.bytes),
        };
        self.log.raise_linked_end(place.end());
        self.linked.set_end(self.linked.end().max(place.end()));
        FrameEntry { value: FrameValue::Linked(place), ..entry }
    }

    /// Whether readers find the value in the linked segment. The file may have outgrown the map of an open.
    fn reaches(&self, value: &SharedValue) -> bool {
        let end = u64::from(value.start) + value.bytes.len() as u64;
        value.segment.nonce == self.linked.nonce
            && self.linked.kept_map().is_some_and(|map| end <= map.length())
    }
}

/// The value of an item, if it is part of a shared record.
fn offer_in<'i>(item: &'i Item<'_>) -> Option<&'i SharedValue> {
    if let ItemValue::Shared(value) = item.value { Some(value) } else { None }
}

impl Committer {
    /// Reserves space for a group, and links the last segment of a record log that its `items` offer.
    pub(super) fn reserve_and_link<'i>(
        &self,
        writer: &mut LogWriter,
        items: impl DoubleEndedIterator<Item = &'i Item<'i>>,
        bytes: u64,
        purpose: WritePurpose,
    ) -> Result<Option<Linking>, WriteFailure> {
        let state = &*self.state;
        let can_link =
            state.log.identity.alignment == Alignment::Compact && state.compression == Compression::None;
        let offer = match items.rev().find_map(offer_in) {
            Some(offer) if can_link => offer,
            _ => {
                writer.reserve(bytes, purpose)?;
                return Ok(None);
            }
        };
        // Each segment is linked once. A second link would count the values of the first as garbage.
        let nonce = offer.segment.nonce;
        let is_new = if writer.link_attempts.contains(&nonce) {
            false
        } else {
            self.leave_linked(writer, bytes, purpose)?
        };
        writer.reserve(bytes, purpose)?;
        let log = Arc::clone(&writer.active.segment);
        if is_new {
            writer.link_attempts.insert(nonce);
            match self.link(writer, &offer.segment) {
                Ok(linked) => {
                    // The reference comes first, so that compaction never considers the segment unused.
                    log.refer(linked.id);
                    log.adopt(&linked);
                    state.log.segments.change([linked], &[]);
                    state.background_errors.record(LINKING, Ok(()));
                }
                Err(WriteFailure::Refused(error)) => {
                    state.background_errors.record::<()>(LINKING, Err(error))
                }
                Err(fatal) => return Err(fatal),
            }
        }
        Ok(log.linked().cloned().map(|linked| Linking { log, linked }))
    }

    /// Begins a new log segment if the active one has a linked segment. Returns `false` if that was refused.
    fn leave_linked(
        &self,
        writer: &mut LogWriter,
        bytes: u64,
        purpose: WritePurpose,
    ) -> Result<bool, WriteFailure> {
        let Some(linked) = writer.active.segment.linked().cloned() else { return Ok(true) };
        // The bytes after the last value are garbage too. Without their number, compaction comes a little
        // later.
        let file = self.state.environment.disk.open(&linked.path, Access::Read);
        if let Ok(length) = file.and_then(|file| file.length()) {
            linked.set_end(linked.end().max(length));
        }
        match writer.roll(bytes, purpose) {
            Err(WriteFailure::Refused(_)) => Ok(false),
            rolled => rolled.map(|()| true),
        }
    }

    /// Gives a segment of a record log a name in the store, and lists it in the catalog.
    fn link(&self, writer: &LogWriter, source: &Segment) -> Result<Arc<Segment>, WriteFailure> {
        let state = &*self.state;
        let disk = &state.environment.disk;
        let map = source.map().map_err(WriteFailure::Refused)?;
        let record = SegmentRecord::linked(writer.context.take_segment_id(), source.nonce);
        let path = state.dir.join(names::segment(record.id, SegmentKind::Linked));
        disk.link(&source.path, &path).map_err(|e| WriteFailure::Refused(Error::io("link", &path, &e)))?;
        let listed = self.list_link(&path, &record, source.nonce);
        // After a partial failure, one copy of the catalog may list the file, so it must stay.
        if matches!(listed, Err(WriteFailure::Refused(_))) {
            discard(disk, &path);
        }
        listed.map(|()| Arc::new(Segment::mapped(&state.dir, &record, map)))
    }

    /// Makes a new link durable, and adds it to the catalog.
    fn list_link(&self, path: &Path, record: &SegmentRecord, nonce: Nonce) -> Result<(), WriteFailure> {
        let state = &*self.state;
        let disk = &*state.environment.disk;
        self.check_nonce(path, nonce)?;
        if !planted(Bug::NoDirectorySync) {
            uninterrupted(|| disk.sync_dir(&state.dir))
                .map_err(|e| WriteFailure::Fatal(Error::io("sync the directory", &state.dir, &e)))?;
        }
        state.log.feature_flags.enable(Feature::LinkedSegments, disk, &state.dir, &state.log.catalog)?;
        state.log.catalog.update(|catalog| catalog.add(record.clone()))
    }

    /// Refuses a file that has taken the name of the segment since it was shared.
    fn check_nonce(&self, path: &Path, nonce: Nonce) -> Result<(), WriteFailure> {
        let mut bytes = [0; segment_header::BYTES];
        let file = self.state.environment.disk.open(path, Access::Read);
        let read = file.and_then(|file| file.read_full_at(&mut bytes, 0));
        let read = read.map_err(|e| WriteFailure::Refused(Error::io("read", path, &e)))?;
        match SegmentHeader::decode(&bytes[..read]) {
            Some(header) if header.nonce == nonce => Ok(()),
            _ => Err(WriteFailure::Refused(Error::damaged(path, 0, "it is not the segment that was shared"))),
        }
    }
}
