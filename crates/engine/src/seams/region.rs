//! Memory that replaces a file on the simulated disk and can be mapped.
//!
//! Invariant: its bytes are copied and never borrowed, so they may change at any time.

use std::io;
use std::sync::{Arc, PoisonError};

use super::lock::{Mutex, MutexGuard};

/// Zeroed memory of a fixed size that can be written while maps of it are read, like a mapped file. Clones
/// share the memory.
#[derive(Clone, Debug)]
pub struct Region {
    /// The bytes up to the last one that was used. The others are zero.
    memory: Arc<Mutex<Vec<u8>>>,
    length: usize,
}

impl Region {
    /// A region of `length` zero bytes, but at least one.
    pub fn new(length: u64) -> io::Result<Self> {
        let length = usize::try_from(length.max(1)).map_err(io::Error::other)?;
        Ok(Self { memory: Arc::default(), length })
    }

    /// The size in bytes.
    pub fn length(&self) -> u64 {
        self.length as u64
    }

    /// Copies `bytes` to `offset`.
    ///
    /// # Panics
    ///
    /// When the range exceeds the region.
    pub fn write(&self, bytes: &[u8], offset: u64) {
        let start = self.start_of(offset, bytes.len()).expect("write past the region");
        self.memory(start + bytes.len())[start..][..bytes.len()].copy_from_slice(bytes);
    }

    /// Copies the bytes from `offset` on into `buffer`.
    ///
    /// # Panics
    ///
    /// When the range exceeds the region.
    pub fn read(&self, buffer: &mut [u8], offset: u64) {
        let start = self.start_of(offset, buffer.len()).expect("read past the region");
        buffer.copy_from_slice(&self.memory(start + buffer.len())[start..][..buffer.len()]);
    }

    /// Calls `look` with `length` bytes from `offset` on, which do not change meanwhile; `None` if they are
    /// not all there.
    pub(super) fn show<R>(&self, offset: u64, length: usize, look: impl FnOnce(&[u8]) -> R) -> Option<R> {
        let start = self.start_of(offset, length)?;
        Some(look(&self.memory(start + length)[start..][..length]))
    }

    /// The start of a range, if the range is inside the region.
    fn start_of(&self, offset: u64, length: usize) -> Option<usize> {
        let start = usize::try_from(offset).ok()?;
        start.checked_add(length).filter(|end| *end <= self.length).map(|_| start)
    }

    /// At least the first `end` bytes.
    fn memory(&self, end: usize) -> MutexGuard<'_, Vec<u8>> {
        // Nothing panics while the lock is held, and the bytes have no invariant.
        let mut memory = self.memory.lock().unwrap_or_else(PoisonError::into_inner);
        if memory.len() < end {
            memory.resize(end, 0);
        }
        memory
    }
}
