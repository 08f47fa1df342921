//! The interfaces to the outside world: disk, clock, randomness and synchronisation primitives.
//!
//! Clippy bans opening files, reading clocks, drawing random numbers and creating maps everywhere else in the
//! engine. So a test that replaces these interfaces controls everything that can go wrong.

mod allocator;
mod bus_error;
mod clock;
mod copies;
mod disk;
mod environment;
#[cfg(not(loom))]
mod fields;
mod file_lock;
mod growing;
mod held_disk;
pub(crate) mod lock;
mod mapping;
mod memory_disk;
mod memory_limit;
mod owner;
mod page_cache;
mod parallel;
mod private_map;
mod random;
mod read_ahead;
mod real_disk;
mod real_file;
mod region;
mod remembering_disk;
mod scratch;
mod scratch_map;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
mod store_file;
pub(crate) mod sync;
#[cfg(watched)]
mod watched;
mod writeback;

pub use allocator::give_back_freed_memory;
pub use bus_error::report_bus_errors;
pub use clock::{Clock, StoppedClock, SystemClock};
pub(crate) use disk::uninterrupted;
pub use disk::{Access, Disk, File, Lock, LockMode, PathKind, is_incidental};
pub use environment::Environment;
#[cfg(not(loom))]
pub(crate) use fields::agreeing;
pub(crate) use file_lock::Process;
pub(crate) use growing::Growing;
pub(crate) use mapping::{
    BURST, StoreMap, WeakStoreMap, prefetch, prefetch_all, prefetch_bytes, zeroed_words,
};
pub use mapping::{Map, WeakMap};
pub(crate) use memory_disk::{DIRECTORY as MEMORY_DIRECTORY, MemoryDisk};
pub(crate) use memory_limit::memory_limit;
pub(crate) use page_cache::{EXTENT_BYTES, Pages, blocks_read, extents};
pub(crate) use parallel::Helpers;
pub use private_map::PrivateMap;
pub(crate) use private_map::Slab;
#[cfg(not(loom))]
pub(crate) use private_map::Zeros;
pub use random::{OsRandom, Random};
pub(crate) use read_ahead::{will_read, will_read_entry, will_read_now, will_read_value};
pub use real_disk::RealDisk;
pub use region::Region;
pub(crate) use remembering_disk::RememberingDisk;
pub(crate) use scratch::Scratch;
pub use scratch_map::ScratchMap;
