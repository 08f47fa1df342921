//! The environment of a store: the file system, memory maps, threads, clocks and randomness.
//!
//! Clippy bans opening files, reading clocks and drawing random numbers everywhere else in the engine. So a
//! test that replaces the [`Environment`] controls everything that can go wrong. All unsafe code of the engine
//! is here, and so is all code that depends on the platform (`docs/reference/platforms.md`).
//!
//! | module | contents |
//! | --- | --- |
//! | `fs` | the [`Disk`] and [`File`] traits, and the real disk |
//! | `memory` | maps of files, advice for the page cache, and arrays that spill to disk |
//! | `ipc` | locks, shared words, sockets and notifications for several processes that use one store |
//! | `threads` | locks, and the pool of background threads |
//! | `clock`, `uptime`, `random` | time and randomness |
//! | `sim` | a simulated disk, clock and random source, for the crash tests |
//! | `windows` | the parts that differ on Windows |
//!
//! The rest of this page lists the differences between systems. The store's *reserve* is a file of spare
//! blocks, which the store frees when the disk is full.
//!
//! # Linux
//!
//! Kernels for Arm may have pages of 16 or 64 KiB. The engine asks the system for the page size, and unit tests
//! check its arithmetic with all three sizes. It requests huge pages only if pages have 4 KiB. The hash index
//! uses NEON and prefetches, but nobody has measured it on Arm. Arm reorders more memory accesses than
//! x86-64, so each relaxed atomic on a read path has a model test or a stated reason
//! (`docs/internals/fault-injection.md`).
//!
//! Btrfs reports its free space late. With less than 1 GiB free, the store therefore calls `syncfs` before it
//! relies on that figure.
//!
//! # macOS
//!
//! | | Linux | macOS |
//! | --- | --- | --- |
//! | sync | `fdatasync` | `F_FULLFSYNC` |
//! | reserving blocks | `fallocate` | `F_PREALLOCATE` for the missing bytes |
//! | free space | `statvfs` | `statfs` |
//! | page size | 4 KiB on x86-64 | 16 KiB on Apple silicon |
//! | indexes beyond their memory budget | in unnamed files (`O_TMPFILE`) | in memory |
//! | `Store::in_memory` | `memfd_create` | unlinked files in the temporary directory |
//! | memory limit | the machine or its control group | the machine |
//! | huge pages, read-ahead and eviction advice, `sync_file_range` | used | not used |
//! | detection of a suspend | `CLOCK_BOOTTIME` minus `CLOCK_MONOTONIC` | `CLOCK_MONOTONIC_RAW` minus `CLOCK_UPTIME_RAW` |
//! | several processes (`docs/guide/processes.md`) | inotify, `/proc` | POSIX calls |
//! | locks, hard links | `flock`, `linkat` | the same |
//!
//! - **Read-ahead.** Pentad requests none, because `MADV_WILLNEED` beyond the end of a file can leave an
//!   unreadable page there. Expect slower ranges and compactions on a cold cache.
//! - **SIGBUS.** macOS does not distinguish a SIGBUS that a process sends from a failed read of a map.
//!   `report_bus_errors` prints its message for both.
//!
//! Readers beside a writer and `shared` use the calls of POSIX.1-2024, besides the store's usual `flock`. They
//! need the locks of open file descriptions (`F_OFD_SETLK`); without those, `shared` fails, and readers exclude
//! a writer.
//!
//! # Windows
//!
//! | rule of Windows | consequence |
//! | --- | --- |
//! | A map cannot exceed its file. | The active segment has its full length at once: the size of the store, between 4 MiB and `segment_bytes`. |
//! | A mapped file cannot be truncated. | The unused end of a segment is freed at the close or by compaction. Values and snapshots that outlive the close postpone that. |
//! | A file in use may refuse its removal. | It is renamed to `.pentad-removed-…`, and deleted within a second after its last use, or by the next writer. |
//! | A directory with open files cannot move. | Close the store and drop its values before you move it. A handle of backups does not follow a move. |
//! | Virus scanners open new files. | Pentad repeats a refused open or rename for two seconds. |
//! | New files inherit the permissions of their directory. | Keep stores, tokens and certificates in a private directory, such as your profile. |
//! | Copy-on-write maps count against the commit limit. | The checkpoint must fit into the memory and the page file. Indexes do not spill to unnamed files. |
//!
//! After a kill, two segments have their full length. A backup on the same volume links sealed segments, so its
//! files may lose their unused ends later.
//!
//! **Durability.** A durable commit calls `FlushFileBuffers`. Pentad relies on three properties of NTFS that
//! Microsoft does not promise, and Wine cannot confirm:
//!
//! - A map shows the bytes of a `WriteFile` at once.
//! - `FlushFileBuffers` on a directory makes its names durable. A network share lacks this call, and Pentad
//!   goes on without it.
//! - An open or mapped file can be renamed.
//!
//! # File systems of Linux
//!
//! **XFS** creates no file in its last 200 KiB, so the reserve (`docs/reference/storage.md`) is 512 KiB larger
//! there.
//!
//! **Btrfs, ZFS and bcachefs** copy on write. A store on them changes no file through a map, so a full disk
//! raises no SIGBUS. Its indexes stay in memory, and each commit group makes two more system calls. ZFS and
//! bcachefs are untested.
//!
//! **On overlayfs**, a store may lie in a lower layer, such as the image of a container. A reader that opens
//! before any writer checks every 10 ms whether a writer has come, and that writer's open takes 20 ms longer.
//! This needs Linux 4.19.
//!
//! # Disks on macOS
//!
//! - **Durable commits.** `F_FULLFSYNC` flushes the whole cache of the drive, so expect slower durable commits.
//!   Apple implements it for APFS, HFS+, FAT and UDF. Where it fails, the write fails. Pentad does not fall
//!   back to `fsync`, which does not survive a power cut on macOS. So a backup to a network share may fail.
//! - **A full disk.** APFS copies on write, and its snapshots keep the blocks of deleted files. Reserved blocks
//!   and the store's reserve may therefore protect less than on ext4. If a file system refuses to reserve
//!   blocks, Pentad writes zeros, as on Linux.
//!
//! # Other systems
//!
//! No check covers these systems.
//!
//! | system | limit |
//! | --- | --- |
//! | Android | Pentad calls `flock` itself, because the locks of Rust's standard library fail there. Indexes do not spill to unnamed files. |
//! | the BSDs | Unsupported: they lack `F_OFD_SETLK`, which the engine uses for several processes (`docs/guide/processes.md`). |
//! | systems with a 32-bit `off_t` | Unsupported: the offsets of the locks between processes need 64 bits. |

mod clock;
mod environment;
mod fs;
#[cfg(unix)]
mod ipc;
mod memory;
mod random;
#[cfg(any(test, feature = "sim"))]
pub mod sim;
mod threads;
mod uptime;
#[cfg(windows)]
mod windows;

// Items for all systems.
pub use clock::{Clock, StoppedClock, SystemClock};
pub use environment::Environment;
pub use fs::disk::{Access, Disk, File, Lock, LockMode, PathKind, is_incidental};
pub(crate) use fs::disk::{Permission, is_held_at, uninterrupted};
pub(crate) use fs::file_system::{FileSystem, SHARED_FOLDER_ADVICE, remote_mount_id};
pub(crate) use fs::memory_disk::{DIRECTORY as MEMORY_DIRECTORY, MemoryDisk};
pub(crate) use fs::poisoning_disk::PoisoningDisk;
pub(crate) use fs::takeover_guard::TakeoverGuard;
pub use memory::allocator::give_back_freed_memory;
pub(crate) use memory::large_vec::{advise_large, large_vec, push_in_place, reserve_large};
pub(crate) use memory::limit::{StoreBytes, memory_limit};
pub(crate) use memory::mapping::{HeldBytes, StoreMap, WeakStoreMap, zeroed_words};
pub use memory::mapping::{Map, WeakMap};
pub(crate) use memory::page_cache::{EXTENT_BYTES, Pages, extents};
pub(crate) use memory::prefetch::{BURST, prefetch, prefetch_all, prefetch_lines};
pub(crate) use memory::preload::Preload;
pub use memory::private_map::PrivateMap;
#[cfg(not(loom))]
pub(crate) use memory::private_map::ZeroedArena;
pub(crate) use memory::private_map::{Slab, Word};
pub(crate) use memory::read_ahead::{
    if_reading_from_disk, ignores_hint, will_read, will_read_entry, will_read_long, will_read_now,
    will_read_value,
};
pub use memory::region::Region;
pub use memory::scratch::ScratchMap;
pub(crate) use memory::scratch::{DamageListener, Scratch, default_index_memory};
#[cfg(not(loom))]
pub(crate) use memory::simd::{matching_fields, zero_fields};
pub(crate) use memory::spill_vec::SpillVec;
pub use random::{OsRandom, Random};
#[doc(hidden)]
pub use threads::boxed_call::boxed_call;
pub(crate) use threads::lender::{Lender, Loan, enrol_for_loans};
pub(crate) use threads::parallel::Helpers;
pub(crate) use threads::pool::{Lane, Task};
pub(crate) use threads::proven::Proven;
pub(crate) use threads::trigger::Trigger;
pub(crate) use threads::{lock, sync};
pub use uptime::{Uptime, coarse_uptime_ns};

// Items for Unix.
#[cfg(unix)]
use fs::{
    file_system::{Mount, name_missing_ability},
    parent_only::ParentOnly,
    preallocate::preallocate,
};
#[cfg(unix)]
#[doc(hidden)]
pub use {
    fs::file_lock::Process,
    fs::parent_only::{InheritedBytes, release_files_at_fork},
    std::os::unix::fs::FileExt,
};
#[cfg(unix)]
pub(crate) use {
    fs::file_lock::Uninherited,
    ipc::{
        changes::Subscription, directory::SharedDirectory, peer::Peer, socket::Listener, words::SharedWords,
    },
    std::os::unix::net::UnixStream as Stream,
};
#[cfg(unix)]
pub use {fs::real_disk::RealDisk, memory::bus_error::report_bus_errors};

// The counterparts of the Unix items on Windows.
#[cfg(windows)]
pub(crate) use windows::unsupported::{
    Listener, Peer, SharedDirectory, SharedWords, Stream, Subscription, Uninherited,
};
#[cfg(windows)]
pub use windows::{disk::RealDisk, unsupported::report_bus_errors};
#[cfg(windows)]
#[doc(hidden)]
pub use windows::{file::FileExt, unsupported::Process};
#[cfg(windows)]
use windows::{file::preallocate, unsupported::ParentOnly};
