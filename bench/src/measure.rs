//! Measurements: wall time, processor time, memory, disk, and the latency distribution of single calls.

mod disk;
mod memory;
mod memory_limit;
mod meter;

pub(crate) use disk::{allocated_bytes, evict, flush, free_bytes, warm};
pub(crate) use memory::Memory;
pub use memory_limit::MemoryLimit;
#[cfg(feature = "cluster")]
pub(crate) use meter::context_switches;
pub use meter::wait_until_idle;
pub(crate) use meter::{Meter, Spent, Traffic, page_faults, wait_for_rest, wait_for_rest_within};
pub(crate) use pentad_bench_results::Latencies;
