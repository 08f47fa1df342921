//! Handles a panic of the leader: every job of its group gets a result, so that no caller waits for ever.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::Leader;
use crate::state::lifecycle::panic_message;

/// The results of a group, even if the leader panics.
pub(super) fn results_of<J, R>(jobs: &[J], leader: &dyn Leader<J, R>) -> Vec<R> {
    let count = jobs.len();
    let led = catch_unwind(AssertUnwindSafe(|| {
        let results = leader.lead(jobs);
        assert_eq!(results.len(), count, "one result for each job");
        results
    }));
    led.unwrap_or_else(|panic| {
        let message = panic_message(&*panic);
        (0..count).map(|_| leader.panicked(message)).collect()
    })
}
