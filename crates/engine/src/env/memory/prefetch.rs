//! Asks the processor to load cache lines ahead of their use.
//!
//! Invariant: a prefetch is only a hint. It changes nothing and never faults.
#![cfg_attr(
    any(all(target_arch = "x86_64", target_feature = "sse"), target_arch = "aarch64"),
    expect(unsafe_code, reason = "the instruction has no safe form; the module is the safe interface")
)]

/// Items that are prefetched together. A prefetch waits for its page table entry, and only neighbouring
/// instructions wait at the same time. In much longer bursts the processor drops prefetches.
pub(crate) const BURST: usize = 4;

pub(super) const CACHE_LINE_BYTES: usize = 64;

/// Prefetches the cache line at the beginning of an item, if the processor supports it. Does not wait.
#[inline]
pub(crate) fn prefetch<T>(item: &T) {
    prefetch_at(std::ptr::from_ref(item).cast());
}

/// Prefetches `LINES` cache lines from the beginning of an item on, even if it is shorter.
#[inline]
pub(crate) fn prefetch_lines<const LINES: usize, T: ?Sized>(item: &T) {
    let start = std::ptr::from_ref(item).cast::<u8>();
    for line in 0..LINES {
        prefetch_at(start.wrapping_add(line * CACHE_LINE_BYTES));
    }
}

/// Prefetches a few words.
#[inline]
pub(crate) fn prefetch_all<T>(words: &[T]) {
    for line in words.chunks(CACHE_LINE_BYTES / size_of::<T>()) {
        prefetch_at(line.as_ptr().cast());
    }
}

#[inline]
pub(super) fn prefetch_at(place: *const u8) {
    cfg_select! {
        all(target_arch = "x86_64", target_feature = "sse") => {
            use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
            // SAFETY: an intrinsic may be called only if the target supports it, which the condition ensures.
            // The instruction accepts any address, because it is only a hint and never faults.
            unsafe { _mm_prefetch::<_MM_HINT_T0>(place.cast()) };
        }
        target_arch = "aarch64" => {
            // SAFETY: assembly must keep the promises of its options. `prfm` changes no memory, register or
            // flag, and never faults. Its intrinsic is unstable.
            unsafe {
                std::arch::asm!("prfm pldl1keep, [{}]", in(reg) place, options(readonly, nostack, preserves_flags));
            }
        }
        _ => {
            let _ = place;
        }
    }
}
