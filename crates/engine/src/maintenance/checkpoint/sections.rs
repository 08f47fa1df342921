//! Encodes the parts of a checkpoint but the pages of the hash index: the runs and the lists of the index, and the facts about each segment.
//!
//! Invariant: the parts describe the store at the freeze, although commits go on meanwhile.

use std::sync::Arc;

use crate::env::Scratch;
use crate::error::Result;
use crate::format::UNIT;
use crate::format::checkpoint::{CoveredSegment, Header, SectionKind, Table};
use crate::format::space::Space;
use crate::index::{FrozenIndex, FrozenRuns, Run, TableHeader};
use crate::log::checkpoint::writer::CheckpointWriter;
use crate::log::segment::Segment;
use crate::log::writer::LogWriter;
use crate::maintenance::mapped_runs::kind_of;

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
        // `write_segment_sections` counts them.
        starts: 0,
        streams: segment.streams().into_iter().collect(),
        linked_end: u32::try_from(segment.linked_end()).expect("an entry has 32 bits for it"),
    }
}

/// Writes the runs of all spaces, each with its fences. `check_closing` may cancel the work.
pub(super) fn write_runs(
    image: &FrozenIndex,
    scratch: &Scratch,
    check_closing: impl Fn() -> Result<()>,
    writer: &mut CheckpointWriter,
) -> Result<()> {
    let mut write = |kind, run: &Run| {
        writer.begin(kind, [run.len() as u64, 0, 0])?;
        run.write(|bytes| check_closing().and_then(|()| writer.put(bytes)))?;
        writer.end_chunk()
    };
    for FrozenRuns { space, list, has_deferred } in &image.runs {
        assert!(!has_deferred, "a checkpoint has all runs, or its ancestors do");
        let kind = kind_of(*space);
        for run in list {
            write(kind, run)?;
            // An open loads the runs of the system entries at once.
            if *space != Space::System
                && let Some(fences) = run.fences(scratch)
            {
                write(SectionKind::Fences, &fences)?;
                if !fences.is_intact() {
                    scratch.report_damage();
                }
            }
        }
    }
    Ok(())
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

/// Writes the page checksums and the frame starts of the segments, and adds the segments to the table. `in_parent` has
/// the segments of the parent of a delta.
pub(super) fn write_segment_sections(
    segments: &[(CoveredSegment, Arc<Segment>)],
    in_parent: &[CoveredSegment],
    writer: &mut CheckpointWriter,
) -> Result<()> {
    let unchanged = |covered: &CoveredSegment| {
        let position = in_parent.binary_search_by_key(&covered.id, |old| old.id).ok()?;
        Some(&in_parent[position]).filter(|old| old.end == covered.end)
    };
    writer.begin(SectionKind::PageSums, NO_SHAPE)?;
    for (covered, segment) in segments.iter().filter(|(covered, _)| unchanged(covered).is_none()) {
        let sums = segment.page_sums().encode(covered.end);
        writer.put(&sums)?;
    }
    writer.end_chunk()?;

    writer.begin(SectionKind::FrameStarts, NO_SHAPE)?;
    for (covered, segment) in segments {
        let starts = match unchanged(covered) {
            Some(old) => old.starts,
            None => write_frame_starts(segment, covered.end, writer)?,
        };
        writer.table.segments.push(CoveredSegment { starts, ..covered.clone() });
    }
    writer.end_chunk()
}

/// Writes the starts before `end`, because commits may have added later ones since the freeze. Returns their number.
fn write_frame_starts(segment: &Segment, end: u64, writer: &mut CheckpointWriter) -> Result<u32> {
    let mut count = 0;
    for start in segment.frame_starts().all().iter().take_while(|start| u64::from(**start) * UNIT < end) {
        writer.put(&start.to_le_bytes())?;
        count += 1;
    }
    Ok(count)
}

/// A copy of `header` that counts the hash index entries that were really written, because an open checks
/// this number. The index's own count can be too high: a part that was rebuilt from the log omits dead keys.
pub(super) fn with_written_slots(header: &Header, table: &Table) -> Header {
    let (state, len) = header.slots;
    let section = table.sections.iter().find(|section| section.kind == SectionKind::Slots);
    let written_len = section.and_then(|section| TableHeader { state, len }.entries_in(section.length));
    Header { slots: (state, written_len.unwrap_or(len)), ..header.clone() }
}
