//! `SegmentCheck`: verifies the bytes of a segment in their order, as they are copied or read again.
//!
//! The caller passes pieces of any length to `feed`. The check buffers them until it has a whole *unit*,
//! verifies that unit by the same rules as the verification of a store, and drops it. The first unit is the
//! header of the segment. The further units depend on its kind:
//!
//! | kind of segment | units |
//! | --- | --- |
//! | log, compacted | frames; in a compacted segment, some have the two copies of a compression dictionary |
//! | stream | the chunks of one long value, then a trailer that ends with their checksums |
//! | linked | none; the bytes pass unchecked, because the checksums of the values are in the log |
//!
//! The check reads nothing itself, so it costs a bucket no request. It keeps at most one frame in memory.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use pentad_core::reports::Damage;

use crate::check::segment::{StreamChunks, end_damage, frame_damage, header_damage, key_of, order_damage};
use crate::error::{Error, Result};
use crate::format::CHUNK_BYTES;
use crate::format::backup::{Manifest, length_of};
use crate::format::bytes::length_u64;
use crate::format::catalog::SegmentDescription;
use crate::format::dictionary::{self, Placement, Position};
use crate::format::entry::{LinkedPlace, Place};
use crate::format::frame::{self, FrameHeader};
use crate::format::identity::Identity;
use crate::format::segment_header::{self, SegmentKind};
use crate::log::frame_reader::{FrameReader, Source, VerifyDepth};
use crate::numbers::FrameNumber;

/// Why a check did not pass.
#[derive(Debug)]
pub(super) enum CheckError {
    /// The bytes are wrong or lost.
    Damage(Box<Damage>),
    /// The bytes could not be read, and may be sound.
    Other(Error),
}

pub(super) type CheckResult<T = ()> = Result<T, CheckError>;

impl CheckError {
    pub(super) fn at(file: &Path, offset: u64, what: impl Into<String>) -> Self {
        Self::Damage(Box::new(Damage::at(file, offset, what)))
    }

    pub(super) fn of_value(file: &Path, offset: u64, key: Option<Bytes>) -> Self {
        Self::Damage(Box::new(Damage::of_value(file, offset, key)))
    }

    /// Converts this into the public error. An `impl From` would break programs: the compiler infers the
    /// error type of their closures from the absence of such a conversion.
    pub(super) fn into_error(self) -> Error {
        match self {
            Self::Damage(damage) => error_of(&damage),
            Self::Other(error) => error,
        }
    }

    /// Classifies a failed read: lost bytes are damage, and an outage is not.
    pub(super) fn of_read(file: &Path, offset: u64, error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::NotFound => Self::at(file, offset, "the file is missing"),
            io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof => {
                Self::at(file, offset, error.to_string())
            }
            _ => Self::Other(Error::io("read", file, error)),
        }
    }
}

impl From<Error> for CheckError {
    fn from(error: Error) -> Self {
        Self::Other(error)
    }
}

pub(super) fn error_of(damage: &Damage) -> Error {
    Error::damaged(&damage.file, damage.offset, &damage.what)
}

/// Splits the result of a check: `Ok` has the damage, if there is any, and `Err` is a failure to check.
pub(super) fn damage_in<T>(result: CheckResult<T>) -> Result<Option<Damage>> {
    match result {
        Ok(_) => Ok(None),
        Err(CheckError::Damage(damage)) => Ok(Some(*damage)),
        Err(CheckError::Other(error)) => Err(error),
    }
}

/// A value in a linked segment. Only its entry in the log has its checksum.
#[derive(Debug)]
pub(super) struct LinkedValue {
    pub(super) place: LinkedPlace,
    pub(super) key: Option<Bytes>,
}

#[derive(Debug)]
pub(super) struct SegmentCheck {
    pub(super) path: PathBuf,
    pub(super) segment: SegmentDescription,
    identity: Identity,
    /// All bytes before this offset are verified. The next unit begins here.
    verified: u64,
    /// The bytes after `verified` that were fed, but are not yet a whole unit.
    pending: Vec<u8>,
    /// The number that precedes that of the next frame. It is `None` before the first frame of a check that
    /// begins inside the segment.
    last_frame: Option<FrameNumber>,
    /// How many copies of the dictionary were found damaged so far.
    damaged_copies: usize,
    /// In a stream, the checksums of the chunks so far. They are compared with the trailer.
    chunks: StreamChunks,
    /// If set, collects the values that the entries have in linked segments.
    pub(super) linked_values: Option<Vec<LinkedValue>>,
}

impl SegmentCheck {
    /// A check of a segment of `manifest` from `start` on, which is 0 or the start of a frame.
    pub(super) fn new(
        manifest: &Manifest,
        segment: &SegmentDescription,
        path: PathBuf,
        start: u64,
    ) -> Result<Self> {
        let identity = Identity::decode(&manifest.catalog.identity).map_err(|_| {
            Error::newer_format(format!("{} belongs to a store of an unknown format", path.display()))
        })?;
        let frame_before_segment = FrameNumber(segment.first_frame.0.saturating_sub(1));
        Ok(Self {
            path,
            segment: segment.clone(),
            identity,
            verified: start,
            pending: Vec::new(),
            damaged_copies: 0,
            last_frame: if start == 0 { Some(frame_before_segment) } else { None },
            chunks: StreamChunks::default(),
            linked_values: None,
        })
    }

    /// The offset of the next byte.
    pub(super) fn position(&self) -> u64 {
        self.verified + length_u64(self.pending.len())
    }

    /// The bytes up to the end of the segment.
    pub(super) fn remaining_bytes(&self) -> u64 {
        length_of(&self.segment).saturating_sub(self.position())
    }

    /// Takes the next bytes. The segment is sound if the call with its last byte passes.
    pub(super) fn feed(&mut self, bytes: &[u8]) -> CheckResult {
        let mut pending = std::mem::take(&mut self.pending);
        pending.extend_from_slice(bytes);
        let mut used = 0;
        while used < pending.len() {
            let Some(length) = self.verify_next(&pending[used..])? else { break };
            used += length;
            self.verified += length_u64(length);
        }
        pending.drain(..used);
        self.pending = pending;
        if self.remaining_bytes() > 0 {
            return Ok(());
        }
        self.verify_end()
    }

    /// Checks that the segment ends after a whole unit, and with the last frame that the manifest names.
    fn verify_end(&self) -> CheckResult {
        if !self.pending.is_empty() {
            return Err(self.damage("the segment ends within a frame"));
        }
        if let Some(last) = self.last_frame
            && self.segment.kind.has_frames()
        {
            fail_at(end_damage(&self.path, self.verified, &self.segment, last))?;
        }
        Ok(())
    }

    /// Verifies the unit at the start of `bytes`. Returns its length, or `None` if `bytes` has only a part of
    /// it. The functions for each kind of unit return the same.
    fn verify_next(&mut self, bytes: &[u8]) -> CheckResult<Option<usize>> {
        match self.segment.kind {
            _ if self.verified == 0 => self.verify_header(bytes),
            SegmentKind::Log | SegmentKind::Compacted => self.verify_frame(bytes),
            SegmentKind::Stream => self.verify_stream(bytes),
            SegmentKind::Linked => Ok(Some(bytes.len())),
        }
    }

    fn verify_header(&self, bytes: &[u8]) -> CheckResult<Option<usize>> {
        let Some(bytes) = bytes.get(..segment_header::BYTES) else { return Ok(None) };
        fail_at(header_damage(&self.path, &self.segment, self.identity.store_id, bytes))?;
        Ok(Some(bytes.len()))
    }

    /// Verifies those `copies` of the dictionary that lie in this frame, and returns the length of the frame.
    /// One sound copy restores all values, so the check fails only if both are damaged.
    fn verify_dictionary(&mut self, frame: &[u8], copies: [Position; 2]) -> CheckResult<usize> {
        let copies_in_frame = copies.into_iter().filter(|copy| copy.frame == self.verified);
        for (copy, bytes) in copies_in_frame.zip(frame.chunks(dictionary::COPY_BYTES)) {
            if copy.decode(bytes, self.segment.nonce).is_none() {
                self.damaged_copies += 1;
            }
        }
        if self.damaged_copies == copies.len() {
            return Err(self.damage(dictionary::BOTH_ARE_DAMAGED));
        }
        self.last_frame = self.last_frame.map(FrameNumber::next);
        Ok(frame.len())
    }

    fn verify_frame(&mut self, bytes: &[u8]) -> CheckResult<Option<usize>> {
        if bytes.len() < frame::BYTES {
            return Ok(None);
        }
        let start = self.verified;
        // The frames of a dictionary are recognized by their offsets, so that a damaged header does not fail
        // the segment while the other copy is sound.
        if let Some(placement) = Placement::of_segment(&self.segment) {
            let copies = placement.copies(self.segment.sealed.unwrap_or_default().length);
            if copies.iter().any(|copy| copy.frame == start) {
                let Some(frame) = prefix(bytes, placement.frame_length()) else { return Ok(None) };
                return self.verify_dictionary(frame, copies).map(Some);
            }
        }
        let Some((header, _)) = FrameHeader::decode(bytes, self.segment.nonce, start) else {
            return Err(self.damage("the header of a frame fails its checksum"));
        };
        let Some(frame_bytes) = prefix(bytes, header.frame_length()) else { return Ok(None) };
        let previous_frame = self.last_frame.replace(header.number);
        if let Some(previous) = previous_frame {
            fail_at(order_damage(&self.path, start, &header, previous))?;
        }
        self.verify_entries(&header, frame_bytes)?;
        Ok(Some(frame_bytes.len()))
    }

    /// Verifies the keys and values of the next frame, which is `bytes`, and collects its linked values.
    fn verify_entries(&mut self, header: &FrameHeader, bytes: &[u8]) -> CheckResult {
        let start = self.verified;
        let mut frames = FrameReader {
            source: FrameBytes { start, bytes },
            kind: self.segment.kind,
            nonce: self.segment.nonce,
            alignment: self.identity.alignment.bytes(),
            end: start + header.frame_length(),
        };
        let io = |e| Error::io("read", &self.path, &e);
        let status = frames.verify(start, VerifyDepth::Payloads).map_err(io)?;
        fail_at(frame_damage(&self.path, &mut frames, start, &status).map_err(io)?)?;
        if let Some(values) = &mut self.linked_values {
            let visited = frames.entries(start, header, &mut |entry_header, _| {
                if let Place::Linked(place) = entry_header.place {
                    values.push(LinkedValue { place, key: key_of(entry_header) });
                }
            });
            visited.map_err(io)?;
        }
        Ok(())
    }

    fn verify_stream(&mut self, bytes: &[u8]) -> CheckResult<Option<usize>> {
        let value_end = segment_header::LENGTH + self.segment.payload_length;
        if self.verified < value_end {
            let length = CHUNK_BYTES.min(value_end - self.verified);
            let Some(chunk) = prefix(bytes, length) else { return Ok(None) };
            self.chunks.push(chunk);
            return Ok(Some(chunk.len()));
        }
        let Some(trailer) = prefix(bytes, length_of(&self.segment) - value_end) else { return Ok(None) };
        let checksums = &trailer[trailer.len().saturating_sub(self.chunks.table_bytes())..];
        fail_at(self.chunks.damage(&self.path, &self.segment, checksums))?;
        Ok(Some(trailer.len()))
    }

    /// Damage in the unit that is being verified.
    fn damage(&self, what: impl Into<String>) -> CheckError {
        CheckError::at(&self.path, self.verified, what)
    }
}

/// Fails with the first damage, if there is any. A backup does not look for more.
fn fail_at(damage: impl IntoIterator<Item = Damage>) -> CheckResult {
    match damage.into_iter().next() {
        Some(first) => Err(CheckError::Damage(Box::new(first))),
        None => Ok(()),
    }
}

/// The first `length` bytes, if there are that many.
fn prefix(bytes: &[u8], length: u64) -> Option<&[u8]> {
    bytes.get(..usize::try_from(length).ok()?)
}

/// One frame in memory, as a source for a `FrameReader`. `start` is the offset of the frame in its segment.
struct FrameBytes<'a> {
    start: u64,
    bytes: &'a [u8],
}

impl Source for FrameBytes<'_> {
    fn slice(&mut self, offset: u64, length: u64) -> io::Result<&[u8]> {
        let from = usize::try_from(offset - self.start).map_err(io::Error::other)?;
        let available = self.bytes.get(from..).unwrap_or_default();
        Ok(prefix(available, length).unwrap_or(available))
    }
}
