//! The callers that load every cluster of the benchmark.

mod load;

pub use load::{Load, Loaded, Operation, VALUE_BYTES, check, drive, fill, value};
