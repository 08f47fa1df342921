//! Decides when a mapped file returns to the page cache in long reads. Page faults read 4 KiB at a time.
//!
//! Readers count the pages that they miss. Enough misses begin a *round*, in which each extent is loaded at most once,
//! by the first thread that asks for it.
//!
//! Only Linux repeats a preload, and three rules prevent thrashing:
//!
//! - All open stores of the process together must fit into half of the memory.
//! - An eighth of the memory must be free, or hold cached pages that no process has mapped.
//! - Each preload of a file doubles the misses that the next one needs, up to an eighth of its pages. The
//!   number halves after five minutes without a preload.
//!
//! Invariant: memory pressure cannot cause endless reads. Except after an open, a round needs spare memory for each
//! extent. Each round also doubles the misses that the next one needs, until they take about as long as a round.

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
/// The needed misses double at most this often, which makes one for every eighth page.
const DOUBLINGS_MAX: u64 = 6;
/// The needed misses halve after this time without a round.
const HALVING_SECONDS: u64 = 300;
/// A thread that reads from a disk probes at least one in this many reads.
const PROBE_INTERVAL_MAX: u64 = 256;

thread_local! {
    /// A probe costs system calls, so the interval grows while the pages are cached.
    static PROBE_INTERVAL: Cell<u64> = const { Cell::new(1) };
    static UNPROBED_READS: Cell<u64> = const { Cell::new(0) };
}

/// Probes some of the addresses that this thread is about to read. Returns the estimated misses since the last probe.
fn sample_misses(address: usize) -> u64 {
    let reads = UNPROBED_READS.take() + 1;
    if reads < PROBE_INTERVAL.get() {
        UNPROBED_READS.set(reads);
        0
    } else if is_missing(address) {
        PROBE_INTERVAL.set(1);
        reads
    } else {
        PROBE_INTERVAL.set(PROBE_INTERVAL_MAX.min(reads + 1));
        0
    }
}

/// The rounds of one map.
// Relaxed throughout: the fields protect no other memory, and a race only repeats or omits a load.
#[derive(Debug)]
pub(crate) struct Preload {
    map_bytes: u64,
    /// The misses since the last load.
    misses: AtomicU64,
    doublings: AtomicU64,
    /// The uptime at the beginning of the last round.
    round_seconds: AtomicU64,
    needs_spare_memory: AtomicBool,
    /// Whether the round has yet to load each extent.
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

    /// Counts a read at `address` if its page is missing. Returns whether a round begins. Only threads that read from
    /// a disk should call this.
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
        if all_misses < misses_needed(length) << doublings {
            return false;
        }
        // A refusal doubles the misses too, because the question reads files.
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

    fn begin_round(&self, length: u64) {
        let pending =
            self.pending.get_or_init(|| extents(self.map_bytes).map(|_| AtomicBool::new(false)).collect());
        for (is_pending, _) in pending.iter().zip(extents(length)) {
            is_pending.store(true, Relaxed);
        }
    }

    /// The extent around `offset`, for the first caller in a round. That caller must load it.
    pub(crate) fn take(&self, offset: u64, length: u64) -> Option<Range<u64>> {
        self.take_with(offset, length, has_spare_memory)
    }

    fn take_with(&self, offset: u64, length: u64, has_spare_memory: fn() -> bool) -> Option<Range<u64>> {
        let pending = self.pending.get()?;
        let is_pending = pending.get(usize::try_from(offset / EXTENT_BYTES).ok()?)?;
        if !is_pending.load(Relaxed) || !is_pending.swap(false, Relaxed) {
            return None;
        }
        if self.needs_spare_memory.load(Relaxed) && !has_spare_memory() {
            for is_pending in pending {
                is_pending.store(false, Relaxed);
            }
            return None;
        }
        self.misses.store(0, Relaxed);
        let start = offset / EXTENT_BYTES * EXTENT_BYTES;
        Some(start..length.min(start + EXTENT_BYTES))
    }

    /// Counts a read at `address` of a file that is mapped at `file`, and takes the extent around it.
    pub(crate) fn extent_to_load(&self, file: Range<usize>, address: usize) -> Option<Range<u64>> {
        if !file.contains(&address) {
            return None;
        }
        let length = file.len() as u64;
        self.count_read(address, length, || true);
        self.take((address - file.start) as u64, length)
    }
}

fn misses_needed(length: u64) -> u64 {
    (length / EXTENT_BYTES).max(MISSES_MIN)
}

#[cfg(test)]
mod tests {
    use super::{EXTENT_BYTES, HALVING_SECONDS, MISSES_MIN, Preload};

    const LENGTH: u64 = 3 * EXTENT_BYTES + 40_000;

    #[test]
    fn after_a_few_first_reads_each_needed_extent_is_loaded_once() {
        let preload = Preload::new(2 * LENGTH);
        assert!((1..MISSES_MIN).all(|_| !preload.count_first_read(LENGTH)));
        assert_eq!(preload.take(0, LENGTH), None);
        assert!(preload.count_first_read(LENGTH));
        let pages = (2 * EXTENT_BYTES..9 * EXTENT_BYTES).step_by(4096);
        let loaded: Vec<_> = pages.filter_map(|offset| preload.take(offset, LENGTH)).collect();
        assert_eq!(loaded, [2 * EXTENT_BYTES..3 * EXTENT_BYTES, 3 * EXTENT_BYTES..LENGTH]);
        assert!((0..1000).all(|_| !preload.count_first_read(LENGTH)));
    }

    #[test]
    fn repeated_evictions_make_rounds_rare_until_they_stop() {
        let preload = Preload::new(LENGTH);
        let misses = |now| (1..10_000).find(|_| preload.count_misses(1, LENGTH, now, || true)).unwrap();
        assert_eq!([0; 8].map(misses), [8, 16, 32, 64, 128, 256, 512, 512]);
        assert_eq!([2 * HALVING_SECONDS, 20 * HALVING_SECONDS].map(misses), [128, 8]);
    }

    #[test]
    fn without_spare_memory_no_round_begins_or_continues() {
        let preload = Preload::new(LENGTH);
        assert!(!preload.count_misses(1000, LENGTH, 0, || false));
        assert_eq!(preload.take_with(0, LENGTH, || true), None);

        assert!(preload.count_misses(1000, LENGTH, 0, || true));
        assert_eq!(preload.take_with(0, LENGTH, || true), Some(0..EXTENT_BYTES));
        assert_eq!(preload.take_with(EXTENT_BYTES, LENGTH, || false), None);
        assert_eq!(preload.take_with(2 * EXTENT_BYTES, LENGTH, || true), None);
    }
}
