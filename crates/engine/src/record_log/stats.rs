//! The size of a record log and of its parts.

use std::sync::PoisonError;

use super::core::Core;
use crate::format::address::Address;

/// The size of a [`RecordLog`](super::RecordLog) at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RecordLogStats {
    /// Readable records.
    pub records: u64,
    /// Segments, including the active one.
    pub segments: u64,
    /// Bytes of records and small records in the segments, including those that are no longer needed.
    pub log_bytes: u64,
    /// Bytes of memory that depend on the number of records: their addresses, and the recent records.
    pub memory_bytes: u64,
    /// Bytes of records in memory that are not written yet.
    pub unwritten_bytes: u64,
    /// Syncs of the log since it was opened.
    pub syncs: u64,
    /// Whether a failure has ended the log.
    pub poisoned: bool,
}

impl Core {
    /// See [`RecordLog::cut_for`](super::RecordLog::cut_for).
    pub(super) fn cut_for(&self, last: u64, bytes: u64) -> Option<u64> {
        self.queue.with(|index| {
            // The table is taken under the lock, so it has the segments of all records.
            let table = self.segments.now();
            let offset = |at: Address| Some(table.in_slot(at.slot())?.log_offset(at.offset()).0);
            let last = last.min(index.placed_end().checked_sub(1)?);
            let limit = offset(index.position(last)?)?.checked_sub(bytes)?;
            index.last_that(|address| offset(address) <= Some(limit))
        })
    }

    pub(super) fn stats(&self) -> RecordLogStats {
        let segments = self.segments.held();
        let scribe = self.scribe.lock().unwrap_or_else(PoisonError::into_inner);
        let syncs = scribe.as_ref().map_or(0, |scribe| scribe.writer.syncs);
        drop(scribe);
        self.queue.with(|index| RecordLogStats {
            records: index.next - index.floor,
            segments: segments.logs().len() as u64,
            log_bytes: segments.logs().iter().map(|segment| segment.end()).sum(),
            memory_bytes: index.memory_bytes(),
            unwritten_bytes: index.unwritten_bytes(),
            syncs,
            poisoned: self.poisoned.get().is_some(),
        })
    }
}
