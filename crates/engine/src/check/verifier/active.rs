//! Verifies the active segment, whose end the catalog does not record.
//!
//! The rule is that of recovery: the highest durable watermark in any valid header decides. A bad frame at or below
//! that watermark is damage, and one above it begins the torn tail.

use std::io;
use std::path::Path;

use super::Verifier;
use crate::check::report::TornTail;
use crate::env::File;
use crate::error::{Error, Result};
use crate::format::bytes::length_u64;
use crate::format::catalog::SegmentRecord;
use crate::format::frame::FrameKind;
use crate::format::{CHUNK_BYTES, UNIT, segment_header};
use crate::log::frame_reader::{FileSource, FrameReader, FrameStatus, Source as _, VerifyDepth};
use crate::numbers::FrameNumber;

/// The frames that a first pass over the active segment has found.
struct Survey {
    /// The consecutive frames with valid keys from the beginning of the segment, with their offsets.
    consecutive: Vec<(u64, FrameStatus)>,
    /// The valid headers after the consecutive frames.
    later: Vec<LaterFrame>,
    /// The end of the last frame of either list.
    end: u64,
    /// The highest durable watermark in the catalog and in all these headers.
    durable_watermark: FrameNumber,
}

struct LaterFrame {
    number: FrameNumber,
    end: u64,
}

impl Survey {
    /// Reads a segment whose first frame follows the frame `number`. `durable_watermark` is that of the catalog.
    fn of(
        frames: &mut FrameReader<FileSource<'_>>,
        mut number: FrameNumber,
        mut durable_watermark: FrameNumber,
    ) -> io::Result<Self> {
        let mut epoch = 0;
        let mut consecutive = Vec::new();
        let mut end = segment_header::LENGTH;
        loop {
            let status = frames.verify(end, VerifyDepth::Payloads)?;
            let (FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _)) = status else { break };
            if header.number != number.next() || header.epoch < epoch {
                break;
            }
            number = header.number;
            epoch = header.epoch;
            durable_watermark = durable_watermark.max(header.durable_watermark);
            consecutive.push((end, status));
            end += header.frame_length();
        }
        let mut search_from = end;
        let mut later = Vec::new();
        while let Some((at, header)) = frames.find_header(search_from)? {
            durable_watermark = durable_watermark.max(header.durable_watermark);
            end = (at + header.frame_length()).min(frames.end);
            later.push(LaterFrame { number: header.number, end });
            search_from = at + UNIT;
        }
        Ok(Self { consecutive, later, end, durable_watermark })
    }
}

impl Verifier<'_> {
    /// Reads the active segment: acknowledged frames, and possibly an unfinished write.
    pub(super) fn verify_active(
        &mut self,
        record: &SegmentRecord,
        file: &dyn File,
        path: &Path,
        length: u64,
    ) -> Result<()> {
        let io = |e| Error::io("read", path, &e);
        if let Some(published) = &self.input.published {
            let end = published.get(&record.id).copied().unwrap_or(segment_header::LENGTH);
            return self.verify_sealed(record, file, path, end);
        }
        let mut frames = self.frames(record, file, length);
        let mut last = FrameNumber(record.first_frame.0.saturating_sub(1));
        let survey = Survey::of(&mut frames, last, self.input.catalog.durable_watermark).map_err(io)?;
        let durable_watermark = survey.durable_watermark;
        let mut end = segment_header::LENGTH;
        for (at, status) in survey.consecutive {
            let (FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _)) = &status else {
                continue;
            };
            if header.number > durable_watermark && matches!(status, FrameStatus::BadPayloads(..)) {
                break;
            }
            if header.kind == FrameKind::Commit {
                self.verify_sequence(header, at, path);
            }
            last = header.number;
            end = at + header.frame_length();
            self.verify_frame(&mut frames, &status, at, path).map_err(io)?;
            if self.stopped {
                return Ok(());
            }
        }
        if last < durable_watermark {
            // Acknowledged frames after the damage are read as well.
            let acknowledged = survey.later.iter().filter(|frame| frame.number <= durable_watermark);
            let acknowledged_end = acknowledged.map(|frame| frame.end).fold(end, u64::max);
            let last = self.verify_acknowledged(record, &mut frames, path, end..acknowledged_end, last)?;
            if last < durable_watermark && !self.stopped {
                let what = format!(
                    "frame {} was acknowledged and cannot be read, nor any of the {} after it",
                    last.next(),
                    durable_watermark.0 - last.0 - 1
                );
                self.add_damage(path, acknowledged_end, self.next_sequence(), None, what);
            }
            return Ok(());
        }
        let used = used_end(&mut frames, survey.end.max(end)).map_err(io)?;
        if used > end {
            self.report.torn_tail =
                Some(TornTail { file: path.to_path_buf(), offset: end, bytes: used - end });
        }
        Ok(())
    }
}

/// The end of the last non-zero byte, but at least `from`.
fn used_end(frames: &mut FrameReader<FileSource<'_>>, from: u64) -> io::Result<u64> {
    let mut at = frames.end;
    while at > from {
        let start = at.saturating_sub(CHUNK_BYTES).max(from);
        let window = frames.source.slice(start, at - start)?;
        if let Some(used) = window.iter().rposition(|&byte| byte != 0) {
            return Ok(start + length_u64(used) + 1);
        }
        at = start;
    }
    Ok(from)
}
