//! Reads and verifies the frames of a segment. The bytes come from a [`Source`]: a memory map, or a file with
//! a buffer and an optional rate limit.
//!
//! Invariant: a visitor sees an entry only after its frame was verified. Every length is compared with the
//! end of the segment before it is used for a read or an allocation.

mod dictionary;

use std::fmt::Debug;
use std::io;

use super::segment::Segment;
use crate::env::{File, StoreMap};
use crate::format::bytes::{leading_zeros, length_u64};
use crate::format::checksum::{BufferedHasher, Nonce, finish_salted};
use crate::format::dictionary::Placement;
use crate::format::entry::{EntryFault, EntryHead, Layout, Place, Plain, Subject};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::segment_header::SegmentKind;
use crate::format::{CHUNK_BYTES, UNIT, frame};
use crate::numbers::{FrameNumber, Sequence};

/// The length of the body of a frame that contains a number.
pub(crate) const NUMBER_BODY: u64 = 8;

/// Bytes by offset.
pub(crate) trait Source {
    /// Returns `length` bytes from `offset`, or fewer at the end.
    fn slice(&mut self, offset: u64, length: u64) -> io::Result<&[u8]>;
}

/// The first `end` bytes of a map.
#[derive(Debug)]
pub(crate) struct MapSource<'a> {
    pub(crate) map: &'a StoreMap,
    pub(crate) end: u64,
}

impl Source for MapSource<'_> {
    #[inline]
    fn slice(&mut self, offset: u64, length: u64) -> io::Result<&[u8]> {
        let length = length.min(self.end.saturating_sub(offset));
        Ok(self.map.slice(offset, length).unwrap_or_default())
    }
}

/// A rate limiter that runs before every read of a file. It can delay or stop the scan.
pub(crate) trait ReadThrottle: Debug {
    /// Waits until about this many bytes may be read.
    fn admit(&self, bytes: u64) -> io::Result<()>;
    /// The least number of bytes to read at once.
    fn piece_bytes(&self) -> u64;
}

/// A throttle that never waits.
#[derive(Debug)]
struct Unthrottled;

impl ReadThrottle for Unthrottled {
    fn admit(&self, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    /// More than a scan requests at a time.
    fn piece_bytes(&self) -> u64 {
        1 << 20
    }
}

/// A file with a read buffer.
#[derive(Debug)]
pub(crate) struct FileSource<'a> {
    file: &'a dyn File,
    throttle: &'a dyn ReadThrottle,
    buffer: Vec<u8>,
    /// The offset of the buffer in the file.
    start: u64,
}

impl<'a> FileSource<'a> {
    /// Reads a file through `throttle`, or without a limit if there is none.
    pub(crate) fn new(file: &'a dyn File, throttle: Option<&'a dyn ReadThrottle>) -> Self {
        Self { file, throttle: throttle.unwrap_or(&Unthrottled), buffer: Vec::new(), start: 0 }
    }
}

impl Source for FileSource<'_> {
    fn slice(&mut self, offset: u64, length: u64) -> io::Result<&[u8]> {
        let end = self.start + length_u64(self.buffer.len());
        if offset < self.start || offset + length > end {
            // At least the requested length, but not beyond the end of the file.
            let rest = self.file.length()?.saturating_sub(offset);
            let wanted = length.max(self.throttle.piece_bytes()).min(rest);
            self.throttle.admit(wanted)?;
            self.buffer.resize(usize::try_from(wanted).map_err(io::Error::other)?, 0);
            let read = self.file.read_full_at(&mut self.buffer, offset)?;
            self.buffer.truncate(read);
            self.start = offset;
        }
        let from = usize::try_from(offset - self.start).map_err(io::Error::other)?;
        let to =
            usize::try_from(length).map_err(io::Error::other)?.saturating_add(from).min(self.buffer.len());
        Ok(&self.buffer[from.min(to)..to])
    }
}

/// The result of verifying a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FrameStatus {
    /// There is no frame: the header fails its checksum.
    NoFrame,
    /// The header is valid, but the body (entry heads, keys, padding) is not.
    BadBody(FrameHeader),
    /// Header and body are valid, but the values of the entries at these offsets are not.
    BadPayloads(FrameHeader, Vec<u64>),
    /// Everything that was checked is valid.
    Valid(FrameHeader),
}

/// How much of a frame to verify.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VerifyDepth {
    /// Header, entry heads, keys and padding.
    Keys,
    /// Also the values.
    Payloads,
}

/// Reads the frames of one segment.
#[derive(Debug)]
pub(crate) struct FrameReader<S> {
    pub(crate) source: S,
    pub(crate) kind: SegmentKind,
    pub(crate) nonce: Nonce,
    pub(crate) alignment: u64,
    /// Nothing is read from this offset on.
    pub(crate) end: u64,
}

impl<'m> FrameReader<MapSource<'m>> {
    /// The frames of a segment up to `end`, read through its map.
    pub(crate) fn up_to(segment: &Segment, map: &'m StoreMap, alignment: u64, end: u64) -> Self {
        Self { source: MapSource { map, end }, kind: segment.kind, nonce: segment.nonce, alignment, end }
    }
}

impl<S: Source> FrameReader<S> {
    /// The header at `offset` and the checksum that it records for the body; `None` if the header is invalid.
    pub(crate) fn header(&mut self, offset: u64) -> io::Result<Option<(FrameHeader, u32)>> {
        if offset + frame::LENGTH > self.end {
            return Ok(None);
        }
        let nonce = self.nonce;
        let header = FrameHeader::decode(self.source.slice(offset, frame::LENGTH)?, nonce, offset);
        if header.is_none() && self.kind == SegmentKind::Compacted {
            return Ok(self.lost_dictionary_header(offset)?.map(|header| (header, 0)));
        }
        Ok(header)
    }

    /// Verifies the frame at `offset`.
    pub(crate) fn verify(&mut self, offset: u64, depth: VerifyDepth) -> io::Result<FrameStatus> {
        match self.header(offset)? {
            Some((header, body_checksum)) => self.verify_body(offset, header, body_checksum, depth, drop),
            None => Ok(FrameStatus::NoFrame),
        }
    }

    /// Verifies the keys of the frame at `offset`, and meanwhile passes the offset of each entry to `note_start`.
    pub(crate) fn verify_keys(
        &mut self,
        offset: u64,
        note_start: impl FnMut(u64),
    ) -> io::Result<FrameStatus> {
        let Some((header, body_checksum)) = self.header(offset)? else { return Ok(FrameStatus::NoFrame) };
        self.verify_body(offset, header, body_checksum, VerifyDepth::Keys, note_start)
    }

    /// Verifies the frame at `offset`, whose header is damaged, with a header that it reconstructs from the neighbours.
    ///
    /// `last_frame` and `last_sequence` are the state of the log before the frame, and `next` is the first valid header
    /// after it, at `end`. They determine the frame's number, and the checksum of the body is valid for that number only.
    pub(crate) fn verify_without_header(
        &mut self,
        offset: u64,
        (last_frame, last_sequence): (FrameNumber, Sequence),
        (end, next): &(u64, FrameHeader),
        depth: VerifyDepth,
    ) -> io::Result<FrameStatus> {
        let number = last_frame.next();
        let body = offset + frame::LENGTH;
        if next.number != number.next() || *end <= body {
            return Ok(FrameStatus::NoFrame);
        }
        let mut at = body;
        let mut entries = 0;
        let mut is_system = true;
        while at < *end {
            let Some((layout, _)) = self.entry(at, *end, None)? else { return Ok(FrameStatus::NoFrame) };
            let head = self.source.slice(at, layout.payload - at)?;
            let (head, _) = EntryHead::decode(head, at, self.alignment).map_err(|_| changed())?;
            is_system &= matches!(head.subject, Subject::System(_));
            at = layout.end;
            entries += 1;
        }
        let (kind, sequence) = match next.kind {
            FrameKind::Moved => (FrameKind::Moved, Sequence(0)),
            _ if is_system => (FrameKind::Metadata, Sequence(0)),
            _ => (FrameKind::Commit, last_sequence.next()),
        };
        let follows = match (kind, next.kind) {
            (FrameKind::Commit, FrameKind::Commit) => next.sequence == sequence.next(),
            (FrameKind::Metadata, FrameKind::Commit) => next.sequence == last_sequence.next(),
            _ => true,
        };
        let checksum = self.source.slice(offset + 4, 4)?;
        let checksum = checksum.try_into().map(u32::from_le_bytes).map_err(|_| changed())?;
        let body_length = *end - body;
        let header = FrameHeader {
            kind,
            entries,
            number,
            sequence,
            body_length,
            durable_watermark: FrameNumber(0),
            records_revisions: next.records_revisions && kind == FrameKind::Commit,
            ..*next
        };
        match self.verify_body(offset, header, checksum, depth, drop)? {
            FrameStatus::BadBody(_) => Ok(FrameStatus::NoFrame),
            _ if !follows => Ok(FrameStatus::NoFrame),
            status => Ok(status),
        }
    }

    /// Verifies a frame with a valid header.
    fn verify_body(
        &mut self,
        offset: u64,
        header: FrameHeader,
        body_checksum: u32,
        depth: VerifyDepth,
        mut note_start: impl FnMut(u64),
    ) -> io::Result<FrameStatus> {
        let body = offset + frame::LENGTH;
        if header.body_length > self.end - body {
            return Ok(FrameStatus::BadBody(header));
        }
        let mut hasher = BufferedHasher::new(header.salt(self.nonce, offset).hasher());
        let body_end = body + header.body_length;
        let mut payloads = Vec::new();
        let fits = match header.kind {
            kind if kind.has_entries() => {
                let mut at = body;
                let mut count = 0;
                loop {
                    if at == body_end {
                        break count == header.entries;
                    }
                    let Some((layout, checksum)) = self.entry(at, body_end, Some(&mut hasher))? else {
                        break false;
                    };
                    if depth == VerifyDepth::Payloads && layout.payload_length > 0 {
                        payloads.push((layout, checksum));
                    }
                    note_start(at);
                    count += 1;
                    at = layout.end;
                }
            }
            kind if kind.has_number() => {
                hasher.update(self.source.slice(body, header.body_length.min(NUMBER_BODY))?);
                header.body_length == NUMBER_BODY && header.entries == 0
            }
            FrameKind::Dictionary => {
                let fits = self.kind == SegmentKind::Compacted && Placement::of_frame(&header).is_some();
                return Ok(if fits { FrameStatus::Valid(header) } else { FrameStatus::BadBody(header) });
            }
            _ => header.body_length == 0 && header.entries == 0,
        };
        if !fits || finish_salted(hasher.finish()) != body_checksum {
            return Ok(FrameStatus::BadBody(header));
        }
        let mut bad = Vec::new();
        for (layout, checksum) in payloads {
            if self.payload_checksum(&layout)? != checksum {
                bad.push(layout.start);
            }
        }
        Ok(if bad.is_empty() { FrameStatus::Valid(header) } else { FrameStatus::BadPayloads(header, bad) })
    }

    /// The layout and value checksum of the entry at `at`; `None` if it does not end by `limit`. Feeds the
    /// bytes that the body checksum covers to `hasher`.
    #[cfg_attr(optimized, inline(always))]
    fn entry(
        &mut self,
        at: u64,
        limit: u64,
        hasher: Option<&mut BufferedHasher>,
    ) -> io::Result<Option<(Layout, u32)>> {
        let alignment = self.alignment;
        let fixed = self.source.slice(at, Plain::BYTES.min(limit - at))?;
        // Nearly every entry is plain, and this decodes it without its optional fields.
        let (layout, checksum) = if let Some(first) = Plain::decode_first(fixed, at, alignment) {
            (first.layout(at), first.checksum)
        } else {
            let Ok(head_length) = EntryHead::head_length_of(fixed) else { return Ok(None) };
            if head_length > limit - at {
                return Ok(None);
            }
            let Ok((head, layout)) = EntryHead::decode(self.source.slice(at, head_length)?, at, alignment)
            else {
                return Ok(None);
            };
            let checksum = match head.place {
                Place::Inline { checksum, .. } | Place::Compressed { checksum, .. } => checksum,
                Place::None | Place::External { .. } | Place::Linked(_) => 0,
            };
            (layout, checksum)
        };
        if layout.end > limit {
            return Ok(None);
        }
        if let Some(hasher) = hasher {
            hasher.update(self.source.slice(at, layout.payload - at)?);
            let behind = layout.payload + layout.payload_length;
            hasher.update(self.source.slice(behind, layout.end - behind)?);
        }
        Ok(Some((layout, checksum)))
    }

    /// Describes the damage in a body that [`FrameReader::verify`] found invalid.
    pub(crate) fn body_fault(&mut self, offset: u64, header: &FrameHeader) -> io::Result<&'static str> {
        const UNKNOWN: &str =
            "have flags that this program does not know: a newer Pentad wrote them, or they are damaged";
        const DAMAGED: &str = "fail their checksum";
        let mut at = offset + frame::LENGTH;
        let end = at.saturating_add(header.body_length).min(self.end);
        while at < end && header.kind.has_entries() {
            let fixed = self.source.slice(at, 12.min(end - at))?;
            if EntryHead::head_length_of(fixed) == Err(EntryFault::Unknown) {
                return Ok(UNKNOWN);
            }
            let Some((layout, _)) = self.entry(at, end, None)? else { break };
            at = layout.end;
        }
        Ok(DAMAGED)
    }

    fn payload_checksum(&mut self, layout: &Layout) -> io::Result<u32> {
        let mut hasher = crc32fast::Hasher::new();
        let mut at = layout.payload;
        let end = layout.payload + layout.payload_length;
        while at < end {
            let piece = CHUNK_BYTES.min(end - at);
            hasher.update(self.source.slice(at, piece)?);
            at += piece;
        }
        Ok(hasher.finalize())
    }

    /// Visits the entries of a frame that [`FrameReader::verify`] found valid, in order.
    pub(crate) fn entries(
        &mut self,
        offset: u64,
        header: &FrameHeader,
        visit: &mut dyn FnMut(&EntryHead<'_>, &Layout),
    ) -> io::Result<()> {
        let alignment = self.alignment;
        let mut at = offset + frame::LENGTH;
        for _ in 0..header.entries {
            let head_length = EntryHead::head_length_of(self.source.slice(at, 12)?).map_err(|_| changed())?;
            let bytes = self.source.slice(at, head_length)?;
            let (head, layout) = EntryHead::decode(bytes, at, alignment).map_err(|_| changed())?;
            visit(&head, &layout);
            at = layout.end;
        }
        Ok(())
    }

    /// The number in the body of the frame at `offset`. The frame must be valid, and of a kind that has a number.
    pub(crate) fn number(&mut self, offset: u64) -> io::Result<u64> {
        let bytes = self.source.slice(offset + frame::LENGTH, NUMBER_BODY)?;
        bytes.try_into().map(u64::from_le_bytes).map_err(|_| changed())
    }

    /// The first valid header at or after `offset`.
    pub(crate) fn find_header(&mut self, mut offset: u64) -> io::Result<Option<(u64, FrameHeader)>> {
        while offset + frame::LENGTH <= self.end {
            // The ninth byte of a frame is its kind and never 0. So this skips most of an unwritten tail at
            // once, and the rest by testing one byte in eight.
            let window = self.source.slice(offset, CHUNK_BYTES.min(self.end - offset))?;
            let zeros = (leading_zeros(window) as u64 / UNIT).saturating_sub(1);
            if zeros > 0 {
                offset += zeros * UNIT;
                continue;
            }
            let kinds = window.iter().skip(8).step_by(8);
            let skipped = kinds.take_while(|&&kind| kind == 0).count() as u64 * UNIT;
            if skipped > 0 {
                offset += skipped;
                continue;
            }
            if let Some((header, _)) = self.header(offset)? {
                return Ok(Some((offset, header)));
            }
            offset += UNIT;
        }
        Ok(None)
    }
}

fn changed() -> io::Error {
    io::Error::other("the bytes changed after they were verified")
}
