//! Lets entries refer to values in the segments of a record log, so that the store does not write them again.
//!
//! A record log has often written a long value before the store commits it. The batch then holds a
//! [`SharedValue`], which says where the value is. The group leader works in two steps:
//!
//! 1. [`Committer::reserve_and_link`] gives the file of that segment a second name in the store's directory,
//!    a hard link, and lists it in the catalog. The file is then a linked segment.
//! 2. [`Linking::entry`] encodes each value in the linked segment as a reference. Any other value is copied.
//!
//! An open store links each segment of the record log once at most. If a group brings a new one while the
//! active log segment has its link already, the log continues in a new segment. A *refusal* of the link
//! (`WriteFailure::Refused`) leaves the store as it was, so the group copies its values instead.
//!
//! The nonce in the header of the segment identifies the file under both names.
//!
//! Invariants:
//! - The link is durable, and in both copies of the catalog, before a frame refers to it.
//! - A log segment refers to one linked segment at most, and only the active log segment begins to refer to
//!   one. So the two together are about as large as an ordinary segment, and compaction removes them
//!   together.
//! - Copying is always possible. Space is reserved as for a copy, and a refused link fails no commit.

use std::path::Path;
use std::sync::Arc;

use super::committer::Committer;
use super::item::{Item, ItemValue};
use crate::compression::Compression;
use crate::env::{Access, uninterrupted};
use crate::error::Error;
use crate::format::catalog::SegmentDescription;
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
    /// The active log segment, which gets the entries.
    log: Arc<Segment>,
    /// The linked segment of `log`, which has the values.
    linked: Arc<Segment>,
}

impl Linking {
    /// The entry of an item that is about to be written. If the linked segment contains the value, the entry
    /// refers to it, and both segments note how far the linked one is in use.
    pub(super) fn entry<'i>(&self, item: &'i Item<'_>, revision: Option<KeyRevision>) -> FrameEntry<'i> {
        let entry = item.entry_with(revision);
        let Some(value) = shared_value_of(item).filter(|value| self.contains(value)) else { return entry };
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

    /// Whether readers find the value in the linked segment. The value must be in the same file, and within
    /// the store's map of it. The file may have grown beyond the map that an open of the store has made.
    fn contains(&self, value: &SharedValue) -> bool {
        let end = u64::from(value.start) + value.bytes.len() as u64;
        value.segment.nonce == self.linked.nonce
            && self.linked.kept_map().is_some_and(|map| end <= map.length())
    }
}

/// The value of an item, if a record log has written it already.
fn shared_value_of<'i>(item: &'i Item<'_>) -> Option<&'i SharedValue> {
    if let ItemValue::Shared(value) = item.value { Some(value) } else { None }
}

impl Committer {
    /// Reserves `bytes` of log for a group, and tries to link the segment that holds the last shared value of
    /// its `items`. Returns `None` if the group must copy all its values.
    pub(super) fn reserve_and_link<'i>(
        &self,
        writer: &mut LogWriter,
        items: impl DoubleEndedIterator<Item = &'i Item<'i>>,
        bytes: u64,
        purpose: WritePurpose,
    ) -> Result<Option<Linking>, WriteFailure> {
        let state = &*self.state;
        // The bytes stay as the record log wrote them: uncompressed, and aligned to only 8 bytes.
        let can_link =
            state.log.identity.alignment == Alignment::Compact && state.compression == Compression::None;
        let last_shared = match items.rev().find_map(shared_value_of) {
            Some(value) if can_link => value,
            _ => {
                writer.reserve(bytes, purpose)?;
                return Ok(None);
            }
        };
        // The store tries to link each segment only once. A second link would count the values of the first
        // link as garbage.
        let nonce = last_shared.segment.nonce;
        let was_tried = writer.link_attempts.contains(&nonce);
        let should_link = if was_tried { false } else { self.roll_if_linked(writer, bytes, purpose)? };
        // The reservation may begin a new log segment, so the active segment is known only afterwards.
        writer.reserve(bytes, purpose)?;
        let log = Arc::clone(&writer.active.segment);
        if should_link {
            writer.link_attempts.insert(nonce);
            self.try_link(writer, &log, &last_shared.segment)?;
        }
        // The link may be that of an earlier group, even to another file. `Linking::contains` checks each
        // value.
        Ok(log.linked().cloned().map(|linked| Linking { log, linked }))
    }

    /// Makes `source` the linked segment of the log segment `log`. A refusal is only recorded as a background
    /// error, because the group can copy its values.
    fn try_link(&self, writer: &LogWriter, log: &Segment, source: &Segment) -> Result<(), WriteFailure> {
        let state = &*self.state;
        match self.link(writer, source) {
            Ok(linked) => {
                // The reference comes first, so that compaction never considers the segment unused.
                log.refer(linked.id);
                log.adopt(&linked);
                state.log.segments.change([linked], &[]);
                state.background_errors.record(LINKING, Ok(()));
            }
            Err(WriteFailure::Refused(error)) => state.background_errors.record::<()>(LINKING, Err(error)),
            Err(fatal) => return Err(fatal),
        }
        Ok(())
    }

    /// Begins a new log segment if the active one has a linked segment already. Returns whether the active
    /// segment can take a link afterwards, which is `false` if the new segment was refused.
    fn roll_if_linked(
        &self,
        writer: &mut LogWriter,
        bytes: u64,
        purpose: WritePurpose,
    ) -> Result<bool, WriteFailure> {
        let Some(linked) = writer.active.segment.linked().cloned() else { return Ok(true) };
        // The bytes after the last linked value are garbage in this store, so the segment gets the length of
        // its file. If that length is unreadable, compaction only comes a little later.
        let file = self.state.environment.disk.open(&linked.path, Access::Read);
        if let Ok(length) = file.and_then(|file| file.length()) {
            linked.set_end(linked.end().max(length));
        }
        match writer.roll(bytes, purpose) {
            Ok(()) => Ok(true),
            Err(WriteFailure::Refused(_)) => Ok(false),
            Err(fatal) => Err(fatal),
        }
    }

    /// Gives a segment of a record log a name in the store, and lists it in the catalog.
    fn link(&self, writer: &LogWriter, source: &Segment) -> Result<Arc<Segment>, WriteFailure> {
        let state = &*self.state;
        let disk = &state.environment.disk;
        let map = source.map().map_err(WriteFailure::Refused)?;
        let description = SegmentDescription::linked(writer.context.take_segment_id(), source.nonce);
        let path = state.dir.join(names::segment(description.id, SegmentKind::Linked));
        disk.link(&source.path, &path).map_err(|e| WriteFailure::Refused(Error::io("link", &path, &e)))?;
        let listing = self.list_link(&path, &description, source.nonce);
        // Only a refusal leaves the catalog unchanged. After a fatal failure, one copy of the catalog may
        // list the file, so the file must stay.
        if matches!(listing, Err(WriteFailure::Refused(_))) {
            discard(disk, &path);
        }
        listing.map(|()| Arc::new(Segment::mapped(&state.dir, &description, map)))
    }

    /// Makes a new link durable, and adds it to the catalog.
    fn list_link(
        &self,
        path: &Path,
        description: &SegmentDescription,
        nonce: Nonce,
    ) -> Result<(), WriteFailure> {
        let state = &*self.state;
        let disk = &*state.environment.disk;
        self.check_nonce(path, nonce)?;
        if !planted(Bug::NoDirectorySync) {
            uninterrupted(|| disk.sync_dir(&state.dir))
                .map_err(|e| WriteFailure::Fatal(Error::io("sync the directory", &state.dir, &e)))?;
        }
        state.log.feature_flags.enable(Feature::LinkedSegments, disk, &state.dir, &state.log.catalog)?;
        state.log.catalog.update(|catalog| catalog.add(description.clone()))
    }

    /// Refuses the link at `path` unless it leads to the segment with this nonce. Another file may have taken
    /// the name in the record log since the value was shared.
    fn check_nonce(&self, path: &Path, nonce: Nonce) -> Result<(), WriteFailure> {
        let mut bytes = [0; segment_header::BYTES];
        let file = self.state.environment.disk.open(path, Access::Read);
        let read_bytes = file
            .and_then(|file| file.read_full_at(&mut bytes, 0))
            .map_err(|e| WriteFailure::Refused(Error::io("read", path, &e)))?;
        match SegmentHeader::decode(&bytes[..read_bytes]) {
            Some(header) if header.nonce == nonce => Ok(()),
            _ => Err(WriteFailure::Refused(Error::damaged(path, 0, "it is not the segment that was shared"))),
        }
    }
}
