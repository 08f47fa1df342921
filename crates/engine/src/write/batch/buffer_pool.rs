//! A pool of large buffers, which all stores of the process share. It serves long values and large batches.
//!
//! An allocator returns such memory to the system, so each commit would pay a page fault for every 4 KiB.
//! That takes longer than the copy and the checksum together. So a batch gets such a buffer with `take`, and
//! gives it back with `keep` after its commit. A store calls `trim` when it is idle or closes.
//!
//! Invariants: the process keeps at most [`POOL_BYTES_MAX`], and nothing once its stores are idle. A thread
//! that finds the pool locked does without it, so a fork while it is locked does no harm.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::env::large_vec;
use crate::env::lock::Mutex;

/// The pool keeps no shorter buffers, because the allocator usually reuses their memory itself.
pub(super) const POOLED_BYTES_MIN: usize = 32 << 10;
const POOL_BYTES_MAX: usize = 16 << 20;

static POOL: Mutex<Pool> = Mutex::new(Pool::new());

struct Pool {
    /// Empty buffers, in the order of their return. The last one may still be in the processor's cache.
    buffers: VecDeque<Vec<u8>>,
    /// The total capacity of `buffers`.
    bytes: usize,
}

impl Pool {
    const fn new() -> Self {
        Self { buffers: VecDeque::new(), bytes: 0 }
    }

    /// Removes the newest buffer whose capacity is at least `bytes`, and at most twice that.
    fn take(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let fits = |buffer: &Vec<u8>| (bytes..=2 * bytes).contains(&buffer.capacity());
        let position = self.buffers.iter().rposition(fits)?;
        let buffer = self.buffers.remove(position)?;
        self.bytes -= buffer.capacity();
        Some(buffer)
    }

    /// Adds a buffer. The oldest buffers make room, so that the pool adapts when the lengths of values
    /// change.
    fn keep(&mut self, mut buffer: Vec<u8>) {
        buffer.clear();
        self.bytes += buffer.capacity();
        self.buffers.push_back(buffer);
        while self.bytes > POOL_BYTES_MAX
            && let Some(oldest) = self.buffers.pop_front()
        {
            self.bytes -= oldest.capacity();
        }
    }
}

/// An empty buffer with room for `bytes`.
pub(super) fn take(bytes: usize) -> Vec<u8> {
    let pooled = POOL.try_lock().ok().and_then(|mut pool| pool.take(bytes));
    pooled.unwrap_or_else(|| large_vec(bytes))
}

/// Gives a buffer to the pool. Frees it instead if it is too short or too long, or if the pool is locked.
pub(super) fn keep(buffer: Vec<u8>) {
    if (POOLED_BYTES_MIN..=POOL_BYTES_MAX).contains(&buffer.capacity())
        && let Ok(mut pool) = POOL.try_lock()
    {
        pool.keep(buffer);
    }
}

/// Frees all buffers, unless the pool is locked.
pub(crate) fn trim() {
    if let Ok(mut pool) = POOL.try_lock() {
        *pool = Pool::new();
    }
}

/// A copy of a long value. Its memory returns to the pool when it is dropped.
pub(super) fn copy_of(value: &[u8]) -> Bytes {
    let mut buffer = take(value.len());
    buffer.extend_from_slice(value);
    Bytes::from_owner(Pooled(buffer))
}

/// Owns a buffer, and gives it to the pool when it is dropped.
struct Pooled(Vec<u8>);

impl AsRef<[u8]> for Pooled {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Pooled {
    fn drop(&mut self) {
        keep(std::mem::take(&mut self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::{POOL_BYTES_MAX, Pool};

    const MIB: usize = 1 << 20;

    #[test]
    fn a_buffer_comes_back_empty_and_only_for_a_similar_length() {
        let mut pool = Pool::new();
        let buffer = vec![7; MIB];
        let address = buffer.as_ptr();
        pool.keep(buffer);

        assert!(pool.take(MIB + 1).is_none(), "the buffer is too short");
        assert!(pool.take(MIB / 4).is_none(), "the buffer would waste more than half of its memory");

        let again = pool.take(MIB / 2).unwrap();
        assert!(again.is_empty() && again.as_ptr() == address);
        assert_eq!(pool.bytes, 0);
    }

    #[test]
    fn a_full_pool_gives_up_its_oldest_buffers() {
        let mut pool = Pool::new();
        // Together these exceed the limit of 16 MiB, so the third buffer pushes the first one out.
        for bytes in [8 * MIB, 7 * MIB, 2 * MIB] {
            pool.keep(Vec::with_capacity(bytes));
        }
        assert!(pool.bytes <= POOL_BYTES_MAX);
        assert!(pool.take(8 * MIB).is_none());
        assert!(pool.take(7 * MIB).is_some());
        assert!(pool.take(2 * MIB).is_some());
    }
}
