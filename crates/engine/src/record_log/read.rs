//! Reads records, from memory or from their segment, and verifies them.

use std::ops::Range;

use bytes::Bytes;

use super::core::Core;
use super::index::Index;
use crate::error::{Error, Result};
use crate::format::address::Address;
use crate::format::checksum;
use crate::format::entry::{EntryHead, Place, Subject};
use crate::log::segment_table::Table;
use crate::value::Value;

/// How many records to look up at a time. Appending callers wait meanwhile.
const PIECE: usize = 64;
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
/// when the records in memory exceed `room`, but takes at least one.
fn look_up(index: &Index, range: Range<u64>, room: u64, sources: &mut Vec<Source>) -> u64 {
    let first = range.start.max(index.floor);
    let mut bytes = 0;
    for number in (first..range.end.min(index.next)).take(PIECE) {
        let Some(record) = index.recent(number) else {
            sources.extend(index.position(number).map(Source::Segment));
            continue;
        };
        bytes += record.len() as u64;
        if bytes > room && number > first {
            break;
        }
        sources.push(Source::Memory(record.clone()));
    }
    first
}

impl Core {
    /// The existing records of a range with their numbers, up to `bytes_max` in total, but at least one.
    /// Later records are not read.
    pub(super) fn read(&self, range: &Range<u64>, bytes_max: u64) -> Result<Vec<(u64, Bytes)>> {
        let mut sources = Vec::with_capacity(PIECE);
        'anew: loop {
            let mut records: Vec<(u64, Bytes)> = Vec::new();
            let mut room = bytes_max;
            let mut from = range.start;
            let mut seen = None;
            loop {
                sources.clear();
                // The segment table is taken under the lock. Records that are purged later stay mapped while
                // it is held.
                let (first, truncations, held) = self.queue.with(|index| {
                    let first = look_up(index, from..range.end, room, &mut sources);
                    (first, index.truncations, self.segments.held())
                });
                if *seen.get_or_insert(truncations) != truncations {
                    // Records that were already read may have been replaced, and must not be combined with
                    // later ones.
                    continue 'anew;
                }
                let (count, purged) = (sources.len(), first > from && !records.is_empty());
                if count == 0 || purged {
                    return Ok(records);
                }
                for (number, source) in (first..).zip(sources.drain(..)) {
                    let most = if records.is_empty() { u64::MAX } else { room };
                    let record = match source {
                        Source::Memory(record) => Some(record).filter(|record| record.len() as u64 <= most),
                        Source::Segment(address) => self.record_at(&held, address, number, most)?,
                    };
                    let Some(record) = record else { return Ok(records) };
                    let left = room.checked_sub(record.len() as u64);
                    records.push((number, record));
                    let Some(left) = left else { return Ok(records) };
                    room = left;
                }
                from = first + count as u64;
            }
        }
    }

    /// The record at an address, unless it has more than `most` bytes.
    pub(super) fn record_at(
        &self,
        table: &Table,
        address: Address,
        number: u64,
        most: u64,
    ) -> Result<Option<Bytes>> {
        let offset = address.offset();
        let segment = table.in_slot(address.slot()).ok_or_else(|| {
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
            return Err(damaged("is another record by now"));
        }
        if length > most {
            return Ok(None);
        }
        let payload =
            map.slice(layout.payload, length).filter(|payload| checksum::plain(payload) == checksum);
        let payload = payload.ok_or_else(|| damaged("fails its checksum"))?;
        if length <= COPIED_BYTES_MAX {
            return Ok(Some(Bytes::copy_from_slice(payload)));
        }
        Ok(Some(Value::new(map.clone(), layout.payload, length).into()))
    }
}

#[cfg(test)]
mod tests {
    use super::{PIECE, Source, look_up};
    use crate::record_log::index::Index;

    /// A reader that wanted few bytes once copied a thousand records while appending callers waited.
    #[test]
    fn no_more_is_taken_from_memory_than_there_is_room_for() {
        let mut index = Index::default();
        index.append(&vec![vec![7_u8; 100].into(); 2 * PIECE]);
        let taken = |from: u64, room: u64| {
            let mut sources = Vec::new();
            assert_eq!(look_up(&index, from..u64::MAX, room, &mut sources), from);
            assert!(sources.iter().all(|source| matches!(source, Source::Memory(_))));
            sources.len()
        };
        assert_eq!([taken(3, 0), taken(3, 99), taken(3, 100), taken(3, 299)], [1, 1, 1, 2]);
        assert_eq!([taken(0, u64::MAX), taken(2 * PIECE as u64 - 2, u64::MAX)], [PIECE, 2]);
    }
}
