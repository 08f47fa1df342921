//! The errors of background work, for the statistics.
//!
//! Invariant: an error stays until the same work succeeds.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use crate::env::lock::Mutex;
use crate::error::{Error, ErrorKind, Result};

/// The errors of the background threads, which nobody waits for. [`Stats`](crate::api::stats::Stats) reports them.
#[derive(Debug, Default)]
pub(crate) struct Upkeep {
    failures: Mutex<BTreeMap<&'static str, Error>>,
}

impl Upkeep {
    /// Remembers the error of `work` until it succeeds. The closing of the store does not count as an error.
    pub(crate) fn note<T>(&self, work: &'static str, result: Result<T>) {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        match result {
            Err(error) if error.kind() != ErrorKind::Closed => failures.insert(work, error),
            _ => failures.remove(work),
        };
    }

    /// The current errors, each with its work.
    pub(crate) fn failures(&self) -> Vec<String> {
        let failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        failures.iter().map(|(work, error)| format!("{work}: {error}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Upkeep;
    use crate::error::{Error, ErrorKind};

    #[test]
    fn a_failure_stands_until_the_work_succeeds_and_closing_is_none() {
        let upkeep = Upkeep::default();
        let failed = |kind| Err::<(), _>(Error::new(kind, "why"));
        upkeep.note("compacting", failed(ErrorKind::DiskFull));
        upkeep.note("recording marks", failed(ErrorKind::Closed));
        assert_eq!(upkeep.failures(), ["compacting: why"]);
        upkeep.note("compacting", Ok(()));
        assert!(upkeep.failures().is_empty());
    }
}
