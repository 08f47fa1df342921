//! The rules that decide whether the parts of a segment are sound: its header, its frames, and a streamed value.
//!
//! `verify` and the scrub apply them to files, and backups to the bytes that pass through them.

use std::io;
use std::path::Path;

use bytes::Bytes;

use super::report::Damage;
use crate::error::escape_key;
use crate::format::bytes::length_u64;
use crate::format::catalog::SegmentRecord;
use crate::format::entry::{self, EntryHead};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::keyspace::Keyspace;
use crate::format::segment_header::{self, SegmentHeader};
use crate::format::{CHUNK_BYTES, checksum};
use crate::log::frame_reader::{FrameReader, FrameStatus, Source};
use crate::numbers::FrameNumber;

impl Damage {
    pub(crate) fn at(file: &Path, offset: u64, what: impl Into<String>) -> Self {
        Self { file: file.to_owned(), offset, sequence: None, key: None, what: what.into() }
    }

    pub(crate) fn of_value(file: &Path, offset: u64, key: Option<Bytes>) -> Self {
        let name = key.as_deref().map_or_else(|| "a hash-only or system entry".to_owned(), escape_key);
        Self { key, ..Self::at(file, offset, format!("the value of {name} fails its checksum")) }
    }
}

/// Compares the first `bytes` of a segment with its record in the catalog.
pub(crate) fn header_damage(
    path: &Path,
    record: &SegmentRecord,
    store_id: [u8; 16],
    bytes: &[u8],
) -> Option<Damage> {
    let what = match SegmentHeader::decode(bytes) {
        Some(header) if record.has_header(&header, store_id) => return None,
        Some(_) => "the file belongs to another store or another segment",
        None => "the segment's header fails its checksum; the catalog has a copy of its fields",
    };
    Some(Damage::at(path, 0, what))
}

/// Checks that the frame at `offset` follows the frame `last`.
pub(crate) fn order_damage(
    path: &Path,
    offset: u64,
    header: &FrameHeader,
    last: FrameNumber,
) -> Option<Damage> {
    if header.number == last.next() {
        return None;
    }
    Some(Damage::at(path, offset, format!("found frame {}, expected frame {}", header.number, last.next())))
}

/// Checks that a sealed segment ends with the frame that its record names.
pub(crate) fn end_damage(path: &Path, end: u64, record: &SegmentRecord, last: FrameNumber) -> Option<Damage> {
    let expected = record.sealed?.last_frame;
    if last == expected {
        return None;
    }
    let what = format!("the segment ends with frame {last}, and with frame {expected} when it was sealed");
    Some(Damage::at(path, end, what))
}

/// The damage in the frame at `offset`, to which [`FrameReader::verify`] has given this `status`.
pub(crate) fn frame_damage(
    path: &Path,
    frames: &mut FrameReader<impl Source>,
    offset: u64,
    status: &FrameStatus,
) -> io::Result<Vec<Damage>> {
    let commit = |header: &FrameHeader| (header.kind == FrameKind::Commit).then_some(header.sequence);
    let mut found = Vec::new();
    match status {
        FrameStatus::Valid(_) => {}
        FrameStatus::NoFrame => {
            found.push(Damage::at(path, offset, "the header of a frame fails its checksum"))
        }
        FrameStatus::BadBody(header) => {
            let what = format!("the keys of frame {} {}", header.number, frames.body_fault(offset, header)?);
            found.push(Damage { sequence: commit(header), ..Damage::at(path, offset, what) });
        }
        FrameStatus::BadPayloads(header, starts) => {
            for &start in starts {
                let damage = value_damage(path, frames, start)?;
                found.push(Damage { sequence: damage.sequence.or(commit(header)), ..damage });
            }
        }
    }
    Ok(found)
}

/// Describes the damaged value of the entry at `start`.
fn value_damage(path: &Path, frames: &mut FrameReader<impl Source>, start: u64) -> io::Result<Damage> {
    let length = entry::HEAD_BYTES_MAX.min(frames.end - start);
    let bytes = frames.source.slice(start, length)?;
    let Ok((head, layout)) = EntryHead::decode(bytes, start, frames.alignment) else {
        return Ok(Damage::of_value(path, start, None));
    };
    let sequence = head.moved.map(|moved| moved.sequence);
    Ok(Damage { sequence, ..Damage::of_value(path, layout.payload, key_of(&head)) })
}

/// The user's key of an entry, if it has one.
pub(crate) fn key_of(head: &EntryHead<'_>) -> Option<Bytes> {
    match head.subject {
        entry::Subject::Key(key) => Some(Bytes::copy_from_slice(key)),
        entry::Subject::Named(full) => full.get(Keyspace::BYTES..).map(Bytes::copy_from_slice),
        entry::Subject::Hash(_) | entry::Subject::NamedHash(..) | entry::Subject::System(_) => None,
    }
}

/// The checksums and lengths of the chunks of a streamed value.
#[derive(Debug, Default)]
pub(crate) struct StreamChunks(Vec<(u32, u64)>);

impl StreamChunks {
    pub(crate) fn push(&mut self, chunk: &[u8]) {
        self.0.push((checksum::plain(chunk), length_u64(chunk.len())));
    }

    /// The length of the table of checksums that follows the value.
    pub(crate) fn table_bytes(&self) -> usize {
        self.0.len() * size_of::<u32>()
    }

    /// Compares all chunks with the stored `table` of their checksums, and the whole value with its record.
    pub(crate) fn damage(&self, path: &Path, record: &SegmentRecord, table: &[u8]) -> Vec<Damage> {
        let mut found = Vec::new();
        let mut stored = table.chunks(size_of::<u32>());
        for (number, (sum, _)) in (0..).zip(&self.0) {
            if stored.next() != Some(&sum.to_le_bytes()) {
                let offset = segment_header::LENGTH + number * CHUNK_BYTES;
                found.push(Damage::at(path, offset, "64 KiB of a streamed value fail their checksum"));
            }
        }
        if found.is_empty() && checksum::combine(self.0.iter().copied()) != record.payload_checksum {
            found.push(Damage::at(path, segment_header::LENGTH, "a streamed value fails its checksum"));
        }
        found
    }
}
