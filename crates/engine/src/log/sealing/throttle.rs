//! Slows a writer down while the disk or compaction cannot keep up with it, in many short pauses.
//!
//! The backlog has the full log segments that wait for their seal. The time of recent seals shows how long
//! the disk needs for a write. The pause for a write grows evenly with the backlog:
//!
//! | backlog | pause |
//! | --- | --- |
//! | up to the *free* segments: four to eight, depending on the memory | none |
//! | two more segments | the time that the disk needs for the write |
//! | four more segments | twice that time; the writer also waits for a seal before it begins a segment |
//!
//! So the backlog settles where the writer is as fast as the disk. [`Throttle::charge`] adds the pause for
//! each write to a *debt*. Once the debt is worth a sleep, the writer calls [`Throttle::pause`].
//!
//! The pauses [for compaction](super::compaction_delay) join the same debt.
//!
//! All atomics are relaxed, because they only choose the length of a pause.
//!
//! One long wait at a fixed limit would give the same rate as the short pauses, but would take whole seconds
//! on a slow disk.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::compaction_delay::CompactionDelay;
use super::sealer::Sealing;
use crate::env::Clock;

const FREE_SEGMENTS_MIN: u64 = 4;
/// A sync, and an open after a kill, must write the whole backlog. So more memory does not allow more
/// segments.
const FREE_SEGMENTS_MAX: u64 = 8;
/// Between these limits, the free segments take one part in this many of the memory. Linux slows writers down
/// itself when over a tenth of the memory is dirty.
const MEMORY_DIVISOR: u64 = 32;
/// The segments that may follow the free ones.
const SLOWED_SEGMENTS: u64 = 4;
/// With this many segments beyond the free ones, the pause for a write equals the time that the disk needs
/// for it.
const BALANCED_SEGMENTS: u128 = 2;
/// Shorter pauses add up, because a sleep takes about this long anyway.
const PAUSE_NS_MIN: u64 = 500_000;
/// After this time, a pause checks whether the disk has caught up.
const SLEEP_NS_MAX: u64 = 5_000_000;
/// The start time while no seal runs. It lies in the future, so the saturated time since then is 0.
const NO_SEAL: u64 = u64::MAX;

#[derive(Debug)]
pub(in crate::log) struct Throttle {
    /// The usual length of a segment.
    segment_bytes: u64,
    /// The length of the free segments. The writer pauses while the backlog is longer.
    free_bytes: u64,
    /// From this length of the backlog on, the writer waits for a seal.
    backlog_bytes_max: u64,
    backlog_bytes: AtomicU64,
    /// The moving average of the time for the seal of a usual segment; 0 before the first seal.
    seal_ns: AtomicU64,
    /// When the current seal began, or [`NO_SEAL`].
    seal_start_ns: AtomicU64,
    pub(super) compaction: CompactionDelay,
    /// The pause that the writer owes.
    debt_ns: AtomicU64,
}

impl Throttle {
    /// Unless a background task seals the segments, a pause would be useless. So the writer then never
    /// pauses, and only the limit of the backlog applies.
    pub(super) fn new(segment_bytes: u64, memory_bytes: u64, sealing: Sealing) -> Self {
        let has_task = sealing == Sealing::InBackground;
        let fitting_segments = if has_task { memory_bytes / MEMORY_DIVISOR / segment_bytes } else { 0 };
        let free_segments = fitting_segments.clamp(FREE_SEGMENTS_MIN, FREE_SEGMENTS_MAX);
        Self {
            segment_bytes,
            free_bytes: if has_task { free_segments * segment_bytes } else { u64::MAX },
            backlog_bytes_max: (free_segments + SLOWED_SEGMENTS) * segment_bytes,
            backlog_bytes: AtomicU64::new(0),
            seal_ns: AtomicU64::new(0),
            seal_start_ns: AtomicU64::new(NO_SEAL),
            compaction: CompactionDelay::new(),
            debt_ns: AtomicU64::new(0),
        }
    }

    pub(super) fn add_to_backlog(&self, bytes: u64) {
        self.backlog_bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn is_backlog_full(&self) -> bool {
        self.backlog_bytes.load(Relaxed) >= self.backlog_bytes_max
    }

    /// The part of the backlog beyond the free segments.
    #[inline]
    fn excess_bytes(&self) -> u64 {
        self.backlog_bytes.load(Relaxed).saturating_sub(self.free_bytes)
    }

    /// Whether the disk or compaction lags behind the writer.
    #[inline]
    fn is_writer_ahead(&self) -> bool {
        self.excess_bytes() > 0 || self.compaction.is_behind()
    }

    /// Runs the `seal` of a segment of `bytes`, and measures its time. If it succeeds, the bytes leave the
    /// backlog.
    pub(super) fn time_seal<E>(
        &self,
        clock: &dyn Clock,
        bytes: u64,
        seal: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let start_ns = clock.monotonic_ns();
        self.seal_start_ns.store(start_ns, Relaxed);
        let result = seal();
        self.seal_start_ns.store(NO_SEAL, Relaxed);
        result?;
        let segments = bytes.div_ceil(self.segment_bytes).max(1);
        let took_ns = clock.monotonic_ns().saturating_sub(start_ns) / segments;
        // The disk writes several segments at once, so single seals vary much. The newest one therefore has
        // only a quarter of the weight.
        let average_ns = match self.seal_ns.load(Relaxed) {
            0 => took_ns,
            earlier_ns => earlier_ns - earlier_ns / 4 + took_ns / 4,
        };
        self.seal_ns.store(average_ns, Relaxed);
        self.backlog_bytes.fetch_sub(bytes, Relaxed);
        Ok(())
    }

    /// Adds the pause for a write of `bytes` to the debt.
    #[inline]
    pub(in crate::log) fn charge(&self, clock: &dyn Clock, bytes: u64) {
        self.compaction.count_write(bytes);
        if self.is_writer_ahead() {
            self.add_debt(clock, bytes);
        }
    }

    #[cold]
    fn add_debt(&self, clock: &dyn Clock, bytes: u64) {
        // If the disk has just become slow, the running seal shows that before the average does.
        let running_seal_ns = clock.monotonic_ns().saturating_sub(self.seal_start_ns.load(Relaxed));
        let seal_ns = u128::from(self.seal_ns.load(Relaxed).max(running_seal_ns));
        let segment_bytes = u128::from(self.segment_bytes);
        let disk_write_ns = seal_ns * u128::from(bytes) / segment_bytes;
        let excess_bytes = self.excess_bytes().min(SLOWED_SEGMENTS * self.segment_bytes);
        let pause_ns = disk_write_ns * u128::from(excess_bytes) / (BALANCED_SEGMENTS * segment_bytes);
        let disk_pause_ns = u64::try_from(pause_ns).unwrap_or(u64::MAX);
        // The disk and compaction both work during a pause, so the longer pause serves both.
        let pause_ns = disk_pause_ns.max(self.compaction.pause_ns(clock, bytes));
        self.debt_ns.store(self.debt_ns.load(Relaxed).saturating_add(pause_ns), Relaxed);
    }

    #[inline]
    pub(in crate::log) fn is_pause_due(&self) -> bool {
        self.debt_ns.load(Relaxed) >= PAUSE_NS_MIN
    }

    /// Sleeps for the time that the writer owes, or until the disk and compaction have caught up.
    #[cold]
    pub(in crate::log) fn pause(&self, clock: &dyn Clock) {
        let mut left_ns = self.debt_ns.swap(0, Relaxed);
        while left_ns > 0 && self.is_writer_ahead() {
            let sleep_ns = left_ns.min(SLEEP_NS_MAX);
            clock.sleep(Duration::from_nanos(sleep_ns));
            left_ns -= sleep_ns;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Throttle;
    use crate::env::Clock;
    use crate::env::sim::SimClock;

    const SEGMENT_BYTES: u64 = 64 << 20;
    const SEAL_TIME: Duration = Duration::from_millis(640);

    /// The pause in milliseconds after a write of 1 MiB, with `full_segments` in the backlog. The disk seals
    /// 64 MiB in 640 ms, so it needs 10 ms for this write.
    fn pause_ms(full_segments: u64, memory_gib: u64) -> u64 {
        let clock = SimClock::new(1);
        let throttle = Throttle::new(SEGMENT_BYTES, memory_gib << 30, super::Sealing::InBackground);

        // One additional segment is sealed, from which the throttle learns the speed of the disk.
        throttle.add_to_backlog((full_segments + 1) * SEGMENT_BYTES);
        let seal = || {
            clock.sleep(SEAL_TIME);
            Ok::<(), ()>(())
        };
        throttle.time_seal(&clock, SEGMENT_BYTES, seal).unwrap();

        throttle.charge(&clock, 1 << 20);
        let start_ns = clock.monotonic_ns();
        if throttle.is_pause_due() {
            throttle.pause(&clock);
        }
        assert!(!throttle.is_pause_due());
        (clock.monotonic_ns() - start_ns) / 1_000_000
    }

    #[test]
    fn the_pause_grows_evenly_with_the_backlog_and_has_a_limit() {
        // With 1 GiB of memory, four segments are free. Each of the next four adds half of the disk's 10 ms.
        assert_eq!([0, 4, 5, 6, 7, 8, 100].map(|segments| pause_ms(segments, 1)), [0, 0, 5, 10, 15, 20, 20]);
    }

    #[test]
    fn more_memory_allows_a_longer_burst_up_to_a_limit() {
        let free_segments =
            |memory_gib| (1..).take_while(|segments| pause_ms(*segments, memory_gib) == 0).count();
        // A 32nd of 2 GiB holds one segment. The result is kept between four and eight.
        assert_eq!([1, 8, 12, 16, 1024].map(free_segments), [4, 4, 6, 8, 8]);
    }
}
