//! The time since the machine has started, with and without the time for which it was suspended.
//!
//! `Instant` stops during a suspend, so the holder of a lease could overlook its expiry. [`Uptime`] reads a
//! second clock that goes on. If that clock has advanced further between two readings, the machine was
//! suspended in between. The engine's own clock reads the system's clocks through this file too.
//!
//! Invariant: both clocks run at the same rate, so their difference grows only during a suspend.
#![cfg_attr(
    unix,
    expect(
        unsafe_code,
        reason = "no safe interface has Apple's clock that counts a suspend without NTP's adjustments"
    )
)]

use std::time::Duration;

/// First the clock that counts a suspend, then the clock of `Instant`, which does not.
#[cfg(any(target_os = "linux", target_os = "android"))]
const CLOCKS: [libc::clockid_t; 2] = [libc::CLOCK_BOOTTIME, libc::CLOCK_MONOTONIC];
/// Apple's `CLOCK_MONOTONIC` counts a suspend too, but it is of no use here because NTP adjusts its rate.
#[cfg(target_vendor = "apple")]
const CLOCKS: [libc::clockid_t; 2] = [libc::CLOCK_MONOTONIC_RAW, libc::CLOCK_UPTIME_RAW];
/// Other systems read one clock twice, so they detect no suspend.
#[cfg(not(any(windows, target_os = "linux", target_os = "android", target_vendor = "apple")))]
const CLOCKS: [libc::clockid_t; 2] = [libc::CLOCK_MONOTONIC; 2];

/// A reading of the machine's monotonic clocks. A program that holds a lease uses it to detect a suspend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Uptime {
    /// The time with all suspends. On systems other than Linux and macOS, both fields read one clock.
    pub total: Duration,
    /// The time without suspends, as [`std::time::Instant`] measures it.
    pub awake: Duration,
}

impl Uptime {
    /// Reads `total`, and then `awake`.
    pub fn now() -> Self {
        let [total, awake] = cfg_select! {
            windows => [super::windows::system::uptime(); 2],
            _ => CLOCKS.map(read_ns).map(Duration::from_nanos),
        };
        Self { total, awake }
    }
}

/// A monotonic time that may lag by a tick of the kernel. On Linux it is much cheaper than `Instant::now`.
#[doc(hidden)]
#[inline]
pub fn coarse_uptime_ns() -> u64 {
    cfg_select! {
        target_os = "linux" => read_ns(libc::CLOCK_MONOTONIC_COARSE),
        _ => awake_ns(),
    }
}

/// The clock of `Instant`, in nanoseconds.
#[cfg(unix)]
#[inline]
pub(super) fn awake_ns() -> u64 {
    let [_, awake_clock] = CLOCKS;
    read_ns(awake_clock)
}

/// The clock of `Instant`, in nanoseconds since the first call.
#[cfg(windows)]
#[expect(clippy::disallowed_methods, reason = "env is the interface to the system")]
pub(super) fn awake_ns() -> u64 {
    static START: std::sync::LazyLock<std::time::Instant> = std::sync::LazyLock::new(std::time::Instant::now);
    u64::try_from(START.elapsed().as_nanos()).unwrap_or(u64::MAX)
}

/// Reads a clock of the system, in nanoseconds. A negative time reads as 0.
#[cfg(unix)]
#[inline]
#[expect(clippy::cast_sign_loss, reason = "the nanoseconds of a `timespec` are not negative")]
pub(super) fn read_ns(clock: libc::clockid_t) -> u64 {
    const SECOND_NS: u64 = 1_000_000_000;
    const SECONDS_END: u64 = u64::MAX / SECOND_NS;
    // SAFETY: `zeroed` requires that zeros are a valid value. `timespec` consists of integers.
    let mut time: libc::timespec = unsafe { std::mem::zeroed() };
    // SAFETY: `clock_gettime` requires a pointer that is valid for a write.
    let result = unsafe { libc::clock_gettime(clock, &raw mut time) };
    assert!(result == 0, "the system has the clock");
    match u64::try_from(time.tv_sec) {
        // In this range nothing overflows, so one comparison replaces the saturating arithmetic.
        Ok(seconds @ ..SECONDS_END) => seconds * SECOND_NS + time.tv_nsec as u64,
        outside => {
            std::hint::cold_path();
            if outside.is_ok() { u64::MAX } else { 0 }
        }
    }
}

#[cfg(all(test, unix))]
mod tests {
    use std::time::Duration;

    use super::{CLOCKS, Uptime};

    /// A clock that is compared with itself detects no suspend, so the two clocks must differ.
    #[test]
    fn two_different_clocks_advance() {
        assert_ne!(CLOCKS[0], CLOCKS[1]);

        let before = Uptime::now();
        let pause = Duration::from_millis(2);
        std::thread::sleep(pause);
        let after = Uptime::now();
        assert!(after.total >= before.total + pause, "{after:?}");
        assert!(after.awake >= before.awake + pause, "{after:?}");
    }
}
