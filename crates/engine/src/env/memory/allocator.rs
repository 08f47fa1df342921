//! Configures the C library's allocator to return freed memory to the system.
//!
//! glibc maps blocks above a threshold separately, and returns them when they are freed. But whenever such a
//! block is freed, it raises the threshold to the size of the block, up to 32 MiB, and keeps up to twice as
//! much free memory per arena. Merges, compactions, checkpoints and snapshots free large blocks on many
//! threads, so a long-running program would keep more and more unused memory.

/// Blocks of at least this length are returned to the system as soon as they are freed.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
const LARGE_BYTES: std::ffi::c_int = 1 << 20;

/// Makes glibc's allocator return large blocks to the system when they are freed, for long-running programs.
/// Does nothing with other allocators.
///
/// Call it at the start of the program. It does nothing once there are other threads, because they read the
/// settings without a lock.
pub fn give_back_freed_memory() {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    if is_only_thread() {
        for setting in [libc::M_MMAP_THRESHOLD, libc::M_TRIM_THRESHOLD] {
            // SAFETY: a call of a C function must obey the function's contract. `mallopt` accepts any number,
            // but must not run concurrently with other calls of the allocator. There is no other thread, and
            // only this one could start one.
            #[expect(unsafe_code, reason = "the allocator has no safe interface for its settings")]
            let _was_accepted = unsafe { libc::mallopt(setting, LARGE_BYTES) };
        }
    }
}

/// Whether the process has a single thread.
#[cfg(all(target_os = "linux", target_env = "gnu"))]
fn is_only_thread() -> bool {
    #[expect(clippy::disallowed_methods, reason = "this directory belongs to the system, not to a store")]
    std::fs::read_dir("/proc/self/task").is_ok_and(|threads| threads.count() == 1)
}
