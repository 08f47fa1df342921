//! The rules that decide whether the parts of a segment are sound: its header, its frames, and a streamed
//! value.
//!
//! `verify` and the scrub apply the rules to files, and backups apply them to the bytes that they copy. Each
//! function returns the [`Damage`] that it finds, and nothing for a sound part. Its `path` only names the
//! file in that finding.
//!
//! A *streamed value* is a long value that has a segment of its own, without frames.

use std::io;
use std::path::Path;

use bytes::Bytes;
use pentad_core::reports::Damage;

use crate::format::bytes::length_u64;
use crate::format::catalog::SegmentDescription;
use crate::format::entry::{self, EntryHeader};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::keyspace::Keyspace;
use crate::format::segment_header::{self, SegmentHeader};
use crate::format::{CHUNK_BYTES, checksum};
use crate::log::frame_reader::{FrameReader, FrameStatus, Source};
use crate::numbers::FrameNumber;

/// Compares the first `bytes` of a segment with its description in the catalog.
pub(crate) fn header_damage(
    path: &Path,
    description: &SegmentDescription,
    store_id: [u8; 16],
    bytes: &[u8],
) -> Option<Damage> {
    let what = match SegmentHeader::decode(bytes) {
        Some(header) if description.has_header(&header, store_id) => return None,
        Some(_) => "the file belongs to another store or another segment",
        None => "the segment's header fails its checksum; the catalog has a copy of its fields",
    };
    Some(Damage::at(path, 0, what))
}

/// Checks that the frame at `offset`, which has this `header`, has the number after `last`.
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

/// Checks that `last`, the frame that ends a sealed segment at offset `end`, is the last frame in its
/// description. A segment that is not sealed always passes.
pub(crate) fn end_damage(
    path: &Path,
    end: u64,
    description: &SegmentDescription,
    last: FrameNumber,
) -> Option<Damage> {
    let expected = description.sealed?.last_frame;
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
    let commit_sequence =
        |header: &FrameHeader| (header.kind == FrameKind::Commit).then_some(header.sequence);
    let mut findings = Vec::new();
    match status {
        FrameStatus::Valid(_) => {}
        FrameStatus::NoFrame => {
            findings.push(Damage::at(path, offset, "the header of a frame fails its checksum"))
        }
        FrameStatus::BadBody(header) => {
            let what = format!("the keys of frame {} {}", header.number, frames.body_fault(offset, header)?);
            findings.push(Damage { sequence: commit_sequence(header), ..Damage::at(path, offset, what) });
        }
        FrameStatus::BadPayloads(header, entry_starts) => {
            for &start in entry_starts {
                let damage = value_damage(path, frames, start)?;
                findings.push(Damage { sequence: damage.sequence.or(commit_sequence(header)), ..damage });
            }
        }
    }
    Ok(findings)
}

/// Describes the damaged value of the entry at `start`.
fn value_damage(path: &Path, frames: &mut FrameReader<impl Source>, start: u64) -> io::Result<Damage> {
    let length = entry::HEADER_BYTES_MAX.min(frames.end - start);
    let bytes = frames.source.slice(start, length)?;
    let Ok((entry_header, layout)) = EntryHeader::decode(bytes, start, frames.alignment) else {
        return Ok(Damage::of_value(path, start, None));
    };
    // An entry that compaction has moved carries its own sequence. Any other entry has that of its frame,
    // which the caller adds.
    let sequence = entry_header.moved.map(|moved| moved.sequence);
    Ok(Damage { sequence, ..Damage::of_value(path, layout.payload, key_of(&entry_header)) })
}

/// The user's key of an entry, if it has one.
pub(crate) fn key_of(entry_header: &EntryHeader<'_>) -> Option<Bytes> {
    match entry_header.subject {
        entry::Subject::Key(key) => Some(Bytes::copy_from_slice(key)),
        // The stored key begins with the id of its namespace.
        entry::Subject::Named(stored_key) => stored_key.get(Keyspace::BYTES..).map(Bytes::copy_from_slice),
        entry::Subject::Hash(_) | entry::Subject::NamedHash(..) | entry::Subject::System(_) => None,
    }
}

/// Verifies a streamed value. The caller pushes all its chunks of [`CHUNK_BYTES`] in order, and then calls
/// [`Self::damage`].
///
/// Each item is the computed checksum and the length of one chunk.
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

    /// Compares all chunks with the stored `table` of their checksums, and the whole value with its
    /// description.
    pub(crate) fn damage(&self, path: &Path, description: &SegmentDescription, table: &[u8]) -> Vec<Damage> {
        let mut findings = Vec::new();
        let mut stored_checksums = table.chunks(size_of::<u32>());
        for (chunk_number, (computed, _length)) in (0..).zip(&self.0) {
            if stored_checksums.next() != Some(&computed.to_le_bytes()) {
                let offset = segment_header::LENGTH + chunk_number * CHUNK_BYTES;
                findings.push(Damage::at(path, offset, "64 KiB of a streamed value fail their checksum"));
            }
        }
        // A damaged chunk also spoils the checksum of the whole value, which needs no second finding.
        if findings.is_empty() && checksum::combine(self.0.iter().copied()) != description.payload_checksum {
            findings.push(Damage::at(path, segment_header::LENGTH, "a streamed value fails its checksum"));
        }
        findings
    }
}
