//! Encodes the small parts of a checkpoint: the lists of the index, and the facts about each segment.
//!
//! Invariant: the parts describe the store at the freeze, although commits go on meanwhile.

use std::sync::Arc;

use crate::error::Result;
use crate::format::checkpoint::{CoveredSegment, Header, SectionKind, Table};
use crate::index::{FrozenIndex, TableHeader};
use crate::log::checkpoint::writer::CheckpointWriter;
use crate::log::segment::Segment;
use crate::log::writer::LogWriter;

/// The `shape` of a section that is not a run. The shape of a run begins with the number of its records.
pub(super) const NO_SHAPE: [u64; 3] = [0; 3];

/// The entry of a segment in the table of a checkpoint.
pub(super) fn describe_segment(segment: &Segment, writer: &LogWriter, image: &FrozenIndex) -> CoveredSegment {
    let is_active = segment.id == writer.active.segment.id;
    let slot = usize::try_from(segment.slot()).expect("20 bits");
    // These bytes are live only for the older views that are in use, and the next open has no such view.
    let bytes_for_old_views = image.waiting_bytes.get(slot).copied().unwrap_or(0);
    CoveredSegment {
        id: segment.id,
        nonce: segment.nonce,
        slot: segment.slot(),
        end: if is_active { writer.active.tail } else { segment.end() },
        live_bytes: segment.live_bytes().saturating_sub(bytes_for_old_views),
        hiding_bytes: segment.hiding_bytes(),
        last_sequence: segment.last_sequence(),
        starts: u32::try_from(segment.frame_starts().all().len()).expect("one in 4 KiB"),
        streams: segment.streams().into_iter().collect(),
        linked_end: u32::try_from(segment.linked_end()).expect("an entry has 32 bits for it"),
    }
}

/// Writes the sections that consist of tuples of words: the deadlines, counts and sizes of the live keys, the
/// keys with colliding hashes, the tombstones, and the range tombstones.
pub(super) fn write_index_lists(image: &FrozenIndex, writer: &mut CheckpointWriter) -> Result<()> {
    writer.tuples(SectionKind::Deadlines, image.live_keys.deadlines())?;
    writer.tuples(SectionKind::KeyCounts, image.live_keys.counts())?;
    writer.tuples(SectionKind::Sizes, image.live_keys.sizes.encode())?;
    let buckets = image.buckets.iter().flat_map(|entry| {
        let (sequence, ordinal) = entry.rank;
        [[entry.hash, entry.address.get()], [sequence.0, u64::from(ordinal)]]
    });
    writer.tuples(SectionKind::Collisions, buckets)?;
    let tombstones = image.tombstones.iter().map(|(hash, address)| [*hash, address.get()]);
    writer.tuples(SectionKind::Tombstones, tombstones)?;
    if !image.ranges.is_empty() {
        let ranges = image.ranges.iter().map(|(sequence, number)| [sequence.0, u64::from(*number)]);
        writer.tuples(SectionKind::HidingRanges, ranges)?;
    }
    Ok(())
}

/// Writes the page checksums and the frame starts of the segments, and adds the segments to the table.
pub(super) fn write_segment_sections(
    segments: &[(CoveredSegment, Arc<Segment>)],
    writer: &mut CheckpointWriter,
) -> Result<()> {
    writer.begin(SectionKind::PageSums, NO_SHAPE);
    for (covered, segment) in segments {
        let sums = segment.page_sums().encode(covered.end);
        writer.put(&sums)?;
    }
    writer.end_chunk()?;

    writer.begin(SectionKind::FrameStarts, NO_SHAPE);
    for (covered, segment) in segments {
        // Commits may have added starts since the freeze, and the checkpoint does not cover those.
        let count = usize::try_from(covered.starts).expect("it was counted in memory");
        for start in segment.frame_starts().all().iter().take(count) {
            writer.put(&start.to_le_bytes())?;
        }
        writer.table.segments.push(covered.clone());
    }
    writer.end_chunk()
}

/// A copy of `header` that counts the hash index entries that were really written, because an open checks
/// this number. The index's own count can be too high: a part that was rebuilt from the log omits dead keys.
pub(super) fn with_written_slots(header: &Header, table: &Table) -> Header {
    let (state, len) = header.slots;
    let section = table.sections.iter().find(|section| section.kind == SectionKind::Slots);
    let written_len = section.and_then(|section| TableHeader { state, len }.entries_in(section.length));
    Header { slots: (state, written_len.unwrap_or(len)), ..header.clone() }
}
