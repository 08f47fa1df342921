//! The backlog of a list of runs: the records that no run has yet. They wait in the write buffer for a flush.
//!
//! The aim is that the writer does not sort, and that scans never wait for a long sort. So the size of the
//! buffer decides who sorts it:
//!
//! - Up to 256 records (`SHORT`): the next scan sorts the new records in, and reads the buffer in place. The
//!   writer copies a buffer that a scan still holds.
//! - More: the next scan flushes the buffer. The writer then flushes the next buffer at 256 records, because
//!   more scans are likely.
//! - More than 16,384 records (`DUE`): the flush task flushes it, while commits fill the next buffer.
//! - 65,536 records (`MAX`): the writer flushes it. This bounds the backlog, so the first scan after a bulk
//!   load waits only some milliseconds.
//!
//! Long keys reach these limits earlier. A commit of more than 256 records that does not fit becomes a run of
//! its own. A store with little memory keeps its buffer short.
//!
//! Invariants:
//! - The backlog is bounded: the writer flushes a full buffer itself.
//! - A reader finds each record that was appended before its call, and finds it once.
//! - A flush holds the list's lock `writer`, on whichever thread it runs. An append that fits takes only the
//!   lock `backlog`. A flush sorts a long buffer without that lock, so appends go on.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{POISONED, RunList, Writer, prepended};
use crate::env::Scratch;
use crate::env::lock::MutexGuard;
use crate::format::bytes::length_u64;
use crate::index::ordered::merge::MergeFilter;
use crate::index::ordered::run::{Bounds, BufferSize, Keys, Record, Sources, WriteBuffer, build_unsorted};

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Cursors share the buffer. An append copies it while a cursor holds it.
    buffer: Arc<WriteBuffer>,
    /// The number of records that a flush has taken out of `buffer`, and is still sorting.
    sorting: usize,
    /// Whether a reader has needed the backlog since an append last found the buffer full.
    is_read: bool,
    /// The most records that one flush has taken. A later buffer will probably need as many.
    longest: usize,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.sorting + self.buffer.len()
    }

    /// Whether the buffer may take the added records without a flush.
    #[cfg_attr(optimized, inline(always))]
    fn has_room_for(&self, added: BufferSize, scratch: &Scratch) -> bool {
        let before = self.buffer.size();
        let size = before.plus(added);
        if size.is_within(BufferSize::SHORT) {
            return true;
        }
        // The buffer grows long only while no reader needs it.
        let may_grow = !self.is_read && size.is_within(BufferSize::MAX);
        // A long buffer asks for memory again only after as many records as a short one holds.
        let is_same_step =
            before.records / BufferSize::SHORT.records == size.records / BufferSize::SHORT.records;
        let has_asked = is_same_step && before.records > BufferSize::SHORT.records;
        may_grow && (has_asked || scratch.has_memory_for(length_u64(BufferSize::MAX.memory_bytes())))
    }
}

impl RunList {
    /// Adds the records of one or more commits, oldest first. They must be newer than all earlier records.
    /// Returns whether [`Self::flush_if_due`] has work. Only an append that flushes makes its `filter`.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn append<'k, F: MergeFilter>(
        &self,
        records: impl Iterator<Item = Record<&'k [u8]>> + Clone,
        keys: &dyn Keys,
        filter: impl FnOnce() -> F,
    ) -> bool {
        let added = BufferSize::of(records.clone());
        let mut backlog = self.backlog();
        if !backlog.has_room_for(added, keys.scratch()) {
            // Both paths below flush. The next buffer may grow long again, unless a reader needs it too.
            backlog.is_read = false;
            drop(backlog);
            let filter = &filter();
            if !added.is_within(BufferSize::SHORT) {
                self.push(records, keys, filter);
                return false;
            }
            self.flush_and_merge(keys, filter);
            backlog = self.backlog();
        }
        let longest = backlog.longest;
        Arc::make_mut(&mut backlog.buffer).extend(records, longest);
        self.buffered.store(backlog.len(), Ordering::Release);
        !backlog.buffer.size().is_within(BufferSize::DUE)
    }

    /// Flushes the buffer, and then adds records as a run of their own. They come oldest first.
    #[inline(never)]
    pub(crate) fn push<'k>(
        &self,
        records: impl Iterator<Item = Record<&'k [u8]>>,
        keys: &dyn Keys,
        filter: &impl MergeFilter,
    ) {
        let (_, count_max) = records.size_hint();
        let mut collected = crate::env::large_vec(count_max.unwrap_or(0));
        collected.extend(records);
        if !collected.is_empty() {
            let run = build_unsorted(collected.len(), |at| collected[at], keys.scratch());
            self.add_run(Some(run), keys, filter);
        }
    }

    /// The work of the flush task: flushes the buffer if it has grown beyond `DUE`. Returns whether it did.
    pub(crate) fn flush_if_due(&self, keys: &dyn Keys, filter: &impl MergeFilter) -> bool {
        let is_due = !self.backlog().buffer.size().is_within(BufferSize::DUE);
        if is_due {
            self.flush_and_merge(keys, filter);
        }
        is_due
    }

    /// Flushes the buffer, and merges the small runs that are due, so that the list stays short.
    fn flush_and_merge(&self, keys: &dyn Keys, filter: &impl MergeFilter) {
        let no_other_run = None;
        self.add_run(no_other_run, keys, filter);
    }

    /// Moves the backlog into a run, without merging.
    pub(crate) fn flush(&self) {
        if self.buffered.load(Ordering::Acquire) > 0 {
            self.flush_with(&mut self.writer());
        }
    }

    /// Flushes, and frees the memory of the buffers.
    pub(crate) fn flush_and_trim(&self) {
        let writer = &mut *self.writer();
        // The flush swaps the buffer and the spare buffer, so the spare is dropped both before and after it.
        writer.spare_buffer = Arc::default();
        self.flush_with(writer);
        writer.spare_buffer = Arc::default();
        let mut backlog = self.backlog();
        if backlog.len() == 0 {
            backlog.buffer = Arc::default();
        }
    }

    /// Sorts the buffer into a run at the front of the list. The caller holds the lock `writer`.
    pub(super) fn flush_with(&self, writer: &mut Writer) {
        let mut backlog = self.backlog();
        if backlog.len() == 0 {
            return;
        }
        // Take the records. Later appends go into the empty spare buffer.
        std::mem::swap(&mut backlog.buffer, &mut writer.spare_buffer);
        let taken = &mut writer.spare_buffer;
        backlog.sorting = taken.len();
        backlog.longest = backlog.longest.max(taken.len());

        // A short buffer is sorted under the lock `backlog`. A reader that found a sort in progress would
        // wait for the lock `writer` instead, and so also for the small merges after this flush.
        let is_short = taken.size().is_within(BufferSize::SHORT);
        let kept_lock = if is_short {
            Some(backlog)
        } else {
            drop(backlog);
            None
        };
        let run = taken.to_run(Scratch::unbounded());

        // The records enter the list and leave the backlog under one hold of the lock.
        let mut backlog = kept_lock.unwrap_or_else(|| self.backlog());
        self.list.store(Arc::new(prepended(Some(run), &self.list.load())));
        backlog.sorting = 0;
        self.buffered.store(backlog.len(), Ordering::Release);

        // The taken buffer becomes the spare, unless a cursor still reads it.
        match Arc::get_mut(taken) {
            Some(unshared) => unshared.clear(),
            None => *taken = Arc::default(),
        }
    }

    /// A snapshot of the buffer and the runs for a reader, and the positions of the buffered records between
    /// the bounds. The snapshot includes the buffer only if there are such records.
    pub(in crate::index::ordered) fn sources(&self, bounds: Bounds<'_>) -> (Sources, Range<usize>) {
        self.load_deferred();
        self.listed_sources(bounds)
    }

    /// [`Self::sources`] without the deferred runs.
    pub(in crate::index::ordered) fn listed_sources(&self, bounds: Bounds<'_>) -> (Sources, Range<usize>) {
        if self.buffered.load(Ordering::Acquire) > 0 {
            let mut backlog = self.backlog();
            backlog.is_read = true;
            let can_read_in_place =
                backlog.sorting == 0 && backlog.buffer.size().is_within(BufferSize::SHORT);
            if can_read_in_place {
                let buffer = &mut backlog.buffer;
                if !buffer.is_sorted() {
                    Arc::make_mut(buffer).sort();
                }
                let records = buffer.range(bounds);
                let shared = if records.is_empty() { None } else { Some(Arc::clone(buffer)) };
                return (Sources { buffer: shared, runs: self.list.load_full() }, records);
            }
            // The buffer is long, or another flush is sorting records. This flush first waits for that one.
            drop(backlog);
            self.flush();
        }
        (Sources { buffer: None, runs: self.list.load_full() }, 0..0)
    }

    /// The memory of the buffered records.
    pub(crate) fn buffered_bytes(&self) -> usize {
        self.backlog().buffer.size().memory_bytes()
    }

    #[cfg_attr(optimized, inline(always))]
    pub(super) fn backlog(&self) -> MutexGuard<'_, Backlog> {
        self.backlog.lock().expect(POISONED)
    }
}
