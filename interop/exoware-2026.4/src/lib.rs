//! Pentad as the engine of exoware-server 2026.4.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod engine;
mod import;

pub use engine::Engine;
pub use import::import;
