//! What the engine and the keyspace of Pentad share.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. This crate only serves
//! the other crates of Pentad, and any item may change in any version.
//!
//! | module | job |
//! | --- | --- |
//! | [`draft`] | buffers the reads and writes of a transaction |
//! | [`turns`] | lets a transaction finish under contention |
//! | `warnings` | carries the warnings of all crates to the program |

#![forbid(unsafe_code)]

pub mod draft;
pub mod turns;
#[doc(hidden)]
pub mod warnings;
