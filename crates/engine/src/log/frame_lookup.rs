//! Finds the frame around an entry, and with it the entry's commit and key revision. Reads and commits ask
//! for these when they have only the address of an entry.
//!
//! An entry in the log does not record its commit, which keeps it short. Only the entries that compaction has
//! moved do. So the header of the frame must be found: each segment remembers the start of one frame in about
//! every 4 KiB, and this module reads header by header from the nearest such start.
//!
//! The first version of a key omits its key revision, because the header of its frame implies it.
//!
//! | function | returns | requires to be intact |
//! | --- | --- | --- |
//! | `frame_of` | the header, and the offsets of all entries | all keys of the frame |
//! | `sequence_at` | the commit of an entry, even a moved one | its key, and the header unless it was moved |
//! | `sequence_around` | the commit of the frame; none for moved entries | the header of the frame |
//! | `implied_revision` | the key revision that an entry omits | the headers that it passes |
//!
//! Invariant: every result comes from a header that passed its checksum, or from the verified header of a
//! moved entry.

use std::io;

use super::frame_reader::FrameReader;
use super::frame_reader::MapSource;
use super::segment::Segment;
use crate::env::StoreMap;
use crate::format::UNIT;
use crate::format::entry::KeyRevision;
use crate::format::frame::{self, FrameHeader};
use crate::numbers::Sequence;

/// The frame around an entry.
#[derive(Debug)]
pub(crate) struct EnclosingFrame {
    pub(crate) header: FrameHeader,
    /// The offsets of its entries, ascending.
    entry_offsets: Vec<u64>,
}

impl EnclosingFrame {
    /// The number of the entry at `offset` in this frame, from 0.
    pub(crate) fn ordinal(&self, offset: u64) -> Option<u32> {
        let index = self.entry_offsets.binary_search(&offset).ok()?;
        u32::try_from(index).ok()
    }
}

/// The frame of the entry at `offset` of a log or compacted segment; `None` if the frame is damaged, or if no
/// entry starts at `offset`.
pub(crate) fn frame_of(segment: &Segment, alignment: u64, offset: u64) -> io::Result<Option<EnclosingFrame>> {
    if !segment.verify_frame(offset, alignment) {
        return Ok(None);
    }
    let map = segment.map()?;
    let end = segment.end();
    let mut frames = FrameReader::up_to(segment, &map, alignment, end);
    let Some((start, header)) = frame_around(&mut frames, segment, offset)? else { return Ok(None) };
    let mut entry_offsets = Vec::new();
    frames.entries(start, &header, &mut |_, layout| entry_offsets.push(layout.start))?;
    let is_entry = entry_offsets.contains(&offset);
    Ok(is_entry.then_some(EnclosingFrame { header, entry_offsets }))
}

/// The start and header of the frame around `offset`; `None` if that header is damaged. Damaged frames before
/// it are skipped.
fn frame_around(
    frames: &mut FrameReader<MapSource<'_>>,
    segment: &Segment,
    offset: u64,
) -> io::Result<Option<(u64, FrameHeader)>> {
    let mut start = segment.frame_starts().before(offset);
    while start <= offset {
        let Some((header, _)) = frames.header(start)? else {
            // The length of a damaged frame is unknown, so search for the next valid header.
            let Some((next_start, _)) = frames.find_header(start + UNIT)? else { break };
            start = next_start;
            continue;
        };
        if start + header.frame_length() > offset {
            return Ok(Some((start, header)));
        }
        start += header.frame_length();
    }
    Ok(None)
}

/// The commit whose frame contains `offset`, even if the keys of that frame are damaged; `None` if unknown.
pub(crate) fn sequence_around(segment: &Segment, alignment: u64, offset: u64) -> Option<Sequence> {
    let map = segment.kept_map()?;
    let header = header_around(segment, map, alignment, offset)?;
    // A frame that is not a commit has the sequence 0.
    (header.sequence > Sequence(0)).then_some(header.sequence)
}

/// The header of the frame around `offset`; `None` if it cannot be read.
fn header_around(segment: &Segment, map: &StoreMap, alignment: u64, offset: u64) -> Option<FrameHeader> {
    let mut frames = FrameReader::up_to(segment, map, alignment, segment.end());
    let Ok(Some((_, header))) = frame_around(&mut frames, segment, offset) else { return None };
    Some(header)
}

/// The key revision of the entry at `offset`, which does not record it. Unknown if the frame is no longer
/// readable.
///
/// This is called for every value that is overwritten for the first time, so it must be fast. It tries the
/// cheapest source first: the cache of the segment, then the header right before the entry, then a walk over
/// the headers.
#[cfg_attr(optimized, inline(always))]
pub(crate) fn implied_revision(segment: &Segment, offset: u64) -> KeyRevision {
    segment.frame_revisions.get(offset).unwrap_or_else(|| uncached_revision(segment, offset))
}

#[inline(never)]
fn uncached_revision(segment: &Segment, offset: u64) -> KeyRevision {
    revision_of_only_entry(segment, offset)
        .or_else(|| revision_from_headers(segment, segment.frame_starts().before(offset), offset))
        .unwrap_or(KeyRevision::UNKNOWN)
}

/// The key revision of the entry at `offset`, if it is the only entry of its frame. Such an entry directly
/// follows the frame's header, so no earlier header is read.
fn revision_of_only_entry(segment: &Segment, offset: u64) -> Option<KeyRevision> {
    let start = offset.checked_sub(frame::LENGTH)?;
    if offset >= segment.end() {
        return None;
    }
    let bytes = segment.kept_map()?.slice(start, frame::LENGTH)?;
    let (header, _) = FrameHeader::decode(bytes, segment.nonce, start)?;
    (header.entries == 1).then(|| revision_in(&header))
}

/// The key revision that a frame implies for its entries that record none. Without `records_revisions` the
/// frame has an older format, in which any version of a key omits the key revision.
fn revision_in(header: &FrameHeader) -> KeyRevision {
    if header.records_revisions { KeyRevision::first(header.sequence) } else { KeyRevision::UNKNOWN }
}

/// Walks the headers from the frame at `start` to the frame around `offset`, and returns the key revision
/// that this frame implies. The segment remembers the verified headers, so later walks skip their checksums.
fn revision_from_headers(segment: &Segment, mut start: u64, offset: u64) -> Option<KeyRevision> {
    let map = segment.kept_map()?;
    if offset >= segment.end() {
        return None;
    }
    while start <= offset {
        let bytes = map.slice(start, frame::LENGTH)?;
        let header = if segment.verified_values().headers.contains(start) {
            FrameHeader::decode_verified(bytes)?
        } else {
            let (header, _) = FrameHeader::decode(bytes, segment.nonce, start)?;
            segment.verified_values().headers.insert(start);
            header
        };
        let end = start + header.frame_length();
        if end > offset {
            let revision = revision_in(&header);
            segment.frame_revisions.insert(start..end, revision, map.length());
            return Some(revision);
        }
        start = end;
    }
    None
}

/// The commit that wrote the entry at `offset`; `None` if the entry is no longer readable. For a system
/// entry, the result is the number of its frame, because that frame may have no sequence.
pub(crate) fn sequence_at(segment: &Segment, alignment: u64, offset: u64) -> Option<Sequence> {
    let map = segment.kept_map()?;
    if !segment.verify_key(offset, alignment) {
        return None;
    }
    let (entry_header, _) = segment.header_at(map, offset, alignment)?;
    if let Some(moved) = entry_header.moved {
        return Some(moved.sequence);
    }
    // `frame_of` would also walk over all entries of the frame.
    let header = header_around(segment, map, alignment, offset)?;
    Some(header.rank_of(entry_header.subject))
}

#[cfg(test)]
mod tests;
