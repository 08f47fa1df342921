//! Verifies the active segment, the last segment of the log. The catalog does not record its end, and after a
//! crash it may end with an unfinished write, the *torn tail*.
//!
//! An open store knows the end itself. For any other store, the verifier applies the rule of recovery. The
//! catalog and each frame header carry a durable watermark. The highest watermark decides. A bad frame at or
//! below it is damage, and a bad frame above it begins the torn tail. So the segment is read twice:
//!
//! 1. A [`Survey`] finds the frames and the highest watermark.
//! 2. The verifier checks the consecutive frames from the beginning. If they end below the watermark, it
//!    reports damage. Otherwise it reports any bytes after them as the torn tail.

use std::io;
use std::path::Path;

use pentad_core::reports::TornTail;

use super::{Verifier, frame_before};
use crate::env::File;
use crate::error::{Error, Result};
use crate::format::bytes::length_u64;
use crate::format::catalog::SegmentDescription;
use crate::format::frame::FrameKind;
use crate::format::{CHUNK_BYTES, UNIT, segment_header};
use crate::log::frame_reader::{FileSource, FrameReader, FrameStatus, Source as _, VerifyDepth};
use crate::numbers::FrameNumber;

/// The frames that a first pass over the active segment has found.
struct Survey {
    /// The consecutive frames with valid keys from the beginning of the segment, with their offsets.
    consecutive: Vec<(u64, FrameStatus)>,
    /// The frames with a valid header that come after the consecutive frames.
    later: Vec<FrameEnd>,
    /// The end of the last frame of either list.
    end: u64,
    /// The highest durable watermark in the catalog and in all these headers.
    durable_watermark: FrameNumber,
}

/// The number of a frame, and the offset at which it ends.
#[derive(Clone, Copy)]
struct FrameEnd {
    number: FrameNumber,
    end: u64,
}

impl Survey {
    /// Reads a segment whose first frame follows `last_frame`. `durable_watermark` is the watermark in the
    /// catalog.
    fn of(
        frames: &mut FrameReader<FileSource<'_>>,
        mut last_frame: FrameNumber,
        mut durable_watermark: FrameNumber,
    ) -> io::Result<Self> {
        let mut epoch = 0;
        let mut consecutive = Vec::new();
        let mut end = segment_header::LENGTH;
        loop {
            let status = frames.verify(end, VerifyDepth::Payloads)?;
            let (FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _)) = status else { break };
            // The epoch grows at each open for writing, so it never falls along the log.
            let continues_log = header.number == last_frame.next() && header.epoch >= epoch;
            if !continues_log {
                break;
            }
            last_frame = header.number;
            epoch = header.epoch;
            durable_watermark = durable_watermark.max(header.durable_watermark);
            consecutive.push((end, status));
            end += header.frame_length();
        }

        // A header after a bad frame may prove with its watermark that the bad frame was durable.
        let mut search_from = end;
        let mut later = Vec::new();
        while let Some((offset, header)) = frames.find_header(search_from)? {
            durable_watermark = durable_watermark.max(header.durable_watermark);
            end = (offset + header.frame_length()).min(frames.end);
            later.push(FrameEnd { number: header.number, end });
            search_from = offset + UNIT;
        }
        Ok(Self { consecutive, later, end, durable_watermark })
    }
}

impl Verifier<'_> {
    /// Verifies the active segment, whose file has `length` bytes.
    pub(super) fn verify_active(
        &mut self,
        description: &SegmentDescription,
        file: &dyn File,
        path: &Path,
        length: u64,
    ) -> Result<()> {
        if let Some(published) = &self.input.published {
            // The store is open, so every frame before its published end is complete.
            let end = published.get(&description.id).copied().unwrap_or(segment_header::LENGTH);
            return self.verify_sealed(description, file, path, end);
        }

        let read_error = |e| Error::io("read", path, &e);
        let mut frames = self.frames(description, file, length);
        let catalog_watermark = self.input.catalog.durable_watermark;
        let survey =
            Survey::of(&mut frames, frame_before(description), catalog_watermark).map_err(read_error)?;
        let last = self.verify_consecutive(description, &mut frames, path, &survey).map_err(read_error)?;
        if self.stopped {
            return Ok(());
        }
        if last.number < survey.durable_watermark {
            return self.verify_up_to_watermark(description, &mut frames, path, &survey, last);
        }

        // All durable frames are there. Any further bytes belong to an unfinished write.
        let written_end = used_end(&mut frames, survey.end.max(last.end)).map_err(read_error)?;
        if written_end > last.end {
            self.report.torn_tail =
                Some(TornTail { file: path.to_path_buf(), offset: last.end, bytes: written_end - last.end });
        }
        Ok(())
    }

    /// Verifies the consecutive frames of the survey, up to the first torn frame. Returns the last frame that
    /// it has verified, or else the position before the first frame.
    fn verify_consecutive(
        &mut self,
        description: &SegmentDescription,
        frames: &mut FrameReader<FileSource<'_>>,
        path: &Path,
        survey: &Survey,
    ) -> io::Result<FrameEnd> {
        let mut last = FrameEnd { number: frame_before(description), end: segment_header::LENGTH };
        for (offset, status) in &survey.consecutive {
            let offset = *offset;
            let (FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _)) = status else {
                continue;
            };
            let is_torn =
                header.number > survey.durable_watermark && matches!(status, FrameStatus::BadPayloads(..));
            if is_torn {
                break;
            }
            if header.kind == FrameKind::Commit {
                self.verify_sequence(header, offset, path);
            }
            last = FrameEnd { number: header.number, end: offset + header.frame_length() };
            self.verify_frame(frames, status, offset, path)?;
            if self.stopped {
                break;
            }
        }
        Ok(last)
    }

    /// Continues after the consecutive frames, whose `last` one is below the watermark. Verifies the later
    /// frames up to the watermark, and reports the frames that are missing.
    fn verify_up_to_watermark(
        &mut self,
        description: &SegmentDescription,
        frames: &mut FrameReader<FileSource<'_>>,
        path: &Path,
        survey: &Survey,
        last: FrameEnd,
    ) -> Result<()> {
        let durable_watermark = survey.durable_watermark;
        let acknowledged = survey.later.iter().filter(|frame| frame.number <= durable_watermark);
        let acknowledged_end = acknowledged.map(|frame| frame.end).fold(last.end, u64::max);
        let offsets = last.end..acknowledged_end;
        let last_readable = self.verify_acknowledged(description, frames, path, offsets, last.number)?;
        if last_readable < durable_watermark && !self.stopped {
            let what = format!(
                "frame {} was acknowledged and cannot be read, nor any of the {} after it",
                last_readable.next(),
                durable_watermark.0 - last_readable.0 - 1
            );
            self.add_damage(path, acknowledged_end, self.next_sequence(), None, what);
        }
        Ok(())
    }
}

/// The offset after the last non-zero byte of the file, but at least `from`. The unwritten end of a segment
/// consists of zeros, so this searches backwards, window by window.
fn used_end(frames: &mut FrameReader<FileSource<'_>>, from: u64) -> io::Result<u64> {
    let mut window_end = frames.end;
    while window_end > from {
        let window_start = window_end.saturating_sub(CHUNK_BYTES).max(from);
        let window = frames.source.slice(window_start, window_end - window_start)?;
        if let Some(last_non_zero) = window.iter().rposition(|&byte| byte != 0) {
            return Ok(window_start + length_u64(last_non_zero) + 1);
        }
        window_end = window_start;
    }
    Ok(from)
}
