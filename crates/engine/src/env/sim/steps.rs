//! Counts the versions of keys that the ranges of this thread have visited, including dead ones. Also counts
//! the versions that its reads of older states have searched, and the commits that its watches have read.
//!
//! Unlike a duration, this count is the same on every machine, so a test can limit it.

use std::cell::Cell;

thread_local! {
    static STEPS: Cell<u64> = const { Cell::new(0) };
}

#[inline]
pub(crate) fn count() {
    STEPS.set(STEPS.get() + 1);
}

/// The count since the last call.
pub fn take() -> u64 {
    STEPS.replace(0)
}
