//! Nodes and clusters inside the process of a test.
//!
//! The futures are boxed, so that each test program does not compile them again.

#![forbid(unsafe_code)]

mod cluster;
mod digest;
mod member;
mod streams;

pub use cluster::Cluster;
pub use digest::digest;
pub use member::{Boxed, Member};
pub use streams::spend_stream_budget;
