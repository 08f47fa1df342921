//! The arithmetic of the disk reserve: computes the size of the reserve and of new segments, without any I/O.
//!
//! [`Reserve`](super::Reserve) measures the store and its disk into a [`Usage`], and asks that for each
//! limit. Space is *scarce* if the available bytes do not hold sixteen of the longest segments, or twice the
//! full reserve. The full reserve has two shares:
//!
//! - The *floor* is for compaction: the longest segment, plus 1/128 of the log. Compaction copies each
//!   segment into the space of the previous one. So the floor lets it copy all of them in turn, even if the
//!   garbage lies at the end of the log.
//! - Three *parts* are for deletes: together 3/32 of the disk, and at most 48 MiB. A delete writes its keys
//!   to the log before anything is freed.
//!
//! The reserve is smaller while space is not scarce. It then has at most 768 KiB for deletes. A store of
//! fewer than sixteen segments has a fourth part in place of the floor, so at most 1 MiB in all. If another
//! program suddenly fills the disk, the user may have to free one segment's space elsewhere. The same holds
//! under a quota that the file system does not report as its size.
//!
//! These methods give the limits. The more a kind of work helps to free space, the less it must leave:
//!
//! | method | result |
//! | --- | --- |
//! | `scarce_reserve_bytes` | the full reserve; puts must leave this much available, even with ample space |
//! | `kept_from_deletes` | the available bytes that deletes must leave, usually the floor |
//! | `kept_from_compaction` | the available bytes that a compaction must leave, a share of the floor |
//! | `wanted_reserve_bytes` | the length that the file should have: the full reserve, or the smaller one |
//! | `affordable_reserve_bytes` | the wanted length, or less if the disk lacks the space for it |
//!
//! Some methods take `peak_bytes`: the greatest length that the reserve has had since the open, or since it
//! last shrank because it was too long.
//!
//! Invariant: a compaction never lowers the available space by more than it lowers the floor.

use crate::format::align_up;
use crate::format::catalog::Catalog;
use crate::format::segment_header::SegmentKind;
use crate::log::create::Lengths;
use crate::log::segment::Segment;
use crate::log::writer::PAGE_BYTES;

/// Space is scarce when fewer than this many of the longest segments fit on the disk. The same number of
/// segments makes a store large enough to keep the floor at all times.
pub(crate) const SEGMENTS_LEFT: u64 = 16;
/// A new segment takes at most one part in this many of the store and the available bytes together, but may
/// always have [`SEGMENT_BYTES_MIN`].
const SEGMENTS_PER_DISK_MIN: u64 = 32;
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
/// The longest log segment that is created from the reserve.
const RESERVED_SEGMENT_BYTES_MAX: u64 = 1 << 20;
/// The reserve of a small store has this many parts. Every reserve has all but one of them for deletes.
const PARTS: u64 = 4;
/// The size of a part while space is not scarce: 1/32 of the store, within these limits.
const PART_BYTES_MIN: u64 = 16 << 10;
const PART_BYTES_MAX: u64 = 256 << 10;
/// The greatest size of a part when space is scarce.
const SCARCE_PART_BYTES_MAX: u64 = 16 << 20;
/// The snapshot of a cluster node hard-links the sealed segments, and needs at most this much for its other
/// files.
const SNAPSHOT_BYTES: u64 = 256 << 10;
/// A compaction allocates up to this much more for a frame than it then writes.
const FRAME_SURPLUS_BYTES: u64 = 40 << 10;
/// The copy of a log segment is longer by at most this fraction, because of its frame headers.
const GROWTH_DIVISOR: u64 = 128;
/// Stands for an unknown free space. It is more than any disk has, and still leaves room for sums.
const UNKNOWN_FREE_BYTES: u64 = u64::MAX / 4;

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
        if self.reserved {
            // The reserve takes the free blocks back at once, so the segment could not grow later.
            Lengths::whole(bytes, self.segment_bytes)
        } else {
            Lengths::growing(bytes, self.segment_bytes)
        }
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
    /// Their total length.
    pub(super) store_bytes: u64,
    /// The length of the log segments, with the linked segments that belong to them.
    pub(super) log_bytes: u64,
    /// The longest segment that compaction may have to copy.
    pub(super) longest_bytes: u64,
    /// False for a record log, which frees its segments without a copy.
    pub(super) is_compacted: bool,
    /// The free space that the creation of a file needs for a moment; 0 except on XFS.
    pub(super) creation_bytes: u64,
    /// Whether the files of the store have a size limit. Its parts are then smaller while space is not
    /// scarce.
    pub(super) is_kept_small: bool,
}

impl Usage {
    pub(super) fn add_segment(&mut self, segment: &Segment) {
        self.segments += 1;
        self.store_bytes += segment.end();
        if segment.kind.has_frames() {
            self.longest_bytes = self.longest_bytes.max(segment.disk_bytes());
        }
        if segment.kind == SegmentKind::Log {
            self.log_bytes += segment.disk_bytes();
        }
    }

    /// The free space and the reserve together.
    pub(super) fn available_bytes(&self) -> u64 {
        match self.free_bytes {
            Some(free) => free.min(UNKNOWN_FREE_BYTES) + self.reserve_bytes,
            None => UNKNOWN_FREE_BYTES,
        }
    }

    /// Whether `bytes` fit beside the full reserve.
    pub(super) fn has_space_for(&self, bytes: u64) -> bool {
        self.available_bytes() >= self.scarce_reserve_bytes() + bytes
    }

    /// The greatest length of a new segment.
    pub(super) fn new_segment_bytes(&self) -> u64 {
        self.disk_share_bytes().max(SEGMENT_BYTES_MIN).min(self.segment_bytes)
    }

    /// 1/32 of the disk, as far as the store could use the disk.
    fn disk_share_bytes(&self) -> u64 {
        whole_pages((self.available_bytes() + self.store_bytes) / SEGMENTS_PER_DISK_MIN)
    }

    /// The space for a short segment and two new copies of the catalog that list it.
    pub(super) fn catalog_change_bytes(&self) -> u64 {
        let catalog_bytes = align_up(Catalog::length_with(self.segments + 2), PAGE_BYTES);
        let short_segment_bytes = 2 * PAGE_BYTES;
        2 * catalog_bytes + short_segment_bytes + self.creation_bytes
    }

    /// The floor, if the longest segment has `longest_bytes`. Besides the copy, it covers the new log segment
    /// before a compaction, and the catalog after the compaction.
    fn floor_bytes(&self, longest_bytes: u64) -> u64 {
        let growth_bytes = self.log_bytes / GROWTH_DIVISOR + longest_bytes.min(FRAME_SURPLUS_BYTES);
        let copy_bytes = if self.is_compacted { longest_bytes + growth_bytes } else { 0 };
        align_up(copy_bytes, PAGE_BYTES) + self.catalog_change_bytes() + self.kept_from_compaction()
    }

    /// The space that a compaction must leave: for its catalog, and for the snapshot with which a node
    /// releases its inputs.
    pub(super) fn kept_from_compaction(&self) -> u64 {
        let snapshot_bytes = self.longest_bytes / 8;
        self.catalog_change_bytes() + whole_pages(snapshot_bytes.min(SNAPSHOT_BYTES))
    }

    /// The size of the full reserve, which a store keeps while space is scarce. Puts leave this much
    /// available on every disk.
    pub(super) fn scarce_reserve_bytes(&self) -> u64 {
        let part =
            self.disk_share_bytes().clamp(PART_BYTES_MIN, SCARCE_PART_BYTES_MAX).min(self.segment_bytes);
        let longest = self.longest_bytes.max(self.new_segment_bytes());
        round_up_coarsely(self.floor_bytes(longest) + (PARTS - 1) * part)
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
        // The share is rounded down to a power of two, because each change of the reserve costs a sync.
        let store_share = (self.store_bytes / divisor).checked_ilog2().map_or(0, |log| 1 << log);
        let part = store_share.clamp(PART_BYTES_MIN, PART_BYTES_MAX).min(self.segment_bytes);
        let is_small_store = self.store_bytes < SEGMENTS_LEFT * self.longest_bytes.max(SEGMENT_BYTES_MIN);
        if is_small_store {
            // Deletes and compaction each create a file.
            return PARTS * part + 2 * self.creation_bytes;
        }
        // A large store can afford the floor at all times, so another program cannot fill the disk too fast
        // for it.
        round_up_coarsely(self.floor_bytes(self.longest_bytes) + (PARTS - 1) * part).max(PARTS * part)
    }

    /// How much of the wanted size the reserve may take now.
    pub(super) fn affordable_reserve_bytes(&self, peak_bytes: u64) -> u64 {
        let wanted = self.wanted_reserve_bytes();
        let available = whole_pages(self.available_bytes());
        if available >= wanted {
            return wanted;
        }
        // Puts are refused anyway. So the reserve leaves half of the space to other programs, unless it had
        // more before.
        peak_bytes.max(half(available)).min(available)
    }

    /// Whether the reserve should shrink. It tolerates a surplus, so that it does not oscillate.
    pub(super) fn is_reserve_too_long(&self) -> bool {
        let wanted = self.wanted_reserve_bytes();
        let factor = if self.is_kept_small { 2 } else { PARTS };
        let tolerated = if self.is_scarce() { wanted + wanted / 8 } else { factor * wanted };
        self.reserve_bytes > tolerated
    }

    /// The space that deletes must leave.
    pub(super) fn kept_from_deletes(&self, peak_bytes: u64) -> u64 {
        let catalog_change_bytes = self.catalog_change_bytes();
        // Deletes leave the floor only if it can serve a compaction. If another program has taken that space,
        // only further deletes can make a segment cheap enough to copy.
        let can_copy = self.available_bytes() >= self.longest_bytes + self.kept_from_compaction();
        // With next to no log, no deletes wait for a compaction. A tiny store never had the floor.
        let has_log = self.log_bytes >= catalog_change_bytes - self.creation_bytes;
        let is_tiny = self.store_bytes < PART_BYTES_MAX;
        if can_copy && has_log && !is_tiny {
            return self.floor_bytes(self.longest_bytes);
        }
        // Otherwise they leave one part, and at least enough for a change of the catalog, up to half of the
        // reserve.
        let part = whole_pages(peak_bytes.min(self.available_bytes()) / PARTS);
        part.max(catalog_change_bytes.min(half(peak_bytes)))
    }

    /// The budget for a log segment from the reserve: a quarter of the space that is left for deletes, and at
    /// least one page.
    pub(super) fn reserved_segment(&self, peak_bytes: u64) -> SpaceBudget {
        let spare =
            self.available_bytes().saturating_sub(self.kept_from_deletes(peak_bytes) + self.creation_bytes);
        let quarter = whole_pages(spare.min(self.reserve_bytes) / PARTS).max(PAGE_BYTES);
        let segment_bytes = quarter.min(self.segment_bytes).min(RESERVED_SEGMENT_BYTES_MAX);
        SpaceBudget { segment_bytes, reserved: true }
    }
}

/// Rounds a size up by at most a sixteenth or one page, so that it seldom changes.
fn round_up_coarsely(bytes: u64) -> u64 {
    // The next power of two is less than twice the size.
    let step = (bytes.next_power_of_two() / 32).max(PAGE_BYTES);
    align_up(bytes, step)
}

/// Half of a length, in whole pages; 0 for a single page.
pub(crate) fn half(length: u64) -> u64 {
    whole_pages(length / 2)
}

/// A length, rounded down to whole pages.
pub(super) fn whole_pages(length: u64) -> u64 {
    length / PAGE_BYTES * PAGE_BYTES
}
