//! Reads segments with `pread` and verifies every acknowledged byte, for `verify` and for the scrub. These
//! callers decide which segments to read, how fast, and when to stop.
//!
//! For each segment in the catalog, the verifier checks that the file exists, has the right header and is
//! long enough. A log segment must also continue the previous one. The rest depends on the kind of the
//! segment:
//!
//! | segment | check |
//! | --- | --- |
//! | sealed: its description has its end | each frame: checksums, order, and references to other segments |
//! | active: the end of the log | the same, but it may end with a torn write (`active.rs`) |
//! | stream: one long value | the checksum of each chunk, and of the whole value |
//! | linked: values in a file of a record log | each value, when an entry refers to it (`linked.rs`) |
//!
//! A frame is *acknowledged* if it is known to have been written completely, so that a fault in it is damage
//! and no torn write.
//!
//! Damage does not end the work. The verifier adds it to the report, and goes on with the next readable
//! frame.
//!
//! Invariant: the verifier changes nothing, and all damage that it finds is in the report or in the error.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use pentad_core::reports::{Damage, VerifyReport};

use super::segment::{StreamChunks, end_damage, frame_damage, header_damage, key_of, order_damage};
use crate::env::{Access, Disk, File};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::{Catalog, Sealed, SegmentDescription};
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

/// Stands for a sequence that is not known. Commits are numbered from 1.
const UNKNOWN_SEQUENCE: Sequence = Sequence(0);

/// The store that a verifier reads.
#[derive(Debug)]
pub(super) struct VerifyInput<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) dir: &'a Path,
    pub(super) store_id: [u8; 16],
    /// The alignment of values in this store, in bytes.
    pub(super) alignment: u64,
    pub(super) catalog: Catalog,
    /// For an open store: the offset in each segment up to which its frames are visible to readers. `None`
    /// for a store without a writer.
    pub(super) published: Option<HashMap<SegmentId, u64>>,
    /// Delays or stops every read.
    pub(super) throttle: Option<&'a dyn ReadThrottle>,
}

/// Verifies segments and collects the report.
pub(super) struct Verifier<'a> {
    input: VerifyInput<'a>,
    progress: &'a mut OnProgress<'a>,
    /// The length of all files together, for the reports of progress.
    total_bytes: u64,
    /// The progress callback has stopped the work.
    stopped: bool,
    report: VerifyReport,
    /// The last commit that was read, or [`UNKNOWN_SEQUENCE`].
    last_sequence: Sequence,
    /// Whether a frame that is newer than the catalog was already reported.
    reported_stale_catalog: bool,
    /// The ids of the stream segments in the catalog.
    streams: BTreeSet<SegmentId>,
    /// The linked segment that was read last.
    linked: Option<linked::OpenSegment>,
}

/// How the verification goes on at a frame whose header is damaged.
enum AfterBadHeader {
    /// The header follows from the frames around it, so the frame could be verified.
    Reconstructed(FrameStatus),
    /// The bytes before `next_offset` are lost. A frame at that offset should follow `last_frame`.
    Skipped { next_offset: u64, last_frame: FrameNumber },
}

impl<'a> Verifier<'a> {
    pub(super) fn new(input: VerifyInput<'a>, progress: &'a mut OnProgress<'a>) -> Self {
        let streams = input.catalog.of_kind(SegmentKind::Stream).map(|description| description.id).collect();
        Self {
            input,
            progress,
            total_bytes: 0,
            stopped: false,
            report: VerifyReport::default(),
            last_sequence: UNKNOWN_SEQUENCE,
            reported_stale_catalog: false,
            streams,
            linked: None,
        }
    }

    /// Verifies all segments in the catalog.
    pub(super) fn run(mut self) -> Result<VerifyReport> {
        let descriptions = self.input.catalog.segments.clone();
        // Add up the lengths for the progress. The second loop reports a file that cannot be opened.
        for description in &descriptions {
            let path = self.path(description);
            if let Ok(file) = self.input.disk.open(&path, Access::Read) {
                self.total_bytes += file.length().map_err(|e| Error::io("read the length of", &path, &e))?;
            }
        }
        for description in &descriptions {
            self.verify_segment(description)?;
            if self.stopped {
                let text = format!("the verification of {} was stopped", self.input.dir.display());
                return Err(Error::new(ErrorKind::Cancelled, text));
            }
        }
        Ok(self.report)
    }

    pub(super) fn run_one(mut self, description: &SegmentDescription) -> Result<VerifyReport> {
        self.verify_segment(description)?;
        Ok(self.report)
    }

    fn path(&self, description: &SegmentDescription) -> PathBuf {
        self.input.dir.join(names::segment(description.id, description.kind))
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
        (self.last_sequence != UNKNOWN_SEQUENCE).then(|| self.last_sequence.next())
    }

    /// Counts `bytes` as read and reports the progress. The callback may stop the work.
    fn advance(&mut self, bytes: u64) {
        self.report.bytes = self.report.bytes.saturating_add(bytes);
        let done_bytes = self.report.bytes.min(self.total_bytes);
        let progress = Progress { done_bytes, total_bytes: self.total_bytes };
        if (self.progress)(progress).is_break() {
            self.stopped = true;
        }
    }

    fn verify_segment(&mut self, description: &SegmentDescription) -> Result<()> {
        let path = self.path(description);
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
        self.verify_header(description, &*file, &path)?;
        self.verify_continuity(description, &path);
        if self.stopped {
            return Ok(());
        }
        if let Some(sealed) = description.sealed
            && length < sealed.length
        {
            let what = format!("the file ends here; {} bytes were written", sealed.length);
            self.add_damage(&path, length, None, None, what);
            if description.kind == SegmentKind::Stream {
                // The recorded length of a stream is as doubtful as the actual one, so nothing more can be
                // checked.
                return Ok(());
            }
        }
        match (description.kind, description.sealed) {
            (SegmentKind::Stream, _) => self.verify_stream(description, &*file, &path),
            // The values in a linked segment are read with the entries that refer to them.
            (SegmentKind::Linked, _) => Ok(()),
            (_, Some(sealed)) => self.verify_sealed(description, &*file, &path, sealed.length.min(length)),
            (_, None) => self.verify_active(description, &*file, &path, length),
        }
    }

    /// Checks that a log segment begins where the previous log segment ends, and sets `last_sequence` to the
    /// commit before it. The catalog has both facts, even if the previous segment is unreadable or missing.
    fn verify_continuity(&mut self, description: &SegmentDescription, path: &Path) {
        if description.kind != SegmentKind::Log {
            return;
        }
        let logs = self.input.catalog.of_kind(SegmentKind::Log);
        // The ends of the earlier log segments, newest first.
        let earlier: Vec<Sealed> =
            logs.rev().filter(|log| log.id < description.id).filter_map(|log| log.sealed).collect();
        // A segment without commits records no last sequence, so the search goes further back.
        let last_sequence =
            earlier.iter().map(|sealed| sealed.last_sequence).find(|last| *last != UNKNOWN_SEQUENCE);
        self.last_sequence = last_sequence.unwrap_or(UNKNOWN_SEQUENCE);

        // The oldest log segment may begin with any frame.
        let Some(previous) = earlier.first() else { return };
        let last = previous.last_frame;
        if description.first_frame != last.next() {
            let what = format!(
                "begins with frame {}, and the segment before ends with frame {last}: a segment is missing",
                description.first_frame
            );
            self.add_damage(path, 0, self.next_sequence(), None, what);
            // The number of lost commits is unknown.
            self.last_sequence = UNKNOWN_SEQUENCE;
        }
    }

    fn verify_header(
        &mut self,
        description: &SegmentDescription,
        file: &dyn File,
        path: &Path,
    ) -> Result<()> {
        let mut bytes = [0; segment_header::BYTES];
        let count = file.read_full_at(&mut bytes, 0).map_err(|e| Error::io("read", path, &e))?;
        self.advance(length_u64(count));
        self.report.damage.extend(header_damage(path, description, self.input.store_id, &bytes[..count]));
        Ok(())
    }

    /// A throttled reader for the frames of a segment, up to offset `end`.
    fn frames<'f>(
        &self,
        description: &SegmentDescription,
        file: &'f dyn File,
        end: u64,
    ) -> FrameReader<FileSource<'f>>
    where
        'a: 'f,
    {
        let source = FileSource::new(file, self.input.throttle);
        FrameReader {
            source,
            kind: description.kind,
            nonce: description.nonce,
            alignment: self.input.alignment,
            end,
        }
    }

    /// Verifies a segment whose acknowledged frames are known to reach exactly to offset `end`: a sealed
    /// segment, or the active segment of an open store.
    fn verify_sealed(
        &mut self,
        description: &SegmentDescription,
        file: &dyn File,
        path: &Path,
        end: u64,
    ) -> Result<()> {
        let mut frames = self.frames(description, file, end);
        let offsets = segment_header::LENGTH..end;
        let last_frame =
            self.verify_acknowledged(description, &mut frames, path, offsets, frame_before(description))?;
        if self.stopped {
            return Ok(());
        }
        self.report.damage.extend(end_damage(path, end, description, last_frame));
        Ok(())
    }

    /// Verifies the frames in `offsets`, which were all acknowledged, so every bad frame is damage. The first
    /// frame should follow `last_frame`. Returns the number of the last frame.
    fn verify_acknowledged(
        &mut self,
        description: &SegmentDescription,
        frames: &mut FrameReader<FileSource<'_>>,
        path: &Path,
        offsets: Range<u64>,
        mut last_frame: FrameNumber,
    ) -> Result<FrameNumber> {
        let read_error = |e| Error::io("read", path, &e);
        let Range { start: mut offset, end } = offsets;
        while offset < end && !self.stopped {
            let mut status = frames.verify(offset, VerifyDepth::Payloads).map_err(read_error)?;
            if status == FrameStatus::NoFrame {
                let outcome = self.report_bad_header(description, frames, path, offset..end, last_frame);
                match outcome.map_err(read_error)? {
                    AfterBadHeader::Reconstructed(reconstructed) => status = reconstructed,
                    AfterBadHeader::Skipped { next_offset, last_frame: last_lost_frame } => {
                        offset = next_offset;
                        last_frame = last_lost_frame;
                        continue;
                    }
                }
            }
            let header = match &status {
                FrameStatus::Valid(header)
                | FrameStatus::BadPayloads(header, _)
                | FrameStatus::BadBody(header) => *header,
                FrameStatus::NoFrame => break,
            };
            self.report.damage.extend(order_damage(path, offset, &header, last_frame));
            last_frame = header.number;
            if header.kind == FrameKind::Commit {
                self.verify_sequence(&header, offset, path);
            }
            self.verify_frame(frames, &status, offset, path).map_err(read_error)?;
            offset += header.frame_length();
        }
        Ok(last_frame)
    }

    /// Reports the damaged header at the start of `offsets`, whose frame should follow `last_frame`. Tries to
    /// reconstruct that header from the frames around it. If that fails, skips to the next valid header, or
    /// else to the end of `offsets`.
    fn report_bad_header(
        &mut self,
        description: &SegmentDescription,
        frames: &mut FrameReader<FileSource<'_>>,
        path: &Path,
        offsets: Range<u64>,
        mut last_frame: FrameNumber,
    ) -> std::io::Result<AfterBadHeader> {
        let Range { start: offset, end } = offsets;
        let sequence = if description.kind == SegmentKind::Log { self.next_sequence() } else { None };
        // Frames start on multiples of `UNIT`.
        let next_frame = frames.find_header(offset + UNIT)?;
        if let Some(next_frame) = &next_frame {
            let log_before = (last_frame, self.last_sequence);
            let status =
                frames.verify_without_header(offset, log_before, next_frame, VerifyDepth::Payloads)?;
            if status != FrameStatus::NoFrame {
                let what = format!(
                    "the header of frame {} is damaged; its fields follow from the frames around it",
                    last_frame.next()
                );
                self.add_damage(path, offset, sequence, None, what);
                return Ok(AfterBadHeader::Reconstructed(status));
            }
        }

        let next_offset = next_frame.map_or(end, |(start, _header)| start);
        let lost_bytes = next_offset - offset;
        let what = format!("no frame can be read in these {lost_bytes} bytes");
        self.add_damage(path, offset, sequence, None, what);
        self.advance(lost_bytes);
        if let Some((_, next_header)) = next_frame {
            // The loss is reported already, so the next frame must not also count as out of order.
            last_frame = FrameNumber(next_header.number.0 - 1);
            // How many of the lost frames were commits is unknown.
            self.last_sequence = UNKNOWN_SEQUENCE;
        }
        Ok(AfterBadHeader::Skipped { next_offset, last_frame })
    }

    /// Checks that a commit follows the previous one.
    fn verify_sequence(&mut self, header: &FrameHeader, offset: u64, path: &Path) {
        let next = self.last_sequence.next();
        if self.last_sequence != UNKNOWN_SEQUENCE && header.sequence != next {
            let what = format!("found commit {}, expected commit {next}", header.sequence);
            self.add_damage(path, offset, Some(header.sequence), None, what);
        }
        self.last_sequence = header.sequence;
    }

    /// Reports the damage in the frame at `offset`, whose checksums gave this `status`. If its keys are
    /// valid, also counts the frame and checks its entries.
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
        if let Some((damage_offset, what)) = frames.dictionary_damage(header)? {
            self.add_damage(path, damage_offset, None, None, what);
        }
        let sequence = (header.kind == FrameKind::Commit).then_some(header.sequence);
        // An open for writing raises the epoch in the catalog before it writes a frame. So a frame of a later
        // epoch shows that the catalog is an outdated copy.
        let catalog_epoch = self.input.catalog.epoch;
        if header.epoch > catalog_epoch && !self.reported_stale_catalog {
            self.reported_stale_catalog = true;
            let what = format!(
                "frame {} is of epoch {}, and the catalog of epoch {catalog_epoch}: it is an older one",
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
        // Both lists have the offset and the key of an entry, and the place of its value.
        let mut missing_streams = Vec::new();
        let mut linked_values = Vec::new();
        // The report does not count the system entries that hold settings and receipts.
        let mut unlisted_entries = 0;
        if header.kind.has_entries() {
            let streams = &self.streams;
            frames.entries(offset, header, &mut |entry_header, layout| {
                if matches!(entry_header.subject, entry::Subject::System(key) if is_unlisted(key)) {
                    unlisted_entries += 1;
                }
                match entry_header.place {
                    Place::External { segment, .. } if !streams.contains(&segment) => {
                        missing_streams.push((layout.start, key_of(entry_header), segment));
                    }
                    Place::Linked(place) => linked_values.push((layout.start, key_of(entry_header), place)),
                    _ => {}
                }
            })?;
        }
        self.report.entries += u64::from(header.entries) - unlisted_entries;
        for (start, key, place) in linked_values {
            self.verify_linked_value(place, path, start, sequence, key)?;
        }
        for (start, key, segment) in missing_streams {
            let what = format!("the value's stream segment {:016x} is not in the catalog", segment.0);
            self.add_damage(path, start, sequence, key, what);
        }
        Ok(())
    }

    /// Verifies a stream segment. It holds a header, one value, and a table with the checksum of each chunk
    /// of that value.
    fn verify_stream(
        &mut self,
        description: &SegmentDescription,
        file: &dyn File,
        path: &Path,
    ) -> Result<()> {
        let read_error = |e| Error::io("read", path, &e);
        let mut source = FileSource::new(file, self.input.throttle);
        let mut chunks = StreamChunks::default();
        for chunk_number in 0..description.payload_length.div_ceil(CHUNK_BYTES) {
            let offset_in_value = chunk_number * CHUNK_BYTES;
            let length = CHUNK_BYTES.min(description.payload_length - offset_in_value);
            let bytes = source.slice(segment_header::LENGTH + offset_in_value, length).map_err(read_error)?;
            chunks.push(bytes);
            self.advance(length_u64(bytes.len()));
            if self.stopped {
                return Ok(());
            }
        }
        let table_offset = align_up(segment_header::LENGTH + description.payload_length, UNIT);
        let table = source.slice(table_offset, length_u64(chunks.table_bytes())).map_err(read_error)?;
        self.report.damage.extend(chunks.damage(path, description, table));
        Ok(())
    }
}

/// The number of the frame that the first frame of a segment follows.
fn frame_before(description: &SegmentDescription) -> FrameNumber {
    FrameNumber(description.first_frame.0.saturating_sub(1))
}

#[cfg(test)]
mod tests;
