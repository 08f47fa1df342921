//! A growable array that may become longer than the memory. The indexes build their long arrays with it.
//!
//! The items are in one of three places, which is chosen anew whenever the capacity changes:
//!
//! - in the map of an unnamed file, if [`Scratch`], the memory budget of the store, has no memory for them;
//! - otherwise in an anonymous map of their own, if the array is long;
//! - otherwise on the heap.
//!
//! The disk can damage a file. An array in a file therefore keeps a checksum, which every change updates.
//! Dropping the array verifies the checksum, and damage stops the store. So a caller must drop or verify the
//! array before it makes anything durable that it has computed from the items.
//!
//! An array that is to stay in an index ends in `into_words` or `into_cells`. These verify nothing. They pass
//! the checksum on to a `Slab`, whose owner verifies it later.
//!
//! Invariant: the array has the pushed items, wherever they were stored meanwhile.

use std::mem::take;
use std::ops::{Deref, Range};
use std::sync::atomic::AtomicU64;

use bytemuck::Pod;
use memmap2::MmapMut;

use super::array_sum::ArraySum;
use super::private_map::{Slab, large_memory};
use super::read_ahead::will_read_now;
use super::scratch::{Charge, Scratch};
use crate::planted::{NewerBug, planted};

/// Arrays of at least this many bytes get a mapping of their own, because the heap would keep their memory.
const MAPPED_BYTES: usize = 128 << 10;
/// A verification asks the disk for this many bytes at a time.
const STEP_BYTES: usize = 256 << 10;

/// An array under construction.
#[derive(Debug)]
pub(crate) struct SpillVec<T = u64> {
    /// The items, unless there is a `mapping`.
    heap: Vec<T>,
    /// The items of a long array, in anonymous memory or in a file.
    mapping: Option<MmapMut>,
    /// The number of items. `capacity` counts items too.
    length: usize,
    capacity: usize,
    /// The share of this array in the budget, which is released on drop. `None` if the budget does not count
    /// the array.
    charge: Option<Charge>,
    /// The checksum of an array in a file.
    sum: Option<ArraySum>,
    scratch: Scratch,
}

impl<T: Pod> SpillVec<T> {
    /// An empty array.
    pub(crate) fn new(scratch: &Scratch) -> Self {
        Self::with_capacity(0, scratch)
    }

    /// Reserves space for this many items.
    pub(crate) fn with_capacity(capacity: usize, scratch: &Scratch) -> Self {
        Self::part_of(capacity, capacity, scratch)
    }

    /// Reserves space for `capacity` items in one of several arrays that have `whole` items together. The
    /// array goes to a file if `whole` items would get no memory. Judged one by one, the arrays would each
    /// look short, and together they would take all memory.
    pub(crate) fn part_of(whole: usize, capacity: usize, scratch: &Scratch) -> Self {
        let whole_bytes = whole.saturating_mul(size_of::<T>());
        let bytes = capacity.saturating_mul(size_of::<T>());
        let (charge, file) = scratch.place(bytes as u64, whole_bytes as u64);
        let sum = file.is_some().then(ArraySum::default);
        let mapping = match file {
            Some(file) => Some(file),
            // If the system refuses the map, the items go to the heap.
            None if bytes >= MAPPED_BYTES => large_memory(bytes).ok(),
            None => None,
        };
        let heap = Vec::with_capacity(if mapping.is_some() { 0 } else { capacity });
        Self { heap, mapping, length: 0, capacity, charge, sum, scratch: scratch.clone() }
    }

    #[inline]
    pub(crate) fn push(&mut self, item: T) {
        self.extend_from_slice(&[item]);
    }

    #[cfg_attr(optimized, inline(always))]
    pub(crate) fn extend_from_slice(&mut self, items: &[T]) {
        if items.len() > self.capacity - self.length {
            self.grow(items.len());
        }
        match &mut self.mapping {
            Some(mapping) => {
                let offset = self.length * size_of::<T>();
                let bytes = bytemuck::cast_slice(items);
                mapping[offset..][..bytes.len()].copy_from_slice(bytes);
                if let Some(sum) = &mut self.sum {
                    *sum = sum.plus(ArraySum::of_bytes(offset, bytes));
                }
            }
            None => self.heap.extend_from_slice(items),
        }
        self.length += items.len();
    }

    /// Replaces the items from `position` on.
    pub(crate) fn overwrite(&mut self, position: usize, items: &[T]) {
        self.change(position..position + items.len(), |old| old.copy_from_slice(items));
    }

    /// Sorts the items. The checksum keeps any earlier damage, but misses damage that arrives during the
    /// sort, because it cannot tell that damage from the sort's own changes.
    pub(crate) fn sort(&mut self)
    where
        T: Ord,
    {
        self.change(0..self.length, <[T]>::sort_unstable);
    }

    /// Lets `edit` change the items at `positions`, and updates the checksum by the difference. A checksum
    /// that was computed anew would hide earlier damage.
    fn change(&mut self, positions: Range<usize>, edit: impl FnOnce(&mut [T])) {
        let offset = positions.start * size_of::<T>();
        let sum_of = |items: &[T]| ArraySum::of_bytes(offset, bytemuck::cast_slice(items));
        let all: &mut [T] = match &mut self.mapping {
            Some(mapping) => bytemuck::cast_slice_mut(&mut mapping[..self.length * size_of::<T>()]),
            None => &mut self.heap,
        };
        let items = &mut all[positions];
        let sum_of_other_items = self.sum.map(|sum| sum.minus(sum_of(items)));
        edit(items);
        self.sum = sum_of_other_items.map(|sum| sum.plus(sum_of(items)));
    }

    /// Moves the items to a new array that has space for `more` items, and as much again as it then holds.
    /// The drop of the old array verifies the copied items.
    #[cold]
    fn grow(&mut self, more: usize) {
        let mut longer = Self::with_capacity(2 * (self.length + more), &self.scratch);
        // The copy always happens, except in a test that plants this bug to prove that the tests notice it.
        if !(planted(NewerBug::SpillLosesItems)
            && longer.charge.as_ref().is_some_and(|charge| charge.is_file))
        {
            longer.extend_from_slice(self);
        }
        *self = longer;
    }

    /// Tells the system to load missing pages one by one. The reader requests further pages itself.
    pub(crate) fn advise_random(&self) {
        #[cfg(unix)]
        if let Some(mapping) = &self.mapping {
            // The advice only affects speed, so errors are ignored.
            drop(mapping.advise(memmap2::Advice::Random));
        }
    }

    /// The memory of the items in bytes; 0 if they are in a file.
    pub(crate) fn memory_bytes(&self) -> usize {
        let is_in_file = self.charge.as_ref().is_some_and(|charge| charge.is_file);
        let items: &[T] = self;
        if is_in_file { 0 } else { size_of_val(items) }
    }

    /// Frees the unused capacity, if more than half is unused.
    pub(crate) fn shrink(&mut self) {
        if self.length < self.capacity / 2 {
            let mut shorter = Self::with_capacity(self.length, &self.scratch);
            shorter.extend_from_slice(self);
            *self = shorter;
        }
    }
}

impl<T: Pod> Deref for SpillVec<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        match &self.mapping {
            Some(mapping) => bytemuck::cast_slice(&mapping[..self.length * size_of::<T>()]),
            None => &self.heap,
        }
    }
}

impl<T> SpillVec<T> {
    /// Compares an array in a file with its checksum, and reports damage to [`Scratch`], which stops the
    /// store. Does nothing for an array in memory.
    pub(crate) fn verify(&self) {
        let (Some(expected), Some(mapping)) = (self.sum, &self.mapping) else { return };
        let mut sum = ArraySum::default();
        let bytes = &mapping[..self.length * size_of::<T>()];
        for (number, step) in bytes.chunks(STEP_BYTES).enumerate() {
            will_read_now(step);
            sum = sum.plus(ArraySum::of_bytes(number * STEP_BYTES, step));
        }
        if sum != expected {
            self.scratch.report_damage();
        }
    }
}

impl<T> Drop for SpillVec<T> {
    fn drop(&mut self) {
        self.verify();
    }
}

impl<T: Pod> SpillVec<T> {
    /// Turns the finished array into a `Slab`, an array of fixed length. The items must fill whole 64-bit
    /// words. The slab takes over the checksum and the share in the budget.
    pub(crate) fn into_words(mut self) -> Slab<u64> {
        let slab = match self.mapping.take() {
            Some(mapping) => {
                let word_count = self.length * size_of::<T>() / size_of::<u64>();
                Slab::in_mapping(mapping, word_count, self.sum)
            }
            None => {
                // The cast reuses the allocation. If its layout does not suit words, the items are copied.
                let words: Vec<u64> = bytemuck::try_cast_vec(take(&mut self.heap))
                    .unwrap_or_else(|(_, unaligned)| bytemuck::pod_collect_to_vec(&unaligned));
                words.into()
            }
        };
        slab.counted(self.charge.take())
    }
}

impl SpillVec {
    /// Like [`Self::into_words`], but the words are atomic.
    pub(crate) fn into_cells(mut self) -> Slab<AtomicU64> {
        let slab = match self.mapping.take() {
            Some(mapping) => Slab::in_mapping(mapping, self.length, self.sum),
            None => take(&mut self.heap).into_iter().map(AtomicU64::new).collect::<Vec<_>>().into(),
        };
        slab.counted(self.charge.take())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    use super::{MAPPED_BYTES, Scratch, SpillVec};
    use crate::env::sim::SimDisk;

    /// The fewest words that get a mapping of their own.
    const MANY: usize = MAPPED_BYTES / 8;

    /// Damage to the file is reported at the drop, even if the array has grown, changed or been sorted since.
    #[test]
    fn f34_no_use_of_a_spilled_array_hides_its_damage() {
        let uses: [fn(&mut SpillVec<u8>); 4] = [
            |_| (),
            |array| array.extend_from_slice(&[1; 100]),
            |array| array.overwrite(5, &[9; 20]),
            SpillVec::sort,
        ];
        for (number, work) in uses.into_iter().enumerate() {
            for is_damaged in [false, true] {
                let disk = SimDisk::new(1);
                disk.allow_late_damage();
                // With a limit of 0 bytes, every array of at least 1 byte goes to a file.
                let scratch = Scratch::new(Arc::new(disk.clone()), "/".into(), Some(0), 1);
                let mut array = SpillVec::with_capacity(64, &scratch);
                for piece in ["pieces", "that begin and end within words"] {
                    array.extend_from_slice(piece.as_bytes());
                }
                if is_damaged {
                    disk.damage_scratch(7, &[0]).unwrap();
                }

                work(&mut array);
                drop(array);
                assert_eq!(scratch.check().is_err(), is_damaged, "use {number}");
            }
        }
    }

    #[test]
    fn an_array_keeps_its_words_below_and_beyond_its_capacity() {
        let scratch = Scratch::default();
        for (capacity, pushed) in [(0, 3), (10, 10), (MANY, MANY - 1), (MANY, MANY), (MANY, MANY + 5)] {
            let mut words = SpillVec::with_capacity(capacity, &scratch);
            let mut cells = SpillVec::with_capacity(capacity, &scratch);
            for word in 0..pushed as u64 {
                words.push(word * 3);
                cells.push(word * 5);
            }

            let words = words.into_words();
            let cells = cells.into_cells();
            assert_eq!((words.len(), cells.len()), (pushed, pushed));
            assert_eq!(words.heap_bytes(), pushed * 8, "heap and mapping both count");
            assert!(words.iter().copied().eq((0..pushed as u64).map(|word| word * 3)));
            let cell_values = cells.iter().map(|cell| cell.load(Ordering::Relaxed));
            assert!(cell_values.eq((0..pushed as u64).map(|word| word * 5)));
        }
    }
}
