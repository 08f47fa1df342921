//! [`Region`]: the memory that holds the contents of a mapped file on the simulated disk. The simulated file
//! writes into the region and a `Map` reads from it, so a write is visible in the map, as with a real file.
//!
//! Invariant: a mutex guards the bytes, and readers copy them and keep no reference. So the bytes may change
//! at any time.

use std::fmt::Debug;
use std::io;
use std::ops::DerefMut;
use std::sync::{Arc, PoisonError};

use memmap2::MmapMut;

use crate::env::lock::{Mutex, MutexGuard};

/// Regions up to this length are on the heap, which saves two system calls. Longer ones are mapped, so only
/// their written pages take memory.
const HEAP_BYTES_MAX: usize = 64 << 10;

/// The bytes of a region: on the heap, or in an anonymous map.
trait Memory: DerefMut<Target = [u8]> + Debug + Send {}
impl Memory for Vec<u8> {}
impl Memory for MmapMut {}

/// Zeroed memory of a fixed size that can be written while maps of it are read, like a mapped file. Clones
/// share the memory.
#[derive(Clone, Debug)]
pub struct Region {
    memory: Arc<Mutex<Box<dyn Memory>>>,
    length: usize,
}

impl Region {
    /// Allocates `length` zero bytes, but at least one.
    pub fn new(length: u64) -> io::Result<Self> {
        let length = usize::try_from(length.max(1)).map_err(io::Error::other)?;
        let memory: Box<dyn Memory> = if length <= HEAP_BYTES_MAX {
            Box::new(vec![0; length])
        } else {
            Box::new(MmapMut::map_anon(length)?)
        };
        Ok(Self { memory: Arc::new(Mutex::new(memory)), length })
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
        self.memory()[start..][..bytes.len()].copy_from_slice(bytes);
    }

    /// Copies the bytes from `offset` on into `buffer`.
    ///
    /// # Panics
    ///
    /// When the range exceeds the region.
    pub fn read(&self, buffer: &mut [u8], offset: u64) {
        let start = self.start_of(offset, buffer.len()).expect("read past the region");
        buffer.copy_from_slice(&self.memory()[start..][..buffer.len()]);
    }

    /// Calls `read` with `length` bytes from `offset` on, which do not change meanwhile; `None` if they are
    /// not all there.
    pub(super) fn with_bytes<R>(
        &self,
        offset: u64,
        length: usize,
        read: impl FnOnce(&[u8]) -> R,
    ) -> Option<R> {
        let start = self.start_of(offset, length)?;
        Some(read(&self.memory()[start..][..length]))
    }

    /// Whether a clone exists.
    #[cfg(any(test, feature = "sim"))]
    pub(in crate::env) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.memory) > 1
    }

    /// The start of a range, if the range is inside the region.
    fn start_of(&self, offset: u64, length: usize) -> Option<usize> {
        let start = usize::try_from(offset).ok()?;
        let end = start.checked_add(length)?;
        (end <= self.length).then_some(start)
    }

    fn memory(&self) -> MutexGuard<'_, Box<dyn Memory>> {
        // Nothing panics while the lock is held, and the bytes have no invariant.
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
