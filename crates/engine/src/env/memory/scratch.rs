//! Decides where the long arrays of a store live: in memory up to a limit, and in unnamed files beyond it.
//!
//! No crash leaves these files behind and no open reads them, so they need no format and no sync. Their
//! checksums stay in memory. Maps of the checkpoint cannot replace them, because each address update would
//! copy a page into memory. The first compaction after an open therefore rewrites large runs.
//!
//! A write through a map cannot report a full disk. So the engine reserves the blocks first, and uses no such
//! files on copy-on-write file systems (Btrfs, ZFS, bcachefs). There, outside Linux, and on a full disk, the
//! index stays in memory.
//!
//! Invariant: an array gets memory only if it takes at most half of the rest of the limit. So the longest
//! arrays go to files, and short-lived ones find free memory. If the disk gives no file, the array gets memory
//! beyond the limit, and [`Scratch::failure`] says why.
//!
//! A file can go bad under its map. The owner of such an array [reports](Scratch::report_damage) that here, and the
//! store stops.

use std::io;
#[cfg(unix)]
use std::os::fd::BorrowedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, Weak};

use memmap2::MmapMut;

use crate::env::lock::{Mutex, OnceLock};
use crate::env::{Disk, memory_limit, uninterrupted};
use crate::error::{Error, ErrorKind, Result};

/// The default limit: this many bytes, and at most this fraction of the memory.
const MEMORY_BYTES: u64 = 512 << 20;
const MEMORY_FRACTION: u64 = 16;

/// Places the long arrays of a store. Clones share one budget. The default has no limit and no files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scratch(Option<Arc<Budget>>);

#[derive(Debug)]
struct Budget {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The limit from the options.
    limit: Option<u64>,
    /// Shorter arrays are not counted and stay in memory.
    bytes_min: u64,
    // Relaxed throughout: the counters protect no other memory.
    memory_bytes: AtomicU64,
    file_bytes: AtomicU64,
    failure: Mutex<Option<Error>>,
    /// The first damage in the indexes.
    damage: OnceLock<Error>,
    listener: OnceLock<Weak<dyn DamageListener>>,
}

/// A store, as its indexes see it.
pub(crate) trait DamageListener: Send + Sync {
    /// Ends all reads and writes. The caller may hold any lock of the index.
    fn index_is_damaged(&self, cause: Error);
}

/// The bytes of one array in the budget. Dropping the charge releases them.
#[derive(Debug)]
pub(super) struct Charge {
    budget: Arc<Budget>,
    bytes: u64,
    pub(super) is_file: bool,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.budget.counter(self.is_file).fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

impl Scratch {
    /// No limit and no files.
    pub(crate) fn unbounded() -> &'static Self {
        &Self(None)
    }

    /// Arrays of at least `bytes_min` bytes take `limit` bytes of memory together, and files in `dir` beyond it.
    pub(crate) fn new(disk: Arc<dyn Disk>, dir: PathBuf, limit: Option<u64>, bytes_min: u64) -> Self {
        Self(Some(Arc::new(Budget {
            disk,
            dir,
            limit,
            bytes_min,
            memory_bytes: AtomicU64::new(0),
            file_bytes: AtomicU64::new(0),
            failure: Mutex::default(),
            damage: OnceLock::new(),
            listener: OnceLock::new(),
        })))
    }

    /// Passes later damage to `listener`. Fails if there was some already.
    pub(crate) fn attach(&self, listener: Weak<dyn DamageListener>) -> Result<()> {
        if let Some(budget) = &self.0 {
            budget.listener.get_or_init(|| listener);
        }
        self.check()
    }

    /// Stops the store, because a part of its indexes is lost or wrong.
    #[cold]
    pub(crate) fn report(&self, cause: Error) {
        let budget = self.0.as_ref().expect("only the arrays of a store are in files");
        let cause = budget.damage.get_or_init(|| cause);
        if let Some(listener) = budget.listener.get().and_then(Weak::upgrade) {
            listener.index_is_damaged(cause.clone());
        }
    }

    /// Stops the store, because an array fails its checksum.
    #[cold]
    pub(crate) fn report_damage(&self) {
        let budget = self.0.as_ref().expect("only the arrays of a store are in files");
        let text = format!(
            "a part of the indexes of {} has changed on the disk; check the disk and open the store again, \
             which rebuilds that part from the log",
            budget.dir.display()
        );
        self.report(Error::new(ErrorKind::Damaged, text));
    }

    /// Fails if damage was reported.
    pub(crate) fn check(&self) -> Result<()> {
        match self.0.as_ref().and_then(|budget| budget.damage.get()) {
            Some(damage) => Err(damage.clone()),
            None => Ok(()),
        }
    }

    /// Counts an array of `bytes`. Maps a file for it if the `whole`, of which it is a part, would get no memory.
    pub(super) fn place(&self, bytes: u64, whole: u64) -> (Option<Charge>, Option<MmapMut>) {
        let Some(budget) = self.0.as_ref().filter(|budget| bytes >= budget.bytes_min) else {
            return (None, None);
        };
        let file = if self.has_memory_for(whole) { None } else { budget.file(bytes) };
        let is_file = file.is_some();
        budget.counter(is_file).fetch_add(bytes, Ordering::Relaxed);
        (Some(Charge { budget: Arc::clone(budget), bytes, is_file }), file)
    }

    /// Whether an array of `bytes` is long enough to count.
    pub(crate) fn counts(&self, bytes: u64) -> bool {
        self.0.as_ref().is_some_and(|budget| bytes >= budget.bytes_min)
    }

    /// Whether an array of `bytes` would get memory now.
    pub(crate) fn has_memory_for(&self, bytes: u64) -> bool {
        self.0.as_ref().is_none_or(|budget| {
            let taken = budget.memory_bytes.load(Ordering::Relaxed);
            bytes < budget.bytes_min || bytes <= budget.limit().saturating_sub(taken) / 2
        })
    }

    /// The most memory for all arrays together.
    pub(crate) fn memory_limit(&self) -> u64 {
        self.0.as_ref().map_or(u64::MAX, |budget| budget.limit())
    }

    /// The length of all files together.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |budget| budget.file_bytes.load(Ordering::Relaxed))
    }

    /// Why the arrays take more memory than the limit allows, while they do.
    pub(crate) fn failure(&self) -> Option<Error> {
        let budget = self.0.as_ref()?;
        if budget.memory_bytes.load(Ordering::Relaxed) <= budget.limit() {
            return None;
        }
        budget.failure.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The limit for a process that may use `memory` bytes; 0 means unknown.
fn default_limit(memory: u64) -> u64 {
    if memory == 0 { MEMORY_BYTES } else { MEMORY_BYTES.min(memory / MEMORY_FRACTION) }
}

impl Budget {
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
pub struct ScratchMap(pub(in crate::env) MmapMut);

impl AsRef<[u8]> for ScratchMap {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl AsMut<[u8]> for ScratchMap {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.0
    }
}

impl ScratchMap {
    /// Ordinary memory in place of a file, for simulated disks.
    pub fn in_memory(length: u64) -> io::Result<Self> {
        MmapMut::map_anon(usize::try_from(length).map_err(io::Error::other)?).map(Self)
    }

    /// An unnamed file in the file system of `dir`.
    #[cfg(target_os = "linux")]
    pub(in crate::env) fn in_directory(dir: BorrowedFd<'_>, length: u64) -> io::Result<Self> {
        use rustix::fs::{FallocateFlags, Mode, OFlags};

        if crate::env::Mount::of(dir)?.file_system.copies_on_write() {
            return Err(io::Error::new(io::ErrorKind::Unsupported, "the file system copies on write"));
        }
        let flags = OFlags::TMPFILE | OFlags::EXCL | OFlags::RDWR | OFlags::CLOEXEC;
        let file = rustix::fs::openat(dir, ".", flags, Mode::RUSR | Mode::WUSR)?;
        rustix::fs::fallocate(&file, FallocateFlags::empty(), 0, length)?;
        crate::env::fs::store_file::map_unnamed(file.into()).map(Self)
    }

    /// Other systems have no unnamed files.
    #[cfg(all(unix, not(target_os = "linux")))]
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
