//! Disk blocks that are kept for work that frees space. Without them, a full disk could not be emptied.
//!
//! The contents of the reserve file do not matter, and it may be missing or short.
//!
//! Invariant: the reserve is used only by work that failed on a full disk and that frees space, or opens or
//! closes the store. The store reserves the remaining blocks again before any other work continues. The
//! callers of [`Reserve::run_with_reserve`] decide which work this is. Deletes cannot use the last quarter:
//! they take space before compaction frees any, and compaction must find some left. Streams are written
//! without the lock of this module, so a growing stream can take blocks at that moment.
//!
//! A small store has a small reserve. When the disk has little free space, the reserve grows to four times
//! the longest segment, so that compaction can move the segments one by one. On a small disk the segments are
//! short, so the reserve stays affordable.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError};

use super::create::Lengths;
use super::segment_table::SegmentTable;
use super::writer::PAGE_BYTES;
use super::writer::WriteFailure;
use crate::env::lock::{Mutex, MutexGuard};
use crate::env::{Access, Disk, uninterrupted};
use crate::error::{Error, ErrorKind, is_full};
use crate::format::names;

/// The reserve is given out in this many parts, so that the first user does not take everything.
const PARTS: u64 = 4;
/// The size of a part while the disk has much free space: 1/32 of the store, within these limits.
const PART_BYTES_MIN: u64 = 16 << 10;
const PART_BYTES_MAX: u64 = 256 << 10;
/// The greatest size of a part when the disk has little free space.
const SCARCE_PART_BYTES_MAX: u64 = 16 << 20;
/// The disk has little free space when fewer than this many of the longest segments fit on it.
pub(crate) const SEGMENTS_LEFT: u64 = 16;
/// The longest segment that is created from the reserve.
const RESERVED_SEGMENT_BYTES_MAX: u64 = 1 << 20;
/// A segment takes at most this fraction of the store and the free space together, but may always have the
/// least length.
const SEGMENTS_PER_DISK_MIN: u64 = 32;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
const WHOLE_SEGMENT_BYTES_MIN: u64 = 4 << 20;

/// The reserve of an open store.
#[derive(Debug)]
pub(crate) struct Reserve {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    path: PathBuf,
    /// The usual length of a segment.
    segment_bytes: u64,
    segments: Arc<SegmentTable>,
    held: Mutex<Allocation>,
}

#[derive(Debug)]
struct Allocation {
    /// The length of the reserve file.
    bytes: u64,
    /// A quarter of the greatest length that it has had.
    part: u64,
    /// Whether this process has allocated its blocks. In a copied store the file may be sparse.
    is_allocated: bool,
}

/// How much of the disk some work may use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SpaceBudget {
    /// The length of a new segment, unless its contents need more.
    pub(crate) segment_bytes: u64,
    /// The segment comes from the reserve, so ordinary commits must not fill it.
    pub(crate) reserved: bool,
}

impl SpaceBudget {
    /// The lengths of a segment with space for `bytes` after its header.
    pub(crate) fn lengths(self, bytes: u64) -> Lengths {
        // The reserve is held again at once, so all blocks must be allocated now.
        let lengths = if self.reserved { Lengths::whole } else { Lengths::growing };
        lengths(bytes, self.segment_bytes)
    }
}

impl Reserve {
    /// The reserve of the store in `dir`, as an earlier process left it.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        segment_bytes: u64,
        segments: &Arc<SegmentTable>,
    ) -> Self {
        let path = dir.join(names::RESERVE);
        // If the file cannot be opened, there is no reserve. The next write will report a failing disk.
        let bytes = disk.open(&path, Access::Read).and_then(|file| file.length()).unwrap_or(0);
        let held = Mutex::new(Allocation { bytes, part: bytes / PARTS, is_allocated: false });
        let (disk, dir, segments) = (Arc::clone(disk), dir.to_owned(), Arc::clone(segments));
        Self { disk, dir, path, segment_bytes, segments, held }
    }

    /// Reads the size again, which another process may have changed.
    pub(crate) fn reload(&self) {
        let found = Self::open(&self.disk, &self.dir, self.segment_bytes, &self.segments);
        std::mem::swap(&mut *self.held(), &mut *found.held());
    }

    /// The size of the reserve in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.held().bytes
    }

    /// How much ordinary work may use.
    pub(crate) fn ordinary(&self) -> SpaceBudget {
        let segment_bytes = match self.free_bytes() {
            None => self.segment_bytes,
            Some(free) => {
                let could_have = free.saturating_add(self.sizes().0);
                let longest = whole_pages(could_have / SEGMENTS_PER_DISK_MIN).max(SEGMENT_BYTES_MIN);
                longest.min(self.segment_bytes)
            }
        };
        if !self.disk.truncates_mapped_files() {
            // Such a file has its greatest length from the start, so the segments grow with the store.
            let longest = whole_pages(self.sizes().0).max(WHOLE_SEGMENT_BYTES_MIN);
            return SpaceBudget { segment_bytes: segment_bytes.min(longest), reserved: false };
        }
        SpaceBudget { segment_bytes, reserved: false }
    }

    /// How much work may use from a reserve of `bytes`.
    fn reserved(&self, bytes: u64) -> SpaceBudget {
        let segment_bytes = whole_pages(bytes / PARTS).max(PAGE_BYTES);
        let segment_bytes = segment_bytes.min(self.segment_bytes).min(RESERVED_SEGMENT_BYTES_MAX);
        SpaceBudget { segment_bytes, reserved: true }
    }

    /// The free space on the disk; `None` if unknown, which counts as enough.
    pub(crate) fn free_bytes(&self) -> Option<u64> {
        self.disk.free_bytes(&self.dir).ok().flatten()
    }

    /// The total size of all segments, and the size of the longest one that compaction may have to move.
    fn sizes(&self) -> (u64, u64) {
        let table = self.segments.held();
        let moved = table.all().filter(|segment| segment.kind.has_frames());
        let longest = moved.map(|segment| segment.disk_bytes()).max().unwrap_or(0);
        (table.all().map(|segment| segment.end()).sum(), longest)
    }

    /// The desired size of a part while `held` bytes are held, and whether the disk has little free space.
    fn wanted_part(&self, held: u64) -> (u64, bool) {
        let (total, longest) = self.sizes();
        // Powers of two, because each change costs a sync.
        let share = (total / 32).checked_ilog2().map_or(0, |log| 1 << log);
        let part = share.clamp(PART_BYTES_MIN, PART_BYTES_MAX).min(self.segment_bytes);
        match self.free_bytes().map(|free| free.saturating_add(held)) {
            Some(budget) if budget < SEGMENTS_LEFT * longest => {
                // At most half of the free space.
                let enough = longest.min(SCARCE_PART_BYTES_MAX).min(budget / PARTS / 2);
                (part.max(whole_pages(enough)), true)
            }
            _ => (part, false),
        }
    }

    /// Takes as much of the reserve as the disk has space for. Errors are ignored: a store works without a
    /// reserve, and the next write will report a failing disk.
    pub(crate) fn replenish(&self) {
        self.take(&mut self.held());
    }

    /// How much work that frees space can write, with some space left for concurrent deletes.
    pub(crate) fn maintenance_budget_bytes(&self) -> u64 {
        let reserved = self.held().bytes / PARTS * (PARTS - 1);
        self.free_bytes().map_or(u64::MAX / 2, |free| free.saturating_add(reserved))
    }

    /// Runs `work` that frees space, or opens or closes the store. If the disk is full, releases the reserve
    /// and runs it again. Work that fails must leave nothing behind.
    pub(crate) fn run_with_reserve<T>(
        &self,
        work: impl FnMut(SpaceBudget) -> Result<T, WriteFailure>,
    ) -> Result<T, WriteFailure> {
        self.run_with_reserve_above(0, work)
    }

    /// The same for deletes, which cannot use the last part of the reserve.
    pub(crate) fn run_delete_with_reserve<T>(
        &self,
        work: impl FnMut(SpaceBudget) -> Result<T, WriteFailure>,
    ) -> Result<T, WriteFailure> {
        let kept = self.held().part;
        self.run_with_reserve_above(kept, work)
    }

    fn run_with_reserve_above<T>(
        &self,
        kept: u64,
        mut work: impl FnMut(SpaceBudget) -> Result<T, WriteFailure>,
    ) -> Result<T, WriteFailure> {
        let refused = match work(self.ordinary()) {
            Err(WriteFailure::Refused(error)) if error.kind() == ErrorKind::DiskFull => error,
            result => return result,
        };
        // Locked until the work is done, so that nobody takes the reserve back before it is used.
        let mut held = self.held();
        if held.bytes <= kept {
            return Err(WriteFailure::Refused(refused));
        }
        let budget = self.reserved(held.bytes);
        self.shrink_to(&mut held, kept)
            .map_err(|e| WriteFailure::Refused(Error::io("release the reserve", &self.path, &e)))?;
        let result = work(budget);
        self.take(&mut held);
        result
    }

    fn held(&self) -> MutexGuard<'_, Allocation> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Frees all blocks but `kept` bytes. The sync is needed because a journal may keep the blocks until
    /// then.
    fn shrink_to(&self, held: &mut Allocation, kept: u64) -> io::Result<()> {
        held.bytes = kept;
        let file = self.disk.open(&self.path, Access::Write)?;
        file.set_length(kept)?;
        file.sync_whole()
    }

    /// Takes the whole reserve. If there is too little space, tries a part of a segment less, and so on.
    fn take(&self, held: &mut Allocation) {
        let (part, is_scarce) = self.wanted_part(held.bytes);
        let whole = part * PARTS;
        if held.is_allocated && held.bytes >= whole {
            // Shrinks only a reserve that is far too long, so that it does not oscillate. A failure is
            // retried later.
            if !is_scarce && held.bytes / PARTS > whole && self.shrink_to(held, whole).is_ok() {
                held.part = part;
            }
            return;
        }
        let step = whole_pages(part / PARTS).max(PAGE_BYTES);
        let mut wanted = whole.max(held.bytes);
        while wanted > 0 && (wanted > held.bytes || !held.is_allocated) {
            match self.extend(wanted, held) {
                Ok(()) => {
                    *held =
                        Allocation { bytes: wanted, part: held.part.max(wanted / PARTS), is_allocated: true };
                    return;
                }
                Err(e) if is_full(&e) => {
                    wanted = if wanted > step { wanted - step } else { half(wanted) };
                }
                Err(_) => return,
            }
        }
    }

    /// Extends the file to `wanted` bytes. Leaves it unchanged if that fails.
    fn extend(&self, wanted: u64, held: &Allocation) -> io::Result<()> {
        let file = match self.disk.open(&self.path, Access::Write) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let new = self.disk.open(&self.path, Access::CreateNew)?;
                uninterrupted(|| self.disk.sync_dir(&self.dir))?;
                new
            }
            opened => opened?,
        };
        let longer = || {
            file.allocate_whole(if held.is_allocated { held.bytes } else { 0 }, wanted)?;
            if wanted > held.bytes { file.sync_whole() } else { Ok(()) }
        };
        if let Err(error) = longer() {
            file.set_length(held.bytes)?;
            return Err(error);
        }
        Ok(())
    }
}

/// Half of a length, in whole pages; 0 for a single page.
pub(crate) fn half(length: u64) -> u64 {
    whole_pages(length / 2)
}

/// A length, rounded down to whole pages.
fn whole_pages(length: u64) -> u64 {
    length / PAGE_BYTES * PAGE_BYTES
}
