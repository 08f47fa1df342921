//! Reads the records of a record log, from memory or from their segments.
//!
//! Appending callers need the lock of the index, so a read holds it only briefly, and works in pieces:
//!
//! 1. Under the lock, it looks up the *source* of up to 64 records: their bytes, or else their address.
//! 2. Without the lock, it reads and verifies the records that have only an address.
//!
//! It repeats both until the range or the limit on bytes ends. If a truncation comes between two pieces, the
//! read starts again. If a purge removes the next records, the read ends early.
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
use crate::format::entry::{EntryHeader, Place, Subject};
use crate::log::segment_table::Table;
use crate::value::Value;

/// How many records to look up at a time. Appending callers wait meanwhile.
const LOOKUPS_PER_LOCK: usize = 64;
/// Records up to this length are copied. Longer ones keep their segment mapped while they are held.
const COPIED_BYTES_MAX: u64 = 4096;

/// The length of the header of a record's entry: 12 fixed bytes, and the key, which is the number in 8 bytes.
pub(super) const HEADER_BYTES: u64 = 20;

#[derive(Debug, PartialEq, Eq)]
enum Source {
    Memory(Bytes),
    Segment(Address),
}

/// Collects the sources of the first records of `range`, and returns the number of the first. That is later
/// than the start of the range if a purge has removed records.
///
/// Stops when the records from memory exceed `bytes_left`, but takes at least one. The lengths of the other
/// records are not known yet.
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

    /// One attempt of [`Self::read`], which looks the records up in pieces. Returns `None` if a truncation
    /// came between two pieces: the records that were already read may have been replaced, and must not be
    /// combined with later ones.
    fn try_read(
        &self,
        range: &Range<u64>,
        bytes_max: u64,
        sources: &mut Vec<Source>,
    ) -> Result<Option<Vec<(u64, Bytes)>>> {
        let mut records: Vec<(u64, Bytes)> = Vec::new();
        let mut bytes_left = bytes_max;
        let mut from = range.start;
        let mut truncations_at_start = None;
        loop {
            sources.clear();
            // The segment table is taken under the lock. Records that are purged later stay mapped while
            // it is held.
            let (first, truncations, table) = self.queue.with(|index| {
                let first = look_up(index, from..range.end, bytes_left, sources);
                (first, index.truncations, self.segments.held())
            });
            let expected_truncations = *truncations_at_start.get_or_insert(truncations);
            if truncations != expected_truncations {
                return Ok(None);
            }
            let count = sources.len();
            // A purge has removed the records after those already read, and the result must have no hole.
            let was_purged_meanwhile = first > from && !records.is_empty();
            if count == 0 || was_purged_meanwhile {
                return Ok(Some(records));
            }
            for (number, source) in (first..).zip(sources.drain(..)) {
                // The first record is returned whatever its length.
                let limit = if records.is_empty() { u64::MAX } else { bytes_left };
                let record = match source {
                    Source::Memory(record) => Some(record).filter(|record| record.len() as u64 <= limit),
                    Source::Segment(address) => self.record_at(&table, address, number, limit)?,
                };
                let Some(record) = record else { return Ok(Some(records)) };
                let length = record.len() as u64;
                records.push((number, record));
                if length > bytes_left {
                    return Ok(Some(records));
                }
                bytes_left -= length;
            }
            from = first + count as u64;
        }
    }

    /// Reads and verifies the record `number` at `address`. `None` if it has more than `bytes_max` bytes.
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
        let header_bytes = map.slice(offset, HEADER_BYTES);
        let decoded = header_bytes.and_then(|bytes| EntryHeader::decode(bytes, offset, self.alignment).ok());
        let (header, layout) = decoded.ok_or_else(|| damaged("cannot be read any more"))?;
        let (Subject::Key(key), Place::Inline { length, checksum }) = (header.subject, header.place) else {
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

    /// The newest record that begins at least `bytes` before the record `last` in the log. If `last` is not
    /// written yet, the distance counts from the last written record.
    pub(super) fn cut_for(&self, last: u64, bytes: u64) -> Option<u64> {
        self.queue.with(|index| {
            // The table is taken under the lock, so it has the segments of all records.
            let table = self.segments.now();
            let log_offset_of = |address: Address| {
                let segment = table.in_slot(address.segment_slot())?;
                Some(segment.log_offset(address.offset()).0)
            };
            let last_written = index.written_end().checked_sub(1)?;
            let last_offset = log_offset_of(index.position(last.min(last_written))?)?;
            let offset_max = last_offset.checked_sub(bytes)?;
            index.last_matching(|address| log_offset_of(address) <= Some(offset_max))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{LOOKUPS_PER_LOCK, Source, look_up};
    use crate::record_log::index::Index;

    /// Appending callers wait during a lookup, so a reader that wants few bytes must take few records.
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
        // Each record has 100 bytes. The first is always taken, and further ones only if they fit.
        assert_eq!([taken(3, 0), taken(3, 99), taken(3, 100), taken(3, 299)], [1, 1, 1, 2]);
        // Without a limit on bytes, a lookup ends after a whole piece, or at the end of the log.
        assert_eq!(
            [taken(0, u64::MAX), taken(2 * LOOKUPS_PER_LOCK as u64 - 2, u64::MAX)],
            [LOOKUPS_PER_LOCK, 2]
        );
    }
}
