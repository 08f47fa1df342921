//! A sparse index of the frames in a segment, which leads from the offset of an entry to its frame.
//!
//! An entry in the log does not record its commit; only the header of its frame does. So each segment
//! remembers the starts of some frames, at least [`SPACING`] bytes apart. A lookup takes the last remembered
//! start before the entry, and the caller reads header by header from there.

use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::env::lock::RwLock;
use crate::format::{UNIT, segment_header};

/// The least distance between two remembered starts, in bytes. A lookup then reads about one page of headers.
pub(in crate::log) const SPACING: u64 = 4096;

/// The remembered frame starts of a segment.
#[derive(Debug, Default)]
pub(crate) struct FrameStarts {
    /// Ascending, in units of [`UNIT`] bytes.
    starts: RwLock<Vec<u32>>,
    /// A frame that starts before this offset is too close to the last remembered start. So `note` can skip
    /// most frames without taking the lock.
    // Relaxed: one thread at a time notes frames.
    next_due: AtomicU64,
}

/// Converts a stored start, which counts units of [`UNIT`] bytes, to an offset in bytes.
fn offset_of(start: u32) -> u64 {
    u64::from(start) * UNIT
}

impl FrameStarts {
    /// Takes `starts` that are ascending, and in units of [`UNIT`] bytes.
    pub(crate) fn of(starts: Vec<u32>) -> Self {
        Self { starts: RwLock::new(starts), next_due: AtomicU64::new(0) }
    }

    /// Calls `read` under the read lock.
    #[inline]
    fn read<R>(&self, read: impl FnOnce(&Vec<u32>) -> R) -> R {
        read(&self.starts.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// All starts, in units of [`UNIT`] bytes.
    pub(crate) fn all(&self) -> Vec<u32> {
        self.read(Vec::clone)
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
        let mut starts = self.starts.write().unwrap_or_else(PoisonError::into_inner);
        let due = starts.last().map_or(0, |last| offset_of(*last) + SPACING);
        // A start that does not fit into 32 bits is skipped. A lookup then walks from an earlier start.
        if offset >= due
            && let Ok(start) = u32::try_from(offset / UNIT)
        {
            self.next_due.store(offset + SPACING, Ordering::Relaxed);
            starts.push(start);
        }
    }

    /// The start of a frame at or before `offset`.
    pub(in crate::log) fn before(&self, offset: u64) -> u64 {
        // The first frame follows the header of the segment.
        self.read(|starts| last_before(starts, offset).map_or(segment_header::LENGTH, offset_of))
    }

    /// The number of remembered starts.
    pub(crate) fn count(&self) -> usize {
        self.read(Vec::len)
    }

    /// The offset in bytes of the remembered start with this index.
    pub(crate) fn get(&self, index: usize) -> Option<u64> {
        self.read(|starts| starts.get(index).copied().map(offset_of))
    }

    pub(crate) fn copy(&self) -> Self {
        Self::of(self.all())
    }

    /// Heap bytes in use.
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.read(|starts| starts.capacity() * size_of::<u32>()) as u64
    }
}

/// The last of `starts` at or before `offset`.
#[inline]
fn last_before(starts: &[u32], offset: u64) -> Option<u32> {
    let last = starts.len().checked_sub(1)?;
    let units = offset / UNIT;
    // Frames often have similar lengths, so a linear interpolation often hits the index or a neighbour.
    let interpolated = (units * last as u64).checked_div(starts[last].into()).unwrap_or(0);
    let guess = usize::try_from(interpolated).map_or(last, |index| index.min(last));
    let neighbours = guess.saturating_sub(1)..(guess + 2).min(last + 1);
    let is_among_neighbours = offset_of(starts[neighbours.start]) <= offset
        && starts.get(neighbours.end).is_none_or(|next| offset_of(*next) > offset);
    // After a bad guess, the binary search takes all starts.
    let searched = if is_among_neighbours { &starts[neighbours] } else { starts };
    let count_before = searched.partition_point(|start| offset_of(*start) <= offset);
    searched[..count_before].last().copied()
}
