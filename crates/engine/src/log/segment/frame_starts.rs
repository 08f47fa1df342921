//! A sparse index of the frames in a segment, which leads from the offset of an entry to its frame.
//!
//! An entry in the log does not record its commit; only the header of its frame does. So each segment
//! remembers the starts of some frames, at least [`SPACING`] bytes apart. A lookup takes the last remembered
//! start before the entry, and the caller reads header by header from there.
//!
//! The index also caches key revisions. The first version of a key does not store its key revision, because
//! the frame header implies it. If a single frame lies between two remembered starts, the implied key
//! revision can be cached with the first start. A later lookup in that frame then reads no header.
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

/// The word in `Starts::revisions` for a start without a cached key revision.
const NOT_CACHED: u64 = 0;

/// The remembered frame starts of a segment.
#[derive(Debug, Default)]
pub(crate) struct FrameStarts {
    /// The starts that are remembered so far.
    known: RwLock<Starts>,
    /// A frame that starts before this offset is too close to the last remembered start. So `note` can skip
    /// most frames without taking the lock.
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

/// The last remembered start at or before an offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::log) struct Nearest {
    /// The start of a frame, at or before the requested offset.
    pub(in crate::log) start: u64,
    /// The key revision that this frame implies for entries that store none; `None` unless it is cached.
    pub(in crate::log) revision: Option<KeyRevision>,
}

impl Starts {
    /// The index of the last start at or before `offset`.
    #[inline]
    fn index_before(&self, offset: u64) -> Option<usize> {
        let last = self.starts.len().checked_sub(1)?;
        let units = offset / UNIT;
        // Frames often have similar lengths, so a linear interpolation often hits the index or a neighbour.
        let interpolated = (units * last as u64).checked_div(self.starts[last].into()).unwrap_or(0);
        let guess = usize::try_from(interpolated).map_or(last, |index| index.min(last));
        let neighbours = guess.saturating_sub(1)..(guess + 2).min(last + 1);
        let is_among_neighbours = offset_of(self.starts[neighbours.start]) <= offset
            && self.starts.get(neighbours.end).is_none_or(|next| offset_of(*next) > offset);
        // After a bad guess, the binary search takes all starts.
        let searched = if is_among_neighbours { neighbours } else { 0..last + 1 };
        let count_before = self.starts[searched.clone()].partition_point(|start| offset_of(*start) <= offset);
        (searched.start + count_before).checked_sub(1)
    }
}

/// Converts a stored start, which counts units of [`UNIT`] bytes, to an offset in bytes.
fn offset_of(start: u32) -> u64 {
    u64::from(start) * UNIT
}

/// Encodes the key revision of a first version. The lowest bit is always set, so the word differs from
/// `NOT_CACHED`. The other bits hold the sequence at which the key was created, or 0 if that is unknown.
fn encode_revision(revision: KeyRevision) -> u64 {
    let created = revision.known().map_or(0, |(created, _)| created.0);
    (created << 1) | 1
}

fn decode_revision(word: u64) -> Option<KeyRevision> {
    if word == NOT_CACHED {
        return None;
    }
    let created = word >> 1;
    Some(if created == 0 { KeyRevision::UNKNOWN } else { KeyRevision::first(Sequence(created)) })
}

impl FrameStarts {
    /// Takes `starts` that are ascending, and in units of [`UNIT`] bytes.
    pub(crate) fn of(starts: Vec<u32>) -> Self {
        let revisions = starts.iter().map(|_| AtomicU64::new(NOT_CACHED)).collect();
        Self { known: RwLock::new(Starts { starts, revisions }), next_due: AtomicU64::new(0) }
    }

    /// Calls `read` under the read lock.
    #[inline]
    fn read<R>(&self, read: impl FnOnce(&Starts) -> R) -> R {
        read(&self.known.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// All starts, in units of [`UNIT`] bytes.
    pub(crate) fn all(&self) -> Vec<u32> {
        self.read(|known| known.starts.clone())
    }

    /// Remembers that a frame starts at `offset`, unless that is too close to the last remembered start. The
    /// offsets of successive calls must ascend.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn note(&self, offset: u64) {
        if offset >= self.next_due.load(Ordering::Relaxed) {
            self.remember(offset);
        }
    }

    fn remember(&self, offset: u64) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        let due = known.starts.last().map_or(0, |last| offset_of(*last) + SPACING);
        // A start that does not fit into 32 bits is skipped. A lookup then walks from an earlier start.
        if offset >= due
            && let Ok(start) = u32::try_from(offset / UNIT)
        {
            self.next_due.store(offset + SPACING, Ordering::Relaxed);
            known.starts.push(start);
            known.revisions.push(AtomicU64::new(NOT_CACHED));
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
            let Some(index) = known.index_before(offset) else {
                // The first frame follows the header of the segment.
                return Nearest { start: segment_header::LENGTH, revision: None };
            };
            // Relaxed: the word is complete in itself, and the key revision never changes.
            let revision = decode_revision(known.revisions[index].load(Ordering::Relaxed));
            Nearest { start: offset_of(known.starts[index]), revision }
        })
    }

    /// Caches the key revision of the frame from `start` to `end`, if that frame reaches exactly from one
    /// remembered start to the next.
    pub(in crate::log) fn cache_revision(&self, start: u64, end: u64, revision: KeyRevision) {
        self.read(|known| {
            let Some(index) = known.index_before(start) else { return };
            if offset_of(known.starts[index]) != start {
                return;
            }
            let ends_at_next_start = known.starts.get(index + 1).is_some_and(|next| offset_of(*next) == end);
            if ends_at_next_start {
                known.revisions[index].store(encode_revision(revision), Ordering::Relaxed);
            }
        });
    }

    /// The number of remembered starts.
    pub(crate) fn count(&self) -> usize {
        self.read(|known| known.starts.len())
    }

    /// The offset in bytes of the remembered start with this index.
    pub(crate) fn get(&self, index: usize) -> Option<u64> {
        self.read(|known| known.starts.get(index).copied().map(offset_of))
    }

    /// A copy of the starts, without the cached key revisions.
    pub(crate) fn copy(&self) -> Self {
        Self::of(self.all())
    }

    /// Heap bytes in use.
    pub(crate) fn memory_bytes(&self) -> u64 {
        let bytes = self.read(|known| {
            known.starts.capacity() * size_of::<u32>() + known.revisions.capacity() * size_of::<u64>()
        });
        bytes as u64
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
        // The three starts are far enough apart that all are remembered.
        let first = 64;
        let second = first + SPACING;
        let third = first + 3 * SPACING;
        for start in [first, second, third] {
            starts.note(start);
        }
        let revision = KeyRevision::first(Sequence(7));
        let cached = |offset| starts.nearest(offset).revision;

        // This frame reaches from one start to the next. Its revision applies up to its last bytes only.
        starts.cache_revision(first, second, revision);
        assert_eq!(starts.nearest(second - 8), Nearest { start: first, revision: Some(revision) });
        assert_eq!(cached(second), None);

        // Not cached: a frame that ends before the next start, a frame that begins at no remembered
        // start, and a frame with no start after it.
        starts.cache_revision(second, second + 8, revision);
        starts.cache_revision(second + 8, third, revision);
        starts.cache_revision(third, third + 4 * SPACING, revision);
        assert_eq!((cached(second), cached(second + 8), cached(third)), (None, None, None));

        // "Unknown" is cached too.
        starts.cache_revision(second, third, KeyRevision::UNKNOWN);
        assert_eq!(cached(third - 1), Some(KeyRevision::UNKNOWN));

        // An offset before all starts leads to the first frame, and a copy has no cached revisions.
        assert_eq!(starts.nearest(8), Nearest { start: segment_header::LENGTH, revision: None });
        assert_eq!(starts.copy().nearest(first).revision, None);
    }
}
