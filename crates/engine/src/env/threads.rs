//! Threads: locks and atomics that Loom and ThreadSanitizer can replace, parallel loops, and the pool.

pub(super) mod boxed_call;
pub(super) mod lender;
pub(crate) mod lock;
pub(super) mod parallel;
pub(super) mod pool;
pub(super) mod proven;
pub(crate) mod sync;
pub(super) mod trigger;
