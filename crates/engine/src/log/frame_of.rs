//! Finds the frame around an entry, and with it the entry's commit and key revision.
//!
//! Only moved entries record their commit, which keeps the others short. Each segment remembers some frame
//! starts (`segment/frame_starts.rs`), and this module reads header by header from the nearest one.
//!
//! Invariant: every result comes from a header that passed its checksum.

use std::io;

use super::scan::Frames;
use super::scan::MapSource;
use super::segment::Segment;
use crate::format::UNIT;
use crate::format::entry::Lineage;
use crate::format::frame::{self, FrameHeader};
use crate::numbers::Sequence;

/// The frame around an entry.
#[derive(Debug)]
pub(crate) struct FrameOf {
    pub(crate) header: FrameHeader,
    /// The offsets of its entries.
    starts: Vec<u64>,
}

impl FrameOf {
    /// The number of the entry at `offset` in this frame, from 0.
    pub(crate) fn ordinal(&self, offset: u64) -> Option<u32> {
        self.starts.binary_search(&offset).ok()?.try_into().ok()
    }
}

/// The frame of the entry at `offset` of a log or compacted segment; `None` if the frame is damaged.
pub(crate) fn frame_of(segment: &Segment, alignment: u64, offset: u64) -> io::Result<Option<FrameOf>> {
    if !segment.frame_holds(offset, alignment) {
        return Ok(None);
    }
    let map = segment.map()?;
    let end = segment.end();
    let mut frames = Frames::up_to(segment, &map, alignment, end);
    let Some((start, header)) = frame_around(&mut frames, segment, offset)? else { return Ok(None) };
    let mut starts = Vec::new();
    frames.entries(start, &header, &mut |_, layout| starts.push(layout.start))?;
    Ok(starts.contains(&offset).then_some(FrameOf { header, starts }))
}

/// The start and header of the frame around `offset`; `None` if that header is damaged. Damaged frames before
/// it are skipped.
fn frame_around(
    frames: &mut Frames<MapSource<'_>>,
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
    let mut frames = Frames::up_to(segment, map, alignment, end);
    let (_, header) = frame_around(&mut frames, segment, offset).ok()??;
    Some(header.sequence).filter(|sequence| sequence.0 > 0)
}

/// The key revision of the entry at `offset`, which does not record it. Unknown if the frame is no longer
/// readable.
///
/// This is called for every value that is overwritten for the first time. So each header is verified only
/// once, like a value, and is not read at all if its key revision is cached.
pub(crate) fn lineage_of_silent(segment: &Segment, offset: u64) -> Lineage {
    let nearest = segment.frame_starts().nearest(offset);
    nearest.lineage.or_else(|| lineage_on_the_way(segment, nearest.start, offset)).unwrap_or(Lineage::UNKNOWN)
}

fn lineage_on_the_way(segment: &Segment, mut start: u64, offset: u64) -> Option<Lineage> {
    let map = segment.kept_map().filter(|_| offset < segment.end())?;
    while start <= offset {
        let bytes = map.slice(start, frame::LENGTH)?;
        let header = if segment.touched().headers.contains(start) {
            FrameHeader::decode_verified(bytes)?
        } else {
            let (header, _) = FrameHeader::decode(bytes, segment.nonce, start)?;
            segment.touched().headers.insert(start);
            header
        };
        let end = start + header.frame_length();
        if end > offset {
            let lineage =
                if header.keeps_lineages { Lineage::first(header.sequence) } else { Lineage::UNKNOWN };
            segment.frame_starts().cache_revision(start, end, lineage);
            return Some(lineage);
        }
        start = end;
    }
    None
}

/// The commit that wrote the entry at `offset`; `None` if it is no longer readable.
pub(crate) fn sequence_at(segment: &Segment, alignment: u64, offset: u64) -> Option<Sequence> {
    let map = segment.kept_map().filter(|_| segment.holds(offset, alignment))?;
    let (head, _) = segment.head_at(map, offset, alignment)?;
    if let Some(moved) = head.moved {
        return Some(moved.sequence);
    }
    // Not `frame_of`, which walks over all entries of the frame.
    let mut frames = Frames::up_to(segment, map, alignment, segment.end());
    let (_, header) = frame_around(&mut frames, segment, offset).ok()??;
    Some(header.rank_of(head.subject))
}

#[cfg(test)]
mod tests;
