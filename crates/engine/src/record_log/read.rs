//! Reads records from memory or from their segment.
//!
//! Invariant: a record from a segment is verified at every read. One result never mixes records from before
//! and after a truncation.

use std::ops::Range;

use bytes::Bytes;

use super::index::Index;
use super::state::RecordLogState;
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::checksum;
use crate::format::entry::{EntryHead, Place, Subject};
use crate::log::segment_table::Table;
use crate::value::Value;

/// How many records to look up at a time. Appending callers wait meanwhile.
const LOOKUPS_PER_LOCK: usize = 64;
/// Records up to this length are copied. Longer ones keep their segment mapped while they are held.
const COPIED_BYTES_MAX: u64 = 4096;

/// The head of a record consists of the fixed part and the number.
pub(super) const HEAD_BYTES: u64 = 20;

/// The source of a record.
#[derive(Debug, PartialEq, Eq)]
enum Source {
    Memory(Bytes),
    Segment(Address),
}

/// Looks up the records of a range. Returns the first number, and collects the source of each record. Stops
/// when the records in memory exceed `bytes_left`, but takes at least one.
fn look_up(index: &Index, range: Range<u64>, bytes_left: u64, sources: &mut Vec<Source>) -> u64 {
    let first = range.start.max(index.first_retained);
    let mut bytes = 0;
    for number in (first..range.end.min(index.next)).take(LOOKUPS_PER_LOCK) {
        let Some(record) = index.recent(number) else {
            sources.extend(index.position(number).map(Source::Segment));
            continue;
        };
        bytes += record.len() as u64;
        if bytes > bytes_left && number > first {
            break;
        }
        sources.push(Source::Memory(record.clone()));
    }
    first
}

impl RecordLogState {
    /// The existing records of a range with their numbers, up to `bytes_max` in total, but at least one.
    /// Later records are not read.
    pub(super) fn read(&self, range: &Range<u64>, bytes_max: u64) -> Result<Vec<(u64, Bytes)>> {
        let mut sources = Vec::with_capacity(LOOKUPS_PER_LOCK);
        loop {
            if let Some(records) = self.try_read(range, bytes_max, &mut sources)? {
                return Ok(records);
            }
        }
    }

    /// One attempt of [`Self::read`], which looks the records up in pieces. Returns `None` if a truncation came between
    /// two pieces: the records that were already read may have been replaced, and must not be combined with later ones.
    fn try_read(
        &self,
        range: &Range<u64>,
        bytes_max: u64,
        sources: &mut Vec<Source>,
    ) -> Result<Option<Vec<(u64, Bytes)>>> {
        let mut records: Vec<(u64, Bytes)> = Vec::new();
        let mut bytes_left = bytes_max;
        let mut from = range.start;
        let mut first_truncations = None;
        loop {
            sources.clear();
            // The segment table is taken under the lock. Records that are purged later stay mapped while
            // it is held.
            let (first, truncations, table) = self.queue.with(|index| {
                let first = look_up(index, from..range.end, bytes_left, sources);
                (first, index.truncations, self.segments.held())
            });
            if *first_truncations.get_or_insert(truncations) != truncations {
                return Ok(None);
            }
            let count = sources.len();
            let has_purged_gap = first > from && !records.is_empty();
            if count == 0 || has_purged_gap {
                return Ok(Some(records));
            }
            for (number, source) in (first..).zip(sources.drain(..)) {
                let limit = if records.is_empty() { u64::MAX } else { bytes_left };
                let record = match source {
                    Source::Memory(record) => Some(record).filter(|record| record.len() as u64 <= limit),
                    Source::Segment(address) => self.record_at(&table, address, number, limit)?,
                };
                let Some(record) = record else { return Ok(Some(records)) };
                let left = bytes_left.checked_sub(record.len() as u64);
                records.push((number, record));
                let Some(left) = left else { return Ok(Some(records)) };
                bytes_left = left;
            }
            from = first + count as u64;
        }
    }

    /// The record at an address, unless it has more than `bytes_max` bytes.
    pub(super) fn record_at(
        &self,
        table: &Table,
        address: Address,
        number: u64,
        bytes_max: u64,
    ) -> Result<Option<Bytes>> {
        let offset = address.offset();
        let segment = table.in_slot(address.segment_slot()).ok_or_else(|| {
            Error::damaged(&self.dir, offset, format!("the segment of record {number} is gone"))
        })?;
        let damaged = |what: &str| Error::damaged(&segment.path, offset, format!("record {number} {what}"));
        let map = segment.map()?;
        let head = map
            .slice(offset, HEAD_BYTES)
            .and_then(|head| EntryHead::decode(head, offset, self.alignment).ok());
        let (head, layout) = head.ok_or_else(|| damaged("cannot be read any more"))?;
        let (Subject::Key(key), Place::Inline { length, checksum }) = (head.subject, head.place) else {
            return Err(damaged("is not a record any more"));
        };
        if key != &number.to_le_bytes()[..] {
            return Err(damaged("was replaced by another record"));
        }
        if length > bytes_max {
            return Ok(None);
        }
        let payload =
            map.slice(layout.payload, length).filter(|payload| checksum::plain(payload) == checksum);
        let payload = payload.ok_or_else(|| damaged("fails its checksum"))?;
        if length <= COPIED_BYTES_MAX {
            return Ok(Some(Bytes::copy_from_slice(payload)));
        }
        Ok(Some(Value::new(&map, layout.payload, length).into()))
    }

    /// See [`RecordLog::cut_for`](super::RecordLog::cut_for).
    pub(super) fn cut_for(&self, last: u64, bytes: u64) -> Option<u64> {
        self.queue.with(|index| {
            // The table is taken under the lock, so it has the segments of all records.
            let table = self.segments.now();
            let offset = |at: Address| Some(table.in_slot(at.segment_slot())?.log_offset(at.offset()).0);
            let last = last.min(index.written_end().checked_sub(1)?);
            let limit = offset(index.position(last)?)?.checked_sub(bytes)?;
            index.last_matching(|address| offset(address) <= Some(limit))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{LOOKUPS_PER_LOCK, Source, look_up};
    use crate::record_log::index::Index;

    /// A reader that wanted few bytes once copied a thousand records while appending callers waited.
    #[test]
    fn a_lookup_takes_no_more_from_memory_than_the_limit() {
        let mut index = Index::default();
        index.append(&vec![vec![7_u8; 100].into(); 2 * LOOKUPS_PER_LOCK]);
        let taken = |from: u64, bytes_left: u64| {
            let mut sources = Vec::new();
            assert_eq!(look_up(&index, from..u64::MAX, bytes_left, &mut sources), from);
            assert!(sources.iter().all(|source| matches!(source, Source::Memory(_))));
            sources.len()
        };
        assert_eq!([taken(3, 0), taken(3, 99), taken(3, 100), taken(3, 299)], [1, 1, 1, 2]);
        assert_eq!(
            [taken(0, u64::MAX), taken(2 * LOOKUPS_PER_LOCK as u64 - 2, u64::MAX)],
            [LOOKUPS_PER_LOCK, 2]
        );
    }
}
