//! `Clock`: the time of a store, which decides when entries expire.
//!
//! Invariant: it never runs backwards, even if the clock of the machine does, or if another machine continues to write.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the nanoseconds since 1970.
pub(crate) type Source = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The time of a store.
#[derive(Clone)]
pub(crate) struct Clock {
    source: Source,
    latest_ns: Arc<AtomicU64>,
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Clock").field("latest_ns", &self.latest_ns).finish_non_exhaustive()
    }
}

impl Clock {
    /// A clock that continues at `latest_ns`.
    pub(crate) fn new(source: Source, latest_ns: u64) -> Self {
        Self { source, latest_ns: Arc::new(AtomicU64::new(latest_ns)) }
    }

    pub(crate) fn now_ns(&self) -> u64 {
        let now_ns = (self.source)();
        self.latest_ns.fetch_max(now_ns, Ordering::Relaxed).max(now_ns)
    }
}

pub(crate) fn of_the_machine() -> Source {
    Arc::new(|| {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_nanos()).unwrap_or(u64::MAX)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_does_not_run_backwards() {
        let machine = Arc::new(AtomicU64::new(50));
        let read = Arc::clone(&machine);
        let clock = Clock::new(Arc::new(move || read.load(Ordering::Relaxed)), 100);
        assert_eq!(clock.now_ns(), 100);
        machine.store(200, Ordering::Relaxed);
        assert_eq!(clock.now_ns(), 200);
        machine.store(150, Ordering::Relaxed);
        assert_eq!(clock.now_ns(), 200);
    }
}
