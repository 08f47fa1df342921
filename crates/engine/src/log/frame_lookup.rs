//! Finds the frame around an entry, and with it the entry's commit and key revision.
//!
//! Only moved entries record their commit, which keeps the others short. Each segment remembers some frame
//! starts (`segment/frame_starts.rs`), and this module reads header by header from the nearest one.
//!
//! Invariant: every result comes from a header that passed its checksum.

use std::io;

use super::frame_reader::FrameReader;
use super::frame_reader::MapSource;
use super::segment::Segment;
use crate::format::UNIT;
use crate::format::entry::KeyRevision;
use crate::format::frame::{self, FrameHeader};
use crate::numbers::Sequence;

/// The frame around an entry.
#[derive(Debug)]
pub(crate) struct EnclosingFrame {
    pub(crate) header: FrameHeader,
    /// The offsets of its entries.
    starts: Vec<u64>,
}

impl EnclosingFrame {
    /// The number of the entry at `offset` in this frame, from 0.
    pub(crate) fn ordinal(&self, offset: u64) -> Option<u32> {
        self.starts.binary_search(&offset).ok()?.try_into().ok()
    }
}

/// The frame of the entry at `offset` of a log or compacted segment; `None` if the frame is damaged.
pub(crate) fn frame_of(segment: &Segment, alignment: u64, offset: u64) -> io::Result<Option<EnclosingFrame>> {
    if !segment.verify_frame(offset, alignment) {
        return Ok(None);
    }
    let map = segment.map()?;
    let end = segment.end();
    let mut frames = FrameReader::up_to(segment, &map, alignment, end);
    let Some((start, header)) = frame_around(&mut frames, segment, offset)? else { return Ok(None) };
    let mut starts = Vec::new();
    frames.entries(start, &header, &mut |_, layout| starts.push(layout.start))?;
    Ok(starts.contains(&offset).then_some(EnclosingFrame { header, starts }))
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
            match frames.find_header(start + UNIT)? {
                Some((next, _)) => start = next,
                None => break,
            }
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
    let end = segment.end();
    let mut frames = FrameReader::up_to(segment, map, alignment, end);
    let (_, header) = frame_around(&mut frames, segment, offset).ok()??;
    Some(header.sequence).filter(|sequence| sequence.0 > 0)
}

/// The key revision of the entry at `offset`, which does not record it. Unknown if the frame is no longer
/// readable.
///
/// This is called for every value that is overwritten for the first time. So each header is verified only
/// once, like a value, and is not read at all if its key revision is cached.
pub(crate) fn implied_revision(segment: &Segment, offset: u64) -> KeyRevision {
    if let Some(map) = segment.kept_map() {
        map.prefetch::<1>(offset.saturating_sub(frame::LENGTH));
    }
    let nearest = segment.frame_starts().nearest(offset);
    nearest
        .revision
        .or_else(|| revision_of_only_entry(segment, offset))
        .or_else(|| revision_from_headers(segment, nearest.start, offset))
        .unwrap_or(KeyRevision::UNKNOWN)
}

/// The key revision of the entry at `offset`, if it is the only entry of its frame. Such an entry directly follows the
/// frame's header, so no earlier header is read.
fn revision_of_only_entry(segment: &Segment, offset: u64) -> Option<KeyRevision> {
    let start = offset.checked_sub(frame::LENGTH)?;
    if offset >= segment.end() {
        return None;
    }
    let bytes = segment.kept_map()?.slice(start, frame::LENGTH)?;
    let (header, _) = FrameHeader::decode(bytes, segment.nonce, start)?;
    (header.entries == 1).then(|| revision_in(&header))
}

fn revision_in(header: &FrameHeader) -> KeyRevision {
    if header.records_revisions { KeyRevision::first(header.sequence) } else { KeyRevision::UNKNOWN }
}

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
            segment.frame_starts().cache_revision(start, end, revision);
            return Some(revision);
        }
        start = end;
    }
    None
}

/// The commit that wrote the entry at `offset`; `None` if it is no longer readable.
pub(crate) fn sequence_at(segment: &Segment, alignment: u64, offset: u64) -> Option<Sequence> {
    let map = segment.kept_map()?;
    if !segment.verify_key(offset, alignment) {
        return None;
    }
    let (head, _) = segment.head_at(map, offset, alignment)?;
    if let Some(moved) = head.moved {
        return Some(moved.sequence);
    }
    // Not `frame_of`, which walks over all entries of the frame.
    let mut frames = FrameReader::up_to(segment, map, alignment, segment.end());
    let (_, header) = frame_around(&mut frames, segment, offset).ok()??;
    Some(header.rank_of(head.subject))
}

#[cfg(test)]
mod tests;
