//! Finds the end of the log in the active segment, whose end is not recorded. Distinguishes a torn write from
//! corruption.
//!
//! Each frame header records the durable watermark at the time of its write. So a later frame can prove that
//! an earlier one was durable, and [`read_active`] takes three passes:
//!
//! 1. It collects the consecutive frames, the *candidates*.
//! 2. It searches the rest of the file for further headers. After this, it knows the highest watermark.
//! 3. It replays the candidates up to that watermark. It lists the valid ones above it as undecided.
//!
//! ```text
//! | durable frames | undecided frames | torn bytes | zeros |
//!                  ^ durable_end      ^ end
//! ```
//!
//! For example, frames 1 to 5 are valid, frame 6 is damaged, and the header of frame 7 is valid. If the
//! highest watermark is 3, then frames 4 and 5 are undecided, and the torn bytes begin with frame 6. If frame
//! 7 records the watermark 6, then frame 6 was durable, and its loss is corruption.
//!
//! Under `RecoveryPolicy::Skip`, the first pass goes on after damage, so the candidates may have holes and
//! damaged keys. Only this policy returns from a report of corruption; the usual one fails the open.
//!
//! Invariant: a missing frame at or below the highest durable watermark is reported as corruption. Above that
//! watermark, the log ends before the first incomplete frame.

use std::sync::Arc;

use super::policy::RecoveryPolicy;
use super::{FrameHeader, FrameKind, LogState, Replay, advance_state, frames_of, replay_frame};
use super::{bad_body, bad_header, reconstructed_header};
use crate::error::{Error, Result};
use crate::format::bytes::trailing_zeros;
use crate::format::identity::Identity;
use crate::format::{CHUNK_BYTES, UNIT, frame};
use crate::log::frame_reader::{FrameReader, FrameStatus, VerifyDepth};
use crate::log::frame_reader::{MapSource, Source as _};
use crate::log::segment::Segment;
use crate::numbers::{FrameNumber, Sequence};
use crate::planted::{Bug, planted};

/// The end of the active segment.
#[derive(Debug)]
pub(crate) struct ActiveTail {
    pub(crate) segment: Arc<Segment>,
    /// The end of the last frame that was certainly durable.
    pub(crate) durable_end: u64,
    /// The state of the log at `durable_end`.
    pub(crate) durable: LogState,
    /// The offsets and headers of the valid frames after `durable_end`, in order. They may not be durable.
    pub(crate) undecided: Vec<(u64, FrameHeader)>,
    /// The end of the last undecided frame, or `durable_end` if there is none.
    pub(crate) end: u64,
    /// Bytes of unfinished writes after `end`.
    pub(crate) torn_bytes: u64,
}

impl ActiveTail {
    /// The number of the last undecided frame. Without one, the last frame of `state`, the log before this
    /// tail.
    pub(super) fn last_valid_frame(&self, state: &LogState) -> FrameNumber {
        self.undecided.last().map_or(state.last_frame, |(_, header)| header.number)
    }
}

/// How to read a segment without a recorded end.
#[derive(Clone, Copy, Debug)]
pub(super) struct ActiveScan<'a> {
    /// Where to begin: after the segment's header, or after the frames that need no replay.
    pub(super) start: u64,
    /// The epoch of the log at `start`, or 0 if it is unknown. Each open for writing begins a new epoch, so a
    /// frame with a lower one is a stale leftover.
    pub(super) epoch: u32,
    pub(super) length: u64,
    /// The last sequence of the log, in case no frame shows it.
    pub(super) fallback_sequence: Sequence,
    /// Frames from this number on are void, because an earlier recovery has copied them into a later segment.
    /// Only a recovery without a catalog needs this; all others pass [`NO_VOID_FRAMES`].
    pub(super) void_from: FrameNumber,
    pub(super) identity: &'a Identity,
}

/// The value of [`ActiveScan::void_from`] if no later segment replaces a frame.
pub(super) const NO_VOID_FRAMES: FrameNumber = FrameNumber(u64::MAX);

/// A frame that may belong to the log.
struct Candidate {
    offset: u64,
    header: FrameHeader,
    validity: Validity,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Validity {
    Valid,
    /// The keys are valid, but at least one value fails its checksum.
    BadPayloads,
    /// Only the header is valid.
    BadBody,
}

/// The frames that may belong to the log, in order.
struct Candidates {
    frames: Vec<Candidate>,
    /// The offset at which the search ended.
    end: u64,
    /// The header of the frame at `end`, if the search ended because the body of that frame is invalid.
    bad_body_at_end: Option<FrameHeader>,
}

/// Collects all consecutive frames, even those with damaged values, and raises the durable watermark of
/// `state` to the highest one in their headers.
///
/// Under [`RecoveryPolicy::Skip`], the search continues after unreadable bytes. Frames there cannot be stale,
/// because a segment with an unfinished write is never continued.
fn collect_candidates(
    segment: &Segment,
    frames: &mut FrameReader<MapSource<'_>>,
    scan: &ActiveScan<'_>,
    state: &mut LogState,
    policy: &mut RecoveryPolicy,
) -> std::io::Result<Candidates> {
    let mut candidates: Vec<Candidate> = Vec::new();
    let mut offset = scan.start;
    let mut last_frame = state.last_frame;
    let mut epoch = scan.epoch;
    let mut bad_body_at_end = None;
    loop {
        let (header, validity) = match frames.verify(offset, VerifyDepth::Payloads)? {
            FrameStatus::Valid(header) => (header, Validity::Valid),
            FrameStatus::BadPayloads(header, _) => (header, Validity::BadPayloads),
            FrameStatus::BadBody(header) if policy.skips() => (header, Validity::BadBody),
            FrameStatus::BadBody(header) => {
                bad_body_at_end = Some(header);
                break;
            }
            FrameStatus::NoFrame if planted(Bug::ZerosValid) && offset + frame::LENGTH <= scan.length => {
                (header_from_zeros(last_frame, state), Validity::Valid)
            }
            FrameStatus::NoFrame if policy.skips() => {
                let Some(next) = frames.find_header(offset + UNIT)? else { break };
                let (next_offset, _) = next;
                let last_commit =
                    candidates.iter().rev().find(|frame| frame.header.kind == FrameKind::Commit);
                let last_sequence = last_commit.map_or(state.last_sequence, |commit| commit.header.sequence);
                let before = LogState { last_frame, last_sequence, ..*state };
                let Some((header, validity)) = reconstruct_durable_frame(frames, offset, &before, &next)?
                else {
                    offset = next_offset;
                    continue;
                };
                policy.report_recovered(reconstructed_header(segment, offset, &header));
                (header, validity)
            }
            FrameStatus::NoFrame => break,
        };

        let is_stale = header.epoch < epoch && !planted(Bug::StaleFramesValid);
        // Frames may be missing if the policy skips damage.
        let follows =
            if policy.skips() { header.number > last_frame } else { header.number == last_frame.next() };
        let is_void = header.number >= scan.void_from;
        if !follows || is_stale || is_void {
            break;
        }
        last_frame = header.number;
        epoch = header.epoch;
        state.durable_watermark = state.durable_watermark.max(header.durable_watermark);
        candidates.push(Candidate { offset, header, validity });
        offset += header.frame_length();
    }
    Ok(Candidates { frames: candidates, end: offset, bad_body_at_end })
}

/// Reconstructs the damaged header at `offset` from the log `before` it, and from the offset and header of
/// the `next` valid frame. Returns `None` if that fails, or if the frame is not known to have been durable.
fn reconstruct_durable_frame(
    frames: &mut FrameReader<MapSource<'_>>,
    offset: u64,
    before: &LogState,
    next: &(u64, FrameHeader),
) -> std::io::Result<Option<(FrameHeader, Validity)>> {
    let previous = (before.last_frame, before.last_sequence);
    let (header, validity) =
        match frames.verify_without_header(offset, previous, next, VerifyDepth::Payloads)? {
            FrameStatus::Valid(header) => (header, Validity::Valid),
            FrameStatus::BadPayloads(header, _) => (header, Validity::BadPayloads),
            FrameStatus::NoFrame | FrameStatus::BadBody(_) => return Ok(None),
        };
    // Above the durable watermark, a damaged header is a torn write.
    let (_, next_header) = next;
    let was_durable = header.number <= before.durable_watermark.max(next_header.durable_watermark);
    Ok(was_durable.then_some((header, validity)))
}

/// Raises the durable watermark of `state` to the highest one in the valid headers from `start` on. Their
/// frames do not belong to the log, but their watermarks are true. Returns the end of the last such frame, or
/// `start` if there is none.
fn read_watermarks_from(
    frames: &mut FrameReader<MapSource<'_>>,
    start: u64,
    state: &mut LogState,
) -> std::io::Result<u64> {
    let mut search_from = start;
    let mut last_end = start;
    while let Some((at, header)) = frames.find_header(search_from)? {
        if !planted(Bug::LostMark) {
            state.durable_watermark = state.durable_watermark.max(header.durable_watermark);
        }
        last_end = at + header.frame_length();
        search_from = at + UNIT;
    }
    Ok(last_end)
}

/// Reads the active segment and decides where the log ends. Replays the durable frames, and adds only these
/// to `state`.
pub(super) fn read_active(
    segment: Arc<Segment>,
    scan: &ActiveScan<'_>,
    state: &mut LogState,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<ActiveTail> {
    let io = |e| Error::io("read", &segment.path, &e);
    let map = segment.map()?;
    let mut frames = frames_of(&segment, &map, scan.length, scan.identity);
    let candidates = collect_candidates(&segment, &mut frames, scan, state, policy).map_err(io)?;
    let claimed_end = read_watermarks_from(&mut frames, candidates.end, state).map_err(io)?;

    let mut tail = ActiveTail {
        segment: Arc::clone(&segment),
        durable_end: scan.start,
        durable: *state,
        undecided: Vec::new(),
        end: scan.start,
        torn_bytes: 0,
    };
    replay_candidates(candidates.frames, &mut frames, &mut tail, scan.identity, state, policy, replay)?;

    if state.last_sequence == Sequence(0) {
        // The log has no durable commit, for example because everything was compacted. The first undecided
        // commit then shows the sequence, if there is one.
        let first_commit = tail.undecided.iter().find(|(_, header)| header.kind == FrameKind::Commit);
        state.last_sequence =
            first_commit.map_or(scan.fallback_sequence, |(_, header)| Sequence(header.sequence.0 - 1));
        tail.durable.last_sequence = state.last_sequence;
    }

    // A log that ends below the durable watermark has lost acknowledged frames.
    let last_valid_frame = tail.last_valid_frame(state);
    if last_valid_frame < state.durable_watermark && !planted(Bug::TrimOnAnyError) {
        let durable_watermark = state.durable_watermark;
        let finding = match candidates.bad_body_at_end {
            Some(header) if header.number == last_valid_frame.next() => {
                let fault = frames.body_fault(tail.end, &header).map_err(io)?;
                bad_body(&segment, tail.end, &header, fault)
            }
            _ => bad_header(&segment, tail.end, state, durable_watermark),
        };
        policy.report(finding)?;
        // The policy has skipped the lost frames, so the log counts as reaching the watermark.
        state.last_frame = durable_watermark;
        tail.durable.last_frame = durable_watermark;
    }
    if planted(Bug::RefuseOnAnyGap) && claimed_end > tail.end {
        policy.report(bad_header(&segment, tail.end, state, state.last_frame))?;
    }

    tail.durable.durable_watermark = state.durable_watermark;
    tail.torn_bytes = torn_bytes(&mut frames, tail.end, claimed_end.min(scan.length)).map_err(io)?;
    Ok(tail)
}

/// The third pass: replays the candidates up to the durable watermark of `state`, and lists the valid ones
/// after them as undecided. Extends `tail` over both.
fn replay_candidates(
    candidates: Vec<Candidate>,
    frames: &mut FrameReader<MapSource<'_>>,
    tail: &mut ActiveTail,
    identity: &Identity,
    state: &mut LogState,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<()> {
    let segment = Arc::clone(&tail.segment);
    let io = |e| Error::io("read", &segment.path, &e);
    for Candidate { offset, header, validity } in candidates {
        // Frames can be missing before this one only under `RecoveryPolicy::Skip`. Those up to the durable
        // watermark were acknowledged, so their loss is a finding. After a hole above the watermark, the
        // `else` branch below ends the log.
        let last_lost = FrameNumber(header.number.0 - 1).min(state.durable_watermark);
        if tail.undecided.is_empty() && state.last_frame < last_lost {
            policy.report(bad_header(&segment, tail.end, state, last_lost))?;
            state.last_frame = last_lost;
        }

        let frame_end = offset + header.frame_length();
        if header.number <= state.durable_watermark {
            // A durable frame with damaged values is replayed. Only the reads of those values fail.
            if validity == Validity::BadBody {
                let fault = frames.body_fault(offset, &header).map_err(io)?;
                policy.report(bad_body(&segment, offset, &header, fault))?;
                state.last_frame = header.number;
            } else if advance_state(&segment, offset, &header, identity, state, policy)? {
                replay_frame(&segment, frames, offset, &header, state, replay)?;
            }
            tail.durable_end = frame_end;
            tail.durable = *state;
        } else {
            // Above the watermark, any damage is a torn write, and the log ends before it.
            if validity != Validity::Valid || header.number != tail.last_valid_frame(state).next() {
                break;
            }
            tail.undecided.push((offset, header));
        }
        tail.end = frame_end;
    }
    Ok(())
}

/// Planted bug: the empty commit that a reader sees if it accepts zeros as a valid header.
fn header_from_zeros(last: FrameNumber, state: &LogState) -> FrameHeader {
    FrameHeader {
        kind: FrameKind::Commit,
        entries: 0,
        number: last.next(),
        sequence: state.last_sequence.next(),
        time: state.time,
        durable_watermark: FrameNumber(0),
        body_length: 0,
        epoch: u32::MAX,
        records_revisions: false,
    }
}

/// How many bytes were written after `end`: up to the last non-zero byte, and at least up to `claimed_end`,
/// where the last valid header says that its frame ends.
fn torn_bytes(frames: &mut FrameReader<MapSource<'_>>, end: u64, claimed_end: u64) -> std::io::Result<u64> {
    let least_end = claimed_end.max(end);
    // Search backwards from the end of the file.
    let mut window_end = frames.end;
    while window_end > least_end {
        let window_start = window_end.saturating_sub(CHUNK_BYTES).max(least_end);
        let window = frames.source.slice(window_start, window_end - window_start)?;
        let zeros = trailing_zeros(window);
        if zeros < window.len() {
            let written_end = window_end - zeros as u64;
            return Ok(written_end - end);
        }
        window_end = window_start;
    }
    Ok(least_end - end)
}
