//! Exports the data of d-engine for Pentad.
//!
#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod export;

pub use export::export;
