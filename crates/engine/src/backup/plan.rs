//! `Plan`: decides which bytes a backup needs from its store, and on which files of the repository it builds.
//!
//! `ArrivingBackup` makes a plan, and carries it out. For each segment, the plan takes the first way that
//! works:
//!
//! 1. The repository has the file: reuse it.
//! 2. It has a shorter copy from an earlier backup: extend that file.
//! 3. It has the partial file of a failed backup: resume that copy.
//! 4. Copy the whole segment.
//!
//! The name of a file has the id of its segment, its length, and its nonce. Yet a name does not prove the
//! contents of a log segment: a store that is set back to an older copy writes other frames into the same
//! segment. So the plan also requests the end of the log that the repository has, in order to compare it. An
//! extension or a resumption begins with such an *overlap*, and a reused log gets a part that only compares.
//! Earlier segments need no comparison, because the store drew the nonce of their successor after it had
//! sealed them.
//!
//! For example, the repository has 500 KiB of a log segment that has grown to 800 KiB. The part is an
//! extension that requests 436 to 800 KiB, and its `known` is 500 KiB. It begins earlier if the last frame in
//! the repository does.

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
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::frame::{self, FrameHeader};
use crate::format::segment_header::{self, SegmentKind};
use crate::format::{UNIT, names};

/// The least length of an overlap, unless the file is shorter.
const COMPARED_BYTES: u64 = 64 << 10;

/// The way in which the bytes of a part reach the backup.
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
    /// The name of the segment and the offsets, as the sender gets them.
    pub(super) range: MissingPart,
    pub(super) segment: SegmentDescription,
    pub(super) delivery: Delivery,
    /// The file that gets the bytes.
    pub(super) path: PathBuf,
    /// The end of the bytes that the file has already. Bytes before this offset are compared, and later bytes
    /// are written.
    pub(super) known: u64,
}

/// The work of one backup or round.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The parts in the order in which they must arrive.
    pub(super) parts: Vec<Part>,
    /// The segments with old bytes that must be read again before a manifest names them.
    pub(super) reread: Vec<SegmentDescription>,
    /// The file names of the reused segments that the previous round did not have. A failed backup may have left
    /// them.
    pub(super) reused_names: BTreeSet<String>,
    /// The number of segments that need no new byte.
    pub(super) reused: u64,
}

impl Plan {
    /// The plan for `round`. `sent` is the present catalog of the store.
    pub(super) fn of(backups: &Backups, round: &Round, sent: &Catalog, markers: &Markers) -> Result<Self> {
        let mut planner = Planner { backups, round, markers, file_names: None };
        let mut plan = Self::default();
        // The last reused log segment, which needs a comparison unless a later extension makes one.
        let mut last_reused_log = None;
        for segment in &round.segments {
            let is_log = segment.kind == SegmentKind::Log;
            // The scrub of a continuous backup verifies the files in its manifest. Other old bytes, such as
            // those that a failed round has left, must be read again.
            let length_in_previous_round = planner.previous_of(segment).map(length_of);
            if backups.has_file(segment, markers)? {
                plan.reused += 1;
                if is_log {
                    last_reused_log = Some(segment);
                }
                if length_in_previous_round != Some(length_of(segment)) {
                    plan.reused_names.insert(names::backed_up(segment));
                    plan.reread.push(segment.clone());
                }
                continue;
            }
            let part = planner.part_to_copy(segment)?;
            if part.delivery == Delivery::Extension {
                if is_log {
                    last_reused_log = None;
                }
                if length_in_previous_round != Some(part.known) {
                    plan.reread.push(segment.clone());
                }
            }
            plan.parts.push(part);
        }
        if let Some(log) = last_reused_log {
            planner.prepend_comparison(&mut plan, log, log)?;
        }
        // Also compare the newest log segment that both the store and the previous round have. The loop above
        // misses that segment if the round does not ask for it, as when the store has less of it than the
        // backup.
        for log in sent.of_kind(SegmentKind::Log).rev() {
            if let Some(stored) = planner.previous_of(log) {
                planner.prepend_comparison(&mut plan, log, stored)?;
                break;
            }
        }
        Ok(plan)
    }
}

struct Planner<'a> {
    backups: &'a Backups,
    round: &'a Round,
    markers: &'a Markers,
    /// The names of all segment files in the repository. They are listed at the first need.
    file_names: Option<BTreeSet<String>>,
}

impl<'a> Planner<'a> {
    /// The entry for `segment` in the manifest of the previous round, where it may be shorter.
    fn previous_of(&self, segment: &SegmentDescription) -> Option<&'a SegmentDescription> {
        self.round.previous.as_ref()?.catalog.segment(segment.id)
    }

    /// The part that creates the file of `segment`: an extension, a resumption or a whole copy.
    fn part_to_copy(&mut self, segment: &SegmentDescription) -> Result<Part> {
        if let Some((earlier_copy, length)) = self.extendable_copy(segment)? {
            return self.part(segment, Delivery::Extension, earlier_copy, length);
        }
        let partial = self.backups.segments_dir().join(names::partial(segment));
        match length_at(self.backups.disk(), &partial)? {
            Some(length) if (1..=length_of(segment)).contains(&length) => {
                self.part(segment, Delivery::Resumption, partial, length)
            }
            _ => self.part(segment, Delivery::Whole, partial, 0),
        }
    }

    /// Begins the plan with a part that compares the store's segment `log` with `stored`, its copy in the
    /// repository. Does nothing if they share no frame, if another part compares that file, or if the file is
    /// unusable.
    fn prepend_comparison(
        &self,
        plan: &mut Plan,
        log: &SegmentDescription,
        stored: &SegmentDescription,
    ) -> Result<()> {
        let path = self.backups.segment(stored);
        let common_length = length_of(log).min(length_of(stored));
        let has_frames = common_length > segment_header::LENGTH;
        let is_needed = has_frames && plan.parts.iter().all(|part| part.path != path);
        if is_needed && self.backups.has_file(stored, self.markers)? {
            plan.parts.insert(0, self.part(log, Delivery::Comparison, path, common_length)?);
        }
        Ok(())
    }

    /// A part for the file at `path`, which has the first `known` bytes of `segment`. The part begins before
    /// `known`, so that the overlap can be compared.
    fn part(
        &self,
        segment: &SegmentDescription,
        delivery: Delivery,
        path: PathBuf,
        known: u64,
    ) -> Result<Part> {
        let mut start = known.saturating_sub(COMPARED_BYTES);
        if segment.kind == SegmentKind::Log && start > 0 {
            // Two histories can end with the same long value. The header of its frame tells them apart, so
            // the overlap must include that header.
            match self.last_frame_start(segment, &path, known) {
                Ok(frame_start) => start = start.min(frame_start),
                // A comparison of the whole file meets this damage again, and rejects the file.
                Err(CheckError::Damage(_)) => start = 0,
                Err(CheckError::Other(error)) => return Err(error),
            }
        }
        let end = if delivery == Delivery::Comparison { known } else { length_of(segment) };
        let range = MissingPart { name: names::backed_up(segment), start, end };
        Ok(Part { range, segment: segment.clone(), delivery, path, known })
    }

    /// The offset of the last frame header before `end`; 0 if there is none.
    ///
    /// The search goes backwards through the file, window by window. Frames begin at multiples of `UNIT`,
    /// which is eight bytes, so it tries to decode a header at each such offset.
    fn last_frame_start(&self, segment: &SegmentDescription, path: &Path, end: u64) -> CheckResult<u64> {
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
    fn extendable_copy(&mut self, segment: &SegmentDescription) -> Result<Option<(PathBuf, u64)>> {
        let previous = self.previous_of(segment);
        let may_grow = match segment.kind {
            // A later round looks for an earlier copy only if its previous manifest has the segment.
            SegmentKind::Log => previous.is_some() || self.round.previous.is_none(),
            // A linked segment is a file of a record log. A local backup of a store may have a hard link to
            // that very file, to which the record log still writes. The backups of a cluster have copies.
            SegmentKind::Linked => previous.is_some() && matches!(self.backups.owner, Owner::Cluster(_)),
            SegmentKind::Stream | SegmentKind::Compacted => false,
        };
        if !may_grow {
            return Ok(None);
        }
        // Try the file of the previous round first, which saves a listing of the directory. That fails if
        // another backup has extended the file since.
        if let Some(previous) = previous {
            let path = self.backups.segment(previous);
            if self.can_extend(&path, length_of(previous), segment)? {
                return Ok(Some((path, length_of(previous))));
            }
        }
        if self.file_names.is_none() {
            self.file_names = Some(self.backups.names_in(&self.backups.segments_dir())?);
        }
        let longest =
            self.file_names.as_ref().and_then(|file_names| names::longest_copy(file_names, segment));
        let Some((name, length)) = longest else { return Ok(None) };
        let path = self.backups.segments_dir().join(name);
        Ok(self.can_extend(&path, length, segment)?.then_some((path, length)))
    }

    /// Whether the file at `path` can be extended to `segment`. The file must end at `named_length`, the
    /// length in its name, because further bytes may belong to another backup.
    fn can_extend(&self, path: &Path, named_length: u64, segment: &SegmentDescription) -> Result<bool> {
        let is_marked = self.markers.has(Marker::Damaged, path) || self.markers.has(Marker::Abandoned, path);
        if is_marked || named_length >= length_of(segment) {
            return Ok(false);
        }
        Ok(length_at(self.backups.disk(), path)? == Some(named_length))
    }
}
