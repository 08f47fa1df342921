//! A file of the simulated disk: its live contents, its durable contents, and the changes in between.
//!
//! A change shows at once in the live contents, which stand for the page cache, and is queued as pending. A
//! sync applies the queue to the durable contents, which stand for the medium. A power cut applies only parts
//! of the queue. The file also keeps track of its maps, handles and locks.
//!
//! Invariant: `live` is `durable` plus all pending changes, plus those that a failed writeback has dropped.
//! Dropped changes exist only in `live`, and no later sync writes them, as in a kernel that marks a page as
//! clean after a failed write. Only the length is an exception: each successful sync makes the live length
//! durable.

use std::io;

use crate::env::{LockMode, Region};

use super::content::{Content, PAGE, SECTOR, pieces, size};
use super::random::Rng;

/// A failed writeback draws one of these chances per mille, and so keeps none, about half or all of the changes.
const FAILED_WRITEBACK_CHANCES: [u64; 3] = [0, 500, 1000];

/// A change that may not be durable.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// Stored these bytes. A write beyond the end also queues a `Grow`, which survives independently.
    Write { offset: u64, bytes: Vec<u8> },
    /// Extended the file to at least this length.
    Grow { to: u64 },
    /// Set this length, shorter or longer.
    SetLength { to: u64 },
}

#[derive(Clone, Debug)]
pub(super) struct Pending {
    /// The number of the disk operation that made the change.
    pub(super) operation: u64,
    pub(super) change: Change,
}

/// The holders of locks on the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Holders {
    #[default]
    None,
    /// This many holders share the lock.
    Shared(u32),
    Exclusive,
}

#[derive(Debug, Default)]
pub(super) struct FileNode {
    pub(super) live: Content,
    pub(super) durable: Content,
    /// The changes since the last sync, oldest first.
    pub(super) pending: Vec<Pending>,
    /// Blocks are reserved for this many bytes from the start of the file.
    pub(super) allocated: u64,
    /// The memory behind the maps of the file, one region for each requested length. A region is a copy of
    /// the live contents, so every change must update the regions too.
    maps: Vec<Region>,
    /// The number of open handles and held locks. They keep a removed file alive.
    pub(super) handles: u32,
    pub(super) holders: Holders,
    /// The errors of the failed writebacks, oldest first. Each handle remembers how many of them it knows.
    pub(super) failed_writebacks: Vec<io::ErrorKind>,
}

impl FileNode {
    /// A file whose `content` is all durable, as after a power cut. Its whole length counts as reserved.
    pub(super) fn durable(content: Content) -> Self {
        let allocated = content.length();
        Self { live: content.clone(), durable: content, allocated, ..Self::default() }
    }

    /// The file as another process finds it: without maps, handles and locks, but with all pending changes.
    pub(super) fn inherited(&self) -> Self {
        Self {
            live: self.live.clone(),
            durable: self.durable.clone(),
            pending: self.pending.clone(),
            allocated: self.allocated,
            ..Self::default()
        }
    }

    pub(super) fn write(&mut self, operation: u64, bytes: &[u8], offset: u64) {
        let end = offset + bytes.len() as u64;
        if end > self.live.length() {
            self.pending.push(Pending { operation, change: Change::Grow { to: end } });
        }
        self.live.write(bytes, offset);
        self.live.grow(end);
        self.pending.push(Pending { operation, change: Change::Write { offset, bytes: bytes.to_vec() } });
        self.write_to_maps(bytes, offset);
    }

    /// Reserves blocks for the first `length` bytes, and extends a shorter file to that length.
    pub(super) fn allocate(&mut self, operation: u64, length: u64) {
        if length > self.live.length() {
            self.pending.push(Pending { operation, change: Change::Grow { to: length } });
            self.live.grow(length);
        }
        self.allocated = self.allocated.max(length);
    }

    pub(super) fn set_length(&mut self, operation: u64, length: u64) {
        let old_length = self.live.length();
        self.live.set_length(length);
        self.allocated = self.allocated.min(length);
        self.pending.push(Pending { operation, change: Change::SetLength { to: length } });
        if length < old_length {
            self.clear_maps(length);
        }
    }

    /// Makes all pending changes durable, in their order.
    pub(super) fn sync(&mut self) {
        for pending in self.pending.drain(..) {
            match pending.change {
                Change::Write { offset, bytes } => self.durable.write(&bytes, offset),
                Change::Grow { to } => self.durable.grow(to),
                Change::SetLength { to } => self.durable.set_length(to),
            }
        }
        // The length becomes durable even if an earlier, failed sync has dropped its change.
        self.durable.set_length(self.live.length());
    }

    /// Simulates a failed writeback, in a sync or in the background: a random part of the pending sectors and
    /// lengths becomes durable, and the others are dropped.
    pub(super) fn fail_writeback(&mut self, kind: io::ErrorKind, rng: &mut Rng) {
        self.failed_writebacks.push(kind);
        let kept_per_mille = FAILED_WRITEBACK_CHANCES[rng.index(FAILED_WRITEBACK_CHANCES.len())];
        for pending in self.pending.drain(..) {
            match pending.change {
                Change::Write { offset, bytes } => {
                    for (start, length) in pieces(offset, bytes.len() as u64, SECTOR) {
                        if rng.chance(kept_per_mille) {
                            self.durable.write(&bytes[size(start - offset)..][..size(length)], start);
                        }
                    }
                }
                Change::Grow { to } if rng.chance(kept_per_mille) => self.durable.grow(to),
                Change::SetLength { to } if rng.chance(kept_per_mille) => self.durable.set_length(to),
                // The draw has dropped this length.
                Change::Grow { .. } | Change::SetLength { .. } => {}
            }
        }
        // A write may have been kept without the length that covers it.
        self.durable.cut();
    }

    /// Memory that shows the first `length` bytes from now on.
    pub(super) fn map(&mut self, length: u64) -> io::Result<Region> {
        if let Some(region) = self.maps.iter().find(|region| region.length() == length) {
            return Ok(region.clone());
        }
        let region = Region::new(length)?;
        for (offset, bytes) in self.live.pages() {
            write_to_region(&region, bytes, offset);
        }
        self.maps.push(region.clone());
        Ok(region)
    }

    /// Whether a map of the file is still alive. `maps` never forgets a region, but each living map holds a
    /// further clone of its region, so a shared region means a living map.
    pub(super) fn is_mapped(&self) -> bool {
        self.maps.iter().any(Region::is_shared)
    }

    /// Replaces the contents on the medium and in every view, like corruption or another program.
    pub(super) fn replace(&mut self, bytes: &[u8]) {
        self.live = Content::of(bytes);
        self.durable = self.live.clone();
        self.pending.clear();
        self.clear_maps(0);
        self.write_to_maps(bytes, 0);
    }

    /// Takes the lock of the file. Returns `false` if its present holders prevent that.
    pub(super) fn take_lock(&mut self, mode: LockMode) -> bool {
        self.holders = match (self.holders, mode) {
            (Holders::None, LockMode::Exclusive) => Holders::Exclusive,
            (Holders::None, LockMode::Shared) => Holders::Shared(1),
            (Holders::Shared(n), LockMode::Shared) => Holders::Shared(n + 1),
            _ => return false,
        };
        true
    }

    pub(super) fn release_lock(&mut self) {
        self.holders = match self.holders {
            Holders::Shared(n) if n > 1 => Holders::Shared(n - 1),
            _ => Holders::None,
        };
    }

    fn write_to_maps(&self, bytes: &[u8], offset: u64) {
        for region in &self.maps {
            write_to_region(region, bytes, offset);
        }
    }

    /// Zeroes every map from the offset `from` on.
    fn clear_maps(&self, from: u64) {
        for region in &self.maps {
            for (offset, length) in pieces(from, region.length().saturating_sub(from), PAGE) {
                region.write(&vec![0; size(length)], offset);
            }
        }
    }
}

/// Writes the part of `bytes` that is inside the region.
fn write_to_region(region: &Region, bytes: &[u8], offset: u64) {
    let length_inside = region.length().saturating_sub(offset).min(bytes.len() as u64);
    if length_inside > 0 {
        region.write(&bytes[..size(length_inside)], offset);
    }
}
