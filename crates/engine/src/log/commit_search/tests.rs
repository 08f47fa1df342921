//! Commits are found by sequence, position and time, whatever segments and frames lie between them.

use std::path::Path;
use std::sync::Arc;

use super::{CommitLocation, CommitSearch};
use crate::env::{Access, Environment};
use crate::format::frame::{FrameHeader, FrameKind};
use crate::format::segment_header::{self, SegmentKind};
use crate::log::create::{Lengths, SegmentPlan, create_segment};
use crate::log::frame_writer::FrameWriter;
use crate::log::segment::Segment;
use crate::log::segment_table::SegmentTable;
use crate::numbers::{FrameNumber, LogOffset, SegmentId, Sequence, Timestamp};

const COMMITS: u64 = 400;
/// The id of each segment of the test log, and the number of its commits.
const SEGMENTS: [(u64, u64); 3] = [(3, COMMITS / 2), (5, 0), (9, COMMITS / 2)];
const SEGMENT_BYTES: u64 = 1 << 20;
const STORE_ID: [u8; 16] = [7; 16];
const ALIGNMENT: u64 = 8;

/// The facts about a commit that a search must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    segment: SegmentId,
    offset: u64,
    log_offset: LogOffset,
    sequence: Sequence,
}

impl Place {
    fn of(commit: CommitLocation) -> Self {
        let CommitLocation { segment, offset, log_offset, header } = commit;
        Self { segment, offset, log_offset, sequence: header.sequence }
    }
}

/// A log of empty commits, in which every third frame is a sync marker. The middle segment has only a marker.
/// The time of a commit is twice its sequence.
#[derive(Default)]
struct Log {
    table: SegmentTable,
    /// The places of all commits, in order.
    places: Vec<Place>,
    /// The log offset of the next segment.
    end: u64,
    last_frame: u64,
    last_sequence: u64,
}

/// Whether the segments remember where their frames start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FrameStarts {
    Noted,
    Unknown,
}

impl Log {
    /// Writes the log, with segments that remember their frame starts.
    fn new(dir: &Path) -> Self {
        Self::write(dir, FrameStarts::Noted)
    }

    /// Writes the log. With `FrameStarts::Unknown`, a search must read each segment from its beginning.
    fn write(dir: &Path, frame_starts: FrameStarts) -> Self {
        let mut log = Self::default();
        for (id, commits) in SEGMENTS {
            log.add_segment(dir, SegmentId(id), commits, frame_starts);
        }
        log
    }

    fn add_segment(&mut self, dir: &Path, id: SegmentId, commits: u64, frame_starts: FrameStarts) {
        let plan = SegmentPlan {
            kind: SegmentKind::Log,
            id,
            base: LogOffset(self.end),
            first_frame: FrameNumber(self.last_frame + 1),
            lengths: Lengths::whole(0, SEGMENT_BYTES),
        };
        let new = create_segment(&Environment::real(), dir, STORE_ID, &plan).unwrap();

        let mut writer = FrameWriter::new(new.description.nonce, ALIGNMENT, segment_header::LENGTH);
        let mut starts = Vec::new();
        let final_sequence = self.last_sequence + commits;
        for frame in 0.. {
            let is_marker = frame % 3 == 0;
            if !is_marker && self.last_sequence == final_sequence {
                break;
            }
            let offset = writer.position();
            starts.push(offset);
            if is_marker {
                writer.plain_frame(self.next_header(FrameKind::SyncMarker), &[]);
            } else {
                let header = self.next_header(FrameKind::Commit);
                let log_offset = LogOffset(self.end + offset);
                self.places.push(Place { segment: id, offset, log_offset, sequence: header.sequence });
                writer.frame(header, std::iter::empty(), |_| {});
            }
        }
        writer.write_to(&*new.file).unwrap();

        let segment = Segment::mapped(dir, &new.description, new.map);
        segment.set_end(writer.position());
        self.end += writer.position();
        if frame_starts == FrameStarts::Noted {
            for start in starts {
                segment.frame_starts().note(start);
            }
        }
        self.table.change([Arc::new(segment)], &[]);
    }

    /// Assigns the next frame number, and for a commit also the next sequence.
    fn next_header(&mut self, kind: FrameKind) -> FrameHeader {
        self.last_frame += 1;
        let mut sequence = Sequence(0);
        if kind == FrameKind::Commit {
            self.last_sequence += 1;
            sequence = Sequence(self.last_sequence);
        }
        FrameHeader {
            records_revisions: false,
            kind,
            entries: 0,
            number: FrameNumber(self.last_frame),
            sequence,
            time: Timestamp(self.last_sequence * 2),
            durable_watermark: FrameNumber(0),
            body_length: 0,
            epoch: 1,
        }
    }
}

#[test]
fn every_commit_is_found_by_sequence_place_and_time() {
    for frame_starts in [FrameStarts::Unknown, FrameStarts::Noted] {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::write(dir.path(), frame_starts);
        let search = CommitSearch::new(log.table.held());
        let first_not =
            |is_before: &dyn Fn(&CommitLocation) -> bool| search.first_not(is_before).unwrap().map(Place::of);
        for &place in &log.places {
            assert_eq!(first_not(&|found| found.header.sequence < place.sequence), Some(place));
            assert_eq!(first_not(&|found| found.log_offset < place.log_offset), Some(place));
            // No commit has an odd time, so this time lies between the commit and its predecessor.
            let just_before = Timestamp(place.sequence.0 * 2 - 1);
            assert_eq!(first_not(&|found| found.header.time < just_before), Some(place));
        }
        assert_eq!(first_not(&|_| true), None, "none is behind the last");
        assert_eq!(log.places.len() as u64, COMMITS);
    }
}

#[test]
fn a_walk_goes_from_commit_to_commit_through_all_segments() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::new(dir.path());
    let search = CommitSearch::new(log.table.held());

    // There is no segment 0, so the offset is ignored, and the walk begins at the first commit.
    let mut walked = Vec::new();
    let mut next = search.next_from(SegmentId(0), 77).unwrap();
    while let Some(commit) = next {
        walked.push(Place::of(commit));
        next = search.next_from(commit.segment, commit.end()).unwrap();
    }
    assert_eq!(walked, log.places);

    // Remove segment 3, which has the first half of the commits. A search from there finds the first commit
    // of the second half.
    log.table.change([], &[SegmentId(3)]);
    let search = CommitSearch::new(log.table.held());
    let found = search.next_from(SegmentId(3), log.places[10].offset).unwrap().map(Place::of);
    assert_eq!(found, Some(log.places[log.places.len() / 2]));
    assert_eq!(search.first_not(|_| false).unwrap().map(Place::of), found, "the first one that is left");
}

#[test]
fn f03_a_damaged_header_hides_none_but_the_few_commits_behind_it() {
    let dir = tempfile::tempdir().unwrap();
    let log = Log::new(dir.path());

    // Overwrite the header of a commit in the middle of the first segment.
    let damaged = log.places[100];
    let path = log.table.get(damaged.segment).unwrap().path.clone();
    let file = Environment::real().disk.open(&path, Access::Write).unwrap();
    file.write_all_at(&[0xee; 16], damaged.offset).unwrap();

    // A search fails only if its last walk meets that header. Such a walk begins at a frame start, and these
    // are about 4096 bytes apart.
    let may_be_hidden = damaged.offset..damaged.offset + 2 * 4096;
    let search = CommitSearch::new(log.table.held());
    let mut hidden = 0;
    for &Place { offset, sequence, .. } in &log.places {
        match search.first_not(|found| found.header.sequence < sequence) {
            Ok(found) => assert_eq!(found.map(|found| found.header.sequence), Some(sequence)),
            Err(error) => {
                assert!(may_be_hidden.contains(&offset), "{error}");
                hidden += 1;
            }
        }
    }
    assert!((1..100).contains(&hidden), "{hidden} commits cannot be found");
}
