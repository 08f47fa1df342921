//! The clocks of the engine: the [`Clock`] trait, the [`SystemClock`], and the [`StoppedClock`] for replicas.
//!
//! A clock gives two readings, the wall time and a monotonic time. From them the store computes store time
//! (`state/time.rs`).

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use super::uptime::awake_ns;

/// A source of wall-clock and monotonic time.
pub trait Clock: Debug + Send + Sync + 'static {
    /// Nanoseconds since 1970-01-01 UTC on the wall clock, which can jump in both directions.
    fn wall_ns(&self) -> u64;
    /// Nanoseconds since an arbitrary start; never decreases.
    fn monotonic_ns(&self) -> u64;

    /// The pair of the wall time and the monotonic time, each up to one tick of the kernel old. The store
    /// uses it to judge a distant deadline cheaply. `None` if the clock has no cheaper readings, or does not
    /// drive store time.
    #[doc(hidden)]
    fn coarse_ns(&self) -> Option<(u64, u64)> {
        None
    }

    /// Sleeps for this much monotonic time. Used only to wait for another process.
    fn sleep(&self, time: Duration) {
        std::thread::sleep(time);
    }

    /// Whether store time follows this clock. If not, only commits with a time of their own advance it.
    fn drives_store_time(&self) -> bool {
        true
    }
}

/// A clock on which only commits advance store time ([`Batch::at`](crate::Batch::at)). For replicas, which
/// must all judge deadlines alike. Durations are still measured.
#[derive(Debug)]
pub struct StoppedClock {
    /// The ordinary clock that supplies the readings.
    running: Arc<dyn Clock>,
}

impl StoppedClock {
    /// Measures durations with the operating system's clock.
    pub fn new() -> Self {
        Self::over(Arc::new(SystemClock::new()))
    }

    /// Measures durations with `running`.
    pub fn over(running: Arc<dyn Clock>) -> Self {
        Self { running }
    }
}

impl Default for StoppedClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for StoppedClock {
    fn wall_ns(&self) -> u64 {
        self.running.wall_ns()
    }

    fn monotonic_ns(&self) -> u64 {
        self.running.monotonic_ns()
    }

    fn sleep(&self, time: Duration) {
        self.running.sleep(time);
    }

    fn drives_store_time(&self) -> bool {
        false
    }
}

/// The clocks of the operating system.
#[derive(Debug)]
pub struct SystemClock {
    /// The uptime of the machine, without suspends, at which the monotonic time is 0.
    start_ns: u64,
}

impl SystemClock {
    /// Starts the monotonic time now.
    pub fn new() -> Self {
        Self { start_ns: awake_ns() }
    }
}

impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for SystemClock {
    #[cfg(target_os = "linux")]
    fn coarse_ns(&self) -> Option<(u64, u64)> {
        let wall_ns = super::uptime::read_ns(libc::CLOCK_REALTIME_COARSE);
        let monotonic_ns = super::uptime::coarse_uptime_ns().saturating_sub(self.start_ns);
        Some((wall_ns, monotonic_ns))
    }

    /// A wall clock before 1970 counts as 1970. Store time never runs backwards anyway.
    #[cfg(unix)]
    fn wall_ns(&self) -> u64 {
        super::uptime::read_ns(libc::CLOCK_REALTIME)
    }

    #[cfg(windows)]
    #[expect(clippy::disallowed_methods, reason = "env is the interface to the system")]
    fn wall_ns(&self) -> u64 {
        let since_epoch =
            std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_nanos()).unwrap_or(u64::MAX)
    }

    fn monotonic_ns(&self) -> u64 {
        awake_ns().saturating_sub(self.start_ns)
    }
}
