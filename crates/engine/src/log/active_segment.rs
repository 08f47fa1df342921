//! The *active segment*: the file to which the log writer appends, and the steps that keep its syncs short.
//!
//! ```text
//! 0           synced_end            tail            capacity       longest
//! | synced frames | unsynced frames | reserved blocks | room to grow |
//! ```
//!
//! Three things shorten a sync:
//!
//! - The file has a helper thread. It starts the writeback for every 2 MiB without a sync, and syncs every 8
//!   MiB.
//! - A full segment is sealed, which needs a sync. If the writer must seal the segment itself, it asks the
//!   helper for *presyncs*: one each time the free part halves, in the last 8 MiB.
//! - Before a series of short syncs, the writer may fill the next blocks with zeros ([`zero_fill`]).
//!
//! Invariant: no guarantee of durability rests on the helper thread.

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

/// Presyncs happen while the free part of a segment has such a length. The writer then waits only for the
/// last bytes when it seals the segment.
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
    /// Whether the segment, or a write to it, has taken blocks from the reserve. Only work that frees space
    /// may then fill the segment.
    pub(crate) reserved: bool,
    /// Whether the streams of this segment are as large as a whole segment. Only maintenance may then append
    /// to it, because a later commit in this segment would keep those streams on the disk for its own
    /// retention.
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

    /// Whether a write up to `tail` passes the middle of the segment. The writer may then have the next file
    /// prepared.
    #[inline]
    pub(super) fn passes_middle(&self, tail: u64) -> bool {
        let middle = self.longest / 2;
        self.tail < middle && middle <= tail
    }

    /// Moves the tail after a write, and begins a presync if one is due. With [`Sealing::AtOnce`], the writer
    /// seals a full segment itself.
    #[inline]
    pub(super) fn advance(&mut self, tail: u64, sealing: Sealing) {
        let free_before = self.longest.saturating_sub(self.tail);
        self.tail = tail;
        if sealing != Sealing::AtOnce {
            return;
        }
        let free = self.longest.saturating_sub(tail);
        let unsynced = tail - self.synced_end;
        if is_presync_due(free_before, free, unsynced) {
            self.file.begin_sync();
        }
    }

    /// Fills the next blocks with zeros, if that speeds up further syncs like the coming sync. Call this
    /// before a sync.
    pub(super) fn fill_ahead(&mut self) -> Result<(), WriteFailure> {
        let Some(bytes) = self.zero_fill.before_sync(self.synced_end..self.tail, self.capacity) else {
            return Ok(());
        };
        match uninterrupted(|| self.file.fill_with_zeros(bytes.clone())) {
            // A full disk is no failure here, because the zeros only save time. It can happen despite the
            // reserved blocks: XFS needs new blocks after a reflink.
            Err(e) if !is_full(&e) => Err(WriteFailure::Fatal(Error::io("write to", &self.segment.path, &e))),
            _ => Ok(()),
        }
    }

    /// Frees the unwritten end of the file, if the system allows that. The caller must sync the file
    /// afterwards. Otherwise a power cut could give the file blocks back that the reserve needs.
    pub(super) fn trim(&mut self) -> Result<(), WriteFailure> {
        let path = &self.segment.path;
        let failed = |e| WriteFailure::Fatal(Error::io("truncate the unwritten end of", path, &e));
        let is_trimmed = self.file.trim(self.tail).map_err(failed)?;
        if is_trimmed {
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

/// Whether a write that has shrunk the free part from `free_before` to `free` bytes calls for a presync.
#[inline]
fn is_presync_due(free_before: u64, free: u64, unsynced: u64) -> bool {
    if !PRESYNC_FREE_BYTES.contains(&free) {
        return false;
    }
    let has_passed_power_of_two = free.leading_zeros() > free_before.leading_zeros();
    // A writer that syncs often itself has few unsynced bytes, and needs no help.
    has_passed_power_of_two && unsynced > free
}

#[cfg(test)]
mod tests {
    use super::is_presync_due;

    /// The length of each write.
    const GROUP_BYTES: u64 = 1_000;
    const SEGMENT_BYTES: u64 = 64 << 20;

    #[derive(Clone, Copy)]
    enum WriterSyncs {
        Never,
        AfterEachGroup,
    }

    /// Fills a segment, and returns its free KiB at each presync.
    fn presyncs(writer_syncs: WriterSyncs) -> Vec<u64> {
        let mut free_kib = Vec::new();
        for groups in 1..SEGMENT_BYTES / GROUP_BYTES {
            let tail = groups * GROUP_BYTES;
            let free = SEGMENT_BYTES - tail;
            let unsynced = match writer_syncs {
                WriterSyncs::Never => tail,
                WriterSyncs::AfterEachGroup => GROUP_BYTES,
            };
            if is_presync_due(free + GROUP_BYTES, free, unsynced) {
                free_kib.push(free.div_ceil(1024));
            }
        }
        free_kib
    }

    #[test]
    fn only_an_unsynced_segment_gets_syncs_of_the_helper_before_its_end() {
        assert_eq!(presyncs(WriterSyncs::Never), [8192, 4096, 2048, 1024, 512, 256]);
        assert_eq!(presyncs(WriterSyncs::AfterEachGroup), [0; 0]);
    }
}
