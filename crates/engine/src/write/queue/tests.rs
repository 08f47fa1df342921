//! Tests of the queue with threads, futures, panics and cancellation.
//!
//! The tests named `loom_…` are small models that run in every possible interleaving. Loom reports deadlocks,
//! which is how a lost wakeup ends. The others are ordinary tests of single situations.

#[cfg(loom)]
mod models;
#[cfg(not(loom))]
mod situations;
