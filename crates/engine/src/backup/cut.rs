//! Cuts the log of a continuous backup at the point of a restore.
//!
//! The backup has the base and all later frames, but none of the later compactions. One kind of frame relies on
//! a compaction: the removal of a range tombstone. So the cut notes these removals, and writes the tombstones again.
//!
//! Invariant: no frame is changed, so a segment keeps its contents under its nonce. The tombstones get a new segment.

use std::collections::BTreeSet;
use std::path::Path;

use super::report::RestorePoint;
use crate::env::{Access, Environment, File};
use crate::error::{Error, Result};
use crate::format::backup::{Start, length_of};
use crate::format::catalog::{Catalog, Sealed, SegmentRecord};
use crate::format::entry::{EntryHead, Place, Subject};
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
    start: Start,
    /// `None` keeps the whole log.
    point: Option<RestorePoint>,
    /// The state after the frames that stay.
    frame: FrameNumber,
    sequence: Sequence,
    time: Timestamp,
    is_reached: bool,
    /// The streams and linked segments to which the frames that stay refer.
    referenced: BTreeSet<SegmentId>,
    /// The keys of the range tombstones that the frames that stay remove.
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
    pub(super) fn needs(&self, segment: &SegmentRecord) -> bool {
        match segment.kind {
            SegmentKind::Log => !self.is_reached,
            SegmentKind::Compacted => true,
            SegmentKind::Stream | SegmentKind::Linked => {
                self.point.is_none()
                    || segment.id < self.start.next_segment
                    || self.referenced.contains(&segment.id)
            }
        }
    }

    /// Reads the copy of a log segment. If the point lies in it, shortens the file and the record.
    pub(super) fn read(&mut self, segment: &mut SegmentRecord) -> Result<()> {
        if segment.sealed.unwrap_or_default().last_frame <= self.start.frame {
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
    fn read_frames(&mut self, file: &dyn File, path: &Path, segment: &SegmentRecord) -> Result<Sealed> {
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
                if !matches!(frames.verify(offset, VerifyDepth::Keys).map_err(io)?, FrameStatus::Valid(_)) {
                    return Err(damaged());
                }
                frames.entries(offset, &header, &mut |head, _| self.note(head)).map_err(io)?;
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

    fn is_after_point(&self, next: &FrameHeader) -> bool {
        match self.point {
            None => false,
            Some(RestorePoint::Sequence(sequence)) => self.sequence >= sequence,
            Some(RestorePoint::Time(time)) => next.time > time,
        }
    }

    fn note(&mut self, head: &EntryHead<'_>) {
        match (head.place, head.subject) {
            (Place::External { segment, .. }, _) => {
                self.referenced.insert(segment);
            }
            (Place::Linked(place), _) => {
                self.referenced.insert(place.segment);
            }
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

    /// Writes a log segment with one frame, which has the removed range tombstones.
    fn write_ranges(&self, catalog: &Catalog) -> Result<SegmentRecord> {
        let id = catalog.next_segment;
        let kind = SegmentKind::Log;
        let number = catalog.last_frame.next();
        let path = self.dir.join(names::segment(id, kind));
        let mut nonce = [0; 16];
        self.environment.random.fill(&mut nonce).map_err(|e| Error::io("draw a nonce for", &path, &e))?;
        let last = catalog.of_kind(kind).next_back();
        let base = LogOffset(last.map_or(0, |last| last.base.0 + length_of(last)));
        let header =
            SegmentHeader { kind, id, nonce, store_id: self.identity.store_id, base, first_frame: number };
        let frame = FrameHeader {
            kind: FrameKind::Metadata,
            entries: 0,
            number,
            sequence: Sequence(0),
            time: catalog.time,
            durable_watermark: catalog.last_frame,
            body_length: 0,
            epoch: catalog.epoch,
            records_revisions: false,
        };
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
        Ok(SegmentRecord {
            id,
            kind,
            nonce,
            base,
            first_frame: number,
            sealed: Some(Sealed {
                length: frames.position(),
                last_frame: number,
                last_sequence: Sequence(0),
            }),
            payload_checksum: 0,
            payload_length: 0,
        })
    }
}
