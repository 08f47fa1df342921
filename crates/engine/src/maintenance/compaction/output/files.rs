//! Begins, extends and seals the files of an output.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{OpenSegment, Output};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::{Sealed, SegmentRecord};
use crate::format::segment_header::SegmentKind;
use crate::format::{dictionary, names, segment_header};
use crate::log::aligned_writer::AlignedWriter;
use crate::log::checkpoint::page_sums::PageSums;
use crate::log::create::{Lengths, SegmentPlan, create_segment, grow};
use crate::log::segment::Segment;
use crate::log::writer::{LogContext, WriteFailure};
use crate::numbers::{FrameNumber, Sequence};

impl Output<'_> {
    /// Writes the first or the last frame of a segment, if its values use a dictionary.
    pub(super) fn write_dictionary(&mut self) -> Result<()> {
        let (Some(encoder), Some(current)) = (self.encoder(), &self.current) else { return Ok(()) };
        let path = self.path(&current.new.record);
        let header = self.header(current.frame.next());
        let frame = dictionary::encode(header, encoder.dictionary(), current.new.record.nonce, current.end);
        let current = self.current.as_mut().expect("a segment has begun");
        let written = match &mut current.aligned {
            Some(aligned) => aligned.append(&*current.new.file, &frame),
            None => current.new.file.write_all_at(&frame, current.end),
        };
        current.new.record.payload_length = dictionary::RECORDED_LENGTH;
        current.frame = header.number;
        current.frame_starts.push(current.end);
        current.page_sums.append(current.end, &frame);
        current.end += dictionary::COPY_LENGTH;
        self.committer.state.counters.compaction_wrote(dictionary::COPY_LENGTH);
        written.map_err(|e| Error::io("write to", &path, &e))
    }

    /// Extends the current segment by `bytes` if necessary. Returns `false` if they need a new segment.
    pub(super) fn make_space(&mut self, bytes: u64) -> Result<bool> {
        let Some(current) = &mut self.current else { return Ok(true) };
        let new = &mut current.new;
        let end = current.end + bytes;
        if end <= new.capacity || end > new.map.length() {
            return Ok(end <= new.capacity);
        }
        let path = self.context.dir.join(names::segment(new.record.id, new.record.kind));
        let longer = || {
            let grown = grow(&*new.file, new.capacity, end, new.map.length());
            grown.map_err(|e| WriteFailure::Refused(Error::io("reserve space in", &path, &e)))
        };
        new.capacity = allocate(self.context, self.may_use_reserve, longer)?;
        Ok(true)
    }

    /// Begins a segment with space for at least `bytes`.
    ///
    /// On Windows a mapped file cannot grow, and on a tight disk it starts short. Each further file would need another
    /// dictionary. So a segment with a dictionary asks for all its space at once.
    pub(super) fn begin_at_full_length(&self, bytes: u64) -> Result<OpenSegment> {
        if self.encoder().is_none() || self.context.environment.disk.truncates_mapped_files() {
            return self.begin(bytes);
        }
        let full = (bytes + self.expected_bytes).min(self.segment_bytes);
        match self.begin(bytes.max(full)) {
            Err(error) if error.kind() == ErrorKind::DiskFull => self.begin(bytes),
            begun => begun,
        }
    }

    fn begin(&self, bytes: u64) -> Result<OpenSegment> {
        let id = self.context.take_segment_id();
        let lengths = Lengths::growing(bytes, self.segment_bytes);
        let plan = SegmentPlan {
            kind: SegmentKind::Compacted,
            id,
            base: self.base,
            first_frame: FrameNumber(1),
            lengths,
        };
        let state = &self.committer.state;
        let make = || {
            create_segment(&state.environment, &state.dir, state.log.identity.store_id, &plan)
                .map_err(WriteFailure::Refused)
        };
        let new = allocate(self.context, self.may_use_reserve, make)?;
        Ok(OpenSegment {
            new,
            aligned: self.stays_in_memory.then(|| AlignedWriter::new(segment_header::LENGTH)),
            end: segment_header::LENGTH,
            frame: FrameNumber(0),
            frame_starts: Vec::new(),
            page_sums: PageSums::default(),
            last_sequence: Sequence(0),
            streams: BTreeSet::new(),
            hiding_bytes: 0,
        })
    }

    /// Makes the current segment complete and durable.
    pub(super) fn seal(&mut self) -> Result<()> {
        self.write_dictionary()?;
        let Some(current) = &mut self.current else { return Ok(()) };
        let path =
            self.committer.state.dir.join(names::segment(current.new.record.id, current.new.record.kind));
        if let Some(aligned) = &mut current.aligned {
            aligned.flush(&*current.new.file).map_err(|e| Error::io("write to", &path, &e))?;
        }
        let io = |e| Error::io("sync", &path, &e);
        current.new.trim(current.end).map_err(io)?;
        current.new.file.sync_whole().map_err(io)?;
        let Some(current) = self.current.take() else {
            return Err(Error::new(ErrorKind::Io, "no segment to seal"));
        };
        let sealed =
            Sealed { length: current.end, last_frame: current.frame, last_sequence: current.last_sequence };
        let record = SegmentRecord { sealed: Some(sealed), ..current.new.record };
        let segment = Segment::mapped(&self.committer.state.dir, &record, current.new.map);
        for &stream in &current.streams {
            segment.refer(stream);
        }
        for &start in &current.frame_starts {
            segment.frame_starts().note(start);
        }
        *segment.page_sums() = current.page_sums;
        segment.count_hiding(current.hiding_bytes);
        segment.advise_random();
        if self.stays_in_memory {
            // The system evicts unmapped pages first, and the swap may be minutes away.
            segment.keep_in_memory();
        }
        self.base = segment.log_offset(current.end);
        self.streams.extend(current.streams);
        self.segments.push((record, Arc::new(segment)));
        Ok(())
    }
}

/// Runs `work`, which takes blocks for the output.
fn allocate<T>(
    context: &LogContext,
    may_use_reserve: bool,
    work: impl Fn() -> Result<T, WriteFailure>,
) -> Result<T> {
    let result = if may_use_reserve { context.reserve.run_compaction(|_| work()) } else { work() };
    result.map_err(WriteFailure::into_error)
}
