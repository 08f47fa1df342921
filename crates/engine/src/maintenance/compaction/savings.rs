//! Finds the segments that a compression dictionary would shrink, so that an idle store compresses itself.
//!
//! Commits compress each value alone. Only a compaction can give a segment a dictionary, which its short
//! values share. The callers pass the cold segments, and rewrite the chosen ones:
//!
//! 1. About 64 sampled values of each segment give an estimate of its *saving*.
//! 2. The *gain* of a segment is its saving, less its share of the new dictionaries.
//! 3. A segment is chosen if its gain exceeds an eighth of its live bytes. A log segment must also pay for
//!    the copy of the log segments before it.
//! 4. The choice stands only if all chosen segments together save a 32nd of the store.
//!
//! Invariant: the chosen log segments are a prefix of the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::dictionaries::SEGMENT_BYTES_MIN;
use super::sample::{DICTIONARY_COST_BYTES, Trial, sample};
use crate::compression::Compression;
use crate::error::Result;
use crate::format::dictionary;
use crate::format::segment_header::SegmentKind;
use crate::log::segment::Segment;
use crate::maintenance::rate_limiter::RateLimiter;
use crate::maintenance::tasks::Maintenance;
use crate::numbers::SegmentId;

/// The number of sampled entries of each segment.
const SAMPLES: u64 = 64;
/// A rewrite pays if it gains more than the live bytes of its segments divided by this number.
const SEGMENT_DIVISOR: u64 = 8;
/// A rewrite must also save the live bytes of the store divided by this number, because a checkpoint follows.
const STORE_DIVISOR: u64 = 32;
/// A smaller saving might be an error of the estimate.
const SAVED_BYTES_MIN: u64 = 3 * dictionary::LENGTH;

/// The estimates so far, so that segments which do not shrink are sampled only once.
pub(super) type Savings = BTreeMap<SegmentId, Saving>;

/// The estimate for one segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Saving {
    /// The bytes that a dictionary would save.
    bytes: u64,
    /// The length of the segment at the time of the estimate.
    segment_bytes: u64,
}

impl Maintenance {
    /// Whether dictionaries would shrink the store. This includes the segments that a compaction may not take
    /// yet, because their commits are still retained.
    pub(crate) fn would_shrink(&self) -> Result<bool> {
        let _compacting = self.state.exclude_compaction();
        let mut segments = self.state.log.segments.all();
        segments.retain(|segment| segment.kind.has_frames());
        let limiter = RateLimiter::new(&self.state, None);
        Ok(!self.compressible_segments(&segments, &mut Savings::new(), &limiter)?.is_empty())
    }

    /// The segments among `cold` that are worth a rewrite with dictionaries; often none. `savings` keeps the
    /// estimates from one call to the next.
    pub(super) fn compressible_segments(
        &self,
        cold: &[Arc<Segment>],
        savings: &mut Savings,
        limiter: &RateLimiter<'_>,
    ) -> Result<Vec<Arc<Segment>>> {
        let options = &self.state.options;
        let saved_min = SAVED_BYTES_MIN.max(self.state.live_bytes() / STORE_DIVISOR);
        let can_compress =
            self.state.compression != Compression::None && options.segment_bytes >= SAVED_BYTES_MIN;
        if !can_compress || self.sizes(cold).live_bytes < saved_min {
            return Ok(Vec::new());
        }

        self.estimate_savings(cold, savings, limiter)?;
        let saving_of = |segment: &Arc<Segment>| savings[&segment.id].bytes.min(segment.live_bytes());
        // Each new segment must pay for its dictionary. Otherwise it gets none, and would be chosen again. So
        // an input is charged in proportion to the part of an output segment that it will fill.
        let output_bytes = self.state.log.reserve.ordinary().segment_bytes.max(SEGMENT_BYTES_MIN);
        let gain_of = |segment: &Arc<Segment>| {
            let saved_bytes = saving_of(segment);
            let shrunk_bytes = segment.live_bytes().saturating_sub(saved_bytes);
            let dictionary_share = shrunk_bytes * DICTIONARY_COST_BYTES / output_bytes;
            saved_bytes.saturating_sub(dictionary_share)
        };

        // Each compacted segment is judged alone.
        let (logs, mut chosen): (Vec<_>, Vec<_>) =
            cold.iter().cloned().partition(|segment| segment.kind == SegmentKind::Log);
        chosen.retain(|segment| gain_of(segment) > segment.live_bytes() / SEGMENT_DIVISOR);

        // Log segments can only be taken from the oldest on. So they gather in a group, until the gain of the
        // group pays for all of its segments. The segments after the last such group stay.
        let mut group = Vec::new();
        let mut group_bytes = 0;
        let mut group_gain = 0;
        for segment in logs {
            group_bytes += segment.live_bytes();
            group_gain += gain_of(&segment);
            group.push(segment);
            if group_gain > group_bytes / SEGMENT_DIVISOR {
                chosen.append(&mut group);
                group_bytes = 0;
                group_gain = 0;
            }
        }

        let total_saving: u64 = chosen.iter().map(saving_of).sum();
        Ok(if total_saving >= saved_min { chosen } else { Vec::new() })
    }

    /// Leaves an estimate for exactly these segments in `savings`. Samples only the segments without a valid
    /// one.
    fn estimate_savings(
        &self,
        segments: &[Arc<Segment>],
        savings: &mut Savings,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let old_savings = std::mem::take(savings);
        let mut to_sample = Vec::new();
        for segment in segments {
            // An estimate for the active segment is valid only until that segment grows.
            match old_savings.get(&segment.id) {
                Some(saving) if saving.segment_bytes == segment.end() => {
                    savings.insert(segment.id, *saving);
                }
                _ => to_sample.push(Arc::clone(segment)),
            }
        }
        if to_sample.is_empty() {
            return Ok(());
        }

        // The sample is ordered by address, so the entries of one segment are adjacent. An address names its
        // segment by a slot.
        let entries = sample(&self.state, &to_sample, None, SAMPLES, limiter)?;
        let parts = entries.chunk_by(|one, next| one.address.segment_slot() == next.address.segment_slot());
        let by_slot = BTreeMap::from_iter(parts.map(|part| (part[0].address.segment_slot(), part)));
        for segment in to_sample {
            let bytes = match by_slot.get(&(segment.slot() as usize)) {
                // Only the values that have no dictionary yet count.
                Some(part) => Trial::run(&self.state, part, None).first_saved_bytes(),
                None => 0,
            };
            savings.insert(segment.id, Saving { bytes, segment_bytes: segment.end() });
            limiter.step(dictionary::LENGTH)?;
        }
        Ok(())
    }
}
