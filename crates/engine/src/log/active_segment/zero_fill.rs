//! Decides when the writer fills the next blocks of a segment with zeros.
//!
//! A file system marks reserved blocks as unwritten. The first sync of such a block must also change that mark on the
//! disk, which can double its time. So a writer whose syncs keep reaching new blocks fills many of them at once.
//!
//! While synced groups average 1 to 32 KiB, the writer fills the next 256 KiB with zeros. Such a
//! load writes each block twice. Only ext4 and XFS get zeros, because a copy-on-write file system would spend
//! the reserved blocks on them.
//!
//! Invariant: a range lies after the end of the log and within the file, where all bytes read as zero already.

use std::ops::{Range, RangeInclusive};

use crate::log::writer::PAGE_BYTES;

/// The average length of a synced group for which zeros pay. Shorter groups seldom reach a new block. For longer
/// ones, the zeros take as long as the marks.
const GROUP_BYTES: RangeInclusive<u64> = 1 << 10..=32 << 10;
/// The average follows about this many groups, and counts only after as many.
const GROUPS: u64 = 16;
const FILL_BYTES: u64 = 256 << 10;

/// The recent syncs of one segment.
#[derive(Debug, Default)]
pub(crate) struct ZeroFill {
    syncs: u64,
    average_bytes: u64,
    filled_end: u64,
}

impl ZeroFill {
    /// The bytes to fill before a sync of `unsynced`, in a file of `capacity` bytes.
    pub(super) fn before_sync(&mut self, unsynced: Range<u64>, capacity: u64) -> Option<Range<u64>> {
        let tail = unsynced.end;
        self.syncs += 1;
        self.average_bytes = (self.average_bytes * (GROUPS - 1) + tail - unsynced.start) / GROUPS;
        let is_useful = self.syncs > GROUPS && GROUP_BYTES.contains(&self.average_bytes);
        let start = self.filled_end.max(tail.next_multiple_of(PAGE_BYTES));
        let range = start..capacity.min(start + FILL_BYTES);
        if !is_useful || tail + 2 * self.average_bytes < self.filled_end || range.is_empty() {
            return None;
        }
        self.filled_end = range.end;
        Some(range)
    }
}

#[cfg(test)]
mod tests {
    use super::ZeroFill;

    /// The filled ranges for 1,000 synced groups.
    fn fills(group_bytes: u64, capacity: u64) -> Vec<std::ops::Range<u64>> {
        let mut fill = ZeroFill::default();
        let tails = (1..=1_000).map(|groups| groups * group_bytes);
        let checked = tails.filter_map(|tail| {
            fill.before_sync(tail - group_bytes..tail, capacity)
                .inspect(|range| assert!(tail <= range.start, "{range:?} at {tail}"))
        });
        checked.collect()
    }

    #[test]
    fn groups_of_a_few_blocks_get_each_block_filled_once_ahead_of_them() {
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
