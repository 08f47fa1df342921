//! Reads and verifies the frames of a segment, for recovery, reads, checks and backups. The bytes come from a
//! [`Source`]: a memory map, or a file with a buffer and an optional rate limit.
//!
//! A frame is a header of 64 bytes and a body. Usually the body is a series of entries. Three kinds of
//! checksums protect a frame:
//!
//! | checksum | covers | status after a mismatch |
//! | --- | --- | --- |
//! | of the header | the header | [`FrameStatus::NoFrame`] |
//! | of the body, stored in the header | the body without the payloads | [`FrameStatus::BadBody`] |
//! | of a payload, stored in its header | one payload | [`FrameStatus::BadPayloads`] |
//!
//! The first two are salted with the segment's nonce and the frame's epoch, number and offset. So stale bytes
//! cannot pass for a frame.
//!
//! A caller first calls [`FrameReader::verify`], and then [`FrameReader::entries`] or [`FrameReader::number`]
//! for the contents. After damage, [`FrameReader::find_header`] finds the next frame.
//!
//! Other bodies are one number, nothing, or a *dictionary* for the compressed values of a compacted segment.
//! `verify` does not check the bytes of a dictionary; the submodule `dictionary` does. If only a header is
//! damaged, `FrameReader::verify_without_header` may reconstruct it from the frames around it.
//!
//! Invariants: the visitor of `entries` sees an entry only after its frame was verified. Only `verify_keys`
//! passes on offsets before that. Every length is compared with the end of the segment before it is used for
//! a read or an allocation.

mod dictionary;

use std::fmt::Debug;
use std::io;

use super::segment::Segment;
use crate::env::{File, StoreMap};
use crate::format::bytes::{leading_zeros, length_u64};
use crate::format::checksum::{BufferedHasher, Nonce, finish_salted};
use crate::format::dictionary::Placement;
use crate::format::entry::{EntryFault, EntryHeader, Fixed, Layout, Place, Plain, Subject};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::segment_header::SegmentKind;
use crate::format::{CHUNK_BYTES, UNIT, frame};
use crate::numbers::{FrameNumber, Sequence};

/// The length of a body that is one number, such as a retention watermark.
pub(crate) const NUMBER_BODY: u64 = 8;
/// The length of the part with which every entry begins. It determines the length of the header.
const ENTRY_FIXED_BYTES: u64 = 12;
/// The position of the body's checksum in a frame header.
const BODY_CHECKSUM_OFFSET: u64 = 4;
const CHECKSUM_BYTES: u64 = 4;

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

    /// A scan requests less at a time, so one read of the file serves many requests.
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

    /// Replaces the buffer by at least `length` bytes from `offset` on, or by all that the file has there.
    fn fill_buffer(&mut self, offset: u64, length: u64) -> io::Result<()> {
        let left_in_file = self.file.length()?.saturating_sub(offset);
        let read_length = length.max(self.throttle.piece_bytes()).min(left_in_file);
        self.throttle.admit(read_length)?;
        self.buffer.resize(usize::try_from(read_length).map_err(io::Error::other)?, 0);
        let filled = self.file.read_full_at(&mut self.buffer, offset)?;
        self.buffer.truncate(filled);
        self.start = offset;
        Ok(())
    }
}

impl Source for FileSource<'_> {
    fn slice(&mut self, offset: u64, length: u64) -> io::Result<&[u8]> {
        let buffer_end = self.start + length_u64(self.buffer.len());
        let is_buffered = offset >= self.start && offset + length <= buffer_end;
        if !is_buffered {
            self.fill_buffer(offset, length)?;
        }
        let from = usize::try_from(offset - self.start).map_err(io::Error::other)?;
        let length = usize::try_from(length).map_err(io::Error::other)?;
        // At the end of the file, the buffer has fewer bytes than were requested.
        let to = from.saturating_add(length).min(self.buffer.len());
        Ok(&self.buffer[from.min(to)..to])
    }
}

/// The result of verifying a frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FrameStatus {
    /// There is no frame: the header fails its checksum.
    NoFrame,
    /// The header is valid, but the body (entry headers, keys, padding) is not.
    BadBody(FrameHeader),
    /// Header and body are valid, but the values of the entries at these offsets are not.
    BadPayloads(FrameHeader, Vec<u64>),
    /// Everything that was checked is valid.
    Valid(FrameHeader),
}

/// How much of a frame to verify.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VerifyDepth {
    /// Header, entry headers, keys and padding.
    Keys,
    /// Also the values.
    Payloads,
}

/// The entries of a frame whose header is lost.
struct EntryCount {
    entries: u32,
    /// Whether all are system entries. Such a frame is metadata, and has no sequence.
    are_all_system: bool,
}

/// Reads the frames of one segment.
#[derive(Debug)]
pub(crate) struct FrameReader<S> {
    pub(crate) source: S,
    pub(crate) kind: SegmentKind,
    pub(crate) nonce: Nonce,
    /// The store aligns each payload to a multiple of this many bytes.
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
            // A compacted segment may have two copies of a dictionary, and one stands in for the header of
            // the other. `verify_body` ignores the body checksum of a dictionary, so 0 will do.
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

    /// Verifies the keys of the frame at `offset`, and meanwhile passes the offset of each entry to
    /// `note_start`. The caller must not trust these offsets unless the frame turns out to be valid.
    pub(crate) fn verify_keys(
        &mut self,
        offset: u64,
        note_start: impl FnMut(u64),
    ) -> io::Result<FrameStatus> {
        let Some((header, body_checksum)) = self.header(offset)? else { return Ok(FrameStatus::NoFrame) };
        self.verify_body(offset, header, body_checksum, VerifyDepth::Keys, note_start)
    }

    /// Verifies the frame at `offset`, whose header is damaged, with a header that it reconstructs from the
    /// neighbours. Returns [`FrameStatus::NoFrame`] if that fails.
    ///
    /// `last_frame` and `last_sequence` are the state of the log before the frame. `next` is the first valid
    /// header after the frame, and lies at `end`. The body checksum must have survived in the damaged header.
    /// Its salt includes the frame number, so a match confirms that number.
    pub(crate) fn verify_without_header(
        &mut self,
        offset: u64,
        (last_frame, last_sequence): (FrameNumber, Sequence),
        (end, next): &(u64, FrameHeader),
        depth: VerifyDepth,
    ) -> io::Result<FrameStatus> {
        let number = last_frame.next();
        let body = offset + frame::LENGTH;
        // Exactly one frame must be missing, and it must have a body.
        if next.number != number.next() || *end <= body {
            return Ok(FrameStatus::NoFrame);
        }
        let Some(EntryCount { entries, are_all_system }) = self.count_entries(body, *end)? else {
            return Ok(FrameStatus::NoFrame);
        };

        // No surviving checksum covers the kind and the sequence, so they are inferred, and compared with
        // `next`. Frames of moved entries occur only in compacted segments, which have no commits.
        let (kind, sequence) = if next.kind == FrameKind::Moved {
            (FrameKind::Moved, Sequence(0))
        } else if are_all_system {
            (FrameKind::Metadata, Sequence(0))
        } else {
            (FrameKind::Commit, last_sequence.next())
        };
        let next_sequence_fits = match (kind, next.kind) {
            (FrameKind::Commit, FrameKind::Commit) => next.sequence == sequence.next(),
            (FrameKind::Metadata, FrameKind::Commit) => next.sequence == last_sequence.next(),
            _ => true,
        };

        let checksum_bytes = self.source.slice(offset + BODY_CHECKSUM_OFFSET, CHECKSUM_BYTES)?;
        let checksum = checksum_bytes.try_into().map(u32::from_le_bytes).map_err(|_| bytes_changed())?;
        let body_length = *end - body;
        // The time and the epoch come from `next`.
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
            _ if !next_sequence_fits => Ok(FrameStatus::NoFrame),
            status => Ok(status),
        }
    }

    /// Counts the entries from `start` to `end`, without a verification; `None` unless entries fill exactly
    /// these bytes.
    fn count_entries(&mut self, start: u64, end: u64) -> io::Result<Option<EntryCount>> {
        let mut count = EntryCount { entries: 0, are_all_system: true };
        let mut at = start;
        while at < end {
            let Some((layout, _)) = self.entry(at, end, None)? else { return Ok(None) };
            let header_bytes = self.source.slice(at, layout.payload - at)?;
            let (entry_header, _) =
                EntryHeader::decode(header_bytes, at, self.alignment).map_err(|_| bytes_changed())?;
            count.are_all_system &= matches!(entry_header.subject, Subject::System(_));
            count.entries += 1;
            at = layout.end;
        }
        Ok(Some(count))
    }

    /// Verifies the body of the frame at `offset`, whose `header` is valid. Passes the offset of each entry
    /// to `note_start`, before the result is known.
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
        // The payloads and their checksums. They are verified last, because their positions come from the
        // body.
        let mut payloads = Vec::new();
        let body_fits_header = match header.kind {
            kind if kind.has_entries() => {
                let mut at = body;
                let mut count = 0;
                while at != body_end {
                    let Some((layout, checksum)) = self.entry(at, body_end, Some(&mut hasher))? else {
                        return Ok(FrameStatus::BadBody(header));
                    };
                    if depth == VerifyDepth::Payloads && layout.payload_length > 0 {
                        payloads.push((layout, checksum));
                    }
                    note_start(at);
                    count += 1;
                    at = layout.end;
                }
                count == header.entries
            }
            kind if kind.has_number() => {
                hasher.update(self.source.slice(body, header.body_length.min(NUMBER_BODY))?);
                header.body_length == NUMBER_BODY && header.entries == 0
            }
            FrameKind::Dictionary => {
                // No key depends on a dictionary, so its bytes are left to `dictionary_damage`.
                let fits = self.kind == SegmentKind::Compacted && Placement::of_frame(&header).is_some();
                return Ok(if fits { FrameStatus::Valid(header) } else { FrameStatus::BadBody(header) });
            }
            // A sync marker has no body.
            _ => header.body_length == 0 && header.entries == 0,
        };
        if !body_fits_header || finish_salted(hasher.finish()) != body_checksum {
            return Ok(FrameStatus::BadBody(header));
        }

        let mut bad_entries = Vec::new();
        for (layout, checksum) in payloads {
            if self.payload_checksum(&layout)? != checksum {
                bad_entries.push(layout.start);
            }
        }
        if bad_entries.is_empty() {
            Ok(FrameStatus::Valid(header))
        } else {
            Ok(FrameStatus::BadPayloads(header, bad_entries))
        }
    }

    /// The layout and the payload checksum of the entry at `at`; `None` if it is malformed, or does not end
    /// by `limit`. Feeds the bytes that the body checksum covers to `hasher`.
    #[cfg_attr(optimized, inline(always))]
    fn entry(
        &mut self,
        at: u64,
        limit: u64,
        hasher: Option<&mut BufferedHasher>,
    ) -> io::Result<Option<(Layout, u32)>> {
        let alignment = self.alignment;
        let fixed = self.source.slice(at, Plain::BYTES.min(limit - at))?;
        // Many entries have no flag at all, such as the first version of a key. `Plain` decodes such an entry
        // from its fixed part alone, faster than `EntryHeader` does.
        let (layout, checksum) = if let Some(plain) = Plain::decode_first(fixed, at, alignment) {
            (plain.layout(at), plain.checksum)
        } else {
            let Ok(header_length) = EntryHeader::header_length_of(fixed) else { return Ok(None) };
            if header_length > limit - at {
                return Ok(None);
            }
            let header_bytes = self.source.slice(at, header_length)?;
            let Ok((entry_header, layout)) = EntryHeader::decode(header_bytes, at, alignment) else {
                return Ok(None);
            };
            let checksum = match entry_header.place {
                Place::Inline { checksum, .. } | Place::Compressed { checksum, .. } => checksum,
                Place::None | Place::External { .. } | Place::Linked(_) => 0,
            };
            (layout, checksum)
        };
        if layout.end > limit {
            return Ok(None);
        }
        if let Some(hasher) = hasher {
            // The body checksum covers the bytes before and after the payload.
            hasher.update(self.source.slice(at, layout.payload - at)?);
            let payload_end = layout.payload + layout.payload_length;
            hasher.update(self.source.slice(payload_end, layout.end - payload_end)?);
        }
        Ok(Some((layout, checksum)))
    }

    /// Describes the damage in a body that [`FrameReader::verify`] found invalid. The text continues a
    /// sentence such as "the keys of frame 7 ...".
    pub(crate) fn body_fault(&mut self, offset: u64, header: &FrameHeader) -> io::Result<&'static str> {
        const UNKNOWN: &str =
            "have flags that this program does not know: a newer Pentad wrote them, or they are damaged";
        const DAMAGED: &str = "fail their checksum";
        let mut at = offset + frame::LENGTH;
        let end = at.saturating_add(header.body_length).min(self.end);
        while at < end && header.kind.has_entries() {
            let fixed = self.source.slice(at, ENTRY_FIXED_BYTES.min(end - at))?;
            if EntryHeader::header_length_of(fixed) == Err(EntryFault::Unknown) {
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
        visit: &mut dyn FnMut(&EntryHeader<'_>, &Layout),
    ) -> io::Result<()> {
        let mut at = offset + frame::LENGTH;
        for _ in 0..header.entries {
            let fixed =
                Fixed::decode(self.source.slice(at, ENTRY_FIXED_BYTES)?).map_err(|_| bytes_changed())?;
            at = match fixed.common() {
                Some(common) => self.visit_entry(at, common, visit)?,
                None => self.visit_entry(at, fixed, visit)?,
            };
        }
        Ok(())
    }

    /// Visits the entry at `at`, and returns its end.
    #[cfg_attr(optimized, inline(always))]
    fn visit_entry(
        &mut self,
        at: u64,
        fixed: Fixed,
        visit: &mut dyn FnMut(&EntryHeader<'_>, &Layout),
    ) -> io::Result<u64> {
        let bytes = self.source.slice(at, fixed.header_length())?;
        let (header, layout) =
            EntryHeader::decode_after(fixed, bytes, at, self.alignment).map_err(|_| bytes_changed())?;
        visit(&header, &layout);
        Ok(layout.end)
    }

    /// The number in the body of the frame at `offset`. The frame must be valid, and of a kind that has a
    /// number.
    pub(crate) fn number(&mut self, offset: u64) -> io::Result<u64> {
        let bytes = self.source.slice(offset + frame::LENGTH, NUMBER_BODY)?;
        bytes.try_into().map(u64::from_le_bytes).map_err(|_| bytes_changed())
    }

    /// The first valid header at or after `offset`.
    pub(crate) fn find_header(&mut self, mut offset: u64) -> io::Result<Option<(u64, FrameHeader)>> {
        while offset + frame::LENGTH <= self.end {
            // A frame starts on a multiple of 8 bytes. Its ninth byte is its kind, which is never 0.
            let window = self.source.slice(offset, CHUNK_BYTES.min(self.end - offset))?;

            // Skip a stretch of zeros at once, such as the unwritten end of a segment. A frame that starts in
            // any unit of the stretch but the last would have a zero as its kind.
            let zero_units = leading_zeros(window) as u64 / UNIT;
            if zero_units > 1 {
                offset += (zero_units - 1) * UNIT;
                continue;
            }

            // Skip the further positions whose kind would be 0, by testing one byte in eight.
            let kinds = window.iter().skip(8).step_by(8);
            let units_without_kind = kinds.take_while(|&&kind| kind == 0).count() as u64;
            if units_without_kind > 0 {
                offset += units_without_kind * UNIT;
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

fn bytes_changed() -> io::Error {
    io::Error::other("the bytes changed after they were verified")
}
