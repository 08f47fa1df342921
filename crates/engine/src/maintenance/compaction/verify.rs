//! The checks between the copy of a compaction and its swap.
//!
//! A compaction verifies each value at its copy. Headers and keys share the checksum of their frame, so it
//! verifies them before and after the copy. A full compaction also compares the copied bytes with the live
//! bytes of its inputs. If they differ, it looks each omitted entry up in the hash index, and stops the store
//! if one is live.
//!
//! Invariant: a failed check leaves the inputs in place.

use std::collections::BTreeSet;

use super::full::ROUND;
use super::output::Output;
use super::source::{FETCH_BYTES, PREFETCH_BYTES, Sources, frames_of, header_at, note_damage};
use crate::env::SpillVec;
use crate::error::Result;
use crate::format::segment_header;
use crate::format::space::Space;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;
use crate::state::store_state::StoreState;

impl Maintenance {
    /// Verifies the heads and keys of the inputs again. They share the checksum of their frame, so the copy of a
    /// single entry cannot verify them.
    pub(super) fn verify_inputs(
        &self,
        inputs: &Sources,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let state = &*self.state;
        for round in Vec::from_iter(inputs.segments()).chunks(ROUND) {
            if self.uses_helpers(limiter) {
                limiter.step(round.iter().map(|segment| segment.end()).sum())?;
                let is_intact = |segment: &&Segment| {
                    verify_frames(state, segment, &RateLimiter::new(state, None)).is_ok()
                };
                // After a failure, the loop below finds its cause.
                if state.environment.helpers().all(round, is_intact) {
                    continue;
                }
            }
            for segment in round {
                if let Err(error) = verify_frames(state, segment, limiter) {
                    note_damage(&error, segment.id, damaged);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Asks the hash index about each entry that the finished output lacks, and stops the store if one is live.
    /// A run can be wrong under a valid checksum, for example after a merge has compared a damaged key.
    pub(super) fn verify_omissions(
        &self,
        inputs: &Sources,
        output: &Output<'_>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let state = &*self.state;
        let mut copied = SpillVec::with_capacity(output.moved.len(), &state.scratch);
        for entry in output.moved.iter() {
            copied.push(entry.from().get());
        }
        copied.sort();
        let view = state.view();
        let live_version = |space: Space, key: &[u8]| match space {
            Space::System => state.index.get_system(key, space.hash(key)),
            _ if state.namespaces.is_unreachable(space.keyspace(key), view.sequence) => None,
            _ => state.index.find(space, key, space.hash(key), view),
        };
        let mut omitted = 0;
        for segment in inputs.segments() {
            let unreadable = "this frame cannot be read any more";
            state.index.entries.scan(segment, segment.end(), unreadable, &mut |space, key, entry| {
                if copied.binary_search(&entry.address.get()).is_err()
                    && state.index.is_newest(space, key, space.hash(key), entry.address)
                    && live_version(space, key).is_some_and(|live| live.address == entry.address)
                {
                    omitted += 1;
                }
            })?;
            limiter.step(segment.end())?;
        }
        if omitted == 0 { Ok(()) } else { Err(state.report_wrong_index(omitted)) }
    }
}

fn verify_frames(state: &StoreState, segment: &Segment, limiter: &RateLimiter<'_>) -> Result<()> {
    let map = segment.map()?;
    let mut frames = frames_of(state, segment, &map);
    let mut offset = segment_header::LENGTH;
    let mut fetched = 0;
    while offset < segment.end() {
        if offset >= fetched {
            map.fetch(offset, FETCH_BYTES);
            fetched = offset + FETCH_BYTES;
        }
        let header =
            header_at(&mut frames, segment, offset, |start| map.prefetch::<3>(start + PREFETCH_BYTES))?;
        limiter.step(header.frame_length())?;
        offset += header.frame_length();
    }
    Ok(())
}
