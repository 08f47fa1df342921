//! The main step of recovery: opens the segments that the catalog lists, and replays them.
//!
//! [`ListedReader::read`] takes the segments by kind:
//!
//! 1. Stream and linked segments hold only values, so they are opened and not replayed.
//! 2. Compacted segments are replayed, unless a checkpoint covers them.
//! 3. Log segments are replayed in order, from the end of the checkpoint on. The catalog records the end of
//!    the sealed ones. The end of the last, active one must be found in its file, unless a running writer has
//!    published it.
//!
//! Invariant: the frames that a checkpoint covers are not read. The checkpoint has the state of the log after
//! them.

use std::sync::{Arc, Weak};

use super::active::{ActiveScan, ActiveTail, NO_VOID_FRAMES, read_active};
use super::followed::read_published;
use super::policy::RecoveryPolicy;
use super::{Files, LogState, Replay, missing_frames, report_hole_before, state_before};
use super::{open_segment, replay_sealed, report_if_stream_is_missing};
use crate::error::Result;
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::segment_header::{self, SegmentKind};
use crate::log::checkpoint::coverage::Coverage;
use crate::log::segment::Segment;
use crate::numbers::{FrameNumber, Sequence};

/// One pass over the segments of a catalog.
pub(super) struct ListedReader<'a> {
    pub(super) files: &'a Files<'a>,
    pub(super) catalog: &'a Catalog,
    /// The checkpoint from which the open continues.
    pub(super) covered: Option<&'a Coverage>,
    /// The last frame that a running writer has published; `None` if no writer runs.
    pub(super) published_frame: Option<FrameNumber>,
    /// The last frame that is known to have been durable, from any source: the catalog, a checkpoint, an
    /// unlisted segment, or a sealed segment.
    pub(super) highest_watermark: FrameNumber,
    pub(super) policy: &'a mut RecoveryPolicy,
    pub(super) replay: &'a mut dyn Replay,
}

/// The contents of the segments that a catalog lists.
pub(super) struct ListedSegments {
    pub(super) segments: Vec<Arc<Segment>>,
    pub(super) active: Option<ActiveTail>,
    pub(super) state: LogState,
}

impl ListedReader<'_> {
    pub(super) fn read(mut self) -> Result<ListedSegments> {
        let catalog = self.catalog;
        let state = LogState {
            time: catalog.time,
            retention_watermark: catalog.retention_watermark,
            ..LogState::default()
        };
        let mut listed = ListedSegments { segments: Vec::new(), active: None, state };
        self.add_value_segments(&mut listed.segments)?;
        for description in catalog.of_kind(SegmentKind::Compacted) {
            self.read_compacted(description, &mut listed)?;
        }
        for description in catalog.of_kind(SegmentKind::Log) {
            self.read_log(description, &mut listed)?;
        }
        if listed.active.is_none() {
            self.end_without_active_segment(&mut listed.state)?;
        }
        // After a compaction, the newest sequence and time may be in no log frame, but the catalog has them.
        if listed.state.last_sequence == Sequence(0) {
            listed.state.last_sequence = catalog.last_sequence;
        }
        Ok(listed)
    }

    /// Returns the segment with the length of its file, or `None` if the policy skips it.
    fn open(
        &mut self,
        description: &SegmentDescription,
        covered: Option<&Coverage>,
    ) -> Result<Option<(Arc<Segment>, u64)>> {
        open_segment(self.files, description, covered, self.policy)
    }

    /// Adds the stream and linked segments. They only hold values, so there is nothing to replay.
    fn add_value_segments(&mut self, segments: &mut Vec<Arc<Segment>>) -> Result<()> {
        let Files { disk, dir, .. } = *self.files;
        for description in self.catalog.of_kind(SegmentKind::Stream) {
            // A normal open does not look at the file, because a stream is mapped only when it is read.
            if self.policy.skips() {
                let is_missing = report_if_stream_is_missing(disk, dir, description, self.policy)?;
                if is_missing {
                    continue;
                }
            }
            // A lease protects a stream for a commit that is still under way, and there is none.
            let no_lease = Weak::new();
            segments.push(Arc::new(Segment::stream(dir, description, Arc::clone(disk), no_lease)));
        }
        for description in self.catalog.of_kind(SegmentKind::Linked) {
            if let Some((segment, _)) = self.open(description, None)? {
                segments.push(segment);
            }
        }
        Ok(())
    }

    fn read_compacted(
        &mut self,
        description: &SegmentDescription,
        listed: &mut ListedSegments,
    ) -> Result<()> {
        let Some((segment, _)) = self.open(description, self.covered)? else { return Ok(()) };
        // A checkpoint is used only if it covers all compacted segments.
        if self.covered.is_none() {
            // A compacted segment numbers its frames independently of the log.
            let mut own_state = state_before(description);
            let start = segment_header::LENGTH;
            replay_sealed(
                &segment,
                description,
                start,
                self.files.identity,
                &mut own_state,
                self.policy,
                self.replay,
            )?;
            listed.state.epoch = listed.state.epoch.max(own_state.epoch);
        }
        listed.segments.push(segment);
        Ok(())
    }

    fn read_log(&mut self, description: &SegmentDescription, listed: &mut ListedSegments) -> Result<()> {
        let ListedSegments { segments, active, state } = listed;
        let Some((segment, length)) = self.open(description, self.covered)? else {
            // The description of a sealed segment in the catalog is valid even without the file.
            if let Some(sealed) = description.sealed {
                state.last_frame = sealed.last_frame;
                state.last_sequence = sealed.last_sequence;
                self.highest_watermark = self.highest_watermark.max(sealed.last_frame);
            }
            return Ok(());
        };
        // Compaction removes the beginning of the log, so the first segment may begin with any frame.
        let is_first_segment = state.last_frame == FrameNumber(0);
        if !is_first_segment && description.first_frame != state.last_frame.next() {
            report_hole_before(&segment, description.first_frame, state, self.policy)?;
        }

        // Skip the frames that the checkpoint covers: the whole segment, its beginning, or none.
        let mut start = segment_header::LENGTH;
        let mut epoch = 0;
        match (self.covered, description.sealed) {
            (Some(covered), Some(sealed)) if description.id < covered.end_segment() => {
                state.last_frame = sealed.last_frame;
                segments.push(segment);
                return Ok(());
            }
            (Some(covered), _) if description.id == covered.end_segment() => {
                *state = covered.state(*state);
                start = covered.end_offset();
                epoch = covered.epoch;
            }
            _ => state.last_frame = state_before(description).last_frame,
        }

        let identity = self.files.identity;
        if description.sealed.is_some() {
            replay_sealed(&segment, description, start, identity, state, self.policy, self.replay)?;
            self.highest_watermark = self.highest_watermark.max(state.last_frame);
            segments.push(segment);
        } else {
            state.durable_watermark = self.highest_watermark;
            let scan = ActiveScan {
                start,
                epoch,
                length,
                fallback_sequence: self.catalog.last_sequence,
                void_from: NO_VOID_FRAMES,
                identity,
            };
            let tail = match self.published_frame {
                Some(last) => read_published(segment, &scan, last, state, self.replay)?,
                None => read_active(segment, &scan, state, self.policy, self.replay)?,
            };
            segments.push(Arc::clone(&tail.segment));
            *active = Some(tail);
        }
        Ok(())
    }

    /// Takes the end of the log from the catalog, and reports durable frames beyond that end as missing.
    fn end_without_active_segment(&mut self, state: &mut LogState) -> Result<()> {
        state.last_frame = state.last_frame.max(self.catalog.last_frame);
        state.last_sequence = state.last_sequence.max(self.catalog.last_sequence);
        state.durable_watermark = self.highest_watermark;
        if state.last_frame < state.durable_watermark {
            let finding = missing_frames(self.files.dir, 0, state.last_frame, state.durable_watermark);
            self.policy.report(finding)?;
        }
        Ok(())
    }
}
