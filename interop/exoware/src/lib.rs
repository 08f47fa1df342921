//! Pentad as the engine of exoware-server 2026.9.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod engine;
mod import;
mod prune;
mod retention;
mod scan;

pub use engine::Engine;
pub use import::import;
pub use scan::Scan;
