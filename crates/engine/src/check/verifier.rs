//! Reads segments with `pread` and verifies every acknowledged byte, for `verify` and for the scrub.
//!
//! The callers decide which segments to read, how fast, and when to stop.
//!
//! Invariant: the verifier changes nothing, and all damage that it finds is in the report or in the error.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::report::{Damage, VerifyReport};
use super::segment::{StreamChunks, end_damage, frame_damage, header_damage, key_of, order_damage};
use crate::env::{Access, Disk, File};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::{Catalog, Sealed, SegmentRecord};
use crate::format::entry::{self, Place};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{CHUNK_BYTES, UNIT, align_up, bytes::length_u64, names};
use crate::log::frame_reader::{FileSource, ReadThrottle, Source};
use crate::log::frame_reader::{FrameReader, FrameStatus, VerifyDepth};
use crate::numbers::{FrameNumber, SegmentId, Sequence};
use crate::progress::{OnProgress, Progress};
use crate::read::system_entries::is_unlisted;

mod active;
mod linked;

/// The store that a verifier reads.
#[derive(Debug)]
pub(super) struct VerifyInput<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) dir: &'a Path,
    pub(super) store_id: [u8; 16],
    pub(super) alignment: u64,
    pub(super) catalog: Catalog,
    /// For an open store: the published end of each segment.
    pub(super) published: Option<HashMap<SegmentId, u64>>,
    /// Delays or stops every read.
    pub(super) throttle: Option<&'a dyn ReadThrottle>,
}

/// Verifies segments and collects the report.
pub(super) struct Verifier<'a> {
    input: VerifyInput<'a>,
    progress: &'a mut OnProgress<'a>,
    total_bytes: u64,
    /// The progress callback has stopped the work.
    stopped: bool,
    report: VerifyReport,
    /// The last commit so far; 0 if unknown.
    last_sequence: Sequence,
    /// Whether a frame that is newer than the catalog was already reported.
    reported_stale_catalog: bool,
    streams: BTreeSet<SegmentId>,
    /// The linked segment that was read last.
    linked: Option<linked::OpenSegment>,
}

impl<'a> Verifier<'a> {
    pub(super) fn new(input: VerifyInput<'a>, progress: &'a mut OnProgress<'a>) -> Self {
        let streams = input.catalog.of_kind(SegmentKind::Stream).map(|record| record.id).collect();
        Self {
            input,
            progress,
            total_bytes: 0,
            stopped: false,
            report: VerifyReport::default(),
            last_sequence: Sequence(0),
            reported_stale_catalog: false,
            streams,
            linked: None,
        }
    }

    /// Verifies all segments in the catalog.
    pub(super) fn run(mut self) -> Result<VerifyReport> {
        let records = self.input.catalog.segments.clone();
        for record in &records {
            let path = self.path(record);
            if let Ok(file) = self.input.disk.open(&path, Access::Read) {
                self.total_bytes += file.length().map_err(|e| Error::io("read the length of", &path, &e))?;
            }
        }
        for record in &records {
            self.verify_segment(record)?;
            if self.stopped {
                let text = format!("the verification of {} was stopped", self.input.dir.display());
                return Err(Error::new(ErrorKind::Cancelled, text));
            }
        }
        Ok(self.report)
    }

    /// Verifies one segment.
    pub(super) fn run_one(mut self, record: &SegmentRecord) -> Result<VerifyReport> {
        self.verify_segment(record)?;
        Ok(self.report)
    }

    fn path(&self, record: &SegmentRecord) -> PathBuf {
        self.input.dir.join(names::segment(record.id, record.kind))
    }

    /// Adds a damaged place to the report.
    pub(super) fn add_damage(
        &mut self,
        file: &Path,
        offset: u64,
        sequence: Option<Sequence>,
        key: Option<Bytes>,
        what: impl Into<String>,
    ) {
        let file = file.to_path_buf();
        self.report.damage.push(Damage { file, offset, sequence, key, what: what.into() });
    }

    /// The commit that should come next, if that is known.
    fn next_sequence(&self) -> Option<Sequence> {
        (self.last_sequence.0 > 0).then(|| self.last_sequence.next())
    }

    fn advance(&mut self, bytes: u64) {
        self.report.bytes = self.report.bytes.saturating_add(bytes);
        let done_bytes = self.report.bytes.min(self.total_bytes);
        let progress = Progress { done_bytes, total_bytes: self.total_bytes };
        self.stopped |= (self.progress)(progress).is_break();
    }

    fn verify_segment(&mut self, record: &SegmentRecord) -> Result<()> {
        let path = self.path(record);
        self.report.segments += 1;
        let file = match self.input.disk.open(&path, Access::Read) {
            Ok(file) => file,
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {
                self.add_damage(&path, 0, None, None, "the file is missing");
                return Ok(());
            }
            Err(e) => return Err(Error::io("open", &path, &e)),
        };
        let length = file.length().map_err(|e| Error::io("read the length of", &path, &e))?;
        self.verify_header(record, &*file, &path)?;
        self.verify_continuity(record, &path);
        if self.stopped {
            return Ok(());
        }
        if let Some(sealed) = record.sealed
            && length < sealed.length
        {
            let what = format!("the file ends here; {} bytes were written", sealed.length);
            self.add_damage(&path, length, None, None, what);
            if record.kind == SegmentKind::Stream {
                // The recorded length of a stream is as doubtful as the actual one, so nothing more can be
                // checked.
                return Ok(());
            }
        }
        match (record.kind, record.sealed) {
            (SegmentKind::Stream, _) => self.verify_stream(record, &*file, &path),
            // The values in a linked segment are read with the entries that refer to them.
            (SegmentKind::Linked, _) => Ok(()),
            (_, Some(sealed)) => self.verify_sealed(record, &*file, &path, sealed.length.min(length)),
            (_, None) => self.verify_active(record, &*file, &path, length),
        }
    }

    /// Checks that a log segment begins where the previous one ends. The catalog knows that end even if the
    /// segment is unreadable or missing.
    fn verify_continuity(&mut self, record: &SegmentRecord, path: &Path) {
        if record.kind != SegmentKind::Log {
            return;
        }
        let logs = self.input.catalog.of_kind(SegmentKind::Log);
        let before: Vec<Sealed> =
            logs.rev().filter(|log| log.id < record.id).filter_map(|log| log.sealed).collect();
        let last_frame = before.first().map(|sealed| sealed.last_frame);
        // A segment without commits has no last sequence.
        let last_sequence = before.iter().map(|sealed| sealed.last_sequence).find(|last| last.0 > 0);
        self.last_sequence = last_sequence.unwrap_or_default();
        if let Some(last) = last_frame.filter(|last| record.first_frame != last.next()) {
            let what = format!(
                "begins with frame {}, and the segment before ends with frame {last}: a segment is missing",
                record.first_frame
            );
            self.add_damage(path, 0, self.next_sequence(), None, what);
            // The number of lost commits is unknown.
            self.last_sequence = Sequence(0);
        }
    }

    fn verify_header(&mut self, record: &SegmentRecord, file: &dyn File, path: &Path) -> Result<()> {
        let mut bytes = [0; segment_header::BYTES];
        let read = file.read_full_at(&mut bytes, 0).map_err(|e| Error::io("read", path, &e))?;
        self.advance(length_u64(read));
        self.report.damage.extend(header_damage(path, record, self.input.store_id, &bytes[..read]));
        Ok(())
    }

    fn frames<'f>(&self, record: &SegmentRecord, file: &'f dyn File, end: u64) -> FrameReader<FileSource<'f>>
    where
        'a: 'f,
    {
        let source = FileSource::new(file, self.input.throttle);
        FrameReader { source, kind: record.kind, nonce: record.nonce, alignment: self.input.alignment, end }
    }

    /// Reads all frames up to `end`, which were acknowledged.
    fn verify_sealed(
        &mut self,
        record: &SegmentRecord,
        file: &dyn File,
        path: &Path,
        end: u64,
    ) -> Result<()> {
        let mut frames = self.frames(record, file, end);
        let first = FrameNumber(record.first_frame.0.saturating_sub(1));
        let number =
            self.verify_acknowledged(record, &mut frames, path, segment_header::LENGTH..end, first)?;
        if self.stopped {
            return Ok(());
        }
        self.report.damage.extend(end_damage(path, end, record, number));
        Ok(())
    }

    /// Verifies the acknowledged frames in `offsets`, which follow the frame `number`. Returns the number of the last one.
    fn verify_acknowledged(
        &mut self,
        record: &SegmentRecord,
        frames: &mut FrameReader<FileSource<'_>>,
        path: &Path,
        offsets: Range<u64>,
        mut number: FrameNumber,
    ) -> Result<FrameNumber> {
        let io = |e| Error::io("read", path, &e);
        let Range { start: mut offset, end } = offsets;
        while offset < end && !self.stopped {
            let mut status = frames.verify(offset, VerifyDepth::Payloads).map_err(io)?;
            if status == FrameStatus::NoFrame {
                // Try to reconstruct the header from the frames around it. If that fails, go on at the next valid header.
                let found = frames.find_header(offset + UNIT).map_err(io)?;
                if let Some(next) = &found {
                    let last = (number, self.last_sequence);
                    status = frames
                        .verify_without_header(offset, last, next, VerifyDepth::Payloads)
                        .map_err(io)?;
                }
                let next = found.map_or(end, |(at, _)| at);
                let sequence = if record.kind == SegmentKind::Log { self.next_sequence() } else { None };
                let what = match status {
                    FrameStatus::NoFrame => format!("no frame can be read in these {} bytes", next - offset),
                    _ => format!(
                        "the header of frame {} is damaged; its fields follow from the frames around it",
                        number.next()
                    ),
                };
                self.add_damage(path, offset, sequence, None, what);
                if status == FrameStatus::NoFrame {
                    self.advance(next - offset);
                    if let Some((_, header)) = found {
                        number = FrameNumber(header.number.0 - 1);
                        // How many of the lost frames were commits is unknown.
                        self.last_sequence = Sequence(0);
                    }
                    offset = next;
                    continue;
                }
            }
            let (FrameStatus::Valid(header)
            | FrameStatus::BadPayloads(header, _)
            | FrameStatus::BadBody(header)) = &status
            else {
                break;
            };
            let header = *header;
            self.report.damage.extend(order_damage(path, offset, &header, number));
            number = header.number;
            if header.kind == FrameKind::Commit {
                self.verify_sequence(&header, offset, path);
            }
            self.verify_frame(frames, &status, offset, path).map_err(io)?;
            offset += header.frame_length();
        }
        Ok(number)
    }

    /// Checks that a commit follows the previous one.
    fn verify_sequence(&mut self, header: &FrameHeader, offset: u64, path: &Path) {
        let next = self.last_sequence.next();
        if self.last_sequence.0 > 0 && header.sequence != next {
            let what = format!("found commit {}, expected commit {next}", header.sequence);
            self.add_damage(path, offset, Some(header.sequence), None, what);
        }
        self.last_sequence = header.sequence;
    }

    /// Counts a frame and reports its damage.
    fn verify_frame(
        &mut self,
        frames: &mut FrameReader<FileSource<'_>>,
        status: &FrameStatus,
        offset: u64,
        path: &Path,
    ) -> std::io::Result<()> {
        self.report.damage.extend(frame_damage(path, frames, offset, status)?);
        let header = match status {
            FrameStatus::NoFrame => return Ok(()),
            FrameStatus::BadBody(header) => {
                self.advance(header.frame_length());
                return Ok(());
            }
            FrameStatus::BadPayloads(header, _) | FrameStatus::Valid(header) => header,
        };
        if let Some((offset, what)) = frames.dictionary_damage(header)? {
            self.add_damage(path, offset, None, None, what);
        }
        let sequence = (header.kind == FrameKind::Commit).then_some(header.sequence);
        let known = self.input.catalog.epoch;
        if header.epoch > known && !self.reported_stale_catalog {
            self.reported_stale_catalog = true;
            let what = format!(
                "frame {} is of epoch {}, and the catalog of epoch {known}: it is an older one",
                header.number, header.epoch
            );
            self.add_damage(path, offset, sequence, None, what);
        }
        self.report.frames += 1;
        self.verify_entries(frames, header, offset, path, sequence)?;
        self.advance(header.frame_length());
        Ok(())
    }

    /// Counts the entries of a frame with valid keys, and checks their references to values in other segments.
    fn verify_entries(
        &mut self,
        frames: &mut FrameReader<FileSource<'_>>,
        header: &FrameHeader,
        offset: u64,
        path: &Path,
        sequence: Option<Sequence>,
    ) -> std::io::Result<()> {
        let mut missing_streams = Vec::new();
        let mut linked_values = Vec::new();
        let mut settings = 0;
        if header.kind.has_entries() {
            let streams = &self.streams;
            frames.entries(offset, header, &mut |head, layout| {
                if matches!(head.subject, entry::Subject::System(key) if is_unlisted(key)) {
                    settings += 1;
                }
                match head.place {
                    Place::External { segment, .. } if !streams.contains(&segment) => {
                        missing_streams.push((layout.start, key_of(head), segment));
                    }
                    Place::Linked(place) => linked_values.push((layout.start, key_of(head), place)),
                    _ => {}
                }
            })?;
        }
        self.report.entries += u64::from(header.entries) - settings;
        for (start, key, place) in linked_values {
            self.verify_linked_value(place, path, start, sequence, key)?;
        }
        for (start, key, segment) in missing_streams {
            let what = format!("the value's stream segment {:016x} is not in the catalog", segment.0);
            self.add_damage(path, start, sequence, key, what);
        }
        Ok(())
    }

    fn verify_stream(&mut self, record: &SegmentRecord, file: &dyn File, path: &Path) -> Result<()> {
        let io = |e| Error::io("read", path, &e);
        let mut source = FileSource::new(file, self.input.throttle);
        let mut chunks = StreamChunks::default();
        for number in 0..record.payload_length.div_ceil(CHUNK_BYTES) {
            let at = number * CHUNK_BYTES;
            let length = CHUNK_BYTES.min(record.payload_length - at);
            let bytes = source.slice(segment_header::LENGTH + at, length).map_err(io)?;
            chunks.push(bytes);
            self.advance(length_u64(bytes.len()));
            if self.stopped {
                return Ok(());
            }
        }
        let table_at = align_up(segment_header::LENGTH + record.payload_length, UNIT);
        let table = source.slice(table_at, length_u64(chunks.table_bytes())).map_err(io)?;
        self.report.damage.extend(chunks.damage(path, record, table));
        Ok(())
    }
}

#[cfg(test)]
mod tests;
