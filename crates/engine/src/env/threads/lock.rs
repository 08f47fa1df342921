//! The locks of the engine. Code that is modelled with Loom uses those of `sync.rs` instead.

pub(crate) use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, RwLock};
