//! The present use of the processors. The load average would still count a build that has just ended.

use std::time::Duration;

use super::machine::read;

const SAMPLE_TIME: Duration = Duration::from_secs(1);
/// The kernel may still be writing the files of a build, so a busy sample is repeated.
const SAMPLES_MAX: usize = 3;

/// How many of its `processors` a quiet machine may use.
pub(super) fn busy_max(processors: usize) -> f64 {
    (0.05 * processors as f64).max(0.25)
}

/// How many processors work while this thread sleeps. `None` if the kernel does not count their time.
pub(super) fn sample_busy(processors: usize) -> Result<Option<f64>, String> {
    let mut busy = None;
    for _ in 0..SAMPLES_MAX {
        let before = Ticks::now()?;
        std::thread::sleep(SAMPLE_TIME);
        busy = Ticks::now()?.busy_since(&before);
        if busy.is_some_and(|busy| busy <= busy_max(processors)) {
            break;
        }
    }
    Ok(busy)
}

/// The time of all processors since the boot.
struct Ticks {
    busy: u64,
    idle: u64,
    processors: usize,
}

impl Ticks {
    fn now() -> Result<Self, String> {
        Self::parse(&read("/proc/stat")?).ok_or_else(|| "/proc/stat has no times of processors".to_owned())
    }

    fn parse(stat: &str) -> Option<Self> {
        let mut lines = stat.lines();
        let words = lines.next()?.strip_prefix("cpu ")?.split_whitespace();
        let numbers: Vec<u64> = words.map(|word| word.parse().ok()).collect::<Option<_>>()?;
        let [user, nice, system, idle, iowait, irq, softirq, steal] = *numbers.first_chunk()?;
        Some(Self {
            busy: user + nice + system + irq + softirq + steal,
            idle: idle + iowait,
            processors: lines.filter(|line| line.starts_with("cpu")).count(),
        })
    }

    fn busy_since(&self, before: &Self) -> Option<f64> {
        let busy = self.busy.saturating_sub(before.busy);
        let total = busy + self.idle.saturating_sub(before.idle);
        if total == 0 {
            return None;
        }
        Some(self.processors as f64 * busy as f64 / total as f64)
    }
}

#[cfg(test)]
mod tests {
    use super::Ticks;

    #[test]
    fn only_the_work_between_two_readings_counts() {
        let ticks = |times| Ticks::parse(&format!("cpu  {times}\ncpu0 1\ncpu1 1\nintr 5\n")).unwrap();
        let after_a_build = ticks("9000 0 0 0 0 0 0 0 0 0");
        assert_eq!(ticks("9000 0 0 150 50 0 0 0 0 0").busy_since(&after_a_build), Some(0.0));
        assert_eq!(ticks("9050 30 20 100 0 0 0 0 0 0").busy_since(&after_a_build), Some(1.0));
        assert_eq!(after_a_build.busy_since(&after_a_build), None);
        assert!(Ticks::parse("cpu  1 2").is_none());
    }
}
