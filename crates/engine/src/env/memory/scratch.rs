//! Decides where the long arrays of a store live: in memory up to a limit, and in unnamed files beyond it.
//!
//! Invariant: an array gets memory only if it takes at most half of the rest of the limit. So the longest
//! arrays go to files, and short-lived ones find room. If the disk gives no file, the array gets memory
//! beyond the limit, and [`Scratch::failure`] says why.

use std::io;
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use memmap2::MmapMut;

use crate::env::lock::Mutex;
use crate::env::{Disk, memory_limit, uninterrupted};
use crate::error::Error;

/// The limit of a store whose options name none: so many bytes, and at most this fraction of the memory.
const MEMORY_BYTES: u64 = 512 << 20;
const MEMORY_SHARE: u64 = 16;

/// The home of a store's long arrays. Clones share it. The default has no limit and no files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scratch(Option<Arc<Account>>);

#[derive(Debug)]
struct Account {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The limit from the options.
    limit: Option<u64>,
    /// Shorter arrays are not counted and stay in memory.
    least: u64,
    // Relaxed throughout: the counters protect no other memory.
    memory_bytes: AtomicU64,
    file_bytes: AtomicU64,
    failure: Mutex<Option<Error>>,
}

/// The share of one array in the account. Dropping it gives the share back.
#[derive(Debug)]
pub(super) struct Share {
    account: Arc<Account>,
    bytes: u64,
    pub(super) is_file: bool,
}

impl Drop for Share {
    fn drop(&mut self) {
        self.account.counter(self.is_file).fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Scratch {
    /// The default.
    pub(crate) fn unbounded() -> &'static Self {
        &Self(None)
    }

    /// Arrays of at least `least` bytes take `limit` bytes of memory together, and files in `dir` beyond it.
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf, limit: Option<u64>, least: u64) -> Self {
        let (memory_bytes, file_bytes, failure) = Default::default();
        Self(Some(Arc::new(Account { disk, dir, limit, least, memory_bytes, file_bytes, failure })))
    }

    /// Counts an array of `bytes`. Maps a file for it if the `whole`, of which it is a part, would get no memory.
    pub(super) fn place(&self, bytes: u64, whole: u64) -> (Option<Share>, Option<MmapMut>) {
        let Some(account) = self.0.as_ref().filter(|account| bytes >= account.least) else {
            return (None, None);
        };
        let file = if self.has_memory_for(whole) { None } else { account.file(bytes) };
        let is_file = file.is_some();
        account.counter(is_file).fetch_add(bytes, Ordering::Relaxed);
        (Some(Share { account: Arc::clone(account), bytes, is_file }), file)
    }

    /// Whether an array of `bytes` is long enough to count.
    pub(crate) fn counts(&self, bytes: u64) -> bool {
        self.0.as_ref().is_some_and(|account| bytes >= account.least)
    }

    /// Whether an array of `bytes` would get memory now.
    pub(crate) fn has_memory_for(&self, bytes: u64) -> bool {
        self.0.as_ref().is_none_or(|account| {
            let taken = account.memory_bytes.load(Ordering::Relaxed);
            bytes < account.least || bytes <= account.limit().saturating_sub(taken) / 2
        })
    }

    /// Whether an array of `bytes` would get memory or a file now.
    pub(crate) fn has_room_for(&self, bytes: u64) -> bool {
        self.has_memory_for(bytes) || self.0.as_ref().is_some_and(|account| account.file(bytes).is_some())
    }

    /// The length of all files together.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |account| account.file_bytes.load(Ordering::Relaxed))
    }

    /// Why the arrays take more memory than the limit allows, while they do.
    pub(crate) fn failure(&self) -> Option<Error> {
        let account = self.0.as_ref()?;
        let is_over = account.memory_bytes.load(Ordering::Relaxed) > account.limit();
        account.failure.lock().unwrap_or_else(PoisonError::into_inner).clone().filter(|_| is_over)
    }
}

/// The limit for a process that may use `memory` bytes; 0 if nobody knows how many.
fn default_limit(memory: u64) -> u64 {
    if memory == 0 { MEMORY_BYTES } else { MEMORY_BYTES.min(memory / MEMORY_SHARE) }
}

impl Account {
    fn limit(&self) -> u64 {
        self.limit.unwrap_or_else(|| default_limit(memory_limit()))
    }

    fn counter(&self, is_file: bool) -> &AtomicU64 {
        if is_file { &self.file_bytes } else { &self.memory_bytes }
    }

    /// Maps a new file, or notes why there is none.
    fn file(&self, bytes: u64) -> Option<MmapMut> {
        let mapped = uninterrupted(|| {
            // The log needs the last blocks more than the index does.
            if self.disk.free_bytes(&self.dir)?.is_some_and(|free| free / 2 < bytes) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.disk.scratch(&self.dir, bytes)
        });
        // A disk without such files is no failure unless the options ask for a limit.
        if let Err(error) = &mapped
            && (self.limit.is_some() || error.kind() != io::ErrorKind::Unsupported)
        {
            let error = Error::io("make an unnamed file in", &self.dir, error);
            *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(error);
        }
        mapped.ok().map(|map| map.0)
    }
}

/// Zeroed, writable memory in an unnamed file; see [`Disk::scratch`]. The system keeps the pages in use and
/// writes the others out.
///
/// The file never has a name, so no crash leaves it behind and no open reads it. Its blocks are reserved before
/// it is mapped, because a write through a map cannot report a full disk.
#[derive(Debug)]
pub struct ScratchMap(MmapMut);

impl ScratchMap {
    /// Ordinary memory in place of a file, for simulated disks.
    pub fn in_memory(length: u64) -> io::Result<Self> {
        MmapMut::map_anon(usize::try_from(length).map_err(io::Error::other)?).map(Self)
    }

    /// An unnamed file in the file system of `dir`.
    #[cfg(target_os = "linux")]
    pub(in crate::env) fn in_directory(dir: BorrowedFd<'_>, length: u64) -> io::Result<Self> {
        use rustix::fs::{FallocateFlags, Mode, OFlags};

        /// Btrfs, ZFS and bcachefs take new blocks for every write, whatever was reserved.
        const COPY_ON_WRITE: [i128; 3] = [0x9123_683e, 0x2fc1_2fc1, 0xca45_1a4e];

        if COPY_ON_WRITE.contains(&(i128::from(rustix::fs::fstatfs(dir)?.f_type) & 0xffff_ffff)) {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system copies on write"));
        }
        let flags = OFlags::TMPFILE | OFlags::EXCL | OFlags::RDWR | OFlags::CLOEXEC;
        let file = rustix::fs::openat(dir, ".", flags, Mode::RUSR | Mode::WUSR)?;
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, length)?;
        crate::env::fs::store_file::map_unnamed(file.into()).map(Self)
    }

    /// Other systems have no unnamed files.
    #[cfg(not(target_os = "linux"))]
    pub(in crate::env) fn in_directory(_dir: BorrowedFd<'_>, _length: u64) -> io::Result<Self> {
        Err(io::Error::new(io::ErrorKind::Unsupported, "the system has no unnamed files"))
    }
}

#[cfg(test)]
mod tests {
    use super::default_limit;

    #[test]
    fn the_default_limit_follows_a_small_memory() {
        assert_eq!([256 << 20, 64 << 30, 0].map(default_limit), [16 << 20, 512 << 20, 512 << 20]);
    }
}
