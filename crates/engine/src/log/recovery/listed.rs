//! Opens the segments that the catalog lists, and replays them: first the compacted segments, then the log in order.
//!
//! Invariant: the frames that a checkpoint covers are not read. The checkpoint has the state of the log after them.

use std::sync::{Arc, Weak};

use super::active::{ActiveScan, ActiveTail, read_active};
use super::followed::read_published;
use super::policy::RecoveryPolicy;
use super::{Files, LogState, Replay, at_start_of, hole_before, missing_frames};
use super::{open_segment, replay_sealed, stream_is_missing};
use crate::error::Result;
use crate::format::catalog::{Catalog, SegmentRecord};
use crate::format::segment_header::{self, SegmentKind};
use crate::log::checkpoint::coverage::Coverage;
use crate::log::segment::Segment;
use crate::numbers::FrameNumber;

/// One pass over the segments of a catalog.
pub(super) struct ListedReader<'a> {
    pub(super) files: &'a Files<'a>,
    pub(super) catalog: &'a Catalog,
    /// The checkpoint from which the open continues.
    pub(super) covered: Option<&'a Coverage>,
    /// The last frame that a running writer has published; `None` if no writer runs.
    pub(super) published_frame: Option<FrameNumber>,
    /// The highest durable watermark so far, from any source.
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
        for record in catalog.of_kind(SegmentKind::Compacted) {
            self.read_compacted(record, &mut listed)?;
        }
        for record in catalog.of_kind(SegmentKind::Log) {
            self.read_log(record, &mut listed)?;
        }
        if listed.active.is_none() {
            self.end_without_active_segment(&mut listed.state)?;
        }
        // After a compaction, the newest sequence and time may be in no log frame, but the catalog has them.
        if listed.state.last_sequence.0 == 0 {
            listed.state.last_sequence = catalog.last_sequence;
        }
        Ok(listed)
    }

    /// Returns the segment with the length of its file, or `None` if the policy skips it.
    fn open(
        &mut self,
        record: &SegmentRecord,
        covered: Option<&Coverage>,
    ) -> Result<Option<(Arc<Segment>, u64)>> {
        let Files { disk, dir, identity, map_bytes } = *self.files;
        open_segment(disk, dir, identity, record, covered, map_bytes, self.policy)
    }

    /// Adds the stream and linked segments. They only hold values, so there is nothing to replay.
    fn add_value_segments(&mut self, segments: &mut Vec<Arc<Segment>>) -> Result<()> {
        let Files { disk, dir, .. } = *self.files;
        for record in self.catalog.of_kind(SegmentKind::Stream) {
            if self.policy.skips() && stream_is_missing(disk, dir, record, self.policy)? {
                continue;
            }
            segments.push(Arc::new(Segment::stream(dir, record, Arc::clone(disk), Weak::new())));
        }
        for record in self.catalog.of_kind(SegmentKind::Linked) {
            if let Some((segment, _)) = self.open(record, None)? {
                segments.push(segment);
            }
        }
        Ok(())
    }

    fn read_compacted(&mut self, record: &SegmentRecord, listed: &mut ListedSegments) -> Result<()> {
        let Some((segment, _)) = self.open(record, self.covered)? else { return Ok(()) };
        if self.covered.is_none() {
            // A compacted segment numbers its frames independently of the log.
            let mut own_state = at_start_of(record);
            let start = segment_header::LENGTH;
            replay_sealed(
                &segment,
                record,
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

    fn read_log(&mut self, record: &SegmentRecord, listed: &mut ListedSegments) -> Result<()> {
        let ListedSegments { segments, active, state } = listed;
        let Some((segment, length)) = self.open(record, self.covered)? else {
            // The record of a sealed segment in the catalog is valid even without the file.
            if let Some(sealed) = record.sealed {
                state.last_frame = sealed.last_frame;
                state.last_sequence = sealed.last_sequence;
                self.highest_watermark = self.highest_watermark.max(sealed.last_frame);
            }
            return Ok(());
        };
        if state.last_frame.0 != 0 && record.first_frame != state.last_frame.next() {
            hole_before(&segment, record.first_frame, state, self.policy)?;
        }

        // Skip the frames that the checkpoint covers.
        let mut start = segment_header::LENGTH;
        let mut epoch = 0;
        match (self.covered, record.sealed) {
            (Some(covered), Some(sealed)) if record.id < covered.end_segment() => {
                state.last_frame = sealed.last_frame;
                segments.push(segment);
                return Ok(());
            }
            (Some(covered), _) if record.id == covered.end_segment() => {
                *state = covered.state(*state);
                start = covered.end_offset();
                epoch = covered.epoch;
            }
            _ => state.last_frame = at_start_of(record).last_frame,
        }

        let identity = self.files.identity;
        if record.sealed.is_some() {
            replay_sealed(&segment, record, start, identity, state, self.policy, self.replay)?;
            self.highest_watermark = self.highest_watermark.max(state.last_frame);
            segments.push(segment);
        } else {
            state.durable_watermark = self.highest_watermark;
            let recorded = self.catalog.last_sequence;
            let scan = ActiveScan { start, epoch, length, recorded, before: FrameNumber(u64::MAX), identity };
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
            self.policy.report(missing_frames(
                self.files.dir,
                0,
                state.last_frame,
                state.durable_watermark,
            ))?;
        }
        Ok(())
    }
}
