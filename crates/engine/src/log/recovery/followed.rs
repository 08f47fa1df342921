//! The parts of recovery for a store that several processes have open. A reader without the lock *follows*
//! the log: the writer *publishes* the number of its last visible frame, and the reader replays up to that
//! frame.
//!
//! | who | needs |
//! | --- | --- |
//! | a reader that opens | [`Observed`], [`load_catalog`], [`read_published`] |
//! | a reader that catches up | [`open_new_segment`], [`replay_next`] |
//! | a reader that takes over as the writer | [`find_last_frame`], [`durable_prefix`] |
//! | a writer that recovers the log | [`settle_in_place`], [`write_again`] |
//!
//! The indexes of readers refer to the undecided frames, so a recovering writer makes them durable in their
//! place.
//!
//! Invariants: a replay of published frames touches no byte after the last of them. Only `find_last_frame`
//! searches beyond, once the writer has ended. While a store has readers, no valid frame moves or changes.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::active::{ActiveScan, NO_VOID_FRAMES, read_active};
use super::policy::RecoveryPolicy;
use super::{
    ActiveTail, Files, LogState, Recovered, Replay, advance_state, bad_body, bad_header, frames_of,
    open_segment, replay_frame, replay_undecided,
};
use crate::env::{Access, Disk};
use crate::error::{Error, Result};
use crate::format::catalog::{Catalog, SegmentDescription};
use crate::format::entry::{EntryHeader, Layout};
use crate::format::frame::FrameHeader;
use crate::format::identity::Identity;
use crate::format::{UNIT, segment_header};
use crate::log::catalog_file::{self, Loaded};
use crate::log::frame_reader::{FrameStatus, VerifyDepth};
use crate::log::segment::Segment;
use crate::log::writer::LogContext;
use crate::numbers::FrameNumber;
use crate::planted::{Bug, planted};

/// The state of a store that a reader without the lock has observed.
#[derive(Clone, Debug)]
pub(crate) struct Observed {
    /// The reader has pinned all segments of this catalog, so no writer removes their files.
    pub(crate) catalog: Catalog,
    /// The last visible frame, which lies in these segments. `None` if no writer was running.
    pub(crate) frame: Option<FrameNumber>,
    /// The least length of the map of a file that may grow.
    pub(crate) map_bytes: u64,
}

/// Opens a log segment or a linked segment that has entered the catalog since the reader's open. If the file
/// may grow, its map has at least `map_bytes`.
pub(crate) fn open_new_segment(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: &Identity,
    description: &SegmentDescription,
    map_bytes: u64,
) -> Result<Arc<Segment>> {
    let files = Files { disk, dir, identity, map_bytes };
    let coverage = None;
    let opened = open_segment(&files, description, coverage, &mut RecoveryPolicy::Refuse)?;
    let (segment, _) = opened.expect("this policy skips nothing");
    Ok(segment)
}

/// Replays the published frame at `offset`, which must follow `state` and end by `end`. Returns its header.
pub(crate) fn replay_next(
    segment: &Arc<Segment>,
    (offset, end): (u64, u64),
    identity: &Identity,
    state: &mut LogState,
    replay: &mut dyn Replay,
) -> Result<FrameHeader> {
    let map = segment.map()?;
    let mut frames = frames_of(segment, &map, end.min(map.length()), identity);
    let io = |e| Error::io("read", &segment.path, &e);
    let policy = &mut RecoveryPolicy::Refuse;
    // The writer has published this frame, so any damage is corruption. Values are verified when they are
    // read.
    let finding = match frames.verify(offset, VerifyDepth::Keys).map_err(io)? {
        FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _) => {
            advance_state(segment, offset, &header, identity, state, policy)?;
            replay_frame(segment, &mut frames, offset, &header, state, replay)?;
            return Ok(header);
        }
        FrameStatus::BadBody(header) => {
            let fault = frames.body_fault(offset, &header).map_err(io)?;
            bad_body(segment, offset, &header, fault)
        }
        FrameStatus::NoFrame => bad_header(segment, offset, state, state.last_frame.next()),
    };
    Err(policy.report(finding).expect_err("this policy skips nothing"))
}

/// Replays the active segment of a running writer up to the frame `last`, which that writer has published.
/// The result has no undecided frames, because this reader has nothing to decide. So its `durable_end` is the
/// end of the published frames, even if the writer has not synced them.
pub(super) fn read_published(
    segment: Arc<Segment>,
    scan: &ActiveScan<'_>,
    last: FrameNumber,
    state: &mut LogState,
    replay: &mut dyn Replay,
) -> Result<ActiveTail> {
    let mut end = scan.start;
    while state.last_frame < last {
        let header = replay_next(&segment, (end, scan.length), scan.identity, state, replay)?;
        end += header.frame_length();
    }
    Ok(ActiveTail { segment, durable_end: end, durable: *state, undecided: Vec::new(), end, torn_bytes: 0 })
}

/// Replays nothing.
pub(crate) struct Ignore;

impl Replay for Ignore {
    fn frame(&mut self, _: &Arc<Segment>, _: u64, _: &FrameHeader) {}

    fn entry(&mut self, _: &Arc<Segment>, _: &EntryHeader<'_>, _: &Layout) {}
}

/// The last valid frame of an active segment whose writer has ended. Replays nothing. The search begins at
/// the offset `start`, where the log has `state`. The file has `length` bytes.
pub(crate) fn find_last_frame(
    segment: &Arc<Segment>,
    (start, length): (u64, u64),
    identity: &Identity,
    mut state: LogState,
) -> Result<FrameNumber> {
    let scan = ActiveScan {
        start,
        epoch: 0,
        length,
        fallback_sequence: state.last_sequence,
        void_from: NO_VOID_FRAMES,
        identity,
    };
    let tail = read_active(Arc::clone(segment), &scan, &mut state, &mut RecoveryPolicy::Refuse, &mut Ignore)?;
    Ok(tail.last_valid_frame(&state))
}

/// An offset in a replayed segment before which all frames are durable. It may be lower than necessary,
/// because only the frame starts that the segment remembers are tested. The new writer makes the bytes from
/// there on durable with `settle_in_place`.
pub(crate) fn durable_prefix(segment: &Segment, identity: &Identity, state: &LogState) -> Result<u64> {
    let map = segment.map()?;
    let mut frames = frames_of(segment, &map, segment.end(), identity);
    for start_in_units in segment.frame_starts().all().into_iter().rev() {
        let start = u64::from(start_in_units) * UNIT;
        if let Ok(Some((header, _))) = frames.header(start)
            && header.number <= state.durable_watermark
        {
            return Ok(start);
        }
    }
    Ok(segment_header::LENGTH)
}

/// Makes `bytes` of a segment durable. A sync alone would skip pages whose writeback has failed, so the same
/// bytes are written again first.
pub(super) fn write_again(context: &LogContext, segment: &Segment, bytes: Range<u64>) -> Result<()> {
    const PIECE_BYTES: usize = 1 << 20;
    let write = || {
        let file = context.environment.disk.open(&segment.path, Access::Write)?;
        // On a full disk that copies on write, each piece takes only its own blocks from the reserve.
        for start in bytes.clone().step_by(PIECE_BYTES) {
            let end = bytes.end.min(start + PIECE_BYTES as u64);
            context.reserve.overwrite(|| file.write_again(start..end))?;
        }
        if planted(Bug::NoSyncAfterRecovery) { Ok(()) } else { file.sync_whole() }
    };
    write().map_err(|e| Error::io("write to", &segment.path, &e))
}

/// Makes the undecided frames durable in their place, and replays them. Afterwards `recovered` has no
/// undecided frames.
pub(super) fn settle_in_place(
    context: &LogContext,
    recovered: &mut Recovered,
    replay: &mut dyn Replay,
) -> Result<()> {
    let Some(tail) = &mut recovered.active else { return Ok(()) };
    // The offsets decide, and not the list `undecided`. A reader that takes over has replayed all frames
    // already, so its list is empty although their bytes must still be written again.
    if tail.durable_end >= tail.end {
        return Ok(());
    }
    write_again(context, &tail.segment, tail.durable_end..tail.end)?;
    let state = &mut recovered.state;
    replay_undecided(tail, &context.identity, state, &mut RecoveryPolicy::Refuse, replay)?;
    state.durable_watermark = state.last_frame;
    tail.durable_end = tail.end;
    tail.durable = *state;
    tail.undecided = Vec::new();
    // A log that had frames to settle does not count as cleanly closed, so the writer will begin a new
    // segment.
    recovered.catalog.closed = false;
    Ok(())
}

/// The observed catalog, or else the one on the disk.
pub(crate) fn load_catalog(disk: &dyn Disk, dir: &Path, observed: Option<&Observed>) -> Result<Loaded> {
    match observed {
        Some(observed) => {
            Ok(Loaded { catalog: Some(observed.catalog.clone()), damaged: Vec::new(), missing: Vec::new() })
        }
        None => catalog_file::load(disk, dir),
    }
}
