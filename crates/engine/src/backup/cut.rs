//! `Cut`: ends the log of a continuous backup at the point of a restore.
//!
//! A continuous backup has a full copy of the store at its *start*, and all later frames of the log. A
//! restore uses a `Cut` while it copies the segments into the new store:
//!
//! 1. For each log segment in order, it asks `needs`, copies the file and calls `read`. `read` follows the
//!    frames after the start, and truncates the file before the first frame that lies beyond the point.
//! 2. For each other segment it asks `needs`. A stream or linked segment from after the start is needed only
//!    if a remaining frame has a value in it.
//! 3. `finish` records the new end of the log in the catalog.
//!
//! The backup has none of the compactions after its start, and one kind of frame relies on them. A store
//! removes a range tombstone once compaction has dropped its keys. In the backup the keys would come back. So
//! `read` notes such removals, and `finish` writes the tombstones again.
//!
//! Invariant: no frame is changed or added in a copied segment. Its nonce thus still stands for the same
//! contents. The tombstones get a new segment.

use std::collections::BTreeSet;
use std::path::Path;

use super::report::RestorePoint;
use crate::env::{Access, Environment, File};
use crate::error::{Error, Result};
use crate::format::backup::{Start, length_of};
use crate::format::catalog::{Catalog, Sealed, SegmentDescription};
use crate::format::entry::{EntryHeader, Place, Subject};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::identity::Identity;
use crate::format::names;
use crate::format::range::RANGES;
use crate::format::segment_header::{self, SegmentHeader, SegmentKind};
use crate::log::frame_entry::FrameEntry;
use crate::log::frame_reader::{FileSource, FrameReader, FrameStatus, VerifyDepth};
use crate::log::frame_writer::FrameWriter;
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};

/// A cut that reads the log of the new store, segment by segment.
#[derive(Debug)]
pub(super) struct Cut<'a> {
    environment: &'a Environment,
    dir: &'a Path,
    identity: &'a Identity,
    /// The first state that the backup has. The frames up to this state always stay.
    start: Start,
    /// The state to restore. `None` keeps the whole log.
    point: Option<RestorePoint>,
    /// The last frame that was kept so far, and the sequence and the store time after that frame.
    frame: FrameNumber,
    sequence: Sequence,
    time: Timestamp,
    /// Whether a frame beyond the point was found, so that no further log is needed.
    is_reached: bool,
    /// The streams and linked segments in which the kept frames have values.
    referenced: BTreeSet<SegmentId>,
    /// The keys of the range tombstones that the kept frames remove.
    removed_ranges: BTreeSet<Vec<u8>>,
}

impl<'a> Cut<'a> {
    /// A cut of the store that is being restored in `dir`.
    pub(super) fn new(
        environment: &'a Environment,
        dir: &'a Path,
        identity: &'a Identity,
        start: Start,
        point: Option<RestorePoint>,
    ) -> Self {
        Self {
            environment,
            dir,
            identity,
            start,
            point,
            frame: start.frame,
            sequence: start.sequence,
            time: start.time,
            is_reached: false,
            referenced: BTreeSet::new(),
            removed_ranges: BTreeSet::new(),
        }
    }

    /// Whether the new store needs a segment. Ask for the log in its order, and then for the other segments.
    pub(super) fn needs(&self, segment: &SegmentDescription) -> bool {
        match segment.kind {
            SegmentKind::Log => !self.is_reached,
            SegmentKind::Compacted => true,
            SegmentKind::Stream | SegmentKind::Linked => {
                let keeps_whole_log = self.point.is_none();
                let existed_at_start = segment.id < self.start.next_segment;
                keeps_whole_log || existed_at_start || self.referenced.contains(&segment.id)
            }
        }
    }

    /// Reads the copy of a log segment. If the point lies in it, shortens the file and the description.
    pub(super) fn read(&mut self, segment: &mut SegmentDescription) -> Result<()> {
        let ends_by_start = segment.sealed.unwrap_or_default().last_frame <= self.start.frame;
        if ends_by_start {
            return Ok(());
        }
        let path = self.dir.join(names::segment(segment.id, segment.kind));
        let file =
            self.environment.disk.open(&path, Access::Write).map_err(|e| Error::io("open", &path, &e))?;
        let kept = self.read_frames(&*file, &path, segment)?;
        if self.is_reached {
            let shortened = file.set_length(kept.length).and_then(|()| file.sync_whole());
            shortened.map_err(|e| Error::io("write", &path, &e))?;
            segment.sealed = Some(kept);
        }
        Ok(())
    }

    /// Reads the frames up to the point of the restore. Returns the end of the frames that stay.
    fn read_frames(&mut self, file: &dyn File, path: &Path, segment: &SegmentDescription) -> Result<Sealed> {
        let io = |e| Error::io("read", path, &e);
        let mut frames = FrameReader {
            source: FileSource::new(file, None),
            kind: SegmentKind::Log,
            nonce: segment.nonce,
            alignment: self.identity.alignment.bytes(),
            end: length_of(segment),
        };
        let mut kept = Sealed {
            length: segment_header::LENGTH,
            last_frame: FrameNumber(segment.first_frame.0 - 1),
            last_sequence: Sequence(0),
        };
        while kept.length < frames.end {
            let offset = kept.length;
            let damaged = || Error::damaged(path, offset, "a frame in the backup is not what was written");
            let (header, _) = frames.header(offset).map_err(io)?.ok_or_else(damaged)?;
            if header.number > self.start.frame {
                if self.is_after_point(&header) {
                    self.is_reached = true;
                    break;
                }
                let status = frames.verify(offset, VerifyDepth::Keys).map_err(io)?;
                if !matches!(status, FrameStatus::Valid(_)) {
                    return Err(damaged());
                }
                frames
                    .entries(offset, &header, &mut |entry_header, _| self.note_entry(entry_header))
                    .map_err(io)?;
                self.frame = header.number;
                self.sequence = self.sequence.max(header.sequence);
                self.time = self.time.max(header.time);
            }
            kept.length += header.frame_length();
            kept.last_frame = header.number;
            kept.last_sequence = kept.last_sequence.max(header.sequence);
        }
        Ok(kept)
    }

    /// Whether the frame `next`, which follows the kept frames, lies beyond the point of the restore.
    fn is_after_point(&self, next: &FrameHeader) -> bool {
        match self.point {
            None => false,
            // The log ends right after the requested commit, so the kept frames decide, and not `next`.
            Some(RestorePoint::Sequence(sequence)) => self.sequence >= sequence,
            Some(RestorePoint::Time(time)) => next.time > time,
        }
    }

    /// Notes the segment that has the value of a kept entry, or the range tombstone that the entry removes.
    fn note_entry(&mut self, entry_header: &EntryHeader<'_>) {
        match (entry_header.place, entry_header.subject) {
            (Place::External { segment, .. }, _) => {
                self.referenced.insert(segment);
            }
            (Place::Linked(place), _) => {
                self.referenced.insert(place.segment);
            }
            // A range tombstone is a system entry, and an entry without a value deletes its key.
            (Place::None, Subject::System(key)) if key.starts_with(RANGES) => {
                self.removed_ranges.insert(key.to_vec());
            }
            _ => {}
        }
    }

    /// Completes the catalog of the new store, which lists the needed segments.
    pub(super) fn finish(self, catalog: &mut Catalog) -> Result<()> {
        if self.point.is_some() {
            catalog.last_frame = self.frame;
            catalog.last_sequence = self.sequence;
            catalog.time = self.time;
        }
        if !self.removed_ranges.is_empty() {
            let segment = self.write_ranges(catalog)?;
            catalog.last_frame = segment.first_frame;
            catalog.add(segment);
        }
        catalog.durable_watermark = catalog.last_frame;
        Ok(())
    }

    /// Writes a new log segment with one metadata frame, which puts the removed range tombstones again.
    /// Returns the description of that segment.
    fn write_ranges(&self, catalog: &Catalog) -> Result<SegmentDescription> {
        let id = catalog.next_segment;
        let kind = SegmentKind::Log;
        let frame_number = catalog.last_frame.next();
        let path = self.dir.join(names::segment(id, kind));
        let mut nonce = [0; 16];
        self.environment.random.fill(&mut nonce).map_err(|e| Error::io("draw a nonce for", &path, &e))?;
        // The new segment begins at the log offset at which the last log segment ends.
        let last_log = catalog.of_kind(kind).next_back();
        let base = LogOffset(last_log.map_or(0, |log| log.base.0 + length_of(log)));
        let store_id = self.identity.store_id;
        let header = SegmentHeader { kind, id, nonce, store_id, base, first_frame: frame_number };
        // The frame is no commit, so it has no sequence. The writer fills in `entries` and `body_length`.
        let frame = FrameHeader {
            kind: FrameKind::Metadata,
            entries: 0,
            number: frame_number,
            sequence: Sequence(0),
            time: catalog.time,
            durable_watermark: catalog.last_frame,
            body_length: 0,
            epoch: catalog.epoch,
            records_revisions: false,
        };
        // The key of a range tombstone says everything, so its value is empty.
        let entries = self
            .removed_ranges
            .iter()
            .map(|key| FrameEntry { subject: Subject::System(key), ..FrameEntry::plain(&[], &[]) });
        let mut frames = FrameWriter::new(nonce, self.identity.alignment.bytes(), segment_header::LENGTH);
        frames.frame(frame, entries, |_| ());
        let write = || {
            let file = self.environment.disk.open(&path, Access::CreateNew)?;
            file.write_all_at(&header.encode(), 0)?;
            frames.write_to(&*file)?;
            file.sync_whole()
        };
        write().map_err(|e| Error::io("write", &path, &e))?;
        Ok(SegmentDescription {
            id,
            kind,
            nonce,
            base,
            first_frame: frame_number,
            sealed: Some(Sealed {
                length: frames.position(),
                last_frame: frame_number,
                last_sequence: Sequence(0),
            }),
            payload_checksum: 0,
            payload_length: 0,
        })
    }
}
