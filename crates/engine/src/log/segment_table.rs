//! The segments of an open store, by id and by slot.
//!
//! An address consists of a slot and an offset. The slot is a number of 20 bits that stands for one segment.
//! This table assigns the slots, and leads from a slot to its segment.
//!
//! - A `Table` is an immutable list of the segments at one moment.
//! - The `SegmentTable` holds the current list. A change copies the list, edits the copy, and publishes it
//!   atomically. So readers need no lock.
//! - A `CachedTable` keeps one list for a series of reads, and tells when that list is out of date.
//!
//! If compaction has removed the segment of an address meanwhile, the read starts again at the index.
//!
//! Invariant: slots are assigned in a cycle, so a slot is reused only after 2^20 other segments. An address
//! that was read a moment ago therefore never refers to a different segment.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use arc_swap::{ArcSwap, Guard};

use super::segment::Segment;
use crate::env::lock::Mutex;
use crate::env::{Lender, Loan, StoreBytes, Trigger, memory_limit};
use crate::format::address::SLOTS;
use crate::format::segment_header::SegmentKind;
use crate::numbers::SegmentId;

/// If the streams of a segment have fewer bytes than this together, they justify neither a new segment nor a
/// compaction.
pub(crate) const STREAM_BYTES_MIN: u64 = 4 << 20;

/// The segments at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    by_id: BTreeMap<SegmentId, Arc<Segment>>,
    by_slot: Vec<Option<Arc<Segment>>>,
    /// The log segments in the order of the log, which is also the order of their ids.
    logs: Vec<Arc<Segment>>,
    /// The next slot to assign, if it is free.
    next_slot: usize,
}

impl Table {
    /// All segments, ascending by id.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<Segment>> {
        self.by_id.values()
    }

    /// The segment in a slot, unless compaction has removed it.
    #[inline]
    pub(crate) fn in_slot(&self, slot: usize) -> Option<&Arc<Segment>> {
        self.by_slot.get(slot)?.as_ref()
    }

    /// The segments of the log, oldest first.
    pub(crate) fn logs(&self) -> &[Arc<Segment>] {
        &self.logs
    }

    /// Whether the segments, without streams, take at most half of the memory that the process may use.
    pub(crate) fn fits_in_memory(&self) -> bool {
        let mut bytes_left = memory_limit() / 2;
        for segment in self.all().filter(|segment| segment.kind != SegmentKind::Stream) {
            let Some(remainder) = bytes_left.checked_sub(segment.end()) else { return false };
            bytes_left = remainder;
        }
        true
    }

    /// The length of the streams to which a segment refers.
    pub(crate) fn stream_bytes(&self, segment: &Segment) -> u64 {
        let referred = segment.streams().into_iter().filter_map(|id| self.by_id.get(&id));
        referred.filter(|file| file.kind == SegmentKind::Stream).map(|stream| stream.end()).sum()
    }

    /// The linked segment to which a segment refers.
    pub(crate) fn linked_by(&self, segment: &Segment) -> Option<&Arc<Segment>> {
        let mut referred = segment.streams().into_iter().filter_map(|id| self.by_id.get(&id));
        referred.find(|referred| referred.kind == SegmentKind::Linked)
    }

    /// Makes the last log segment that refers to a linked segment its owner. An open calls this. Several log
    /// segments refer to the same linked segment if a recovery has written frames again.
    pub(crate) fn assign_linked(&self) {
        let referring = self.logs.iter().filter(|log| log.linked_end() > 0);
        let mut last_referrers = BTreeMap::new();
        // The oldest log segment comes first, so a later referrer replaces an earlier one.
        for log in referring {
            if let Some(linked) = self.linked_by(log) {
                last_referrers.insert(linked.id, (log, linked));
            }
        }
        for (log, linked) in last_referrers.into_values() {
            log.adopt(linked);
        }
    }

    /// Adds a segment and gives it a slot. It replaces any segment with the same id.
    fn insert(&mut self, segment: Arc<Segment>) {
        let slot = match self.by_id.get(&segment.id) {
            // The same file with a longer map keeps its slot.
            Some(replaced) => replaced.slot(),
            // After an open from a checkpoint, a segment keeps the slot that the addresses in the checkpoint
            // refer to.
            None => segment.known_slot().unwrap_or_else(|| self.take_slot()),
        };
        segment.set_slot(slot);
        let index = usize::try_from(slot).expect("20 bits");
        if index >= self.by_slot.len() {
            self.by_slot.resize(index + 1, None);
        }
        self.by_slot[index] = Some(Arc::clone(&segment));
        if segment.kind == SegmentKind::Log {
            match self.logs.binary_search_by_key(&segment.id, |log| log.id) {
                Ok(at) => self.logs[at] = Arc::clone(&segment),
                Err(at) => self.logs.insert(at, Arc::clone(&segment)),
            }
        }
        self.by_id.insert(segment.id, segment);
    }

    /// Assigns the first free slot from `next_slot` on, and wraps around after the last slot.
    fn take_slot(&mut self) -> u32 {
        let slots = usize::try_from(SLOTS).expect("20 bits");
        assert!(self.by_id.len() < slots, "a store has at most 2^20 segments");
        while self.in_slot(self.next_slot).is_some() {
            self.next_slot = (self.next_slot + 1) % slots;
        }
        let slot = self.next_slot;
        self.next_slot = (slot + 1) % slots;
        u32::try_from(slot).expect("20 bits")
    }

    fn remove(&mut self, id: SegmentId) {
        if let Some(segment) = self.by_id.remove(&id) {
            self.by_slot[usize::try_from(segment.slot()).expect("20 bits")] = None;
            self.logs.retain(|log| log.id != id);
        }
    }
}

/// The current segments. The table is replaced as a whole whenever one is added or removed.
#[derive(Debug, Default)]
pub(crate) struct SegmentTable {
    current: ArcSwap<Table>,
    /// The same table, for the short path of reads and the lookups of a commit. A thread has only one loan at a time.
    lender: Lender<Table>,
    /// The number of replacements, from which a reader learns whether its table is current.
    changes: AtomicU64,
    /// Held while a new table is built.
    changing: Mutex<()>,
    /// The length of the mapped segments at the last change. The process adds these up over all its stores,
    /// to decide whether they fit into memory together.
    bytes: StoreBytes,
    /// Wakes the warm-up task, when a segment has pages to load into the page cache or to map.
    pub(crate) warm_up_is_due: Arc<Trigger>,
}

impl SegmentTable {
    /// The current segments, for a short time. Writes nothing to shared memory.
    #[inline]
    pub(crate) fn now(&self) -> Guard<Arc<Table>> {
        self.current.load()
    }

    /// The current segments, for one read; see [`Lender::lend`].
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn lend(&self) -> Option<Loan<'_, Table>> {
        self.lender.lend()
    }

    fn publish(&self, table: Table) {
        let table = Arc::new(table);
        self.lender.replace(Arc::clone(&table));
        self.current.store(table);
    }

    /// The current segments, for any length of time. Removed segments stay mapped until the result is
    /// dropped.
    pub(crate) fn held(&self) -> Arc<Table> {
        self.current.load_full()
    }

    /// A number that grows with each change of the segments. A caller that keeps a table must read this
    /// number first, or it could take an old table for the current one.
    #[inline]
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Ordering::Acquire)
    }

    /// The current segments, for a series of reads.
    pub(crate) fn for_reads(&self) -> CachedTable<'_> {
        // The counter is read first. If the table changes in between, the only consequence is a superfluous
        // renewal.
        let changes = self.changes();
        CachedTable { source: self, table: self.held(), changes }
    }

    /// The segment with this id, unless compaction has removed it.
    pub(crate) fn get(&self, id: SegmentId) -> Option<Arc<Segment>> {
        self.current.load().by_id.get(&id).cloned()
    }

    /// All current segments, ascending by id.
    pub(crate) fn all(&self) -> Vec<Arc<Segment>> {
        self.current.load().by_id.values().cloned().collect()
    }

    /// The next slot to assign, if it is free.
    pub(crate) fn next_slot(&self) -> u32 {
        u32::try_from(self.current.load().next_slot).expect("20 bits")
    }

    /// Continues to assign slots from `slot` on. An open calls this with the number from its checkpoint, so
    /// that stale addresses in the checkpoint do not lead to new segments.
    pub(crate) fn set_next_slot(&self, slot: u32) {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut table = Table::clone(&self.current.load());
        table.next_slot = usize::try_from(slot % SLOTS).expect("20 bits");
        self.publish(table);
    }

    /// Replaces all segments by copies without a map, for a closed store. A value that a caller still holds
    /// keeps its own map alive.
    pub(crate) fn release(&self) {
        self.change(self.all().iter().map(|segment| Arc::new(segment.released())), &[]);
    }

    /// Adds and removes segments in one step.
    pub(crate) fn change(&self, add: impl IntoIterator<Item = Arc<Segment>>, remove: &[SegmentId]) {
        let _changing = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let mut table = Table::clone(&self.current.load());
        for segment in add {
            segment.set_preload_helper(&self.warm_up_is_due);
            table.insert(segment);
        }
        for &id in remove {
            table.remove(id);
        }
        let mapped = table.all().filter(|segment| segment.kept_map().is_some());
        self.bytes.set(mapped.map(|segment| segment.end()).sum());
        self.publish(table);
        // Addresses may refer to a new segment only after this increment, so a reader of such an address sees
        // the new count.
        self.changes.fetch_add(1, Ordering::Release);
    }
}

/// The segments as held by one reader. Reads need no atomic write, but removed segments stay mapped until the
/// reader renews the table or drops it.
#[derive(Debug)]
pub(crate) struct CachedTable<'t> {
    source: &'t SegmentTable,
    table: Arc<Table>,
    /// The number of changes of `source`, as read just before `table` was taken.
    changes: u64,
}

impl CachedTable<'_> {
    /// The segments at the last renewal.
    #[inline]
    pub(crate) fn table(&self) -> &Table {
        &self.table
    }

    #[inline]
    pub(crate) fn is_current(&self) -> bool {
        self.source.changes() == self.changes
    }

    /// Takes the current table.
    #[cold]
    pub(crate) fn renew(&mut self) {
        *self = self.source.for_reads();
    }
}

/// A table that a reader holds.
pub(crate) trait HeldTable: std::fmt::Debug {
    fn table(&self) -> &Table;

    /// Whether the table is certain to be the current one.
    fn is_current(&self) -> bool {
        false
    }

    /// Takes the current table, if that is possible.
    fn renew(&mut self) {}
}

impl HeldTable for Loan<'_, Table> {
    #[cfg_attr(optimized, inline(always))]
    fn table(&self) -> &Table {
        self
    }
}

impl HeldTable for CachedTable<'_> {
    #[cfg_attr(optimized, inline(always))]
    fn table(&self) -> &Table {
        &self.table
    }

    #[inline]
    fn is_current(&self) -> bool {
        CachedTable::is_current(self)
    }

    fn renew(&mut self) {
        CachedTable::renew(self);
    }
}

#[cfg(test)]
mod tests;
