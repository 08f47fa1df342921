//! Tracks which parts of a segment have been verified since the store was opened from a checkpoint.
//!
//! An open does not read the frames that a checkpoint covers. They are verified when an entry near them is
//! first read, together with all frames that reach into the same 4 KiB, so that sequential readers find them
//! verified.
//!
//! Invariant: the head and the key of an entry are used only after their frame was verified. A damaged frame
//! is verified again at every read, and fails every time. Frames that were read at open or written since
//! count as verified. The one exception is a `get` that finds its key and a value with the right checksum
//! (`Index::newest_unproven`).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::scan::{Depth, Frames, Verdict};
use super::segment::Segment;
use crate::format::UNIT;
use crate::planted::{Bug, planted};

/// How many bytes one bit covers.
const REGION: u64 = 4096;

/// The verified regions of a segment.
#[derive(Clone, Debug)]
pub(crate) struct Proof {
    /// The end of the part that the checkpoint covers. Everything after it was read at open.
    end: u64,
    /// One bit per region that is completely verified.
    holds: Arc<[AtomicU64]>,
}

impl Proof {
    /// Nothing before `end` is verified yet.
    pub(super) fn new(end: u64) -> Self {
        let words = (end.div_ceil(REGION)).div_ceil(64);
        Self { end, holds: (0..words).map(|_| AtomicU64::new(0)).collect() }
    }

    /// Whether `offset` is known to be verified.
    #[inline]
    fn has(&self, offset: u64) -> bool {
        if offset >= self.end {
            return true;
        }
        let (word, bit) = place(offset / REGION);
        // Relaxed: the bit protects no other memory, because the verified bytes never change.
        self.holds.get(word).is_some_and(|word| word.load(Ordering::Relaxed) & bit != 0)
    }

    /// Notes that everything from `start` to `end` is verified.
    fn note(&self, start: u64, end: u64) {
        let last = if end >= self.end { self.end.div_ceil(REGION) } else { end / REGION };
        for region in start.div_ceil(REGION)..last {
            let (word, bit) = place(region);
            if let Some(word) = self.holds.get(word) {
                word.fetch_or(bit, Ordering::Relaxed);
            }
        }
    }
}

fn place(region: u64) -> (usize, u64) {
    (usize::try_from(region / 64).unwrap_or(usize::MAX), 1 << (region % 64))
}

impl Segment {
    /// Whether the head and the key of the entry at `offset` are valid. Reads a few kilobytes at the first
    /// call for a region, and nothing later.
    #[inline]
    pub(crate) fn holds(&self, offset: u64, alignment: u64) -> bool {
        match self.proof() {
            None => true,
            Some(proof) => proof.has(offset) || self.judge(proof, offset, alignment),
        }
    }

    /// Whether an entry can have these bytes. A damaged length must not lead a reader behind the end of the file.
    #[inline]
    pub(crate) fn may_span(&self, bytes: std::ops::Range<u64>) -> bool {
        self.proof().is_none_or(|proof| bytes.end <= proof.end || bytes.start >= proof.end)
    }

    /// Verifies the frames that reach into the region of `offset`. Returns whether the frame at `offset` is
    /// valid.
    #[cold]
    fn judge(&self, proof: &Proof, offset: u64, alignment: u64) -> bool {
        if planted(Bug::CoveredKeysBelieved) {
            return true;
        }
        let Some(map) = self.kept_map() else { return false };
        let end = proof.end.min(map.length());
        let mut frames = Frames::up_to(self, map, alignment, end);
        let region = offset / REGION * REGION;
        // Frames that end before the region are skipped.
        let mut at = self.frame_starts().before(region);
        let mut whole_from = None;
        let mut holds = false;
        while at < end && at < region + REGION {
            // A frame with a damaged header reaches to the next valid header. The search stops at the end of
            // the region, because frames after it prove nothing about this one and may no longer exist.
            let Ok(Some((header, _))) = frames.header(at) else {
                frames.end = end.min(region + REGION);
                let found = frames.find_header(at + UNIT);
                (at, whole_from) = match found {
                    Ok(Some((next, _))) => (next, None),
                    _ => (frames.end, None),
                };
                frames.end = end;
                continue;
            };
            let next = at + header.frame_length();
            if next > region {
                if header.frame_length() > 4 * REGION
                    && header.body_length < u64::from(header.entries) * REGION
                {
                    // Every page has a key. One request replaces a page fault for each.
                    map.fetch(at, header.frame_length());
                }
                let is_whole =
                    matches!(frames.judge(at, Depth::Keys), Ok(Verdict::Whole(_) | Verdict::BadPayloads(..)));
                whole_from = if is_whole { whole_from.or(Some(at)) } else { None };
                holds |= is_whole && (at..next).contains(&offset);
            }
            at = next;
        }
        if let Some(start) = whole_from {
            proof.note(if start <= SEGMENT_START { 0 } else { start }, at);
        }
        holds
    }
}

/// The offset of the first frame in a segment. No address refers to anything before it.
const SEGMENT_START: u64 = crate::format::segment_header::LENGTH;
