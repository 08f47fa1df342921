//! Grows and shrinks the reserve file.

use std::io;
use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use super::Reserve;
use super::budget::{Usage, half, whole_pages};
use crate::env::lock::MutexGuard;
use crate::env::{Access, uninterrupted};
use crate::error::is_full;
use crate::format::names;
use crate::log::writer::PAGE_BYTES;

/// The state of the reserve file. Its lock is held during every change of that file.
#[derive(Debug, Default)]
pub(super) struct Allocation {
    /// The length of the reserve file.
    pub(super) bytes: u64,
    /// The greatest length that it has had in this process.
    pub(super) peak_bytes: u64,
    /// Whether this process has allocated its blocks. In a copied store the file may be sparse.
    pub(super) is_allocated: bool,
    /// The length of the last refused put if the disk refused it in spite of its free bytes; otherwise 0.
    pub(super) over_quota_bytes: u64,
    /// The number of open loans, during which the reserve does not grow.
    pub(super) loans: u32,
}

impl Reserve {
    pub(super) fn allocation(&self) -> MutexGuard<'_, Allocation> {
        self.allocation.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn set_bytes(&self, allocation: &mut Allocation, bytes: u64) {
        allocation.bytes = bytes;
        self.reported_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Frees all blocks but `kept` bytes. Syncs the file, because a journal may keep the blocks until then.
    pub(super) fn shrink_to(&self, allocation: &mut Allocation, kept: u64) -> io::Result<()> {
        self.is_whole.store(false, Ordering::Relaxed);
        // Btrfs frees only whole extents. So the file may be cut below `kept`, and is then extended again.
        let length = self.file_system.extent_start(&*self.disk, &self.dir, names::RESERVE, kept);
        self.set_bytes(allocation, length);
        let file = self.disk.open(&self.path, Access::Write)?;
        file.set_length(length)?;
        file.sync_whole()?;
        self.update_free_bytes();
        if length < kept {
            match self.extend(kept, allocation) {
                Ok(()) => self.set_bytes(allocation, kept),
                // Another program or a snapshot has the blocks.
                Err(e) if is_full(&e) => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    /// Gives the reserve its wanted size, or as much of it as possible. Returns the usage before, and whether
    /// the disk is too full for the whole reserve.
    pub(super) fn refill(&self, allocation: &mut Allocation) -> (Usage, bool) {
        let (usage, is_short) = self.resize(allocation);
        let is_whole = !is_short && allocation.loans == 0 && self.refused_below() == 0;
        self.is_whole.store(is_whole, Ordering::Relaxed);
        (usage, is_short)
    }

    /// Shrinks or grows the file for [`Self::refill`], and returns its result.
    fn resize(&self, allocation: &mut Allocation) -> (Usage, bool) {
        self.update_free_bytes();
        let usage = self.usage(allocation.bytes);
        self.is_nearly_full.store(!usage.has_space_for(usage.scarce_reserve_bytes()), Ordering::Relaxed);
        let whole_bytes = usage.wanted_reserve_bytes();
        if allocation.loans > 0 {
            return (usage, allocation.bytes < whole_bytes);
        }
        if allocation.is_allocated && allocation.bytes >= whole_bytes {
            // If the shrinking fails, a later refill repeats it.
            if usage.is_reserve_too_long() && self.shrink_to(allocation, whole_bytes).is_ok() {
                allocation.peak_bytes = whole_bytes;
            }
            return (usage, false);
        }
        // Grow the file. While the disk refuses that, lower the target by steps, and at last by halves.
        let mut target = usage.affordable_reserve_bytes(allocation.peak_bytes).max(allocation.bytes);
        let step = whole_pages(whole_bytes / 16).max(PAGE_BYTES);
        while target > 0 && (target > allocation.bytes || !allocation.is_allocated) {
            match self.extend(target, allocation) {
                Ok(()) => {
                    self.set_bytes(allocation, target);
                    allocation.peak_bytes = allocation.peak_bytes.max(target);
                    allocation.is_allocated = true;
                }
                Err(e) if is_full(&e) => target = if target > step { target - step } else { half(target) },
                // Any other error is no sign of a full disk. The next write will report a failing one.
                Err(_) => return (usage, false),
            }
        }
        (usage, !allocation.is_allocated || allocation.bytes < whole_bytes)
    }

    /// Extends the file to `wanted` bytes. Leaves it unchanged if that fails.
    pub(super) fn extend(&self, wanted: u64, allocation: &Allocation) -> io::Result<()> {
        let file = match self.disk.open(&self.path, Access::Write) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                let new = self.disk.open(&self.path, Access::CreateNew)?;
                uninterrupted(|| self.disk.sync_dir(&self.dir))?;
                new
            }
            opened => opened?,
        };
        let allocated_bytes = if allocation.is_allocated { allocation.bytes } else { 0 };
        let allocate = || {
            file.allocate_whole(allocated_bytes, wanted)?;
            if wanted > allocation.bytes { file.sync_whole() } else { Ok(()) }
        };
        let extended = allocate();
        if extended.is_err() {
            file.set_length(allocation.bytes)?;
        }
        self.update_free_bytes();
        extended
    }
}
