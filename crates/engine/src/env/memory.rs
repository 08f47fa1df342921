//! Memory: maps of files, advice for the page cache, arrays that spill to disk, and vector instructions.

pub(super) mod allocator;
mod array_sum;
#[cfg(unix)]
pub(super) mod bus_error;
mod copies;
pub(super) mod large_vec;
pub(super) mod limit;
pub(super) mod mapping;
pub(super) mod page_cache;
pub(super) mod prefetch;
pub(super) mod preload;
pub(super) mod private_map;
pub(super) mod read_ahead;
pub(super) mod region;
pub(super) mod scratch;
#[cfg(not(loom))]
pub(super) mod simd;
pub(super) mod spill_vec;
