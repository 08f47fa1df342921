//! Decides where the long arrays of a store's indexes live: in memory up to a limit, and in unnamed files
//! beyond it.
//!
//! A store has one [`Scratch`], which is its budget. A new array calls [`Scratch::place`], and gets a
//! [`Charge`] that counts it until it is dropped. If memory is short, the array also gets the map of a new
//! unnamed file.
//!
//! Invariant: an array gets memory only if it takes at most half of the unused part of the limit. So the
//! longest arrays go to files, and short-lived arrays find free memory. If the disk gives no file, the array
//! gets memory beyond the limit, and [`Scratch::failure`] says why.
//!
//! # Parts outside the budget
//!
//! The runs, the deadlines, the garbage queue, the lists of an open and the list of moved entries can go into files.
//! The hash index of a writer always stays in memory, and so do these parts:
//!
//! | part | size |
//! | --- | --- |
//! | positions of lines in a mapped hash index | less than a byte for each key |
//! | pages of that index | those in use that a delta has changed |
//! | separators of the runs | one byte for each key |
//! | checksums of pages | 1/1024 of the segments |
//! | bits for verified values | 1/1024 of the segments that were read; 1/128 for entries below 128 bytes |
//! | tombstones of the history | 16 bytes each, during a checkpoint |
//! | older versions of the history | 40 bytes each, during an open without a checkpoint |
//! | the newest deadlines, and the tail of the garbage queue | a few megabytes, and a bit for each other deadline |
//!
//! # The files
//!
//! No crash leaves these files behind and no open reads them, so they need no format and no sync. Their
//! checksums stay in memory.
//!
//! After an open, the arrays lie in the map of the checkpoint, which is a file too. But that map is
//! copy-on-write, so each address that a compaction updates in it would copy a page into memory. The first
//! compaction after an open therefore rewrites the large runs.
//!
//! A write through a map cannot report a full disk. So the engine reserves the blocks first, and uses no such
//! files on copy-on-write file systems (Btrfs, ZFS, bcachefs). On those, outside Linux, and on a full disk,
//! the index stays in memory.
//!
//! # Damage
//!
//! A file can go bad under its map. The owner of such an array calls [`Scratch::report_damage`], which passes
//! the error to the store's [`DamageListener`]. The store then stops.
//!
//! An open builds its indexes before the store exists to listen. So the budget also remembers the first
//! damage, and `attach` fails with it.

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

/// The default limit is this many bytes, but at most one part in [`MEMORY_FRACTION`] of the memory.
const MEMORY_BYTES: u64 = 512 << 20;
const MEMORY_FRACTION: u64 = 16;

/// Places the long arrays of a store. Clones share one budget. The default, `None`, has no budget: it counts
/// nothing, keeps every array in memory, and must get no report of damage.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scratch(Option<Arc<Budget>>);

#[derive(Debug)]
struct Budget {
    disk: Arc<dyn Disk>,
    /// The files are created in the file system of this directory.
    dir: PathBuf,
    /// The memory limit from the options; `None` for the default.
    limit: Option<u64>,
    /// Shorter arrays are not counted and stay in memory.
    bytes_min: u64,
    // Relaxed throughout: the counters protect no other memory.
    /// The length of all counted arrays in memory.
    memory_bytes: AtomicU64,
    /// The length of all arrays in files.
    file_bytes: AtomicU64,
    /// The last error with which the disk refused a file.
    failure: Mutex<Option<Error>>,
    /// The first damage in the indexes.
    damage: OnceLock<Error>,
    /// The store. The reference is weak, because the store owns this budget.
    listener: OnceLock<Weak<dyn DamageListener>>,
}

/// Hears of damage in the indexes. The store implements it.
pub(crate) trait DamageListener: Send + Sync {
    /// Ends all reads and writes. The caller may hold any lock of the index.
    fn index_is_damaged(&self, cause: Error);
}

/// The bytes of one array in the budget. Dropping the charge releases them.
#[derive(Debug)]
pub(super) struct Charge {
    budget: Arc<Budget>,
    bytes: u64,
    /// Whether the array is in a file, and not in memory.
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

    /// A budget in which the arrays take up to `limit` bytes of memory together, and files in `dir` beyond
    /// that. A `limit` of `None` means the default limit. An array shorter than `bytes_min` is not counted.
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

    /// Makes `listener` hear of all later damage. Fails if damage was reported before.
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
        let first_cause = budget.damage.get_or_init(|| cause);
        if let Some(listener) = budget.listener.get().and_then(Weak::upgrade) {
            listener.index_is_damaged(first_cause.clone());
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

    /// Finds the place for a new array of `bytes`. It may be one of several arrays that have `whole_bytes`
    /// together, and it goes to a file if they would not all get memory.
    ///
    /// | charge | map | the array |
    /// | --- | --- | --- |
    /// | `None` | `None` | is not counted, and the caller allocates memory for it |
    /// | `Some` | `None` | is counted as memory, which the caller allocates |
    /// | `Some` | `Some` | is counted as a file, and lives in this map |
    pub(super) fn place(&self, bytes: u64, whole_bytes: u64) -> (Option<Charge>, Option<MmapMut>) {
        let Some(budget) = self.0.as_ref().filter(|budget| bytes >= budget.bytes_min) else {
            return (None, None);
        };
        let file = if self.has_memory_for(whole_bytes) { None } else { budget.map_new_file(bytes) };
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
        let Some(budget) = &self.0 else { return true };
        let used = budget.memory_bytes.load(Ordering::Relaxed);
        if bytes < budget.bytes_min {
            return true;
        }
        let unused = budget.limit().saturating_sub(used);
        bytes <= unused / 2
    }

    /// The most memory for all arrays together.
    pub(crate) fn memory_limit(&self) -> u64 {
        self.0.as_ref().map_or(u64::MAX, |budget| budget.limit())
    }

    /// The length of all files together.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |budget| budget.file_bytes.load(Ordering::Relaxed))
    }

    /// The last refusal of a file, while the arrays in memory exceed the limit. `None` once they are within
    /// the limit, or if the disk merely has no unnamed files and the options set no limit.
    pub(crate) fn failure(&self) -> Option<Error> {
        let budget = self.0.as_ref()?;
        if budget.memory_bytes.load(Ordering::Relaxed) <= budget.limit() {
            return None;
        }
        budget.failure.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The memory limit of a writer whose options set none.
pub(crate) fn default_index_memory() -> u64 {
    default_limit(memory_limit())
}

/// The limit for a process that may use `memory` bytes; 0 means unknown.
fn default_limit(memory: u64) -> u64 {
    if memory == 0 { MEMORY_BYTES } else { MEMORY_BYTES.min(memory / MEMORY_FRACTION) }
}

impl Budget {
    fn limit(&self) -> u64 {
        self.limit.unwrap_or_else(default_index_memory)
    }

    fn counter(&self, is_file: bool) -> &AtomicU64 {
        if is_file { &self.file_bytes } else { &self.memory_bytes }
    }

    /// Maps a new unnamed file of `bytes`. If the disk gives none, records the reason in `failure`.
    fn map_new_file(&self, bytes: u64) -> Option<MmapMut> {
        let mapped = uninterrupted(|| {
            // A file may take only half of the free space, because the log needs the last blocks more than
            // the index does.
            if self.disk.free_bytes(&self.dir)?.is_some_and(|free| free / 2 < bytes) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            self.disk.scratch(&self.dir, bytes)
        });
        let error = match mapped {
            Ok(ScratchMap(map)) => return Some(map),
            Err(error) => error,
        };
        // A disk without such files is no failure unless the options ask for a limit.
        let is_failure = self.limit.is_some() || error.kind() != io::ErrorKind::Unsupported;
        if is_failure {
            let failure = Error::io("make an unnamed file in", &self.dir, &error);
            *self.failure.lock().unwrap_or_else(PoisonError::into_inner) = Some(failure);
        }
        None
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
        // With `EXCL`, the file can never be given a name.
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
        // A sixteenth of 256 MiB.
        assert_eq!(default_limit(256 << 20), 16 << 20);
        // A large memory and an unknown one get the maximum.
        assert_eq!(default_limit(64 << 30), 512 << 20);
        assert_eq!(default_limit(0), 512 << 20);
    }
}
