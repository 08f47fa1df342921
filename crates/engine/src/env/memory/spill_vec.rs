//! An array that may become longer than the memory. Short arrays are on the heap, long ones in a mapping of
//! their own, which [`Scratch`] may put into a file.
//!
//! Invariant: the array has the pushed items, wherever they were stored meanwhile. An array in a file has a
//! checksum, and its drop verifies it. So its reader must drop or verify it before the results become durable.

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
    heap: Vec<T>,
    /// The mapping of a long array.
    mapping: Option<MmapMut>,
    length: usize,
    capacity: usize,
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

    /// Reserves space for `capacity` items in one of several arrays that have `whole` items together. If these arrays
    /// were placed one by one, they would take all memory.
    pub(crate) fn part_of(whole: usize, capacity: usize, scratch: &Scratch) -> Self {
        let whole_bytes = whole.saturating_mul(size_of::<T>());
        let bytes = capacity.saturating_mul(size_of::<T>());
        let (charge, file) = scratch.place(bytes as u64, whole_bytes as u64);
        let sum = file.is_some().then(ArraySum::default);
        // If the mapping fails, the items go to the heap.
        let mapping = match file {
            None if bytes >= MAPPED_BYTES => large_memory(bytes).ok(),
            file => file,
        };
        let heap = Vec::with_capacity(if mapping.is_some() { 0 } else { capacity });
        Self { heap, mapping, length: 0, capacity, charge, sum, scratch: scratch.clone() }
    }

    /// Appends an item.
    #[inline]
    pub(crate) fn push(&mut self, item: T) {
        self.extend_from_slice(&[item]);
    }

    /// Appends items.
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

    /// Sorts the items. The checksum misses damage that arrives meanwhile.
    pub(crate) fn sort(&mut self)
    where
        T: Ord,
    {
        self.change(0..self.length, <[T]>::sort_unstable);
    }

    fn change(&mut self, positions: Range<usize>, change: impl FnOnce(&mut [T])) {
        let offset = positions.start * size_of::<T>();
        let sum_of = |items: &[T]| ArraySum::of_bytes(offset, bytemuck::cast_slice(items));
        let all: &mut [T] = match &mut self.mapping {
            Some(mapping) => bytemuck::cast_slice_mut(&mut mapping[..self.length * size_of::<T>()]),
            None => &mut self.heap,
        };
        let items = &mut all[positions];
        let of_others = self.sum.map(|sum| sum.minus(sum_of(items)));
        change(items);
        self.sum = of_others.map(|sum| sum.plus(sum_of(items)));
    }

    #[cold]
    fn grow(&mut self, more: usize) {
        let mut longer = Self::with_capacity(2 * (self.length + more), &self.scratch);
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
        if self.charge.as_ref().is_some_and(|charge| charge.is_file) { 0 } else { size_of_val(&**self) }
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
    /// Reads an array in a file, and reports damage to its [`Scratch`].
    pub(crate) fn verify(&self) {
        let (Some(expected), Some(mapping)) = (self.sum, &self.mapping) else { return };
        let mut sum = ArraySum::default();
        for (number, step) in mapping[..self.length * size_of::<T>()].chunks(STEP_BYTES).enumerate() {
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
    /// The finished array, which must consist of whole words.
    pub(crate) fn into_words(mut self) -> Slab<u64> {
        let slab = match self.mapping.take() {
            Some(mapping) => Slab::in_mapping(mapping, self.length * size_of::<T>() / 8, self.sum),
            None => bytemuck::try_cast_vec(take(&mut self.heap))
                .unwrap_or_else(|(_, unaligned)| bytemuck::pod_collect_to_vec(&unaligned))
                .into(),
        };
        slab.counted(self.charge.take())
    }
}

impl SpillVec {
    /// The finished array as atomic words.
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

    const MANY: usize = MAPPED_BYTES / 8;

    /// Sorts, the garbage queue and the lists of opens and compactions once trusted their files.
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
        for (expected, pushed) in [(0, 3), (10, 10), (MANY, MANY - 1), (MANY, MANY), (MANY, MANY + 5)] {
            let mut words = SpillVec::with_capacity(expected, &scratch);
            let mut cells = SpillVec::with_capacity(expected, &scratch);
            for word in 0..pushed as u64 {
                words.push(word * 3);
                cells.push(word * 5);
            }
            let words = words.into_words();
            let cells = cells.into_cells();
            assert_eq!((words.len(), cells.len()), (pushed, pushed));
            assert_eq!(words.heap_bytes(), pushed * 8, "heap and mapping both count");
            assert!(words.iter().copied().eq((0..pushed as u64).map(|word| word * 3)));
            assert!(
                cells
                    .iter()
                    .map(|cell| cell.load(Ordering::Relaxed))
                    .eq((0..pushed as u64).map(|word| word * 5))
            );
        }
    }
}
