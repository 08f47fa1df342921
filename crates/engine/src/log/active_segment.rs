//! The file to which the log appends, and the steps that keep its syncs short.
//!
//! A helper thread starts the writeback for every 2 MiB without a sync, and syncs every 8 MiB. If the writer
//! will seal the segment itself, the helper also syncs in the last 8 MiB each time the free part halves.
//!
//! Invariant: no guarantee of durability rests on that helper.

mod zero_fill;

use std::ops::RangeInclusive;
use std::sync::Arc;

use self::zero_fill::ZeroFill;
use super::sealing::sealer::Sealing;
use super::segment::Segment;
use super::writer::WriteFailure;
use crate::env::{File, uninterrupted};
use crate::error::{Error, is_full};
use crate::planted::{Bug, inject};

/// While the free part of a segment has such a length, a helper thread syncs the file each time that part halves. The
/// writer then waits only for the last bytes when it seals the segment.
const PRESYNC_FREE_BYTES: RangeInclusive<u64> = 128 << 10..=8 << 20;

/// The segment to which frames are appended.
#[derive(Debug)]
pub(crate) struct ActiveSegment {
    pub(crate) segment: Arc<Segment>,
    /// Shared, because the sealer and maintenance sync the file too.
    pub(crate) file: Arc<dyn File>,
    /// The length of the file, for which blocks are reserved.
    pub(crate) capacity: u64,
    /// The greatest length of the file, which is the length of its map.
    pub(crate) longest: u64,
    /// The offset of the next frame.
    pub(crate) tail: u64,
    /// The segment or a write to it has blocks from the reserve, so only work that frees space may fill it.
    pub(crate) reserved: bool,
    /// See [`LogContext::streams_fill`](super::writer::LogContext::streams_fill).
    pub(crate) is_full: bool,
    /// The tail at the last sync.
    synced_end: u64,
    zero_fill: ZeroFill,
}

impl ActiveSegment {
    pub(super) fn new(
        segment: Arc<Segment>,
        file: Box<dyn File>,
        capacity: u64,
        longest: u64,
        tail: u64,
    ) -> Self {
        Self {
            segment,
            file: file.into(),
            capacity,
            longest,
            tail,
            reserved: false,
            is_full: false,
            synced_end: tail,
            zero_fill: ZeroFill::default(),
        }
    }

    /// Whether a write up to `tail` passes the middle of the segment.
    #[inline]
    pub(super) fn passes_middle(&self, tail: u64) -> bool {
        let middle = self.longest / 2;
        self.tail < middle && middle <= tail
    }

    /// Moves the tail after a write.
    #[inline]
    pub(super) fn advance(&mut self, tail: u64, sealing: Sealing) {
        let free_before = self.longest.saturating_sub(self.tail);
        self.tail = tail;
        if sealing == Sealing::AtOnce
            && is_presync_due(free_before, self.longest.saturating_sub(tail), tail - self.synced_end)
        {
            self.file.begin_sync();
        }
    }

    /// Prepares the next blocks for further syncs like the coming one.
    pub(super) fn fill_ahead(&mut self) -> Result<(), WriteFailure> {
        let Some(bytes) = self.zero_fill.before_sync(self.synced_end..self.tail, self.capacity) else {
            return Ok(());
        };
        match uninterrupted(|| self.file.fill_with_zeros(bytes.clone())) {
            // XFS needs new blocks after a reflink, and the zeros only save time.
            Err(e) if !is_full(&e) => Err(WriteFailure::Fatal(Error::io("write to", &self.segment.path, &e))),
            _ => Ok(()),
        }
    }

    /// Frees the unwritten end of the file. The caller syncs that, or a power cut could give the file blocks that
    /// the reserve needs.
    pub(super) fn trim(&mut self) -> Result<(), WriteFailure> {
        let path = &self.segment.path;
        let failed = |e| WriteFailure::Fatal(Error::io("truncate the unwritten end of", path, &e));
        if self.file.trim(self.tail).map_err(failed)? {
            self.capacity = self.tail;
        }
        Ok(())
    }

    pub(super) fn sync(&mut self) -> Result<(), WriteFailure> {
        inject!(Bug::AckBeforeSync, return Ok(()));
        self.synced_end = self.tail;
        self.file.sync_whole().map_err(|e| WriteFailure::Fatal(Error::io("sync", &self.segment.path, &e)))
    }
}

/// Whether the free part has passed a power of two, and the writer does not keep the file synced itself.
#[inline]
fn is_presync_due(free_before: u64, free: u64, unsynced: u64) -> bool {
    PRESYNC_FREE_BYTES.contains(&free)
        && free.leading_zeros() > free_before.leading_zeros()
        && unsynced > free
}

#[cfg(test)]
mod tests {
    use super::is_presync_due;

    const GROUP: u64 = 1_000;

    /// The free KiB of a segment of 64 MiB at each sync of the helper.
    fn presyncs(is_synced: bool) -> Vec<u64> {
        let free = |tail: u64| (64 << 20) - tail;
        let tails = (1..(64 << 20) / GROUP).map(|groups| groups * GROUP);
        let due = |&tail: &u64| {
            is_presync_due(free(tail - GROUP), free(tail), if is_synced { GROUP } else { tail })
        };
        tails.filter(due).map(|tail| free(tail).div_ceil(1024)).collect()
    }

    #[test]
    fn only_an_unsynced_segment_gets_syncs_of_the_helper_before_its_end() {
        assert_eq!(presyncs(false), [8192, 4096, 2048, 1024, 512, 256]);
        assert_eq!(presyncs(true), [0; 0]);
    }
}
