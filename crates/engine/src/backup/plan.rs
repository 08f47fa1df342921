//! Decides which bytes a backup needs from its store, and on which files of the repository it builds.
//!
//! A name does not prove the contents of a log segment: a store that is set back to a copy writes other frames into
//! the same segment. So the end of the known log is requested again, and compared. Earlier segments need no
//! comparison, because the store drew the nonce of their successor after it had sealed them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::continuous::Round;
use super::file_check::Reader;
use super::markers::{Marker, Markers};
use super::receive::MissingPart;
use super::repository::Backups;
use super::segment_check::{CheckError, CheckResult};
use super::transfer::length_at;
use crate::error::Result;
use crate::format::backup::{Owner, length_of};
use crate::format::catalog::{Catalog, SegmentRecord};
use crate::format::frame::{self, FrameHeader};
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{UNIT, names};

/// The least number of bytes to compare.
const COMPARED_BYTES: u64 = 64 << 10;

/// What happens to the bytes of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Delivery {
    /// They become a new file.
    Whole,
    /// They complete the file that a failed backup has left.
    Resumption,
    /// They extend the file of an earlier backup, which gets a second name.
    Extension,
    /// They must equal those of an earlier backup.
    Comparison,
}

/// A range of a segment that the store must send.
#[derive(Clone, Debug)]
pub(super) struct Part {
    pub(super) range: MissingPart,
    pub(super) segment: SegmentRecord,
    pub(super) delivery: Delivery,
    /// The file that gets the bytes.
    pub(super) path: PathBuf,
    /// The bytes before this offset are compared, and the others are written.
    pub(super) known: u64,
}

/// The work of one backup or round.
#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) parts: Vec<Part>,
    /// The segments with old bytes that must be read again before a record names them.
    pub(super) reread: Vec<SegmentRecord>,
    /// The number of segments that need no new byte.
    pub(super) reused: u64,
}

impl Plan {
    /// The plan for `round`, whose store has the segments of `sent`.
    pub(super) fn of(backups: &Backups, round: &Round, sent: &Catalog, markers: &Markers) -> Result<Self> {
        let mut planner = Planner { backups, round, markers, listed: None };
        let mut plan = Self::default();
        // The last log segment on which this backup builds, unless an extension compares it.
        let mut last_reused_log = None;
        for segment in &round.segments {
            let is_log = segment.kind == SegmentKind::Log;
            if backups.has_file(segment, markers)? {
                plan.reused += 1;
                if is_log {
                    last_reused_log = Some(segment);
                }
                // The scrub of a continuous backup reads the files of its record, but no leftover.
                if planner.previous_of(segment).map(length_of) != Some(length_of(segment)) {
                    plan.reread.push(segment.clone());
                }
                continue;
            }
            let part = planner.copy_of(segment)?;
            if part.delivery == Delivery::Extension {
                if is_log {
                    last_reused_log = None;
                }
                if planner.previous_of(segment).map(length_of) != Some(part.known) {
                    plan.reread.push(segment.clone());
                }
            }
            plan.parts.push(part);
        }
        if let Some(log) = last_reused_log {
            planner.compare_first(&mut plan, log, log)?;
        }
        // Also compare the newest log segment that both the store and the previous round have.
        let mut logs = sent.of_kind(SegmentKind::Log).rev();
        if let Some((log, stored)) = logs.find_map(|log| Some((log, planner.previous_of(log)?))) {
            planner.compare_first(&mut plan, log, stored)?;
        }
        Ok(plan)
    }
}

struct Planner<'a> {
    backups: &'a Backups,
    round: &'a Round,
    markers: &'a Markers,
    /// The names of all segments, once they were needed.
    listed: Option<BTreeSet<String>>,
}

impl<'a> Planner<'a> {
    /// The segment as the previous round has left it.
    fn previous_of(&self, segment: &SegmentRecord) -> Option<&'a SegmentRecord> {
        self.round.previous.as_ref()?.catalog.record(segment.id)
    }

    /// The part that creates the file of `segment`.
    fn copy_of(&mut self, segment: &SegmentRecord) -> Result<Part> {
        if let Some((earlier, known)) = self.prefix_of(segment)? {
            return self.part(segment, Delivery::Extension, earlier, known);
        }
        let partial = self.backups.segments().join(names::partial(segment));
        match length_at(self.backups.disk(), &partial)? {
            Some(known) if (1..=length_of(segment)).contains(&known) => {
                self.part(segment, Delivery::Resumption, partial, known)
            }
            _ => self.part(segment, Delivery::Whole, partial, 0),
        }
    }

    /// Begins the plan with a comparison of `log` and the file of `stored`, unless another part makes it.
    fn compare_first(&self, plan: &mut Plan, log: &SegmentRecord, stored: &SegmentRecord) -> Result<()> {
        let path = self.backups.segment(stored);
        let known = length_of(log).min(length_of(stored));
        let is_needed = known > segment_header::LENGTH && plan.parts.iter().all(|part| part.path != path);
        if is_needed && self.backups.has_file(stored, self.markers)? {
            plan.parts.insert(0, self.part(log, Delivery::Comparison, path, known)?);
        }
        Ok(())
    }

    fn part(&self, segment: &SegmentRecord, delivery: Delivery, path: PathBuf, known: u64) -> Result<Part> {
        let mut start = known.saturating_sub(COMPARED_BYTES);
        if segment.kind == SegmentKind::Log && start > 0 {
            // Two histories can end with the same long value. The header of its frame tells them apart.
            match self.last_frame_start(segment, &path, known) {
                Ok(frame_start) => start = start.min(frame_start),
                // The comparison meets this damage again, and marks it.
                Err(CheckError::Damage(_)) => start = 0,
                Err(CheckError::Other(error)) => return Err(error),
            }
        }
        let end = if delivery == Delivery::Comparison { known } else { length_of(segment) };
        let range = MissingPart { name: names::backed_up(segment), start, end };
        Ok(Part { range, segment: segment.clone(), delivery, path, known })
    }

    /// The offset of the last frame header before `end`; 0 if there is none.
    fn last_frame_start(&self, segment: &SegmentRecord, path: &Path, end: u64) -> CheckResult<u64> {
        let mut reader = Reader::open(self.backups.disk(), path)?;
        let mut window_end = end - end % UNIT;
        while window_end > 0 {
            let window_start = window_end.saturating_sub(COMPARED_BYTES);
            // A header may begin in the window and end after it.
            let window = reader.piece(window_start, end.min(window_end + frame::LENGTH))?;
            for at in (0..window.len()).step_by(size_of::<u64>()).rev() {
                let offset = window_start + at as u64;
                if FrameHeader::decode(&window[at..], segment.nonce, offset).is_some() {
                    return Ok(offset);
                }
            }
            window_end = window_start;
        }
        Ok(0)
    }

    /// The file and the length of an earlier copy that can be extended to `segment`.
    fn prefix_of(&mut self, segment: &SegmentRecord) -> Result<Option<(PathBuf, u64)>> {
        let previous = self.previous_of(segment);
        let may_grow = match segment.kind {
            SegmentKind::Log => previous.is_some() || self.round.previous.is_none(),
            // Among the backups of a store, the earlier file may be the one that a record log writes to.
            SegmentKind::Linked => previous.is_some() && matches!(self.backups.owner, Owner::Cluster(_)),
            SegmentKind::Stream | SegmentKind::Compacted => false,
        };
        if !may_grow {
            return Ok(None);
        }
        // The previous record saves a listing of all segments, unless another backup has extended the file.
        if let Some(previous) = previous {
            let path = self.backups.segment(previous);
            if self.can_extend(&path, length_of(previous), segment)? {
                return Ok(Some((path, length_of(previous))));
            }
        }
        if self.listed.is_none() {
            self.listed = Some(self.backups.names_in(&self.backups.segments())?);
        }
        let longest = self.listed.as_ref().and_then(|listed| names::longest_copy(listed, segment));
        let Some((name, known)) = longest else { return Ok(None) };
        let path = self.backups.segments().join(name);
        Ok(self.can_extend(&path, known, segment)?.then_some((path, known)))
    }

    /// Whether the file at `path` can be extended to `segment`. The file must end at `known`, because further bytes may
    /// belong to another backup.
    fn can_extend(&self, path: &Path, known: u64, segment: &SegmentRecord) -> Result<bool> {
        let is_marked = self.markers.has(Marker::Damaged, path) || self.markers.has(Marker::Abandoned, path);
        Ok(!is_marked && known < length_of(segment) && length_at(self.backups.disk(), path)? == Some(known))
    }
}
