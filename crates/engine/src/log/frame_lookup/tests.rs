//! The frame of every entry is found, whatever frame starts are remembered.

use std::path::Path;

use super::{frame_of, sequence_at};
use crate::env::{Access, Environment};
use crate::format::entry::Moved;
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::segment_header::{self, SegmentKind};
use crate::log::create::{Lengths, SegmentPlan, create_segment};
use crate::log::frame_entry::{OwnedEntry, OwnedSubject, OwnedValue};
use crate::log::frame_writer::{EntryPosition, FrameWriter};
use crate::log::segment::Segment;
use crate::log::segment::frame_starts::SPACING;
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};

const ALIGNMENT: u64 = 8;
const SEGMENT_BYTES: u64 = 1 << 20;
const STORE_ID: [u8; 16] = [7; 16];

/// The offset of a written frame, and the positions of its entries.
struct WrittenFrame {
    start: u64,
    entries: Vec<EntryPosition>,
}

impl WrittenFrame {
    fn first_entry(&self) -> u64 {
        self.entries[0].start
    }
}

/// Writes a segment of `count` commits, which remembers no frame starts yet. Commit n, counted from 1, has n
/// % 7 + 1 tombstones. Every entry gets `moved`.
fn write_segment(dir: &Path, count: u64, moved: Option<Moved>) -> (Segment, Vec<WrittenFrame>) {
    let plan = SegmentPlan {
        kind: SegmentKind::Log,
        id: SegmentId(1),
        base: LogOffset(0),
        first_frame: FrameNumber(1),
        lengths: Lengths::whole(0, SEGMENT_BYTES),
    };
    let new = create_segment(&Environment::real(), dir, STORE_ID, &plan).unwrap();
    let tombstone = |number: u64, entry: u64| OwnedEntry {
        revision: None,
        subject: OwnedSubject::Key(format!("key {number} {entry}").into_bytes().into()),
        value: OwnedValue::Tombstone,
        deadline: None,
        moved,
    };
    let entries_of = |number: u64| Vec::from_iter((0..=number % 7).map(|entry| tombstone(number, entry)));
    let commits: Vec<Vec<OwnedEntry>> = (1..=count).map(entries_of).collect();

    let mut writer = FrameWriter::new(new.description.nonce, ALIGNMENT, segment_header::LENGTH);
    let mut frames = Vec::new();
    for (number, owned_entries) in (1..).zip(&commits) {
        let header = FrameHeader {
            records_revisions: false,
            kind: FrameKind::Commit,
            entries: 0,
            number: FrameNumber(number),
            sequence: Sequence(number),
            time: Timestamp(number),
            durable_watermark: FrameNumber(0),
            body_length: 0,
            epoch: 1,
        };
        let start = writer.position();
        let mut positions = Vec::new();
        writer.frame(header, owned_entries.iter().map(OwnedEntry::entry), |place| positions.push(place));
        frames.push(WrittenFrame { start, entries: positions });
    }
    writer.write_to(&*new.file).unwrap();
    let segment = Segment::mapped(dir, &new.description, new.map);
    segment.set_end(writer.position());
    (segment, frames)
}

/// Checks that each entry leads to its commit and its number in the commit, and that an offset inside an
/// entry leads to no frame.
fn check_lookups(segment: &Segment, frames: &[WrittenFrame]) {
    for (frame, sequence) in frames.iter().zip(1..) {
        for (entry, ordinal) in frame.entries.iter().zip(0..) {
            let found = frame_of(segment, ALIGNMENT, entry.start).unwrap().expect("an entry starts here");
            assert_eq!(
                (found.header.sequence, found.ordinal(entry.start).unwrap()),
                (Sequence(sequence), ordinal)
            );
            assert_eq!(sequence_at(segment, ALIGNMENT, entry.start), Some(Sequence(sequence)));
            assert!(frame_of(segment, ALIGNMENT, entry.start + 8).unwrap().is_none(), "no entry starts here");
        }
    }
}

#[test]
fn the_frame_of_every_entry_is_found_with_any_remembered_starts() {
    let dir = tempfile::tempdir().unwrap();
    let (segment, frames) = write_segment(dir.path(), 300, None);
    assert!(segment.end() > 5 * SPACING, "{} bytes are few starts", segment.end());

    // No starts are remembered.
    check_lookups(&segment, &frames);

    // Only the starts in the first half are remembered.
    let (first_half, second_half) = frames.split_at(150);
    for frame in first_half {
        segment.frame_starts().note(frame.start);
    }
    check_lookups(&segment, &frames);

    // The starts in the whole segment are remembered.
    for frame in second_half {
        segment.frame_starts().note(frame.start);
    }
    check_lookups(&segment, &frames);
    assert!(frame_of(&segment, ALIGNMENT, segment.end()).unwrap().is_none(), "behind the end");
}

#[test]
fn the_starts_that_are_remembered_are_as_far_apart_as_they_should_be() {
    let dir = tempfile::tempdir().unwrap();
    let (segment, frames) = write_segment(dir.path(), 300, None);
    for frame in &frames {
        segment.frame_starts().note(frame.start);
    }

    for frame in &frames {
        let start = frame.start;
        let before = segment.frame_starts().before(frame.first_entry());
        assert!(before <= start, "the frame at {start} is looked for from {before} on");
        assert!(start - before < 2 * SPACING, "the walk to {start} begins at {before}");
        assert!(frames.iter().any(|frame| frame.start == before), "no frame starts at {before}");
    }

    // The factor 2 allows for the spare capacity of the vector.
    const BYTES_PER_START: u64 = 4;
    let starts_max = segment.end() / SPACING + 1;
    assert!(segment.frame_starts().memory_bytes() <= 2 * BYTES_PER_START * starts_max.next_power_of_two());
}

#[test]
fn f03_a_frame_behind_a_damaged_header_is_found() {
    let dir = tempfile::tempdir().unwrap();
    let (segment, frames) = write_segment(dir.path(), 300, None);

    // Overwrite the header of the frame with the index 100.
    let file = Environment::real().disk.open(&segment.path, Access::Write).unwrap();
    file.write_all_at(&[0xee; 16], frames[100].start).unwrap();

    // The frame before it is found, and so is the last frame, although the walk there meets the damage.
    assert!(frame_of(&segment, ALIGNMENT, frames[99].first_entry()).unwrap().is_some());
    assert!(frame_of(&segment, ALIGNMENT, frames[100].first_entry()).unwrap().is_none());
    assert_eq!(sequence_at(&segment, ALIGNMENT, frames[299].first_entry()), Some(Sequence(300)));
}

#[test]
fn a_moved_entry_records_its_commit() {
    let dir = tempfile::tempdir().unwrap();
    let moved = Moved { sequence: Sequence(77), time: None, ordinal: 7 };
    let (segment, frames) = write_segment(dir.path(), 3, Some(moved));
    // The frames have the sequences 1 to 3, so 77 can only come from the entries.
    for frame in &frames {
        assert_eq!(sequence_at(&segment, ALIGNMENT, frame.first_entry()), Some(Sequence(77)));
    }
}
