//! The checks that a compaction makes after it has copied the entries, and before it removes its inputs.
//!
//! - `verify_inputs` finds damage that arrived during the copy. A value has a checksum of its own, which the
//!   copy verifies. But the headers and keys of entries share the checksum of their frame. So a compaction
//!   verifies all frames before the copy, and again here.
//! - `verify_omissions` finds errors in the ordered index, which tells a full compaction what to copy. It
//!   runs if the copied bytes differ from the live bytes of the inputs. It looks each omitted entry up in the
//!   hash index, and stops the store if one is live.
//!
//! Invariant: a failed check leaves the inputs in place.

use std::collections::BTreeSet;

use super::full::ITEMS_PER_ROUND;
use super::output::Output;
use super::source::{
    FETCH_BYTES, PREFETCH_BYTES, PREFETCH_LINES, Sources, frames_of, note_damage, verified_header,
};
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
    /// Verifies the headers and keys of the inputs again. Adds an input that fails to `damaged`.
    pub(super) fn verify_inputs(
        &self,
        inputs: &Sources,
        damaged: &mut BTreeSet<SegmentId>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let state = &*self.state;
        let segments = Vec::from_iter(inputs.segments());
        for round in segments.chunks(ITEMS_PER_ROUND) {
            if self.uses_helpers(limiter) {
                // Several threads verify this round. They cannot share the limiter, so the round is counted
                // in advance, and each thread gets a limiter of its own, without pauses.
                limiter.step(round.iter().map(|segment| segment.end()).sum())?;
                let is_intact = |segment: &&Segment| {
                    verify_frames(state, segment, &RateLimiter::new(state, None)).is_ok()
                };
                if state.environment.helpers().all(round, is_intact) {
                    continue;
                }
            }
            // This thread verifies the round if there are no helpers, or to find the cause of their failure.
            for segment in round {
                if let Err(error) = verify_frames(state, segment, limiter) {
                    note_damage(&error, segment.id, damaged);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Asks the hash index about each entry that the finished output lacks, and stops the store if one is
    /// live. The ordered index can be wrong under a valid checksum, for example after a merge has compared a
    /// damaged key.
    pub(super) fn verify_omissions(
        &self,
        inputs: &Sources,
        output: &Output<'_>,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let state = &*self.state;
        // The old addresses of the copied entries, sorted for a binary search.
        let mut copied = SpillVec::with_capacity(output.moved.len(), &state.scratch);
        for entry in output.moved.iter() {
            copied.push(entry.from().get());
        }
        copied.sort();

        let view = state.view();
        let live_version = |space: Space, key: &[u8]| match space {
            Space::System => state.index.get_system(key, space.hash(key)),
            // The key belongs to a dropped namespace.
            _ if state.namespaces.is_unreachable(space.keyspace(key), view.sequence) => None,
            _ => state.index.find(space, key, space.hash(key), view),
        };
        let mut omitted_live = 0;
        for segment in inputs.segments() {
            let damage_text = "this frame cannot be read any more";
            state.index.entries.scan(segment, segment.end(), damage_text, &mut |space, key, entry| {
                let is_copied = copied.binary_search(&entry.address.get()).is_ok();
                if is_copied {
                    return;
                }
                // The newest version of a key need not be live: it may be a tombstone, or have expired.
                let is_newest = state.index.is_newest(space, key, space.hash(key), entry.address);
                if is_newest && live_version(space, key).is_some_and(|live| live.address == entry.address) {
                    omitted_live += 1;
                }
            })?;
            limiter.step(segment.end())?;
        }
        if omitted_live == 0 { Ok(()) } else { Err(state.report_wrong_index(omitted_live)) }
    }
}

/// Verifies the headers and keys in all frames of a segment. Reads ahead on the disk and in memory.
fn verify_frames(state: &StoreState, segment: &Segment, limiter: &RateLimiter<'_>) -> Result<()> {
    let map = segment.map()?;
    let mut frames = frames_of(state, segment, &map);
    let mut offset = segment_header::LENGTH;
    let mut fetched_end = 0;
    while offset < segment.end() {
        if offset >= fetched_end {
            map.fetch(offset, FETCH_BYTES);
            fetched_end = offset + FETCH_BYTES;
        }
        let prefetch_ahead = |entry_start: u64| map.prefetch::<PREFETCH_LINES>(entry_start + PREFETCH_BYTES);
        let header = verified_header(&mut frames, segment, offset, prefetch_ahead)?;
        limiter.step(header.frame_length())?;
        offset += header.frame_length();
    }
    Ok(())
}
