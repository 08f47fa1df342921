//! Finds the cold segments that a dictionary would shrink, so that an idle store compresses itself.
//!
//! An idle store tries 64 values of each cold segment. It sorts the segments that would shrink by an eighth,
//! counting their new dictionaries, once that saves a 32nd of the store. It also rewrites a segment whose
//! copies are adjacent, or one of them damaged. Both happen without `auto_sort` too.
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

/// The sampled entries of each segment.
const SAMPLES: u64 = 64;
/// A rewrite pays if it saves this fraction of its segments.
const SEGMENT_DIVISOR: u64 = 8;
/// A rewrite must also save this fraction of the store, because a checkpoint follows.
const STORE_DIVISOR: u64 = 32;
/// A smaller saving might be an error of the estimate.
const SAVED_BYTES_MIN: u64 = 3 * dictionary::LENGTH;

/// The estimates so far, so that segments which do not shrink are sampled only once.
pub(super) type Savings = BTreeMap<SegmentId, Saving>;

/// The bytes that a dictionary saves in a segment of this length.
#[derive(Clone, Copy, Debug)]
pub(super) struct Saving {
    bytes: u64,
    segment_bytes: u64,
}

impl Maintenance {
    /// Whether dictionaries would shrink the store, once its commits have left the batch log.
    pub(crate) fn would_shrink(&self) -> Result<bool> {
        let _compacting = self.state.exclude_compaction();
        let mut segments = self.state.log.segments.all();
        segments.retain(|segment| segment.kind.has_frames());
        let limiter = RateLimiter::new(&self.state, None);
        Ok(!self.compressible_segments(&segments, &mut Savings::new(), &limiter)?.is_empty())
    }

    /// The segments among `cold` that are worth a rewrite with dictionaries; often none.
    pub(super) fn compressible_segments(
        &self,
        cold: &[Arc<Segment>],
        savings: &mut Savings,
        limiter: &RateLimiter<'_>,
    ) -> Result<Vec<Arc<Segment>>> {
        let options = &self.state.options;
        let saved_min = SAVED_BYTES_MIN.max(self.state.live_bytes() / STORE_DIVISOR);
        if self.state.compression == Compression::None
            || options.segment_bytes < SAVED_BYTES_MIN
            || self.sizes(cold).live_bytes < saved_min
        {
            return Ok(Vec::new());
        }
        self.estimate_savings(cold, savings, limiter)?;
        let saved = |segment: &Arc<Segment>| savings[&segment.id].bytes.min(segment.live_bytes());
        // Each new segment must pay for its dictionary. Otherwise it gets none, and would be chosen again.
        let output_bytes = self.state.log.reserve.ordinary().segment_bytes.max(SEGMENT_BYTES_MIN);
        let gain = |segment: &Arc<Segment>| {
            let saved = saved(segment);
            let shrunk_bytes = segment.live_bytes().saturating_sub(saved);
            saved.saturating_sub(shrunk_bytes * DICTIONARY_COST_BYTES / output_bytes)
        };
        let (logs, mut chosen): (Vec<_>, Vec<_>) =
            cold.iter().cloned().partition(|segment| segment.kind == SegmentKind::Log);
        chosen.retain(|segment| gain(segment) > segment.live_bytes() / SEGMENT_DIVISOR);
        // A log segment must also pay for the ones before it.
        let mut waiting = Vec::new();
        let mut waiting_bytes = 0;
        let mut saved_bytes = 0;
        for segment in logs {
            waiting_bytes += segment.live_bytes();
            saved_bytes += gain(&segment);
            waiting.push(segment);
            if saved_bytes > waiting_bytes / SEGMENT_DIVISOR {
                chosen.append(&mut waiting);
                waiting_bytes = 0;
                saved_bytes = 0;
            }
        }
        Ok(if chosen.iter().map(saved).sum::<u64>() >= saved_min { chosen } else { Vec::new() })
    }

    /// Leaves an estimate for exactly these segments in `savings`.
    fn estimate_savings(
        &self,
        segments: &[Arc<Segment>],
        savings: &mut Savings,
        limiter: &RateLimiter<'_>,
    ) -> Result<()> {
        let known = std::mem::take(savings);
        let mut unknown = Vec::new();
        for segment in segments {
            // The active segment grows.
            if let Some(saving) =
                known.get(&segment.id).filter(|saving| saving.segment_bytes == segment.end())
            {
                savings.insert(segment.id, *saving);
            } else {
                unknown.push(Arc::clone(segment));
            }
        }
        if unknown.is_empty() {
            return Ok(());
        }
        let sample = sample(&self.state, &unknown, None, SAMPLES, limiter)?;
        let parts = sample.chunk_by(|one, next| one.address.segment_slot() == next.address.segment_slot());
        let by_slot = BTreeMap::from_iter(parts.map(|part| (part[0].address.segment_slot(), part)));
        for segment in unknown {
            let part = by_slot.get(&(segment.slot() as usize));
            let bytes = part.map_or(0, |part| Trial::run(&self.state, part, None).first_saved_bytes());
            savings.insert(segment.id, Saving { bytes, segment_bytes: segment.end() });
            limiter.step(dictionary::LENGTH)?;
        }
        Ok(())
    }
}
