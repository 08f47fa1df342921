//! Computes the size of the reserve and of new segments from the space that a store and its disk have.
//!
//! The reserve has two parts. The *floor* lets compaction copy any one segment, and so all of them in turn, even
//! if the garbage lies at the end of the log. The rest is for deletes.
//!
//! Invariant: a compaction never lowers the available space by more than it lowers the floor.
//!
//! A small store on a disk with much free space has a small reserve, which is less than the floor.

use crate::format::align_up;
use crate::format::catalog::Catalog;
use crate::log::create::Lengths;
use crate::log::writer::PAGE_BYTES;

/// The disk has little free space when fewer than this many of the longest segments fit on it. A store with this
/// many is large.
pub(crate) const SEGMENTS_LEFT: u64 = 16;
/// A segment takes at most this fraction of the store and the free space together, but may always have the
/// least length.
const SEGMENTS_PER_DISK_MIN: u64 = 32;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// The longest log segment that is created from the reserve.
const RESERVED_SEGMENT_BYTES_MAX: u64 = 1 << 20;
/// The small reserve has this many parts. Deletes may use all but one.
const PARTS: u64 = 4;
/// The size of a part while the disk has much free space: 1/32 of the store, within these limits.
const PART_BYTES_MIN: u64 = 16 << 10;
const PART_BYTES_MAX: u64 = 256 << 10;
/// The greatest size of a part when the disk has little free space.
const SCARCE_PART_BYTES_MAX: u64 = 16 << 20;
/// A snapshot links the sealed segments, and needs at most this much for the rest.
const SNAPSHOT_BYTES: u64 = 256 << 10;
/// A compaction allocates up to this much more for a frame than it then writes.
const FRAME_SURPLUS_BYTES: u64 = 40 << 10;
/// The copy of a log segment is longer by at most this fraction, because of its frame headers.
const GROWTH_DIVISOR: u64 = 128;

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

/// A store and its disk at one moment.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Usage {
    /// `None` if unknown, which counts as enough.
    pub(super) free_bytes: Option<u64>,
    pub(super) reserve_bytes: u64,
    /// The usual length of a segment.
    pub(super) segment_bytes: u64,
    pub(super) segments: usize,
    pub(super) store_bytes: u64,
    pub(super) log_bytes: u64,
    /// The longest segment that compaction may have to copy.
    pub(super) longest_bytes: u64,
    /// False for a record log, which frees its segments without a copy.
    pub(super) is_compacted: bool,
    /// See [`FileSystem::creation_bytes`](crate::env::FileSystem::creation_bytes).
    pub(super) creation_bytes: u64,
    /// See [`Reserve::kept_small`](super::Reserve::kept_small).
    pub(super) is_kept_small: bool,
}

impl Usage {
    /// The free space and the reserve together.
    pub(super) fn available_bytes(&self) -> u64 {
        let unknown = u64::MAX / 4;
        self.free_bytes.map_or(unknown, |free| free.min(unknown) + self.reserve_bytes)
    }

    /// Whether `bytes` fit beside the whole reserve.
    pub(super) fn has_space_for(&self, bytes: u64) -> bool {
        self.available_bytes() >= self.scarce_reserve_bytes() + bytes
    }

    /// The greatest length of a new segment.
    pub(super) fn new_segment_bytes(&self) -> u64 {
        self.disk_share_bytes().max(SEGMENT_BYTES_MIN).min(self.segment_bytes)
    }

    fn disk_share_bytes(&self) -> u64 {
        whole_pages((self.available_bytes() + self.store_bytes) / SEGMENTS_PER_DISK_MIN)
    }

    /// The space for a short segment and two new copies of the catalog that list it.
    pub(super) fn catalog_change_bytes(&self) -> u64 {
        2 * align_up(Catalog::length_with(self.segments + 2), PAGE_BYTES)
            + 2 * PAGE_BYTES
            + self.creation_bytes
    }

    /// The floor, if the longest segment has `longest_bytes`. Besides the copy, it covers the roll of the log before
    /// a compaction, and the catalog after it.
    fn floor_bytes(&self, longest_bytes: u64) -> u64 {
        let growth_bytes = self.log_bytes / GROWTH_DIVISOR + longest_bytes.min(FRAME_SURPLUS_BYTES);
        let copy_bytes = if self.is_compacted { longest_bytes + growth_bytes } else { 0 };
        align_up(copy_bytes, PAGE_BYTES) + self.catalog_change_bytes() + self.kept_from_compaction()
    }

    /// The space that a compaction must leave: for its catalog, and for the snapshot with which a node releases its
    /// inputs.
    pub(super) fn kept_from_compaction(&self) -> u64 {
        let snapshot_bytes = self.longest_bytes / 8;
        self.catalog_change_bytes() + whole_pages(snapshot_bytes.min(SNAPSHOT_BYTES))
    }

    /// The size of the reserve on a disk with little free space. Puts leave this much on every disk.
    pub(super) fn scarce_reserve_bytes(&self) -> u64 {
        let part =
            self.disk_share_bytes().clamp(PART_BYTES_MIN, SCARCE_PART_BYTES_MAX).min(self.segment_bytes);
        let longest = self.longest_bytes.max(self.new_segment_bytes());
        coarse(self.floor_bytes(longest) + (PARTS - 1) * part)
    }

    fn is_scarce(&self) -> bool {
        self.available_bytes() < (SEGMENTS_LEFT * self.longest_bytes).max(2 * self.scarce_reserve_bytes())
    }

    /// The size that the reserve should have now.
    pub(super) fn wanted_reserve_bytes(&self) -> u64 {
        if self.is_scarce() {
            return self.scarce_reserve_bytes();
        }
        let divisor = if self.is_kept_small { 128 } else { 32 };
        // Powers of two, because each change costs a sync.
        let share = (self.store_bytes / divisor).checked_ilog2().map_or(0, |log| 1 << log);
        let part = share.clamp(PART_BYTES_MIN, PART_BYTES_MAX).min(self.segment_bytes);
        if self.store_bytes < SEGMENTS_LEFT * self.longest_bytes.max(SEGMENT_BYTES_MIN) {
            // Deletes and compaction each create files.
            return PARTS * part + 2 * self.creation_bytes;
        }
        // A large store can afford the floor at all times, so another program cannot fill the disk too fast for it.
        coarse(self.floor_bytes(self.longest_bytes) + (PARTS - 1) * part).max(PARTS * part)
    }

    /// Whether the reserve should shrink. It tolerates a surplus, so that it does not oscillate.
    pub(super) fn is_reserve_too_long(&self) -> bool {
        let wanted = self.wanted_reserve_bytes();
        let factor = if self.is_kept_small { 2 } else { PARTS };
        let tolerated = if self.is_scarce() { wanted + wanted / 8 } else { factor * wanted };
        self.reserve_bytes > tolerated
    }

    /// The space that deletes must leave. `peak_bytes` is the greatest length that the reserve has had.
    pub(super) fn kept_from_deletes(&self, peak_bytes: u64) -> u64 {
        let least = self.catalog_change_bytes();
        // If another program has taken the floor, only further deletes can make a segment cheap enough to copy.
        let can_copy = self.available_bytes() >= self.longest_bytes + self.kept_from_compaction();
        // Without a log, no deletes wait for a compaction. A tiny store never had the floor.
        let can_gain = self.log_bytes >= least - self.creation_bytes && self.store_bytes >= PART_BYTES_MAX;
        if can_copy && can_gain {
            self.floor_bytes(self.longest_bytes)
        } else {
            whole_pages(peak_bytes.min(self.available_bytes()) / PARTS).max(least.min(half(peak_bytes)))
        }
    }

    /// A log segment from the reserve. It takes a part of the space for deletes, and one page if none is left.
    pub(super) fn reserved_segment(&self, peak_bytes: u64) -> SpaceBudget {
        let spare =
            self.available_bytes().saturating_sub(self.kept_from_deletes(peak_bytes) + self.creation_bytes);
        let segment_bytes = whole_pages(spare.min(self.reserve_bytes) / PARTS).max(PAGE_BYTES);
        let segment_bytes = segment_bytes.min(self.segment_bytes).min(RESERVED_SEGMENT_BYTES_MAX);
        SpaceBudget { segment_bytes, reserved: true }
    }
}

/// Rounds a size up by at most a sixteenth, so that it seldom changes.
fn coarse(bytes: u64) -> u64 {
    align_up(bytes, (bytes.next_power_of_two() / 32).max(PAGE_BYTES))
}

/// Half of a length, in whole pages; 0 for a single page.
pub(crate) fn half(length: u64) -> u64 {
    whole_pages(length / 2)
}

/// A length, rounded down to whole pages.
pub(super) fn whole_pages(length: u64) -> u64 {
    length / PAGE_BYTES * PAGE_BYTES
}
