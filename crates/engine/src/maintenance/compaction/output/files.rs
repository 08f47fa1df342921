//! Begins, extends and seals the segment files that a compaction writes.
//!
//! An `Output` writes one segment at a time, its `current` one:
//!
//! 1. `begin_at_full_length` creates the file, and `write_dictionary` writes the first copy of its
//!    compression dictionary, if it has one.
//! 2. Before each frame of entries, `make_space` allocates further blocks. So a full disk shows before the
//!    write.
//! 3. `seal` writes the second copy of the dictionary, truncates the unused end, and syncs the file. The
//!    segment then joins the finished ones.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{OpenSegment, Output};
use crate::error::{Error, ErrorKind, Result};
use crate::format::catalog::{Sealed, SegmentDescription};
use crate::format::segment_header::SegmentKind;
use crate::format::{dictionary, names, segment_header};
use crate::log::aligned_writer::AlignedWriter;
use crate::log::checkpoint::page_sums::PageSums;
use crate::log::create::{Lengths, SegmentPlan, create_segment, grow};
use crate::log::segment::Segment;
use crate::log::writer::{LogContext, WriteFailure};
use crate::numbers::{FrameNumber, Sequence};

impl Output<'_> {
    /// Appends a frame with a copy of the dictionary, as the first or the last frame of the current segment.
    /// Does nothing without a dictionary, or without a current segment.
    pub(super) fn write_dictionary(&mut self) -> Result<()> {
        let (Some(encoder), Some(current)) = (self.encoder(), &self.current) else { return Ok(()) };
        let path = self.path(&current.new.description);
        let header = self.header(current.frame.next());
        let frame =
            dictionary::encode(header, encoder.dictionary(), current.new.description.nonce, current.end);

        let current = self.current.as_mut().expect("a segment has begun");
        let written = match &mut current.aligned {
            Some(aligned) => aligned.append(&*current.new.file, &frame),
            None => current.new.file.write_all_at(&frame, current.end),
        };
        // This value tells readers that the segment has a copy of its dictionary at each end.
        current.new.description.payload_length = dictionary::RECORDED_LENGTH;
        current.frame = header.number;
        current.frame_starts.push(current.end);
        current.page_sums.append(current.end, &frame);
        current.end += dictionary::COPY_LENGTH;
        self.committer.state.counters.compaction_wrote(dictionary::COPY_LENGTH);
        written.map_err(|e| Error::io("write to", &path, &e))
    }

    /// Allocates blocks for `bytes` more in the current segment, if there is one. Returns `false` if the
    /// segment would exceed its greatest length, which is the length of its map.
    pub(super) fn make_space(&mut self, bytes: u64) -> Result<bool> {
        let Some(current) = &mut self.current else { return Ok(true) };
        let segment = &mut current.new;
        let end = current.end + bytes;
        if end <= segment.capacity {
            return Ok(true);
        }
        if end > segment.map.length() {
            return Ok(false);
        }
        let path = self.context.dir.join(names::segment(segment.description.id, segment.description.kind));
        let extend_file = || {
            let grown = grow(&*segment.file, segment.capacity, end, segment.map.length());
            grown.map_err(|e| WriteFailure::Refused(Error::io("reserve space in", &path, &e)))
        };
        segment.capacity = allocate(self.context, self.may_use_reserve, extend_file)?;
        Ok(true)
    }

    /// Begins a segment with space for at least `bytes`.
    ///
    /// On Windows a mapped file cannot grow, and on a tight disk it starts short. Each further file would
    /// need another dictionary. So there, a segment with a dictionary first asks for all its space at once.
    pub(super) fn begin_at_full_length(&self, bytes: u64) -> Result<OpenSegment> {
        // Only the Windows disk cannot truncate mapped files.
        if self.encoder().is_none() || self.context.environment.disk.truncates_mapped_files() {
            return self.begin(bytes);
        }
        let full_bytes = (bytes + self.expected_bytes).min(self.segment_bytes);
        match self.begin(bytes.max(full_bytes)) {
            Err(error) if error.kind() == ErrorKind::DiskFull => self.begin(bytes),
            result => result,
        }
    }

    /// Creates the file of a compacted segment with space for at least `bytes`.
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
        let create = || {
            create_segment(&state.environment, &state.dir, state.log.identity.store_id, &plan)
                .map_err(WriteFailure::Refused)
        };
        let new = allocate(self.context, self.may_use_reserve, create)?;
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

    /// Makes the current segment complete and durable, and adds it to the finished segments. Does nothing
    /// without a current segment.
    pub(super) fn seal(&mut self) -> Result<()> {
        self.write_dictionary()?;
        let Some(current) = &mut self.current else { return Ok(()) };
        let path = self
            .committer
            .state
            .dir
            .join(names::segment(current.new.description.id, current.new.description.kind));
        if let Some(aligned) = &mut current.aligned {
            aligned.flush(&*current.new.file).map_err(|e| Error::io("write to", &path, &e))?;
        }
        let io = |e| Error::io("sync", &path, &e);
        current.new.trim(current.end).map_err(io)?;
        current.new.file.sync_whole().map_err(io)?;
        // Only a synced segment leaves `self.current`, so that `discard` finds the file after an error above.
        let Some(current) = self.current.take() else {
            return Err(Error::new(ErrorKind::Io, "no segment to seal"));
        };
        self.add_finished(current);
        Ok(())
    }

    /// Turns a synced file into a `Segment` that readers can use, and adds it to the finished segments.
    fn add_finished(&mut self, current: OpenSegment) {
        let sealed =
            Sealed { length: current.end, last_frame: current.frame, last_sequence: current.last_sequence };
        let description = SegmentDescription { sealed: Some(sealed), ..current.new.description };
        let segment = Segment::mapped(&self.committer.state.dir, &description, current.new.map);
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
            // The system evicts unmapped pages first, and the compaction may need minutes until it is done.
            segment.keep_in_memory();
        }
        self.base = segment.log_offset(current.end);
        self.streams.extend(current.streams);
        self.segments.push((description, Arc::new(segment)));
    }
}

/// Runs `work`, which takes disk blocks for the output. With `may_use_reserve`, a full disk makes the store
/// release blocks that it has kept for compactions, and repeat `work`.
fn allocate<T>(
    context: &LogContext,
    may_use_reserve: bool,
    work: impl Fn() -> Result<T, WriteFailure>,
) -> Result<T> {
    let result = if may_use_reserve { context.reserve.run_compaction(|_| work()) } else { work() };
    result.map_err(WriteFailure::into_error)
}
