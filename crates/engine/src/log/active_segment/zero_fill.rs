//! Decides when the log writer fills the next blocks of a segment with zeros. The writer asks before each
//! sync.
//!
//! A file system marks reserved blocks as unwritten. The first sync of such a block must also change that
//! mark on the disk, which can double the time of the sync. So a writer whose syncs keep reaching new blocks
//! fills many blocks at once, and pays for their marks only once.
//!
//! While the bytes that one sync covers average 1 to 32 KiB, the writer fills the next 256 KiB with zeros
//! whenever it nears the end of the filled part. Such a load writes each block twice. Only ext4 and XFS get
//! zeros, because a copy-on-write file system would spend the reserved blocks on them.
//!
//! Invariant: a filled range lies after the end of the log and within the file, where all bytes read as zero
//! already.

use std::ops::{Range, RangeInclusive};

use crate::log::writer::PAGE_BYTES;

/// The average length of a group for which zeros pay. Shorter groups seldom reach a new block. For longer
/// groups, writing the zeros takes as long as changing the marks.
const GROUP_BYTES: RangeInclusive<u64> = 1 << 10..=32 << 10;
/// The moving average follows about this many groups. It is used only after that many syncs.
const AVERAGED_GROUPS: u64 = 16;
/// The length of one filled range.
const FILL_BYTES: u64 = 256 << 10;

/// The recent syncs of one segment.
#[derive(Debug, Default)]
pub(crate) struct ZeroFill {
    syncs: u64,
    /// The exponential moving average of the length of a group.
    average_bytes: u64,
    /// The offset at which the last filled range ends.
    filled_end: u64,
}

impl ZeroFill {
    /// Notes a sync of the bytes `unsynced`, in a file of `capacity` bytes. Returns the range to fill before
    /// that sync, if any.
    pub(super) fn before_sync(&mut self, unsynced: Range<u64>, capacity: u64) -> Option<Range<u64>> {
        let tail = unsynced.end;
        self.syncs += 1;
        let group_bytes = tail - unsynced.start;
        self.average_bytes = (self.average_bytes * (AVERAGED_GROUPS - 1) + group_bytes) / AVERAGED_GROUPS;

        let is_useful = self.syncs > AVERAGED_GROUPS && GROUP_BYTES.contains(&self.average_bytes);
        // The zeros last if two more average groups fit before their end.
        let has_enough_zeros = tail + 2 * self.average_bytes < self.filled_end;
        if !is_useful || has_enough_zeros {
            return None;
        }

        let start = self.filled_end.max(tail.next_multiple_of(PAGE_BYTES));
        let range = start..capacity.min(start + FILL_BYTES);
        if range.is_empty() {
            return None;
        }
        self.filled_end = range.end;
        Some(range)
    }
}

#[cfg(test)]
mod tests {
    use super::ZeroFill;

    /// The filled ranges for 1,000 synced groups. Checks that no range overwrites the log.
    fn fills(group_bytes: u64, capacity: u64) -> Vec<std::ops::Range<u64>> {
        let mut fill = ZeroFill::default();
        let mut ranges = Vec::new();
        for groups in 1..=1_000 {
            let tail = groups * group_bytes;
            if let Some(range) = fill.before_sync(tail - group_bytes..tail, capacity) {
                assert!(tail <= range.start, "{range:?} at {tail}");
                ranges.push(range);
            }
        }
        ranges
    }

    #[test]
    fn groups_of_a_few_blocks_get_each_block_filled_once_ahead_of_them() {
        // The file ends at the first page boundary after the groups. That is about 23 ranges of 256 KiB, of
        // which the first begins soon after the 16 groups that the average needs.
        let ranges = fills(6_000, 6_000_640);
        assert!(ranges.len() < 30 && ranges[0].start < 200_000, "{ranges:?}");
        assert!(ranges.windows(2).all(|pair| pair[0].end == pair[1].start), "{ranges:?}");
        assert_eq!(ranges.last().unwrap().end, 6_000_640);
    }

    #[test]
    fn short_and_long_groups_get_no_zeros() {
        assert_eq!(fills(200, u64::MAX), []);
        assert_eq!(fills(100_000, u64::MAX), []);
    }
}
