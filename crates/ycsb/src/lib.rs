//! The operations of the core workloads A to F of YCSB, the Yahoo! Cloud Serving Benchmark.
//!
//! Start with `pentad-any`, whose code runs on a directory, a cluster and a bucket. Take this crate only to
//! write a benchmark.
//!
//! `pentad bench` and the comparison with other stores both draw their operations here, so they do the same
//! work. An operation names a row by its number, and the caller turns the number into a key.
//!
//! ```
//! use pentad_ycsb::{Operation, Operations, Workload};
//!
//! // The only client of a table of 1,000 rows.
//! for operation in Operations::new(Workload::C.mix(), 1_000).take(10) {
//!     assert!(matches!(operation, Operation::Read(0..1_000)));
//! }
//! ```

#![forbid(unsafe_code)]

mod operations;
mod random;
mod workload;

pub use operations::{Operation, Operations};
pub use random::{Random, scramble};
pub use workload::{Distribution, Mix, Workload};
