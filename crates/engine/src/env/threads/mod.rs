//! Threads: locks and atomics that Loom and ThreadSanitizer can replace, and parallel loops.

pub(crate) mod lock;
pub(super) mod parallel;
pub(crate) mod sync;
#[cfg(watched)]
mod watched;
