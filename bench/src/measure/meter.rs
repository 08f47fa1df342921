//! Wall time, and the processor time and disk traffic of all threads of this process.
//!
//! On a busy machine the wall clock also counts the waiting for a processor. Processor time does not, which makes it
//! the better figure there, except for what waits for the disk.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use nix::sys::resource::{Usage, UsageWho, getrusage};
use nix::sys::time::TimeVal;

use crate::error::{Error, Result};

/// A running measurement.
#[derive(Debug)]
pub(crate) struct Meter {
    started: Instant,
    cpu: Duration,
}

/// The time that a piece of work took.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Spent {
    pub(crate) wall: Duration,
    /// Processor time of all threads of the process, user and system.
    pub(crate) cpu: Duration,
}

impl std::ops::AddAssign for Spent {
    fn add_assign(&mut self, other: Self) {
        self.wall += other.wall;
        self.cpu += other.cpu;
    }
}

impl Meter {
    pub(crate) fn start() -> Result<Self> {
        let cpu = cpu_time()?;
        Ok(Self { started: Instant::now(), cpu })
    }

    /// The time spent since the start.
    pub(crate) fn stop(self) -> Result<Spent> {
        let wall = self.started.elapsed();
        Ok(Spent { wall, cpu: cpu_time()?.saturating_sub(self.cpu) })
    }
}

/// Bytes that this process has moved between disks and memory, including those of memory maps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) read: u64,
    pub(crate) written: u64,
}

impl Traffic {
    /// Since the start of the process.
    pub(crate) fn so_far() -> Result<Self> {
        let (usage, bytes) = (usage()?, |blocks| u64::try_from(blocks).unwrap_or(0) * 512);
        Ok(Self { read: bytes(usage.block_reads()), written: bytes(usage.block_writes()) })
    }
}

/// The page faults of this process so far, with and without a read of the disk.
pub(crate) fn page_faults() -> Result<i64> {
    usage().map(|usage| usage.minor_page_faults() + usage.major_page_faults())
}

/// The voluntary and involuntary context switches of all threads of this process so far.
#[cfg(feature = "cluster")]
pub(crate) fn context_switches() -> Result<i64> {
    usage().map(|usage| usage.voluntary_context_switches() + usage.involuntary_context_switches())
}

/// Waits until the other threads have rested for four seconds. Returns how long they worked.
pub fn wait_until_idle() -> Result<Duration> {
    wait_for_rest(Duration::from_secs(4))
}

/// Waits until the other threads have rested for `rest`. Returns how long they worked.
pub(crate) fn wait_for_rest(rest: Duration) -> Result<Duration> {
    wait_for_rest_within(rest, Duration::MAX)
}

/// Waits like [`wait_for_rest`], but fails if the other threads work for longer than `work_max`.
pub(crate) fn wait_for_rest_within(rest: Duration, work_max: Duration) -> Result<Duration> {
    let begun = Instant::now();
    let look = rest / 8;
    let mut worked = Duration::ZERO;
    while begun.elapsed() < worked + rest {
        let (traffic, meter) = (Traffic::so_far()?, Meter::start()?);
        std::thread::sleep(look);
        if meter.stop()?.cpu > look / 10 || Traffic::so_far()? != traffic || waits_for_disk()? {
            worked = begun.elapsed();
        }
        if worked > work_max {
            let reason = format!("its threads still work after {work_max:?}");
            return Err(Error::System { what: "the store does not settle", reason });
        }
    }
    Ok(worked)
}

/// Whether a thread of this process waits for a disk. The removal of large files takes seconds, without processor
/// time or traffic.
fn waits_for_disk() -> Result<bool> {
    let tasks = Path::new("/proc/self/task");
    for task in fs::read_dir(tasks).map_err(Error::file(tasks))? {
        // The thread may have ended since the listing.
        let status = fs::read_to_string(task.map_err(Error::file(tasks))?.path().join("status"));
        if status.is_ok_and(|status| status.contains("State:\tD")) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn usage() -> Result<Usage> {
    getrusage(UsageWho::RUSAGE_SELF)
        .map_err(|error| Error::System { what: "getrusage", reason: error.to_string() })
}

/// User and system time of this process.
fn cpu_time() -> Result<Duration> {
    let usage = usage()?;
    Ok(duration(usage.user_time()) + duration(usage.system_time()))
}

fn duration(time: TimeVal) -> Duration {
    let seconds = u64::try_from(time.tv_sec()).unwrap_or(0);
    let micros = u64::try_from(time.tv_usec()).unwrap_or(0);
    Duration::from_secs(seconds) + Duration::from_micros(micros)
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::time::Duration;

    use super::{Meter, cpu_time, wait_for_rest_within};

    #[test]
    fn a_thread_that_never_rests_fails_the_wait() {
        let is_done = AtomicBool::new(false);
        let waited = std::thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    std::hint::spin_loop();
                }
            });
            let waited = wait_for_rest_within(Duration::from_secs(4), Duration::from_millis(100));
            is_done.store(true, Ordering::Relaxed);
            waited
        });
        assert!(waited.unwrap_err().to_string().contains("does not settle"));
    }

    #[test]
    fn work_counts_on_both_clocks_and_sleep_on_one() {
        let meter = Meter::start().unwrap();
        while cpu_time().unwrap() < meter.cpu + Duration::from_millis(60) {
            assert!(meter.started.elapsed() < Duration::from_secs(120), "processor time stands still");
        }
        std::thread::sleep(Duration::from_millis(50));
        let spent = meter.stop().unwrap();
        assert!(spent.wall >= Duration::from_millis(100), "{spent:?}");
        assert!(spent.cpu > Duration::ZERO && spent.cpu < spent.wall, "{spent:?}");
    }
}
