//! Decides when a mapped file is brought into the page cache in long reads. Page faults read only 4 KiB at a
//! time, so random reads would warm a cold file slowly.
//!
//! Each map has a [`Preload`]. It only decides, and its caller loads the file in
//! [extents](super::page_cache).
//!
//! 1. Readers count *misses*: reads that may have to wait for the disk.
//! 2. Enough misses begin a *round*, which marks all extents of the file as pending.
//! 3. The first thread that asks for a pending extent gets it from [`Preload::take`], and loads it.
//!
//! There are two kinds of rounds, which count their misses differently:
//!
//! - The *first round* warms a file after an open, at most once. `count_first_read` counts the first read of
//!   each page as a miss, whether or not the page is cached. The caller uses it only if the store fits into
//!   memory.
//! - A *probed round* brings evicted pages back, and can repeat. A thread that reads from a disk calls
//!   `count_read`, which *probes* some of the reads: it asks the system whether their page is cached. Only
//!   Linux can probe.
//!
//! Three rules keep probed rounds from thrashing:
//!
//! - All open stores of the process together must fit into half of the memory.
//! - An eighth of the memory must be [spare](super::limit).
//! - Each round doubles the misses that the next round needs, up to an eighth of the pages of the file. The
//!   number halves after five minutes without a round.
//!
//! For example, a file of 64 MiB has 32 extents. Its probed rounds need 32, 64, 128 and at most 2048 misses.
//!
//! Invariant: memory pressure cannot cause endless reads. A probed round needs spare memory for each extent,
//! and the needed misses grow until they take about as long as a round.

use std::cell::Cell;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use super::limit::{all_stores_fit, has_spare_memory};
use super::page_cache::{EXTENT_BYTES, extents, is_missing};
use crate::env::Uptime;
use crate::env::lock::OnceLock;

/// A round needs one miss for each extent of the file, and at least this many.
const MISSES_MIN: u64 = 8;
/// The needed misses double at most this often. That makes 64 misses for each extent of 512 pages, or one for
/// every eighth page.
const DOUBLINGS_MAX: u64 = 6;
/// The needed misses halve after this time without a round.
const HALVING_SECONDS: u64 = 300;
/// A thread that reads from a disk probes at least one in this many reads.
const PROBE_INTERVAL_MAX: u64 = 256;

thread_local! {
    /// This thread probes one in this many reads. A probe costs system calls, so the interval grows while the
    /// pages are cached.
    static PROBE_INTERVAL: Cell<u64> = const { Cell::new(1) };
    /// The reads of this thread since its last probe.
    static UNPROBED_READS: Cell<u64> = const { Cell::new(0) };
}

/// Counts a read at `address`, and probes it if a probe is due. Returns an estimate of the misses: if the
/// probe finds the page missing, all reads since the last probe count, and otherwise none.
fn sample_misses(address: usize) -> u64 {
    let reads = UNPROBED_READS.take() + 1;
    if reads < PROBE_INTERVAL.get() {
        UNPROBED_READS.set(reads);
        return 0;
    }
    if is_missing(address) {
        PROBE_INTERVAL.set(1);
        reads
    } else {
        // `reads` equals the present interval, so the interval grows by one.
        PROBE_INTERVAL.set(PROBE_INTERVAL_MAX.min(reads + 1));
        0
    }
}

/// The rounds of one map.
// Relaxed throughout: the fields protect no other memory, and a race only repeats or omits a load.
#[derive(Debug)]
pub(crate) struct Preload {
    /// The length of the map. The file may still be shorter, so the methods take its present `length`.
    map_bytes: u64,
    /// The misses since the last load of an extent, or since the last decision about a round.
    misses: AtomicU64,
    /// How often the needed misses have doubled, before the halvings since `round_seconds`.
    doublings: AtomicU64,
    /// The uptime at which a probed round last began, or was refused.
    round_seconds: AtomicU64,
    /// Whether each extent needs spare memory: false for the first round, and true once a probed round has
    /// begun.
    needs_spare_memory: AtomicBool,
    /// For each extent, whether the round has yet to load it. Unset before the first round.
    pending: OnceLock<Box<[AtomicBool]>>,
}

impl Preload {
    pub(crate) fn new(map_bytes: u64) -> Self {
        Self {
            map_bytes,
            misses: AtomicU64::new(0),
            doublings: AtomicU64::new(0),
            round_seconds: AtomicU64::new(0),
            needs_spare_memory: AtomicBool::new(false),
            pending: OnceLock::new(),
        }
    }

    /// Whether any round has begun.
    pub(crate) fn has_begun(&self) -> bool {
        self.pending.get().is_some()
    }

    /// Counts the first read of a page since the open, in a file of `length` bytes. Returns whether a round begins.
    pub(crate) fn count_first_read(&self, length: u64) -> bool {
        if self.has_begun() {
            return false;
        }
        let misses = self.misses.fetch_add(1, Relaxed) + 1;
        let begins = misses >= misses_needed(length);
        if begins {
            self.begin_round(length);
        }
        begins
    }

    /// Counts a read at `address` if its page is missing, in a file of `length` bytes. Returns whether a
    /// round begins. `is_worthwhile` is asked when a round is due, and may refuse it. Only threads that read
    /// from a disk should call this.
    pub(crate) fn count_read(
        &self,
        address: usize,
        length: u64,
        is_worthwhile: impl FnOnce() -> bool,
    ) -> bool {
        let misses = if all_stores_fit() { sample_misses(address) } else { 0 };
        if misses == 0 {
            return false;
        }
        let is_allowed = || is_worthwhile() && has_spare_memory();
        self.count_misses(misses, length, Uptime::now().awake.as_secs(), is_allowed)
    }

    /// Adds `misses`. If they are enough and `is_allowed` agrees, begins a round and returns `true`.
    fn count_misses(
        &self,
        misses: u64,
        length: u64,
        now_seconds: u64,
        is_allowed: impl FnOnce() -> bool,
    ) -> bool {
        let halvings = now_seconds.saturating_sub(self.round_seconds.load(Relaxed)) / HALVING_SECONDS;
        let doublings = self.doublings.load(Relaxed).saturating_sub(halvings);
        let all_misses = self.misses.fetch_add(misses, Relaxed) + misses;
        let needed_misses = misses_needed(length) << doublings;
        if all_misses < needed_misses {
            return false;
        }
        // The needed misses double even if `is_allowed` refuses, because that call reads files and must stay
        // rare.
        self.misses.store(0, Relaxed);
        self.doublings.store(DOUBLINGS_MAX.min(doublings + 1), Relaxed);
        self.round_seconds.store(now_seconds, Relaxed);
        if !is_allowed() {
            return false;
        }
        self.needs_spare_memory.store(true, Relaxed);
        self.begin_round(length);
        true
    }

    /// Marks the extents of the first `length` bytes as pending.
    fn begin_round(&self, length: u64) {
        let pending =
            self.pending.get_or_init(|| extents(self.map_bytes).map(|_| AtomicBool::new(false)).collect());
        for (is_pending, _) in pending.iter().zip(extents(length)) {
            is_pending.store(true, Relaxed);
        }
    }

    /// The extent around `offset` in a file of `length` bytes, if it is pending. Only the first caller in a
    /// round gets it, and that caller must load it.
    pub(crate) fn take(&self, offset: u64, length: u64) -> Option<Range<u64>> {
        self.take_with(offset, length, has_spare_memory)
    }

    /// [`Self::take`], with a `has_spare_memory` that tests can replace.
    fn take_with(&self, offset: u64, length: u64, has_spare_memory: fn() -> bool) -> Option<Range<u64>> {
        let pending = self.pending.get()?;
        let is_pending = pending.get(usize::try_from(offset / EXTENT_BYTES).ok()?)?;
        // Most calls find nothing pending, and a load is cheaper than a swap.
        if !is_pending.load(Relaxed) {
            return None;
        }
        let is_first_caller = is_pending.swap(false, Relaxed);
        if !is_first_caller {
            return None;
        }
        if self.needs_spare_memory.load(Relaxed) && !has_spare_memory() {
            // Memory has become short, so the whole round ends.
            for is_pending in pending {
                is_pending.store(false, Relaxed);
            }
            return None;
        }
        self.misses.store(0, Relaxed);
        let start = offset / EXTENT_BYTES * EXTENT_BYTES;
        Some(start..length.min(start + EXTENT_BYTES))
    }

    /// `count_read` and `take` in one call, for a caller that does not need to know when a round begins.
    /// `file` and `address` are memory addresses, but the result is a range of offsets in the file, which the
    /// caller must load.
    pub(crate) fn extent_to_load(&self, file: Range<usize>, address: usize) -> Option<Range<u64>> {
        if !file.contains(&address) {
            return None;
        }
        let length = file.len() as u64;
        let is_worthwhile = || true;
        self.count_read(address, length, is_worthwhile);
        self.take((address - file.start) as u64, length)
    }
}

/// The misses that begin a round in a file of `length` bytes, before any doubling.
fn misses_needed(length: u64) -> u64 {
    (length / EXTENT_BYTES).max(MISSES_MIN)
}

#[cfg(test)]
mod tests {
    use super::{EXTENT_BYTES, HALVING_SECONDS, MISSES_MIN, Preload};

    /// Three whole extents and a short one.
    const LENGTH: u64 = 3 * EXTENT_BYTES + 40_000;

    #[test]
    fn after_a_few_first_reads_each_needed_extent_is_loaded_once() {
        let preload = Preload::new(2 * LENGTH);
        // The round begins exactly at the miss number `MISSES_MIN`.
        assert!((1..MISSES_MIN).all(|_| !preload.count_first_read(LENGTH)));
        assert_eq!(preload.take(0, LENGTH), None);
        assert!(preload.count_first_read(LENGTH));

        // Ask for every page from the third extent on, also beyond the ends of the file and the map.
        let pages = (2 * EXTENT_BYTES..9 * EXTENT_BYTES).step_by(4096);
        let loaded: Vec<_> = pages.filter_map(|offset| preload.take(offset, LENGTH)).collect();
        assert_eq!(loaded, [2 * EXTENT_BYTES..3 * EXTENT_BYTES, 3 * EXTENT_BYTES..LENGTH]);

        // First reads begin no second round.
        assert!((0..1000).all(|_| !preload.count_first_read(LENGTH)));
    }

    #[test]
    fn repeated_evictions_make_rounds_rare_until_they_stop() {
        let preload = Preload::new(LENGTH);
        // Counts single misses at the time `now` until a round begins, and returns how many it took.
        let misses = |now| (1..10_000).find(|_| preload.count_misses(1, LENGTH, now, || true)).unwrap();
        assert_eq!([0; 8].map(misses), [8, 16, 32, 64, 128, 256, 512, 512]);
        // After two periods the number has halved twice, and after many it is back at its minimum.
        assert_eq!([2 * HALVING_SECONDS, 20 * HALVING_SECONDS].map(misses), [128, 8]);
    }

    #[test]
    fn without_spare_memory_no_round_begins_or_continues() {
        let preload = Preload::new(LENGTH);
        // Each closure says whether memory is spare. Without it, even many misses begin no round.
        assert!(!preload.count_misses(1000, LENGTH, 0, || false));
        assert_eq!(preload.take_with(0, LENGTH, || true), None);

        // A round begins. It ends at the first extent without spare memory, and does not resume.
        assert!(preload.count_misses(1000, LENGTH, 0, || true));
        assert_eq!(preload.take_with(0, LENGTH, || true), Some(0..EXTENT_BYTES));
        assert_eq!(preload.take_with(EXTENT_BYTES, LENGTH, || false), None);
        assert_eq!(preload.take_with(2 * EXTENT_BYTES, LENGTH, || true), None);
    }
}
