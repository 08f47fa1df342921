//! Copies an engine of exoware into a store of Pentad, with its sequence numbers. The adapters for both
//! versions of exoware share this crate, so it depends on neither.

#![forbid(unsafe_code)]

mod import;

pub use import::{Rows, Source, import};
