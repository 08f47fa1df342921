//! The starts of frames in a segment, one for about every [`SPACING`] bytes. If a single frame lies between
//! two of these starts, its key revision is cached too.
//!
//! Invariant: a cached key revision comes from the valid header of the frame around the entry.

use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::lock::RwLock;
use crate::format::entry::KeyRevision;
use crate::format::{UNIT, segment_header};
use crate::numbers::Sequence;

/// The least distance between two remembered starts, in bytes. A lookup then reads about one page of headers.
pub(in crate::log) const SPACING: u64 = 4096;

/// The remembered frame starts of a segment.
#[derive(Debug, Default)]
pub(crate) struct FrameStarts {
    known: RwLock<Starts>,
    /// No frame before this offset is remembered any more, so most commits need no lock.
    // Relaxed: one thread at a time notes frames.
    next_due: AtomicU64,
}

#[derive(Debug, Default)]
struct Starts {
    /// Ascending, in units of [`UNIT`] bytes.
    starts: Vec<u32>,
    /// The cached key revision of each start, in the encoding of [`encode_revision`]. It applies to entries
    /// without a recorded key revision up to the next start, and exists only if all of them are in one frame.
    revisions: Vec<AtomicU64>,
}

/// The nearest remembered start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) struct Nearest {
    /// The start of a frame, at or before the requested offset.
    pub(in crate::log) start: u64,
    /// The key revision of an entry there that does not record one, if it is cached.
    pub(in crate::log) revision: Option<KeyRevision>,
}

impl Starts {
    /// The index of the last start at or before `offset`.
    #[inline]
    fn at(&self, offset: u64) -> Option<usize> {
        let last = self.starts.len().checked_sub(1)?;
        let units = offset / UNIT;
        // Frames often have similar lengths, so an interpolation finds the start or the one before.
        let guess = (units * last as u64).checked_div(self.starts[last].into()).unwrap_or(0);
        let guess = usize::try_from(guess).map_or(last, |guess| guess.min(last));
        let near = guess.saturating_sub(1)..(guess + 2).min(last + 1);
        let is_near = bytes(self.starts[near.start]) <= offset
            && self.starts.get(near.end).is_none_or(|next| bytes(*next) > offset);
        let within = if is_near { near } else { 0..last + 1 };
        let before = self.starts[within.clone()].partition_point(|start| bytes(*start) <= offset);
        (within.start + before).checked_sub(1)
    }
}

fn bytes(start: u32) -> u64 {
    u64::from(start) * UNIT
}

/// Encodes a key revision in a word that is never zero: the lowest bit is set, and the others hold the sequence at which
/// the key was created, or 0 if that is unknown.
fn encode_revision(revision: KeyRevision) -> u64 {
    revision.known().map_or(0, |(created, _)| created.0) << 1 | 1
}

fn decode_revision(word: u64) -> Option<KeyRevision> {
    if word == 0 {
        return None;
    }
    let created = word >> 1;
    Some(if created == 0 { KeyRevision::UNKNOWN } else { KeyRevision::first(Sequence(created)) })
}

impl FrameStarts {
    /// Takes `starts` that are ascending, and in units of [`UNIT`] bytes.
    pub(crate) fn of(starts: Vec<u32>) -> Self {
        let revisions = starts.iter().map(|_| AtomicU64::new(0)).collect();
        Self { known: RwLock::new(Starts { starts, revisions }), next_due: AtomicU64::new(0) }
    }

    #[inline]
    fn read<R>(&self, read: impl FnOnce(&Starts) -> R) -> R {
        read(&self.known.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// All starts, in units of [`UNIT`] bytes.
    pub(crate) fn all(&self) -> Vec<u32> {
        self.read(|known| known.starts.clone())
    }

    /// Notes that a frame starts at `offset`. Must be called in order.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn note(&self, offset: u64) {
        if offset >= self.next_due.load(Ordering::Relaxed) {
            self.remember(offset);
        }
    }

    fn remember(&self, offset: u64) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        let due = known.starts.last().map_or(0, |last| bytes(*last) + SPACING);
        // A start that does not fit into 32 bits is reached from the last one that does.
        if offset >= due
            && let Ok(start) = u32::try_from(offset / UNIT)
        {
            self.next_due.store(offset + SPACING, Ordering::Relaxed);
            known.starts.push(start);
            known.revisions.push(AtomicU64::new(0));
        }
    }

    /// The start of a frame at or before `offset`.
    pub(in crate::log) fn before(&self, offset: u64) -> u64 {
        self.nearest(offset).start
    }

    /// The start of a frame at or before `offset`, with its cached key revision.
    #[inline]
    pub(in crate::log) fn nearest(&self, offset: u64) -> Nearest {
        self.read(|known| {
            let Some(at) = known.at(offset) else {
                return Nearest { start: segment_header::LENGTH, revision: None };
            };
            // Relaxed: the word is complete in itself, and the key revision never changes.
            let revision = decode_revision(known.revisions[at].load(Ordering::Relaxed));
            Nearest { start: bytes(known.starts[at]), revision }
        })
    }

    /// Caches the key revision of the frame from `start` to `end`, if it is the only frame up to the next
    /// remembered start.
    pub(in crate::log) fn cache_revision(&self, start: u64, end: u64, revision: KeyRevision) {
        self.read(|known| {
            let Some(at) = known.at(start).filter(|at| bytes(known.starts[*at]) == start) else { return };
            if known.starts.get(at + 1).is_some_and(|next| bytes(*next) == end) {
                known.revisions[at].store(encode_revision(revision), Ordering::Relaxed);
            }
        });
    }

    /// The number of remembered starts.
    pub(crate) fn count(&self) -> usize {
        self.read(|known| known.starts.len())
    }

    /// The start with this index.
    pub(crate) fn get(&self, index: usize) -> Option<u64> {
        self.read(|known| known.starts.get(index).copied().map(bytes))
    }

    pub(crate) fn copy(&self) -> Self {
        Self::of(self.all())
    }

    /// Heap bytes in use.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.read(|known| {
            known.starts.capacity() * size_of::<u32>() + known.revisions.capacity() * size_of::<u64>()
        }) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::{FrameStarts, Nearest, SPACING};
    use crate::format::entry::KeyRevision;
    use crate::format::segment_header;
    use crate::numbers::Sequence;

    #[test]
    fn a_revision_is_cached_only_for_a_frame_that_reaches_the_next_start() {
        let starts = FrameStarts::default();
        let [first, second, third] = [64, 64 + SPACING, 64 + 3 * SPACING];
        for start in [first, second, third] {
            starts.note(start);
        }
        let revision = KeyRevision::first(Sequence(7));
        let cached = |offset| starts.nearest(offset).revision;

        starts.cache_revision(first, second, revision);
        assert_eq!(starts.nearest(second - 8), Nearest { start: first, revision: Some(revision) });
        assert_eq!(cached(second), None);
        // Not cached: a frame with a neighbour before the next start, a frame that begins at no remembered
        // start, and a frame with no start after it.
        starts.cache_revision(second, second + 8, revision);
        starts.cache_revision(second + 8, third, revision);
        starts.cache_revision(third, third + 4 * SPACING, revision);
        assert_eq!((cached(second), cached(second + 8), cached(third)), (None, None, None));
        // "Unknown" is cached too.
        starts.cache_revision(second, third, KeyRevision::UNKNOWN);
        assert_eq!(cached(third - 1), Some(KeyRevision::UNKNOWN));
        assert_eq!(starts.nearest(8), Nearest { start: segment_header::LENGTH, revision: None });
        assert_eq!(starts.copy().nearest(first).revision, None);
    }
}
