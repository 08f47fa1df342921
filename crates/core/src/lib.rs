//! The shared code of the engine and the keyspace of Pentad.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. This crate only serves
//! the other crates of Pentad, and any item may change in any version.
//!
//! | module | job |
//! | --- | --- |
//! | [`stream_budget`] | bounds the memory of short streams |
//! | [`draft`] | buffers the reads and writes of a transaction |
//! | [`turns`] | lets a transaction finish under contention |
//! | `tables` | converts typed rows to bytes and back; needs the feature `tables` |
//! | `feeds` | encodes the stored position of a named feed |
//! | [`counters`] | parses and adds the numbers of increments |
//! | [`keys`], [`limits`], [`WatchFilter`] | hash, bound and select keys |
//! | [`error`], [`numbers`], [`reports`] | the engine's types that the codecs and the keyspace use too |
//! | `warnings` | carries the warnings of all crates to the program |

#![forbid(unsafe_code)]

pub mod counters;
pub mod draft;
pub mod error;
#[doc(hidden)]
pub mod feeds;
pub mod keys;
pub mod limits;
pub mod numbers;
pub mod reports;
pub mod stream_budget;
#[cfg(feature = "tables")]
pub mod tables;
pub mod turns;
#[doc(hidden)]
pub mod warnings;
mod watch_filter;

pub use watch_filter::WatchFilter;
