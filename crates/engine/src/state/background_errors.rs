//! The errors of background work, for the statistics.
//!
//! Invariant: an error stays until the same work succeeds.

use std::collections::BTreeMap;
use std::sync::PoisonError;

use crate::env::lock::Mutex;
use crate::error::{Error, ErrorKind, Result};

/// The errors of the background threads, which nobody waits for. [`Stats`](crate::Stats) reports them.
#[derive(Debug, Default)]
pub(crate) struct BackgroundErrors {
    failures: Mutex<BTreeMap<&'static str, Error>>,
}

impl BackgroundErrors {
    /// Remembers the error of `work` until it succeeds. The closing of the store does not count as an error.
    pub(crate) fn record<T>(&self, work: &'static str, result: Result<T>) {
        let mut failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        match result {
            Err(error) if error.kind() != ErrorKind::Closed => failures.insert(work, error),
            _ => failures.remove(work),
        };
    }

    /// Records the result of `work` with [`Self::record`], and returns whether the work succeeded.
    pub(crate) fn succeeded<T>(&self, work: &'static str, result: Result<T>) -> bool {
        let is_ok = result.is_ok();
        self.record(work, result);
        is_ok
    }

    /// The current errors, each with its work.
    pub(crate) fn failures(&self) -> Vec<String> {
        let failures = self.failures.lock().unwrap_or_else(PoisonError::into_inner);
        failures.iter().map(|(work, error)| format!("{work}: {error}")).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::BackgroundErrors;
    use crate::error::{Error, ErrorKind};

    #[test]
    fn an_error_stays_until_the_work_succeeds_and_a_close_is_no_error() {
        let errors = BackgroundErrors::default();
        let failed = |kind| Err::<(), _>(Error::new(kind, "why"));
        errors.record("compacting", failed(ErrorKind::DiskFull));
        errors.record("scrubbing", failed(ErrorKind::Closed));
        assert_eq!(errors.failures(), ["compacting: why"]);
        errors.record("compacting", Ok(()));
        assert!(errors.failures().is_empty());
    }
}
