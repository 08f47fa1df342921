//! Reads a log that another process writes, and recovers a log that other processes read.
//!
//! Invariants: a reader touches no byte after the published frame. While a store has readers, no valid frame
//! moves or changes.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::active::{ActiveScan, read_active};
use super::policy::RecoveryPolicy;
use super::{
    ActiveTail, LogState, Recovered, Replay, advance, bad_body, bad_header, frames_of, open_segment,
    replay_frame, replay_undecided,
};
use crate::env::{Access, Disk};
use crate::error::{Error, Result};
use crate::format::catalog::{Catalog, SegmentRecord};
use crate::format::entry::{EntryHead, Layout};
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
    /// All segments of this catalog are pinned.
    pub(crate) catalog: Catalog,
    /// The last visible frame, which lies in these segments. `None` if no writer was running.
    pub(crate) frame: Option<FrameNumber>,
    /// The least length of the map of a file that may grow.
    pub(crate) map_bytes: u64,
}

/// Opens a log segment or a linked one that has entered the catalog.
pub(crate) fn open_new_segment(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    identity: &Identity,
    record: &SegmentRecord,
    map_bytes: u64,
) -> Result<Arc<Segment>> {
    let opened = open_segment(disk, dir, identity, record, None, map_bytes, &mut RecoveryPolicy::Refuse)?;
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
    let fault = match frames.verify(offset, VerifyDepth::Keys).map_err(io)? {
        FrameStatus::Valid(header) | FrameStatus::BadPayloads(header, _) => {
            advance(segment, offset, &header, identity, state, policy)?;
            replay_frame(segment, &mut frames, offset, &header, state, replay)?;
            return Ok(header);
        }
        FrameStatus::BadBody(header) => {
            bad_body(segment, offset, &header, frames.body_fault(offset, &header).map_err(io)?)
        }
        FrameStatus::NoFrame => bad_header(segment, offset, state, state.last_frame.next()),
    };
    Err(policy.report(fault).expect_err("this policy skips nothing"))
}

/// Replays the active segment up to the frame `last`.
pub(super) fn read_published(
    segment: Arc<Segment>,
    scan: &ActiveScan<'_>,
    last: FrameNumber,
    state: &mut LogState,
    replay: &mut dyn Replay,
) -> Result<ActiveTail> {
    let mut end = scan.start;
    while state.last_frame < last {
        end += replay_next(&segment, (end, scan.length), scan.identity, state, replay)?.frame_length();
    }
    Ok(ActiveTail { segment, durable_end: end, durable: *state, undecided: Vec::new(), end, torn_bytes: 0 })
}

/// Replays nothing.
pub(crate) struct Ignore;

impl Replay for Ignore {
    fn frame(&mut self, _: &Arc<Segment>, _: u64, _: &FrameHeader) {}

    fn entry(&mut self, _: &Arc<Segment>, _: &EntryHead<'_>, _: &Layout) {}
}

/// The last valid frame of an active segment whose writer has ended. `state` is that of the log at `start`, and
/// `length` that of the file.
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
        recorded: state.last_sequence,
        before: FrameNumber(u64::MAX),
        identity,
    };
    let tail = read_active(Arc::clone(segment), &scan, &mut state, &mut RecoveryPolicy::Refuse, &mut Ignore)?;
    Ok(tail.undecided.last().map_or(state.last_frame, |(_, header)| header.number))
}

/// An offset in a replayed segment before which all frames are durable.
pub(crate) fn durable_prefix(segment: &Segment, identity: &Identity, state: &LogState) -> Result<u64> {
    let map = segment.map()?;
    let mut frames = frames_of(segment, &map, segment.end(), identity);
    let mut starts = segment.frame_starts().all().into_iter().rev().map(|start| u64::from(start) * UNIT);
    let is_durable = |start: &u64| match frames.header(*start) {
        Ok(Some((header, _))) => header.number <= state.durable_watermark,
        Ok(None) | Err(_) => false,
    };
    Ok(starts.find(is_durable).unwrap_or(segment_header::LENGTH))
}

/// Makes `bytes` of a segment durable. A sync alone would skip pages whose writeback has failed, so the same bytes are
/// written again first.
pub(super) fn write_again(context: &LogContext, segment: &Segment, bytes: Range<u64>) -> Result<()> {
    const PIECE_BYTES: usize = 1 << 20;
    let map = segment.map()?;
    let write = || {
        let file = context.environment.disk.open(&segment.path, Access::Write)?;
        for at in bytes.clone().step_by(PIECE_BYTES) {
            let piece = map.slice(at, (bytes.end - at).min(PIECE_BYTES as u64));
            // The source of a write must not be its target.
            let copy = piece.ok_or(std::io::ErrorKind::UnexpectedEof)?.to_vec();
            context.reserve.overwrite(|| file.write_all_at(&copy, at))?;
        }
        if planted(Bug::NoSyncAfterRecovery) { Ok(()) } else { file.sync_whole() }
    };
    write().map_err(|e| Error::io("write to", &segment.path, &e))
}

/// Makes the undecided frames durable in their place, and replays them.
pub(super) fn settle_in_place(
    context: &LogContext,
    recovered: &mut Recovered,
    replay: &mut dyn Replay,
) -> Result<()> {
    let Some(tail) = recovered.active.as_mut().filter(|tail| tail.durable_end < tail.end) else {
        return Ok(());
    };
    write_again(context, &tail.segment, tail.durable_end..tail.end)?;
    let state = &mut recovered.state;
    replay_undecided(tail, &context.identity, state, &mut RecoveryPolicy::Refuse, replay)?;
    state.durable_watermark = state.last_frame;
    tail.durable_end = tail.end;
    tail.durable = *state;
    tail.undecided = Vec::new();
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
