//! The backlog of a list: the records that no run has yet.
//!
//! A commit only appends to the write buffer. While nobody reads it, the buffer grows until the background task
//! flushes it. A reader flushes a long buffer itself, and the writer then keeps the next one short.
//!
//! | the buffer has | who sorts it |
//! | --- | --- |
//! | up to 256 records | The next range sorts the new records in, and reads the buffer in place. The writer copies a buffer that a range still holds. |
//! | more | The next range turns the buffer into a run. The writer then flushes the next buffer at 256 records, because more ranges are likely. |
//! | more than 16,384 records | The flush task turns it into a run, while commits fill the next buffer. |
//! | 65,536 records | The writer does that itself. This bounds the backlog, and the wait of the first range after a load to some milliseconds. |
//!
//! Long keys reach these limits earlier. A larger commit becomes a run at once, and a store with little
//! memory keeps its buffer short.
//!
//! Invariants:
//! - The backlog is bounded: the writer flushes a full buffer itself.
//! - A reader finds each record that was appended before its call, and finds it once.
//! - A flush holds the lock `writer`. It sorts a long buffer without the lock `backlog`, so appends go on.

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
    /// The records that a flush has taken, and is still sorting.
    sorting: usize,
    /// Whether a reader has needed the backlog since the writer's last flush.
    is_read: bool,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.sorting + self.buffer.len()
    }

    #[cfg_attr(optimized, inline(always))]
    fn has_room_for(&self, added: BufferSize, scratch: &Scratch) -> bool {
        let size = self.buffer.size().plus(added);
        size.is_within(BufferSize::SHORT)
            || (!self.is_read
                && size.is_within(BufferSize::MAX)
                && scratch.has_memory_for(length_u64(BufferSize::MAX.memory_bytes())))
    }
}

impl RunList {
    /// Adds the records of one or more commits, oldest first. They must be newer than all earlier records.
    /// Returns whether [`Self::flush_if_due`] has work.
    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn append<'k>(
        &self,
        records: impl Iterator<Item = Record<&'k [u8]>> + Clone,
        keys: &dyn Keys,
        filter: &impl MergeFilter,
    ) -> bool {
        let added = BufferSize::of(records.clone());
        let mut backlog = self.backlog();
        if !backlog.has_room_for(added, keys.scratch()) {
            backlog.is_read = false;
            drop(backlog);
            if !added.is_within(BufferSize::SHORT) {
                self.push(records, keys, filter);
                return false;
            }
            self.add_run(None, keys, filter);
            backlog = self.backlog();
        }
        Arc::make_mut(&mut backlog.buffer).extend(records);
        self.buffered.store(backlog.len(), Ordering::Release);
        !backlog.buffer.size().is_within(BufferSize::DUE)
    }

    /// Adds records by sorting them into a run of their own, where [`Self::append`] would buffer them.
    #[inline(never)]
    pub(crate) fn push<'k>(
        &self,
        records: impl Iterator<Item = Record<&'k [u8]>>,
        keys: &dyn Keys,
        filter: &impl MergeFilter,
    ) {
        let mut listed = crate::env::large_vec(records.size_hint().1.unwrap_or(0));
        listed.extend(records);
        if !listed.is_empty() {
            self.add_run(Some(build_unsorted(listed.len(), |at| listed[at], keys.scratch())), keys, filter);
        }
    }

    /// Flushes the buffer if it is due, and keeps the list short. Returns whether it did.
    pub(crate) fn flush_if_due(&self, keys: &dyn Keys, filter: &impl MergeFilter) -> bool {
        let is_due = !self.backlog().buffer.size().is_within(BufferSize::DUE);
        if is_due {
            self.add_run(None, keys, filter);
        }
        is_due
    }

    /// Moves the backlog into runs.
    pub(crate) fn flush(&self) {
        if self.buffered.load(Ordering::Acquire) > 0 {
            self.flush_with(&mut self.writer());
        }
    }

    /// Flushes, and frees the memory of the buffers.
    pub(crate) fn flush_and_trim(&self) {
        let writer = &mut *self.writer();
        writer.spare_buffer = Arc::default();
        self.flush_with(writer);
        writer.spare_buffer = Arc::default();
        let mut backlog = self.backlog();
        if backlog.len() == 0 {
            backlog.buffer = Arc::default();
        }
    }

    pub(super) fn flush_with(&self, writer: &mut Writer) {
        let mut backlog = self.backlog();
        if backlog.len() == 0 {
            return;
        }
        std::mem::swap(&mut backlog.buffer, &mut writer.spare_buffer);
        let taken = &mut writer.spare_buffer;
        backlog.sorting = taken.len();
        // A reader would otherwise wait for the lock `writer`, and so for the small merges after this flush.
        let is_short = taken.size().is_within(BufferSize::SHORT);
        let kept_lock = if is_short {
            Some(backlog)
        } else {
            drop(backlog);
            None
        };
        let run = taken.to_run(Scratch::unbounded());
        let mut backlog = kept_lock.unwrap_or_else(|| self.backlog());
        self.list.store(Arc::new(prepended(Some(run), &self.list.load())));
        backlog.sorting = 0;
        self.buffered.store(backlog.len(), Ordering::Release);
        match Arc::get_mut(taken) {
            Some(unshared) => unshared.clear(),
            None => *taken = Arc::default(),
        }
    }

    /// A snapshot for a reader, and the buffered records between the bounds. It has the buffer only if there are any.
    pub(in crate::index::ordered) fn sources(&self, bounds: Bounds<'_>) -> (Sources, Range<usize>) {
        self.load_deferred();
        if self.buffered.load(Ordering::Acquire) > 0 {
            let mut backlog = self.backlog();
            backlog.is_read = true;
            if backlog.sorting == 0 && backlog.buffer.size().is_within(BufferSize::SHORT) {
                let buffer = &mut backlog.buffer;
                if !buffer.is_sorted() {
                    Arc::make_mut(buffer).sort();
                }
                let records = buffer.range(bounds);
                let shared = (!records.is_empty()).then(|| Arc::clone(buffer));
                return (Sources { buffer: shared, runs: self.list.load_full() }, records);
            }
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
