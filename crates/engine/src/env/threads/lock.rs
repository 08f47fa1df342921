//! Locks: the standard ones, or with `--cfg watched` those that ThreadSanitizer can follow.
//!
//! All locks in the engine come from here, except in code that is modelled with Loom, which uses `sync.rs`.
//! `cargo xtask sanitize thread` reports data under a standard lock as a race.

#[cfg(not(watched))]
pub(crate) use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, RwLock};

#[cfg(watched)]
pub(crate) use super::watched::{Condvar, Mutex, MutexGuard, OnceLock, RwLock};
