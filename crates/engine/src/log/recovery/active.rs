//! Finds the end of the log in a segment whose end is not recorded, and distinguishes a torn write from
//! corruption.
//!
//! Invariant: a missing frame at or below the highest durable watermark is reported as corruption. Above that
//! watermark, the log ends before the first incomplete frame.

use std::sync::Arc;

use super::policy::RecoveryPolicy;
use super::{FrameHeader, FrameKind, LogState, Replay, advance, frames_of, replay_frame};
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
    pub(crate) durable: LogState,
    /// Valid frames after that, in order, which may not be durable.
    pub(crate) undecided: Vec<(u64, FrameHeader)>,
    /// The end of the last undecided frame, or `durable_end` if there is none.
    pub(crate) end: u64,
    /// Bytes of unfinished writes after that.
    pub(crate) torn_bytes: u64,
}

/// How to read a segment without a recorded end.
#[derive(Clone, Copy, Debug)]
pub(super) struct ActiveScan<'a> {
    /// Where to begin: after the header, or after the part that a checkpoint covers. `epoch` is the epoch of
    /// the last covered frame.
    pub(super) start: u64,
    pub(super) epoch: u32,
    /// The length of the file.
    pub(super) length: u64,
    /// The last sequence in the catalog.
    pub(super) recorded: Sequence,
    /// Frames from this number on are void, because a later segment has them.
    pub(super) before: FrameNumber,
    pub(super) identity: &'a Identity,
}

/// A frame that may belong to the log.
struct Candidate {
    offset: u64,
    header: FrameHeader,
    validity: Validity,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Validity {
    Valid,
    BadPayloads,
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

/// Collects all consecutive frames, even those with damaged values, and raises the durable watermark of `state` to
/// the highest one in their headers.
///
/// Under [`RecoveryPolicy::Skip`], the search continues after unreadable bytes. Frames there cannot be stale, because
/// a segment with an unfinished write is never continued.
fn collect_candidates(
    segment: &Segment,
    frames: &mut FrameReader<MapSource<'_>>,
    scan: &ActiveScan<'_>,
    state: &mut LogState,
    policy: &mut RecoveryPolicy,
) -> std::io::Result<Candidates> {
    let mut found: Vec<Candidate> = Vec::new();
    let mut offset = scan.start;
    let mut number = state.last_frame;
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
                (header_from_zeros(number, state), Validity::Valid)
            }
            FrameStatus::NoFrame if policy.skips() => {
                // Try to reconstruct the header from the frames around it.
                let Some(next) = frames.find_header(offset + UNIT)? else { break };
                let (next_offset, next_header) = next;
                let last_commit = found.iter().rev().find(|frame| frame.header.kind == FrameKind::Commit);
                let sequence = last_commit.map_or(state.last_sequence, |commit| commit.header.sequence);
                let status =
                    frames.verify_without_header(offset, (number, sequence), &next, VerifyDepth::Payloads)?;
                let (header, validity) = match status {
                    FrameStatus::Valid(header) => (header, Validity::Valid),
                    FrameStatus::BadPayloads(header, _) => (header, Validity::BadPayloads),
                    FrameStatus::NoFrame | FrameStatus::BadBody(_) => {
                        offset = next_offset;
                        continue;
                    }
                };
                // Above the durable watermark, this is a torn write.
                if header.number > state.durable_watermark.max(next_header.durable_watermark) {
                    offset = next_offset;
                    continue;
                }
                policy.report_recovered(reconstructed_header(segment, offset, &header));
                (header, validity)
            }
            FrameStatus::NoFrame => break,
        };
        let stale = header.epoch < epoch && !planted(Bug::StaleFramesValid);
        let follows = if policy.skips() { header.number > number } else { header.number == number.next() };
        if !follows || stale || header.number >= scan.before {
            break;
        }
        number = header.number;
        epoch = header.epoch;
        state.durable_watermark = state.durable_watermark.max(header.durable_watermark);
        found.push(Candidate { offset, header, validity });
        offset += header.frame_length();
    }
    Ok(Candidates { frames: found, end: offset, bad_body_at_end })
}

/// Raises the durable watermark of `state` to the highest one in the valid headers from `start` on. Their frames do not
/// belong to the log, but their watermarks are true. Returns the end of the last such frame, or `start` if there is none.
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

/// Reads the active segment and decides where the log ends.
///
/// Two passes find the highest durable watermark. A third pass replays the frames up to that watermark, and lists the
/// valid frames above it as undecided.
pub(super) fn read_active(
    segment: Arc<Segment>,
    scan: &ActiveScan<'_>,
    state: &mut LogState,
    policy: &mut RecoveryPolicy,
    replay: &mut dyn Replay,
) -> Result<ActiveTail> {
    let io = |e| Error::io("read", &segment.path, &e);
    let map = segment.map()?;
    let length = scan.length;
    let mut frames = frames_of(&segment, &map, length, scan.identity);
    let candidates = collect_candidates(&segment, &mut frames, scan, state, policy).map_err(io)?;
    let last_seen = read_watermarks_from(&mut frames, candidates.end, state).map_err(io)?;

    let mut durable_end = scan.start;
    let mut durable = *state;
    let mut undecided: Vec<(u64, FrameHeader)> = Vec::new();
    let mut end = durable_end;
    for Candidate { offset, header, validity } in candidates.frames {
        // Only [`RecoveryPolicy::Skip`] can find a hole here. Frames up to the durable watermark were
        // acknowledged, so their loss is a finding. A hole above the durable watermark is the end of the log.
        let hole_end = FrameNumber(header.number.0 - 1).min(state.durable_watermark);
        if undecided.is_empty() && state.last_frame < hole_end {
            policy.report(bad_header(&segment, end, state, hole_end))?;
            state.last_frame = hole_end;
        }
        if header.number <= state.durable_watermark {
            if validity == Validity::BadBody {
                let fault = frames.body_fault(offset, &header).map_err(io)?;
                policy.report(bad_body(&segment, offset, &header, fault))?;
                state.last_frame = header.number;
            } else if advance(&segment, offset, &header, scan.identity, state, policy)? {
                replay_frame(&segment, &mut frames, offset, &header, state, replay)?;
            }
            durable_end = offset + header.frame_length();
            durable = *state;
        } else {
            let last = undecided.last().map_or(state.last_frame, |(_, header)| header.number);
            if validity != Validity::Valid || header.number != last.next() {
                break;
            }
            undecided.push((offset, header));
        }
        end = offset + header.frame_length();
    }
    if state.last_sequence.0 == 0 {
        // The log has no durable commit, for example because everything was compacted. The next commit, or
        // else the catalog, has the sequence.
        let first = undecided.iter().find(|(_, header)| header.kind == FrameKind::Commit);
        state.last_sequence = first.map_or(scan.recorded, |(_, header)| Sequence(header.sequence.0 - 1));
        durable.last_sequence = state.last_sequence;
    }
    let accepted = undecided.last().map_or(state.last_frame, |(_, header)| header.number);
    if accepted < state.durable_watermark && !planted(Bug::TrimOnAnyError) {
        let durable_watermark = state.durable_watermark;
        let finding = match candidates.bad_body_at_end {
            Some(header) if header.number == accepted.next() => {
                let fault = frames.body_fault(end, &header).map_err(io)?;
                bad_body(&segment, end, &header, fault)
            }
            _ => bad_header(&segment, end, state, durable_watermark),
        };
        policy.report(finding)?;
        state.last_frame = durable_watermark;
        durable.last_frame = durable_watermark;
    }
    if planted(Bug::RefuseOnAnyGap) && last_seen > end {
        policy.report(bad_header(&segment, end, state, state.last_frame))?;
    }
    durable.durable_watermark = state.durable_watermark;
    let torn_bytes = torn_bytes(&mut frames, end, last_seen.min(length)).map_err(io)?;
    Ok(ActiveTail { segment, durable_end, durable, undecided, end, torn_bytes })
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

/// How many bytes were written after `end`: up to the last non-zero byte, or up to the end that a frame
/// claims.
fn torn_bytes(frames: &mut FrameReader<MapSource<'_>>, end: u64, claimed: u64) -> std::io::Result<u64> {
    let mut last = claimed.max(end);
    let mut at = frames.end;
    while at > last {
        let start = at.saturating_sub(CHUNK_BYTES).max(last);
        let window = frames.source.slice(start, at - start)?;
        let zeros = trailing_zeros(window);
        if zeros < window.len() {
            last = at - zeros as u64;
            break;
        }
        at = start;
    }
    Ok(last - end)
}
