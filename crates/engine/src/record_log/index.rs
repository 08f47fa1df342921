//! The records of a record log as readers see them: the addresses of written records, the newest records
//! themselves, and the small records.
//!
//! A record passes through these states:
//!
//! 1. *Appended*: `append` keeps it in `recent`, where readers see it at once.
//! 2. *Written*: `set_addresses` adds its address to `positions`. From then on, `keep_recent` may drop it
//!    from memory.
//! 3. *Durable*: `synced` moves `durable_end` past it.
//!
//! ```text
//! first_retained        recent_first     written_end          next
//!       |--------------- positions ------------|
//!                            |------------ recent -------------|
//! ```
//!
//! Invariants: the records `first_retained..next` exist without a hole. Each has a known address, or is in
//! memory, or both. The index takes 8 bytes per record, and the bytes of the recent records.
//!
//! The index changes when a call is made, not when it is written, so addresses arrive late. An address is
//! accepted only if its record was neither purged nor truncated meanwhile. [`Index::pending_truncations`]
//! tracks the truncations that are not written yet.
//!
//! For example, a caller appends the records 5 to 7, truncates from 6 on, and appends another record 6. The
//! writer then reports the addresses of 5 to 7, and the index accepts only that of 5. Next the writer reports
//! the truncation, and then the address of the new record 6, which the index accepts.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::error::{Error, ErrorKind, Result};
use crate::format::address::Address;

/// The records as readers see them.
#[derive(Debug, Default)]
pub(super) struct Index {
    /// The number of the first record that was not purged.
    pub(super) first_retained: u64,
    /// The number of the next record to be appended.
    pub(super) next: u64,
    /// The records before this number are synced.
    durable_end: u64,
    /// The addresses of the written records, from `first_retained` on.
    positions: VecDeque<Address>,
    /// The newest records, up to `next`.
    recent: VecDeque<Bytes>,
    /// The memory that `recent` takes.
    recent_bytes: u64,
    /// The truncations that are not written yet, each as the first removed number.
    pending_truncations: VecDeque<u64>,
    /// The number of truncations. A reader that works in pieces starts again if it has changed.
    pub(super) truncations: u64,
    /// The values of the small records, by their keys.
    pub(super) small: BTreeMap<Bytes, Bytes>,
    /// Why the log accepts no further calls.
    pub(super) refusal: Option<Error>,
}

impl Index {
    /// A log with the written records from `first_retained` on.
    pub(super) fn new(
        first_retained: u64,
        positions: VecDeque<Address>,
        small: BTreeMap<Bytes, Bytes>,
    ) -> Self {
        let next = first_retained + positions.len() as u64;
        Self { first_retained, next, durable_end: next, positions, small, ..Self::default() }
    }

    /// Whether nothing was ever appended or purged, so that the first record may have any number.
    pub(super) fn is_fresh(&self) -> bool {
        self.first_retained == 0 && self.next == 0
    }

    /// Appends records after the last one.
    pub(super) fn append(&mut self, records: &[Bytes]) {
        self.recent_bytes += records.iter().map(memory_of).sum::<u64>();
        self.recent.extend(records.iter().cloned());
        self.next += records.len() as u64;
    }

    /// Removes the records from `first` on. The next group writes the truncation.
    pub(super) fn truncate(&mut self, first: u64) {
        self.forget_recent_from(first);
        self.positions.truncate(to_length(first - self.first_retained));
        self.next = first;
        self.durable_end = self.durable_end.min(first);
        self.pending_truncations.push_back(first);
        self.truncations += 1;
    }

    /// Notes that the oldest waiting truncation was written.
    pub(super) fn truncated(&mut self) {
        self.pending_truncations.pop_front();
    }

    /// Removes the records before `first_retained`, which must be greater than the current one.
    pub(super) fn purge(&mut self, first_retained: u64) {
        // The purge may reach beyond the written records, and even beyond the last record.
        let purged_addresses = (first_retained - self.first_retained).min(self.positions.len() as u64);
        self.positions.drain(..to_length(purged_addresses));
        self.first_retained = first_retained;
        if first_retained >= self.next {
            self.next = first_retained;
            self.positions.clear();
            self.recent.clear();
            self.recent_bytes = 0;
        }
        while self.recent_first() < first_retained {
            self.forget_oldest_recent();
        }
        trim(&mut self.positions);
        trim(&mut self.recent);
    }

    /// Notes the addresses of the written records from `first` on.
    pub(super) fn set_addresses(&mut self, first: u64, addresses: &[Address]) {
        // The waiting truncations were called after these records were appended. The numbers that they remove
        // may belong to other records by now, so those addresses are ignored.
        let first_truncated = self.pending_truncations.iter().copied().min().unwrap_or(u64::MAX);
        for (number, &address) in (first..first_truncated).zip(addresses) {
            if number >= self.first_retained {
                debug_assert_eq!(self.written_end(), number, "records are written in their order");
                self.positions.push_back(address);
            }
        }
    }

    /// Notes that all written records are synced.
    pub(super) fn synced(&mut self) {
        self.durable_end = self.written_end();
    }

    /// The address of the record with this number, if it is synced.
    pub(super) fn durable_position(&self, number: u64) -> Option<Address> {
        if number < self.durable_end { self.position(number) } else { None }
    }

    /// Keeps at most `bytes` of recent records, and all unwritten ones.
    pub(super) fn keep_recent(&mut self, bytes: u64) {
        while self.recent_bytes > bytes && self.recent_first() < self.written_end() {
            self.forget_oldest_recent();
        }
    }

    /// The record with this number, if it is in memory.
    pub(super) fn recent(&self, number: u64) -> Option<&Bytes> {
        let index = number.checked_sub(self.recent_first())?;
        self.recent.get(usize::try_from(index).ok()?)
    }

    /// The address of the record with this number, if it was written.
    pub(super) fn position(&self, number: u64) -> Option<Address> {
        let index = number.checked_sub(self.first_retained)?;
        self.positions.get(usize::try_from(index).ok()?).copied()
    }

    /// The last written record whose address satisfies `is_early`. The predicate must hold for a prefix of
    /// the log.
    pub(super) fn last_matching(&self, is_early: impl Fn(Address) -> bool) -> Option<u64> {
        let matching = self.positions.partition_point(|address| is_early(*address));
        let last_position = matching.checked_sub(1)?;
        Some(self.first_retained + last_position as u64)
    }

    /// Fails if the log accepts no further calls.
    pub(super) fn check(&self) -> Result<()> {
        match &self.refusal {
            Some(refusal) => Err(refusal.clone()),
            None => Ok(()),
        }
    }

    /// Refuses all further calls. The first reason stays.
    pub(super) fn refuse(&mut self, error: &Error) {
        self.refusal.get_or_insert_with(|| error.clone());
    }

    /// Refuses a record that would leave a hole.
    pub(super) fn check_next(&self, first: u64) -> Result<()> {
        if first == self.next || self.is_fresh() {
            return Ok(());
        }
        let text = format!("record {first} cannot be appended: the next record of the log is {}", self.next);
        Err(Error::new(ErrorKind::InvalidInput, text))
    }

    /// Bytes of memory for addresses and recent records.
    pub(super) fn memory_bytes(&self) -> u64 {
        (self.positions.capacity() * size_of::<Address>()) as u64 + self.recent_bytes
    }

    /// Bytes of the records without a known address.
    pub(super) fn unwritten_bytes(&self) -> u64 {
        let written = usize::try_from(self.written_end() - self.recent_first()).unwrap_or(usize::MAX);
        self.recent.iter().skip(written).map(|record| record.len() as u64).sum()
    }

    /// The number of the oldest record in memory; `next` if there is none.
    fn recent_first(&self) -> u64 {
        self.next - self.recent.len() as u64
    }

    /// The number after the last written record.
    pub(super) fn written_end(&self) -> u64 {
        self.first_retained + self.positions.len() as u64
    }

    fn forget_oldest_recent(&mut self) {
        if let Some(record) = self.recent.pop_front() {
            self.recent_bytes -= memory_of(&record);
        }
    }

    /// Drops the records from `first` on from memory. The caller must then set `next`.
    fn forget_recent_from(&mut self, first: u64) {
        let mut end = self.next;
        while end > first
            && let Some(record) = self.recent.pop_back()
        {
            self.recent_bytes -= memory_of(&record);
            end -= 1;
        }
    }
}

/// The approximate memory of a record beyond its bytes: its handle, and the cost of an allocation.
const RECORD_OVERHEAD_BYTES: u64 = 64;

fn memory_of(record: &Bytes) -> u64 {
    record.len() as u64 + RECORD_OVERHEAD_BYTES
}

/// Shrinks a deque to about twice its length, once it uses less than about a quarter of its capacity. The
/// margins keep a log that grows and shrinks by turns from reallocating each time.
fn trim<T>(deque: &mut VecDeque<T>) {
    const SPARE: usize = 1024;
    if deque.capacity() > 4 * deque.len() + SPARE {
        deque.shrink_to(2 * deque.len() + SPARE / 2);
    }
}

/// Converts a number of records to a length in memory.
fn to_length(records: u64) -> usize {
    usize::try_from(records).unwrap_or(usize::MAX)
}
