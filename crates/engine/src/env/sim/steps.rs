//! Counts the versions of keys that the ranges of this thread have visited, including dead ones. Also counts
//! the versions that its reads of older states have searched, and the commits that its watches have read.
//!
//! Unlike a duration, this count is the same on every machine, so a test can limit it.

use std::cell::Cell;
use std::sync::atomic::{AtomicU64, Ordering};

static OF_ALL_THREADS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static STEPS: Cell<u64> = const { Cell::new(0) };
}

#[inline]
pub(crate) fn count() {
    STEPS.set(STEPS.get() + 1);
    OF_ALL_THREADS.fetch_add(1, Ordering::Relaxed);
}

/// The count of all threads since the start of the process.
#[doc(hidden)]
pub fn of_all_threads() -> u64 {
    OF_ALL_THREADS.load(Ordering::Relaxed)
}

/// The count since the last call.
pub fn take() -> u64 {
    STEPS.replace(0)
}
