//! The memory of the large arrays in the indexes. The main type is [`Slab`], a slice that never moves. Its
//! items lie in one of three places:
//!
//! - On the heap, if the slab was made from a `Vec`.
//! - In a [`PrivateMap`], a copy-on-write map of a checkpoint. The index uses the words of the file in place,
//!   and its changes stay in this process.
//! - In a mapping outside the heap: a part of a [`ZeroedArena`], or the anonymous memory or unnamed file in
//!   which an array was built.
//!
//! Words in a file can go bad on the disk while they are in use. So a slab in a checkpoint or in an unnamed
//! file also has checksums in memory, one for each block of words. [`Slab::is_intact`] verifies them, and
//! [`Slab::replace`] keeps them up to date. A plain read verifies nothing.
//!
//! The checksums are computed at their first use, so that an open need not read the arrays. The words may be
//! damaged by then, so that first use also checks them against an older record. A checkpoint has its own
//! checksums (`verified_by`). An unnamed file has the sum from the time when it was written (`in_mapping`).
//!
//! Invariant: a slice never moves while its [`Slab`] lives. Memory outside the heap is accessed only through
//! slabs. Two overlapping slabs either both only read, or both consist of atomics: [`Memory`] tracks what it
//! has lent, and [`ZeroedArena`] lends each part only once.
#![expect(
    unsafe_code,
    reason = "mapping memory cannot be expressed in safe Rust; the module is the safe interface"
)]

use std::fmt;
use std::fs;
use std::io;
use std::ops::{Deref, Range};
use std::ptr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError};

use memmap2::{MmapMut, MmapOptions, MmapRaw};

use super::array_sum::{ArraySum, BlockSums};
use super::page_cache;
use super::preload::Preload;
use super::read_ahead::{if_reading_from_disk, will_read};
use super::scratch::Charge;
use crate::env::ParentOnly;
use crate::env::lock::Mutex;

const WORD_BYTES: usize = 8;

/// A private, writable map of the beginning of a file that is no longer written. Clones share it.
#[derive(Clone, Debug)]
pub struct PrivateMap {
    memory: Arc<Memory>,
}

/// A mapping that slabs share. All pointers into it come from this module.
#[derive(Debug)]
struct Memory {
    /// Lets a forked child give up the map. It must be dropped before `map`, so it comes first.
    _registration: Option<ParentOnly>,
    map: MmapRaw,
    /// The byte ranges that were *lent*: given to a slab as its items. Each has its kind of access. A loan is
    /// never removed, so a range keeps its kind of access even after its slab is dropped.
    lent: Mutex<Vec<(Range<usize>, Access)>>,
    /// Decides when missing pages are read from the disk in long pieces.
    preload: Preload,
}

impl Memory {
    fn new(map: MmapRaw, registration: Option<ParentOnly>) -> Arc<Self> {
        let preload = Preload::new(map.len() as u64);
        Arc::new(Self { _registration: registration, map, lent: Mutex::default(), preload })
    }
}

/// The permitted accesses to the words of a slab.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    /// Only plain reads. No slab of atomics may overlap these words.
    Read,
    /// Atomic loads and stores, by any number of threads.
    Atomic,
}

/// A word that can be stored in a map.
///
/// # Safety
///
/// The type must have 8 bytes and an alignment of at most 8, and every bit pattern must be valid. It may be
/// changed through a shared reference only by atomic stores, and only if [`Word::ACCESS`] says so.
pub(crate) unsafe trait Word {
    const ACCESS: Access;

    /// The present value, for a checksum.
    fn value(&self) -> u64;
}

// SAFETY: `Word` requires that every bit pattern is valid and that `Read` words have no interior mutability.
// Both are true for `u64`.
unsafe impl Word for u64 {
    const ACCESS: Access = Access::Read;

    #[inline]
    fn value(&self) -> u64 {
        *self
    }
}

// SAFETY: `Word` requires the same size and validity. An `AtomicU64` has the representation of a `u64`, and
// it changes only by atomic stores.
unsafe impl Word for AtomicU64 {
    const ACCESS: Access = Access::Atomic;

    #[inline]
    fn value(&self) -> u64 {
        // Relaxed: the lock of a checksum orders the changes of its words.
        self.load(Ordering::Relaxed)
    }
}

impl PrivateMap {
    /// Maps the first `length` bytes of `file`, copy on write.
    ///
    /// # Safety
    ///
    /// While the map, a clone, or a store that uses it exists, nobody may change these bytes of the file or
    /// truncate it. It is unspecified whether such changes would be visible in the map.
    pub unsafe fn of_store_file(file: &fs::File, length: u64) -> io::Result<Self> {
        let length = usize::try_from(length).map_err(io::Error::other)?;
        // Only changed pages take memory, so none is reserved. Otherwise a file longer than the memory could
        // not be mapped.
        // SAFETY: `map_copy` requires a file that does not change while it is mapped, which the caller has
        // promised.
        let map = unsafe { MmapOptions::new().len(length).no_reserve_swap().map_copy(file)? };
        let map = MmapRaw::from(map);
        let registration = ParentOnly::map(&map);
        Ok(Self { memory: Memory::new(map, registration) })
    }

    /// Reads `length` bytes with `read`, which gets a buffer and an offset, and returns the number of bytes.
    pub(crate) fn read(
        length: u64,
        mut read: impl FnMut(&mut [u8], u64) -> io::Result<usize>,
    ) -> io::Result<Self> {
        // The map gets at least one byte, also for an empty file.
        let map_bytes = usize::try_from(length.max(1)).map_err(io::Error::other)?;
        let mut memory = MmapMut::map_anon(map_bytes)?;
        let end = usize::try_from(length).map_err(io::Error::other)?;
        let mut done = 0;
        while done < end {
            let count = read(&mut memory[done..end], done as u64)?;
            if count == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "the file is shorter than its map"));
            }
            done += count;
        }
        Ok(memory.into())
    }

    /// The length of the map in bytes.
    pub fn length(&self) -> u64 {
        self.memory.map.len() as u64
    }

    /// Lends `count` words from `offset` on. Returns `None` if they are not all mapped, are not aligned, or
    /// overlap a range that is lent for the other kind of access.
    fn lend<T: Word>(&self, offset: u64, count: usize) -> Option<*const T> {
        let start = usize::try_from(offset).ok()?;
        let end = count.checked_mul(WORD_BYTES)?.checked_add(start)?;
        let fits = end <= self.memory.map.len() && start.is_multiple_of(WORD_BYTES);
        if !fits {
            return None;
        }
        let mut lent = self.memory.lent.lock().unwrap_or_else(PoisonError::into_inner);
        let conflicts = |(loan, access): &(Range<usize>, Access)| {
            let overlaps = loan.start < end && start < loan.end;
            overlaps && *access != T::ACCESS
        };
        if lent.iter().any(conflicts) {
            return None;
        }
        lent.push((start..end, T::ACCESS));
        // SAFETY: `add` requires a result in the same allocation or at its end. The range was checked to
        // be inside the map.
        Some(unsafe { self.memory.map.as_ptr().add(start) }.cast())
    }
}

impl From<MmapMut> for PrivateMap {
    fn from(memory: MmapMut) -> Self {
        Self { memory: Memory::new(memory.into(), None) }
    }
}

/// Zeroed memory outside the heap, in huge pages if the system provides them. Huge pages make random accesses
/// cheaper, and freed memory does not fragment the heap. The system allocates pages at the first write, up to
/// 2 MiB at a time.
pub(super) fn large_memory(length: usize) -> io::Result<MmapMut> {
    let memory = MmapMut::map_anon(length)?;
    #[cfg(target_os = "linux")]
    if super::page_cache::is_extent_a_huge_page(super::page_cache::page_bytes()) {
        // The advice only affects speed, so errors are ignored.
        drop(memory.advise(memmap2::Advice::HugePage));
    }
    Ok(memory)
}

/// Zeroed memory outside the heap that is given away part by part, each part once; see [`large_memory`].
#[cfg(not(loom))]
#[derive(Debug)]
pub(crate) struct ZeroedArena {
    memory: Arc<Memory>,
    /// How many bytes were given away, from the beginning.
    taken: std::sync::atomic::AtomicUsize,
}

#[cfg(not(loom))]
impl ZeroedArena {
    pub(crate) fn new(length: usize) -> io::Result<Self> {
        let PrivateMap { memory } = large_memory(length)?.into();
        Ok(Self { memory, taken: std::sync::atomic::AtomicUsize::new(0) })
    }

    /// The next `count` zeroed items; `None` if there are not enough left.
    pub(crate) fn take<T: bytemuck::Zeroable>(&self, count: usize) -> Option<Slab<T>> {
        // The memory begins on a page, so the alignment of an offset is the alignment of its address.
        debug_assert!(align_of::<T>() <= 4096, "the alignment exceeds the smallest page");
        let bytes = count.checked_mul(size_of::<T>())?;
        // The start and the end of the new items, if `taken` bytes are gone.
        let start_after = |taken: usize| taken.checked_next_multiple_of(align_of::<T>());
        let end_after = |taken: usize| {
            let end = start_after(taken)?.checked_add(bytes)?;
            (end <= self.memory.map.len()).then_some(end)
        };
        // Relaxed: the modification order of `taken` alone ensures that each byte is given away once, and no
        // data is published with it.
        let taken = self.taken.try_update(Ordering::Relaxed, Ordering::Relaxed, end_after).ok()?;
        // `try_update` has returned the count from before this call.
        let offset = start_after(taken)?;
        // SAFETY: `add` requires a result in the same allocation or at its end. The end of the range was
        // checked to be inside the map, and so is its start.
        let start = unsafe { self.memory.map.as_ptr().add(offset) }.cast();
        Some(Slab { start, length: count, backing: Backing::Mapping(Arc::clone(&self.memory)), extras: None })
    }
}

/// A slice that never moves, on the heap or in a private map.
pub(crate) struct Slab<T> {
    start: *const T,
    length: usize,
    backing: Backing,
    /// Boxed, because few slabs have any.
    extras: Option<Box<Extras>>,
}

#[derive(Default)]
struct Extras {
    /// Counts the slab in the budget of its store, until the slab is dropped.
    charge: Option<Charge>,
    /// The checksums of words in a file.
    sums: Option<BlockSums>,
    /// The slab that owns the items of an alias.
    _owner: Option<Arc<dyn Send + Sync>>,
}

/// The memory of a slab.
enum Backing {
    /// On the heap, which gets it back when the slab is dropped.
    Heap,
    /// In a [`PrivateMap`] of a checkpoint, or of a copy of one. A change never reaches the file.
    File(Arc<Memory>),
    /// In an arena, or in a mapping of its own. Such a mapping may be that of an unnamed file, which only
    /// `Charge::is_file` tells. A change then goes to that file, and takes no lasting memory.
    Mapping(Arc<Memory>),
    /// In another slab, which `Extras::_owner` keeps.
    Alias,
}

// SAFETY: `Send` requires that the items may move to another thread. A slab owns its items like a box, so `T:
// Send` suffices. Items that belong to two slabs are `Sync`: `alias` requires that, and the words of a map are `u64`
// or `AtomicU64`.
unsafe impl<T: Send> Send for Slab<T> {}
// SAFETY: `Sync` requires that several threads may use a shared slab. It only returns shared references to
// its items, so `T: Sync` suffices.
unsafe impl<T: Sync> Sync for Slab<T> {}

impl<T: Word> Slab<T> {
    /// The `count` little-endian words at `offset` of a map. Returns `None` if they are not all mapped, are
    /// not aligned, or overlap another slab with a different kind of access. A big-endian machine cannot use
    /// the words in place, and always gets `None`.
    pub(crate) fn in_map(map: &PrivateMap, offset: u64, count: usize) -> Option<Self> {
        let start = map.lend(offset, count)?;
        if cfg!(target_endian = "big") {
            return None;
        }
        Some(Self { start, length: count, backing: Backing::File(Arc::clone(&map.memory)), extras: None })
    }

    /// The first `count` words of `memory`, which the slab takes over. If `memory` maps a file, `sum` is the
    /// checksum of the words that were written into it.
    pub(super) fn in_mapping(memory: MmapMut, count: usize, sum: Option<ArraySum>) -> Self {
        let map = PrivateMap::from(memory);
        let start = map.lend(0, count).expect("the words were written into this memory");
        let slab = Self { start, length: count, backing: Backing::Mapping(map.memory), extras: None };
        match sum {
            Some(written) => slab.with_sums(BlockSums::new(move |found| found == written)),
            None => slab,
        }
    }

    /// Adds checksums to words in the map of a file. They are computed at their first use. `verify_file` is
    /// called once after that, and must say whether the words in the file are sound.
    pub(crate) fn verified_by(self, verify_file: impl FnOnce() -> bool + Send + 'static) -> Self {
        self.with_sums(BlockSums::new(|_| verify_file()))
    }

    fn with_sums(mut self, sums: BlockSums) -> Self {
        self.extras.get_or_insert_default().sums = Some(sums);
        self
    }

    /// Whether the words are free of damage. Reads them all if they are in a file, and none otherwise.
    #[inline]
    pub(crate) fn is_intact(&self) -> bool {
        self.sums().is_none_or(|sums| sums.verify(self.length, |words| self.sum(words)))
    }

    #[inline]
    fn sums(&self) -> Option<&BlockSums> {
        self.extras.as_ref()?.sums.as_ref()
    }

    /// Computes the checksum of the words at `positions`. Requests all their pages first, so that the reads
    /// from the disk overlap.
    fn sum(&self, positions: Range<usize>) -> ArraySum {
        let words = &self[positions.clone()];
        let Range { start, end } = words.as_ptr_range();
        page_cache::request(start.addr()..end.addr());
        let sums = positions.zip(words).map(|(position, word)| ArraySum::of_word(position, word.value()));
        sums.fold(ArraySum::default(), ArraySum::plus)
    }
}

impl Slab<AtomicU64> {
    /// Computes the checksums, so that the first [`Self::replace`] is quick. Returns `false` if the words
    /// were damaged when the checksums were computed. A repeated call reads nothing, and so finds no later
    /// damage.
    #[inline]
    pub(crate) fn prepare_changes(&self) -> bool {
        self.sums().is_none_or(|sums| sums.prepare(self.length, |words| self.sum(words)).is_some())
    }

    /// Replaces the word at `position` if it is `old`, and returns whether it was. Only this method updates
    /// the checksums, so any other change of a word counts as damage.
    #[inline]
    pub(crate) fn replace(&self, position: usize, old: u64, new: u64) -> bool {
        // The result does not matter: a damaged array gets no checksums, and so stays damaged.
        self.prepare_changes();
        // The lock of the checksum covers both changes, so that a verification sees both or neither.
        let block_sum = self.sums().and_then(|sums| sums.lock_at(position));
        let is_replaced =
            self[position].compare_exchange(old, new, Ordering::AcqRel, Ordering::Acquire).is_ok();
        if is_replaced && let Some(mut sum) = block_sum {
            *sum = sum.minus(ArraySum::of_word(position, old)).plus(ArraySum::of_word(position, new));
        }
        is_replaced
    }
}

impl<T: Send + Sync + 'static> Slab<T> {
    /// A slab with the same items. Unlike a clone of the `Arc`, it reaches them without a further load.
    pub(crate) fn alias(self: &Arc<Self>) -> Self {
        let extras = Extras { _owner: Some(Arc::<Self>::clone(self)), ..Extras::default() };
        Self {
            start: self.start,
            length: self.length,
            backing: Backing::Alias,
            extras: Some(Box::new(extras)),
        }
    }
}

impl<T> Slab<T> {
    /// The memory of the slab in bytes, on the heap or in an anonymous mapping; 0 if it is in a file. The
    /// pages that changes have copied in a private map are not counted.
    pub(crate) fn heap_bytes(&self) -> usize {
        let charge = self.extras.as_ref().and_then(|extras| extras.charge.as_ref());
        let is_file = self.is_copy_on_write() || charge.is_some_and(|charge| charge.is_file);
        if is_file { 0 } else { self.length * size_of::<T>() }
    }

    /// Hints at a read of `part` of this slab. If such reads keep missing their pages, it loads the slab in
    /// extents, aligned parts of 2 MiB.
    #[inline]
    pub(crate) fn will_read<U>(&self, part: &[U]) {
        if_reading_from_disk(|| self.preload_around(part.as_ptr().addr()));
        will_read(part);
    }

    /// Counts a read at `address`, and loads the extent around it if the map's [`Preload`] says so.
    fn preload_around(&self, address: usize) {
        // Extents count from the start of the map. A checkpoint is preloaded as a whole, for all its slabs. A
        // mapping of its own is preloaded only as far as the items reach, because the rest is unused
        // capacity.
        let (memory, length) = match &self.backing {
            Backing::Heap | Backing::Alias => return,
            Backing::File(memory) => (memory, memory.map.len()),
            Backing::Mapping(memory) => (memory, self.length * size_of::<T>()),
        };
        let base = memory.map.as_ptr().addr();
        let Some(extent) = memory.preload.extent_to_load(base..base + length, address) else { return };
        let Ok(start) = usize::try_from(extent.start) else { return };
        let Ok(end) = usize::try_from(extent.end) else { return };
        page_cache::load(base + start..base + end);
    }

    /// Whether it is in a private map, where every changed page takes memory.
    pub(crate) fn is_copy_on_write(&self) -> bool {
        matches!(self.backing, Backing::File(_))
    }

    /// Makes the slab hold `charge` as long as it lives.
    pub(super) fn counted(mut self, charge: Option<Charge>) -> Self {
        if charge.is_some() {
            self.extras.get_or_insert_default().charge = charge;
        }
        self
    }
}

impl<T> From<Vec<T>> for Slab<T> {
    fn from(items: Vec<T>) -> Self {
        let boxed = items.into_boxed_slice();
        let length = boxed.len();
        Self { start: Box::into_raw(boxed).cast_const().cast(), length, backing: Backing::Heap, extras: None }
    }
}

impl<T> Default for Slab<T> {
    fn default() -> Self {
        Vec::new().into()
    }
}

impl<T> Deref for Slab<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        // SAFETY: `from_raw_parts` requires valid, aligned items in one allocation that change only by
        // interior mutability while the slice lives. There are four cases. The items come from a boxed slice
        // of this length that only `drop` frees. Or they are words in a map that `self.backing` keeps, for which
        // every bit pattern is valid and which nobody changes in another way (`PrivateMap::lend`). Or they
        // are zeros of a `Zeroable` type that no other slab has. Or the slab is an alias, which keeps their owner.
        unsafe { std::slice::from_raw_parts(self.start, self.length) }
    }
}

impl<T> Drop for Slab<T> {
    fn drop(&mut self) {
        if matches!(self.backing, Backing::Heap) {
            // SAFETY: `from_raw` requires a pointer from `into_raw`, and only once. The slab was made from a
            // boxed slice of this length, and is being dropped.
            drop(unsafe { Box::from_raw(ptr::slice_from_raw_parts_mut(self.start.cast_mut(), self.length)) });
        }
    }
}

impl<T: fmt::Debug> fmt::Debug for Slab<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::{PrivateMap, Slab};

    #[test]
    fn words_of_a_map_are_those_of_the_file_and_changes_stay_in_memory() {
        let bytes: Vec<u8> = (1u64..=4).flat_map(u64::to_le_bytes).collect();
        // The file has the words 1 to 4, and each read returns at most 5 bytes.
        let map = PrivateMap::read(32, |buffer, offset| {
            let from = usize::try_from(offset).unwrap();
            let count = buffer.len().min(5);
            buffer[..count].copy_from_slice(&bytes[from..from + count]);
            Ok(count)
        })
        .unwrap();
        let words = Slab::<u64>::in_map(&map, 8, 2).unwrap();
        let cells = Slab::<AtomicU64>::in_map(&map, 24, 1).unwrap();

        // The slabs keep the memory alive.
        drop(map);
        assert_eq!((&*words, words.heap_bytes()), (&[2, 3][..], 0));
        cells[0].store(9, Ordering::Relaxed);
        assert_eq!(cells[0].load(Ordering::Relaxed), 9);
    }

    /// A checkpoint may be larger than the memory of the machine, because hardly any of it is ever changed.
    /// This sparse file has 8 TiB.
    #[test]
    #[cfg_attr(windows, ignore = "Windows charges the whole map to its commit limit")]
    fn a_file_longer_than_the_memory_is_mapped() {
        let file = tempfile::tempfile().unwrap();
        file.set_len(8 << 40).unwrap();
        // SAFETY: `of_store_file` requires that the file does not change. It has no name, and nobody writes
        // to it.
        assert_eq!(unsafe { PrivateMap::of_store_file(&file, 8 << 40) }.unwrap().length(), 8 << 40);
    }

    /// A change copies its page into memory, with any damage. The file may read well again afterwards.
    #[test]
    #[cfg(target_os = "linux")]
    fn f34_damage_is_found_in_a_page_that_was_copied_on_write() {
        use std::os::unix::fs::FileExt as _;

        let file = tempfile::tempfile().unwrap();
        // The file has 32,768 words, all zero.
        file.set_len(1 << 18).unwrap();
        let map = crate::env::fs::store_file::map_private(&file, 1 << 18).unwrap();
        let cells = Slab::<AtomicU64>::in_map(&map, 0, 1 << 15).unwrap().verified_by(|| true);
        // A change in a far page computes the checksums while the file is sound.
        assert!(cells.replace(30_000, 0, 7));
        assert!(cells.is_intact());

        // Damage the first word in the file, change it through the slab, and then repair the file.
        file.write_all_at(&[1], 0).unwrap();
        assert!(cells.replace(0, 1, 7));
        file.write_all_at(&[0], 0).unwrap();
        assert!(!cells.is_intact());
    }

    /// No slab may change words that another slab reads as plain integers.
    #[test]
    fn words_are_read_or_changed_and_not_both() {
        let map = PrivateMap::read(64, |buffer, _| Ok(buffer.len())).unwrap();
        let words = Slab::<u64>::in_map(&map, 0, 4).unwrap();
        assert!(Slab::<AtomicU64>::in_map(&map, 24, 2).is_none(), "the first is read already");
        assert_eq!(*words, *Slab::<u64>::in_map(&map, 0, 4).unwrap(), "reading may be shared");
        let cells = Slab::<AtomicU64>::in_map(&map, 32, 4).unwrap();
        assert_eq!(cells.len(), Slab::<AtomicU64>::in_map(&map, 32, 4).unwrap().len(), "so may changing");
        assert!(Slab::<u64>::in_map(&map, 56, 1).is_none(), "it can be changed");
    }

    #[cfg(not(loom))]
    #[test]
    fn zeros_are_given_away_once_and_aligned() {
        let zeros = super::ZeroedArena::new(4096).unwrap();
        // The arena has 512 words. The three bytes and their padding take the first.
        let bytes = zeros.take::<u8>(3).unwrap();
        let words = zeros.take::<u64>(510).unwrap();
        assert_eq!((bytes.len(), words.len()), (3, 510));
        assert!(bytes.as_ptr_range().end.addr() <= words.as_ptr().addr(), "they do not overlap");
        assert!(words.iter().all(|word| *word == 0));
        assert!(zeros.take::<u64>(2).is_none(), "there is one word left");
        assert_eq!(zeros.take::<u64>(1).unwrap().len(), 1);
    }

    #[test]
    fn words_outside_a_map_are_none() {
        let map = PrivateMap::read(32, |buffer, _| Ok(buffer.len())).unwrap();
        assert!(Slab::<u64>::in_map(&map, 0, 4).is_some());
        // Too long, ending too late, not aligned, and two overflows.
        for (offset, count) in [(0, 5), (8, 4), (4, 1), (u64::MAX, 1), (8, usize::MAX)] {
            assert!(Slab::<u64>::in_map(&map, offset, count).is_none(), "{offset} {count}");
        }
    }

    #[test]
    fn an_alias_keeps_the_items_of_its_owner() {
        let owner = std::sync::Arc::new(Slab::from(vec![AtomicU64::new(1)]));
        let alias = owner.alias();
        owner[0].store(2, Ordering::Relaxed);
        drop(owner);
        assert_eq!(alias[0].load(Ordering::Relaxed), 2);
    }

    #[test]
    fn a_slab_on_the_heap_is_its_items() {
        let slab: Slab<u64> = vec![1, 2, 3].into();
        assert_eq!((&*slab, slab.heap_bytes()), (&[1, 2, 3][..], 24));
        assert!(Slab::<u64>::default().is_empty());
    }
}
