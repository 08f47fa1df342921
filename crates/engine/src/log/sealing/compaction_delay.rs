//! Computes the pauses of a writer that is faster than background compaction, so that the garbage stays bounded.
//!
//! Before each partial compaction, the compactor reports the garbage. Until the next report, each written byte counts
//! as further garbage, because one part can take seconds. The pause for a write grows evenly with that sum:
//!
//! | garbage ÷ live bytes | pause |
//! | --- | --- |
//! | up to 3/4, the *free* garbage | none |
//! | 7/8 | the time that compaction needs to free as much as is written |
//! | 1 and more | twice that time |
//!
//! So the garbage settles where the writer is as fast as compaction. A small store has more free garbage, so that a
//! burst of a few segments passes at full speed. The [throttle](super::throttle) makes the pauses.
//!
//! Invariant: a writer pauses only while compaction is at work. Garbage that a backup or an undo holds back
//! slows no writer.
//!
//! All atomics are relaxed, because they only choose the length of a pause.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use crate::env::Clock;

/// This many segments of garbage are free, however small the store is.
const FREE_SEGMENTS: u64 = 4;
/// The pause equals the time of compaction once the garbage exceeds the free garbage by one part in this many.
const RAMP_DIVISOR: u64 = 6;
/// The pause is at most this many times the time of compaction.
const FACTOR_MAX: u64 = 2;
/// A part that frees next to nothing counts with this cost, which is about a second for each megabyte.
const COST_NS_PER_KIB_MAX: u64 = 1_000_000;
/// The longest pause for one write, however long the write is.
const PAUSE_NS_MAX: u64 = 1_000_000_000;
/// The value of `free_until` while no compaction runs.
const UNLIMITED: i64 = i64::MAX;
/// The start time between two parts. It lies in the future, so the saturated time since then is 0.
const NO_PART: u64 = u64::MAX;

/// The state of a store at the start of a partial compaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CompactionBacklog {
    pub(crate) live_bytes: u64,
    pub(crate) garbage_bytes: u64,
    /// The garbage that this part will free.
    pub(crate) part_bytes: u64,
    pub(crate) segment_bytes: u64,
}

#[derive(Debug)]
pub(crate) struct CompactionDelay {
    /// The bytes that the log has written. Only the writer changes it.
    written_bytes: AtomicI64,
    /// The value of `written_bytes` at which the garbage exceeds the free garbage, or [`UNLIMITED`].
    free_until: AtomicI64,
    /// The excess at which the pause equals the time of compaction. It is never 0.
    ramp_bytes: AtomicU64,
    /// The time of the recent parts, and the garbage that they have freed. With sums, a short part weighs little.
    recent_ns: AtomicU64,
    recent_bytes: AtomicU64,
    /// When the running part began, or [`NO_PART`].
    part_start_ns: AtomicU64,
    part_bytes: AtomicU64,
}

impl CompactionDelay {
    pub(super) fn new() -> Self {
        Self {
            written_bytes: AtomicI64::new(0),
            free_until: AtomicI64::new(UNLIMITED),
            ramp_bytes: AtomicU64::new(1),
            recent_ns: AtomicU64::new(0),
            recent_bytes: AtomicU64::new(0),
            part_start_ns: AtomicU64::new(NO_PART),
            part_bytes: AtomicU64::new(0),
        }
    }

    /// Notes the start of a partial compaction.
    pub(crate) fn begin_part(&self, clock: &dyn Clock, backlog: CompactionBacklog) {
        let free_bytes = (backlog.live_bytes / 4 * 3).max(FREE_SEGMENTS * backlog.segment_bytes);
        self.ramp_bytes.store((free_bytes / RAMP_DIVISOR).max(1), Relaxed);
        self.part_bytes.store(backlog.part_bytes, Relaxed);
        self.part_start_ns.store(clock.monotonic_ns(), Relaxed);
        let headroom_bytes = free_bytes.cast_signed() - backlog.garbage_bytes.cast_signed();
        self.free_until.store(self.written_bytes.load(Relaxed) + headroom_bytes, Relaxed);
    }

    /// Notes the end of the part. The pauses go on until [`Self::end`].
    pub(crate) fn finish_part(&self, clock: &dyn Clock) {
        // Only some parts are followed by a checkpoint, so the earlier parts keep three quarters of their weight.
        let add = |sum: &AtomicU64, part: u64| sum.store(sum.load(Relaxed) / 4 * 3 + part, Relaxed);
        add(&self.recent_ns, self.running_ns(clock));
        add(&self.recent_bytes, self.part_bytes.load(Relaxed));
        self.part_start_ns.store(NO_PART, Relaxed);
    }

    /// Lets the writer run at full speed, because compaction does not go on.
    pub(crate) fn end(&self) {
        self.free_until.store(UNLIMITED, Relaxed);
        self.part_start_ns.store(NO_PART, Relaxed);
    }

    #[inline]
    pub(super) fn count_write(&self, bytes: u64) {
        self.written_bytes.store(self.written_bytes.load(Relaxed) + bytes.cast_signed(), Relaxed);
    }

    /// Whether the garbage exceeds the free garbage.
    #[inline]
    pub(crate) fn is_behind(&self) -> bool {
        self.written_bytes.load(Relaxed) > self.free_until.load(Relaxed)
    }

    /// The pause for a write of `bytes`.
    pub(super) fn pause_ns(&self, clock: &dyn Clock, bytes: u64) -> u64 {
        let excess = self.written_bytes.load(Relaxed).saturating_sub(self.free_until.load(Relaxed));
        let ramp_bytes = self.ramp_bytes.load(Relaxed);
        let excess_bytes = excess.max(0).cast_unsigned().min(FACTOR_MAX * ramp_bytes);
        // If compaction has just become slow, the running part shows that before its end.
        let recent_ns = self.recent_ns.load(Relaxed);
        let recent_bytes = self.recent_bytes.load(Relaxed);
        let with_running =
            cost(recent_ns + self.running_ns(clock), recent_bytes + self.part_bytes.load(Relaxed));
        let cost_ns_per_kib = cost(recent_ns, recent_bytes).max(with_running);
        let compaction_ns = u128::from(cost_ns_per_kib) * u128::from(bytes) / 1024;
        let pause_ns = compaction_ns * u128::from(excess_bytes) / u128::from(ramp_bytes);
        u64::try_from(pause_ns).unwrap_or(u64::MAX).min(PAUSE_NS_MAX)
    }

    /// The time that the running part has taken so far.
    fn running_ns(&self, clock: &dyn Clock) -> u64 {
        clock.monotonic_ns().saturating_sub(self.part_start_ns.load(Relaxed))
    }
}

/// The time in which compaction frees 1 KiB.
fn cost(took_ns: u64, freed_bytes: u64) -> u64 {
    (took_ns / freed_bytes.div_ceil(1024).max(1)).min(COST_NS_PER_KIB_MAX)
}

#[cfg(test)]
mod tests {
    use super::{CompactionBacklog, CompactionDelay};
    use crate::env::sim::SimClock;

    const MIB: u64 = 1 << 20;

    /// The pause for 1 KiB, after a part has run for 1,000 ns per KiB and the log has grown by `written_mib`.
    fn pause_ns(live_mib: u64, garbage_mib: u64, written_mib: u64) -> u64 {
        let clock = SimClock::new(1);
        let delay = CompactionDelay::new();
        let backlog = CompactionBacklog {
            live_bytes: live_mib * MIB,
            garbage_bytes: garbage_mib * MIB,
            part_bytes: MIB,
            segment_bytes: MIB,
        };
        delay.begin_part(&clock, backlog);
        clock.advance(1_024_000);
        delay.count_write(written_mib * MIB);
        let while_running = delay.pause_ns(&clock, 1024);
        assert_eq!(delay.is_behind(), while_running > 0);

        delay.finish_part(&clock);
        clock.advance(1_000_000_000);
        assert_eq!(delay.pause_ns(&clock, 1024), while_running, "the time between parts is no cost");
        delay.end();
        assert_eq!(delay.pause_ns(&clock, 1024), 0);
        while_running
    }

    #[test]
    fn the_pause_grows_evenly_with_the_garbage_and_has_a_limit() {
        let pauses = [0, 120, 130, 140, 150, 160, 1000].map(|garbage_mib| pause_ns(160, garbage_mib, 0));
        assert_eq!(pauses, [0, 0, 500, 1000, 1500, 2000, 2000]);
        assert_eq!([pause_ns(1, 4, 0), pause_ns(1, 6, 0)], [0, 2000], "a small store");
    }

    #[test]
    fn a_short_part_that_frees_nothing_hardly_lengthens_the_pauses() {
        let clock = SimClock::new(1);
        let delay = CompactionDelay::new();
        for (part_bytes, took_ns) in [(64 * MIB, 64 * 1_024_000), (0, 1_000_000)] {
            let backlog = CompactionBacklog {
                live_bytes: 160 * MIB,
                garbage_bytes: 140 * MIB,
                part_bytes,
                segment_bytes: MIB,
            };
            delay.begin_part(&clock, backlog);
            clock.advance(took_ns);
            delay.finish_part(&clock);
        }
        assert_eq!(delay.pause_ns(&clock, 1024), 1020);
    }

    #[test]
    fn the_writes_during_a_part_count_as_garbage() {
        assert_eq!([40, 50, 60].map(|written_mib| pause_ns(160, 80, written_mib)), [0, 500, 1000]);
    }
}
